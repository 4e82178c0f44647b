// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What the explanations of many denials share, so that none repeats the work that grows with the policy.

use std::{
    cell::{OnceCell, RefCell},
    collections::{BTreeMap, BTreeSet},
};

use dsp_schema::analysis::{FileAnalysis, ProposalError, ProtocolAnalysis};

use super::{
    Context,
    trial::{Access, Trial},
};
use crate::{
    bisect,
    event::{
        denial::Denial,
        protocol,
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

pub(super) struct Batch<'c> {
    pub(super) context: &'c Context,
    pub(super) newest: Option<Indexed<'c>>,
    pub(super) versions: BTreeMap<u64, Indexed<'c>>,
    pub(super) machine: Machine<'c>,
    /// The XML of the rules that have passed their test.
    tested: RefCell<BTreeMap<Access, Vec<String>>>,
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
            tested: RefCell::default(),
        }
    }

    /// Tests the rules for many denials together, because each test compiles the whole policy. Rules that fail are left
    /// to the explanation, which says why.
    pub(super) fn test_rules(&self, denials: &[Denial]) {
        let Some(newest) = &self.newest else {
            return;
        };
        let accesses = denials
            .iter()
            .filter_map(|denial| self.access(newest.named, denial));
        let trials = BTreeSet::from_iter(accesses).into_iter();
        let trials = trials.filter_map(|access| Trial::of(access, newest, self.context).ok());
        let trials = Vec::from_iter(trials.filter(Trial::has_rules));
        // A rule for an address must not make one with a name seem to work, nor `protocols` one with `sctp`.
        for alike in trials.chunk_by(Trial::is_of_same_kind) {
            bisect::failures(alike, |trials| self.test(newest.named, trials));
        }
    }

    /// The XML of the tested rules with which the newest policy allows an access.
    pub(super) fn rules_for(
        &self,
        newest: &Indexed<'_>,
        access: Access,
    ) -> Result<Vec<String>, ProposalError> {
        if let Some(rules) = self.tested.borrow().get(&access) {
            return Ok(rules.clone());
        }
        self.test(
            newest.named,
            &[Trial::of(access.clone(), newest, self.context)?],
        )?;
        Ok(self.tested.borrow()[&access].clone())
    }

    /// The access for which the explanation of a denial will probably propose rules.
    fn access(&self, newest: &NamedPolicy, denial: &Denial) -> Option<Access> {
        if !is_for_the_rules(denial) {
            return None;
        }
        let then = self.versions.get(&denial.policy_version);
        let then = then.map(|then| &then.named.policy);
        if let Some(question) = protocol::question(denial, then.unwrap_or(&newest.policy)) {
            return Some(Access::Protocol(question, denial.node_snid));
        }
        let question = asked(denial, then)?.question;
        if denial.is_association() {
            return Some(Access::Association(question));
        }
        let question = lasting(newest.policy.in_its_terms(&question), denial.pid).ok()?;
        Some(match denial.host() {
            Some(name) if newest.policy.uses_short_form() => {
                Access::Host(question, name.to_owned())
            }
            _ => Access::Plain(question),
        })
    }

    fn test(&self, newest: &NamedPolicy, trials: &[Trial]) -> Result<(), ProposalError> {
        let rules = Trial::run(trials, newest, self.context)?;
        self.tested.borrow_mut().extend(rules);
        Ok(())
    }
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

    /// GRE packets and SCTP associations to six addresses, of which one is denied.
    fn other_protocols() -> Vec<Denial> {
        let both = |address| {
            let packet = Denial {
                protocol: "gre".into(),
                permission: "send".into(),
                ..connection(address, 0, "")
            };
            let association = Denial {
                protocol: "sctp".into(),
                ..connection(address, 3868, "")
            };
            [packet, association]
        };
        (0..6).flat_map(both).collect()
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
        denials.extend(other_protocols());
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
        let batch = Batch::new(&context, Machine::new(&scan));
        batch.test_rules(&denials);
        // One address is allowed, and one is denied.
        assert_eq!(batch.tested.borrow().len(), 2 * 98);
        batch.test_rules(&other_protocols());
        assert_eq!(batch.tested.borrow().len(), 2 * 98 + 2 * 5);
    }
}
