// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The names of a policy's zones, nodes and rules, for the audit and the tools. No decision depends on them.

use super::members::Zones;
use super::scope::{FOREIGN, FOREIGN_NAME, Scope};
use super::sets::Sets;
use super::whole::Policy;
use dsi_engine::image::AccountRange;
use dsi_engine::{Accounts, ScId};
use std::collections::{BTreeMap, HashMap};
use std::sync::OnceLock;

/// Where a rule comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RuleName {
    /// The name of the rule's element.
    pub kind: String,
    /// The included file that contains the rule; `None` for the main document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The line of the rule's start tag; 0 if a scope may not see the rule.
    pub line: usize,
    /// The rule's `id` attribute.
    pub id: Option<String>,
    /// The rule's `comment` attribute.
    pub comment: Option<String>,
}

/// The names of a policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Names {
    contexts: BTreeMap<u32, String>,
    /// The ranges of zones by their first ScID, each with its last ScID.
    ranges: BTreeMap<u32, u32>,
    /// The first uid, the first ScID, the size and the rule of each `<accounts>`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    accounts: Vec<[u32; 4]>,
    /// The members of each group and of each range of zones, as ranges of ScIDs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    groups: BTreeMap<String, Vec<(u32, u32)>>,
    nodes: BTreeMap<u32, String>,
    rules: Vec<RuleName>,
    #[serde(skip)]
    pub(crate) sets: Sets,
    /// The `names` of each rule that has some.
    #[serde(skip)]
    hosts: BTreeMap<u32, Vec<String>>,
    #[serde(skip)]
    by_name: ByName,
}

/// The inverse of [`Names::contexts`], which the first search builds.
#[derive(Clone, Debug, Default, Eq)]
struct ByName(OnceLock<HashMap<String, u32>>);

/// The same names are equal, whether or not they have been searched.
impl PartialEq for ByName {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Policy {
    /// The names of the policy's zones, nodes and rules.
    pub fn names(&self) -> Names {
        let (single, ranges): (Vec<_>, Vec<_>) =
            self.contexts.iter().partition(|c| c.scid == c.last);
        let rules = self.rules.iter().map(|rule| RuleName {
            kind: rule.body.kind().to_owned(),
            file: self.part(rule).map(|part| part.name.clone()),
            line: rule.line,
            id: rule.xml_id.clone(),
            comment: rule.comment.clone(),
        });
        let hosts = self.host_rules();
        let groups = self
            .groups
            .iter()
            .map(|it| (it.name.clone(), it.members.runs().to_vec()));
        let named_ranges = ranges
            .iter()
            .map(|it| (it.name.clone(), vec![(it.scid.0, it.last.0)]));
        Names {
            contexts: single.iter().map(|c| (c.scid.0, c.name.clone())).collect(),
            ranges: ranges.iter().map(|c| (c.scid.0, c.last.0)).collect(),
            accounts: (self.account_ranges())
                .map(|it| [it.first_user, it.first_zone.0, it.count, it.rule])
                .collect(),
            groups: groups.chain(named_ranges).collect(),
            nodes: self
                .nodes
                .iter()
                .map(|n| (n.snid.get(), n.name.clone()))
                .collect(),
            rules: rules.collect(),
            sets: self.sets.clone(),
            hosts: hosts
                .map(|(rule, it)| (rule.id, it.names.clone()))
                .collect(),
            by_name: ByName::default(),
        }
    }
}

impl Names {
    /// The accounts of the policy.
    pub fn accounts(&self) -> Accounts {
        let ranges = self.accounts.iter();
        Accounts::new(
            ranges.map(|&[first_user, first_zone, count, rule]| AccountRange {
                first_user,
                first_zone: ScId(first_zone),
                count,
                rule,
            }),
        )
    }

    /// The range of accounts whose class has this ScID.
    pub fn class(&self, scid: u32) -> Option<AccountRange> {
        self.accounts()
            .ranges()
            .find(|it| it.class().0 == scid)
            .copied()
    }

    /// The name of any zone that has one. An account is called like `customers/2001`.
    pub fn zone(&self, scid: u32) -> Option<String> {
        let accounts = self.accounts();
        let name = self.context(accounts.class_of(ScId(scid)).0)?;
        Some(match accounts.user_of(ScId(scid)) {
            Some(user) => format!("{name}/{user}"),
            None => name.to_owned(),
        })
    }

    /// The declared zone, class or account that has this name.
    pub fn find(&self, name: &str) -> Option<ScId> {
        let by_name = self.by_name.0.get_or_init(|| {
            let contexts = self.contexts();
            contexts
                .map(|(scid, name)| (name.to_owned(), scid))
                .collect()
        });
        let declared = |name: &str| by_name.get(name).copied();
        declared(name).map(ScId).or_else(|| {
            let (class, user) = name.split_once('/')?;
            self.class(declared(class)?)?.zone_of(user.parse().ok()?)
        })
    }

    /// The members of a group or of a range of zones, as ranges of ScIDs. A class is one member.
    pub fn group(&self, name: &str) -> Option<&[(u32, u32)]> {
        self.groups.get(name).map(Vec::as_slice)
    }

    /// The names of all groups and ranges of zones.
    pub fn group_names(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(String::as_str)
    }

    /// The declared zones, classes and accounts.
    pub fn declared(&self) -> Zones {
        let single = self.contexts.keys().map(|scid| (*scid, *scid));
        let ranges = self.ranges.iter().map(|(first, last)| (*first, *last));
        self.with_accounts(&Zones::of(single.chain(ranges).collect()))
    }

