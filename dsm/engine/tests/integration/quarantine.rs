// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The decisions on zones in quarantine. `files::quarantine` has those on files.

use crate::files::compile;
use dsi_engine::image::Image;
use dsi_engine::outside::Address;
use dsi_engine::quarantine::REFUSAL;
use dsi_engine::{
    Decision, Peer, Policy, ProcessPermission, Quarantine, Remote, ScId, SnId, SocketPermission,
    SystemPermission,
};

const WEB: ScId = ScId(10);
const DB: ScId = ScId(20);
const ANNA: ScId = ScId(101);
const BERT: ScId = ScId(102);
const HERE: SnId = SnId::from_u16(1);
const THERE: SnId = SnId::from_u16(2);

const ZONES: &str = r#"<accounts name="customers" users="2000-2009" ScID="100"/>
    <zone name="web" ScID="10"><workload unit="web.service"/></zone>
    <zone name="db" ScID="20"><workload unit="db.service"/></zone>
    <allow from="default web customers" to="db"/>
    <allow from="db" to="default web customers outside"/>"#;

const MODES: [&str; 3] = [
    r#"mode="enforcing""#,
    r#"mode="enforcing" default="allow""#,
    r#"mode="permissive""#,
];

/// Calls `test` with the policy in each mode.
fn in_every_mode(test: impl Fn(Policy<'_>)) {
    for mode in MODES {
        let image = compile(mode, ZONES);
        test(Image::validate(&image).unwrap().policy());
    }
}

fn entries(pairs: &[(ScId, SnId)]) -> Vec<u64> {
    let entry = |&(zone, node)| Quarantine::entry(zone, node).unwrap();
    let mut entries: Vec<u64> = pairs.iter().map(entry).collect();
    entries.sort_unstable();
    entries
}

fn on(snid: SnId, scid: ScId) -> Peer {
    Peer { scid, snid }
}

/// The decisions on every kind of packet from one end to the other.
fn packets(policy: &Policy<'_>, from: Peer, to: Peer) -> [Decision; 5] {
    let remote = Remote {
        address: Address::of([192, 0, 2, 7].into()),
        port: 80,
        own_port: 80,
    };
    [
        policy.network_connect(from, to, &remote),
        policy.network_datagram(from, to, &remote),
        policy.network_reply(from, to, &remote),
        policy.network_multicast(from, to, &remote),
        policy.sctp_association(from, to, &remote),
    ]
}

/// The decisions on all that a process on [`HERE`] can do to a zone's processes and sockets.
fn calls(policy: &Policy<'_>, subject: ScId, target: ScId) -> Vec<Decision> {
    let process = |it: &ProcessPermission| policy.process(subject, HERE, target, *it);
    let socket = |it: &SocketPermission| policy.socket(subject, HERE, target, *it);
    let unix = [ProcessPermission::UnixConnect, ProcessPermission::UnixSend]
        .map(|it| policy.unix(subject, HERE, target, it, b"/run/socket"));
    let processes = ProcessPermission::ALL.iter().map(process);
    let sockets = SocketPermission::ALL.iter().map(socket);
    processes.chain(sockets).chain(unix).collect()
}

/// The decisions on what a process on [`HERE`] does without another zone.
fn own_calls(policy: &Policy<'_>, zone: ScId) -> Vec<Decision> {
    let connect = ProcessPermission::UnixConnect;
    let others = [
        policy.identity(zone, HERE),
        policy.protocol_socket(zone, HERE, 112),
        policy.unix_activated(zone, HERE, connect, b"/run/socket"),
    ];
    let system = |it: &SystemPermission| policy.system(zone, HERE, *it);
    let systems = SystemPermission::ALL.iter().map(system);
    systems.chain(others).collect()
}

#[test]
fn kernel_management_default_and_outside_cannot_be_quarantined() {
    for zone in [ScId::KERNEL, ScId::MANAGEMENT, ScId::DEFAULT, ScId::OUTSIDE] {
        assert_eq!(Quarantine::entry(zone, SnId::NONE), None, "{zone:?}");
    }
    assert!(Quarantine::entry(ScId(3), SnId::NONE).is_some());
}

#[test]
fn packets_from_and_to_the_zone_are_denied_in_every_mode() {
    let set = entries(&[(DB, SnId::NONE)]);
    in_every_mode(|free| {
        let (held, db) = (free.under(Quarantine::new(&set)), on(HERE, DB));
        let zones = [WEB, DB, ANNA, ScId::DEFAULT].map(|zone| on(THERE, zone));
        for other in zones.into_iter().chain([Peer::OUTSIDE]) {
            assert_eq!(packets(&held, db, other), [REFUSAL; 5], "to {other:?}");
            assert_eq!(packets(&held, other, db), [REFUSAL; 5], "from {other:?}");
            assert!(packets(&free, db, other)[0].permit, "to {other:?}");
        }
    });
}

#[test]
fn calls_by_and_on_the_zone_are_denied_in_every_mode() {
    let set = entries(&[(DB, SnId::NONE)]);
    in_every_mode(|free| {
        let all = |policy: &Policy<'_>| {
            let ends = [(DB, DB), (DB, WEB), (WEB, DB), (DB, ScId::DEFAULT)];
            let between = ends.map(|(subject, target)| calls(policy, subject, target));
            [between.concat(), own_calls(policy, DB)].concat()
        };
        let held = free.under(Quarantine::new(&set));
        assert!(all(&held).iter().all(|it| *it == REFUSAL));
        assert!(!all(&free).contains(&REFUSAL));
    });
}

