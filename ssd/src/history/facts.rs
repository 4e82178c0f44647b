//! Facts: values that are replaced rather than appended. Of two values for one key the higher version wins, so servers
//! agree in whatever order they copy them. All facts are kept in memory as well as in the file.
//! An alarm's acknowledged state wins over any open one.

use std::collections::BTreeMap;

use dsi_api::peers::HistoryFact;
use dsi_api::v1::{Alarm, RuleUse};
use prost::Message as _;

/// The most pairs of a policy version and a rule whose last use is kept in the history.
const MAX_RULE_USES: usize = 200_000;

/// The most alarms that are kept in the history.
const MAX_ALARMS: usize = 20_000;

/// The kind of a fact in the history, which is the first byte of the fact's key.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub(super) enum Kind {
    /// An alarm's newest state, by its ID.
    Alarm = b'a',
    /// When the first flow report arrived. The fact's version is the negated time, so that the earliest wins.
    Began = b'b',
    /// An exporter's position in the history, by the exporter's name.
    Cursor = b'c',
    /// This fact's version is the latest expiry of a certificate for an administrator's key, in seconds since 1970.
    Expiry = b'e',
    /// This fact's version is the time since which no flow has expired on any server.
    FlowHorizon = b'f',
    /// This fact's version is the time since which no rule use has expired on any server.
    RuleHorizon = b'h',
    /// This fact's version is the time at which a rule was last used.
    Rule = b'r',
    /// A sample of the enforcement record, by its time.
    Sample = b's',
    /// A watch of the enforcement record, by its start. This fact's version is its end.
    Watch = b'w',
}

impl Kind {
    pub(super) fn key(self, name: &[u8]) -> Vec<u8> {
        [&[self as u8], name].concat()
    }

    /// Builds the fact for a kind that has only one key, and a version but no value.
    pub(super) fn at(self, version: i64) -> HistoryFact {
        HistoryFact {
            key: self.key(&[]),
            version,
            value: Vec::new(),
        }
    }
}

pub(super) fn rule_use(used: &RuleUse) -> HistoryFact {
    let (version, rule) = (used.policy_version.to_be_bytes(), used.rule.to_be_bytes());
    HistoryFact {
        key: Kind::Rule.key(&[&version[..], &rule].concat()),
        version: used.last_unix_ms,
        value: Vec::new(),
    }
}

/// Of two values for one key of the history's facts, the one with the higher rank wins.
fn rank(key: &[u8], version: i64, value: &[u8]) -> (bool, i64) {
    let is_acknowledged = key.first() == Some(&(Kind::Alarm as u8))
        && Alarm::decode(value).is_ok_and(|alarm| !alarm.acknowledged_by.is_empty());
    (is_acknowledged, version)
}

pub(super) struct Fact {
    pub(super) version: i64,
    pub(super) value: Vec<u8>,
    change: u64,
}

#[derive(Default)]
pub(super) struct Facts {
    by_key: BTreeMap<Vec<u8>, Fact>,
    /// The facts' keys in the order in which they changed, for other servers to copy.
    by_change: BTreeMap<u64, Vec<u8>>,
    changes: u64,
}

impl Facts {
    pub(super) fn get(&self, key: &[u8]) -> Option<&Fact> {
        self.by_key.get(key)
    }

    /// Stores a fact unless one of at least the same rank is known. Returns whether it was stored.
    pub(super) fn merge(&mut self, fact: &HistoryFact) -> bool {
        let known = self.get(&fact.key);
        let known = known.map(|known| rank(&fact.key, known.version, &known.value));
        if known >= Some(rank(&fact.key, fact.version, &fact.value)) {
            return false;
        }
        self.remove(&fact.key);
        self.changes += 1;
        let new = Fact {
            version: fact.version,
            value: fact.value.clone(),
            change: self.changes,
        };
        self.by_key.insert(fact.key.clone(), new);
        self.by_change.insert(self.changes, fact.key.clone());
        true
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        if let Some(old) = self.by_key.remove(key) {
            self.by_change.remove(&old.change);
        }
    }

