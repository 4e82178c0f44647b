// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What a change of policy does to running processes. They keep their ScID, whatever the new policy makes of it.

use std::collections::{BTreeMap, BTreeSet};

use dsi_engine::image::{
    AccountRange, ContainerEntry, InstanceEntry, SocketEntry, TransitionEntry, WorkloadEntry,
};
use dsi_engine::{Image, ScId};
use dsp_schema::{Names, Policy, policy::Body};

/// What becomes of a zone whose processes would be stranded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The new policy has neither the zone nor its ScID.
    Removed,
    /// The new policy has the zone under another ScID.
    Renumbered,
    /// The new policy lacks the zone, and gives its ScID to the zone of this name.
    Replaced(String),
}

impl Fate {
    /// The rest of a sentence that begins with "zone NAME".
    pub fn in_words(&self) -> String {
        match self {
            Self::Removed => "is removed".to_owned(),
            Self::Renumbered => "gets another ScID".to_owned(),
            Self::Replaced(other) => format!("is removed, and zone {other} gets its ScID"),
        }
    }
}

/// The zones of two policies.
pub struct ZoneChange {
    old: Zones,
    new: Zones,
}

struct Zones {
    names: Names,
    /// The ScID of each zone, the first and last of each range, and those beside a range of accounts.
    ends: Vec<u32>,
    /// The selectors of each zone, as text.
    selectors: BTreeMap<u32, BTreeSet<String>>,
    /// Each zone with each uid that it selects.
    users: BTreeSet<(u32, u32)>,
}

impl Zones {
    fn of(policy: &Policy) -> Self {
        let mut selectors = BTreeMap::<_, BTreeSet<_>>::new();
        let mut users = BTreeSet::new();
        for rule in &policy.rules {
            let (zone, selector) = match &rule.body {
                Body::Workload { zone, selector, .. } => {
                    users.insert((zone.0, selector.whose.user));
                    (zone, format!("{selector:?}"))
                }
                Body::Container { zone, selector, .. } => (zone, format!("{selector:?}")),
                _ => continue,
            };
            selectors.entry(zone.0).or_default().insert(selector);
        }
        let ends = policy.contexts.iter().flat_map(|it| [it.scid.0, it.last.0]);
        let accounts = policy.accounts();
        let of_accounts = accounts.ranges().flat_map(|it| {
            let (first, last) = (it.first_zone.0, it.last_zone().0);
            [first - 1, first, last, last + 1]
        });
        Self {
            names: policy.names(),
            ends: ends.chain(of_accounts).collect(),
            selectors,
            users,
        }
    }

    fn has(&self, name: &str) -> bool {
        self.names.contexts().any(|(_, own)| own == name)
    }
}

impl ZoneChange {
    /// Compares the active policy with a new one.
    pub fn between(old: &Policy, new: &Policy) -> Self {
        let [old, new] = [old, new].map(Zones::of);
        Self { old, new }
    }

    /// The name of a ScID in the active policy.
    pub fn name(&self, scid: u32) -> String {
        self.old.names.spell_context(scid)
    }

    /// Whether any zone of the active policy would strand its processes.
    pub fn strands_any(&self) -> bool {
        let mut ends = self.old.ends.iter().chain(&self.new.ends);
        ends.any(|scid| self.fate(*scid).is_some())
    }

    /// Whether the processes in this ScID would get the rights of another zone.
    pub fn hands_over(&self, scid: u32) -> bool {
        self.fate(scid).is_some() && self.new.names.declares(scid)
    }

    /// What becomes of the zone that has this ScID in the active policy; `None` if its processes stay in it. A zone that
    /// is only renamed stays.
    pub fn fate(&self, scid: u32) -> Option<Fate> {
        let (old, new) = (&self.old, &self.new);
        if let Some(user) = old.names.accounts().user_of(ScId(scid)) {
            return self.fate_of_account(scid, user);
        }
        let (name, new_name) = (old.names.context(scid), new.names.context(scid));
        if !old.names.declares(scid) || (name.is_some() && name == new_name) {
            return None;
        }
        if name.is_some_and(|name| new.has(name)) {
            return Some(Fate::Renumbered);
        }
        if !new.names.declares(scid) {
            return Some(Fate::Removed);
        }
        if let Some(user) = new.names.accounts().user_of(ScId(scid)) {
            let is_same_user = old.users.contains(&(scid, user));
            return (!is_same_user).then(|| Fate::Replaced(new.names.spell_context(scid)));
        }
        let selectors = old.selectors.get(&scid).zip(new.selectors.get(&scid));
        let is_unrelated = selectors.is_some_and(|(old, new)| old.is_disjoint(new));
        let other = new_name.filter(|name| is_unrelated || old.has(name))?;
        Some(Fate::Replaced(other.to_owned()))
    }

