// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads a question about a file: `ZONE [file:]read|write|execute PATH [owner UID] [phase PHASE] [at TIME]`.

use super::tokens::part;
use super::verb::{Verb, classes_of};
use crate::analysis::{FileOwner, FileQuestion, When};
use crate::diagnostics::Problem;
use crate::parse::{Reader, Value};
use dsi_engine::files::Access;
use std::ops::Range;

const ACCESSES: [Access; 3] = [Access::Read, Access::Write, Access::Execute];

/// Whether a question is about a file. One with a path and an unknown permission is taken to be.
pub(crate) fn is_about_file(words: &[Value]) -> bool {
    let Some(permission) = words.get(1).map(|word| &word.text) else {
        return false;
    };
    let has_path = words.get(2).is_some_and(|it| it.text.starts_with('/'));
    let is_access = ACCESSES
        .iter()
        .any(|it| it.name().eq_ignore_ascii_case(permission));
    match permission.split_once(':') {
        Some((class, _)) => class.eq_ignore_ascii_case("file"),
        None if has_path => is_access || classes_of(permission).is_empty(),
        // Without a path, `execute` asks about a transition.
        None => is_access && classes_of(permission).is_empty(),
    }
}

impl Reader<'_> {
    /// Parses words for which [`is_about_file`] holds. `end` is where a missing word is reported.
    pub(super) fn file_question(
        &mut self,
        words: &[Value],
        end: Range<usize>,
    ) -> Option<(FileQuestion, When)> {
        let [subject, permission, path, rest @ ..] = words else {
            return self.none(Problem::missing_part("path"), end);
        };
        let subject = self.end(subject, "subject", &[Verb::Execute]);
        let start = permission.text.find(':').map_or(0, |colon| colon + 1);
        let permission = part(permission, start..permission.text.len());
        let name = self.keyword(&permission, "file permission", &ACCESSES.map(Access::name));
        let (mut rest, mut owner) = (rest.to_vec(), FileOwner::Any);
        if let Some(at) = rest
            .iter()
            .position(|it| it.text.eq_ignore_ascii_case("owner"))
        {
            let Some(user) = rest.get(at + 1) else {
                return self.none(Problem::missing_part("owner"), end);
            };
            owner = FileOwner::User(self.user(user)?);
            rest.drain(at..at + 2);
        }
        let (path, when) = (self.file_path(path), self.only_when(&rest, end)?);
        let access = ACCESSES.into_iter().find(|it| Some(it.name()) == name)?;
        let question = FileQuestion::new(subject?.scid, access, path?);
        Some((FileQuestion { owner, ..question }, when))
    }
}
