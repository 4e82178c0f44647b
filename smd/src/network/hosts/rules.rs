//! What a policy says about host names, indexed by pattern.

use std::collections::{BTreeSet, HashMap};

use dsi_engine::host::HostId;
use dsi_engine::image::Resolver;
use dsi_engine::{Policy, ScId};

use crate::network::hosts::resolvers::Origin;

#[derive(Clone, Default)]
pub(super) struct Rules {
    /// The zones that have each pattern, with its id there.
    patterns: HashMap<String, BTreeSet<(u32, HostId)>>,
    /// The names without a wildcard of each zone.
    exact: HashMap<u32, BTreeSet<String>>,
    /// The policy's `resolvers`; empty if it has none.
    pub(super) resolvers: Vec<Resolver>,
    /// Whether the module copies replies under this policy.
    pub(super) watches: bool,
}

impl Rules {
    pub(super) fn of(policy: &Policy<'_>) -> Self {
        let mut rules = Self {
            resolvers: policy.resolvers().collect(),
            watches: policy.meta().watches_dns(),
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

    /// The patterns that match a name, of one zone or of all.
    pub(super) fn matching(&self, name: &str, zone: Option<u32>) -> Vec<(u32, HostId)> {
        let zones = (zone.unwrap_or(0), HostId::NONE)..=(zone.unwrap_or(u32::MAX), HostId::ANY);
        let wildcards = name
            .match_indices('.')
            .map(|(at, _)| format!("*{}", &name[at..]));
        let patterns = wildcards.chain([name.to_owned()]);
        let found = patterns.filter_map(|it| self.patterns.get(&it));
        found
            .flat_map(|it| it.range(zones.clone()))
            .copied()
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
        found.retain(|(zone, _)| *zone != origin.zone() || *zone == ScId::DEFAULT.0);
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
            .get(&zone)
            .into_iter()
            .flatten()
            .map(String::as_str)
    }
}
