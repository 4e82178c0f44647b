// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! How often, when and from which programs an access was seen, and the rule's comment that says so.

use std::collections::BTreeSet;

use crate::{event::denial::Denial, time::moment_ns};
use dsi_engine::text::escape_unprintable;

/// The maximum number of programs that a rule's comment names, and the maximum number that are tracked.
const NAMED: usize = 4;
const MAX_BINARIES: usize = 100;

/// A summary of the events of one access.
#[derive(Clone, Debug, Default)]
pub struct Occurrences {
    pub(super) count: u64,
    pub(super) last: i64,
    pub(super) binaries: BTreeSet<String>,
    pub(super) unknown: bool,
    /// The two ports of the first connection that was seen, and whether another has had other ones.
    pub(super) ports: Option<([u32; 2], bool)>,
}

impl Occurrences {
    pub(super) fn of(refusal: &Denial) -> Self {
        let mut seen = Self::default();
        seen.note(refusal);
        seen
    }

    pub(super) fn note(&mut self, refusal: &Denial) {
        self.count += 1;
        self.last = self.last.max(refusal.time_unix_ns);
        let mut ports = [refusal.source_port, refusal.target_port];
        ports.sort_unstable();
        self.add_ports((ports[0] != 0).then_some((ports, false)));
        // An arriving packet is checked in the context of an unrelated process, so use the sender's name, if it is
        // known.
        let comm = match (refusal.is_arrival(), &refusal.source_process) {
            (false, _) => refusal.comm.as_str(),
            (true, Some(sender)) => sender.comm.as_str(),
            (true, None) => "",
        };
        if comm.is_empty() {
            self.unknown = true;
        } else if self.binaries.len() < MAX_BINARIES {
            self.binaries.insert(escape_unprintable(comm));
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.count += other.count;
        self.last = self.last.max(other.last);
        let room = MAX_BINARIES.saturating_sub(self.binaries.len());
        let new: Vec<String> = other
            .binaries
            .difference(&self.binaries)
            .take(room)
            .cloned()
            .collect();
        self.binaries.extend(new);
        self.unknown |= other.unknown;
        self.add_ports(other.ports);
    }

    fn add_ports(&mut self, other: Option<([u32; 2], bool)>) {
        if let Some((ports, are_several)) = other {
            let (first, has_several) = self.ports.get_or_insert((ports, false));
            *has_several |= are_several || *first != ports;
        }
    }

    /// Whether more than one connection was seen. Without the client's port, each event counts as one.
    pub(super) fn is_repeated(&self) -> bool {
        self.ports.map_or(self.count > 1, |(_, several)| several)
    }

    pub(super) fn times(&self) -> String {
        match self.count {
            1 => "once".to_owned(),
            count => format!("{count} times"),
        }
    }

    /// The comment of a rule that may be dangerous.
    pub(super) fn comment_with(&self, warning: Option<&str>) -> String {
        match warning {
            Some(warning) => format!("WARNING: {warning}; {}", self.comment()),
            None => self.comment(),
        }
    }

    pub(super) fn comment(&self) -> String {
        if self.count == 0 {
            return "learned: seen among the installed programs".to_owned();
        }
        let mut comment = format!("learned: seen {}", self.times());
        if self.last > 0 {
            comment += &format!(", last {}", moment_ns(self.last.into()));
        }
        let mut by: Vec<&str> = self
            .binaries
            .iter()
            .map(String::as_str)
            .take(NAMED)
            .collect();
        let more = self.binaries.len().saturating_sub(NAMED);
        let others = format!("{more} more programs");
        if more > 0 {
            by.push(&others);
        }
        if self.unknown {
            by.push("unknown programs (logged on packet arrival)");
        }
        if !by.is_empty() {
            comment += &format!(", by {}", by.join(", "));
        }
        comment
    }
}
