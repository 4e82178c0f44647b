//! What a client does with the root certificates that a server announces: trust them, and renew its own certificate.

use dsi_pki::{RootId, overlap};

use crate::v1::Roots;

impl Roots {
    /// Whether a client that trusts `known_der` should trust these roots instead: the two sets differ, but share a root.
    pub fn replace(&self, known_der: &[u8]) -> bool {
        self.ca_der != known_der && overlap(&self.ca_der, known_der)
    }

    /// Whether the holder of this chain should renew it now, to get a certificate under the newest root.
    pub fn outdate(&self, chain_der: &[u8]) -> bool {
        self.issues_under_newest && RootId::of(&self.ca_der).ok() != RootId::of(chain_der).ok()
    }
}
