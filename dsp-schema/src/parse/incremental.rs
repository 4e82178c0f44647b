// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Incremental parsing: parses a changed document and reuses the rules whose text is unchanged.
//!
//! **Invariant.** The result is always that of [`Policy::parse_stored`]. Otherwise a signer could show one text and have another
//! enforced. So this module trusts no edit, parses no XML itself and reports no error. When in doubt, it parses the whole
//! document.
//!
//! A *cut* extends from the `<` of one rule of the previous document to the `<` of a later sibling, its *anchor*. It
//! consists of whole rules, comments and white space. Where the new document has the same bytes, they are removed, and
//! the ordinary reader parses the rest. If a rule of the same form then starts exactly where a cut was, the XML parser is
//! between two children of the same kind of element. It would parse the cut as before and be in the same state after it.
//! The cut's rules therefore keep their meaning if their [`Setting`] is the same. Limits and checks that cover the whole
//! document are applied again.
//!
//! The children of `<rules>`, `<allow>` and `<deny>` are cut. Declarations, which include each `<zone>` with its children,
//! are always parsed again. So are the rules with `kernel`, because `from="*"` depends on all declarations.

mod cuts;
mod splice;

use super::document::{Draft, Setting, checked, draft};

use crate::check::{self, Size};
use crate::diagnostics::{Collector, Diagnostics};
use crate::input::files::{self, File};
use crate::input::stored;
use crate::input::xml::Tally;
use crate::language::MAX_SOURCE_LEN;
use crate::policy::{Body, Defaults, Policy};
use cuts::{Cut, Packed, cuts, is_cuttable, seams};
use sha2::{Digest, Sha256};
use splice::{place, place_declarations, splice, take_uses};

/// A policy, with the state needed to parse its next version incrementally.
#[derive(Debug)]
pub struct IncrementalPolicy {
    policy: Policy,

    setting: Setting,
    size: Size,
    /// The counts toward the XML limits, for each file.
    tallies: Vec<Tally>,
    /// Bytes of the document.
    len: usize,
    partial: bool,
}

impl IncrementalPolicy {
    /// Reads and checks a signed source, as [`Policy::parse_stored`] does. Its later versions get the same defaults.
    pub fn parse(name: &str, bytes: &[u8], defaults: Defaults) -> Result<Self, Diagnostics> {
        let mut parsed = Self::whole(name, bytes, defaults)?;
        parsed.policy.source_sha256 = Sha256::digest(bytes).into();
        Ok(parsed)
    }

    /// The model of the current document.
    pub const fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Parses the next document, `bytes`, and returns the same model or errors as [`Policy::parse_stored`].
    ///
    /// Each of `edits` gives the numbers of bytes that are kept, removed and inserted; all bytes after the last edit
    /// are kept. The edits are only hints, and wrong ones cost nothing but time. The caller must guarantee that
    /// `former` is the bytes that `self` was parsed from, and that `sha256` is the hash of `bytes`.
    pub fn change(
        self,
        name: &str,
        former: &[u8],
        bytes: &[u8],
        edits: &[[u32; 3]],
        sha256: [u8; 32],
    ) -> Result<Self, Diagnostics> {
        let defaults = self.policy.defaults;
        let mut parsed = match self.partly(name, former, bytes, edits) {
            Some(parsed) => parsed,
            None => Self::whole(name, bytes, defaults)?,
        };
        parsed.policy.source_sha256 = sha256;
        Ok(parsed)
    }

    /// Whether the last parse was incremental, that is, it reused at least one rule of the previous model.
    pub const fn was_partial(&self) -> bool {
        self.partial
    }

    fn whole(name: &str, bytes: &[u8], defaults: Defaults) -> Result<Self, Diagnostics> {
        let (policy, setting, size) = checked(name, bytes, defaults, stored::unpack)?;
        // Locating the packed files cannot fail, because the document has just been unpacked.
        let files = files::places(name, bytes).unwrap_or_default().into_iter();
        Ok(Self {
            policy,

            setting,
            size,
            tallies: files.map(|(_, place)| Tally::of(&bytes[place])).collect(),
            len: bytes.len(),
            partial: false,
        })
    }

