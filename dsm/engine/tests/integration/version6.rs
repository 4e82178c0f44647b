// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What image version 6 adds: ports between zones, replies, socket paths, workloads and chroot; and that no damage to
//! such an image makes the engine panic.

use dsi_engine::image::{Image, NetworkEntry, PortEntry, SystemEntry};
use dsi_engine::instance::{Instance, ANY_USER};
use dsi_engine::outside::Address;
use dsi_engine::permission::{CHROOT, REQUEST};
use dsi_engine::unix::{ACTIVATION, UNIX_MASK};
use dsi_engine::{
    NetworkPermission, Peer, Policy, ProcessPermission, Remote, ScId, SnId, SystemPermission,
};
use dsp_schema::compile::image::{Draft, UnixRule, Workload};

const APP: ScId = ScId(10);
const DB: ScId = ScId(20);
const NODE: SnId = SnId::from_u16(1);
const SEND: u16 = NetworkPermission::Send.bit();
const CONNECT: u16 = NetworkPermission::Connect.bit();

fn contents() -> Draft<'static> {
    Draft {
        version: 1,
        rules: 9,
        enforcing: true,
        ..Draft::default()
    }
}

fn peer(scid: ScId) -> Peer {
    Peer { scid, snid: NODE }
}

/// A packet between two zones, from one port to another.
fn ports(port: u16, own_port: u16) -> Remote {
    let address = Address(0, 0);
    Remote {
        address,
        port,
        own_port,
    }
}

fn to_db(allow: u16, (first, last): (u16, u16)) -> PortEntry {
    PortEntry {
        source: APP,
        target: DB,
        source_node: SnId::NONE,
        target_node: SnId::NONE,
        allow,
        deny: 0,
        first,
        last,
        rule: 1,
    }
}

fn db_to_app_denied(deny: u16) -> NetworkEntry {
    NetworkEntry {
        source: DB,
        target: APP,
        source_node: SnId::NONE,
        target_node: SnId::NONE,
        allow: 0,
        deny,
        rule: 2,
    }
}

fn unix(path: &str, allow: u16, deny: u16, rule: u32) -> UnixRule {
    UnixRule {
        subject: APP,
        target: DB,
        path: path.into(),
        allow,
        deny,
        rule,
    }
}

/// Adds the tables of version 6.
fn extended<'p>(base: &Draft<'p>) -> Draft<'p> {
    let selectors = [
        ("", 900, ""),
        ("", ANY_USER, "/opt/a/run"),
        ("", 900, "/opt/b/run"),
        ("/system.slice/batch.slice", ANY_USER, ""),
        ("db@*.service", ANY_USER, ""),
        ("db@main.service", ANY_USER, ""),
        ("web.service", ANY_USER, ""),
        ("api.socket", ANY_USER, ""),
    ];
    let workloads = (1..)
        .zip(selectors)
        .map(|(rule, (name, user, path))| Workload {
            zone: ScId(100 + rule),
            user,
            name: name.into(),
            path: path.into(),
            rule,
        });
    Draft {
        ports: vec![
            to_db(CONNECT, (80, 80)),
            to_db(CONNECT, (8000, 8009)),
            to_db(REQUEST, (53, 53)),
        ],
        workloads: workloads.collect(),
        unix: vec![
            unix("/var/run/db.sock", UNIX_MASK | ACTIVATION, 0, 1),
            unix("/run/pool/*", UNIX_MASK, 0, 1),
            unix("/run/pool/admin", 0, UNIX_MASK, 2),
        ],
        ..base.clone()
    }
}

fn with<R>(contents: &Draft<'_>, ask: impl FnOnce(Policy<'_>) -> R) -> R {
    let bytes = extended(contents).write().unwrap();
    ask(Image::validate(&bytes).unwrap().policy())
}

#[test]
fn version_6_is_written_only_when_it_is_needed() {
    let format = |bytes: Vec<u8>| Image::validate(&bytes).unwrap().meta().format();
    let denying = |bit| Draft {
        networks: vec![db_to_app_denied(bit)],
        ..contents()
    };
    assert_eq!(format(denying(SEND).write().unwrap()), 3);
    assert_eq!(format(denying(REQUEST).write().unwrap()), 6);
    let kernel = Draft {
        kernel_as_default: true,
        ..contents()
    };
    assert_eq!(format(kernel.write().unwrap()), 6);
}

#[test]
fn a_port_rule_is_about_the_targets_port_and_one_protocol() {
    with(&contents(), |policy| {
        let connects =
            |from, to, remote| policy.network_connect(peer(from), peer(to), &remote).permit;
        for (port, allowed) in [
            (79, false),
            (80, true),
            (53, false),
            (8009, true),
            (8010, false),
        ] {
            assert_eq!(connects(APP, DB, ports(40000, port)), allowed, "{port}");
        }
        assert!(!connects(APP, DB, ports(80, 40000)));
        assert!(!connects(DB, APP, ports(40000, 80)));
        let sends = |port| {
            policy
                .network_datagram(peer(APP), peer(DB), &ports(40000, port))
                .permit
        };
        assert!(sends(53) && !sends(80));
    });
}

#[test]
fn a_reply_needs_an_allowed_request_and_only_the_long_form_blocks_it() {
    let reply = |deny: Option<u16>, port| {
        let networks = deny.map(db_to_app_denied).into_iter().collect();
        with(
            &Draft {
                networks,
                ..contents()
            },
            |policy| {
                let remote = ports(port, 40000);
                assert!(!policy.network_datagram(peer(DB), peer(APP), &remote).permit);
                policy.network_reply(peer(DB), peer(APP), &remote).permit
            },
        )
    };
    assert!(reply(None, 53));
    assert!(!reply(None, 54));
    assert!(reply(Some(REQUEST), 53));
    assert!(!reply(Some(SEND), 53));
}

