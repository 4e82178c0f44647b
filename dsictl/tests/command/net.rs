// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `net` and `node address` against a server, with simulated managers that report addresses, tunnels and paths.

use std::{fs, thread};

use dsi_api::v1::{self, from_manager::Body};
use serde_json::json;

use crate::common::{
    Run, dsictl,
    world::{Manager, Temper, World, use_old_store},
};

const NEW: u32 = dsi_engine::image::FORMAT;

fn run(world: &World, line: &str) -> Run {
    world.dsictl(&line.split(' ').collect::<Vec<_>>())
}

/// Requires an exit code, and a text in the error.
#[track_caller]
fn fails(world: &World, line: &str, code: i32, said: &str) {
    let run = run(world, line).ends(code);
    assert!(run.stderr.contains(said), "{said}: {run:?}");
}

fn status_says(world: &World, said: &str) {
    world.poll(&["status"], |run| run.stdout.contains(said));
}

pub fn report(world: &World, manager: &Manager, addresses: &[&str]) {
    let report = v1::AddressReport {
        addresses: addresses.iter().map(|&text| text.to_owned()).collect(),
        interfaces: vec![2; addresses.len()],
        ..v1::AddressReport::default()
    };
    manager.send(world, Body::Addresses(report));
}

fn entry(map: &v1::NodeMap, snid: u32) -> v1::Node {
    let found = map.nodes.iter().find(|node| node.snid == snid);
    found.cloned().unwrap_or_default()
}

/// Waits until a manager's node map has exactly these addresses for a node.
#[track_caller]
fn sees(world: &World, manager: &Manager, snid: u32, addresses: &[&str]) {
    manager.await_map(world, |map| entry(map, snid).addresses == addresses);
}

/// Nodes `munster` (1) and `colby` (2), which have sent their first reports.
fn pair(world: &World) -> [Manager; 2] {
    let managers = [("munster", "192.0.2.1"), ("colby", "192.0.2.2")].map(|(name, address)| {
        let manager = world.join_at(name, &[address], NEW);
        report(world, &manager, &[&format!("{address}/24")]);
        manager
    });
    for name in ["munster", "colby"] {
        world.poll(&["node", "address", "ls", name], |run| {
            run.stdout.contains("reported")
        });
    }
    managers
}

fn with_key(key: u8) -> v1::TransportReport {
    v1::TransportReport {
        tunnel: Some(v1::Tunnel {
            public_key: vec![key; 32],
            generation: key.into(),
            seen_from: "203.0.113.1".to_owned(),
        }),
        ..v1::TransportReport::default()
    }
}

#[test]
fn removed_node_is_blocked_until_it_is_unblocked_or_released() {
    let world = World::start();
    let names = ["munster", "colby", "cork"];
    let _managers = [1, 2, 3].map(|n| world.join_at(names[n - 1], &[&format!("192.0.2.{n}")], NEW));
    let blocked = || run(&world, "--json net show").ends(0).json()["blocked"].take();
    let only = |address: &str, node: &str, state: &str| json!([{"address": address, "node": node, "state": state}]);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("release").display().to_string();

    run(&world, "node quarantine munster").ends(0);
    assert_eq!(blocked(), only("192.0.2.1", "munster", "quarantined"));
    fails(&world, "node unblock munster", 1, "dsictl node restore");
    run(&world, "node remove munster").ends(0);
    assert_eq!(blocked(), only("192.0.2.1", "munster", "removed"));
    run(&world, "node unblock munster").ends(0);
    assert_eq!(blocked(), json!([]));

    run(&world, "node remove colby").ends(0);
    assert_eq!(blocked(), only("192.0.2.2", "colby", "removed"));
    run(&world, &format!("node release --snid 2 --out {file}")).ends(0);
    assert_eq!(blocked(), json!([]));
    run(&world, &format!("node remove cork --release {file}")).ends(0);
    assert_eq!(blocked(), json!([]));
}

