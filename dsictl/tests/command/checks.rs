// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What `policy apply` refuses and warns about in short-form policies: logins, SSH, DHCP, NTP and the nodes' addresses.

use std::fs;

use crate::common::{
    Run,
    world::{Temper, World},
};

const OPEN: &str = r#"<allow from="default" to="default outside"/>
    <allow from="outside" to="default" tcp="22" udp="68 546"/>"#;

fn apply(world: &World, body: &str, flags: &[&str]) -> Run {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("new.xml");
    let text = format!(r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" files="open">{body}</DSP>"#);
    fs::write(&file, text).unwrap();
    world.dsictl(&[&["policy", "apply", file.to_str().unwrap()], flags].concat())
}

/// The codes of the warnings in the first line of `--json`, which is still the step `stored`.
fn codes(run: &Run) -> Vec<String> {
    let line = run.stdout.lines().next().unwrap();
    let stored: serde_json::Value = serde_json::from_str(line).unwrap();
    assert_eq!(stored["step"], "stored");
    let warnings = stored["cluster_warnings"].as_array().into_iter().flatten();
    warnings
        .map(|it| it["code"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn a_login_service_goes_into_a_zone_only_with_force() {
    let world = World::start();
    let zone =
        |unit: &str| format!(r#"{OPEN}<zone name="a" ScID="10"><workload unit="{unit}"/></zone>"#);
    apply(&world, &zone("nginx.service"), &[]).ends(0);
    for flags in [&[][..], &["--confirm-within", "2m"]] {
        let run = apply(&world, &zone("ssh.service"), flags).ends(1);
        assert!(run.stderr.contains("zone a selects ssh.service"), "{run:?}");
    }
    let forced = apply(&world, &zone("ssh.service"), &["--force", "--json"]).ends(0);
    assert_eq!(codes(&forced), ["confines-login"]);
    world.dsictl(&["policy", "rollback", "1"]).ends(0);
    let run = world.dsictl(&["policy", "rollback", "2"]).ends(1);
    assert!(run.stderr.contains("login service"), "{run:?}");
}

#[test]
fn cutting_off_dhcp_or_ntp_is_applied_with_a_warning() {
    let world = World::start();
    assert_eq!(codes(&apply(&world, OPEN, &["--json"]).ends(0)), [""; 0]);
    let closed = r#"<allow from="outside" to="default" tcp="22"/>"#;
    let run = apply(&world, closed, &["--json"]).ends(0);
    assert_eq!(
        codes(&run),
        ["cuts-off-dhcp", "cuts-off-dhcpv6", "cuts-off-ntp"]
    );
    assert_eq!(apply(&world, closed, &[]).ends(0).stderr, "");
    apply(&world, OPEN, &[]).ends(0);
    let run = apply(&world, closed, &[]).ends(0);
    let rule = r#"<allow from="default" to="outside" udp="123"/>"#;
    assert!(run.stderr.contains(rule), "{run:?}");
}

#[test]
fn an_address_that_covers_a_node_is_applied_with_a_warning() {
    let world = World::start();
    let _colby = world.join("colby", 1, Temper::Willing);
    let deny = |network: &str| format!(r#"{OPEN}<deny from="{network}" to="default" tcp="25"/>"#);
    let run = apply(&world, &deny("10.0.0.0/24"), &[]).ends(0);
    assert!(
        run.stderr.contains("10.0.0.0/24 covers node colby"),
        "{run:?}"
    );
    let run = apply(&world, &deny("10.0.1.0/24"), &[]).ends(0);
    assert!(!run.stderr.contains("covers node"), "{run:?}");
}

#[test]
fn a_fail_safe_port_is_kept_by_the_proposed_short_rule() {
    let world = World::start_configured("", |_| ());
    let web = r#"<allow from="outside" to="default" tcp="80 443"/>"#;
    let run = apply(&world, web, &[]).ends(1);
    let rule = r#"<allow from="outside" to="default" tcp="22"/>"#;
    assert!(run.stderr.contains(rule), "{run:?}");
    apply(&world, &format!("{web}{rule}"), &[]).ends(0);
}
