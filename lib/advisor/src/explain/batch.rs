// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What the explanations of many denials share, so that none repeats the work that grows with the policy.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet, HashMap},
};

use dsp_schema::analysis::{
    Addition, FileAnalysis, Grant, ProposalError, ProtocolAnalysis, Question, When, Within,
};

use super::Context;
use crate::{
    bisect,
    event::{
        denial::Denial,
        query::{asked, is_for_the_rules, lasting},
    },
    paths::{machine::Machine, proposer::Proposer},
    policy::NamedPolicy,
};

/// A policy, and the indexes that are built when an explanation first needs them.
pub(super) struct Indexed<'c> {
    pub(super) named: &'c NamedPolicy,
    files: OnceCell<FileAnalysis<'c>>,
    protocols: OnceCell<ProtocolAnalysis<'c>>,
    proposer: OnceCell<Option<Proposer<'c>>>,
}

impl<'c> Indexed<'c> {
    const fn of(named: &'c NamedPolicy) -> Self {
        Self {
            named,
            files: OnceCell::new(),
            protocols: OnceCell::new(),
            proposer: OnceCell::new(),
        }
    }

    pub(super) fn files(&self) -> &FileAnalysis<'c> {
        let build = || FileAnalysis::new(&self.named.policy);
        self.files.get_or_init(build)
    }

    pub(super) fn protocols(&self) -> &ProtocolAnalysis<'c> {
        let build = || ProtocolAnalysis::new(&self.named.policy);
        self.protocols.get_or_init(build)
    }

    /// `None` if memory is short.
    pub(super) fn proposer(&self) -> Option<&Proposer<'c>> {
        let build = || Proposer::new(&self.named.policy);
        self.proposer.get_or_init(build).as_ref()
    }
}

/// An access that a rule should allow, with the name of its host if the rule should name that.
type Access = (Question, Option<String>);

/// The rules for one access, each with the decisions that it may change.
type Trial = (Access, Vec<(Grant, Option<Question>)>);

pub(super) struct Batch<'c> {
    pub(super) context: &'c Context,
    pub(super) newest: Option<Indexed<'c>>,
    pub(super) versions: BTreeMap<u64, Indexed<'c>>,
    pub(super) machine: Machine<'c>,
    /// The XML of the rules that have passed their test.
    tested: HashMap<Access, Vec<String>>,
}

impl<'c> Batch<'c> {
    pub(super) fn new(context: &'c Context, machine: Machine<'c>) -> Self {
        let versions = context
            .versions
            .iter()
            .filter_map(|(version, found)| Some((*version, Indexed::of(found.as_ref().ok()?))));
        Self {
            context,
            newest: context.newest.as_ref().map(Indexed::of),
            versions: versions.collect(),
            machine,
            tested: HashMap::new(),
        }
    }

    /// Tests the rules for many denials together, because each test compiles the whole policy. Rules that fail are left
    /// to the explanation, which says why.
    pub(super) fn test_rules(&mut self, denials: &[Denial]) {
        let Some(newest) = &self.context.newest else {
            return;
        };
        let accesses = denials
            .iter()
            .filter_map(|denial| self.access(newest, denial));
        let trials = BTreeSet::from_iter(accesses).into_iter();
        let trials = trials.filter_map(|access| trial(newest, access));
        // A rule for an address must not make one with a name seem to work.
        let (by_name, others): (Vec<Trial>, _) = trials.partition(|((_, name), _)| name.is_some());
        for trials in [by_name, others] {
            bisect::failures(&trials, |trials| self.test(newest, trials));
        }
    }

    /// The rules for an access, if [`Self::test_rules`] has found them to work.
    pub(super) fn tested(&self, question: Question, name: Option<&str>) -> Option<Vec<String>> {
        self.tested
            .get(&(question, name.map(str::to_owned)))
            .cloned()
    }

    fn access(&self, newest: &NamedPolicy, denial: &Denial) -> Option<Access> {
        if !is_for_the_rules(denial) || denial.is_association() {
            return None;
        }
        let then = self.versions.get(&denial.policy_version);
        let question = asked(denial, then.map(|then| &then.named.policy))?.question;
        let question = lasting(newest.policy.in_its_terms(&question), denial.pid).ok()?;
        let name = denial
            .host()
            .filter(|_| newest.policy.model().uses_short_form());
        Some((question, name.map(str::to_owned)))
    }

