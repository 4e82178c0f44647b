//! Tracks what a manager has been sent, and derives the next message from that and the state. No I/O.

use dsi_api::v1;

use crate::distribution::encode::Encoded;
use crate::distribution::node_map::{self, NodeMapUpdate, Tag};
use crate::state::{Pending, SnId, State};

/// What a manager has been sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SentState {
    pub(super) node_map_version: Option<u64>,
    /// The tag of the manager's node map.
    pub(super) peers: Tag,
    pub(super) policy_version: u64,
    /// The version of the rollback policy that the manager has.
    pub(super) rollback: u64,
    /// The version of the signer set that the manager has.
    pub(super) signers_version: u64,
    /// The base version for the next delta; `None` if it is not known which policy the manager has.
    pub(super) base: Option<u64>,
    /// The policy version that the manager was sent last, if it went as a delta and was not reported as unusable.
    pub(super) as_delta: Option<u64>,
    /// Whether the manager fetches whole policies from a relay. An announced policy counts as a delta.
    pub(super) has_relay: bool,
    /// Whether the manager could not use the last delta or announcement.
    pub(super) missed: bool,
}

/// What to send a manager next.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Due {
    /// The node map, and the label keys for its nodes.
    Peers,
    /// The changes of the policy signers that the manager lacks.
    Signers(Vec<v1::SignerChange>),
    /// The newest policy.
    Policy(Policy),
}

/// A policy that has to be sent to a manager.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Policy {
    /// The policy of this version, which needs no confirmation.
    Plain(u64),
    /// A policy that has to be confirmed.
    Trial(Pending),
}

impl SentState {
    /// The initial record of what a manager has, taken from its Hello message.
    pub(super) fn from_hello(hello: &v1::Hello) -> Self {
        Self {
            node_map_version: None,
            peers: node_map::tag(hello.peers()),
            policy_version: hello.policy_version,
            rollback: hello.way_back_version,
            signers_version: hello.signers_version,
            base: Some(hello.policy_version),
            as_delta: None,
            has_relay: hello.has_relay,
            missed: false,
        }
    }

    /// The most urgent update that the manager lacks. The node map comes first, because under an enforcing policy a
    /// node refuses peers that it does not know.
    pub(super) fn due(&self, state: &State, snid: SnId) -> Option<Due> {
        if self.node_map_version != Some(state.node_map_version())
            && state.nodes().contains_key(&snid)
        {
            return Some(Due::Peers);
        }
        self.due_after_peers(state, snid)
    }

    /// The same, apart from the node map.
    pub(super) fn due_after_peers(&self, state: &State, snid: SnId) -> Option<Due> {
        // Send changes of the signer set before the policies that the new signers sign.
        if self.signers_version < state.signers().version() {
            return Some(Due::Signers(
                state.signers().after(self.signers_version).to_vec(),
            ));
        }
        let plain = |version| {
            (version > self.policy_version).then_some(Due::Policy(Policy::Plain(version)))
        };
        let Some(pending) = state.pending() else {
            return plain(state.newest_policy());
        };
        // A manager that is not in the canary gets the previously active policy.
        if !pending.is_for(snid) {
            return plain(state.policy_before_pending());
        }
        // A manager that has the policy but not its rollback policy gets both.
        let version = pending.version;
        let lacks_rollback = version == self.policy_version && self.rollback < pending.way_back;
        (version > self.policy_version || lacks_rollback)
            .then(|| Due::Policy(Policy::Trial(pending.clone())))
    }

    /// Records a node map update as sent, and returns its message.
    pub(super) fn peers_sent(&mut self, version: u64, update: NodeMapUpdate) -> Encoded {
        self.node_map_version = Some(version);
        self.peers = node_map::tag(&update.peers.tag);
        Encoded::peers(update)
    }

    /// The policy version that can be the base of a delta for this manager, if any.
    pub(super) fn base(&self) -> Option<u64> {
        self.base.filter(|base| *base > 0)
    }

    /// Records that a policy was sent, as a delta or whole. `as_delta` is `None` if there was nothing to send; the
    /// policy is then not tried again.
    pub(super) fn policy_sent(&mut self, policy: &Policy, as_delta: Option<bool>) {
        self.policy_version = match policy {
            Policy::Plain(version) => *version,
            Policy::Trial(pending) => {
                self.rollback = pending.way_back;
                pending.version
            }
        };
        if let Some(as_delta) = as_delta {
            self.base = Some(self.policy_version);
            self.missed = false;
            self.as_delta = as_delta.then_some(self.policy_version);
        }
    }

    /// Records that the manager could not use the delta to this version, so that the due policy is sent again, whole.
    /// This works once per delta, and only until another policy is sent.
    pub(super) fn lacks(&mut self, version: u64) {
        if self.as_delta.take_if(|sent| *sent == version).is_some() {
            self.policy_version = self.policy_version.min(version.saturating_sub(1));
            self.base = None;
            self.missed = true;
        }
    }
}
