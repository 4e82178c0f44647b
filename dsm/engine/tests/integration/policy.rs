// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows that images decide as their rules say: against a naive oracle that walks over all rules, that adding a grant
//! never removes a permit, and that no bytes make validation or a look-up panic.

use dsi_engine::condition::CONDITIONAL;
use dsi_engine::image::{
    header, port_mask, ConditionEntry, HostingEntry, Image, ImageError, NetworkEntry, OutsideEntry,
    ProcessEntry, SocketEntry, SocketLabelEntry, SystemEntry, TransitionEntry,
};
use dsi_engine::instance::ANY_USER;
use dsi_engine::outside::{Address, IPV4_PREFIX};
use dsi_engine::permission::Tuple;
use dsi_engine::{
    Condition, Decision, Instance, Moment, NetworkPermission, Peer, Phase, Policy, PolicyMeta,
    ProcessPermission, Reason, Remote, ScId, SnId, SocketPermission, SystemPermission,
};
use dsp_schema::compile::image::{Draft, Named};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::net::IpAddr;

// Few ids, so that rules and questions meet.
fn scid() -> impl Strategy<Value = ScId> {
    (2_u32..6).prop_map(ScId)
}

fn end() -> impl Strategy<Value = ScId> {
    prop_oneof![4 => scid(), 1 => Just(ScId::OUTSIDE)]
}

fn any_node() -> impl Strategy<Value = SnId> {
    (0_u16..3).prop_map(SnId::from_u16)
}

fn asked_scid() -> impl Strategy<Value = ScId> {
    prop_oneof![1 => (0_u32..2).prop_map(ScId), 8 => end()]
}

fn masks(known: u16) -> impl Strategy<Value = (u16, u16)> {
    (any::<u16>(), any::<u16>(), any::<bool>())
        .prop_map(move |(allow, deny, denies)| {
            (allow & known, if denies { deny & known } else { 0 })
        })
        .prop_filter("says nothing", |(allow, deny)| allow | deny != 0)
}

/// Few addresses, near to each other, of both families.
fn address() -> impl Strategy<Value = IpAddr> {
    prop::sample::select(vec![
        "192.0.2.1",
        "192.0.2.2",
        "192.0.3.1",
        "255.255.255.255",
        "0.0.0.1",
        "::1",
        "2001:db8::1",
        "2001:db8::2",
        "2001:db8:0:1::1",
        "ffff:ffff::1",
    ])
    .prop_map(|text| text.parse().unwrap())
}

/// Where a peer outside is: its address, its port, and the zone's.
#[derive(Clone, Copy, Debug)]
struct There(IpAddr, u16, u16);

impl There {
    fn remote(self) -> Remote {
        Remote {
            address: Address::of(self.0),
            port: self.1,
            own_port: self.2,
        }
    }
}

fn there() -> impl Strategy<Value = There> {
    (address(), 1_u16..9, 1_u16..9).prop_map(|(address, port, own)| There(address, port, own))
}

fn outside() -> impl Strategy<Value = OutsideEntry> {
    let bits = prop::sample::select(vec![0_u8, 1, 8, 23, 24, 32, 48, 63, 64, 65, 127, 128]);
    (
        any::<bool>(),
        scid(),
        any_node(),
        (address(), bits),
        (1_u16..9, 0_u16..4),
        masks(NetworkPermission::MASK),
    )
        .prop_map(
            |(out, zone, node, (address, bits), (first, more), (allow, deny))| {
                let prefix = match address {
                    IpAddr::V4(_) => IPV4_PREFIX + bits.min(32),
                    IpAddr::V6(_) => bits,
                };
                let (source, target) = if out {
                    (zone, ScId::OUTSIDE)
                } else {
                    (ScId::OUTSIDE, zone)
                };
                OutsideEntry {
                    source,
                    target,
                    node,
                    allow,
                    deny,
                    prefix,
                    reserved: 0,
                    address: Address::of(address).first(prefix),
                    first,
                    last: first + more,
                    rule: 0,
                }
            },
        )
}

fn condition() -> impl Strategy<Value = Condition> {
    let until = prop_oneof![Just(Condition::FOREVER), 1_u64..4];
    let phases = prop_oneof![Just(Condition::ANY_PHASE), 1_u8..=Condition::ANY_PHASE];
    let limited = (any::<bool>(), phases, until).prop_map(|(staged, phases, until)| Condition {
        staged,
        phases,
        until,
    });
    prop_oneof![1 => Just(Condition::NONE), 1 => limited]
}

fn moment() -> impl Strategy<Value = Moment> {
    (prop::sample::select(Phase::ALL.to_vec()), 0_u64..5)
        .prop_map(|(phase, time)| Moment { phase, time })
}

