// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The links of a generated policy, from the engine's decisions on every pair of zones. It uses nothing of `analysis::reach`.

use super::NOW;
use super::generate::SOCKETS;
use dsi_engine::files::{Access, Creator, Request, Tree, is_system};
use dsi_engine::outside::Address;
use dsi_engine::protocols::{Far, Opener, SCTP, VRRP};
use dsi_engine::{
    Condition, Decision, Heap, Interface, Moment, Peer, Phase, Policy, ProcessPermission, Reason,
    Remote, ScId, SnId, SocketPermission, SystemPermission,
};
use dsp_schema::analysis::{Compiled, FileOwner, FileQuestion};
use dsp_schema::policy::{FilePath, Hazard, Owners};
use std::collections::{BTreeMap, BTreeSet};

const NODE: SnId = SnId::from_u16(1);
const DEFAULT: ScId = ScId::DEFAULT;
const OUTSIDE: ScId = ScId::OUTSIDE;

/// The first zone affects the second. A class at both ends stands for two of its accounts.
pub type Links = BTreeSet<(ScId, ScId)>;

/// The zones and classes of a policy, with `default` and `outside`.
pub fn zones(policy: &Compiled) -> Vec<ScId> {
    let declared = policy.model().contexts.iter().map(|it| it.scid);
    declared.chain([DEFAULT, OUTSIDE]).collect()
}

pub fn links(policy: &Compiled) -> Links {
    let (zones, accounts) = (zones(policy), policy.model().accounts());
    let account = |zone: ScId, n| {
        (accounts.class_or_range_of(zone)).map_or(zone, |it| ScId(it.first_zone.0 + n))
    };
    let oracle = Oracle::new(policy);
    let pairs = zones.iter().flat_map(|a| zones.iter().map(|b| (*a, *b)));
    let linked = pairs.filter(|&(from, to)| {
        let (from, to) = (account(from, 3), account(to, 4));
        from != to && oracle.is_linked(from, to)
    });
    linked.collect()
}

/// The number of links in a shortest chain that passes through none of `closed`.
pub fn distance(links: &Links, from: ScId, to: ScId, closed: &[ScId]) -> Option<usize> {
    let (mut seen, mut last) = (vec![from, OUTSIDE], vec![from]);
    for length in 1.. {
        let next = links.iter().filter(|(from, _)| last.contains(from));
        last = next.map(|(_, to)| *to).collect();
        if last.contains(&to) {
            return Some(length);
        }
        last.retain(|zone| !seen.contains(zone) && !closed.contains(zone));
        seen.extend(&last);
        if last.is_empty() {
            break;
        }
    }
    None
}

fn peer(scid: ScId) -> Peer {
    match scid {
        OUTSIDE => Peer::OUTSIDE,
        _ => Peer { scid, snid: NODE },
    }
}

fn address(text: &str) -> Address {
    Address::of(text.parse().unwrap())
}

struct Oracle<'p> {
    policy: &'p Compiled,
    files: Tree<Heap>,
    moments: Vec<Moment>,
    /// The policy in each phase and period that the generated conditions distinguish.
    views: Vec<Policy<'p>>,
    addresses: [Address; 3],
    paths: Vec<FilePath>,
}

impl<'p> Oracle<'p> {
    fn new(policy: &'p Compiled) -> Self {
        let conditions = || policy.model().rules.iter().map(|rule| rule.condition);
        let ends = conditions().map(|it| it.until);
        let ends = ends.filter(|end| (NOW..Condition::FOREVER).contains(end));
        let times = BTreeSet::from_iter(ends.chain([NOW]));
        let has_phases = conditions().any(|it| it.phases != Condition::ANY_PHASE);
        let phases = &[Phase::Execution, Phase::Configuration][..1 + usize::from(has_phases)];
        let moments = (phases.iter())
            .flat_map(|&phase| times.iter().map(move |&time| Moment { phase, time }));
        let moments = Vec::from_iter(moments);
        let unlisted = [
            "/usr/bin",
            "/var/cache/fontconfig",
            "/var/lib",
            "/tmp",
            "/other",
        ];
        let listed = policy.model().paths().map(|(.., it)| it.path.to_string());
        let directories = listed.chain(unlisted.map(str::to_owned));
        let files = directories.filter(|it| it != "/dev/null");
        let files = BTreeSet::from_iter(files.flat_map(|it| [format!("{it}/file"), it]));
        Self {
            policy,
            files: Tree::new(&policy.policy()).unwrap(),
            views: moments.iter().map(|it| policy.policy().at(*it)).collect(),
            moments,
            addresses: ["192.0.2.1", "224.0.0.1", "224.0.0.2"].map(address),
            paths: (files.iter().flat_map(|it| FilePath::parse(it))).collect(),
        }
    }