#[test]
fn root_keeps_only_what_the_rules_give_it_of_signal_and_trace() {
    let set = entries(&[(DB, SnId::NONE)]);
    in_every_mode(|free| {
        let held = free.under(Quarantine::new(&set));
        for &permission in ProcessPermission::ALL {
            let ask = |policy: &Policy<'_>| policy.process(ScId::DEFAULT, HERE, DB, permission);
            match permission {
                ProcessPermission::Signal | ProcessPermission::Trace => {
                    assert_eq!(ask(&held), ask(&free), "{permission:?}");
                }
                _ => assert_eq!(ask(&held), REFUSAL, "{permission:?}"),
            }
            assert!(held.process(ScId::MANAGEMENT, HERE, DB, permission).permit);
        }
        let signal = held.process(ScId::DEFAULT, HERE, DB, ProcessPermission::Signal);
        assert!(signal.is_by_right());
    });
}

/// The set is not signed, so it must never grant.
#[test]
fn decisions_on_other_zones_do_not_change() {
    let set = entries(&[(WEB, SnId::NONE), (ANNA, HERE), (DB, THERE)]);
    in_every_mode(|free| {
        let held = free.under(Quarantine::new(&set));
        let zones = [ScId::KERNEL, ScId::MANAGEMENT, ScId::DEFAULT, DB, BERT];
        for (one, other) in zones.iter().flat_map(|one| zones.map(|it| (*one, it))) {
            let all = |policy: &Policy<'_>| {
                let packets = packets(policy, on(HERE, one), on(HERE, other));
                (packets, calls(policy, one, other), own_calls(policy, one))
            };
            assert_eq!(all(&held), all(&free), "{one:?} to {other:?}");
        }
    });
}

#[test]
fn quarantine_on_one_node_denies_only_the_end_on_that_node() {
    let set = entries(&[(WEB, THERE)]);
    in_every_mode(|free| {
        let held = free.under(Quarantine::new(&set));
        let connect = |web, db| packets(&held, on(web, WEB), on(db, DB))[0];
        assert_eq!(connect(THERE, HERE), REFUSAL);
        assert!(connect(HERE, THERE).is_by_right());
    });
}

#[test]
fn class_includes_its_accounts_and_an_account_only_itself() {
    in_every_mode(|free| {
        let class = free.class_of(ANNA);
        for (zone, expected) in [(ANNA, [true, false, false]), (class, [true, true, false])] {
            let set = entries(&[(zone, SnId::NONE)]);
            let held = free.under(Quarantine::new(&set));
            let is_cut_off = |zone| packets(&held, on(HERE, zone), on(HERE, DB))[0] == REFUSAL;
            assert_eq!([ANNA, BERT, WEB].map(is_cut_off), expected, "{zone:?}");
        }
    });
}

/// The module gives such an account cached verdicts of its own.
#[test]
fn set_names_a_zone_that_is_quarantined_on_any_node() {
    let set = entries(&[(BERT, THERE), (WEB, SnId::NONE), (BERT, HERE)]);
    let names = |zone| Quarantine::new(&set).names(zone);
    assert_eq!([WEB, DB, ANNA, BERT].map(names), [true, false, false, true]);
}
