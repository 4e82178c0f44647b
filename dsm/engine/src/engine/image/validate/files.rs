// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks of the section of file rules.

use super::super::super::condition::CONDITIONAL;
use super::super::super::files::is_canonical;
use super::super::super::ids::ScId;
use super::super::super::policy::Policy;
use super::super::entries::{AccountRange, FileEntry, FileRole};
use super::super::error::ImageError;
use super::super::header;
use super::super::meta::PolicyMeta;
use super::check::check;

/// Checks each record, and their order.
pub(super) fn check_files(bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
    let policy = Policy::from_validated(bytes, meta);
    let (mut at, mut before) = (meta.files.offset as usize, None);
    for (count, entry) in policy.files().enumerate() {
        let require = |holds: bool, expected| check(holds, at, expected, entry.zone.0.into());
        require(count < FileEntry::MAX_COUNT, "at most 65536 file entries")?;
        require(
            before < Some(entry.order()),
            "sorted file entries without duplicates",
        )?;
        let is_zone = entry.zone.is_zone() && entry.zone != ScId::DEFAULT;
        if entry.role.mode().is_some() {
            require(
                is_zone || entry.zone == FileEntry::EVERY_ZONE,
                "a zone other than default, or 0",
            )?;
            require(
                entry.path.is_empty() && entry.rule == 0,
                "a mode without a path or a rule",
            )?;
        } else {
            let (rule, is_conditional) = (entry.rule & !CONDITIONAL, entry.rule & CONDITIONAL != 0);
            require(is_zone, "a zone other than default")?;
            require(
                entry.role != FileRole::Program || !is_conditional,
                "a program without a condition",
            )?;
            let mut classes = meta.accounts.ranges().map(AccountRange::class);
            require(
                entry.role != FileRole::Own || classes.any(|it| it == entry.zone),
                "a class of accounts",
            )?;
            require(is_canonical(entry.path), "a canonical absolute path")?;
            require(
                rule >= 1 && rule <= meta.rules,
                "the ID of a rule in the policy",
            )?;
            require(
                is_conditional == policy.condition(rule).is_some(),
                "a conditional bit that matches the rule",
            )?;
        }
        before = Some(entry.order());
        at = at
            .wrapping_add(FileEntry::HEAD_LEN)
            .wrapping_add(entry.path.len());
    }
    let end = (meta.files.offset as usize).wrapping_add(meta.files.len as usize);
    check(at == end, at, "a whole file entry with a known role", 0)?;
    let needs_version_11 = meta.has_sctp() || policy.files().any(|it| it.role.needs_version_11());
    check(
        meta.has_safe_defaults() || needs_version_11 == (meta.format == 11),
        header::MAGIC,
        "version 11 exactly if a file entry or a rule for SCTP needs it",
        meta.format().into(),
    )
}
