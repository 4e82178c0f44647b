//! Turns answers into entries of the table, and remembers the names of addresses. It calls no module.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dsi_api::zones::MAX_HOST_NAMES;
use dsi_engine::host::required_prefix;
use dsi_engine::outside::Address;
use dsi_engine::{Policy, ScId};

use crate::network::hosts::answer::Answer;
use crate::network::hosts::is_within;
use crate::network::hosts::resolvers::{Origin, Resolvers};
use crate::network::hosts::rules::Rules;
use crate::network::hosts::table::{LIFETIME, Match, Table};
use crate::runtime::metrics::hosts::HostMetrics;
use crate::runtime::recent::Recent;

/// How long a new rule revives an expired answer. Open connections adopt the rule meanwhile.
const GRACE: Duration = Duration::from_secs(60);
/// The origin of what the manager looks up.
pub(super) const OWN_LOOKUP: Origin = Origin::Machine(ScId::DEFAULT.0);
/// The names of at least this many addresses are remembered.
const REMEMBERED: usize = 16_384;
/// The most names that are looked up for one unknown address.
const MAX_LOOKUPS: usize = 64;
/// The pause between two warnings of answers that do not count.
const WARNING_PAUSE: Duration = Duration::from_secs(300);

/// The zone that an answer is for; `None` for all.
type Audience = Option<u32>;

/// A name that an address was an answer for.
struct Seen {
    name: Arc<str>,
    origin: Origin,
    /// Whether the answer has counted. Only such names are shown, because a zone can cause any other.
    is_trusted: bool,
    seen: SystemTime,
}

pub(super) struct Knowledge {
    active: Option<Rules>,
    /// The rules of a policy that is being installed.
    next: Option<Rules>,
    pub(super) resolvers: Resolvers,
    pub(super) table: Table,
    /// The trusted names come first, and among those the newest.
    seen: Recent<(Audience, IpAddr), Vec<Seen>, REMEMBERED>,
    /// Whether an answer has come since the names were last exported.
    pub(super) has_news: bool,
    warned: Option<SystemTime>,
    metrics: HostMetrics,
}

impl Knowledge {
    pub(super) fn new(own_node: u32, metrics: HostMetrics) -> Self {
        Self {
            active: None,
            next: None,
            resolvers: Resolvers::new(own_node),
            table: Table::default(),
            seen: Recent::default(),
            has_news: false,
            warned: None,
            metrics,
        }
    }

    fn rules(&self) -> impl Iterator<Item = &Rules> {
        self.active.iter().chain(&self.next)
    }

    /// Whether answers are of interest.
    pub(super) fn watches(&self) -> bool {
        self.rules().any(|it| it.watches)
    }

    /// Applies a policy beside the active one, also to the answers that are remembered. Returns the exact names that it
    /// adds to an earlier policy, if the manager's own lookups count.
    pub(super) fn prepare(&mut self, policy: &Policy<'_>, now: SystemTime) -> Vec<String> {
        let rules = Rules::of(policy);
        let Some(active) = &self.active else {
            // These are from the manager's last run.
            self.replay(&rules, now, false);
            self.next = Some(rules);
            return Vec::new();
        };
        let new = rules.minus(active);
        if rules.resolvers != active.resolvers {
            self.replay(&rules, now, false);
        }
        // A connection may be open long after its answer has expired.
        self.replay(&new, now, true);
        let looks_up = self.resolvers.trusts(&rules.resolvers, OWN_LOOKUP, now);
        self.next = Some(rules);
        let exact = new.patterns().filter(|it| looks_up && !it.starts_with('*'));
        exact.take(4 * MAX_LOOKUPS).cloned().collect()
    }

    /// Adds the remembered answers that match. With `revives`, the expired ones last for a moment.
    fn replay(&mut self, rules: &Rules, now: SystemTime, revives: bool) {
        if rules.patterns().next().is_none() {
            return;
        }
        for ((audience, address), names) in self.seen.iter() {
            for it in names {
                let seen = match revives {
                    true => it.seen.max(now + GRACE - LIFETIME),
                    false => it.seen,
                };
                let opened = rules.opened(&it.name, *audience, it.origin);
                if seen + LIFETIME <= now
                    || opened.is_empty()
                    || !self
                        .resolvers
                        .trusts(&rules.resolvers, rules.as_listed(it.origin), now)
                {
                    continue;
                }
                for (zone, pattern) in opened {
                    self.table
                        .add(zone, Address::of(*address), Match { pattern, seen });
                }
            }
        }
    }

    /// Makes that policy the active one, or drops it. The addresses of a resolver that no longer counts are removed.
    pub(super) fn settle(&mut self, is_installed: bool, now: SystemTime) {
        let Some(rules) = self.next.take().filter(|_| is_installed) else {
            return;
        };
        if self
            .active
            .as_ref()
            .is_some_and(|it| rules.trusts_less_than(it))
        {
            self.table.clear();
            self.replay(&rules, now, false);
        }
        self.active = Some(rules);
    }