/// Transitions with conditions.
fn instances() -> impl Strategy<Value = Vec<Named>> {
    let names = ["", "/a.slice", "db@north.service", "db@*.service", "/a"];
    let key = (
        scid(),
        scid(),
        prop::sample::select(names.to_vec()),
        0_u32..3,
    );
    proptest::collection::btree_map(key, scid(), 0..6).prop_map(|entries| {
        let entries = entries.into_iter();
        let named = entries.map(|((parent, binary, name, user), new)| Named {
            parent,
            binary,
            new,
            user: if user == 0 && !name.is_empty() {
                ANY_USER
            } else {
                user + 6
            },
            name: name.to_owned(),
            rule: 0,
        });
        named.collect()
    })
}

/// Contents of which some rules of permissions have conditions, and some transitions.
fn contents() -> impl Strategy<Value = Draft<'static>> {
    let conditions = proptest::collection::vec(condition(), 0..60);
    let some = prop_oneof![Just(Vec::new()), instances()];
    (plain(), conditions, some).prop_map(|(mut contents, conditions, instances)| {
        for instance in instances {
            contents.rules += 1;
            let rule = contents.rules;
            contents.instances.push(Named { rule, ..instance });
        }
        let mut limited = |rule: &mut u32| {
            let condition = conditions.get(*rule as usize).copied().unwrap_or_default();
            if !condition.is_none() {
                let entry = ConditionEntry::of(*rule, &condition);
                contents.conditions.push(entry);
                *rule |= CONDITIONAL;
            }
        };
        contents
            .sockets
            .iter_mut()
            .for_each(|e| limited(&mut e.rule));
        contents
            .networks
            .iter_mut()
            .for_each(|e| limited(&mut e.rule));
        contents
            .processes
            .iter_mut()
            .for_each(|e| limited(&mut e.rule));
        contents
            .systems
            .iter_mut()
            .for_each(|e| limited(&mut e.rule));
        contents
            .outsides
            .iter_mut()
            .for_each(|e| limited(&mut e.rule));
        contents
    })
}

fn plain() -> impl Strategy<Value = Draft<'static>> {
    let sockets = proptest::collection::vec(
        (scid(), any_node(), scid(), masks(SocketPermission::MASK)),
        0..12,
    );
    let networks = proptest::collection::vec(
        (
            end(),
            any_node(),
            end(),
            any_node(),
            masks(NetworkPermission::MASK),
        ),
        0..12,
    );
    let transitions = proptest::collection::btree_map((scid(), scid()), scid(), 0..6);
    let hostings = proptest::collection::btree_set((any_node(), scid()), 0..6);
    let labels = proptest::collection::btree_map(
        (prop_oneof![Just(6_u8), Just(17)], 0_u8..=16, any::<u16>()),
        scid(),
        0..8,
    );
    let processes = proptest::collection::vec(
        (scid(), any_node(), scid(), masks(ProcessPermission::MASK)),
        0..8,
    );
    let systems =
        proptest::collection::vec((scid(), any_node(), masks(SystemPermission::MASK)), 0..8);
    let outsides = proptest::collection::vec(outside(), 0..12);
    let others = (
        processes,
        systems,
        any::<bool>(),
        any::<bool>(),
        outsides,
        any::<bool>(),
    );
    (
        any::<bool>(),
        any::<bool>(),
        others,
        sockets,
        networks,
        transitions,
        hostings,
        labels,
    )
        .prop_map(
            |(
                enforcing,
                default_allow,
                others,
                sockets,
                networks,
                transitions,
                hostings,
                labels,
            )| {
                let mut rule = 0;
                let mut next = || {
                    rule += 1;
                    rule
                };
                let mut contents = Draft {
                    version: 1,
                    enforcing,
                    default_allow,
                    reject: others.2,
                    unload: others.3,
                    every_packet: others.5,
                    ..Draft::default()
                };
                for (subject, node, target, (allow, deny)) in others.0 {
                    contents.processes.push(ProcessEntry {
                        subject,
                        target,
                        node,
                        allow,
                        deny,
                        reserved: 0,
                        rule: next(),
                    });
                }
                for (subject, node, (allow, deny)) in others.1 {
                    contents.systems.push(SystemEntry {
                        subject,
                        node,
                        allow,
                        deny,
                        page: 0,
                        rule: next(),
                    });
                }
                for (subject, node, target, (allow, deny)) in sockets {
                    contents.sockets.push(SocketEntry {
                        subject,
                        target,
                        node,
                        allow,
                        deny,
                        reserved: 0,
                        rule: next(),
                    });
                }
                for (source, source_node, target, target_node, (allow, deny)) in networks {
                    let nodeless = |scid, node| {
                        if scid == ScId::OUTSIDE {
                            SnId::NONE
                        } else {
                            node
                        }
                    };
                    contents.networks.push(NetworkEntry {
                        source,
                        target,
                        source_node: nodeless(source, source_node),
                        target_node: nodeless(target, target_node),
                        allow,
                        deny,
                        rule: next(),
                    });
                }
                for entry in others.4 {
                    contents.outsides.push(OutsideEntry {
                        rule: next(),
                        ..entry
                    });
                }
                for ((parent, binary), new) in transitions {
                    contents.transitions.push(TransitionEntry {
                        parent,
                        binary,
                        new,
                        rule: next(),
                    });
                }
                let mut hosted = BTreeMap::new();
                for (node, scid) in hostings {
                    let rule = next();
                    hosted.entry((SnId::NONE, scid)).or_insert(rule);
                    hosted.entry((node, scid)).or_insert(rule);
                }
                contents.hostings = hosted
                    .into_iter()
                    .map(|((node, scid), rule)| HostingEntry {
                        scid,
                        node,
                        reserved: 0,
                        rule,
                    })
                    .collect();
                let mut prefixes = BTreeMap::new();
                for ((protocol, prefix, port), scid) in labels {
                    prefixes.insert((protocol, prefix, port & port_mask(prefix)), scid);
                }
                for ((protocol, prefix, port), scid) in prefixes {
                    contents.labels.push(SocketLabelEntry {
                        protocol,
                        prefix,
                        port,
                        scid,
                        rule: next(),
                    });
                }
                contents.rules = rule;
                contents
            },
        )
}