#[test]
fn quarantine_fails_while_the_node_counts_as_outside_somewhere() {
    let world = World::start();
    let [munster, _colby] = pair(&world);
    let file = world.cluster.file("policy.xml").display().to_string();
    let policy = "<DSP xmlns='urn:dsi:dsp:1' mode='enforcing'>\
        <allow from='198.51.100.1' to='default' tcp='22'/></DSP>";
    fs::write(&file, policy).unwrap();
    run(&world, &format!("policy apply {file}")).ends(0);
    report(&world, &munster, &["192.0.2.1/24", "198.51.100.1/24"]);
    status_says(&world, "a rule for `outside` names 198.51.100.1");
    let named = "`outside` at 198.51.100.1 (a rule names it)";
    fails(&world, "node quarantine munster", 6, named);

    let _old = world.join_at("cork", &["192.0.2.3"], NEW - 1);
    world.poll(&["--json", "status"], |run| run.json()["connected"] == 2);
    fails(&world, "node quarantine colby", 6, "cork (not upgraded)");
    run(&world, "node remove cork").ends(0);
}

#[test]
fn node_cannot_take_the_link_local_address_of_a_clouds_service() {
    let world = World::start();
    let [munster, colby] = pair(&world);
    let link_local = ["169.254.169.253", "169.254.169.254", "169.254.7.1"];
    let report = v1::AddressReport {
        addresses: vec!["192.0.2.1/24".to_owned()],
        link_local: link_local.map(str::to_owned).into(),
        ..v1::AddressReport::default()
    };
    munster.send(&world, Body::Addresses(report));
    colby.await_map(&world, |map| entry(map, 1).link_local == ["169.254.7.1"]);
}

#[test]
fn map_follows_reports_and_a_refusal_shows_its_fix_and_raises_one_alarm() {
    let mut world = World::start();
    let [munster, colby] = pair(&world);
    report(&world, &munster, &["192.0.2.1/24", "2001:db8::1/64"]);
    sees(&world, &colby, 1, &["192.0.2.1", "2001:db8::1"]);
    report(
        &world,
        &munster,
        &["192.0.2.7/24", "198.51.100.1/24", "192.0.2.2/24"],
    );
    sees(&world, &colby, 1, &["192.0.2.7"]);
    colby.await_map(&world, |map| entry(map, 1).unlisted == ["198.51.100.1"]);
    status_says(
        &world,
        "munster: ADDRESS REFUSED: 192.0.2.2: node colby has it",
    );
    status_says(&world, "`dsictl node address add munster 198.51.100.1`");
    let listed = run(&world, "--json node address ls munster").ends(0).json();
    let states = [0, 1, 2].map(|at| listed["addresses"][at]["state"].clone());
    assert_eq!(states, ["active", "unlisted", "refused"]);

    run(&world, "net accept 198.51.100.0/24").ends(0);
    sees(&world, &colby, 1, &["192.0.2.7", "198.51.100.1"]);
    report(
        &world,
        &munster,
        &["192.0.2.8/24", "198.51.100.1/24", "192.0.2.2/24"],
    );
    sees(&world, &colby, 1, &["198.51.100.1", "192.0.2.8"]);
    let log = || {
        fs::read_to_string(world.cluster.first.directory.join("audit.jsonl")).unwrap_or_default()
    };
    world.poll(&["status"], |_| {
        log().contains("address-taken") && log().contains("address-not-accepted")
    });
    assert_eq!(log().lines().count(), 2, "{}", log());

    run(&world, "net unaccept 198.51.100.0/24").ends(0);
    sees(&world, &colby, 1, &["192.0.2.8"]);
    fails(
        &world,
        "net unaccept 198.51.100.0/24",
        1,
        "not an accepted network",
    );
    fails(
        &world,
        "net accept 198.51.100.1/24",
        2,
        "198.51.100.0/24 for the network",
    );
    let shown = |world: &World| {
        ["net show", "node address ls munster"].map(|line| run(world, line).ends(0).stdout)
    };
    let before = shown(&world);
    assert!(
        before[0].contains("accepted  192.0.2.0/24\naccepted  2001:db8::/64\n"),
        "{before:?}"
    );
    world.restart(|_| ());
    assert_eq!(shown(&world), before);
}

