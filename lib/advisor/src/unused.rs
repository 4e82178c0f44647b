// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the rules of the active policy that have decided nothing in a period.
//!
//! Nodes report a use by policy version and rule number. Numbers differ between versions, so rules are matched by their
//! resolved content: zones, nodes, addresses, ports, paths and permissions, but not `id`, comment or conditions.

use std::{
    collections::{BTreeSet, HashMap},
    io::{self, Write},
};

use dsi_engine::{Condition, image::FileRole};
use dsp_schema::{
    Dsp, Rule, RuleBody,
    analysis::Compiled,
    model::{Files, ProtocolRules, Scopes},
};
use serde::Serialize;

use crate::{
    flows::gaps::Gaps,
    policy::{NamedPolicy, RuleReport},
    rule_text::texts,
    time::moment_ms,
};

/// All rules of a policy.
pub type AllRules<'d> = (&'d Dsp, &'d Files, &'d ProtocolRules, &'d Scopes);

/// Whether audit records can show that a rule is needed. Some rules have an effect without ever deciding an access.
fn is_observable(policy: &Compiled, rule: &Rule) -> bool {
    let never_decides = matches!(
        rule.body,
        RuleBody::Hosting { .. } | RuleBody::SocketLabel { .. }
    );
    !never_decides && !rule.encrypted && !is_between_parts(policy, rule)
}

/// Whether a rule is a `<zone>` or one of its children. These have rule numbers, but an author does not count them as rules.
fn declares_zone(rule: &Rule) -> bool {
    matches!(
        rule.body,
        RuleBody::Zone { .. }
            | RuleBody::Workload { .. }
            | RuleBody::Container { .. }
            | RuleBody::Program { .. }
    )
}

/// Whether a rule in an included file grants access to another file's zones. Both files must grant it, and only one
/// rule is recorded.
fn is_between_parts(policy: &Compiled, rule: &Rule) -> bool {
    let (document, written) = (policy.document(), policy.protocols().get(&rule.id));
    let ends = match &rule.body {
        _ if rule.part == 0 => return false,
        RuleBody::Access(it) if it.allow => {
            let it = written.map_or(&**it, |written| &written.access);
            [it.from.zones.as_ref(), it.to.zones.as_ref()]
        }
        RuleBody::NetworkPermission {
            ends, permissions, ..
        } if permissions.grant != 0 => [Some(&ends.source), Some(&ends.target)],
        RuleBody::SocketPermission {
            source,
            target,
            permissions,
            ..
        }
        | RuleBody::ProcessPermission {
            source,
            target,
            permissions,
            ..
        } if permissions.grant != 0 => [Some(source), Some(target)],
        _ => return false,
    };
    let others = (1..).zip(&document.parts).filter(|(n, _)| *n != rule.part);
    let mut theirs = others.flat_map(|(_, part)| part.zones.runs());
    theirs.any(|theirs| {
        let mut named = ends.iter().flatten().flat_map(|zones| zones.runs());
        named.any(|run| run.0 <= theirs.1 && theirs.0 <= run.1)
    })
}

fn is_staged_deny(rule: &Rule) -> bool {
    rule.condition.staged
        && match &rule.body {
            RuleBody::Access(access) => !access.allow,
            RuleBody::NetworkPermission { permissions, .. }
            | RuleBody::SocketPermission { permissions, .. }
            | RuleBody::ProcessPermission { permissions, .. }
            | RuleBody::SystemPermission { permissions, .. } => permissions.deny != 0,
            _ => false,
        }
}

/// The number and condition of each rule, with a map key that is equal for equal contents, which do not implement `Hash`.
fn contents<'d>(
    (document, files, protocols, scopes): AllRules<'d>,
    is_wanted: impl Fn(u32) -> bool + Copy + 'd,
) -> impl Iterator<Item = (u32, Condition, String)> + 'd {
    let rules = document.rules.iter().filter(move |rule| is_wanted(rule.id));
    let of_files = files.rules.iter().filter(move |rule| is_wanted(rule.id));
    let of_files = of_files.map(|rule| {
        let paths = BTreeSet::from_iter(rule.paths.iter().map(|it| (it.role, &it.path)));
        (rule.id, rule.condition, format!("{:?}", (rule.zone, paths)))
    });
    let rules = rules.map(move |rule| {
        let content = format!(
            "{:?}",
            (&rule.body, protocols.get(&rule.id), scopes.get(&rule.id))
        );
        (rule.id, rule.condition, content)
    });
    rules.chain(of_files)
}

