//! What a manager has been sent, and what follows from that and the state: the next message. No I/O.

use dsi_api::v1::{self, to_manager};

use crate::distribution::encode::Encoded;
use crate::distribution::node_map::{self, NodeMapUpdate, Tag};
use crate::state::{Pending, SnId, State};

/// First protocol with which a manager goes back by itself.
const WITH_TRIALS: u32 = 3;

/// First protocol with which a manager can be told of other signers.
const WITH_SIGNERS: u32 = 4;

/// What a manager has been sent, and which forms it accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SentState {
    pub(super) node_map_version: Option<u64>,
    /// What it has of the other nodes; none if it can be told everything only.
    pub(super) peers: Option<Tag>,
    pub(super) policy_version: u64,
    /// Whether it can be sent a policy that has to be confirmed.
    pub(super) takes_trials: bool,
    /// The version to which it goes back by itself.
    pub(super) way_back: u64,
    /// Changes of the signers that it has; none if it can be told of none.
    pub(super) signers_version: Option<u64>,
    /// Whether it can be sent deltas.
    pub(super) takes_deltas: bool,
    /// The policy from which the next delta can be; none if it is not known what it has.
    pub(super) base: Option<u64>,
    /// The policy that it was sent last, if that was as a delta and it has not said that nothing came of it.
    pub(super) as_delta: Option<u64>,
    /// Whether it fetches whole policies from a relay. What is announced to it counts as a delta.
    pub(super) has_relay: bool,
    /// Nothing came of what it was sent last.
    pub(super) missed: bool,
    /// Whether it can be sent the zones' trust domains.
    pub(super) takes_trust_domains: bool,
}

/// What to send next.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Due {
    /// The other nodes and the keys that go with them.
    Peers,
    /// Who signs policies from now on.
    Signers(Vec<v1::SignerChange>),
    /// The newest policy.
    Policy(Policy),
}

/// A policy that is due.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Policy {
    /// The one of this version.
    Plain(u64),
    /// One that has to be confirmed.
    Trial(Pending),
}

impl SentState {
    /// What the manager says it has when it connects.
    pub(super) fn from_hello(hello: &v1::Hello) -> Self {
        Self {
            node_map_version: None,
            peers: hello.peers.as_deref().map(node_map::tag),
            policy_version: hello.policy_version,
            takes_trials: hello.protocol >= WITH_TRIALS,
            way_back: hello.way_back_version,
            signers_version: (hello.protocol >= WITH_SIGNERS).then_some(hello.signers_version),
            takes_deltas: hello.takes_deltas,
            base: Some(hello.policy_version),
            as_delta: None,
            has_relay: hello.has_relay,
            missed: false,
            takes_trust_domains: hello.takes_trust_domains,
        }
    }

    /// What the manager lacks most. Peers come first: under an enforcing policy a node that does not know its peers
    /// refuses them.
    pub(super) fn due(&self, state: &State, snid: SnId) -> Option<Due> {
        if self.node_map_version != Some(state.node_map_version())
            && state.nodes().contains_key(&snid)
        {
            return Some(Due::Peers);
        }
        // Before the policies that they sign.
        if let Some(known) = self.signers_version
            && known < state.signers().version()
        {
            return Some(Due::Signers(state.signers().after(known).to_vec()));
        }
        let plain = |version| {
            (version > self.policy_version).then_some(Due::Policy(Policy::Plain(version)))
        };
        let Some(pending) = state.pending() else {
            return plain(state.newest_policy());
        };
        // One that cannot go back gets what was in force before, as does one that is no canary.
        if !self.takes_trials || !pending.is_for(snid) {
            return plain(state.policy_before_pending());
        }
        // One that has the policy and not the way back gets both.
        let version = pending.version;
        let lacks_way_back = version == self.policy_version && self.way_back < pending.way_back;
        (version > self.policy_version || lacks_way_back)
            .then(|| Due::Policy(Policy::Trial(pending.clone())))
    }

    /// The messages that tell a manager of the nodes.
    pub(super) fn peers_sent(&mut self, version: u64, told: NodeMapUpdate) -> Vec<Encoded> {
        self.node_map_version = Some(version);
        if let Some(tag) = &mut self.peers {
            *tag = node_map::tag(&told.peers.tag);
            return vec![Encoded::peers(told)];
        }
        let nodes = told.peers.map().map(to_manager::Body::Nodes);
        let keys = told.keys.into_iter().map(Encoded::keys);
        nodes
            .map(Encoded::message)
            .into_iter()
            .chain(keys)
            .collect()
    }

    /// The version that a delta can be from.
    pub(super) fn base(&self) -> Option<u64> {
        self.base.filter(|base| self.takes_deltas && *base > 0)
    }

    /// A policy was sent, as a delta or whole; or not at all, if there is nothing to send, and then it is not tried again.
    pub(super) fn policy_sent(&mut self, policy: &Policy, as_delta: Option<bool>) {
        self.policy_version = match policy {
            Policy::Plain(version) => *version,
            Policy::Trial(pending) => {
                self.way_back = pending.way_back;
                pending.version
            }
        };
        if let Some(as_delta) = as_delta {
            self.base = Some(self.policy_version);
            self.missed = false;
            self.as_delta = as_delta.then_some(self.policy_version);
        }
    }

    /// Nothing came of the delta that gives this version: what is due is sent again, whole. Each delta can be complained of
    /// once, until another policy is sent.
    pub(super) fn lacks(&mut self, version: u64) {
        if self.as_delta.take_if(|sent| *sent == version).is_some() {
            self.policy_version = self.policy_version.min(version.saturating_sub(1));
            self.base = None;
            self.missed = true;
        }
    }
}
