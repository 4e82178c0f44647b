// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Adds the differences between two policies' file rules to the report.

use std::{cmp::Ordering, collections::BTreeSet};

use dsi_advisor::policy::NamedPolicy;
use dsi_engine::files::FileMode;
use dsp_schema::analysis::{Describer, FileChange, FileSubject, ModeChange, Setting};

use super::{
    compare::Pair,
    report::{About, ChangeReport, DiffReport, Line},
    sentences::may,
};
use crate::commands::policy::answer::Where;

/// What a change of mode means for a zone's access to files.
pub fn meaning(before: &str, after: &str) -> &'static str {
    match after {
        "confined" if before.starts_with("strict") => {
            ": reads of anything that is not private or a secret of the machine, and running it, are now allowed"
        }
        "strict" => {
            ": unlisted reads and writes, and running what a confined zone can write, are now denied"
        }
        "strict-audit" => {
            ": unlisted writes and reads of the machine's secrets are now denied; other unlisted reads, and running what a \
             confined zone can write, are allowed and logged"
        }
        "confined" => ": unlisted writes and reads of the machine's secrets are now denied",
        "audit" => {
            ": unlisted writes and reads of the machine's secrets are now allowed and logged"
        }
        _ => ": unlisted writes and reads of the machine's secrets are now allowed",
    }
}

pub fn add_mode(
    pair: &Pair<'_>,
    words: &Describer<'_>,
    report: &mut DiffReport,
    mode: &ModeChange,
) {
    let (before, after) = (mode.before.name(), mode.after.name());
    let Some(zone) = mode.zone else {
        let name = "files";
        report.settings.push(Setting {
            name,
            before,
            after,
        });
        return;
    };
    let enforced = |mode| match mode {
        FileMode::Audit => FileMode::Open,
        FileMode::StrictAudit => FileMode::Confined,
        mode => mode,
    };
    let sign = match enforced(mode.after).cmp(&enforced(mode.before)) {
        Ordering::Greater => '-',
        Ordering::Less => '+',
        Ordering::Equal => '~',
    };
    let text = format!(
        "{sign} {} now has files=\"{after}\" instead of \"{before}\"{} (file)",
        words.zone(zone),
        meaning(before, after)
    );
    let about = About::FileMode {
        zone: pair.end(zone),
        was: before,
        now: after,
    };
    push(pair, report, (about, text), &Default::default());
}

pub fn add(pair: &Pair<'_>, words: &Describer<'_>, report: &mut DiffReport, change: &FileChange) {
    let whole = &change.whole;
    let (zone, modes) = match &change.subject {
        FileSubject::Zone(zone) => (Some(*zone), Vec::new()),
        FileSubject::Others(modes) => (None, modes.iter().map(|it| it.name()).collect()),
    };
    let who = match zone {
        Some(zone) => words.zone(zone),
        None if modes.is_empty() => "other zones".to_owned(),
        None => format!("other zones with files=\"{}\"", modes.join("\" or \"")),
    };
    let paths = Vec::from_iter(change.paths.iter().map(ToString::to_string));
    let permissions = Vec::from_iter(change.accesses.iter().map(|it| it.name()));
    let text = match change.outcomes.map(may) {
        Some((sign, may, note)) => format!(
            "{sign} {who} {may} {} {}{}{note} (file)",
            permissions.join(" and "),
            match paths.is_empty() {
                true => "programs that it does not list".to_owned(),
                false if change.is_own =>
                    format!("each account's own files in {}", paths.join(", ")),
                false => paths.join(", "),
            },
            words.when(&change.space, whole)
        ),
        None => format!(
            "~ {who} has different rules for {} (file)",
            paths.join(", ")
        ),
    };
    let about = About::File {
        zone: zone.map(|zone| pair.end(zone)),
        modes,
        own: change.is_own,
        permissions,
        paths,
        place: Box::new(Where::of(words, &change.space, whole)),
        was: change.outcomes.map(|[was, _]| was.name()),
        now: change.outcomes.map(|[_, now]| now.name()),
    };
    push(pair, report, (about, text), &change.rules);
}

/// Adds a change with its line of text and its deciding rules.
pub fn push(
    pair: &Pair<'_>,
    report: &mut DiffReport,
    (about, text): (About, String),
    [old, new]: &[BTreeSet<u32>; 2],
) {
    let rules = |asked: &NamedPolicy, ids: &BTreeSet<u32>| {
        ids.iter().filter_map(|id| asked.rule(*id)).collect()
    };
    let in_words = |asked: &NamedPolicy, ids: &BTreeSet<u32>| {
        ids.iter()
            .map(|id| asked.policy.rule_in_words(*id, &asked.name))
            .collect()
    };
    report.changes.push(ChangeReport {
        about,
        group: None,
        before: rules(pair.before, old),
        after: rules(pair.after, new),
        flows: None,
    });
    report.lines.push(Line {
        text,
        before: in_words(pair.before, old),
        after: in_words(pair.after, new),
        flows: None,
    });
}
