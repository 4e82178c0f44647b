// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Answers one question. If the answer depends on something that the question leaves open, it lists each case.

use super::claims::Claim;
use super::compiled::Compiled;
use super::hosts::Matches;
use super::operation::{AccessRequest, Family, Operation};
use super::partition::{Held, Parts, survey};
use super::paths::{ByPath, covers};
use super::processes::{Job, conditions, describe_outcomes, jobs};
use super::question::{Question, When, Within};
use super::set::Set;
use super::space::{ADDRESS, Point, REMOTE_PORT, SOURCE_NODE, Space};
use dsi_engine::host::DNS_PORT;
use dsi_engine::{Decision, Reason, ScId, SnId};
use std::collections::BTreeMap;

/// The answer to a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Allowed in every case that the question leaves open.
    Allowed,
    /// Denied in every case that the question leaves open.
    Denied,
    /// The answer depends on something that the question leaves open.
    Depends,
}

impl Verdict {
    /// The verdict as one word.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Allowed => "allowed",
            Self::Denied => "denied",
            Self::Depends => "depends",
        }
    }
}

/// One of the checks that the kernel makes before it allows an access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Whether the source's node may host the source zone.
    SourceHosting,
    /// Whether the target's node may host the target zone. A connection needs the target's replies.
    TargetHosting,
    /// Whether the source has the permission on the target.
    Permission,
    /// Which zone a process enters when it executes a labelled binary.
    Transition,
    /// Which zone the workload selectors give to a process.
    Workload,
}

impl Step {
    /// The check's name as one word.
    pub const fn name(self) -> &'static str {
        match self {
            Self::SourceHosting => "source-hosting",
            Self::TargetHosting => "target-hosting",
            Self::Permission => "permission",
            Self::Transition => "transition",
            Self::Workload => "workload",
        }
    }
}

/// The engine's result for one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// The check that was made.
    pub step: Step,
    /// Why the access is denied or audited; `none` if it is neither. In permissive mode, why it would be denied.
    pub reason: Reason,
    /// The number of the deciding rule; 0 for none. For hosting, the rule that names the checked node, or else a rule
    /// that names another node.
    pub rule: u32,
    /// The zone that the process enters, for a transition or a workload.
    pub becomes: Option<ScId>,
}

impl Finding {
    pub(super) fn of(step: Step, decision: Decision) -> Self {
        Self {
            step,
            reason: decision.reason,
            rule: decision.rule,
            becomes: None,
        }
    }

    /// Whether this check allows the access.
    pub fn is_allowed(&self) -> bool {
        matches!(
            self.reason,
            Reason::None | Reason::StagedDeny | Reason::StagedGrant
        )
    }
}

/// The answer to a question for one region (nodes, addresses, ports, phases and times) of what the question leaves
/// open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    /// The nodes, addresses, ports, phases and times that this case of the answer covers.
    pub space: Space,
    /// The engine's result for each check in this region, in the kernel's order.
    pub findings: Vec<Finding>,
    /// The processes or AF_UNIX sockets that the case covers, in words; empty if it covers all.
    pub jobs: Vec<String>,
}

impl Case {
    /// Whether every check allows the access.
    pub fn is_allowed(&self) -> bool {
        self.findings.iter().all(Finding::is_allowed)
    }
}

/// The answer, case by case; one case if nothing that was left open matters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The whole region that the question covers.
    pub asked: Space,
    /// The cases, the allowed ones first.
    pub cases: Vec<Case>,
}

impl Answer {
    /// Whether some case is allowed only by a staged grant.
    pub fn rests_on_a_staged_grant(&self) -> bool {
        let mut findings = self.cases.iter().flat_map(|case| &case.findings);
        findings.any(|finding| finding.reason == Reason::StagedGrant)
    }

    /// The overall verdict. If processes enter different zones, it is `Depends` even though all are allowed.
    pub fn verdict(&self) -> Verdict {
        let becomes = |case: &Case| case.findings.iter().find_map(|finding| finding.becomes);
        let allowed = self.cases.iter().filter(|case| case.is_allowed()).count();
        let alike = self
            .cases
            .windows(2)
            .all(|two| becomes(&two[0]) == becomes(&two[1]));
        match allowed {
            0 => Verdict::Denied,
            n if n == self.cases.len() && alike => Verdict::Allowed,
            _ => Verdict::Depends,
        }
    }