/// Collects the uses and the ages of the active policy's rules.
pub struct RuleUsage<'p> {
    active: &'p NamedPolicy,
    by_content: HashMap<String, Vec<(u32, Condition)>>,
    used: BTreeSet<u32>,
    /// For each active rule that an earlier policy version lacks, the time at which the next version was applied and
    /// added the rule.
    added_ms: HashMap<u32, i64>,
    /// When the oldest policy version seen so far was applied.
    oldest_ms: i64,
    unreadable: BTreeSet<u64>,
}

impl<'p> RuleUsage<'p> {
    /// Starts with the active policy, and the time at which it was applied.
    pub fn new(active: &'p NamedPolicy, applied_ms: i64) -> Self {
        let mut by_content: HashMap<String, Vec<_>> = HashMap::new();
        let policy = &active.policy;
        let rules = (
            policy.document(),
            policy.files(),
            policy.protocols(),
            policy.scopes(),
        );
        for (id, condition, content) in contents(rules, |_| true) {
            by_content.entry(content).or_default().push((id, condition));
        }
        Self {
            active,
            by_content,
            used: BTreeSet::new(),
            added_ms: HashMap::new(),
            oldest_ms: applied_ms,
            unreadable: BTreeSet::new(),
        }
    }

    /// Notes that rules of some policy version have decided an access. `document` is `None` if that version cannot be
    /// read.
    pub fn note_uses(&mut self, version: u64, document: Option<&Dsp>, numbers: &BTreeSet<u32>) {
        let (files, protocols, scopes) = Default::default();
        self.note_all_uses(
            version,
            document.map(|it| (it, &files, &protocols, &scopes)),
            numbers,
        );
    }

    /// The same for a policy with all of its rules.
    pub fn note_all_uses(
        &mut self,
        version: u64,
        rules: Option<AllRules<'_>>,
        numbers: &BTreeSet<u32>,
    ) {
        let Some(rules) = rules else {
            self.unreadable.insert(version);
            return;
        };
        for (_, condition, content) in contents(rules, |id| numbers.contains(&id)) {
            // Among active rules with equal content, mark the one with the same condition as used, or else the first.
            let equal = self.by_content.get(&content);
            let equal = equal.map_or(&[][..], Vec::as_slice);
            let same = equal.iter().find(|it| it.1 == condition);
            self.used.extend(same.or(equal.first()).map(|it| it.0));
        }
    }

    /// Records the policy version before the oldest one seen so far. An unreadable version counts as having no rules.
    pub fn note_predecessor(&mut self, document: Option<&Dsp>, applied_ms: i64) {
        let (files, protocols, scopes) = Default::default();
        self.note_whole_predecessor(
            document.map(|it| (it, &files, &protocols, &scopes)),
            applied_ms,
        );
    }

    /// The same for a policy with all of its rules.
    pub fn note_whole_predecessor(&mut self, rules: Option<AllRules<'_>>, applied_ms: i64) {
        let rules = rules.into_iter().flat_map(|it| contents(it, |_| true));
        let present: BTreeSet<String> = rules.map(|(.., content)| content).collect();
        let missing = self.by_content.iter();
        let missing = missing.filter(|(content, _)| !present.contains(*content));
        for (id, _) in missing.flat_map(|(_, rules)| rules) {
            self.added_ms.entry(*id).or_insert(self.oldest_ms);
        }
        self.oldest_ms = applied_ms;
    }

