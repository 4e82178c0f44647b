//! The leader's alarms: deduplication, limits, acknowledgement, and which of them are due to be stored.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use dsi_api::v1::Alarm;

/// The most subjects with an open alarm of one kind. Further subjects share one alarm.
pub const MAX_SUBJECTS: usize = 100;

/// The most open alarms of all external detectors, which choose their own kinds.
pub const MAX_SUBMITTED: usize = 1000;

/// The maximum number of acknowledged alarms that are listed.
pub const MAX_ACKNOWLEDGED: usize = 1000;

/// The shortest time between two stored states of an alarm that only recurs.
pub const UPDATE_INTERVAL_MS: u64 = 60_000;

/// A group of alarms to which the limit [`MAX_SUBJECTS`] applies: those of one submitter and kind. Subjects that can be
/// spoofed are counted apart from authenticated ones.
type Group = (String, String, bool);

/// What an alarm is about: a node, a zone and an address. The default value stands for all subjects beyond
/// [`MAX_SUBJECTS`].
type Subject = (u32, u32, String);

fn key(alarm: &Alarm) -> (Group, Subject) {
    let (by, kind) = (alarm.submitted_by.clone(), alarm.kind.clone());
    let subject = (alarm.snid, alarm.scid, alarm.address.clone());
    ((by, kind, alarm.authenticated), subject)
}

fn is_open(alarm: &Alarm) -> bool {
    alarm.acknowledged_by.is_empty()
}

struct Entry {
    alarm: Alarm,
    /// The alarm's count as last stored in the history.
    stored_count: u64,
    /// When the alarm was last stored; `None` if its next state must be stored at once.
    stored_ms: Option<i64>,
}

#[derive(Default)]
pub struct AlarmTable {
    entries: BTreeMap<String, Entry>,
    /// The IDs of the open alarms.
    index: HashMap<Group, HashMap<Subject, String>>,
}

impl AlarmTable {
    /// Records one occurrence of an alarm, and returns the alarm, which is new if its count is 1. Returns `None` if the
    /// alarm would exceed [`MAX_SUBMITTED`].
    ///
    /// It continues no alarm that began before its `first_unix_ms`, such as one about the former holder of a pool's SnID.
    pub fn raise(&mut self, mut new: Alarm, now_ms: i64) -> Option<&Alarm> {
        let (group, mut subject) = key(&new);
        let known = self.index.get(&group);
        if known.is_some_and(|it| it.len() >= MAX_SUBJECTS && !it.contains_key(&subject)) {
            subject = Subject::default();
            (new.snid, new.scid, new.address) = subject.clone();
            new.first_unix_ms = 0;
            let latest = new.summary;
            new.summary = format!("more than {MAX_SUBJECTS} subjects; the latest: {latest}");
        }
        let since_ms = Some(new.first_unix_ms)
            .filter(|it| *it <= now_ms)
            .unwrap_or(i64::MIN);
        let is_recent = |id: &&String| self.get(id).is_some_and(|it| it.first_unix_ms >= since_ms);
        if let Some(id) = known
            .and_then(|it| it.get(&subject))
            .filter(is_recent)
            .cloned()
        {
            let entry = self.entries.get_mut(&id)?;
            let alarm = &mut entry.alarm;
            if new.severity > alarm.severity {
                entry.stored_ms = None;
            }
            if new.severity >= alarm.severity {
                (alarm.severity, alarm.summary) = (new.severity, new.summary);
            }
            alarm.count = alarm.count.saturating_add(1);
            alarm.last_unix_ms = alarm.last_unix_ms.max(now_ms);
            return Some(alarm);
        }
        let is_submitted = |alarm: &&Alarm| !alarm.submitted_by.is_empty();
        if is_submitted(&&new) && self.open().filter(is_submitted).count() >= MAX_SUBMITTED {
            return None;
        }
        // The last 48 bits of a version 4 UUID are random.
        let id = format!("{:012x}", uuid::Uuid::new_v4().as_u128() & 0xffff_ffff_ffff);
        (new.id, new.count) = (id.clone(), 1);
        (new.first_unix_ms, new.last_unix_ms) = (now_ms, now_ms);
        let subjects = self.index.entry(group).or_default();
        subjects.insert(subject, id.clone());
        let entry = Entry {
            alarm: new,
            stored_count: 0,
            stored_ms: None,
        };
        Some(&self.entries.entry(id).or_insert(entry).alarm)
    }

    /// The alarms whose state is to be stored now.
    pub fn due(&self, now_ms: i64) -> Vec<Alarm> {
        let is_due = |entry: &&Entry| {
            let has_waited = |at: i64| now_ms.abs_diff(at) >= UPDATE_INTERVAL_MS;
            entry.alarm.count > entry.stored_count && entry.stored_ms.is_none_or(has_waited)
        };
        let due = self.entries.values().filter(is_due);
        due.map(|entry| entry.alarm.clone()).collect()
    }

    /// Merges alarm states from the history, whichever server stored them. An acknowledgement is final.
    pub fn merge(&mut self, stored: Vec<Alarm>, now_ms: i64) {
        if stored.is_empty() {
            return;
        }
        for alarm in stored {
            match self.entries.get_mut(&alarm.id) {
                Some(entry) if !is_open(&entry.alarm) => {}
                // The alarm in memory is at least as recent as the stored state.
                Some(entry) if is_open(&alarm) && alarm.count <= entry.alarm.count => {
                    if alarm.count > entry.stored_count {
                        entry.stored_count = alarm.count;
                        entry.stored_ms =
                            (alarm.severity == entry.alarm.severity).then_some(now_ms);
                    }
                }
                _ => {
                    let entry = Entry {
                        stored_count: alarm.count,
                        stored_ms: Some(now_ms),
                        alarm,
                    };
                    self.entries.insert(entry.alarm.id.clone(), entry);
                }
            }
        }
        self.drop_oldest_acknowledged();
        self.index.clear();
        let mut open = Vec::from_iter(self.entries.values().filter(|it| is_open(&it.alarm)));
        open.sort_by_key(|it| it.alarm.first_unix_ms);
        for Entry { alarm, .. } in open {
            let (group, subject) = key(alarm);
            let subjects = self.index.entry(group).or_default();
            subjects.insert(subject, alarm.id.clone());
        }
    }

    fn drop_oldest_acknowledged(&mut self) {
        let acknowledged = self.all().filter(|alarm| !is_open(alarm));
        let mut ids: Vec<_> = acknowledged
            .map(|alarm| (Reverse(alarm.acknowledged_unix_ms), alarm.id.clone()))
            .collect();
        ids.sort_unstable();
        for (_, id) in ids.iter().skip(MAX_ACKNOWLEDGED) {
            self.entries.remove(id);
        }
    }

    pub fn get(&self, id: &str) -> Option<&Alarm> {
        self.entries.get(id).map(|entry| &entry.alarm)
    }

    fn all(&self) -> impl Iterator<Item = &Alarm> {
        self.entries.values().map(|entry| &entry.alarm)
    }

    pub fn open(&self) -> impl Iterator<Item = &Alarm> {
        self.all().filter(|alarm| is_open(alarm))
    }

    /// Sorts the alarms: the open ones first, then by severity, then the most recent first.
    pub fn list(&self, acknowledged_too: bool) -> Vec<Alarm> {
        let listed = self.all().filter(|it| acknowledged_too || is_open(it));
        let mut alarms: Vec<Alarm> = listed.cloned().collect();
        alarms.sort_by_key(|it| Reverse((is_open(it), it.severity, it.last_unix_ms)));
        alarms
    }
}
