// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The part of an explanation that depends on the policy's file rules.

use std::collections::BTreeSet;

use dsi_engine::{Reason, ScId, files::Closure, text::escape_unprintable};
use dsp_schema::analysis::{FileAddition, FileCause, FileFinding, FileQuestion, When};

use super::{
    batch::Indexed,
    report::{Decision, ProposedRules, element},
};
use crate::{
    event::{
        denial::Denial,
        file::{Obstacle, obstacle, question},
    },
    paths::{access::FileAccess, code::Running, machine::Machine, proposer::Grant},
    text::xml_comment,
};

/// The most permissive result for the question of an event, and the question as it was asked.
fn best_finding(
    indexed: &Indexed<'_>,
    question: &FileQuestion,
    when: &When,
) -> Option<(FileQuestion, FileFinding)> {
    let asked = indexed.named;
    let (mut question, model) = (question.clone(), asked.policy.model());
    // The event does not say why a file could not be read. For a strict zone, it is hardly ever a swap file.
    if question.closure == Closure::File
        && model
            .file_mode_of(asked.policy.policy().class_of(question.zone))
            .is_strict()
    {
        question.closure = Closure::None;
    }
    let find = |question: &FileQuestion| {
        let mut cases = indexed.files().answer(question, when).cases;
        cases.sort_by_key(|case| {
            case.finding.reason == Reason::NoPermission || !case.finding.outcome.is_allowed()
        });
        Some(cases.pop()?.finding)
    };
    // A system file that nobody can write was denied because not every user may read it.
    question.is_restricted |= question.is_library && find(&question)?.cause == FileCause::System;
    find(&question).map(|finding| (question, finding))
}

/// Evaluates a question under a policy. What `files="audit"` only logs counts as denied, because it still needs a rule.
pub(super) fn evaluate(
    indexed: &Indexed<'_>,
    question: &FileQuestion,
    when: &When,
) -> Option<Decision> {
    let asked = indexed.named;
    let (question, finding) = best_finding(indexed, question, when)?;
    let is_audited = finding.reason == Reason::NoPermission && finding.outcome.is_allowed();
    Some(Decision {
        policy: asked.name.clone(),
        mode: asked.policy.model().mode.name(),
        allowed: finding.outcome.is_allowed() && !is_audited,
        rule: asked.rule(finding.rule),
        text: indexed.files().in_words(&question, &finding, &asked.name),
        is_reply: false,
        is_audited,
    })
}

/// The decision of the newest policy, and the rule to add or why there is none.
pub(super) fn advise(
    denial: &Denial,
    newest: &Indexed<'_>,
    machine: &Machine<'_>,
    today: &When,
) -> (Option<Decision>, Option<Result<ProposedRules, String>>) {
    let Some(question) = question(denial) else {
        let why = match obstacle(denial) {
            Some(_) => "the event has no path that a rule can name",
            None if denial.permission == "execute" && denial.path != "?memfd" => {
                "the event has no path that a rule can name; execute=\"/tmp\" covers a sandbox's own file systems"
            }
            None => "no file rule grants this permission",
        };
        return (None, Some(Err(why.to_owned())));
    };
    let now = evaluate(newest, &question, today);
    let is_denied = now.as_ref().is_some_and(|now| !now.allowed);
    (
        now,
        is_denied.then(|| propose(denial, newest, machine, &question, today)),
    )
}

fn propose(
    denial: &Denial,
    indexed: &Indexed<'_>,
    machine: &Machine<'_>,
    question: &FileQuestion,
    today: &When,
) -> Result<ProposedRules, String> {
    let newest = indexed.named;
    let (names, zone) = (
        newest.policy.names(),
        newest.policy.policy().class_of(question.zone),
    );
    if !names.declares(zone.0) {
        return Err(format!(
            "{} declares no zone with ScID {zone}; declare it first",
            newest.name
        ));
    }
    let mut proposed = ProposedRules {
        policy: newest.name.clone(),
        zone: Some(names.spell_context(zone.0)),
        element: element(names, zone.0),
        rules: Vec::new(),
        remarks: Vec::new(),
        warning: None,
    };
    let found = best_finding(indexed, question, today);
    if found.is_some_and(|(_, it)| it.cause == FileCause::NotAProgram) {
        proposed
            .rules
            .push(format!("<program path=\"{}\"/>", question.path));
        return Ok(proposed);
    }
    // A program that the zone does not list may be unreadable too.
    let event = match denial.permission.as_str() {
        "program" => &Denial {
            permission: "execute".to_owned(),
            ..denial.clone()
        },
        _ => denial,
    };
    let (access, mut running) = (FileAccess::of(event)?, Running::default());
    let proposer = indexed.proposer().ok_or("out of memory")?;
    proposer.needs_rule(&access, event)?;
    running.note(event);
    let mut plan = proposer.plan(&[access], &running, machine);
    if let Some((_, why)) = plan.left_out.pop() {
        return Err(why);
    }
    let mut warnings = BTreeSet::new();
    for Grant {
        zone: of,
        kind,
        role,
        path,
    } in plan.grants.into_keys()
    {
        let mut rule = FileAddition::default();
        rule.add(path, role);
        let place =
            (of != zone).then(|| xml_comment(&format!("in zone {}", names.spell_context(of.0))));
        proposed
            .rules
            .push(rule.xml("") + place.unwrap_or_default().trim_end());
        warnings.extend(kind.warning());
    }
    let warnings = Vec::from_iter(
        warnings
            .into_iter()
            .chain(plan.notes.iter().map(String::as_str)),
    );
    proposed.warning = (!warnings.is_empty()).then(|| escape_unprintable(&warnings.join("; ")));
    proposed.remarks.push(match obstacle(denial) {
        Some(Obstacle::Dsi) => "the rule must be in the main document",
        _ => "a rule also covers everything below its path",
    });
    Ok(proposed)
}

/// The words between a file and the event's target zone; empty if the event names none.
pub(super) fn relation(denial: &Denial) -> &'static str {
    match denial.cause() {
        _ if denial.tscid < ScId::DEFAULT.0 => "",
        _ if denial.permission == "follow" => "at or behind a link that is writable by ",
        _ if denial.permission == "main_pid" => "which names a process of ",
        _ if denial.permission == "process" => "about a process of ",
        Some(Reason::NoPermission) => "created by ",
        _ => "private to ",
    }
}
