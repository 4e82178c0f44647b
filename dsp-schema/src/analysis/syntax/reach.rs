// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Parses `SUBJECT reach OBJECT [except ZONE...]`.

use super::super::{Compiled, ReachQuestion};
use crate::diagnostics::Problem;
use crate::parse::{Reader, Value};
use crate::policy::Zones;
use std::ops::Range;

const FORM: &str = "write FROM reach TO, and name the accepted bridges after `except`";

impl Reader<'_> {
    /// `end` is where a missing word is reported.
    pub(super) fn reach_question(
        &mut self,
        policy: &Compiled,
        words: &[Value],
        end: Range<usize>,
    ) -> Option<ReachQuestion> {
        let bridges = match words {
            [_, _, _] => &[],
            [_, _, _, keyword, bridges @ ..] if keyword.text == "except" && !bridges.is_empty() => {
                bridges
            }
            _ => {
                let place = words.get(3).map_or(end, |word| word.span.clone());
                return self.none(
                    Problem::new(
                        "bad-question",
                        "the question about reach is incomplete",
                        FORM,
                    ),
                    place,
                );
            }
        };
        let mut question = ReachQuestion {
            from: self.reach_zones(policy, &words[0])?,
            to: self.reach_zones(policy, &words[2])?,
            except: Zones::default(),
        };
        for bridge in bridges {
            question.except = question.except.union(&self.reach_zones(policy, bridge)?);
        }
        // A class stands for two different accounts.
        let is_of_accounts = question
            .to
            .first()
            .is_some_and(|zone| policy.is_of_accounts(zone));
        if question.from.covers(&question.to) && !(is_of_accounts && question.from.count() > 1) {
            let problem = Problem::new(
                "same-zones",
                "the chain would end in a zone in which it begins",
                "name two different zones or groups",
            );
            return self.none(problem, words[2].span.clone());
        }
        Some(question)
    }

    fn reach_zones(&mut self, policy: &Compiled, word: &Value) -> Option<Zones> {
        policy.reach_zones(&word.text).or_else(|| {
            let message = format!("the policy has no zone, group or account {:?}", word.text);
            let help = "name one that the policy declares, `default` or `outside`";
            self.none(
                Problem::new("unknown-name", message, help),
                word.span.clone(),
            )
        })
    }
}
