// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The result of comparing two policies.

use super::operation::{AccessRequest, Operation, Outcome};
use super::pairs::Pairs;
use super::paths::covers;
use super::programs::Programs;
use super::question::Question;
use super::set::Set;
use super::space::Space;
use crate::model::{ContainerSelector, ProgramDigest};
use dsi_engine::{ScId, SnId};
use std::collections::BTreeSet;

/// An attribute of the document, which is a decision about everything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Setting {
    /// Its name.
    pub name: &'static str,
    /// Its value in the policy before.
    pub before: &'static str,
    /// Its value in the policy after.
    pub after: &'static str,
}

/// The decision that a [`Change`] affects, with its old and new outcome.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeKind {
    /// A permission, in a part of the space.
    Permission {
        /// Who, what, to whom.
        matter: AccessRequest,
        /// Where, and when.
        space: Space,
        /// What became of it.
        before: Outcome,
        /// What becomes of it.
        after: Outcome,
    },
    /// What becomes of a process that executes a binary; `None` if it may not.
    Transition {
        /// ScID of the process.
        parent: ScId,
        /// Label of the binary.
        binary: ScId,
        /// ScID that it got.
        before: Option<ScId>,
        /// ScID that it gets.
        after: Option<ScId>,
        /// Whose processes, in words; empty if it is the same of all.
        jobs: Vec<String>,
    },
    /// Whose the sockets of some ports are; `None` for their process'.
    SocketLabel {
        /// IP protocol number.
        protocol: u8,
        /// The ports.
        ports: Set,
        /// ScID that they got.
        before: Option<ScId>,
        /// ScID that they get.
        after: Option<ScId>,
    },
    /// Whether nodes may speak for a zone.
    Hosting {
        /// The zone.
        scid: ScId,
        /// The nodes.
        nodes: Set,
        /// Whether they may now, and could not.
        allowed: bool,
    },
    /// A permission on AF_UNIX sockets of some names, where it changes otherwise than on the target's other sockets.
    Unix {
        /// Who, what, on whose sockets.
        matter: AccessRequest,
        /// The names, as rules spell them.
        paths: Vec<String>,
        /// Where, and when.
        space: Space,
        /// What became of it.
        before: Outcome,
        /// What becomes of it.
        after: Outcome,
    },
    /// The zone that workload selectors give to processes; `None` if they stay in the default zone.
    Workload {
        /// Their program, if it makes a difference.
        path: Option<String>,
        /// Whose processes, in words; empty if it is the same of all.
        jobs: Vec<String>,
        /// The zone that they got.
        before: Option<ScId>,
        /// The zone that they get.
        after: Option<ScId>,
    },
    /// The zone that has a container selector; `None` if none has.
    Container {
        /// The selector.
        selector: ContainerSelector,
        /// In the policy before.
        before: Option<ScId>,
        /// In the policy after.
        after: Option<ScId>,
    },
    /// Whether rules require the tunnel for the traffic of some zones.
    Encryption {
        /// The zones.
        zones: Set,
        /// Whether they require it now, and did not.
        required: bool,
    },
    /// Which programs a zone may execute.
    Programs {
        /// The zone.
        zone: ScId,
        /// In the policy before.
        before: Programs,
        /// In the policy after.
        after: Programs,
    },
    /// Whether a zone pins a program.
    Pin {
        /// The zone.
        zone: ScId,
        /// The program.
        sha256: ProgramDigest,
        /// Whether the zone pins it now, and did not.
        pinned: bool,
    },
    /// The same change, by the same rules, for more pairs of zones than are listed one by one.
    Group {
        /// The pairs.
        pairs: Pairs,
        /// The change for the first pair; [`ChangeKind::between`] gives it for another.
        what: Box<Self>,
    },
}

impl ChangeKind {
    /// Of a group the change for its first pair; otherwise itself.
    pub fn first(&self) -> &Self {
        match self {
            Self::Group { what, .. } => what,
            what => what,
        }
    }

    /// The pairs of a group.
    pub fn pairs(&self) -> Option<&Pairs> {
        match self {
            Self::Group { pairs, .. } => Some(pairs),
            _ => None,
        }
    }

    /// The zones that it is about. The target is 0 where there is none.
    pub fn ends(&self) -> Option<(ScId, ScId)> {
        match self {
            Self::Permission { matter, .. } | Self::Unix { matter, .. } => {
                Some((matter.source, matter.target))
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

    /// The same change for another pair. A process that stays in its zone at a transition stays in the other one.
    #[must_use]
    pub fn between(&self, source: ScId, target: ScId) -> Self {
        let mut what = self.clone();
        match &mut what {
            Self::Permission { matter, .. } | Self::Unix { matter, .. } => {
                (matter.source, matter.target) = (source, target);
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

/// A decision that changes, and the rules that decide it in either policy; none is the default.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    /// The decision.
    pub what: ChangeKind,
    /// Rules of the policy before.
    pub before: BTreeSet<u32>,
    /// Rules of the policy after.
    pub after: BTreeSet<u32>,
}

impl Change {
    /// Whether a question is about this decision, wholly or in part.
    pub fn concerns(&self, question: &Question) -> bool {
        let what = self.what.first();
        let is_about = |source, target| match self.what.pairs() {
            Some(pairs) => pairs.contains(source, target),
            None => what.ends() == Some((source, target)),
        };
        let meets = |matter: &AccessRequest, space: &Space| {
            question.scope().is_some_and(|(asked, within)| {
                let follows = asked.deed.follows().map(|(deed, _)| deed);
                (asked.deed == matter.deed || follows == Some(matter.deed))
                    && is_about(asked.source, asked.target)
                    && within.intersection(space).point().is_some()
            })
        };
        match (what, question) {
            (ChangeKind::Permission { matter, space, .. }, _) => meets(matter, space),
            (
                ChangeKind::Unix {
                    matter,
                    paths,
                    space,
                    ..
                },
                Question::Unix { path, .. },
            ) => paths.iter().any(|name| covers(name, path.as_str())) && meets(matter, space),
            (ChangeKind::Transition { .. }, Question::Execute { parent, binary, .. }) => {
                is_about(*parent, *binary)
            }
            (ChangeKind::Hosting { nodes, .. }, question) => {
                let speaks = |zone: ScId, node: SnId| {
                    is_about(zone, ScId::KERNEL) && nodes.contains(node.get().into())
                };
                match question {
                    Question::Host { node, scid } => speaks(*scid, *node),
                    // Of a connection both ends speak.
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

/// All that differs between two policies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// Attributes of the document. If `default` is among them, then all that no rule of either policy names differs.
    pub settings: Vec<Setting>,
    /// Decisions that a rule of either policy makes.
    pub changes: Vec<Change>,
    /// Whether the comparison has stopped early, so that more decisions may differ than are listed. Rules that cross each
    /// other make a number of cases that is quadratic in the size of the documents.
    pub incomplete: bool,
}

impl Difference {
    /// Whether no decision differs, as far as a complete comparison shows.
    pub fn is_empty(&self) -> bool {
        self.settings.is_empty() && self.changes.is_empty() && !self.incomplete
    }
}
