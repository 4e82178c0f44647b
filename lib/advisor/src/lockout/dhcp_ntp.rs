// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks whether a policy would cut off DHCP, DHCPv6 or NTP. Nobody notices that at once: a node loses its address only
//! when its lease expires, and its clock drifts slowly.
//!
//! The DHCP and NTP servers are assumed to be outside the cluster. As with fail-safe ports, a policy that allows only
//! some server addresses does not count as cutting the protocol off.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use dsi_api::v1;
use dsi_engine::{Phase, ScId, SnId, SystemPermission, instance::Instance};
use dsp_schema::analysis::{Compiled, End, Finding, Operation, Question, Set, When, node_classes};

use super::Warning;
use crate::{
    policy::NamedPolicy,
    system_units::{DHCP_CLIENTS, NTP_CLIENTS},
    time::now,
};

type Network = Option<(IpAddr, u8)>;

const IPV4: Network = Some((IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0));
const IPV6: Network = Some((IpAddr::V6(Ipv6Addr::UNSPECIFIED), 0));
const BROADCAST: Network = Some((IpAddr::V4(Ipv4Addr::BROADCAST), 32));
/// All_DHCP_Relay_Agents_and_Servers of RFC 8415.
const DHCPV6_SERVERS: Network = Some((IpAddr::V6(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 1, 2)), 128));
/// The maximum number of nodes that a warning names.
const SHOWN: usize = 5;

/// A UDP protocol that keeps a node working.
struct Protocol {
    code: &'static str,
    name: &'static str,
    /// The systemd units of the protocol's clients.
    clients: &'static [&'static str],
    server_port: u16,
    /// The datagrams that a client of the protocol must be able to send: the operation and the destination network.
    requests: &'static [(Operation, Network)],
    /// The port on which a client receives, and from where. DHCP clients do not receive on the socket that they send
    /// from, so answers need a rule of their own. `None` if answers are ordinary replies.
    answers: Option<(u16, Network)>,
}

const PROTOCOLS: [Protocol; 3] = [
    Protocol {
        code: "cuts-off-dhcp",
        name: "DHCP renewal",
        clients: &DHCP_CLIENTS,
        server_port: 67,
        requests: &[
            (Operation::Datagram, IPV4),
            (Operation::Multicast, BROADCAST),
        ],
        answers: Some((68, IPV4)),
    },
    Protocol {
        code: "cuts-off-dhcpv6",
        name: "DHCPv6 renewal",
        clients: &DHCP_CLIENTS,
        server_port: 547,
        requests: &[(Operation::Multicast, DHCPV6_SERVERS)],
        answers: Some((546, IPV6)),
    },
    Protocol {
        code: "cuts-off-ntp",
        name: "NTP",
        clients: &NTP_CLIENTS,
        server_port: 123,
        requests: &[(Operation::Datagram, None)],
        answers: None,
    },
];

/// The nodes on which some datagram between a zone and `outside` passes, now and in the usual phase.
fn allowed(policy: &Compiled, deed: Operation, source: End, target: End) -> Set {
    let question = Question::Permission {
        deed,
        receive: false,
        source,
        target,
    };
    let when = When {
        phase: Some(Phase::Execution),
        time: Some(now()),
        ..When::default()
    };
    let cases = policy.answer_at(&question, &when).cases;
    let passes = |it: &Finding| it.is_allowed() || policy.is_relaxed(&question, it);
    let cases = cases.iter().filter(|case| case.findings.iter().all(passes));
    cases.fold(Set::default(), |nodes, case| match source.scid {
        ScId::OUTSIDE => nodes.union(case.space.target_nodes()),
        _ => nodes.union(case.space.source_nodes()),
    })
}

fn every_node() -> Set {
    Set::range(1, u128::from(SnId::MAX))
}