/// What a look-up may not know: all rules, asked one by one, at a moment.
struct Oracle<'c>(&'c Draft<'static>, Moment);

/// What a rule says: its number, what it grants, what it denies.
type Said = (u32, u16, u16);

/// Whether an address is of the family of a rule's network, and begins with the same digits.
fn is_inside(address: IpAddr, rule: &OutsideEntry) -> bool {
    let digits = |address: Address| format!("{:064b}{:064b}", address.0, address.1);
    let (network, length) = (digits(rule.address), usize::from(rule.prefix));
    let is_ipv4 = length >= 96 && network[..96] == digits(Address(0, 0xFFFF << 32))[..96];
    is_ipv4 == address.is_ipv4() && network[..length] == digits(Address::of(address))[..length]
}

impl Oracle<'_> {
    fn condition(&self, rule: u32) -> Condition {
        let mut conditions = self.0.conditions.iter();
        conditions
            .find(|entry| rule == entry.rule | CONDITIONAL)
            .map_or(Condition::NONE, ConditionEntry::condition)
    }

    /// Deny before grant before default, of the rules that hold now. `meant`: as if staged denies were enforced, and staged
    /// grants not there.
    fn weigh(&self, said: &[Said], bit: u16, implied: bool, meant: bool) -> Reason {
        let (mut allowed, mut denied) = (implied || self.0.default_allow, false);
        for (rule, allow, deny) in said {
            let Condition {
                staged,
                phases,
                until,
            } = self.condition(*rule);
            if phases & 1 << self.1.phase.number() == 0 || until <= self.1.time {
                continue;
            }
            allowed |= allow & bit != 0 && !(staged && meant);
            denied |= deny & bit != 0 && (!staged || meant);
        }
        match (denied, allowed) {
            (true, _) => Reason::DeniedByRule,
            (false, true) => Reason::None,
            (false, false) => Reason::NoPermission,
        }
    }

    fn settle(&self, said: &[Said], bit: u16, implied: bool) -> Reason {
        let [is, meant] = [false, true].map(|meant| self.weigh(said, bit, implied, meant));
        Self::compare(is, meant)
    }

    /// What is told of a decision that would be another one if all rules were enforced.
    fn compare(is: Reason, meant: Reason) -> Reason {
        match (is, meant) {
            (Reason::None, Reason::DeniedByRule) => Reason::StagedDeny,
            (Reason::None, Reason::NoPermission) => Reason::StagedGrant,
            _ => is,
        }
    }

    fn socket(
        &self,
        subject: ScId,
        node: SnId,
        target: ScId,
        permission: SocketPermission,
    ) -> Reason {
        if subject.0 < 2 {
            return Reason::None;
        }
        let named = self.0.sockets.iter().filter(|rule| {
            rule.subject == subject
                && rule.target == target
                && (rule.node.is_none() || rule.node == node)
        });
        let said: Vec<Said> = named
            .map(|rule| (rule.rule, rule.allow, rule.deny))
            .collect();
        self.settle(&said, permission.bit(), subject.0 == 2 && target.0 == 2)
    }

    /// What the rules say of a permission; as of its bit 0.
    fn network(
        &self,
        source: Peer,
        target: Peer,
        permission: NetworkPermission,
        there: There,
    ) -> Vec<Said> {
        let everywhere = self
            .0
            .networks
            .iter()
            .filter(|rule| {
                rule.source == source.scid
                    && rule.target == target.scid
                    && (rule.source_node.is_none() || rule.source_node == source.snid)
                    && (rule.target_node.is_none() || rule.target_node == target.snid)
            })
            .map(|rule| (rule.rule, rule.allow, rule.deny));
        let port = if target == Peer::OUTSIDE {
            there.1
        } else {
            there.2
        };
        let somewhere = self
            .0
            .outsides
            .iter()
            .filter(|rule| {
                let zone = if rule.source == ScId::OUTSIDE {
                    target
                } else {
                    source
                };
                (source == Peer::OUTSIDE || target == Peer::OUTSIDE)
                    && rule.source == source.scid
                    && rule.target == target.scid
                    && (rule.node.is_none() || rule.node == zone.snid)
                    && is_inside(there.0, rule)
                    && (rule.first..=rule.last).contains(&port)
            })
            .map(|rule| (rule.rule, rule.allow, rule.deny));
        let bit = permission.bit().trailing_zeros();
        everywhere
            .chain(somewhere)
            .map(|(rule, allow, deny)| (rule, allow >> bit & 1, deny >> bit & 1))
            .collect()
    }

    fn exempt(sender: Peer, receiver: Peer) -> Option<Reason> {
        match (sender.scid.0, receiver.scid.0) {
            (_, 0 | 1) => Some(Reason::None),
            (0, _) => Some(Reason::KernelLabel),
            (1, _) => Some(Reason::NoPermission),
            _ => None,
        }
    }

    fn datagram(&self, sender: Peer, receiver: Peer, there: There) -> Reason {
        Self::exempt(sender, receiver).unwrap_or_else(|| {
            let mut said = self.network(sender, receiver, NetworkPermission::Send, there);
            said.extend(self.network(receiver, sender, NetworkPermission::Receive, there));
            self.settle(&said, 1, false)
        })
    }

    fn connect(&self, initiator: Peer, listener: Peer, there: There) -> Reason {
        Self::exempt(initiator, listener).unwrap_or_else(|| {
            let said = self.network(initiator, listener, NetworkPermission::Connect, there);
            self.settle(&said, 1, false)
        })
    }

    fn multicast(&self, source: Peer, target: Peer, there: There) -> Reason {
        if source.scid.0 < 2 || target.scid.0 < 2 {
            return Reason::None;
        }
        let said = self.network(source, target, NetworkPermission::Multicast, there);
        self.settle(&said, 1, false)
    }

    fn process(
        &self,
        subject: ScId,
        node: SnId,
        target: ScId,
        permission: ProcessPermission,
    ) -> Reason {
        match (subject.0, target.0) {
            (0 | 1, _) | (_, 0) => return Reason::None,
            (2, 1) if permission != ProcessPermission::Trace => return Reason::None,
            (_, 1) => return Reason::NoPermission,
            _ => {}
        }
        let named = self.0.processes.iter().filter(|rule| {
            rule.subject == subject
                && rule.target == target
                && (rule.node.is_none() || rule.node == node)
        });
        let said: Vec<Said> = named
            .map(|rule| (rule.rule, rule.allow, rule.deny))
            .collect();
        self.settle(&said, permission.bit(), subject == target)
    }

    fn system(&self, subject: ScId, node: SnId, permission: SystemPermission) -> Reason {
        if subject.0 < 2 {
            return Reason::None;
        }
        let named =
            self.0.systems.iter().filter(|rule| {
                rule.subject == subject && (rule.node.is_none() || rule.node == node)
            });
        let said: Vec<Said> = named
            .map(|rule| (rule.rule, rule.allow, rule.deny))
            .collect();
        let of = |permission: SystemPermission, meant| {
            self.weigh(&said, permission.bit(), subject.0 == 2, meant)
        };
        // As the rules would be read if there were no other: who names the clock is heard, otherwise who administers.
        let weigh = |meant: bool| {
            let named = said.iter().any(|(rule, allow, deny)| {
                let condition = self.condition(*rule);
                let bit = SystemPermission::SetTime.bit();
                let counts = (allow & bit != 0 && !(condition.staged && meant))
                    || (deny & bit != 0 && (!condition.staged || meant));
                counts && condition.holds(&self.1)
            });
            match permission {
                SystemPermission::SetTime if !named => of(SystemPermission::SysAdmin, meant),
                permission => of(permission, meant),
            }
        };
        let staged = |allowed: bool| {
            said.iter().any(|(rule, allow, deny)| {
                let bits = if allowed { allow } else { deny };
                bits & SystemPermission::SetTime.bit() != 0 && self.condition(*rule).holds(&self.1)
            })
        };
        match Self::compare(weigh(false), weigh(true)) {
            // Without it those who administer would be asked, and whatever denies it to them.
            Reason::StagedDeny
                if permission == SystemPermission::SetTime && staged(true) && !staged(false) =>
            {
                Reason::StagedGrant
            }
            told => told,
        }
    }

    fn hosting(&self, node: SnId, scid: ScId) -> Reason {
        let mut named = self
            .0
            .hostings
            .iter()
            .filter(|rule| rule.scid == scid)
            .peekable();
        if scid.0 < 2 || named.peek().is_none() || named.any(|rule| rule.node == node) {
            Reason::None
        } else {
            Reason::NotHosted
        }
    }

    fn transition(&self, parent: ScId, binary: ScId) -> (Reason, ScId) {
        if parent.0 < 2 || binary.0 == 0 || parent == binary {
            return (Reason::None, parent);
        }
        match self
            .0
            .transitions
            .iter()
            .find(|rule| rule.parent == parent && rule.binary == binary)
        {
            Some(rule) => (Reason::None, rule.new),
            None if self.0.default_allow => (Reason::None, parent),
            None => (Reason::NoTransition, parent),
        }
    }

    fn label(&self, protocol: u8, port: u16) -> Option<ScId> {
        let covers = |rule: &&SocketLabelEntry| {
            rule.protocol == protocol && port & port_mask(rule.prefix) == rule.port
        };
        self.0
            .labels
            .iter()
            .filter(covers)
            .max_by_key(|rule| rule.prefix)
            .map(|rule| rule.scid)
    }
}

