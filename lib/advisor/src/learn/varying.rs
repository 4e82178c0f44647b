// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds server ports that are chosen for each connection, such as those of FTP's data connections.
//!
//! A rule for the ports that were seen would not cover the next connection. They do not show the range either: there
//! are few of them, and the audit is rate-limited. So they get advice instead of a rule, and nothing is widened.

use std::{collections::BTreeMap, ops::RangeInclusive};

use dsi_engine::{ScId, SnId};
use dsp_schema::analysis::{Compiled, End, Operation, Question};

use super::{occurrences::Occurrences, report::LeftOut};
use crate::event::query::FIRST_EPHEMERAL;

/// The lowest port that a program without privileges can choose.
const FIRST_UNPRIVILEGED: u16 = 1024;
/// Few services have a fixed port above this one.
const FIRST_UNUSUAL: u16 = 10_000;
/// The ports that Linux chooses from by default.
const KERNEL: RangeInclusive<u16> = 32768..=60999;
/// So many scattered ports between one client and one server are not fixed ones, even if some were used twice.
const MANY: usize = 24;
/// The ports of FTP's control connection, without and with implicit TLS.
const FTP: [u16; 2] = [21, 990];
/// The maximum number of ports that the advice lists.
const LISTED: usize = 6;

/// A client and a server, without nodes, ports and the client's address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Pair {
    deed: Operation,
    client: ScId,
    server: End,
}

/// The accesses of a pair, by the server's port.
type Ports = BTreeMap<u16, Vec<Question>>;

/// The pair and the server's port of a request.
fn request(question: &Question) -> Option<(Pair, u16)> {
    let Question::Permission {
        deed: deed @ (Operation::Connection | Operation::Datagram),
        receive: false,
        source,
        target,
    } = *question
    else {
        return None;
    };
    let (port, _) = target.ports.filter(|(first, last)| first == last)?;
    let pair = Pair {
        deed,
        client: source.scid,
        server: End {
            node: SnId::NONE,
            ports: None,
            ..target
        },
    };
    Some((pair, port))
}

/// Removes the accesses to varying ports, and returns the advice for each client and server.
pub(super) fn take_out(
    wanted: &mut BTreeMap<Question, Occurrences>,
    policy: &Compiled,
) -> Vec<LeftOut> {
    let mut pairs: BTreeMap<Pair, Ports> = BTreeMap::new();
    for question in wanted.keys() {
        if let Some((pair, port)) = request(question) {
            let ports = pairs.entry(pair).or_default();
            ports.entry(port).or_default().push(*question);
        }
    }
    let mut advice = Vec::new();
    for (pair, ports) in &pairs {
        let is_single = |accesses: &[Question]| matches!(accesses, [one] if wanted.get(one).is_some_and(|it| !it.is_repeated()));
        let high = || ports.range(FIRST_UNPRIVILEGED..);
        let single: Vec<u16> = high()
            .filter(|it| is_single(it.1))
            .map(|it| *it.0)
            .collect();
        let is_ftp = single.len() >= 2 && is_ftp(ports, policy);
        let varying = varying(high().map(|it| *it.0).collect(), single, is_ftp);
        if varying.is_empty() {
            continue;
        }
        let accesses = varying.iter().filter_map(|port| ports.get(port)).flatten();
        let times = accesses
            .filter_map(|it| wanted.remove(it))
            .map(|it| it.count)
            .sum();
        advice.push(advise(pair, &varying, is_ftp, times, policy));
    }
    advice
}

/// Whether the client also uses the server's FTP port, or may use it.
fn is_ftp(ports: &Ports, policy: &Compiled) -> bool {
    let Some(&Question::Permission {
        deed: deed @ Operation::Connection,
        receive,
        source,
        target,
    }) = ports.values().flatten().next()
    else {
        return false;
    };
    FTP.into_iter().any(|port| {
        let target = End {
            ports: Some((port, port)),
            ..target
        };
        let control = Question::Permission {
            deed,
            receive,
            source,
            target,
        };
        ports.contains_key(&port) || policy.answer(&control).goes_ahead()
    })
}

/// Which of a pair's sorted, unprivileged ports vary. `single` are those that only one connection was seen to use.
fn varying(all: Vec<u16>, mut single: Vec<u16>, is_ftp: bool) -> Vec<u16> {
    // Ports that fill most of their range, such as 50051 50052 50053, are numbered by hand.
    let is_scattered = |ports: &[u16]| matches!(ports, [first, .., last] if usize::from(last - first) >= 2 * ports.len());
    if all.len() >= MANY && (is_ftp || is_scattered(&all)) {
        return all;
    }
    if is_ftp {
        return single;
    }
    single.retain(|port| *port >= FIRST_UNUSUAL);
    let has_ephemeral = single
        .last()
        .is_some_and(|it| u32::from(*it) >= FIRST_EPHEMERAL);
    match single.len() >= 3 && has_ephemeral && is_scattered(&single) {
        true => single,
        false => Vec::new(),
    }
}

