//! Requirements that a node must meet in addition to having a token. They apply for as long as it is a member.

use std::net::IpAddr;

use dsi_enrolment::attestation::{Certified, Tpm};
use serde::{Deserialize, Serialize};

/// The requirements on a node; none by default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Demands {
    /// The addresses that the node gets; empty: the addresses that the node requests.
    pub addresses: Vec<IpAddr>,
    /// The source addresses from which the node may connect to the servers, at the join and afterwards; empty: any.
    pub from: Vec<IpAddr>,
    /// The machine identity that the node must prove.
    pub machine: Option<Machine>,
}

/// How a machine proves its identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Machine {
    /// The machine proves its identity with its TPM.
    Tpm(Tpm),
    /// The machine proves its identity with a certificate from its owner's CA.
    Certified(Certified),
}

impl Demands {
    /// The requirements for re-enrolling a member: those not given again are taken from `former`. The member keeps its
    /// addresses in any case.
    pub(super) fn after(&self, former: &Self) -> Self {
        let from = if self.from.is_empty() { former } else { self };
        Self {
            addresses: Vec::new(),
            from: from.from.clone(),
            machine: self.machine.clone().or_else(|| former.machine.clone()),
        }
    }

    /// Whether the node may connect from this address.
    pub(crate) fn allow_from(&self, from: &str) -> bool {
        self.from.is_empty() || from.parse().is_ok_and(|from| self.from.contains(&from))
    }
}