    /// An account is known by its uid, whatever the name of its class.
    fn fate_of_account(&self, scid: u32, user: u32) -> Option<Fate> {
        let Zones { names, users, .. } = &self.new;
        match names.accounts().zone_of(user) {
            Some(zone) => (zone.0 != scid).then_some(Fate::Renumbered),
            None if users.contains(&(scid, user)) => None,
            None if names.declares(scid) => Some(Fate::Replaced(names.spell_context(scid))),
            None => Some(Fate::Removed),
        }
    }
}

/// Whether a change of policy may strand processes. Comparing the images is a hundred times faster than parsing the sources.
pub fn may_strand(old: &[u8], new: &[u8]) -> bool {
    let (Ok(old), Ok(new)) = (Image::validate(old), Image::validate(new)) else {
        return true;
    };
    let [before, after] = [&old, &new].map(|it| *it.meta().accounts());
    let is_kept = |range: &AccountRange| {
        after.ranges().any(|it| {
            it.zone_of(range.first_user) == Some(range.first_zone)
                && it.last_user() >= range.last_user()
        })
    };
    !before.ranges().all(is_kept) || !ways_in(&old).is_subset(&ways_in(&new))
}

/// The ScIDs that a policy provides for processes, each with the selectors that lead into it.
fn ways_in<'a>(image: &Image<'a>) -> BTreeSet<(ScId, u32, [&'a [u8]; 4])> {
    let mut all = BTreeSet::new();
    all.extend(image.entries::<WorkloadEntry>().map(|it| {
        let [name, path] = [it.name, it.path].map(|text| image.text(text));
        (it.zone, it.user, [name, path, &[], &[]])
    }));
    all.extend(image.entries::<ContainerEntry>().map(|it| {
        let texts = [it.name, it.image, it.namespace, it.labels];
        (it.zone, 0, texts.map(|text| image.text(text)))
    }));
    let plain = image
        .entries::<TransitionEntry>()
        .map(|it| (it.new, it.binary.0));
    let limited = image
        .entries::<InstanceEntry>()
        .map(|it| (it.new, it.binary.0));
    let users = image.entries::<SocketEntry>().map(|it| (it.subject, 0));
    let others = plain.chain(limited).chain(users);
    all.extend(others.map(|(zone, label)| (zone, label, [&[][..]; 4])));
    let unselected = image.policy().meta().unselected_zone();
    all.extend(unselected.map(|zone| (zone, 0, [&[][..]; 4])));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::NamedPolicy;
    use dsp_schema::Defaults;

    /// A policy with zones that are given as name, ScID and unit.
    fn policy(zones: &[(&str, u32, &str)]) -> NamedPolicy {
        let zones = zones.iter().map(|(name, scid, unit)| {
            format!(r#"<zone name="{name}" ScID="{scid}"><workload unit="{unit}.service"/></zone>"#)
        });
        let zones: String = zones.collect();
        let text = format!(r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">{zones}</DSP>"#);
        let document = dsp_schema::Policy::parse("new.xml", text.as_bytes()).unwrap();
        NamedPolicy::of("new.xml", Vec::new(), document).unwrap()
    }

    #[test]
    fn a_return_to_the_former_defaults_strands_unselected_containers() {
        let text = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
            <zone name="web" ScID="10"><workload image="nginx"/></zone></DSP>"#;
        let [former, safe] = [Defaults::Former, Defaults::Safe].map(|defaults| {
            let model = Policy::parse_with("new.xml", text.as_bytes(), defaults).unwrap();
            NamedPolicy::of("new.xml", Vec::new(), model)
                .unwrap()
                .policy
        });
        assert!(may_strand(safe.image(), former.image()));
        assert!(!may_strand(former.image(), safe.image()));
        assert!(ZoneChange::between(safe.model(), former.model()).strands_any());
    }

    #[test]
    fn a_zone_strands_its_processes_unless_it_keeps_its_scid() {
        let db = ("db", 20, "sql");
        let old = policy(&[("web", 10, "nginx"), db]).policy;
        let replaced = |name: &str| Some(Fate::Replaced(name.to_owned()));
        for (zones, fate, is_checked) in [
            (
                vec![("web", 10, "nginx"), db, ("new", 30, "new")],
                None,
                false,
            ),
            (vec![("www", 10, "nginx"), db], None, false),
            (vec![("web", 10, "apache2"), db], None, true),
            (vec![db], Some(Fate::Removed), true),
            (vec![("web", 11, "nginx"), db], Some(Fate::Renumbered), true),
            (
                vec![("web", 20, "nginx"), ("db", 10, "sql")],
                Some(Fate::Renumbered),
                true,
            ),
            (vec![("db", 10, "sql")], replaced("db"), true),
            (vec![("mail", 10, "postfix"), db], replaced("mail"), true),
        ] {
            let new = policy(&zones).policy;
            let change = ZoneChange::between(old.model(), new.model());
            assert_eq!(change.fate(10), fate, "{zones:?}");
            assert_eq!([change.fate(2), change.fate(99)], [None, None]);
            assert_eq!(
                may_strand(old.image(), new.image()),
                is_checked,
                "{zones:?}"
            );
        }
    }
}