fn advise(pair: &Pair, ports: &[u16], is_ftp: bool, times: u64, policy: &Compiled) -> LeftOut {
    let name = |scid: ScId| match scid {
        ScId::OUTSIDE => "outside".to_owned(),
        scid => policy.names().spell_context(scid.0),
    };
    let client = name(pair.client);
    let server = match pair.server.network {
        Some((address, _)) => address.to_string(),
        None => name(pair.server.scid),
    };
    let protocol = match pair.deed {
        Operation::Connection => "tcp",
        _ => "udp",
    };
    let (first, last) = (ports[0], ports[ports.len() - 1]);
    let seen = match ports.len() {
        ..=LISTED => Vec::from_iter(ports.iter().map(u16::to_string)).join(" "),
        count => format!("{first} to {last}, {count} of them"),
    };
    let (fix, range) = if pair.server.scid == ScId::OUTSIDE {
        ("the peer chooses them, so allow its range", "1024-65535")
    } else if is_ftp {
        (
            "give the FTP server a passive range (vsftpd: pasv_min_port and pasv_max_port), and allow that",
            "50000-50999",
        )
    } else if KERNEL.contains(&first) && KERNEL.contains(&last) {
        (
            "configure a range in the server, or allow that of net.ipv4.ip_local_port_range",
            "32768-60999",
        )
    } else {
        (
            "configure a range in the server, and allow that",
            "50000-50999",
        )
    };
    LeftOut {
        what: format!("{client} to {server}, {protocol} ports {seen}"),
        why: format!(
            "the ports seem to vary; {fix}, such as <allow from=\"{client}\" to=\"{server}\" {protocol}=\"{range}\"/>"
        ),
        times,
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        event::denial::Denial,
        learn::{LearnReport, Learner, Widening, remarks},
    };

    use crate::learn::Options;

    const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="permissive">
  <zone name="ftp" ScID="10"/>
  <zone name="app" ScID="20"/>
  <allow from="outside" to="ftp" tcp="21"/>
</DSP>"#;
    const OUTSIDE: u32 = u32::MAX;

    /// The rules and the remarks for one connection to each port. Each connection is logged twice.
    fn learned(
        protocol: &str,
        client: u32,
        server: u32,
        ports: &[u32],
        wider: Widening,
    ) -> (String, String) {
        let policy = crate::learn::file_tests::named("p.xml", POLICY.as_bytes());
        let mut learner = Learner::new(
            &policy,
            Options {
                wider,
                ..Options::default()
            },
        );
        let address = |scid| {
            if scid == OUTSIDE {
                "192.0.2.9"
            } else {
                "10.0.0.1"
            }
        };
        for (source_port, port) in (61_000..).zip(ports) {
            let event = Denial {
                reason: "no-permission".into(),
                class: "network".into(),
                permission: if protocol == "tcp" { "connect" } else { "send" }.into(),
                protocol: protocol.into(),
                hook: "socket_sock_rcv_skb".into(),
                sscid: client,
                ssnid: u32::from(client != OUTSIDE),
                tscid: server,
                tsnid: u32::from(server != OUTSIDE),
                source_address: address(client).into(),
                source_port,
                target_address: address(server).into(),
                target_port: *port,
                ..Denial::default()
            };
            learner.take(&event);
            learner.take(&event);
        }
        let report = LearnReport::new("p.xml", learner.make().unwrap(), wider, false);
        let mut rules = Vec::new();
        report.write_text(&mut rules).unwrap();
        (
            String::from_utf8(rules).unwrap(),
            remarks(&report).join("\n"),
        )
    }

    fn plain(protocol: &str, client: u32, server: u32, ports: &[u32]) -> (String, String) {
        learned(protocol, client, server, ports, Widening::default())
    }

    #[test]
    fn passive_ftp_gets_advice_and_a_fixed_port_beside_it_a_rule() {
        for ports in [&[11743, 24506, 53285][..], &[2049, 7001]] {
            let (rules, notes) = plain("tcp", OUTSIDE, 10, &[ports, &[8080, 8080, 443]].concat());
            assert!(rules.contains(r#" tcp="443 8080" "#), "{rules}");
            let listed = Vec::from_iter(ports.iter().map(u32::to_string)).join(" ");
            let start = format!("outside to ftp, tcp ports {listed}: the ports seem to vary");
            assert!(
                notes.contains(&start) && notes.contains("pasv_min_port"),
                "{notes}"
            );
        }
    }

    #[test]
    fn varying_ports_of_zones_and_outside_peers_get_advice() {
        let many: Vec<u32> = (0..60).map(|n| 2000 + n / 2 * 37).collect();
        for (protocol, server, ports, rule) in [
            (
                "tcp",
                10,
                &[33001, 47120, 58003][..],
                r#"to="ftp" tcp="32768-60999"/>"#,
            ),
            (
                "udp",
                10,
                &[11743, 24506, 53285],
                r#"to="ftp" udp="50000-50999"/>"#,
            ),
            (
                "udp",
                OUTSIDE,
                &[33001, 47120, 58003],
                r#"to="192.0.2.9" udp="1024-65535"/>"#,
            ),
            ("tcp", OUTSIDE, &many, "2000 to 3073, 30 of them"),
        ] {
            let (rules, notes) = plain(protocol, 20, server, ports);
            assert_eq!(rules, "");
            assert!(notes.contains(rule), "{notes}");
        }
        let any_port = Widening {
            any_port: true,
            ..Widening::default()
        };
        let (rules, notes) = learned("tcp", 20, 10, &[33001, 47120, 58003], any_port);
        assert!(
            rules.contains("tcp=\"1-65535\"") && !notes.contains("vary"),
            "{rules}{notes}"
        );
    }

    #[test]
    fn fixed_ports_stay_a_list() {
        for (ports, list) in [
            (
                &[5432, 6379, 8080, 11211, 27017][..],
                "5432 6379 8080 11211 27017",
            ),
            (&[30080, 30443, 31000], "30080 30443 31000"),
            (&[50051, 50052, 50053], "50051-50053"),
            (&[9000, 50051, 51820], "9000 50051 51820"),
            (
                &[33001, 47120, 58003, 33001, 47120, 58003],
                "33001 47120 58003",
            ),
        ] {
            let (rules, notes) = plain("tcp", 20, 10, ports);
            assert!(rules.contains(&format!(" tcp=\"{list}\" ")), "{rules}");
            assert!(!notes.contains("vary"), "{notes}");
        }
    }
}
