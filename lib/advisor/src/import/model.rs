// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The form into which every policy language is read: rules that allow, deny or pass, in tiers.
//!
//! For each end of a connection, the first rule that matches decides, and a pass skips the rest of its tier. Traffic
//! that no rule decides is allowed. A policy that isolates its pods adds a deny at the end of its tier.

use std::{collections::BTreeMap, rc::Rc};

use ipnet::IpNet;

use super::{
    Location,
    labels::{Labels, Selector},
    ports::Ports,
    workload::Workload,
};

/// An index into arrays that have one element for each direction.
pub(super) const INGRESS: usize = 0;
pub(super) const EGRESS: usize = 1;

#[derive(Debug, Default)]
pub(super) struct Input {
    /// The name of each policy, as `NAMESPACE/NAME` or `NAME`.
    pub policies: Vec<String>,
    pub groups: Vec<Group>,
    /// The rules, in the order of their ranks.
    pub rules: Vec<Rule>,
    /// The labels of each Namespace object.
    pub namespaces: BTreeMap<String, Labels>,
    pub workloads: Vec<Workload>,
}

/// How a condition is read if DSI cannot test it, such as one on a service account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Bound {
    /// It matches at most what the original matches, so it is safe for allowing.
    Narrow,
    /// It matches at least what the original matches, so it is safe for denying.
    Wide,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Allow,
    Deny,
    Pass,
}

impl Action {
    /// A pass can end in either verdict, so it becomes two rules: one that only allows and one that only denies.
    pub(crate) fn bounds(self) -> &'static [Bound] {
        match self {
            Self::Allow => &[Bound::Narrow],
            Self::Deny => &[Bound::Wide],
            Self::Pass => &[Bound::Narrow, Bound::Wide],
        }
    }
}

/// What follows from a condition that DSI cannot test, in a rule with this action or in a policy's own selector.
pub(super) fn effect(action: Option<Action>) -> &'static str {
    match action {
        Some(Action::Allow) => "the rule allows nothing that depends on it",
        Some(Action::Deny) => "the rule denies everything that it might match",
        Some(Action::Pass) => "traffic is allowed only if it is allowed with and without the rule",
        None => {
            "the policy's denies apply to every pod that it might select, and its allows do not"
        }
    }
}

/// The pods that a policy or a rule selects.
#[derive(Debug)]
pub(super) struct Group {
    pub policy: usize,
    /// Whether the policy applies to these pods; otherwise they are peers.
    pub is_subject: bool,
    /// Decides about namespaces whose labels are unknown.
    pub bound: Bound,
    /// The alternatives.
    pub pods: Vec<Pods>,
}

/// The pods that meet all of these conditions. The default is every pod.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Pods {
    pub namespace: Option<String>,
    /// A selector of namespaces.
    pub namespaces: Option<(Selector, Location)>,
    pub labels: Selector,
}

impl Pods {
    /// The pods that are in both; `None` if they name different namespaces.
    pub(crate) fn and(&self, other: &Self) -> Option<Self> {
        let mut both = self.clone();
        if let Some(name) = &other.namespace
            && both.namespace.get_or_insert_with(|| name.clone()) != name
        {
            return None;
        }
        if let Some((selector, location)) = &other.namespaces {
            let empty = || (Vec::new(), location.clone());
            let own = both.namespaces.get_or_insert_with(empty);
            own.0.extend_from_slice(selector);
        }
        both.labels.extend_from_slice(&other.labels);
        Some(both)
    }

    /// The requirements on the labels of the namespace.
    pub(crate) fn namespace_tests(&self) -> &[super::labels::Requirement] {
        self.namespaces.as_ref().map_or(&[], |it| &it.0)
    }
}

/// The other ends that a rule matches. `P` holds the pods.
#[derive(Debug, Default)]
pub(super) struct Peers<P = Vec<Pods>> {
    /// Every peer matches, whatever the other fields say.
    pub anyone: bool,
    pub pods: P,
    pub nodes: bool,
    /// Machines outside the cluster.
    pub networks: Vec<IpNet>,
    /// Host names of machines outside, as `names` spells them. Only for a rule that allows egress.
    pub names: Vec<String>,
}

impl<P> Peers<P> {
    /// Whether the peers include nodes or networks.
    pub(crate) fn has_addresses(&self) -> bool {
        self.anyone || self.nodes || !self.networks.is_empty()
    }
}

/// Tiers are evaluated by ascending order, and then by name.
#[derive(Clone, Debug, PartialEq, PartialOrd)]
pub(super) struct Tier {
    pub order: f64,
    pub name: Rc<str>,
}

/// The place of a rule among all others. Rules of equal rank keep their order. No order is NaN.
#[derive(Clone, Debug, PartialEq, PartialOrd)]
pub(super) struct Rank {
    pub tier: Tier,
    /// Whether the rule follows all policies of its tier.
    pub is_last: bool,
    pub order: f64,
    pub name: Rc<str>,
}

#[derive(Debug)]
pub(super) struct Rule {
    pub policy: usize,
    pub location: Location,
    pub direction: usize,
    pub action: Action,
    pub bound: Bound,
    pub rank: Rank,
    /// The group of pods to which the rule applies.
    pub subject: usize,
    /// The peers, with their pods as a group.
    pub peers: Peers<Option<usize>>,
    pub ports: Ports,
    /// Further ports.
    pub named: Vec<NamedPort>,
}

/// A port whose number each pod defines.
#[derive(Debug)]
pub(super) struct NamedPort {
    pub name: String,
    pub protocols: Vec<usize>,
    pub location: Location,
}
