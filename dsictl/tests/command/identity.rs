// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl identity` against a server.

use std::fs;

use serde_json::Value;

use crate::{
    admin::Administrator,
    common::{Run, world::World},
};

fn apply(world: &World, zones: &str) -> Run {
    let path = world.cluster.file("zones.xml");
    let text =
        format!(r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" default="deny">{zones}</DSP>"#);
    fs::write(&path, text).unwrap();
    let path = path.to_str().unwrap();
    world.dsictl(&["policy", "apply", path]).ends(0)
}

fn await_list(world: &World, is_expected: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    let of = |run: &Run| run.json()["identities"].as_array().unwrap().clone();
    of(&world.poll(&["--json", "identity", "ls"], |run| is_expected(&of(run))))
}

#[test]
fn identities_are_listed_exported_and_rotated_by_an_officer_only() {
    let settings =
        "fail_safe_ports = []\n[identity]\ntrust_delay = \"1s\"\nretire_delay = \"1s\"\n";
    let world = World::start_configured(settings, |_| ());
    let empty = world.dsictl(&["identity", "list"]).ends(0);
    assert_eq!(empty.stdout, "no zone has an identity\n");
    let zones = r#"<zone name="web" ScID="10"/><zone name="db" ScID="11"/>"#;
    assert!(!apply(&world, zones).stderr.contains("identity"));
    let before = await_list(&world, |all| all.len() == 2);
    let id = before[0]["spiffe_id"].as_str().unwrap();
    assert!(id.starts_with("spiffe://web.") && id.ends_with(".dsi.internal/web"));

    let reader = Administrator::join(&world, "rita", "operate");
    let listed = reader.dsictl(&["identity", "list"]).ends(0);
    assert!(listed.stdout.contains(id), "{listed:?}");
    let bundle = |arguments: &[&str]| {
        let arguments = [&["identity", "bundle"], arguments].concat();
        reader.dsictl(&arguments).ends(0)
    };
    let roots = bundle(&["web"]).stdout;
    dsi_pki::check_root(&dsi_pki::certificate_from_pem(roots.as_bytes()).unwrap()).unwrap();
    assert_eq!(bundle(&["10", "--json"]).json()["roots_pem"], roots);
    let crl = bundle(&["web", "--format", "crl"]).stdout;
    assert!(crl.starts_with("-----BEGIN X509 CRL-----"), "{crl}");
    let key = bundle(&["web", "--format", "jwks"]).json()["keys"][0].clone();
    assert_eq!(key["kid"], before[0]["token_keys"][0]);
    assert!(key["x"].is_string() && key["d"].is_null(), "{key}");

    reader.dsictl(&["identity", "rotate"]).ends(5);
    let unknown = world.dsictl(&["identity", "rotate", "web", "mail"]).ends(1);
    assert!(unknown.stderr.contains("no zone `mail`"), "{unknown:?}");
    assert_eq!(await_list(&world, |_| true), before);

    world.dsictl(&["identity", "rotate", "web"]).ends(0);
    let after = await_list(&world, |all| all[0]["rotation"].is_null());
    assert_ne!(after[0]["roots"], before[0]["roots"]);
    assert_eq!(after[1], before[1]);
    let now = world.dsictl(&["--json", "identity", "rotate", "db", "--now"]);
    let db = now.ends(0).json()["identities"][0].clone();
    assert!(db["zone"] == "db" && db["rotation"].is_null(), "{db}");
    assert_ne!(db["roots"], before[1]["roots"]);
    let journal = world.dsictl(&["--json", "journal", "ls"]).ends(0).stdout;
    assert_eq!(journal.matches("RotateIdentities").count(), 3, "{journal}");
}

#[test]
fn zones_beyond_the_limit_are_reported_and_displace_none() {
    let world = World::start();
    let zone = |scid| format!(r#"<zone name="z{scid}" ScID="{scid}"/>"#);
    apply(&world, &zone(2000));
    await_list(&world, |all| all.len() == 1);
    let zones: String = (10..1034).chain([2000]).map(zone).collect();
    let applied = apply(&world, &zones);
    assert!(applied.stderr.contains("1025 zones may ask"), "{applied:?}");
    let all = await_list(&world, |all| all.len() == 1024);
    assert!(all[1022]["scid"] == 1032 && all[1023]["scid"] == 2000);
}