/// Reason as expected, and the rest of the decision as mode and reason demand.
fn agrees(contents: &Draft<'_>, decision: Decision, expected: Reason) -> Result<(), TestCaseError> {
    prop_assert_eq!(decision.reason, expected);
    let staged = matches!(expected, Reason::StagedDeny | Reason::StagedGrant);
    let refusal = expected != Reason::None && !staged;
    prop_assert_eq!(decision.is_refusal(), refusal);
    prop_assert_eq!(decision.permit, !refusal || !contents.enforcing);
    prop_assert_eq!(decision.audit, refusal || staged);
    prop_assert!(decision.rule <= contents.rules);
    // A denial by a rule names the rule, and so does what a staged one decides.
    prop_assert!(!(staged || expected == Reason::DeniedByRule) || decision.rule != 0);
    Ok(())
}

/// Every question about the few ids that rules are about.
fn ask_all(policy: &Policy<'_>, mut answer: impl FnMut(Decision)) {
    let scids = [0, 1, 2, 3, 4, 5, u32::MAX].map(ScId);
    let nodes = [0, 1, 2, 3].map(SnId::from_u16);
    let mut peers = Vec::new();
    for scid in scids {
        for snid in nodes {
            peers.push(Peer { scid, snid });
        }
    }
    let there = ["192.0.2.1", "2001:db8::1"].map(|text| There(text.parse().unwrap(), 2, 3));
    for from in &peers {
        for to in &peers {
            for there in there.map(There::remote) {
                answer(policy.network_datagram(*from, *to, &there));
                answer(policy.network_connect(*from, *to, &there));
                answer(policy.network_multicast(*from, *to, &there));
            }
        }
        answer(policy.hosting(from.snid, from.scid));
        for target in scids {
            for permission in SocketPermission::ALL {
                answer(policy.socket(from.scid, from.snid, target, *permission));
            }
            for permission in ProcessPermission::ALL {
                answer(policy.process(from.scid, from.snid, target, *permission));
            }
        }
        for permission in SystemPermission::ALL {
            answer(policy.system(from.scid, from.snid, *permission));
        }
    }
    for parent in scids {
        for binary in scids {
            answer(policy.transition(parent, binary).decision);
            let who = Instance {
                cgroup: b"/a.slice/db@north.service/sub",
                user: 7,
            };
            answer(policy.transition_of(&who, parent, binary).decision);
        }
    }
    for port in [0, 1, 255, 256, 8800, u16::MAX] {
        let _ = policy.socket_label(6, port);
        let _ = policy.socket_label(17, port);
    }
}