#[test]
fn floating_address_moves_while_its_former_node_is_offline() {
    let world = World::start();
    let [munster, colby] = pair(&world);
    report(&world, &munster, &["192.0.2.1/24", "192.0.2.9/24"]);
    sees(&world, &colby, 1, &["192.0.2.1", "192.0.2.9"]);
    drop(munster);
    report(&world, &colby, &["192.0.2.2/24", "192.0.2.9/24"]);
    status_says(&world, "`dsictl net float 192.0.2.9`");
    run(&world, "net float 192.0.2.9").ends(0);
    sees(&world, &colby, 2, &["192.0.2.2", "192.0.2.9"]);
    let shown = run(&world, "--json net show").ends(0).json();
    assert_eq!(
        shown["floating"],
        json!([{"address": "192.0.2.9", "node": "colby"}])
    );
    assert!(!run(&world, "status").stdout.contains("REFUSED"));
    run(&world, "net unfloat 192.0.2.9").ends(0);
    status_says(
        &world,
        "munster: ADDRESS REFUSED: 192.0.2.9: node colby has it",
    );
    fails(&world, "net unfloat 192.0.2.9", 1, "not a floating address");
    fails(&world, "net float 192.0.2.0/24", 1, "only single addresses");
}

#[test]
fn address_that_a_rule_names_is_taken_when_the_policy_changes() {
    let world = World::start();
    let [munster, colby] = pair(&world);
    let file = world.cluster.file("policy.xml").display().to_string();
    let apply = |to: &str| {
        let policy = format!(
            r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing"><allow from="default" to="{to}" tcp="53"/></DSP>"#
        );
        fs::write(&file, policy).unwrap();
        world.dsictl(&["policy", "apply", &file]).ends(0)
    };
    apply("0.0.0.0/0 192.0.0.0/16 192.0.2.53 2001:db8::53");
    report(&world, &munster, &["192.0.2.1/24", "2001:db8::1/64"]);
    sees(&world, &colby, 1, &["192.0.2.1", "2001:db8::1"]);
    report(
        &world,
        &munster,
        &["192.0.2.7/24", "192.0.2.53/24", "2001:db8::53/64"],
    );
    sees(&world, &colby, 1, &["192.0.2.7"]);
    status_says(&world, "192.0.2.53: a rule for `outside` names 192.0.2.53");
    apply("2001:db8::53");
    sees(&world, &colby, 1, &["192.0.2.7", "192.0.2.53"]);

    run(&world, "node address add colby 10.1.0.0/24").ends(0);
    let warned = apply("10.1.0.5").stderr;
    assert!(
        warned.contains("10.1.0.5/32 covers node colby (10.1.0.0/24)"),
        "{warned}"
    );
    assert!(!apply("10.1.1.5").stderr.contains("covers"));
}