    /// Reports the active policy's rules that have decided no access since `since_ms`.
    pub fn report(self, since_ms: i64, gaps: Gaps) -> UnusedReport {
        let mut texts = texts(self.active);
        let mut report = UnusedReport {
            policy: self.active.name.clone(),
            unused: Vec::new(),
            idle_zones: Vec::new(),
            used: (self.used.iter())
                .filter(|id| !self.active.policy.rule(**id).is_some_and(declares_zone))
                .count(),
            not_observable: 0,
            staged_deny_used: (self.used.iter())
                .filter_map(|id| self.active.policy.rule(*id))
                .any(is_staged_deny),
            unreadable_versions: self.unreadable.clone(),
            gaps,
        };
        let rules = self.active.policy.document().rules.iter();
        for rule in rules.filter(|rule| !self.used.contains(&rule.id)) {
            if let RuleBody::Zone { zone, .. } = rule.body {
                let names = self.active.policy.names();
                report.idle_zones.push(names.spell_context(zone.0));
            } else if declares_zone(rule) {
                continue;
            } else if !is_observable(&self.active.policy, rule) {
                report.not_observable += 1;
            } else {
                let text = texts.remove(&rule.id).unwrap_or_default();
                report.unused.extend(self.unused(rule.id, text, since_ms));
            }
        }
        let rules = self.active.policy.files().rules.iter();
        for rule in rules.filter(|rule| !self.used.contains(&rule.id)) {
            let text = texts.remove(&rule.id).unwrap_or_default();
            let unused = self.unused(rule.id, text, since_ms);
            let protects = rule.paths.iter().any(|it| it.role == FileRole::Private);
            report
                .unused
                .extend(unused.map(|it| UnusedRule { protects, ..it }));
        }
        report
    }

    fn unused(&self, id: u32, text: String, since_ms: i64) -> Option<UnusedRule> {
        let name = self.active.policy.names().rule(id)?;
        let file = name.file.as_ref().map(|file| format!("{file} "));
        let added_ms = self.added_ms.get(&id).copied().unwrap_or(self.oldest_ms);
        Some(UnusedRule {
            rule: self.active.rule(id)?,
            place: format!("{}line {}", file.unwrap_or_default(), name.line),
            text,
            protects: false,
            younger_than_period: added_ms > since_ms,
            added: (added_ms > since_ms).then(|| moment_ms(added_ms)),
        })
    }
}

#[derive(Serialize)]
struct UnusedRule {
    #[serde(flatten)]
    rule: RuleReport,
    #[serde(skip)]
    place: String,
    text: String,
    /// Whether the rule has private paths, which it keeps from other zones even while nobody uses them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    protects: bool,
    younger_than_period: bool,
    /// When the rule was added or last changed, in RFC 3339, if that was during the reported period.
    #[serde(skip_serializing_if = "Option::is_none")]
    added: Option<String>,
}

/// The report of `dsictl policy unused`.
#[derive(Serialize)]
pub struct UnusedReport {
    policy: String,
    unused: Vec<UnusedRule>,
    /// Zones whose implied permissions were not used. They still confine their processes.
    idle_zones: Vec<String>,
    used: usize,
    not_observable: usize,
    /// Whether a staged deny rule has matched an access. Nodes then record that rule instead of the grant that lets the
    /// access pass.
    staged_deny_used: bool,
    /// The policy versions whose rules were used, but which cannot be read and so cannot be matched with the active
    /// rules.
    unreadable_versions: BTreeSet<u64>,
    #[serde(flatten)]
    gaps: Gaps,
}

impl UnusedReport {
    /// Writes the unused rules as text, and the reasons why the list may be inaccurate.
    pub fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        for rule in &self.unused {
            writeln!(out, "{}: {}", rule.place, rule.text)?;
            if rule.protects {
                writeln!(
                    out,
                    "    it still keeps other zones out of its private paths"
                )?;
            }
            if let Some(added) = &rule.added {
                writeln!(out, "    younger than the period: added or changed {added}")?;
            }
        }
        writeln!(
            out,
            "{}, rules since {}: {} unused, {} used, {} that the audit cannot observe",
            self.policy,
            self.gaps.since,
            self.unused.len(),
            self.used,
            self.not_observable
        )?;
        if !self.idle_zones.is_empty() {
            let zones = self.idle_zones.join(", ");
            writeln!(
                out,
                "idle zones, which still confine their processes: {zones}"
            )?;
        }
        if let Some(line) = self.gaps.line() {
            writeln!(out, "{line}")?;
        }
        if self.staged_deny_used {
            writeln!(
                out,
                "a staged deny has matched traffic; a grant that only this traffic needs is listed as unused"
            )?;
        }
        if !self.unreadable_versions.is_empty() {
            let versions = Vec::from_iter(self.unreadable_versions.iter().map(u64::to_string));
            writeln!(
                out,
                "the result may be incomplete: uses under these policy versions cannot be matched: {}",
                versions.join(", ")
            )?;
        }
        Ok(())
    }

    /// Whether the report lists no unused rule.
    pub fn is_empty(&self) -> bool {
        self.unused.is_empty()
    }
}