    /// Whether every case is allowed, whichever zones the processes enter.
    pub fn goes_ahead(&self) -> bool {
        self.cases.iter().all(Case::is_allowed)
    }
}

impl Compiled {
    /// Answers a question for all times, phases and processes.
    pub fn answer(&self, question: &Question) -> Answer {
        self.answer_at(question, &When::default())
    }

    /// Answers a question for the time, phase and process in `when`.
    pub fn answer_at(&self, question: &Question, when: &When) -> Answer {
        self.answer_within(question, when, &Within::default())
    }

    /// The same, for the addresses, ports and host in `within`.
    pub fn answer_within(&self, question: &Question, when: &When, within: &Within) -> Answer {
        match question {
            Question::Permission { .. } | Question::Unix { .. } => match question.scope() {
                Some((access, space)) => {
                    let mut space = within.narrow(question, &access, when.within(space));
                    let named = Matches::of(self, &access, &within.hosts);
                    if !within.hosts.is_empty() && space.0[ADDRESS] == Set::range(0, u128::MAX) {
                        space.0[ADDRESS] = named.likely_addresses(access.deed, &space);
                    }
                    self.permission(access, space, question.path(), &named)
                }
                None => several(BTreeMap::new()),
            },
            Question::Start { program, becomes } => {
                several(self.starts(*program, &when.whose, *becomes, within.node))
            }
            Question::Execute {
                parent,
                binary,
                becomes,
            } => {
                let claims = self.claims.between(Family::Transition, *parent, *binary);
                let jobs = jobs(&[conditions(claims)], &when.whose);
                let found: Vec<(Job, Finding)> = jobs
                    .into_iter()
                    .map(|job| {
                        let policy = self.policy();
                        let transition = policy.transition_of(&job.instance(), *parent, *binary);
                        let mut finding = Finding::of(Step::Transition, transition.decision);
                        if finding.is_allowed() {
                            finding.becomes = Some(transition.scid);
                            if becomes.is_some_and(|scid| scid != transition.scid) {
                                finding.reason = Reason::NoTransition;
                            }
                        }
                        (job, finding)
                    })
                    .collect();
                several(describe_outcomes(&found))
            }
            Question::Host { node, scid } => {
                single(self.hosting(Step::SourceHosting, *node, *scid))
            }
        }
    }

    /// Whether a denial is only logged, because it concerns the traffic of permissive zones.
    pub fn is_relaxed(&self, question: &Question, finding: &Finding) -> bool {
        (finding.step, finding.reason) == (Step::Permission, Reason::NoPermission)
            && question
                .scope()
                .is_some_and(|(it, _)| it.is_relaxed(&self.policy()))
            && !self.asks_for_metadata(question)
    }

    /// Whether a question is about a zone's connection to a metadata service, which needs a rule that names it.
    pub fn asks_for_metadata(&self, question: &Question) -> bool {
        let is_guarded = |(access, space): (AccessRequest, Space)| {
            let (_, _, remote) = access.ends_at(&space.point()?);
            let is_outbound =
                access.deed == Operation::Connection && access.target == ScId::OUTSIDE;
            Some(is_outbound && self.policy().guards_metadata(access.source, &remote))
        };
        question.scope().and_then(is_guarded) == Some(true)
    }

    /// Answers a question about a permission. Without a path, or with a directory's, socket paths with different
    /// outcomes get separate cases.
    pub(super) fn permission(
        &self,
        access: AccessRequest,
        asked: Space,
        path: Option<&str>,
        named: &Matches<'_>,
    ) -> Answer {
        let family = access.deed.family();
        let claims = self.claims.near(family, &access, asked.addresses());
        let claims = claims.into_iter().chain(named.claims.iter().copied());
        let claims = ByPath::of(access.deed, claims.map(|claim| (0, claim)));
        let of = |path: &str| {
            let ask = |at: &Point| named.ask(&self.policy(), &access, at, path);
            self.cases(access, &asked, path, claims.at(path), &ask)
        };
        let general = of(path.unwrap_or_default());
        let mut special: BTreeMap<(Vec<Finding>, Space), Vec<String>> = BTreeMap::new();
        let within = |name: &&str| path.is_none_or(|path| covers(path, name));
        for name in claims.paths().filter(within) {
            for case in of(name).into_iter().filter(|case| !general.contains(case)) {
                let paths = special.entry(case).or_default();
                paths.push(format!("path {name}"));
            }
        }
        let others = Vec::from_iter((!special.is_empty()).then(|| "any other path".to_owned()));
        let general = general.into_iter().map(|case| (case, others.clone()));
        let mut cases: Vec<Case> = special
            .into_iter()
            .chain(general)
            .map(|((findings, space), jobs)| Case {
                space,
                findings,
                jobs,
            })
            .collect();
        cases.sort_by_key(|case| !case.is_allowed());
        Answer { asked, cases }
    }

