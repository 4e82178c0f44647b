// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Proposes rules that allow a denied access. Each proposal is verified before it is shown: the extended document is
//! compiled, queried and compared with the original. A proposal allows what was requested, and nothing beyond what its
//! rules state.

use super::allow;
use super::change::{Change, ChangeKind};
use super::comparison::{PolicyChange, PolicyDifference};
use super::compiled::{AnalysisError, Compiled};
use super::decisions;
use super::grant::{Grant, Obstacle};
use super::insert::{Addition, with_rules};
use super::operation::{AccessRequest, Operation};
use super::partition::coalesce;
use super::paths::covers;
use super::question::Question;
use super::set_index::SetIndex;
use super::space::Space;
use crate::diagnostics::Diagnostics;
use crate::input::{encoding, files};
use dsi_engine::SystemPermission;
use std::collections::{BTreeMap, BTreeSet};

/// Proposed rules that have been verified.
#[derive(Debug)]
pub struct Proposal {
    /// The rules as XML, in document order.
    pub rules: Vec<String>,
    /// The main document with the rules added, and otherwise unchanged.
    pub main: String,
    /// The new main document and its included files, as [`pack`](files::pack) joins them. For a single file, its bytes.
    pub source: Vec<u8>,
    /// The extended policy, compiled for analysis.
    pub policy: Compiled,
}

impl Proposal {
    /// The main document with the rules, in the encoding that it had.
    pub fn main_file(&self) -> Vec<u8> {
        let files = files::unpack("proposal", &self.source).unwrap_or_default();
        files
            .into_iter()
            .next()
            .map_or_else(Vec::new, |main| main.bytes)
    }
}