#[test]
fn administrator_edits_addresses_and_the_map_entry_has_at_most_eight() {
    let world = World::start();
    let twelve: Vec<String> = (1..=12).map(|host| format!("192.0.2.{host}")).collect();
    let twelve: Vec<&str> = twelve.iter().map(String::as_str).collect();
    let munster = world.join_at("munster", &twelve, NEW);
    let _colby = world.join_at("colby", &["192.0.2.99"], NEW);
    sees(&world, &munster, 1, &twelve[..8]);
    let added = run(
        &world,
        "--json node address add munster 10.1.0.0/24 2001:db8::1",
    )
    .ends(0);
    assert_eq!(added.json()["done"], json!(["munster", "colby"]));
    run(
        &world,
        "node address remove munster 192.0.2.1 192.0.2.10 192.0.2.11",
    )
    .ends(0);
    sees(&world, &munster, 1, &twelve[1..9]);
    let rest = ["192.0.2.12/32", "2001:db8::1/128", "10.1.0.0/24"];
    munster.await_map(&world, |map| entry(map, 1).networks == rest);
    let listed = run(&world, "--json node list").json();
    assert_eq!(listed["nodes"][0]["networks"], json!(["10.1.0.0/24"]));

    fails(
        &world,
        "node address add colby 10.1.0.9",
        1,
        "of node `munster`",
    );
    fails(
        &world,
        "node address add colby fe80::1",
        1,
        "cannot have fe80::1",
    );
    fails(
        &world,
        "node address remove colby 192.0.2.99",
        1,
        "no address left",
    );
    fails(&world, "node address ls cork", 1, "`cork` not found");
    fails(&world, "node address add colby eth0", 2, "invalid address");
    let journal = run(&world, "--json journal ls").ends(0).stdout;
    assert!(
        journal.contains("ChangeAddresses") && journal.contains("10.1.0.0/24, 2001:db8::1"),
        "{journal}"
    );
}

#[test]
fn settings_reach_managers_and_are_refused_for_offline_nodes() {
    let world = World::start();
    let munster = world.join_at("munster", &["192.0.2.1"], NEW);
    let settings = |transport: v1::Transport, label_option, tunnel_port| {
        let expected = v1::NetworkSettings {
            transport: transport.into(),
            label_option,
            tunnel_port,
            probe_port: 7436,
        };
        munster.await_map(&world, |map| map.network == Some(expected));
    };
    settings(v1::Transport::Auto, 158, 7434);
    let colby = world.join_at("colby", &["192.0.2.2"], NEW);
    fails(&world, "net set --label-option 7", 1, "153 to 255");
    fails(&world, "net set --tunnel-port 7435", 1, "must differ");
    fails(&world, "net set --force", 2, "--transport");
    run(&world, "net set --transport direct --tunnel-port 51900").ends(0);
    settings(v1::Transport::Direct, 158, 51900);
    run(&world, "net set --transport wireguard --force").ends(0);
    drop(colby);
    status_says(&world, "1 of 2 connected");
    fails(&world, "net set --label-option 222", 1, "offline: colby");
    run(&world, "net set --label-option 222 --force").ends(0);
    settings(v1::Transport::Wireguard, 222, 51900);
    status_says(&world, "network  transport wireguard, label option 222");
}

#[test]
fn cluster_starts_with_the_transport_that_init_names() {
    let mut world = World::start();
    world.restart(|cluster| {
        let [data, profile] = [&cluster.first.directory, &cluster.profile_directory].map(|path| {
            fs::remove_dir_all(path).unwrap();
            path.display().to_string()
        });
        let server = cluster.first.address.to_string();
        let init = [
            "cluster",
            "init",
            "other",
            "--server",
            &server,
            "--transport",
            "direct",
        ];
        dsictl(&[&init[..], &["--data-dir", &data, "--profile", &profile]].concat()).ends(0);
        fs::write(
            cluster.first.directory.join("ssd.toml"),
            "metrics = false\n",
        )
        .unwrap();
    });
    assert_eq!(
        run(&world, "--json net show").ends(0).json()["transport"],
        "direct"
    );
}

#[test]
fn upgraded_cluster_keeps_the_direct_transport_and_follows_reports() {
    // A server store from an earlier release has no network settings.
    let world = World::start_with(use_old_store);
    status_says(&world, "network  transport direct, label option 158");
    let [munster, colby] = pair(&world);
    report(&world, &munster, &["192.0.2.7/24"]);
    sees(&world, &colby, 1, &["192.0.2.7"]);
}

