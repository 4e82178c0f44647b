//! What an administrator requires of a node besides its token: parsed from the request, and checked against the node
//! that joins.

use std::net::IpAddr;
use std::time::SystemTime;

use dsi_api::v1;
use dsi_enrolment::attestation::{AttestationError, Certified, Challenge};
use tonic::Status;

use super::authz::AdminAction;
use super::status::invalid;
use crate::state::MAX_ADDRESSES;
use crate::state::demands::{Demands, Machine};

/// The maximum size in bytes of the CA certificates that vouch for a machine. They are stored with each node.
const MAX_CA: usize = 8 << 10;

/// The maximum length of a host name (RFC 1035).
const MAX_HOST: usize = 253;

/// Parses a node's addresses.
pub(super) fn addresses(texts: &[String]) -> Result<Vec<IpAddr>, Status> {
    if texts.len() > MAX_ADDRESSES {
        let count = texts.len();
        return Err(invalid(crate::state::Rejection::AddressCount { count }));
    }
    let read = |text: &String| match text.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_canonical()),
        Err(_) => Err(invalid(format!(
            "invalid IP address `{}`",
            text.escape_debug()
        ))),
    };
    texts.iter().map(read).collect()
}

/// Checks the CA certificates that vouch for machines, and returns their keys' hashes for the journal.
pub(super) fn machine_ca(der: &[u8]) -> Result<String, Status> {
    if der.len() > MAX_CA {
        return Err(invalid(format!(
            "the machine's CA certificates must be at most {MAX_CA} bytes"
        )));
    }
    let cas = dsi_pki::split(der).map_err(invalid)?;
    let keys = cas
        .iter()
        .map(|ca| dsi_pki::key_sha256(ca).map(hex::encode));
    Ok(keys
        .collect::<Result<Vec<_>, _>>()
        .map_err(invalid)?
        .join(", "))
}

/// Parses the requirements for a join token, and adds them to the journal entry.
pub(super) fn read(
    asked: v1::Demands,
    mut act: AdminAction,
) -> Result<(Demands, AdminAction), Status> {
    let machine = match asked.machine {
        None => None,
        Some(v1::demands::Machine::Tpm(text)) => {
            let tpm = text.parse().map_err(invalid)?;
            act = act.with_argument("tpm", &tpm);
            Some(Machine::Tpm(tpm))
        }
        Some(v1::demands::Machine::Certified(v1::Certified { ca_der, name })) => {
            if !(1..=MAX_HOST).contains(&name.len()) {
                return Err(invalid(format!(
                    "the machine's name must be 1 to {MAX_HOST} bytes"
                )));
            }
            act = act
                .with_argument("machine_ca", machine_ca(&ca_der)?)
                .with_argument("machine_name", &name);
            Some(Machine::Certified(Certified { ca_der, name }))
        }
    };
    let demands = Demands {
        addresses: addresses(&asked.addresses)?,
        from: addresses(&asked.from)?,
        machine,
    };
    for (name, list) in [("addresses", asked.addresses), ("calls_from", asked.from)] {
        if !list.is_empty() {
            act = act.with_argument(name, list.join(", "));
        }
    }
    Ok((demands, act))
}

impl Machine {
    /// The evidence of the machine's identity to request from a node that tried to join without any.
    pub(super) fn wanted(&self) -> v1::EvidenceWanted {
        let pcrs = match self {
            Self::Tpm(tpm) => tpm.pcrs().to_vec(),
            Self::Certified(_) => Vec::new(),
        };
        v1::EvidenceWanted { pcrs }
    }

    /// Verifies that a joining node's evidence comes from the machine that its token requires.
    pub(super) fn verify(
        &self,
        challenge: &Challenge,
        evidence: &v1::Evidence,
        now: SystemTime,
    ) -> Result<(), AttestationError> {
        match self {
            Self::Tpm(tpm) => tpm.verify(challenge, evidence),
            Self::Certified(certified) => certified.verify(challenge, evidence, now),
        }
    }
}
