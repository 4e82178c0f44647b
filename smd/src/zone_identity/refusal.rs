//! The reasons why a caller gets no identity, with the messages and gRPC codes that it sees.

use std::time::SystemTime;

use tonic::Status;

/// Why a caller gets no identity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    /// The caller is in the default or the management zone.
    #[error(
        "this process is not in a zone, so it has no identity; add a <workload> that selects it to a <zone> of the policy"
    )]
    NoZone,
    /// The policy denies the zone its identity.
    #[error(
        "the policy gives zone {0} no identity on this node; check the zone's `nodes` and the rules for /run/dsi/workload.sock"
    )]
    Policy(u32),
    /// The servers do not let this node issue the zone's identity.
    #[error(
        "the servers do not let this node issue the identity of zone {0}; check in `dsictl status` that the node has the newest policy"
    )]
    NotHosted(u32),
    /// There is no module, or it has no policy.
    #[error("this node enforces no policy; check `dsictl status`")]
    NoPolicy,
    /// The connected server has not sent the trust domains yet.
    #[error("the server has sent no identities yet; try again")]
    NotReceived,
    /// No server has ever sent trust domains, and none is connected.
    #[error("this node has not received its identities yet, and reaches no server")]
    NoServer,
    /// The servers have created no trust domain for the zone.
    #[error("the servers have not created an identity for zone {0}; check `dsictl identity list`")]
    NoTrustDomain(u32),
    /// This node has no CA for the zone, or its CA was withdrawn.
    #[error("this node has no valid CA for zone {0}; smd requests one when it reaches a server")]
    NoCa(u32),
    /// This node's CA for the zone has expired.
    #[error(
        "this node's CA for zone {0} expired at {at}; check the node's clock and its connection to the servers",
        at = humantime::format_rfc3339_seconds(*.1)
    )]
    ExpiredCa(u32, SystemTime),
    /// Any other failure to issue an identity.
    #[error("cannot issue an identity: {0}")]
    Failed(String),
}

impl Refusal {
    /// Whether the caller must stop using its identity. After any other refusal, what it has stays valid.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, Self::NoZone | Self::Policy(_) | Self::NotHosted(_))
    }

    /// Whether a connected server may be about to resolve the refusal, as just after a policy has added the zone.
    pub(super) fn may_be_pending(&self) -> bool {
        matches!(
            self,
            Self::NotHosted(_) | Self::NotReceived | Self::NoTrustDomain(_) | Self::NoCa(_)
        )
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        match refusal.is_denial() {
            true => Self::permission_denied(refusal.to_string()),
            false => Self::unavailable(refusal.to_string()),
        }
    }
}