#[test]
fn tunnel_keys_are_in_the_map_until_a_quarantine() {
    let world = World::start();
    let [munster, colby] = pair(&world);
    munster.send(&world, Body::Transport(with_key(1)));
    let expected = v1::Tunnel {
        seen_from: String::new(),
        ..with_key(1).tunnel.unwrap()
    };
    colby.await_map(&world, |map| {
        entry(map, 1).tunnel.as_ref() == Some(&expected)
    });
    colby.send(&world, Body::Transport(with_key(1)));
    status_says(
        &world,
        "colby: TUNNEL ERROR: its tunnel key is that of the node with SnID 1",
    );
    let mut short = with_key(2);
    short.tunnel.as_mut().unwrap().public_key.pop();
    colby.send(&world, Body::Transport(short));
    status_says(
        &world,
        "colby: TUNNEL ERROR: its manager reported an invalid tunnel key",
    );
    fails(
        &world,
        "net set --transport wireguard",
        1,
        "cannot set up the tunnel: colby",
    );

    run(&world, "node quarantine munster").ends(0);
    colby.await_map(&world, |map| {
        map.nodes.len() == 1 && map.nodes[0].tunnel.is_none()
    });
    run(&world, "node restore munster").ends(0);
    colby.await_map(&world, |map| {
        map.nodes.len() == 2 && entry(map, 1).tunnel.is_none()
    });
}

#[test]
fn check_prints_each_path_and_fails_if_one_has_failed() {
    let world = World::start();
    let [munster, colby] = pair(&world);
    let _silent = world.join_at("cork", &["192.0.2.3"], NEW);
    let path = |snid, state: v1::PathState, reason: &str| v1::Path {
        snid,
        state: state.into(),
        reason: reason.to_owned(),
        mtu: 1420,
        sent: 20,
        lost: 1,
        has_session: false,
    };
    let tunnelled = path(2, v1::PathState::Tunnelled, "labels are\n\x1bdropped");
    let paths = vec![tunnelled.clone()];
    munster.send(
        &world,
        Body::Transport(v1::TransportReport {
            paths,
            ..with_key(1)
        }),
    );
    colby.send(&world, Body::Transport(with_key(2)));
    munster.await_map(&world, |map| entry(map, 2).tunnel.is_some());
    status_says(
        &world,
        "munster: the path to colby is tunnelled: labels are\u{fffd}\u{fffd}dropped\n",
    );

    let check = |line: &str, answers: &[(&Manager, u8, v1::Path)]| {
        thread::scope(|scope| {
            let running = scope.spawn(|| run(&world, line));
            for (manager, key, path) in answers {
                let (check, paths) = (manager.await_check().check, vec![path.clone()]);
                manager.send(
                    &world,
                    Body::Transport(v1::TransportReport {
                        check,
                        paths,
                        ..with_key(*key)
                    }),
                );
            }
            running.join().unwrap()
        })
    };
    let printed = check("net check munster", &[(&munster, 1, tunnelled.clone())])
        .ends(0)
        .stdout;
    let words: Vec<&str> = printed.split_whitespace().collect();
    assert_eq!(
        words[6..11],
        ["munster", "colby", "wireguard", "1420", "5%"],
        "{printed}"
    );

    let failed = path(1, v1::PathState::Failed, "no answer");
    let checked = check(
        "--json net check",
        &[(&munster, 1, tunnelled), (&colby, 2, failed)],
    )
    .ends(1)
    .json();
    assert_eq!(checked["paths"].as_array().unwrap().len(), 4);
    let expected = json!({"from": "colby", "to": "munster", "transport": "failed", "mtu": 1420, "sent": 20, "lost": 1, "reason": "no answer"});
    assert_eq!(checked["paths"][1], expected);
    assert_eq!(checked["unchecked"][0]["node"], "cork");
    status_says(&world, "colby: the path to munster has FAILED: no answer");

    fails(
        &world,
        "net check colby --timeout 1ms",
        1,
        "no measurements from colby",
    );
    fails(&world, "net check limerick", 1, "`limerick` not found");
}