proptest! {
    #[test]
    fn decisions_agree_with_the_oracle(
        contents in contents(),
        from in (asked_scid(), any_node()),
        to in (asked_scid(), any_node()),
        there in there(),
        port: u16,
        moment in moment(),
    ) {
        let bytes = contents.write().unwrap();
        let image = Image::validate(&bytes).unwrap();
        let policy = image.policy().at(moment);
        let oracle = Oracle(&contents, moment);
        let ends = contents.conditions.iter().map(|entry| entry.until);
        let next = ends.filter(|until| *until > moment.time && *until != Condition::FOREVER).min();
        prop_assert_eq!(policy.next_end(moment.time), next);
        let peer = |(scid, snid)| if scid == ScId::OUTSIDE { Peer::OUTSIDE } else { Peer { scid, snid } };
        let (from, to, remote) = (peer(from), peer(to), there.remote());
        agrees(&contents, policy.network_datagram(from, to, &remote), oracle.datagram(from, to, there))?;
        agrees(&contents, policy.network_connect(from, to, &remote), oracle.connect(from, to, there))?;
        agrees(&contents, policy.hosting(from.snid, from.scid), oracle.hosting(from.snid, from.scid))?;
        for permission in SocketPermission::ALL {
            agrees(
                &contents,
                policy.socket(from.scid, from.snid, to.scid, *permission),
                oracle.socket(from.scid, from.snid, to.scid, *permission),
            )?;
        }
        agrees(&contents, policy.network_multicast(from, to, &remote), oracle.multicast(from, to, there))?;
        for permission in ProcessPermission::ALL {
            agrees(
                &contents,
                policy.process(from.scid, from.snid, to.scid, *permission),
                oracle.process(from.scid, from.snid, to.scid, *permission),
            )?;
        }
        for permission in SystemPermission::ALL {
            agrees(
                &contents,
                policy.system(from.scid, from.snid, *permission),
                oracle.system(from.scid, from.snid, *permission),
            )?;
        }
        prop_assert_eq!(policy.meta().reject(), contents.reject);
        prop_assert_eq!(policy.meta().every_packet(), contents.every_packet);
        prop_assert_eq!(policy.meta().unload(), contents.unload || !contents.enforcing);
        let transition = policy.transition(from.scid, to.scid);
        let (reason, scid) = oracle.transition(from.scid, to.scid);
        agrees(&contents, transition.decision, reason)?;
        prop_assert_eq!(transition.scid, scid);
        for protocol in [6, 17] {
            prop_assert_eq!(policy.socket_label(protocol, port).map(|(scid, _)| scid), oracle.label(protocol, port));
        }
    }

    #[test]
    fn adding_a_grant_never_removes_a_permit(
        contents in contents(),
        tuple in (end(), end()),
        socket in (scid(), any_node(), scid()),
        outside in outside(),
        bits: u16,
    ) {
        let before = contents.write().unwrap();
        let mut more = contents.clone();
        more.rules += 5;
        more.outsides.push(OutsideEntry {
            allow: (bits & NetworkPermission::MASK).max(1),
            deny: 0,
            rule: more.rules - 4,
            ..outside
        });
        more.networks.push(NetworkEntry {
            source: tuple.0,
            target: tuple.1,
            source_node: SnId::NONE,
            target_node: SnId::NONE,
            allow: (bits & NetworkPermission::MASK).max(1),
            deny: 0,
            rule: more.rules,
        });
        more.sockets.push(SocketEntry {
            subject: socket.0,
            target: socket.2,
            node: socket.1,
            allow: (bits & SocketPermission::MASK).max(1),
            deny: 0,
            reserved: 0,
            rule: more.rules - 1,
        });
        more.processes.push(ProcessEntry {
            subject: socket.0,
            target: socket.2,
            node: socket.1,
            allow: (bits & ProcessPermission::MASK).max(1),
            deny: 0,
            reserved: 0,
            rule: more.rules - 2,
        });
        more.systems.push(SystemEntry {
            subject: socket.0,
            node: socket.1,
            allow: (bits & SystemPermission::MASK).max(1),
            deny: 0,
            page: 0,
            rule: more.rules - 3,
        });
        let after = more.write().unwrap();
        let mut permits = Vec::new();
        ask_all(&Image::validate(&before).unwrap().policy(), |decision| permits.push(decision.permit));
        let mut kept = permits.iter();
        let mut removed = 0;
        ask_all(&Image::validate(&after).unwrap().policy(), |decision| {
            if kept.next() == Some(&true) && !decision.permit {
                removed += 1;
            }
        });
        prop_assert_eq!(removed, 0);
    }

    #[test]
    fn the_order_of_contents_does_not_matter(contents in contents()) {
        let mut reversed = contents.clone();
        reversed.sockets.reverse();
        reversed.networks.reverse();
        reversed.outsides.reverse();
        reversed.transitions.reverse();
        reversed.hostings.reverse();
        reversed.processes.reverse();
        reversed.systems.reverse();
        reversed.labels.reverse();
        reversed.conditions.reverse();
        reversed.instances.reverse();
        prop_assert_eq!(contents.write(), reversed.write());
    }

    #[test]
    fn any_bytes_give_an_error(bytes in proptest::collection::vec(any::<u8>(), 0..512)) {
        prop_assert!(Image::validate(&bytes).is_err());
    }

    #[test]
    fn damaged_images_are_refused_or_harmless(
        contents in contents(),
        damage in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let mut bytes = contents.write().unwrap();
        let meta = Image::validate(&bytes).unwrap().meta();
        for (at, byte) in damage {
            *at.get_mut(&mut bytes) = byte;
        }
        if let Ok(image) = Image::validate(&bytes) {
            ask_all(&image.policy(), |_| {});
        }
        // A caller that pairs bytes with the meta of others gets wrong answers at worst, and soon.
        ask_all(&Policy::from_validated(&bytes, &meta), |_| {});
    }

    #[test]
    fn truncated_images_are_refused_and_refuse(contents in contents(), at: prop::sample::Index) {
        let bytes = contents.write().unwrap();
        let meta = Image::validate(&bytes).unwrap().meta();
        let short = &bytes[..at.index(bytes.len())];
        prop_assert!(Image::validate(short).is_err());
        let longer = [&bytes[..], &[0; 8]].concat();
        prop_assert!(Image::validate(&longer).is_err());
        let zone = Peer { scid: ScId(3), snid: SnId::from_u16(1) };
        let remote = There(IpAddr::from([192, 0, 2, 1]), 2, 3).remote();
        prop_assert!(!Policy::from_validated(short, &meta).network_datagram(zone, zone, &remote).permit);
    }
}

