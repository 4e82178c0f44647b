// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the rules of the active policy that have decided nothing in a period.
//!
//! Nodes report a use by policy version and rule number. Numbers differ between versions, so rules are matched by their
//! resolved content: zones, nodes, addresses, ports, paths and permissions, but not `id`, comment or conditions.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io::{self, Write},
};

use dsi_engine::Condition;
use dsp_schema::policy::{Body, Policy, Rule};
use serde::Serialize;

use crate::{
    flows::gaps::Gaps,
    policy::{NamedPolicy, RuleReport},
    rule_text::texts,
    time::moment_ms,
};

/// Whether audit records can show that a rule is needed. Some rules have an effect without ever deciding an access.
fn is_observable(policy: &Policy, rule: &Rule) -> bool {
    let never_decides = matches!(&rule.body, Body::Hosting { .. } | Body::SocketLabel { .. });
    !never_decides && !rule.encrypted && !is_between_parts(policy, rule)
}

/// Whether a rule is a `<zone>` or selects its processes or programs. These have rule numbers, but an author does not
/// count them as rules.
fn declares_zone(rule: &Rule) -> bool {
    matches!(
        &rule.body,
        Body::Zone { .. } | Body::Workload { .. } | Body::Container { .. }
    ) || rule.body.kind() == "program"
}

/// Whether a rule in an included file grants access to another file's zones. Both files must grant it, and only one
/// rule is recorded.
fn is_between_parts(policy: &Policy, rule: &Rule) -> bool {
    let Some(ends) = rule.body.granted_ends().filter(|_| rule.part != 0) else {
        return false;
    };
    let others = (1..).zip(&policy.parts).filter(|(n, _)| *n != rule.part);
    let mut theirs = others.flat_map(|(_, part)| part.zones.runs());
    theirs.any(|theirs| {
        let mut named = ends.iter().flatten().flat_map(|zones| zones.runs());
        named.any(|run| run.0 <= theirs.1 && theirs.0 <= run.1)
    })
}

fn is_staged_deny(rule: &Rule) -> bool {
    rule.condition.staged
        && match &rule.body {
            Body::Access(it) => !it.allow,
            Body::Kernel(it) => !it.allow,
            Body::Permission(it) => it.permissions.deny != 0,
            _ => false,
        }
}

/// A map key that is equal for rules with equal contents, which do not implement `Hash`.
fn content(rule: &Rule) -> String {
    match &rule.body {
        Body::Files { zone, paths, .. } => {
            let paths = BTreeSet::from_iter(paths.iter().map(|it| (it.role, &it.path)));
            format!("{:?}", (zone, paths))
        }
        body => format!("{body:?}"),
    }
}

/// Collects the uses and the ages of the active policy's rules.
pub struct RuleUsage<'p> {
    active: &'p NamedPolicy,
    by_content: HashMap<String, Vec<(u32, Condition)>>,
    /// When each active rule was last used, in milliseconds since 1970.
    used: BTreeMap<u32, i64>,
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
        for rule in &active.policy.model().rules {
            let equal = by_content.entry(content(rule)).or_default();
            equal.push((rule.id, rule.condition));
        }
        Self {
            active,
            by_content,
            used: BTreeMap::new(),
            added_ms: HashMap::new(),
            oldest_ms: applied_ms,
            unreadable: BTreeSet::new(),
        }
    }

    /// Notes that rules of some policy version have decided an access, each last at some time. `policy` is `None` if that version cannot be read.
    pub fn add_uses(&mut self, version: u64, policy: Option<&Policy>, uses: &BTreeMap<u32, i64>) {
        let Some(policy) = policy else {
            self.unreadable.insert(version);
            return;
        };
        for (rule, last_ms) in uses
            .iter()
            .filter_map(|(id, last_ms)| Some((policy.rule(*id)?, *last_ms)))
        {
            // Among active rules with equal content, mark the one with the same condition as used, or else the first.
            let equal = self.by_content.get(&content(rule));
            let equal = equal.map_or(&[][..], Vec::as_slice);
            let same = equal.iter().find(|it| it.1 == rule.condition);
            if let Some((id, _)) = same.or(equal.first()) {
                let known = self.used.entry(*id).or_default();
                *known = last_ms.max(*known);
            }
        }
    }

    /// When an active rule was last used. `None` if the audit cannot observe it, and `Some(None)` if it saw no use.
    pub fn last_use(&self, rule: &Rule) -> Option<Option<i64>> {
        let last = self.used.get(&rule.id).copied();
        let is_known = is_observable(self.active.policy.model(), rule) && !declares_zone(rule);
        (last.is_some() || is_known).then_some(last)
    }

    /// Records the policy version before the oldest one seen so far. An unreadable version counts as having no rules.
    pub fn add_predecessor(&mut self, policy: Option<&Policy>, applied_ms: i64) {
        let rules = policy.into_iter().flat_map(|policy| &policy.rules);
        let present: BTreeSet<String> = rules.map(content).collect();
        let missing = self.by_content.iter();
        let missing = missing.filter(|(content, _)| !present.contains(*content));
        for (id, _) in missing.flat_map(|(_, rules)| rules) {
            self.added_ms.entry(*id).or_insert(self.oldest_ms);
        }
        self.oldest_ms = applied_ms;
    }

    /// Reports the active policy's rules that have decided no access since `since_ms`.
    pub fn report(self, since_ms: i64, gaps: Gaps) -> UnusedReport {
        let (policy, mut texts) = (self.active.policy.model(), texts(self.active));
        let mut report = UnusedReport {
            policy: self.active.name.clone(),
            unused: Vec::new(),
            idle_zones: Vec::new(),
            used: (self.used.keys())
                .filter(|id| !policy.rule(**id).is_some_and(declares_zone))
                .count(),
            not_observable: 0,
            staged_deny_used: (self.used.keys())
                .filter_map(|id| policy.rule(*id))
                .any(is_staged_deny),
            unreadable_versions: self.unreadable.clone(),
            gaps,
        };
        for rule in policy
            .rules
            .iter()
            .filter(|it| !self.used.contains_key(&it.id))
        {
            if let Body::Zone { zone, .. } = &rule.body {
                let names = self.active.policy.names();
                report.idle_zones.push(names.spell_context(zone.0));
            } else if declares_zone(rule) {
                continue;
            } else if !is_observable(policy, rule) {
                report.not_observable += 1;
            } else {
                let text = texts.remove(&rule.id).unwrap_or_default();
                report.unused.extend(self.unused(rule, text, since_ms));
            }
        }
        report
    }

    fn unused(&self, rule: &Rule, text: String, since_ms: i64) -> Option<UnusedRule> {
        let id = rule.id;
        let protects = matches!(&rule.body, Body::Files { paths, .. } if paths.iter().any(|it| it.role.closes()));
        let name = self.active.policy.names().rule(id)?;
        let file = name.file.as_ref().map(|file| format!("{file} "));
        let added_ms = self.added_ms.get(&id).copied().unwrap_or(self.oldest_ms);
        Some(UnusedRule {
            rule: self.active.rule(id)?,
            place: format!("{}line {}", file.unwrap_or_default(), name.line),
            text,
            protects,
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