/// Why no rules can be proposed.
#[derive(Debug, thiserror::Error)]
pub enum ProposalError {
    /// Adding a rule would not help.
    #[error(transparent)]
    Obstacle(#[from] Obstacle),
    /// The rules cannot be inserted into the document.
    #[error("cannot find where to add a rule in the document")]
    NoPlace,
    /// The document with the rules is invalid.
    #[error("the policy is invalid with the rules added: {0}")]
    Faults(Box<Diagnostics>),
    /// The document with the rules cannot be analysed.
    #[error("the policy cannot be analysed with the rules added: {0}")]
    Foresight(#[from] AnalysisError),
    /// An access is still denied with the rules.
    #[error("it is still denied with the rules added")]
    Refused,
    /// The rules would change more decisions than requested.
    #[error("the rules would change {0} unrelated decisions")]
    Beyond(usize),
}

impl Compiled {
    /// The narrowest rules that allow all `questions`: one or more for each denied access. `source` is the document's text.
    ///
    /// # Errors
    /// No such rules exist, or they fail verification; see [`ProposalError`].
    pub fn propose(
        &self,
        source: &[u8],
        questions: &[Question],
    ) -> Result<Proposal, ProposalError> {
        let mut rules = Vec::new();
        for question in questions {
            rules.extend(self.missing(question)?);
        }
        self.try_out(source, &additions(rules), questions)
    }

    /// Adds rules, and verifies that all `questions` are then allowed and that only the decisions which the rules are
    /// for change.
    ///
    /// # Errors
    /// See [`ProposalError`].
    pub fn try_out(
        &self,
        source: &[u8],
        additions: &[Addition],
        questions: &[Question],
    ) -> Result<Proposal, ProposalError> {
        // The rules go into the main file, which may grant anything.
        let mut files = files::unpack("proposal", source).map_err(|_| ProposalError::NoPlace)?;
        let main = files.first_mut().ok_or(ProposalError::NoPlace)?;
        let text = encoding::decode("proposal", &main.bytes).map_err(|_| ProposalError::NoPlace)?;
        let (text, rules) = with_rules(&text, additions).ok_or(ProposalError::NoPlace)?;
        main.bytes = encoding::encode(&main.bytes, &text);
        let source = files::pack(&files);
        let document = crate::Policy::parse_with("proposal", &source, self.model.defaults)
            .map_err(|faults| ProposalError::Faults(Box::new(faults)))?;
        let policy = Self::of(document)?;
        let is_allowed = |question| policy.answer(question).goes_ahead();
        if !questions.iter().all(is_allowed) {
            return Err(ProposalError::Refused);
        }
        let mut about = Vec::new();
        for addition in additions {
            match addition.grant.is_short() {
                true => about.extend(addition.about.iter().flat_map(allow::includes)),
                false => about.extend(&addition.about),
            }
        }
        let about = Vec::from_iter(about.into_iter().map(|it| self.about_classes(it)));
        match self.changes_beyond(&policy, &about) {
            0 => Ok(Proposal {
                rules,
                main: text,
                source,
                policy,
            }),
            more => Err(ProposalError::Beyond(more)),
        }
    }

    /// Counts the changes in `after` that none of the questions covers, or that do not allow an access.
    pub(crate) fn changes_beyond(&self, after: &Self, about: &[Question]) -> usize {
        let mut difference = PolicyDifference::default();
        decisions::compare(self, after, &mut difference);
        let permissions = requested(about);
        let is_granted = |access: &AccessRequest, space: &Space, path: &str| {
            // A grant of a general operation, such as `sys_admin`, also allows the operations that it decides, such as
            // `chroot`.
            let general = access
                .deed
                .follows()
                .map(|(deed, _)| AccessRequest { deed, ..*access });
            let accesses = [*access].into_iter().chain(general);
            let asked = accesses
                .filter_map(|access| permissions.get(&access))
                .flat_map(|(regions, index)| {
                    let near = index.intersecting(space.addresses()).into_iter();
                    near.map(move |n| &regions[n])
                });
            let asked = asked.filter(|(name, ..)| name.is_none_or(|name| covers(name, path)));
            is_covered(space, asked.map(|(_, space, ())| space))
        };
        let beyond = |what: &ChangeKind| match what {
            ChangeKind::Permission {
                access,
                space,
                after,
                ..
            } => !after.is_allowed() || !is_granted(access, space, ""),
            ChangeKind::Unix {
                access,
                paths,
                space,
                after,
                ..
            } => !after.is_allowed() || !paths.iter().all(|path| is_granted(access, space, path)),
            ChangeKind::Transition {
                parent,
                binary,
                before: None,
                after,
                ..
            } => !about.iter().any(|question| match question {
                Question::Execute {
                    parent: from,
                    binary: label,
                    becomes,
                } => from == parent && label == binary && (becomes.is_none() || becomes == after),
                _ => false,
            }),
            ChangeKind::Transition { .. }
            | ChangeKind::SocketLabel { .. }
            | ChangeKind::Workload { .. }
            | ChangeKind::Container { .. }
            | ChangeKind::Encryption { .. }
            | ChangeKind::Programs { .. }
            | ChangeKind::Pin { .. }
            | ChangeKind::Group { .. } => true,
            ChangeKind::Hosting {
                scid,
                nodes,
                allowed,
            } => {
                let hosts: BTreeSet<u128> = about
                    .iter()
                    .filter_map(|question| match question {
                        Question::Host { node, scid: zone } if zone == scid => {
                            Some(u128::from(node.get()))
                        }
                        _ => None,
                    })
                    .collect();
                let named = |(first, last): &(u128, u128)| {
                    // A range of SnIDs that is longer than the list of requested nodes must contain a node that was not
                    // requested.
                    last - first < hosts.len() as u128
                        && (*first..=*last).all(|node| hosts.contains(&node))
                };
                !allowed || !nodes.ranges().iter().all(named)
            }
        };
        let changes = difference.changes.iter().filter(|change| match change {
            PolicyChange::Decision(Change { what, .. }) => match what.pairs() {
                Some(pairs) => pairs.iter().any(|(s, t)| beyond(&what.between(s, t))),
                None => beyond(what),
            },
            _ => true,
        });
        changes.count() + usize::from(difference.incomplete)
    }
}

/// One addition for each distinct rule.
fn additions(rules: Vec<(Grant, Question)>) -> Vec<Addition> {
    let mut additions: Vec<Addition> = Vec::new();
    for (grant, about) in rules {
        match additions.iter_mut().find(|had| had.grant == grant) {
            Some(had) => had.about.push(about),
            None => additions.push(Addition {
                grant,
                comment: None,
                about: vec![about],
            }),
        }
    }
    additions
}

/// A region of the space, with the socket path that it is limited to.
type Region<'q> = (Option<&'q str>, Space, ());

/// The regions that the questions about permissions cover, by request, with an index of their addresses.
fn requested(about: &[Question]) -> BTreeMap<AccessRequest, (Vec<Region<'_>>, SetIndex)> {
    let mut permissions: BTreeMap<AccessRequest, Vec<_>> = BTreeMap::new();
    for question in about {
        let Some((access, space)) = question.scope() else {
            continue;
        };
        // If no rule names `set_time`, `sys_admin` also allows setting the clock.
        if access.deed == Operation::System(SystemPermission::SysAdmin) {
            let deed = Operation::System(SystemPermission::SetTime);
            let time = permissions.entry(AccessRequest { deed, ..access });
            time.or_default().push((None, space.clone(), ()));
        }
        let asked = permissions.entry(access).or_default();
        asked.push((question.path(), space, ()));
    }
    let indexed = permissions.into_iter().map(|(access, regions)| {
        let regions = coalesce(regions, |(), ()| ());
        let index = SetIndex::of(regions.iter().map(|(_, space, ())| space.addresses()));
        (access, (regions, index))
    });
    indexed.collect()
}

/// Whether every point of the region `space` lies in one of the regions `others`.
fn is_covered<'s>(space: &Space, others: impl Iterator<Item = &'s Space>) -> bool {
    let mut left = vec![space.clone()];
    for other in others {
        left = left.iter().flat_map(|part| minus(part, other)).collect();
        if left.is_empty() {
            return true;
        }
    }
    false
}

/// The part of the box `space` that is not in `other`, as boxes.
fn minus(space: &Space, other: &Space) -> Vec<Space> {
    let common = space.intersection(other);
    if common.point().is_none() {
        return vec![space.clone()];
    }
    let mut parts = Vec::new();
    let mut rest = space.clone();
    for (dimension, within) in common.0.iter().enumerate() {
        let mut part = rest.clone();
        part.0[dimension] = rest.0[dimension].minus(within);
        if !part.0[dimension].is_empty() {
            parts.push(part);
        }
        rest.0[dimension] = within.clone();
    }
    parts
}