    /// The engine's results for an access request in each region of the decision space `asked`. `ask` checks the
    /// permission.
    pub(super) fn cases(
        &self,
        access: AccessRequest,
        asked: &Space,
        path: &str,
        claims: Vec<Held<'_>>,
        ask: &dyn Fn(&Point) -> Decision,
    ) -> Vec<(Vec<Finding>, Space)> {
        let AccessRequest { source, target, .. } = access;
        let both = [(Step::SourceHosting, source), (Step::TargetHosting, target)];
        let hostings = match access.deed {
            _ if source == ScId::OUTSIDE || target == ScId::OUTSIDE => &[],
            Operation::Datagram | Operation::Reply => &both[..1],
            Operation::Connection => &both[..],
            _ if access.asks_identity(path) => &both[..1],
            _ => &[],
        };
        // The image's hosting entries decide nothing here. They only split the decision space at the nodes that hosting
        // rules name.
        let mut cuts: Vec<Claim> = Vec::new();
        for (step, scid) in hostings {
            cuts.extend(self.hosting_claims(*scid).map(|claim| match step {
                Step::TargetHosting => claim.turned(),
                _ => claim.clone(),
            }));
        }
        if access.deed == Operation::Connection && asked.is_at_metadata_addresses() {
            cuts.push(Claim::cut(REMOTE_PORT, Set::one(DNS_PORT.into())));
        }
        cuts.extend(self.permission_cuts(&access));
        let cuts = cuts.iter().map(|claim| (0, claim));
        let held: Vec<Held<'_>> = claims.into_iter().chain(cuts).collect();
        let mut parts = Parts::new(|(), ()| ());
        survey(&held, asked, &|_, _| false, &mut |space, _| {
            let Some(at) = space.point() else { return };
            let mut findings: Vec<Finding> = hostings
                .iter()
                .map(|(step, scid)| match step {
                    Step::TargetHosting => self.hosting(*step, at.target_node, *scid),
                    _ => self.hosting(*step, at.source_node, *scid),
                })
                .collect();
            findings.push(Finding::of(Step::Permission, ask(&at)));
            parts.push(findings, space, ());
        });
        let parts = parts.finish().into_iter();
        parts
            .map(|(findings, space, ())| (findings, space))
            .collect()
    }

    fn hosting_claims(&self, scid: ScId) -> impl Iterator<Item = &Claim> {
        self.claims.between(Family::Hosting, scid, ScId::KERNEL)
    }

    /// Checks whether a node may host a zone. The engine names no rule for that, because many rules contribute, so this
    /// function picks the hosting rule that names the node, or else the zone's first hosting rule.
    fn hosting(&self, step: Step, node: SnId, scid: ScId) -> Finding {
        let names_it = |nodes: &Set| nodes.contains(node.get().into());
        let rules = self.hosting_claims(scid).map(|claim| {
            let is_another = !claim.sides[SOURCE_NODE].as_ref().is_some_and(names_it);
            (is_another, claim.rule)
        });
        Finding {
            rule: rules.min().map_or(0, |(_, rule)| rule),
            ..Finding::of(step, self.policy().hosting(node, scid))
        }
    }
}

fn single(finding: Finding) -> Answer {
    several(BTreeMap::from([(finding, Vec::new())]))
}

/// Builds an answer that depends only on the process's unit, cgroup and user.
fn several(findings: BTreeMap<Finding, Vec<String>>) -> Answer {
    let space = Space(std::array::from_fn(|_| Set::one(0)));
    let mut cases: Vec<Case> = findings
        .into_iter()
        .map(|(finding, jobs)| Case {
            space: space.clone(),
            findings: vec![finding],
            jobs,
        })
        .collect();
    cases.sort_by_key(|case| !case.is_allowed());
    Answer {
        asked: space,
        cases,
    }
}