    /// Parses incrementally; `None` if the whole document must be parsed.
    fn partly(
        mut self,
        name: &str,
        former: &[u8],
        bytes: &[u8],
        edits: &[[u32; 3]],
    ) -> Option<Self> {
        if former.len() != self.len || bytes.len() > MAX_SOURCE_LEN {
            return None;
        }
        let (old, new) = (Packed::of(name, former)?, Packed::of(name, bytes)?);
        // File rules are in no cut, and the others are in the order of the text.
        let first_file_rule = self.policy.first_file_rule();
        let mut rules = self.policy.rules;
        rules.truncate(first_file_rule);
        let mut cuts = cuts(&rules, &self.setting.outline.borders, &old, &new, edits)?;
        let mut rest = Rest::read(name, &new, &cuts, self.policy.defaults)?;
        if rest.anchors.contains(&None) {
            // No rule starts where some cuts were, as when their rules are now commented out. Parses again with the
            // text of those cuts included.
            let mut anchors = rest.anchors.iter();
            cuts.retain(|_| anchors.next().is_some_and(Option::is_some));
            rest = Rest::read(name, &new, &cuts, self.policy.defaults)?;
        }
        let Rest {
            mut policy,
            mut setting,
            mut tallies,
            anchors,
        } = rest;
        let anchors: Vec<usize> = anchors.into_iter().collect::<Option<_>>()?;

        for cuts in cuts.chunk_by(|a, b| a.file == b.file) {
            let file = cuts[0].file;
            if self.setting.outline.namespaces.get(file)? != setting.outline.namespaces.get(file)? {
                return None;
            }
            let gone = old.without(file, cuts.iter().map(|cut| &cut.old));
            let kept = self.tallies.get(file)?.minus(Tally::of(&gone));
            tallies[file] = tallies[file].plus(kept?);
        }
        if !Tally::are_within_bounds(&tallies) {
            return None;
        }

        let mut faults = Collector::default();
        check::files::errors(&policy, &mut faults);
        // Removing a rule cannot exceed the limits of names.
        let has_names = policy
            .rules
            .iter()
            .any(|it| matches!(&it.body, Body::Access(it) if it.has_names()));
        let file_rules = policy.rules.split_off(policy.first_file_rule());
        let read = std::mem::take(&mut policy.rules);
        let placed = place(&rules, read, file_rules, &cuts, &anchors);
        take_uses(self.setting.declared, &mut setting.declared, &placed)?;
        setting.declared.mark_used(&mut policy);
        place_declarations(&mut policy, &mut setting.outline.borders, &cuts);
        let suspects = splice(&mut rules, placed, &mut self.size)?;
        policy.rules = rules;
        let suspects = Vec::from_iter(suspects.iter().map(|n| &policy.rules[*n]));
        check::expanded(&policy, &suspects, &mut faults);
        if has_names {
            check::hosts::errors(&policy, &mut faults);
        }
        faults.is_empty().then_some(Self {
            policy,

            setting,
            size: self.size,
            tallies,
            len: bytes.len(),
            partial: true,
        })
    }
}

/// The result of parsing a document without its cuts.
struct Rest {
    policy: Policy,
    setting: Setting,
    tallies: Vec<Tally>,
    /// For each cut, the index of the rule that starts where the cut was.
    anchors: Vec<Option<usize>>,
}

impl Rest {
    /// Parses the document without its cuts. `None` if that has an error, or if nothing was cut.
    fn read(name: &str, new: &Packed<'_>, cuts: &[Cut], defaults: Defaults) -> Option<Self> {
        if cuts.is_empty() {
            return None;
        }
        let files = new.files.iter().enumerate().map(|(file, (name, _))| {
            let own = cuts[cuts.partition_point(|cut| cut.file < file)..].iter();
            let own = own.take_while(|cut| cut.file == file);
            File {
                name: (*name).to_owned(),
                bytes: new.without(file, own.map(|cut| &cut.new)),
            }
        });
        let files: Vec<File> = files.collect();
        let Draft {
            policy,
            setting,
            faults,
            ..
        } = draft(name, &files, defaults).ok()?;
        let policy = policy.filter(|_| faults.is_empty())?;
        let rules = &policy.rules[..policy.first_file_rule()];
        let anchors = seams(cuts).zip(cuts).map(|(seam, cut)| {
            let found = rules.binary_search_by_key(&(seam + 1), |rule| rule.span.start);
            found
                .ok()
                .filter(|n| is_cuttable(&rules[*n]) && rules[*n].body.is_short() == cut.is_short)
        });
        Some(Self {
            anchors: anchors.collect(),
            tallies: files.iter().map(|file| Tally::of(&file.bytes)).collect(),
            policy,
            setting,
        })
    }
}
