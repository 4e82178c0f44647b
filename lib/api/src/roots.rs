//! What a client does with the root certificates that a server announces: trust them, and renew its own certificate.

use dsi_pki::{RootId, overlap};

use crate::v1::Roots;

impl Roots {
    /// Whether who believes those roots is to believe these instead: they are others, and he keeps one.
    pub fn replace(&self, known_der: &[u8]) -> bool {
        self.ca_der != known_der && overlap(&self.ca_der, known_der)
    }

    /// Whether who has this chain is to renew it now, to come under the newest root.
    pub fn outdate(&self, chain_der: &[u8]) -> bool {
        self.issues_under_newest && RootId::of(&self.ca_der).ok() != RootId::of(chain_der).ok()
    }
}
