// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Answers one question. If the answer depends on something that the question leaves open, it lists each case.

use super::claims::Claim;
use super::compiled::Compiled;
use super::operation::{AccessRequest, Family, Operation};
use super::partition::{Held, Parts, survey};
use super::paths::{ByPath, covers};
use super::processes::{Job, conditions, jobs, told};
use super::question::{Question, When};
use super::set::Set;
use super::space::{SOURCE_NODE, Space};
use dsi_engine::{Decision, Reason, ScId, SnId};
use std::collections::BTreeMap;

/// The answer to a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Whatever the question leaves open.
    Allowed,
    /// Whatever the question leaves open.
    Denied,
    /// On what the question leaves open.
    Depends,
}

impl Verdict {
    /// In a word.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Allowed => "allowed",
            Self::Denied => "denied",
            Self::Depends => "depends",
        }
    }
}

/// One of the questions that the kernel asks before it lets something pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// May the source's node speak for it?
    SourceHosting,
    /// May the target's node, whose answers a connection needs, speak for it?
    TargetHosting,
    /// The permission.
    Permission,
    /// The transition.
    Transition,
    /// The workload selectors.
    Workload,
}

impl Step {
    /// In a word.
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

/// What the engine said to one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// The question.
    pub step: Step,
    /// Why it is refused, or told; `none` if it is neither. In permissive mode: why it would be.
    pub reason: Reason,
    /// The rule that decides, 0 for none. Of hosting: the one that names this node, or one that names another.
    pub rule: u32,
    /// What a process becomes.
    pub becomes: Option<ScId>,
}

impl Finding {
    fn of(step: Step, decision: Decision) -> Self {
        Self {
            step,
            reason: decision.reason,
            rule: decision.rule,
            becomes: None,
        }
    }

    /// Whether it goes ahead.
    pub fn is_allowed(&self) -> bool {
        matches!(
            self.reason,
            Reason::None | Reason::StagedDeny | Reason::StagedGrant
        )
    }
}

/// What the answer is in a part of what the question leaves open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    /// The part.
    pub space: Space,
    /// What the engine said there to each question, in the order in which the kernel asks.
    pub findings: Vec<Finding>,
    /// Whose processes, or which AF_UNIX sockets, it is about, in words; empty if there are no others.
    pub jobs: Vec<String>,
}

impl Case {
    /// Whether all goes ahead.
    pub fn is_allowed(&self) -> bool {
        self.findings.iter().all(Finding::is_allowed)
    }
}

/// The answer, case by case; one case if nothing that was left open matters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// All that was asked about.
    pub asked: Space,
    /// Its parts, the allowed ones first.
    pub cases: Vec<Case>,
}

impl Answer {
    /// Whether it goes ahead, somewhere, by a staged grant alone.
    pub fn rests_on_a_staged_grant(&self) -> bool {
        let mut findings = self.cases.iter().flat_map(|case| &case.findings);
        findings.any(|finding| finding.reason == Reason::StagedGrant)
    }

    /// In a word. Processes that become different things are not allowed the same.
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

    /// Whether it goes ahead throughout, whatever comes of it.
    pub fn goes_ahead(&self) -> bool {
        self.cases.iter().all(Case::is_allowed)
    }
}

impl Compiled {
    /// Answers a question, whenever it is asked.
    pub fn answer(&self, question: &Question) -> Answer {
        self.answer_at(question, &When::default())
    }

    /// Answers a question that is asked at some time.
    pub fn answer_at(&self, question: &Question, when: &When) -> Answer {
        match question {
            Question::Permission { .. } | Question::Unix { .. } => match question.scope() {
                Some((matter, space)) => {
                    self.permission(matter, when.within(space), question.path())
                }
                None => several(BTreeMap::new()),
            },
            Question::Start { program, becomes } => {
                several(self.starts(*program, &when.whose, *becomes))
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
                several(told(&found))
            }
            Question::Host { node, scid } => {
                single(self.hosting(Step::SourceHosting, *node, *scid))
            }
        }
    }

    /// Without a path, or with one for a directory, the names within it that fare differently are cases of their own.
    fn permission(&self, matter: AccessRequest, asked: Space, path: Option<&str>) -> Answer {
        let family = matter.deed.family();
        let claims = self.claims.between(family, matter.source, matter.target);
        let claims = ByPath::of(matter.deed, claims.map(|claim| (0, claim)));
        let of = |path: &str| self.cases(matter, &asked, path, claims.at(path));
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

    /// What the engine says in each part of a space.
    fn cases(
        &self,
        matter: AccessRequest,
        asked: &Space,
        path: &str,
        claims: Vec<Held<'_>>,
    ) -> Vec<(Vec<Finding>, Space)> {
        let AccessRequest { source, target, .. } = matter;
        let both = [(Step::SourceHosting, source), (Step::TargetHosting, target)];
        let hostings = match matter.deed {
            _ if source == ScId::OUTSIDE || target == ScId::OUTSIDE => &[],
            Operation::Datagram | Operation::Reply => &both[..1],
            Operation::Connection => &both[..],
            _ if matter.asks_identity(path) => &both[..1],
            _ => &[],
        };
        // They decide nothing here, and cut the space at the nodes that hosting rules name.
        let mut cuts: Vec<Claim> = Vec::new();
        for (step, scid) in hostings {
            cuts.extend(self.hosting_claims(*scid).map(|claim| match step {
                Step::TargetHosting => claim.turned(),
                _ => claim.clone(),
            }));
        }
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
            let decision = matter.ask_of_path(&self.policy(), &at, path);
            findings.push(Finding::of(Step::Permission, decision));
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

    /// The engine names no rule for hosting, as many make one answer: the one for this node, or the first of the zone's.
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

/// What depends on whose process it is, and on nothing else.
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
