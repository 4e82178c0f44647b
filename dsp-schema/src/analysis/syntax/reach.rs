// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Parses `SUBJECT reach OBJECT [except ZONE...]`.

use super::super::{Compiled, ReachQuestion};
use crate::diagnostics::{Problem, nearest, shown};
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
                        "the question about reach is malformed",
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
        let common = question.from.intersection(&question.to);
        let is_one_zone = question.from.only().is_some() && question.from == question.to;
        let mut common = common.iter();
        if let Some(zone) = common.find(|zone| is_one_zone || !policy.is_of_accounts(*zone)) {
            let zone = policy.names.spell_context(zone.0);
            let problem = Problem::new(
                "same-zones",
                format!("{zone} is at both ends of the question"),
                "name two zones or groups that have no zone in common",
            );
            return self.none(problem, words[2].span.clone());
        }
        Some(question)
    }

    fn reach_zones(&mut self, policy: &Compiled, word: &Value) -> Option<Zones> {
        policy.reach_zones(&word.text).or_else(|| {
            let name = shown(&word.text);
            let message = format!("the policy has no zone, group or account {name:?}");
            let zones = policy.names.contexts().map(|(_, name)| name);
            let known = zones.chain(policy.names.group_names());
            let help = match nearest(&word.text, known.chain(["default", "outside"])) {
                Some(known) => format!("did you mean {known}?"),
                None => "name one that the policy declares, `default` or `outside`".to_owned(),
            };
            self.none(
                Problem::new("unknown-name", message, help),
                word.span.clone(),
            )
        })
    }
}