    /// Takes an answer. `receiver` is the zone whose socket has got it, if it came in a packet.
    pub(super) fn take(
        &mut self,
        answer: &Answer,
        origin: Origin,
        receiver: Option<u32>,
        now: SystemTime,
    ) {
        let addresses = answer.addresses.iter().copied();
        let addresses = addresses.filter(|it| required_prefix(Address::of(*it)).is_some());
        let (mut audience, mut result) = (receiver, "unmatched");
        let mut is_trusted = false;
        for rules in self.active.iter().chain(&self.next) {
            is_trusted = self
                .resolvers
                .trusts(&rules.resolvers, rules.as_listed(origin), now);
            // A cache such as nscd passes the machine's answers on to any zone, without a packet.
            let is_for_all = |zone: &u32| {
                is_trusted
                    && matches!(
                        origin,
                        Origin::Server {
                            contained: false,
                            ..
                        }
                    )
                    && (*zone == ScId::DEFAULT.0 || rules.is_resolver(*zone))
            };
            audience = receiver.filter(|zone| !is_for_all(zone));
            for (zone, pattern) in rules.opened(&answer.name, audience, origin) {
                result = if is_trusted { "matched" } else { "untrusted" };
                for address in addresses.clone().filter(|_| is_trusted) {
                    let new = Match { pattern, seen: now };
                    let evicted = self.table.add(zone, Address::of(address), new);
                    self.metrics.evicted.inc_by(evicted);
                }
            }
        }
        self.metrics.count_answer(result);
        if result == "untrusted"
            && !self
                .warned
                .is_some_and(|at| is_within(now, at, WARNING_PAUSE))
        {
            self.warned = Some(now);
            tracing::warn!(
                name = answer.name, resolver = ?origin,
                "an answer for an allowed name does not count; if this resolver is trusted, add it to `resolvers` in the policy"
            );
        }
        self.has_news = true;
        let name: Arc<str> = answer.name.as_str().into();
        for address in addresses {
            let mut names = self.seen.remove(&(audience, address)).unwrap_or_default();
            names.retain(|it| it.name != name || it.is_trusted && !is_trusted);
            let at = names.partition_point(|it| it.is_trusted && !is_trusted);
            let name = name.clone();
            names.reserve_exact(1);
            names.insert(
                at,
                Seen {
                    name,
                    origin,
                    is_trusted,
                    seen: now,
                },
            );
            names.truncate(MAX_HOST_NAMES);
            self.seen.insert((audience, address), names);
        }
    }

    /// Gives an account what the answers for all zones have opened at an address. They are stored once, for its class, so
    /// that the table does not grow with the range of uids.
    pub(super) fn inherit(&mut self, zone: u32, address: IpAddr) {
        let address = Address::of(address);
        let classes = self.rules().map(|it| it.class_of(zone));
        let shared = classes.filter(|class| *class != zone);
        let matches = shared.flat_map(|class| self.table.matches(class, address));
        for it in Vec::from_iter(matches.copied()) {
            let evicted = self.table.add(zone, address, it);
            self.metrics.evicted.inc_by(evicted);
        }
    }

    /// The remembered names, for the manager's next run.
    pub(super) fn export(&mut self) -> serde_json::Result<Vec<u8>> {
        self.has_news = false;
        let all = self.seen.iter().map(|(key, names)| {
            let names = names
                .iter()
                .map(|it| (&*it.name, it.origin, it.is_trusted, it.seen));
            (key, Vec::from_iter(names))
        });
        serde_json::to_vec(&Vec::from_iter(all))
    }

    /// Takes what [`Self::export`] has given, before the first policy.
    pub(super) fn import(&mut self, bytes: &[u8]) -> serde_json::Result<()> {
        for (key, names) in serde_json::from_slice::<Vec<(_, Vec<_>)>>(bytes)? {
            let seen = |(name, origin, is_trusted, seen): (&str, _, _, _)| Seen {
                name: name.into(),
                origin,
                is_trusted,
                seen,
            };
            self.seen.insert(key, names.into_iter().map(seen).collect());
        }
        Ok(())
    }

    /// Whether an answer for this name to this zone could open an address.
    pub(super) fn is_wanted(&self, name: &str, receiver: u32) -> bool {
        self.rules().any(|rules| {
            let is_for_all = receiver == ScId::DEFAULT.0 || rules.is_resolver(receiver);
            let zone = (!is_for_all).then_some(receiver);
            !rules.matching(name, zone).is_empty()
        })
    }

    fn seen_by(&self, zone: u32, address: IpAddr) -> impl Iterator<Item = &Seen> {
        let all = [Some(zone), None].map(|it| self.seen.get(&(it, address)));
        all.into_iter().flatten().flatten()
    }

    /// The names for which a zone, or else the machine, has got an address from a trusted resolver. The newest comes first.
    pub(super) fn names(&self, zone: u32, address: IpAddr) -> Vec<String> {
        let of = |audience| {
            let names = self.seen.get(&(audience, address)).into_iter().flatten();
            Vec::from_iter(
                names
                    .filter(|it| it.is_trusted)
                    .map(|it| it.name.to_string()),
            )
        };
        Some(of(Some(zone)))
            .filter(|it| !it.is_empty())
            .unwrap_or_else(|| of(None))
    }

    /// The names whose lookup may show that a zone can reach an address: those that it once had, and the exact ones.
    pub(super) fn candidates(
        &mut self,
        zone: u32,
        address: IpAddr,
        now: SystemTime,
    ) -> Vec<String> {
        let newest = self.next.as_ref().or(self.active.as_ref());
        let Some(rules) = newest.filter(|it| self.resolvers.trusts(&it.resolvers, OWN_LOOKUP, now))
        else {
            return Vec::new();
        };
        let mut former = BTreeSet::from_iter(self.seen_by(zone, address).map(|it| &*it.name));
        former.retain(|name| !rules.matching(name, Some(zone)).is_empty());
        let exact = rules.exact_names(zone).filter(|it| !former.contains(it));
        let names = former.iter().copied().chain(exact);
        names.take(MAX_LOOKUPS).map(str::to_owned).collect()
    }
}
