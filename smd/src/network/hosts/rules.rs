//! What a policy says about host names, indexed by pattern.

use std::collections::{BTreeSet, HashMap};

use dsi_engine::host::HostId;
use dsi_engine::image::Resolver;
use dsi_engine::{Accounts, Policy, ScId};

use crate::network::hosts::resolvers::{Origin, lists_zone};

#[derive(Clone, Default)]
pub(super) struct Rules {
    /// The zones that have each pattern, with its id there. Accounts appear as their class, here and in the next two.
    patterns: HashMap<String, BTreeSet<(u32, HostId)>>,
    /// The names without a wildcard of each zone.
    exact: HashMap<u32, BTreeSet<String>>,
    /// The policy's `resolvers`; empty if it has none.
    pub(super) resolvers: Vec<Resolver>,
    /// Whether the module copies replies under this policy.
    pub(super) watches: bool,
    accounts: Accounts,
}

impl Rules {
    pub(super) fn of(policy: &Policy<'_>) -> Self {
        let mut rules = Self {
            resolvers: policy.resolvers().collect(),
            watches: policy.meta().watches_dns(),
            accounts: *policy.meta().accounts(),
            ..Self::default()
        };
        for grant in policy.host_grants() {
            let pattern = String::from_utf8_lossy(policy.host_pattern(&grant)).into_owned();
            if !pattern.starts_with('*') {
                let names = rules.exact.entry(grant.zone.0).or_default();
                names.insert(pattern.clone());
            }
            let zones = rules.patterns.entry(pattern).or_default();
            zones.insert((grant.zone.0, grant.host));
        }
        rules
    }

    /// The ScID under which the rules name a zone.
    pub(super) fn class_of(&self, zone: u32) -> u32 {
        self.accounts.class_of(ScId(zone)).0
    }

    /// An origin as `resolvers` names it.
    pub(super) fn as_listed(&self, mut origin: Origin) -> Origin {
        let (Origin::Server { zone, .. } | Origin::Machine(zone)) = &mut origin;
        *zone = self.class_of(*zone);
        origin
    }

    pub(super) fn is_resolver(&self, zone: u32) -> bool {
        lists_zone(&self.resolvers, self.class_of(zone))
    }

    /// The patterns that match a name, of one zone or of all. Among all, a class stands for its accounts.
    pub(super) fn matching(&self, name: &str, zone: Option<u32>) -> Vec<(u32, HostId)> {
        let class = zone.map(|it| self.class_of(it));
        let zones = (class.unwrap_or(0), HostId::NONE)..=(class.unwrap_or(u32::MAX), HostId::ANY);
        let wildcards = name
            .match_indices('.')
            .map(|(at, _)| format!("*{}", &name[at..]));
        let patterns = wildcards.chain([name.to_owned()]);
        let found = patterns.filter_map(|it| self.patterns.get(&it));
        found
            .flat_map(|it| it.range(zones.clone()))
            .map(|(found, pattern)| (zone.unwrap_or(*found), *pattern))
            .collect()
    }

    /// Those that an answer from this origin can open. No zone opens an address for itself.
    pub(super) fn opened(
        &self,
        name: &str,
        zone: Option<u32>,
        origin: Origin,
    ) -> Vec<(u32, HostId)> {
        let mut found = self.matching(name, zone);
        let own = self.class_of(origin.zone());
        found.retain(|(zone, _)| self.class_of(*zone) != own || *zone == ScId::DEFAULT.0);
        found
    }

    /// Keeps only the patterns that their zones lack in `other`.
    pub(super) fn minus(&self, other: &Self) -> Self {
        let mut new = self.clone();
        new.patterns.retain(|pattern, zones| {
            let known = other.patterns.get(pattern);
            zones.retain(|it| known.is_none_or(|known| !known.contains(it)));
            !zones.is_empty()
        });
        new
    }

    pub(super) fn patterns(&self) -> impl Iterator<Item = &String> {
        self.patterns.keys()
    }

    /// Whether a resolver that counts under `earlier` may not count here.
    pub(super) fn trusts_less_than(&self, earlier: &Self) -> bool {
        let (old, new) = (&earlier.resolvers, &self.resolvers);
        old.is_empty() != new.is_empty() || old.iter().any(|it| !new.contains(it))
    }

    pub(super) fn exact_names(&self, zone: u32) -> impl Iterator<Item = &str> {
        self.exact
            .get(&self.class_of(zone))
            .into_iter()
            .flatten()
            .map(String::as_str)
    }
}