    /// These zones, and the accounts of each class among them.
    pub fn with_accounts(&self, zones: &Zones) -> Zones {
        let accounts = self.accounts();
        let classes = accounts
            .ranges()
            .filter(|range| zones.contains(range.class()));
        let members = classes.map(|range| (range.first_zone.0, range.last_zone().0));
        zones.union(&Zones::of(members.collect()))
    }

    /// The declared zones that the name of a zone, group, class, account or `<include>`, or a ScID, stands for. A class
    /// includes its accounts. `None` if the text is none of those.
    pub fn select(&self, text: &str) -> Option<Zones> {
        if let Some(members) = self.group(text) {
            let members = Zones::of(members.to_vec());
            let declared = self.declared().union(&Zones::one(ScId::DEFAULT));
            return Some(self.with_accounts(&members.intersection(&declared)));
        }
        let default = (text == "default").then_some(ScId::DEFAULT);
        let number = text
            .parse()
            .ok()
            .filter(|scid| self.declares(*scid))
            .map(ScId);
        let zone = self.find(text).or(default).or(number)?;
        zone.is_zone()
            .then(|| self.with_accounts(&Zones::one(zone)))
    }

    /// The names that a scope may see. `rule` gives what it may see of the rule with a number.
    pub(super) fn within(
        mut self,
        scope: &Scope,
        rule: impl Fn(u32, RuleName) -> RuleName,
    ) -> Self {
        let accounts = self.accounts();
        let shown = scope.own.union(&scope.named);
        let shown_of =
            |first: ScId, last: ScId| shown.intersection(&Zones::of(vec![(first.0, last.0)]));
        // One account's name contains that of its class.
        let classes = accounts
            .ranges()
            .filter(|range| !shown_of(range.first_zone, range.last_zone()).is_empty());
        let classes: Vec<_> = classes.collect();
        let has_accounts = |scid: u32| classes.iter().any(|range| range.class().0 == scid);
        self.contexts
            .retain(|scid, _| shown.contains(ScId(*scid)) || has_accounts(*scid));
        self.contexts.insert(FOREIGN.0, FOREIGN_NAME.to_owned());
        self.accounts
            .retain(|[.., rule]| classes.iter().any(|range| range.rule == *rule));
        let ranges = self
            .ranges
            .iter()
            .map(|(first, last)| shown_of(ScId(*first), ScId(*last)));
        self.ranges = ranges.flat_map(|zones| zones.runs().to_vec()).collect();
        self.groups.retain(|name, _| scope.groups.contains(name));
        for members in self.groups.values_mut() {
            *members = scope
                .own
                .intersection(&Zones::of(members.clone()))
                .runs()
                .to_vec();
        }
        self.nodes.clear();
        self.rules = (1..)
            .zip(self.rules)
            .map(|(id, name)| rule(id, name))
            .collect();
        Self {
            sets: Sets::default(),
            hosts: BTreeMap::new(),
            by_name: ByName::default(),
            ..self
        }
    }

    /// The name that rules use for a ScID, a reserved one too. An account, and a zone of a range, has none of its own.
    pub fn context(&self, scid: u32) -> Option<&str> {
        if let Some(name) = self.contexts.get(&scid) {
            return Some(name);
        }
        match ScId(scid) {
            ScId::KERNEL => Some("kernel"),
            ScId::MANAGEMENT => Some("management"),
            ScId::DEFAULT => Some("default"),
            ScId::OUTSIDE => Some("outside"),
            _ => None,
        }
    }

    /// Whether there is such a ScID: reserved, an account, or declared by itself or in a range.
    pub fn declares(&self, scid: u32) -> bool {
        let range = self.ranges.range(..=scid).next_back();
        self.zone(scid).is_some() || range.is_some_and(|(_, last)| scid <= *last)
    }

    /// How questions and reports spell a ScID: by name, or by number if it has none.
    pub fn spell_context(&self, scid: u32) -> String {
        self.zone(scid).unwrap_or_else(|| scid.to_string())
    }

    /// The names that the policy gives to ScIDs.
    pub fn contexts(&self) -> impl Iterator<Item = (u32, &str)> {
        self.contexts
            .iter()
            .map(|(scid, name)| (*scid, name.as_str()))
    }

    /// The name of a node.
    pub fn node(&self, snid: u32) -> Option<&str> {
        self.nodes.get(&snid).map(String::as_str)
    }

    /// Where the rule of an id comes from; `None` for 0, which is no rule.
    pub fn rule(&self, id: u32) -> Option<&RuleName> {
        self.rules.get(usize::try_from(id.checked_sub(1)?).ok()?)
    }

    /// The host names and wildcards of a rule.
    pub fn hosts_of_rule(&self, id: u32) -> &[String] {
        self.hosts.get(&id).map_or(&[], Vec::as_slice)
    }

    /// A rule in words: `socket_permission "own-sockets", line 17`, or `no rule (the policy's default)`.
    pub fn explain_rule(&self, id: u32) -> String {
        match self.rule(id) {
            None if id == 0 => "no rule (the policy's default)".to_owned(),
            None => format!("rule {id}, which is not in this policy"),
            Some(rule) if rule.line == 0 => rule.kind.clone(),
            Some(rule) => {
                let id = rule.id.as_ref();
                let id = id.map_or_else(String::new, |id| format!(" \"{id}\""));
                let file = rule.file.as_ref();
                let file = file.map_or_else(String::new, |file| format!("{file} "));
                format!("{}{id}, {file}line {}", rule.kind, rule.line)
            }
        }
    }
}