#[test]
fn direct_transport_needs_force_while_a_path_needs_the_tunnel() {
    let world = World::start();
    let [munster, _colby] = pair(&world);
    for (state, shown) in [
        (v1::PathState::Tunnelled, "is tunnelled"),
        (v1::PathState::Failed, "has FAILED"),
    ] {
        let paths = vec![v1::Path {
            snid: 2,
            state: state.into(),
            reason: "labels are dropped".to_owned(),
            ..v1::Path::default()
        }];
        let report = v1::TransportReport {
            paths,
            ..with_key(1)
        };
        munster.send(&world, Body::Transport(report));
        status_says(&world, shown);
        fails(
            &world,
            "net set --transport direct",
            1,
            "have failed: munster;",
        );
    }
    run(&world, "net set --transport direct --force").ends(0);
    run(&world, "net set --transport direct --probe-port 51902").ends(0);
}

/// Writes a policy that allows a port, and returns the command that applies it.
fn applying(world: &World, attributes: &str, port: u16) -> String {
    let file = world.cluster.file(&format!("policy-{port}.xml"));
    let policy = format!(
        "<DSP xmlns='urn:dsi:dsp:1' mode='enforcing' default='allow' {attributes}>\
         <allow from='default' to='outside' tcp='{port}'/></DSP>"
    );
    fs::write(&file, policy).unwrap();
    format!("policy apply {}", file.display())
}

#[test]
fn required_encryption_is_refused_if_a_node_would_have_no_tunnel() {
    let world = World::start();
    let [munster, _colby] = pair(&world);
    let encrypted = |port| applying(&world, "encryption='required'", port);
    let canary = |port| format!("{} --canary munster", encrypted(port));
    run(&world, &applying(&world, "encryption='optional'", 80)).ends(0);
    run(&world, &canary(81)).ends(0);
    run(&world, "policy abandon").ends(0);

    run(&world, "net set --transport direct").ends(0);
    fails(&world, &canary(82), 1, "`dsictl net set --transport auto`");
    // No node has a WireGuard key yet.
    run(&world, &encrypted(83)).ends(0);
    run(&world, &canary(84)).ends(0);
    run(&world, "policy abandon").ends(0);

    let broken = v1::TransportReport {
        error: "cannot create a WireGuard device".to_owned(),
        ..v1::TransportReport::default()
    };
    munster.send(&world, Body::Transport(broken));
    status_says(&world, "munster: TUNNEL ERROR");
    // The active policy has cut the node off already.
    run(&world, &encrypted(87)).ends(0);
    run(&world, &applying(&world, "encryption='optional'", 88)).ends(0);
    fails(
        &world,
        &encrypted(85),
        1,
        "cannot set up the tunnel: munster (cannot create a WireGuard device). To do without the tunnel, set \
         encryption=\"optional\"",
    );
    run(&world, &format!("{} --force", encrypted(85))).ends(0);
    run(&world, &applying(&world, "encryption='optional'", 86)).ends(0);
}

#[test]
fn lasting_error_of_a_node_is_shown_and_is_no_rejection() {
    let world = World::start();
    let munster = world.join("munster", 1, Temper::Silent);
    let report = |policy_version| {
        let state = v1::State {
            policy_version,
            error: "cannot close the perimeter".to_owned(),
            ..v1::State::default()
        };
        munster.send(&world, Body::State(state));
    };
    // The node repeats its error before it activates the policy, or without activating it.
    for (version, timeout, code) in [(1, "5m", 0), (2, "1s", 6)] {
        let line = applying(&world, "", 80 + version);
        let applied = thread::scope(|scope| {
            let running = scope.spawn(|| run(&world, &format!("{line} --timeout {timeout}")));
            world.poll(&["--json", "status"], |run| {
                run.json()["policy_version"] == version
            });
            report(u64::from(version) - 1);
            status_says(&world, "cannot close the perimeter");
            if code == 0 {
                report(version.into());
            }
            running.join().unwrap().ends(code)
        });
        let shown = "munster: ERROR: cannot close the perimeter";
        assert!(
            applied.stdout.contains(shown) && !applied.stdout.contains("rejected"),
            "{applied:?}"
        );
    }
}