    fn is_linked(&self, from: ScId, to: ScId) -> bool {
        let are_zones = from != OUTSIDE && to != OUTSIDE;
        let is_unchecked = |zone| zone == OUTSIDE || self.is_unchecked(zone);
        (from == DEFAULT && to != OUTSIDE)
            || self.requests(from, to)
            || (![DEFAULT, OUTSIDE].contains(&to) && self.requests(to, from))
            || self.multicasts(from, to)
            || self.sends_protocol(from, to)
            || (to != DEFAULT && is_unchecked(from) && is_unchecked(to))
            || (are_zones && (self.controls(from, to) || self.shares_files(from, to)))
            || (are_zones && to == DEFAULT && self.acts_on_machine(from))
    }

    /// Whether an access goes ahead at some time, other than by what every zone may do.
    fn ever(&self, ask: impl Fn(&Policy<'p>) -> Decision) -> bool {
        let is_explicit = |it: &Decision| it.rule != 0 || it.audit;
        let default_allow = self.policy.model().default_allow;
        (self.views.iter().map(ask)).any(|it| it.permit && (default_allow || is_explicit(&it)))
    }

    fn requests(&self, from: ScId, to: ScId) -> bool {
        let (source, target) = (peer(from), peer(to));
        let is_outside = [from, to].contains(&OUTSIDE);
        let addresses = &self.addresses[..if is_outside { 3 } else { 1 }];
        let mut remotes = addresses.iter().flat_map(|&address| {
            (0..4).map(move |port| Remote {
                address,
                port,
                own_port: port,
            })
        });
        let by_packets = |remote: Remote| {
            let associates = |view: &Policy<'_>| {
                let it = view.sctp_association(source, target, &remote);
                it.permit && (it.rule != 0 || it.audit)
            };
            self.ever(|it| it.network_datagram(source, target, &remote))
                || (remote.port != 0
                    && (self.ever(|it| it.network_connect(source, target, &remote))
                        || self.views.iter().any(associates)))
        };
        let by_socket = |path: &str| {
            [ProcessPermission::UnixConnect, ProcessPermission::UnixSend]
                .into_iter()
                .any(|deed| self.ever(|it| it.unix(from, NODE, to, deed, path.as_bytes())))
        };
        let mut sockets = SOCKETS.into_iter().chain(["/run/other"]);
        remotes.any(by_packets) || (!is_outside && sockets.any(by_socket))
    }

    fn multicasts(&self, from: ScId, to: ScId) -> bool {
        (1..4).any(|port| {
            let passes = |source, target, addresses: &[Address]| {
                addresses.iter().any(|&address| {
                    let remote = Remote {
                        address,
                        port,
                        own_port: port,
                    };
                    self.ever(|it| it.network_multicast(peer(source), peer(target), &remote))
                })
            };
            (from == OUTSIDE || passes(from, OUTSIDE, &self.addresses[1..]))
                && (to == OUTSIDE || passes(OUTSIDE, to, &self.addresses))
        })
    }