    fn test(&mut self, newest: &NamedPolicy, trials: &[Trial]) -> Result<(), ProposalError> {
        let mut grants: BTreeMap<&Grant, Vec<Question>> = BTreeMap::new();
        for (grant, about) in trials.iter().flat_map(|(_, rules)| rules) {
            grants.entry(grant).or_default().extend(about);
        }
        let additions = Vec::from_iter(grants.iter().map(|(grant, about)| Addition {
            grant: (*grant).clone(),
            comment: None,
            about: about.clone(),
        }));
        let accesses = || trials.iter().map(|(access, _)| access);
        let unnamed = accesses().filter(|(_, name)| name.is_none());
        let questions = Vec::from_iter(unnamed.map(|(question, _)| *question));
        let proposal = (newest.policy).try_out(&newest.source, &additions, &questions)?;
        for (question, name) in accesses().filter(|(_, name)| name.is_some()) {
            let within = Within::of_hosts(name.as_deref());
            let answer = (proposal.policy).answer_within(question, &When::default(), &within);
            if !answer.goes_ahead() {
                return Err(ProposalError::Refused);
            }
        }
        let xml = BTreeMap::from_iter(grants.into_keys().zip(proposal.rules));
        for (access, rules) in trials {
            let mut texts = Vec::from_iter(rules.iter().map(|(grant, _)| xml[grant].clone()));
            texts.dedup();
            self.tested.insert(access.clone(), texts);
        }
        Ok(())
    }
}

/// `None` if the access needs no rule, or no rule can allow it.
fn trial(newest: &NamedPolicy, access: Access) -> Option<Trial> {
    let missing = newest.policy.missing(&access.0).ok();
    let missing = missing.filter(|rules| !rules.is_empty())?.into_iter();
    let rules = match &access.1 {
        Some(name) => vec![(newest.policy.grant_by_name(&access.0, name)?, None)],
        None => missing.map(|(grant, about)| (grant, Some(about))).collect(),
    };
    Some((access, rules))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use dsi_engine::ScId;

    use super::*;
    use crate::{
        explain::{explain_denial, explain_denials},
        file_scan::FileScan,
    };

    fn context() -> Context {
        // The limit is 1,024 ranges of ports.
        let ports = String::from_iter((0..1020).map(|n| format!(" {}", 10_000 + 2 * n)));
        let text = format!(
            r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
              <zone name="web" ScID="10"/>
              <allow from="web" to="23.0.0.1" tcp="443"/>
              <deny from="web" to="23.0.0.2"/>
              <allow from="web" to="23.0.0.200" tcp="{ports}"/>
            </DSP>"#
        );
        let named = || {
            let model = dsp_schema::Policy::parse("p.xml", text.as_bytes()).unwrap();
            NamedPolicy::of("p.xml", text.clone().into(), model).unwrap()
        };
        Context {
            newest: Some(named()),
            versions: BTreeMap::from([(1, Ok(named()))]),
            ..Context::default()
        }
    }

    fn connection(address: u32, port: u32, host: &str) -> Denial {
        Denial {
            reason: "no-permission".into(),
            class: "network".into(),
            permission: "connect".into(),
            protocol: "tcp".into(),
            sscid: 10,
            tscid: ScId::OUTSIDE.0,
            target_address: format!("23.0.0.{address}"),
            target_port: port,
            path: host.into(),
            policy_version: 1,
            ..Denial::default()
        }
    }

    #[test]
    fn batch_explains_as_each_denial_alone_does() {
        let file = |path: &str| Denial {
            class: "file".into(),
            permission: "write".into(),
            path: path.into(),
            tscid: 0,
            ..connection(0, 0, "")
        };
        let mut denials = Vec::from_iter((0..6).map(|address| connection(address, 443, "")));
        denials.extend((0..6).map(|address| connection(address, 443, "api.example.com")));
        denials.extend(["/srv/nonexistent/a/b", "/etc/shadow"].map(file));
        let context = context();
        // Together, the rules for this scan exceed the limit of ports.
        let scan = Vec::from_iter((0..8).map(|n| connection(200, 1000 + 2 * n, "")));
        let questions = scan
            .iter()
            .map(|denial| asked(denial, None).unwrap().question);
        let newest = context.newest.as_ref().unwrap();
        assert!(
            newest
                .policy
                .propose(&newest.source, &Vec::from_iter(questions))
                .is_err()
        );
        denials.extend(scan);
        let mut together = Vec::new();
        explain_denials(&denials, &context, |explained| {
            serde_json::to_value(explained).map(|json| together.push(json))
        })
        .unwrap();
        let alone = denials
            .iter()
            .map(|denial| explain_denial(denial.clone(), &context));
        let alone = Vec::from_iter(alone.map(|explained| serde_json::json!(explained)));
        assert_eq!(together, alone);
    }

    #[test]
    fn no_rule_that_works_is_left_for_a_test_of_its_own() {
        let hosts = (0..100).flat_map(|address| [(address, ""), (address, "api.example.com")]);
        let denials = Vec::from_iter(hosts.map(|(address, host)| connection(address, 443, host)));
        let context = context();
        let scan = FileScan::new(Path::new("/"));
        let mut batch = Batch::new(&context, Machine::new(&scan));
        batch.test_rules(&denials);
        // One address is allowed, and one is denied.
        assert_eq!(batch.tested.len(), 2 * 98);
    }
}