#[test]
fn under_default_allow_a_deny_leaves_replies_alone() {
    let networks = vec![db_to_app_denied(REQUEST)];
    with(
        &Draft {
            networks,
            default_allow: true,
            ..contents()
        },
        |policy| {
            let remote = ports(999, 40000);
            assert!(!policy.network_datagram(peer(DB), peer(APP), &remote).permit);
            assert!(policy.network_reply(peer(DB), peer(APP), &remote).permit);
        },
    );
}

#[test]
fn permissive_mode_logs_the_request_and_not_its_reply() {
    with(
        &Draft {
            enforcing: false,
            ..contents()
        },
        |policy| {
            assert!(
                policy
                    .network_datagram(peer(APP), peer(DB), &ports(40000, 54))
                    .audit
            );
            let reply = policy.network_reply(peer(DB), peer(APP), &ports(54, 40000));
            assert!(reply.permit && reply.is_refusal() && !reply.audit);
        },
    );
}

#[test]
fn socket_paths_match_whole_or_by_directory_and_deny_wins() {
    with(&contents(), |policy| {
        let connect = ProcessPermission::UnixConnect;
        let may = |owner, path: &str| {
            policy
                .unix(APP, NODE, owner, connect, path.as_bytes())
                .permit
        };
        for (path, allowed) in [
            ("/run/db.sock", true),
            ("/var/run/db.sock", true),
            ("/run/db.sock2", false),
            ("/run/pool/a/b", true),
            ("/run/pool", false),
            ("/run/pool/admin", false),
            ("", false),
        ] {
            assert_eq!(may(DB, path), allowed, "{path}");
            assert!(!may(ScId::DEFAULT, path), "{path}");
        }
        let activated = |path: &str| {
            policy
                .unix_activated(APP, NODE, connect, path.as_bytes())
                .permit
        };
        assert!(activated("/run/db.sock") && !activated("/run/pool/a"));
    });
}

#[test]
fn the_most_specific_selector_wins() {
    with(&contents(), |policy| {
        for (cgroup, user, program, rule) in [
            ("/user.slice", 1000, "/usr/bin/run", None),
            ("/user.slice", 900, "/usr/bin/run", Some(1)),
            ("/user.slice", 1000, "/opt/a/run", Some(2)),
            ("/user.slice", 900, "/opt/a/run", Some(1)),
            ("/user.slice", 900, "/opt/b/run", Some(3)),
            (
                "/system.slice/batch.slice/x.service",
                900,
                "/opt/b/run",
                Some(4),
            ),
            (
                "/system.slice/batch.slice/db@x.service",
                0,
                "/usr/bin/run",
                Some(5),
            ),
            ("/system.slice/db@main.service", 0, "/usr/bin/run", Some(6)),
        ] {
            let who = Instance {
                cgroup: cgroup.as_bytes(),
                user,
            };
            let selected = policy.workload(&who, &[b"run"], |path| path == program.as_bytes());
            assert_eq!(selected.map(|s| s.rule), rule, "{cgroup} {user} {program}");
        }
    });
}

#[test]
fn a_socket_unit_has_the_zone_of_its_service() {
    with(&contents(), |policy| {
        for (unit, zone) in [
            ("web.socket", Some(107)),
            ("api.socket", Some(108)),
            ("db.socket", Some(105)),
            ("db@main.socket", Some(106)),
            ("batch.slice/x.socket", Some(104)),
            ("web.service", None),
            ("ssh.socket", None),
            ("user@1000.service/web.socket", None),
        ] {
            let cgroup = format!("/system.slice/{unit}");
            assert_eq!(
                policy.socket_unit_zone(cgroup.as_bytes()),
                zone.map(ScId),
                "{unit}"
            );
        }
    });
}

#[test]
fn chroot_is_a_part_of_sys_admin() {
    let admin = SystemPermission::SysAdmin;
    for (allow, deny, expected) in [
        (CHROOT, 0, [true, false]),
        (admin.bit(), 0, [true, true]),
        (CHROOT, admin.bit(), [false, false]),
    ] {
        let systems = vec![SystemEntry {
            subject: APP,
            node: SnId::NONE,
            allow,
            deny,
            page: 0,
            rule: 1,
        }];
        let found = with(
            &Draft {
                systems,
                ..contents()
            },
            |policy| [policy.chroot(APP, NODE), policy.system(APP, NODE, admin)].map(|d| d.permit),
        );
        assert_eq!(found, expected);
    }
}

#[test]
fn a_damaged_image_is_refused_or_answers() {
    let sound = extended(&contents()).write().unwrap();
    let mut refused = 0;
    for bit in 0..sound.len() * 8 {
        let mut bytes = sound.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let Ok(image) = Image::validate(&bytes) else {
            refused += 1;
            continue;
        };
        let (policy, cgroup) = (image.policy(), &b"/system.slice/db@main.socket"[..]);
        let selected = policy.workload(&Instance { cgroup, user: 900 }, &[b"run"], |_| false);
        assert!(selected.is_none_or(|selected| selected.path.is_empty()));
        assert!(policy.socket_unit_zone(cgroup).is_none_or(ScId::is_zone));
    }
    assert!(
        refused > sound.len() * 4,
        "{refused} of {} bits",
        sound.len() * 8
    );
}
