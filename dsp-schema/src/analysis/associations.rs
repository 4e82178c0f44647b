// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Questions about SCTP associations. Each is spelled as the [`Question`] about a TCP connection with the same ends.

use super::allow::Traffic;
use super::answer::{Answer, Case};
use super::claims::{Claim, Claims};
use super::compiled::Compiled;
use super::grant::{Grant, Obstacle};
use super::operation::{AccessRequest, Family};
use super::partition::Held;
use super::question::{Question, When, Within};
use super::space::{Point, Space};
use dsi_engine::protocols::{Far, Opener};
use dsi_engine::{Decision, Image, NetworkPermission, Peer, Policy};

impl Compiled {
    /// The claims that can decide on associations. Few analyses need them.
    pub(super) fn association_claims(&self) -> &Claims {
        self.association_claims.get_or_init(|| {
            let image = Image::from_validated(&self.image, self.meta);
            self.claims.of_associations(&image)
        })
    }

    /// The region of a question about a connection, and the claims between its ends.
    fn scope_of_association(
        &self,
        question: &Question,
    ) -> Option<(AccessRequest, Space, Vec<Held<'_>>)> {
        let (access, space) = question.scope()?;
        let claims = self.association_claims();
        let claims = claims.near(Family::Association, &access, space.addresses());
        let held = claims.into_iter().map(|claim| (0, claim));
        Some((access, space, held.collect()))
    }

    /// As [`Self::answer_within`], for an SCTP association in place of the connection that `question` asks about.
    pub fn answer_association(&self, question: &Question, when: &When, within: &Within) -> Answer {
        let Some((access, space, claims)) = self.scope_of_association(question) else {
            return self.answer_within(question, when, within);
        };
        let asked = within.narrow(question, &access, when.within(space));
        let ask = |at: &Point| access.ask_association(&self.policy(), at);
        let cases = self.cases(access, &asked, "", claims, &ask).into_iter();
        let mut cases = Vec::from_iter(cases.map(|(findings, space)| Case {
            space,
            findings,
            jobs: Vec::new(),
        }));
        cases.sort_by_key(|case| !case.is_allowed());
        Answer { asked, cases }
    }

    /// The `<allow>` for the association, on all nodes.
    ///
    /// # Errors
    /// No rule can name one of its ends.
    pub fn association_grant(&self, question: &Question) -> Result<Grant, Obstacle> {
        match question {
            Question::Permission { source, target, .. } => {
                self.allow(Traffic::of_association(target), source, target)
            }
            _ => self.grant(question),
        }
    }

    /// As [`Self::missing`], for the association.
    ///
    /// # Errors
    /// The obstacle to allowing it.
    pub fn missing_for_association(
        &self,
        question: &Question,
    ) -> Result<Vec<(Grant, Question)>, Obstacle> {
        let answer = self.answer_association(question, &When::default(), &Within::default());
        // The engine names a deny without ports only once there is a grant for it to override.
        let overrides = |claim: &Claim| {
            let mut denied = answer.cases.iter().filter(|case| !case.is_allowed());
            claim.deny & NetworkPermission::Connect.bit() != 0
                && !claim.staged
                && denied.any(|case| claim.overlaps(&case.space))
        };
        let claims = self.scope_of_association(question).into_iter();
        if let Some((_, deny)) = claims.flat_map(|it| it.2).find(|(_, it)| overrides(it)) {
            return Err(Obstacle::Denied { rule: deny.rule });
        }
        let rules = self.missing_in(question, answer)?.into_iter();
        rules
            .map(|(_, about)| Ok((self.association_grant(&about)?, about)))
            .collect()
    }

    /// Whether the association is allowed on every node and at any time that the question leaves open.
    pub fn allows_association(&self, question: &Question) -> bool {
        self.answer_association(question, &When::default(), &Within::default())
            .goes_ahead()
    }
}

impl AccessRequest {
    /// Evaluates an association from the source to the target with the engine at one point.
    pub(super) fn ask_association(&self, policy: &Policy<'_>, at: &Point) -> Decision {
        let (client, server, remote) = self.ends_at(at);
        policy
            .at(at.moment)
            .sctp_association(client, server, &remote)
    }

    /// Whether `protocols` or `create_unmediated` lets each end have that association.
    pub(super) fn needs_no_sctp_rule(&self, policy: &Policy<'_>, at: &Point) -> bool {
        let (client, server, _) = self.ends_at(at);
        let far = match [client, server].contains(&Peer::OUTSIDE) {
            true => Far::Outside(at.address),
            false => Far::Node,
        };
        let allows = |end, opener| {
            !policy
                .at(at.moment)
                .sctp_by_protocols(end, far, opener)
                .is_refusal()
        };
        allows(client, Opener::Zone) && allows(server, Opener::Far)
    }
}
