// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The result of comparing two policies.

use super::operation::{AccessRequest, Operation, Outcome};
use super::pairs::Pairs;
use super::paths::covers;
use super::programs::Programs;
use super::question::Question;
use super::set::Set;
use super::space::Space;
use crate::policy::{ContainerSelector, ProgramDigest};
use dsi_engine::{ScId, SnId};
use std::collections::BTreeSet;

/// A changed attribute of the document, which affects the whole policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Setting {
    /// The attribute's name.
    pub name: &'static str,
    /// The attribute's value in the old policy.
    pub before: &'static str,
    /// The attribute's value in the new policy.
    pub after: &'static str,
}

/// The decision that a [`Change`] affects, with its old and new outcome.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeKind {
    /// A permission, in one region of the decision space.
    Permission {
        /// The source, operation and target.
        access: AccessRequest,
        /// The nodes, addresses, ports, phases and times at which the decision changes.
        space: Space,
        /// The outcome under the old policy.
        before: Outcome,
        /// The outcome under the new policy.
        after: Outcome,
    },
    /// The zone that a process enters when it executes a binary; `None` if it may not execute it.
    Transition {
        /// ScID of the process.
        parent: ScId,
        /// Label of the binary.
        binary: ScId,
        /// The process's new ScID under the old policy.
        before: Option<ScId>,
        /// The process's new ScID under the new policy.
        after: Option<ScId>,
        /// The affected processes, in words; empty if the change affects all alike.
        jobs: Vec<String>,
    },
    /// The zone of the sockets on some ports; `None` if they have the zone of their process.
    SocketLabel {
        /// IP protocol number.
        protocol: u8,
        /// The ports whose label changes.
        ports: Set,
        /// The sockets' ScID under the old policy.
        before: Option<ScId>,
        /// The sockets' ScID under the new policy.
        after: Option<ScId>,
    },
    /// Whether nodes may host a zone.
    Hosting {
        /// The hosted zone.
        scid: ScId,
        /// The nodes for which the decision changes.
        nodes: Set,
        /// Whether the new policy lets the nodes host the zone; the old policy did the opposite.
        allowed: bool,
    },
    /// A permission on AF_UNIX sockets at some paths, if it changes differently than on the target's other sockets.
    Unix {
        /// The source, the operation, and the zone that owns the sockets.
        access: AccessRequest,
        /// The socket paths, as rules spell them.
        paths: Vec<String>,
        /// The nodes, addresses, ports, phases and times at which the decision changes.
        space: Space,
        /// The outcome under the old policy.
        before: Outcome,
        /// The outcome under the new policy.
        after: Outcome,
    },
    /// The zone that workload selectors give to processes; `None` if they stay in the default zone.
    Workload {
        /// The path of the processes' program, if it makes a difference.
        path: Option<String>,
        /// The affected processes, in words; empty if the change affects all alike.
        jobs: Vec<String>,
        /// The processes' zone under the old policy.
        before: Option<ScId>,
        /// The processes' zone under the new policy.
        after: Option<ScId>,
    },
    /// The zone that has a container selector; `None` if no zone has it.
    Container {
        /// The selector that is added, removed or moved.
        selector: ContainerSelector,
        /// The selector's zone in the old policy.
        before: Option<ScId>,
        /// The selector's zone in the new policy.
        after: Option<ScId>,
    },
    /// Whether rules require the tunnel for the traffic of some zones.
    Encryption {
        /// The zones whose requirement changes.
        zones: Set,
        /// Whether the new policy requires the tunnel; the old policy did the opposite.
        required: bool,
    },
    /// Which programs a zone may execute.
    Programs {
        /// The zone whose restriction changes.
        zone: ScId,
        /// The programs that the old policy allows.
        before: Programs,
        /// The programs that the new policy allows.
        after: Programs,
    },
    /// Whether a zone pins a program.
    Pin {
        /// The zone whose pin changes.
        zone: ScId,
        /// The digest of the pinned program.
        sha256: ProgramDigest,
        /// Whether the new policy pins the program; the old policy did the opposite.
        pinned: bool,
    },
    /// The same change, by the same rules, for more pairs of zones than are listed one by one.
    Group {
        /// The pairs of zones that the change affects.
        pairs: Pairs,
        /// The change for the first pair; [`ChangeKind::between`] gives it for another.
        what: Box<Self>,
    },
}

