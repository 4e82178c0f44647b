//! What an administrator asks of a node beside its token. The node keeps it for as long as it is a member.

use std::net::IpAddr;

use dsi_enrolment::attestation::{Certified, Tpm};
use serde::{Deserialize, Serialize};

/// What is asked of a node; by default nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Demands {
    /// The addresses that it gets; empty: those that it names.
    pub addresses: Vec<IpAddr>,
    /// From where it calls the servers, to join and ever after; empty: from anywhere.
    pub from: Vec<IpAddr>,
    /// Which machine it is.
    pub machine: Option<Machine>,
}

/// By what a machine is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Machine {
    /// Its TPM.
    Tpm(Tpm),
    /// A certificate of its owner's.
    Certified(Certified),
}

impl Demands {
    /// Those for a member that is let in again: what is not asked anew is asked as before. Its addresses stay in any case.
    pub(super) fn after(&self, former: &Self) -> Self {
        let from = if self.from.is_empty() { former } else { self };
        Self {
            addresses: Vec::new(),
            from: from.from.clone(),
            machine: self.machine.clone().or_else(|| former.machine.clone()),
        }
    }

    /// Whether the node may call from this address.
    pub fn allow_from(&self, from: &str) -> bool {
        self.from.is_empty() || from.parse().is_ok_and(|from| self.from.contains(&from))
    }
}