impl Protocol {
    /// The zones whose workloads select a unit of the protocol's clients, each with the nodes on which they do; `default`
    /// where there are none.
    fn zones(&self, policy: &Compiled) -> BTreeMap<ScId, Set> {
        let mut found: BTreeMap<ScId, Set> = BTreeMap::new();
        for (node, nodes) in node_classes(&[policy]) {
            let zone = |unit: &&str| {
                let cgroup = format!("/system.slice/{unit}");
                let who = Instance {
                    cgroup: cgroup.as_bytes(),
                    user: 0,
                };
                Some(
                    policy
                        .policy()
                        .on(node)
                        .workload(&who, &[], |_| false)?
                        .zone,
                )
            };
            let zones = Vec::from_iter(self.clients.iter().filter_map(zone));
            let default = zones.is_empty().then_some(ScId::DEFAULT);
            for zone in zones.into_iter().chain(default) {
                let all = found.entry(zone).or_default();
                *all = all.union(&nodes);
            }
        }
        found
    }

    /// The nodes on which the protocol works for a client in a zone.
    fn works_on(&self, policy: &Compiled, zone: ScId) -> Set {
        let mut nodes = every_node();
        if !policy.policy().meta().enforcing() {
            return nodes;
        }
        let server = |network| End {
            network,
            ports: Some((self.server_port, self.server_port)),
            ..End::of(ScId::OUTSIDE, SnId::NONE)
        };
        let client = End::of(zone, SnId::NONE);
        for (deed, network) in self.requests {
            nodes = nodes.intersection(&allowed(policy, *deed, client, server(*network)));
        }
        let answered = match self.answers {
            None => allowed(policy, Operation::Reply, server(None), client),
            Some((port, network)) => {
                let ports = Some((port, port));
                allowed(
                    policy,
                    Operation::Datagram,
                    server(network),
                    End { ports, ..client },
                )
            }
        };
        nodes.intersection(&answered)
    }

    /// The rules that allow the protocol, in the form (short or long) that the policy is written in.
    fn rules(&self, policy: &Compiled, zone: &str) -> String {
        let rule = |from: &str, to: &str, port: u16, grant: &str| match policy
            .model()
            .uses_short_form()
        {
            true => format!("<allow from=\"{from}\" to=\"{to}\" udp=\"{port}\"/>"),
            false => format!(
                "<network_permission><source_ScID>{from}</source_ScID><target_ScID>{to}</target_ScID><port>{port}</port>\
                 <grant>{grant}</grant></network_permission>"
            ),
        };
        match self.answers {
            None => rule(zone, "outside", self.server_port, "send receive"),
            Some((port, _)) => {
                rule(zone, "outside", self.server_port, "send multicast")
                    + &rule("outside", zone, port, "send multicast")
            }
        }
    }
}

/// A warning for each protocol that works on some node under the policy in force, and would not under the new one.
/// Without a policy in force everything works.
pub fn warnings(
    new: &NamedPolicy,
    in_force: Option<&NamedPolicy>,
    nodes: &[v1::Node],
) -> Vec<Warning> {
    let mut warnings = Vec::new();
    for protocol in &PROTOCOLS {
        let before = in_force.map_or_else(every_node, |NamedPolicy { policy, .. }| {
            let zones = protocol.zones(policy).into_iter();
            zones.fold(Set::default(), |all, (zone, nodes)| {
                all.union(&protocol.works_on(policy, zone).intersection(&nodes))
            })
        });
        for (zone, hosts) in protocol.zones(&new.policy) {
            let lost = before
                .minus(&protocol.works_on(&new.policy, zone))
                .intersection(&hosts);
            let Some(place) = in_words(&lost, nodes) else {
                continue;
            };
            let zone = new.policy.names().spell_context(zone.0);
            warnings.push(Warning {
                code: protocol.code,
                message: format!(
                    "{} would cut off {} for zone {zone} on {place}",
                    new.name, protocol.name
                ),
                help: format!(
                    "if the nodes use it, allow it, and narrow any rule that denies it: {}",
                    protocol.rules(&new.policy, &zone)
                ),
            });
        }
    }
    warnings.extend(clock(new));
    warnings
}

