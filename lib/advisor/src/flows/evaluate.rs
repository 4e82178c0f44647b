// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Evaluates a flow under a policy, for every value of what its record leaves open.

use dsp_schema::analysis::{Compiled, Finding, Question, Set, Space, Step, When};

use super::live::LiveFlow;

/// What a record can leave open, in the order of a [`Region`]. The server's port is always known.
const DIMENSIONS: [&str; 6] = [
    "source node",
    "target node",
    "address",
    "client port",
    "client port",
    "phase",
];

/// Some values of what a record leaves open.
#[derive(Clone)]
pub(crate) struct Region([Set; DIMENSIONS.len()]);

impl Region {
    fn of(space: &Space) -> Self {
        let sets = [
            space.source_nodes(),
            space.target_nodes(),
            space.addresses(),
            space.remote_ports(),
            space.own_ports(),
            space.phases(),
        ];
        Self(sets.map(Set::clone))
    }

    /// What two regions share; `None` if nothing.
    pub(crate) fn overlap(&self, other: &Self) -> Option<Self> {
        let sets: [Set; _] = std::array::from_fn(|n| self.0[n].intersection(&other.0[n]));
        (!sets.iter().any(Set::is_empty)).then_some(Self(sets))
    }

    /// The names of the dimensions in which it differs from another region.
    pub(crate) fn differs_in(&self, other: &Self) -> impl Iterator<Item = &'static str> {
        let differing = (0..DIMENSIONS.len()).filter(|n| self.0[*n] != other.0[*n]);
        differing.map(|n| DIMENSIONS[n])
    }
}

/// Where a policy allows a flow, and where it denies it, as if it were enforcing.
pub(crate) struct Evaluation {
    /// All that the record leaves open.
    pub(crate) whole: Region,
    pub(crate) allowed: Vec<Region>,
    pub(crate) denied: Vec<(Region, Question, Finding)>,
}

impl Evaluation {
    pub(crate) fn of(flow: &LiveFlow, policy: &Compiled, when: &When) -> Self {
        let questions = flow.questions(policy).into_iter();
        let answers: Vec<_> = questions
            .map(|it| (it, policy.answer_at(&it, when)))
            .collect();
        let whole = Region::of(&answers[0].1.asked);
        let (mut allowed, mut denied) = (vec![whole.clone()], Vec::new());
        for (n, (question, answer)) in answers.iter().enumerate() {
            // A node hosts the socket's owner, not its label.
            let denies =
                |it: &&Finding| !it.is_allowed() && (n == 0 || it.step == Step::Permission);
            let before = std::mem::take(&mut allowed);
            for case in &answer.cases {
                let region = Region::of(&case.space);
                let parts = before.iter().filter_map(|part| part.overlap(&region));
                match case.findings.iter().find(denies) {
                    Some(finding) => denied.extend(parts.map(|part| (part, *question, *finding))),
                    None => allowed.extend(parts),
                }
            }
        }
        Self {
            whole,
            allowed,
            denied,
        }
    }
}