    /// Each end needs a grant, or sockets that are not checked.
    fn sends_protocol(&self, from: ScId, to: ScId) -> bool {
        let fars = match [from, to].contains(&OUTSIDE) {
            true => self.addresses.map(Far::Outside).to_vec(),
            false => vec![Far::Node],
        };
        let unmediated = SocketPermission::CreateUnmediated;
        let is_free = |zone| {
            [DEFAULT, OUTSIDE].contains(&zone)
                || self.ever(|it| it.socket(zone, NODE, zone, unmediated))
        };
        let free = [from, to].map(is_free);
        let kinds = [
            (VRRP, [Opener::Unknown; 2]),
            (SCTP, [Opener::Zone, Opener::Far]),
        ];
        let passes = |view: &Policy<'_>, far, (protocol, openers): (u8, [Opener; 2])| {
            let granted = [(from, openers[0]), (to, openers[1])].map(|(zone, opener)| {
                ![DEFAULT, OUTSIDE].contains(&zone)
                    && (view.protocol_packet(zone, NODE, protocol, far, opener)).permit
            });
            granted.contains(&true) && (granted[0] || free[0]) && (granted[1] || free[1])
        };
        (self.views.iter()).any(|view| {
            (fars.iter()).any(|far| kinds.into_iter().any(|kind| passes(view, *far, kind)))
        })
    }

    fn is_unchecked(&self, zone: ScId) -> bool {
        let unmediated = SocketPermission::CreateUnmediated;
        let is_granted = |view: &Policy<'_>| {
            let interface = view.interface(zone, NODE, Interface::Vsock);
            view.socket(zone, NODE, zone, unmediated).permit
                || (interface.permit && interface.rule != 0)
        };
        self.views.iter().any(is_granted)
    }

    fn controls(&self, from: ScId, to: ScId) -> bool {
        let enters = |binary| {
            let transition = self.policy.policy().transition(from, ScId(binary));
            transition.decision.permit && transition.scid == to
        };
        let processes = [
            ProcessPermission::Signal,
            ProcessPermission::Trace,
            ProcessPermission::UseFd,
        ];
        let mut sockets = SocketPermission::ALL.iter();
        (10..16).any(enters)
            || (processes.iter()).any(|deed| self.ever(|it| it.process(from, NODE, to, *deed)))
            || sockets.any(|deed| self.ever(|it| it.socket(from, NODE, to, *deed)))
    }

    fn acts_on_machine(&self, zone: ScId) -> bool {
        let (model, class) = (self.policy.model(), self.policy.policy().class_of(zone));
        let owners = Owners::of(model);
        let has_way_out = model.paths().any(|(rule, owner, listed)| {
            let hazard = owners.hazard(owner, &listed.path, listed.role);
            owner == class
                && NOW < rule.condition.until
                && matches!(hazard, Some(Hazard::WayOut(_)))
        });
        let programs = FilePath::parse("/usr/bin/file").unwrap();
        has_way_out
            || self.is_unchecked(zone)
            || self.may(zone, Access::Write, &programs, zone).contains(&0)
            || (SystemPermission::ALL.iter())
                .any(|deed| self.ever(|it| it.system(zone, NODE, *deed)))
    }

    /// For each moment at which a zone may use a file that `owner` has created, the rule that grants it, or 0.
    fn may(&self, zone: ScId, access: Access, path: &FilePath, owner: ScId) -> Vec<u32> {
        let user = self.files.accounts().user_of(owner);
        let file = FileQuestion {
            creator: Creator::Zone(owner),
            owner: user.map_or(FileOwner::Other, FileOwner::User),
            ..FileQuestion::new(zone, access, path.clone())
        };
        let at = self.files.locate(path.as_bytes());
        let rules = self.moments.iter().filter_map(|moment| {
            let request = Request::new(zone, access, *moment);
            let it = self.files.decide(&request, &at, &file).decision;
            let is_grant = it.reason != Reason::StagedDeny;
            it.permit.then_some(if is_grant { it.rule } else { 0 })
        });
        rules.collect()
    }

    /// Whether one zone writes what the other reads, or reads the other's data.
    fn shares_files(&self, from: ScId, to: ScId) -> bool {
        let shares = |path: &FilePath, owner| {
            let may = |zone, access| self.may(zone, access, path, owner);
            let writes = !may(from, Access::Write).is_empty() && !may(to, Access::Read).is_empty();
            let theirs = may(to, Access::Write);
            let reads = || {
                let own = may(from, Access::Read);
                let is_listed = own.iter().chain(&theirs).any(|rule| *rule != 0);
                !own.is_empty() && (is_listed || !is_system(path.as_bytes()))
            };
            writes || (!theirs.is_empty() && reads())
        };
        to != DEFAULT && (self.paths.iter()).any(|path| shares(path, from) || shares(path, to))
    }
}

/// The operator of each zone that has one.
pub fn operators(policy: &Compiled) -> BTreeMap<ScId, char> {
    let members = [("a", 'x'), ("b", 'x'), ("c", 'y'), ("u", 'u'), ("v", 'v')];
    BTreeMap::from(members.map(|(zone, operator)| (policy.names().find(zone).unwrap(), operator)))
}