impl ChangeKind {
    /// For a change that affects many pairs of zones, the change for the first pair; otherwise this change itself.
    pub fn first(&self) -> &Self {
        match self {
            Self::Group { what, .. } => what,
            what => what,
        }
    }

    /// The affected pairs of zones, if this is a change for a group of pairs.
    pub fn pairs(&self) -> Option<&Pairs> {
        match self {
            Self::Group { pairs, .. } => Some(pairs),
            _ => None,
        }
    }

    /// The source and target zones of the change. The target is 0 if there is none.
    pub fn ends(&self) -> Option<(ScId, ScId)> {
        match self {
            Self::Permission { access, .. } | Self::Unix { access, .. } => {
                Some((access.source, access.target))
            }
            Self::Transition { parent, binary, .. } => Some((*parent, *binary)),
            Self::Hosting { scid, .. } => Some((*scid, ScId::KERNEL)),
            Self::Group { what, .. } => what.ends(),
            Self::SocketLabel { .. }
            | Self::Workload { .. }
            | Self::Container { .. }
            | Self::Encryption { .. }
            | Self::Programs { .. }
            | Self::Pin { .. } => None,
        }
    }

    /// The same change for another pair of zones. A transition that keeps a process in its zone keeps it in the new
    /// source zone.
    #[must_use]
    pub fn between(&self, source: ScId, target: ScId) -> Self {
        let mut what = self.clone();
        match &mut what {
            Self::Permission { access, .. } | Self::Unix { access, .. } => {
                (access.source, access.target) = (source, target);
            }
            Self::Transition {
                parent,
                binary,
                before,
                after,
                ..
            } => {
                for becomes in [before, after] {
                    if *becomes == Some(*parent) {
                        *becomes = Some(source);
                    }
                }
                (*parent, *binary) = (source, target);
            }
            Self::Hosting { scid, .. } => *scid = source,
            Self::Group { what, .. } => return what.between(source, target),
            Self::SocketLabel { .. }
            | Self::Workload { .. }
            | Self::Container { .. }
            | Self::Encryption { .. }
            | Self::Programs { .. }
            | Self::Pin { .. } => {}
        }
        what
    }
}

/// A changed decision, with the rules that decide it in each policy. No rule means that the default decides.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    /// The decision, with its old and new outcome.
    pub what: ChangeKind,
    /// The deciding rules of the old policy.
    pub before: BTreeSet<u32>,
    /// The deciding rules of the new policy.
    pub after: BTreeSet<u32>,
}

impl Change {
    /// Whether a question is about the decision that has changed, wholly or in part.
    pub fn concerns(&self, question: &Question) -> bool {
        let what = self.what.first();
        let is_about = |source, target| match self.what.pairs() {
            Some(pairs) => pairs.contains(source, target),
            None => what.ends() == Some((source, target)),
        };
        let meets = |access: &AccessRequest, space: &Space| {
            question.scope().is_some_and(|(asked, within)| {
                let follows = asked.deed.follows().map(|(deed, _)| deed);
                (asked.deed == access.deed || follows == Some(access.deed))
                    && is_about(asked.source, asked.target)
                    && within.intersection(space).point().is_some()
            })
        };
        match (what, question) {
            (ChangeKind::Permission { access, space, .. }, _) => meets(access, space),
            (
                ChangeKind::Unix {
                    access,
                    paths,
                    space,
                    ..
                },
                Question::Unix { path, .. },
            ) => paths.iter().any(|name| covers(name, path.as_str())) && meets(access, space),
            (ChangeKind::Transition { .. }, Question::Execute { parent, binary, .. }) => {
                is_about(*parent, *binary)
            }
            (ChangeKind::Hosting { nodes, .. }, question) => {
                let speaks = |zone: ScId, node: SnId| {
                    is_about(zone, ScId::KERNEL) && nodes.contains(node.get().into())
                };
                match question {
                    Question::Host { node, scid } => speaks(*scid, *node),
                    // Both ends of a connection send, so the hosting of both matters.
                    Question::Permission {
                        deed:
                            deed @ (Operation::Datagram | Operation::Reply | Operation::Connection),
                        source,
                        target,
                        ..
                    } => {
                        speaks(source.scid, source.node)
                            || (*deed == Operation::Connection && speaks(target.scid, target.node))
                    }
                    _ => false,
                }
            }
            _ => false,
        }
    }
}