fn sound() -> Vec<u8> {
    let tuple = Tuple {
        source: ScId(10),
        source_node: SnId::NONE,
        target: ScId(10),
        target_node: SnId::NONE,
    };
    Draft {
        version: 3,
        rules: 2,
        enforcing: true,
        networks: vec![NetworkEntry {
            source: tuple.source,
            target: tuple.target,
            source_node: tuple.source_node,
            target_node: tuple.target_node,
            allow: 1,
            deny: 0,
            rule: 1,
        }],
        hostings: vec![
            HostingEntry {
                scid: ScId(10),
                node: SnId::NONE,
                reserved: 0,
                rule: 2,
            },
            HostingEntry {
                scid: ScId(10),
                node: SnId::from_u16(1),
                reserved: 0,
                rule: 2,
            },
        ],
        ..Draft::default()
    }
    .write()
    .unwrap()
}

#[test]
fn each_field_of_the_header_is_checked() {
    let meta: PolicyMeta = Image::validate(&sound()).unwrap().meta();
    assert_eq!(
        (
            meta.version(),
            meta.rules(),
            meta.enforcing(),
            meta.default_allow()
        ),
        (3, 2, true, false)
    );
    for (at, byte) in [
        (header::MAGIC, b'X'),
        (header::MAGIC + 7, 2), // the version before
        (header::MAGIC + 7, 7),
        (header::TOTAL_LEN, 1),
        (header::HEADER_LEN, 64),
        (header::VERSION, 0),
        (header::FLAGS + 1, 2),
        (header::FLAGS, 1 | 1 << 2), // a flag of rules that are not there
        (header::RULES, 1),
        (header::SECTIONS, 5),
        (header::PORT_PREFIXES, 1),
        (header::RESERVED, 1),
        (127, 1),
    ] {
        let mut bytes = sound();
        bytes[at] = byte;
        let error: ImageError = Image::validate(&bytes).expect_err("damaged");
        let told = error.to_string();
        assert!(
            told.starts_with(&format!("policy image, byte {}: expected ", error.offset)),
            "{told}"
        );
        if at != header::RULES {
            assert!(
                error.offset <= at && at < error.offset + 8,
                "damage at {at}, told: {told}"
            );
        }
    }
}

