// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The released comparisons, each of which lists only some kinds of a [`PolicyDifference`].

use crate::analysis::{
    Change, Compiled, FileChange, HostChange, ModeChange, PolicyChange, PolicyDifference,
    ProtocolChange, Setting, Space, decisions, files, hosts, protocols,
};

/// All that differs between two policies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// The changed attributes of the document. If `default` is among them, every decision that no rule of either policy
    /// makes differs too.
    pub settings: Vec<Setting>,
    /// The changed decisions that a rule of either policy makes.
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

/// All that differs between the file rules of two policies.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileDifference {
    /// The changed modes. They stand for the decisions that no rule of either policy makes.
    pub modes: Vec<ModeChange>,
    /// The changes at listed paths.
    pub changes: Vec<FileChange>,
    /// All phases and times, of which a change's `space` is a part.
    pub whole: Space,
    /// Whether the comparison has stopped early, so that more differs than is listed.
    pub incomplete: bool,
}

impl FileDifference {
    /// Whether the policies treat files alike.
    pub fn is_empty(&self) -> bool {
        self.modes.is_empty() && self.changes.is_empty() && !self.incomplete
    }
}

/// All that differs between the rules with `names` of two policies.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostDifference {
    /// The changes.
    pub changes: Vec<HostChange>,
    /// Whether the comparison has stopped early, so that more may differ than is listed.
    pub incomplete: bool,
}

/// All that differs between the rules for protocols of two policies.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProtocolDifference {
    /// The changes.
    pub changes: Vec<ProtocolChange>,
    /// Whether the comparison has stopped early, so that more may differ than is listed.
    pub incomplete: bool,
}

/// Compares two policies, except for their zones' modes and their rules for names, protocols and files.
pub fn difference(before: &Compiled, after: &Compiled) -> Difference {
    let all = PolicyDifference::of(&[decisions::compare], before, after);
    let settings = all.changes.iter().filter_map(|it| match it {
        PolicyChange::Setting(setting) => Some(*setting),
        _ => None,
    });
    Difference {
        settings: settings.collect(),
        changes: all.decisions(),
        incomplete: all.incomplete,
    }
}

/// Compares the file rules of two policies.
pub fn file_difference(before: &Compiled, after: &Compiled) -> FileDifference {
    let all = PolicyDifference::of(&[files::compare], before, after);
    let (mut modes, mut changes) = (Vec::new(), Vec::new());
    for change in all.changes {
        match change {
            PolicyChange::FileMode(mode) => modes.push(mode),
            PolicyChange::File(change) => changes.push(change),
            _ => {}
        }
    }
    FileDifference {
        modes,
        changes,
        whole: files::always(),
        incomplete: all.incomplete,
    }
}

/// Compares the rules with `names` of two policies.
pub fn host_difference(before: &Compiled, after: &Compiled) -> HostDifference {
    let all = PolicyDifference::of(&[hosts::compare], before, after);
    let changes = all.changes.into_iter().filter_map(|it| match it {
        PolicyChange::Host(change) => Some(change),
        _ => None,
    });
    HostDifference {
        changes: changes.collect(),
        incomplete: all.incomplete,
    }
}

/// Compares the rules for protocols of two policies.
pub fn protocol_difference(before: &Compiled, after: &Compiled) -> ProtocolDifference {
    let all = PolicyDifference::of(&[protocols::compare], before, after);
    let changes = all.changes.into_iter().filter_map(|it| match it {
        PolicyChange::Protocol(change) => Some(change),
        _ => None,
    });
    ProtocolDifference {
        changes: changes.collect(),
        incomplete: all.incomplete,
    }
}
