// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Look-ups of the programs that a zone may execute (docs/integrations/programs.md).

use super::super::ids::ScId;
use super::super::image::ProgramEntry;
use super::Policy;

/// The restriction of a zone's programs. Pinned programs always run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProgramRule {
    /// Whether signed programs run too.
    pub signed: bool,
    /// The rule that a denial names: the `<zone>`.
    pub rule: u32,
}

impl Policy<'_> {
    /// The restriction of a zone's programs; `None` if it may execute any.
    pub fn programs(&self, zone: ScId) -> Option<ProgramRule> {
        self.find_program(zone, None).map(|e| ProgramRule {
            signed: e.role == ProgramEntry::SIGNED,
            rule: e.rule,
        })
    }

    /// Whether a zone pins the program with this SHA-256.
    pub fn is_pinned(&self, zone: ScId, sha256: &[u8; 32]) -> bool {
        self.find_program(zone, Some(sha256)).is_some()
    }

    /// The first entry for a pin, or for the zone's restriction.
    pub(in super::super) fn find_program(
        &self,
        zone: ScId,
        pin: Option<&[u8; 32]>,
    ) -> Option<ProgramEntry> {
        let (zone, mut found) = (self.class_of(zone), None);
        let words = ProgramEntry::words(zone, pin);
        self.scan(&self.meta().programs, words, |e: &ProgramEntry| {
            found = (e.zone == zone && e.pin() == pin).then_some(*e);
            found.is_some()
        });
        found
    }
}