#[test]
fn conditions_and_the_bits_of_their_rules_belong_together() {
    let image = |rules: [u32; 2], conditions: &[(u32, Condition)]| {
        let entry = |rule: u32, scid: u32| TransitionEntry {
            parent: ScId(2),
            binary: ScId(scid),
            new: ScId(scid),
            rule,
        };
        let contents = Draft {
            version: 1,
            rules: 2,
            systems: vec![SystemEntry {
                subject: ScId(10),
                node: SnId::NONE,
                allow: 1,
                deny: 0,
                page: 0,
                rule: rules[0],
            }],
            transitions: vec![entry(rules[1], 10)],
            conditions: conditions
                .iter()
                .map(|(rule, condition)| ConditionEntry::of(*rule, condition))
                .collect(),
            ..Draft::default()
        };
        contents.write().unwrap()
    };
    let staged = Condition {
        staged: true,
        ..Condition::NONE
    };
    let never = Condition {
        phases: 0,
        ..Condition::NONE
    };
    let bytes = image([1 | CONDITIONAL, 2], &[(1, staged)]);
    assert_eq!(bytes[header::MAGIC + 7], 4);
    let sound = Image::validate(&bytes).unwrap();
    let node = SnId::from_u16(1);
    let decision = sound
        .policy()
        .system(ScId(10), node, SystemPermission::LoadModule);
    assert_eq!((decision.permit, decision.rule), (true, 1));
    assert_eq!(decision.reason, Reason::StagedGrant);
    assert_eq!(image([1, 2], &[])[header::MAGIC + 7], 3);
    for (what, bytes) in [
        (
            "a bit without a condition",
            image([1 | CONDITIONAL, 2], &[(2, staged)]),
        ),
        ("a bit in version 3", image([1 | CONDITIONAL, 2], &[])),
        ("a condition without its bit", image([1, 2], &[(1, staged)])),
        (
            "a condition of a transition",
            image([1, 2 | CONDITIONAL], &[(2, staged)]),
        ),
        (
            "a condition of no rule",
            image([1 | CONDITIONAL, 2], &[(1, staged), (3, staged)]),
        ),
        (
            "a condition that says nothing",
            image([1 | CONDITIONAL, 2], &[(1, Condition::NONE)]),
        ),
        (
            "a condition that never holds",
            image([1 | CONDITIONAL, 2], &[(1, never)]),
        ),
        (
            "two of a rule",
            image([1 | CONDITIONAL, 2], &[(1, staged), (1, staged)]),
        ),
    ] {
        assert!(Image::validate(&bytes).is_err(), "{what}");
    }
}