/// A warning for each zone of an NTP client that may not set the clock.
fn clock(new: &NamedPolicy) -> impl Iterator<Item = Warning> {
    let [.., ntp] = &PROTOCOLS;
    let policy = &new.policy;
    let is_denied = |zone: &ScId| {
        let question = Question::Permission {
            deed: Operation::System(SystemPermission::SetTime),
            receive: false,
            source: End::of(*zone, SnId::NONE),
            target: End::of(ScId::KERNEL, SnId::NONE),
        };
        let cases = policy.answer(&question).cases;
        policy.policy().meta().enforcing() && !cases.iter().any(|case| case.is_allowed())
    };
    let zones: Vec<ScId> = ntp.zones(policy).into_keys().filter(is_denied).collect();
    zones.into_iter().map(|zone| {
        let zone = policy.names().spell_context(zone.0);
        Warning {
            code: "cuts-off-clock",
            message: format!("{} would not let zone {zone} set the clock", new.name),
            help: format!(
                "if its NTP client should set the clock, add <allow from=\"{zone}\" kernel=\"set_time\"/>"
            ),
        }
    })
}

/// Describes which of the cluster's nodes are in a set; `None` if there are none.
fn in_words(set: &Set, nodes: &[v1::Node]) -> Option<String> {
    if *set == every_node() {
        return Some("every node".to_owned());
    }
    let members = nodes.iter().filter(|node| set.contains(node.snid.into()));
    let names: Vec<&str> = members.map(|node| node.name.as_str()).collect();
    match names.len() {
        0 => None,
        1..=SHOWN => Some(names.join(", ")),
        len => Some(format!(
            "{} and {} more nodes",
            names[..SHOWN].join(", "),
            len - SHOWN
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [&str; 3] = ["cuts-off-dhcp", "cuts-off-dhcpv6", "cuts-off-ntp"];
    const CHRONY: &str = r#"<zone name="time" ScID="10"><workload unit="chrony.service"/></zone>
        <rules><system_permission><source_ScID>time</source_ScID><grant>set_time</grant></system_permission></rules>"#;

    fn asked(mode: &str, body: &str) -> NamedPolicy {
        let text = format!(r#"<DSP xmlns="urn:dsi:dsp:1" mode="{mode}">{body}</DSP>"#);
        let document = dsp_schema::Policy::parse("new.xml", text.as_bytes()).unwrap();
        NamedPolicy::of("new.xml", Vec::new(), document).unwrap()
    }

    fn codes(body: &str, in_force: Option<&NamedPolicy>) -> Vec<&'static str> {
        let found = warnings(&asked("enforcing", body), in_force, &[]);
        found.iter().map(|warning| warning.code).collect()
    }

    #[test]
    fn the_proposed_rules_fix_the_policy_in_either_form() {
        for (before, after) in [("<rules>", "</rules>"), (CHRONY, "")] {
            let body = format!("{before}{after}");
            assert_eq!(codes(&body, None), ALL);
            let found = warnings(&asked("enforcing", &body), None, &[]);
            let rules = found
                .iter()
                .map(|it| &it.help[it.help.find('<').unwrap()..]);
            let fixed = format!("{before}{}{after}", rules.collect::<String>());
            assert_eq!(codes(&fixed, None), [""; 0], "{fixed}");
        }
    }

    #[test]
    fn dhcp_needs_a_rule_for_its_answers_and_ntp_one_for_its_zone() {
        let out = r#"<allow from="default" to="outside"/>"#;
        assert_eq!(codes(out, None), ALL[..2]);
        let both = format!(r#"{out}<allow from="outside" to="default" udp="68 546"/>"#);
        assert_eq!(codes(&both, None), [""; 0]);
        assert_eq!(codes(&format!("{both}{CHRONY}"), None), ALL[2..]);
        let one_server = r#"<allow from="time" to="192.0.2.123" udp="123"/>"#;
        let whole = format!("{both}{CHRONY}{one_server}");
        assert_eq!(codes(&whole, None), [""; 0]);
        assert_eq!(
            codes(&whole.replace("set_time", "bpf"), None),
            ["cuts-off-clock"]
        );
    }

    #[test]
    fn only_what_works_now_can_be_cut_off() {
        let closed = "<rules/>";
        assert_eq!(codes(closed, Some(&asked("permissive", closed))), ALL);
        assert_eq!(codes(closed, Some(&asked("enforcing", closed))), [""; 0]);
        assert!(warnings(&asked("permissive", closed), None, &[]).is_empty());
    }
}
