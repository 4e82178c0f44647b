// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Replaces the accounts and groups in a question by ScIDs. A question about a group becomes one for each member.

use super::clauses::KEYWORDS;
use super::tokens::part;
use crate::analysis::compiled::Compiled;
use crate::diagnostics::Problem;
use crate::parse::{Reader, Value};
use dsi_engine::ScId;
use dsi_engine::instance::Instance;

/// The most questions that one about groups may stand for.
const MAX_QUESTIONS: usize = 65_536;

/// The words of a question without accounts and groups, and the members that it is about.
type Variant = (Vec<Value>, Option<String>);

impl Reader<'_> {
    /// The questions that some words stand for.
    ///
    /// A member is not paired with itself, so that `deny tenants connect tenants` says what it seems to. For the same
    /// reason, a class at both ends stands for two different accounts.
    pub(super) fn variants(&mut self, policy: &Compiled, words: &[Value]) -> Option<Vec<Variant>> {
        let mut words = words.to_vec();
        let becomes = words
            .iter()
            .position(|it| it.text.eq_ignore_ascii_case("becomes"));
        if let Some(word) = becomes.and_then(|at| words.get_mut(at + 1))
            && let Some(zone) = policy.names.find(&word.text)
        {
            word.text = zone.to_string();
        }
        let is_host = words
            .get(1)
            .is_some_and(|it| it.text.eq_ignore_ascii_case("host"));
        let subject = words.first().filter(|_| !is_host);
        let object = words
            .get(2)
            .filter(|it| words.len() == 3 || !KEYWORDS.contains(&&*it.text));
        let [subjects, objects] = [subject, object].map(|it| self.zones_named(policy, it));
        let (subjects, objects) = (subjects?, objects?);
        let count = subjects.len() * objects.len();
        if count > MAX_QUESTIONS {
            let message = format!("the groups stand for more than {MAX_QUESTIONS} questions");
            let problem = Problem::new(
                "several-zones",
                message,
                "name smaller groups, or single zones",
            );
            return self.none(problem, words[0].span.clone());
        }
        let mut all = Vec::new();
        for (&subject, &object) in subjects
            .iter()
            .flat_map(|it| objects.iter().map(move |other| (it, other)))
        {
            let same = subject.filter(|_| subject == object);
            let class = same.and_then(|it| policy.names.class(it.0));
            if count > 1 && same.is_some() && class.is_none() {
                continue;
            }
            let (mut words, mut names) = (words.clone(), Vec::new());
            let other = class.map(|it| it.first_zone).or(object);
            for (at, zone, named) in [(0, subject, subject), (2, other, object)] {
                let Some((zone, named)) = zone.zip(named) else {
                    continue;
                };
                // Any other name stays, so that errors can quote it.
                if count > 1 || policy.is_of_accounts(zone) {
                    let text = &mut words[at].text;
                    text.replace_range(..text.find('@').unwrap_or(text.len()), &zone.to_string());
                }
                names.push(policy.names.spell_context(named.0));
            }
            all.push((words, (count > 1).then(|| names.join(" -> "))));
        }
        Some(all)
    }

    /// The zones that a subject or an object names. A word that names none stays as it is, and has one `None`.
    fn zones_named(
        &mut self,
        policy: &Compiled,
        word: Option<&Value>,
    ) -> Option<Vec<Option<ScId>>> {
        let Some(word) = word else {
            return Some(vec![None]);
        };
        let at = word.text.find('@');
        let name = part(word, 0..at.unwrap_or(word.text.len()));
        let zones: Vec<ScId> = match (
            policy.names.group(&name.text),
            policy.names.find(&name.text),
        ) {
            (Some(runs), _) => {
                let numbers = runs.iter().flat_map(|(first, last)| *first..=*last);
                numbers.take(MAX_QUESTIONS + 1).map(ScId).collect()
            }
            (None, Some(zone)) => vec![self.unless_overridden(policy, zone, &name)?],
            (None, None) if name.text == "default" => vec![ScId::DEFAULT],
            (None, None) => return self.unless_account(policy, &name).map(|()| vec![None]),
        };
        // The node is checked here, because its location is lost once the zone is replaced.
        if let Some(at) = at {
            self.snid_of(&part(word, at + 1..word.text.len()))?;
        }
        Some(zones.into_iter().map(Some).collect())
    }

    /// Reports an account whose user a `<zone>` selects. Its answers would hold for no process.
    fn unless_overridden(&mut self, policy: &Compiled, zone: ScId, name: &Value) -> Option<ScId> {
        let selected = policy.meta.accounts().user_of(zone).and_then(|user| {
            let who = Instance { cgroup: b"/", user };
            Some(policy.policy().workload(&who, &[], |_| false)?.zone)
        });
        let Some(other) = selected.filter(|it| *it != zone) else {
            return Some(zone);
        };
        let other = policy.names.spell_context(other.0);
        let message = format!("the user of {} runs in zone {other}", name.text);
        self.none(
            Problem::new("unknown-account", message, format!("write {other}")),
            name.span.clone(),
        )
    }

    /// Reports an unknown name that begins like an account's.
    fn unless_account(&mut self, policy: &Compiled, name: &Value) -> Option<()> {
        let class = name.text.split_once('/').map(|(class, _)| class);
        let range = class.and_then(|it| policy.names.class(policy.names.find(it)?.0));
        let Some((class, range)) = class.zip(range) else {
            return Some(());
        };
        let (first, last) = (range.first_user, range.last_user());
        let message = format!("{class} has only the uids {first} to {last}");
        let help =
            format!("write an account like {class}/{first}; `id -u NAME` prints a user's uid");
        self.none(
            Problem::new("unknown-account", message, help),
            name.span.clone(),
        )
    }
}