#[test]
fn of_two_questions_the_stricter_or_the_milder_answer_counts() {
    let staged = Decision {
        permit: true,
        audit: true,
        rule: 7,
        reason: Reason::StagedDeny,
    };
    let refused = Decision::refused(Reason::NoPermission, 0);
    let ranks = [Decision::PERMIT, staged, refused];
    for (a, one) in ranks.iter().enumerate() {
        for (b, other) in ranks.iter().enumerate() {
            assert_eq!(one.and(|| *other), ranks[a.max(b)]);
            assert_eq!(one.or(|| *other), ranks[a.min(b)]);
        }
    }
}

#[test]
fn a_hosting_without_its_mark_is_refused() {
    let only = |node: u16| HostingEntry {
        scid: ScId(10),
        node: SnId::from_u16(node),
        reserved: 0,
        rule: 1,
    };
    let image = |hostings| {
        Draft {
            version: 1,
            rules: 1,
            hostings,
            ..Draft::default()
        }
        .write()
        .unwrap()
    };
    assert!(Image::validate(&image(vec![only(1)])).is_err());
    assert!(Image::validate(&image(vec![only(1), only(0)])).is_ok());
    let nobody = image(vec![only(0)]);
    let decision = Image::validate(&nobody)
        .unwrap()
        .policy()
        .hosting(SnId::from_u16(1), ScId(10));
    assert_eq!(decision.reason, Reason::NotHosted);
}

#[test]
fn reserved_scids_are_refused_in_an_image() {
    for scid in [0, 1, u32::MAX] {
        let contents = Draft {
            version: 1,
            rules: 1,
            transitions: vec![TransitionEntry {
                parent: ScId(2),
                binary: ScId(10),
                new: ScId(scid),
                rule: 1,
            }],
            ..Draft::default()
        };
        assert!(
            Image::validate(&contents.write().unwrap()).is_err(),
            "transition to {scid}"
        );
    }
}

#[test]
fn a_rule_takes_at_most_24_bytes() {
    let networks = (0..10_000_u32)
        .map(|n| NetworkEntry {
            source: ScId(2 + n % 100),
            target: ScId(2 + n / 100),
            source_node: SnId::NONE,
            target_node: SnId::NONE,
            allow: 7,
            deny: 0,
            rule: n + 1,
        })
        .collect();
    let contents = Draft {
        version: 1,
        rules: 10_000,
        networks,
        ..Draft::default()
    };
    let bytes = contents.write().unwrap();
    Image::validate(&bytes).unwrap();
    assert!(bytes.len() <= 24 * 10_000 + 512, "{} bytes", bytes.len());
}