    /// About `bytes` of the facts that changed after the change numbered `change`, and the number of the last change
    /// among them.
    pub(super) fn since(&self, mut change: u64, bytes: usize) -> (Vec<HistoryFact>, u64) {
        let (mut facts, mut size) = (Vec::new(), 0);
        for (&number, key) in self.by_change.range(change.saturating_add(1)..) {
            let Fact { version, value, .. } = &self.by_key[key];
            facts.push(HistoryFact {
                key: key.clone(),
                version: *version,
                value: value.clone(),
            });
            (change, size) = (number, size + key.len() + value.len() + 16);
            if size >= bytes {
                break;
            }
        }
        (facts, change)
    }

    pub(super) fn all(&self, kind: Kind) -> impl DoubleEndedIterator<Item = (&Vec<u8>, &Fact)> {
        self.by_key.range(vec![kind as u8]..vec![kind as u8 + 1])
    }

    pub(super) fn alarms(&self) -> impl Iterator<Item = Alarm> {
        let all = self.all(Kind::Alarm);
        all.filter_map(|(_, fact)| Alarm::decode(&*fact.value).ok())
    }

    pub(super) fn rule_uses(&self) -> impl Iterator<Item = RuleUse> {
        self.all(Kind::Rule).filter_map(|(key, fact)| {
            let (version, rule) = key[1..].split_first_chunk()?;
            Some(RuleUse {
                policy_version: u64::from_be_bytes(*version),
                rule: u32::from_be_bytes(*rule.first_chunk()?),
                last_unix_ms: fact.version,
            })
        })
    }

    /// The time since which no reported flow or rule use, as `horizon` selects, has expired; 0 if none was ever
    /// reported.
    pub(super) fn complete_since(&self, horizon: Kind) -> i64 {
        let version = |kind: Kind| Some(self.get(&kind.key(&[]))?.version);
        version(Kind::Began).map_or(0, |began| {
            began.saturating_neg().max(version(horizon).unwrap_or(0))
        })
    }

    /// Whether there are so many facts that the [`Self::excess`] ones should be removed before the next regular expiry.
    pub(super) fn is_overfull(&self) -> bool {
        self.by_key.len() > 2 * MAX_RULE_USES
    }

    /// The keys of the facts that exceed the limits, and the time since which rule uses are complete once they are
    /// removed. Acknowledged alarms expire if they last changed before `oldest_ms`, and before any open one.
    pub(super) fn excess(&self, oldest_ms: i64) -> (Vec<Vec<u8>>, Option<HistoryFact>) {
        let is_open = |fact: &Fact| {
            Alarm::decode(&*fact.value).is_ok_and(|alarm| alarm.acknowledged_by.is_empty())
        };
        let alarms = self.all(Kind::Alarm);
        let mut alarms: Vec<_> = alarms
            .map(|(key, fact)| (is_open(fact), fact.version, key))
            .collect();
        alarms.sort_unstable();
        let aged = alarms.partition_point(|(open, version, _)| !open && *version < oldest_ms);
        alarms.truncate(aged.max(alarms.len().saturating_sub(MAX_ALARMS)));

        let rules = self.all(Kind::Rule).map(|(key, fact)| (fact.version, key));
        let mut rules: Vec<_> = rules.collect();
        let excess = rules.len().saturating_sub(MAX_RULE_USES);
        if excess > 0 {
            rules.sort_unstable();
        }
        rules.truncate(excess);
        let horizon = rules.last().map(|(last, _)| last.saturating_add(1));

        let alarms = alarms.into_iter().map(|(_, _, key)| key);
        let keys = alarms.chain(rules.into_iter().map(|(_, key)| key));
        let horizon = horizon.map(|horizon| Kind::RuleHorizon.at(horizon));
        (keys.cloned().collect(), horizon)
    }
}
