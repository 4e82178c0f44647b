// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A cluster whose policy is from an earlier release, on its way to the safe defaults and back.

use std::fs;

use dsi_api::v1;
use dsi_bundle::signature::{load_signer, sign_detached};
use dsi_engine::image::FORMAT;
use dsi_testing::Cluster;
use dsp_schema::{CompileInput, Defaults, Policy, compile::with_version};

use crate::common::{Run, shows, world::World};

/// Sets no attribute but the mode.
const POLICY: &str = "<DSP xmlns='urn:dsi:dsp:1' mode='enforcing'>\
    <zone name='web' ScID='10'/><zone name='db' ScID='20'/>\
    <allow from='web' to='db' unix='/run/db'/><deny from='web' to='db'/></DSP>";

/// Keeps the simulated nodes, which have no tunnel, out of the way.
fn unencrypted() -> String {
    POLICY.replace("mode=", "encryption='optional' mode=")
}

/// The request that the `dsictl` of 1.1.0 sends for a policy.
pub fn former_request(cluster: &Cluster, source: &str, version: u64) -> v1::ApplyPolicyRequest {
    let input = CompileInput {
        cluster_uuid: cluster.uuid().into_bytes(),
        version,
    };
    let model = Policy::parse_with("policy", source.as_bytes(), Defaults::Former).unwrap();
    let image = model.compile(&input).unwrap();
    let key = fs::read_to_string(cluster.file("signer.key")).unwrap();
    let signer = load_signer(&key, &fs::read(cluster.file("anchor.der")).unwrap()).unwrap();
    v1::ApplyPolicyRequest {
        policy: Some(v1::PolicyBundle {
            version,
            signature: sign_detached(&signer, &image).unwrap(),
            image,
            source: source.into(),
        }),
        ..Default::default()
    }
}

fn apply_former(world: &World, source: &str, version: u64) -> Result<(), tonic::Status> {
    let cluster = &world.cluster;
    let request = former_request(cluster, source, version);
    world
        .runtime
        .block_on(async { cluster.admin().await.apply_policy(request).await.map(drop) })
}

/// A stored image, without its version.
fn image(world: &World, version: u64) -> Vec<u8> {
    let answer = world.runtime.block_on(async {
        let mut admin = world.cluster.admin().await;
        admin.get_policy(v1::GetPolicyRequest { version }).await
    });
    with_version(&answer.unwrap().into_inner().policy.unwrap().image, 0)
}

fn apply(world: &World, source: &str, options: &[&str]) -> Run {
    let file = world.cluster.file("policy.xml");
    fs::write(&file, source).unwrap();
    world.dsictl(&[&["policy", "apply", file.to_str().unwrap()], options].concat())
}

fn run(world: &World, line: &str) -> Run {
    world.dsictl(&Vec::from_iter(line.split(' ')))
}

/// Whether the active policy has the former verdicts, by `policy can`.
#[track_caller]
fn has_former_verdicts(world: &World, expected: bool) {
    let code = i32::from(!expected);
    run(world, "policy can web write /etc/cron.d/job").ends(code);
    run(world, "policy can web unix_connect db --path /run/db").ends(code);
    let doctor = run(world, "--json doctor");
    assert_eq!(
        doctor.stdout.contains("former-defaults"),
        expected,
        "{doctor:?}"
    );
}

#[test]
fn the_new_defaults_are_listed_and_need_consent() {
    let world = World::start();
    apply_former(&world, POLICY, 1).unwrap();
    has_former_verdicts(&world, true);
    let unchanged = apply(&world, POLICY, &["--if-changed"]).ends(0);
    shows(
        &unchanged.stderr,
        &["former-defaults", "--accept-new-defaults"],
    );

    let changes = [
        "public ones: web, db",
        "files=\"open\"",
        "encryption=\"optional\"",
        "kernel_sockets=\"exempt\"",
        "AF_UNIX",
        "/run/db",
    ];
    shows(
        &apply(&world, POLICY, &["--dry-run"]).ends(0).stdout,
        &changes,
    );
    let refused = apply(&world, POLICY, &[]).ends(1);
    shows(&refused.stdout, &changes);
    shows(
        &refused.stderr,
        &["nothing was applied", "--accept-new-defaults"],
    );
    let kept = apply(&world, &unencrypted(), &["--dry-run"]).ends(0);
    assert!(!kept.stdout.contains("WireGuard"), "{kept:?}");
    has_former_verdicts(&world, true);

    apply(&world, POLICY, &["--if-changed", "--accept-new-defaults"]).ends(0);
    has_former_verdicts(&world, false);
    let next = apply(&world, &unencrypted(), &[]).ends(0);
    assert!(!next.stdout.contains("defaults"), "{next:?}");
}

#[test]
fn the_list_names_the_zones_of_users_and_those_that_follow_links() {
    let world = World::start();
    apply_former(&world, POLICY, 1).unwrap();
    let list = |policy: &str| apply(&world, policy, &["--dry-run"]).ends(0).stdout;
    let of_user = POLICY.replace(
        "ScID='10'/>",
        "ScID='10' files='open'><workload user='2000'/></zone>",
    );
    shows(
        &list(&of_user),
        &["rules of these zones: web\n", "that zone too: db\n"],
    );
    let open = list(&POLICY.replace("mode=", "files='open' mode="));
    assert!(
        !open.contains("gives up root") && !open.contains("symbolic link"),
        "{open}"
    );
}

#[test]
fn the_list_names_the_addresses_that_would_be_cut_off() {
    let world = World::start();
    let munster = world.join_at("munster", &["192.0.2.1"], FORMAT);
    let _colby = world.join_at("colby", &["192.0.2.2"], FORMAT);
    apply_former(&world, POLICY, 1).unwrap();
    crate::net::report(&world, &munster, &["192.0.2.1/24", "198.51.100.1/24"]);
    world.poll(&["status"], |run| run.stdout.contains("198.51.100.1"));
    let list = || apply(&world, POLICY, &["--dry-run"]).ends(0).stdout;
    shows(&list(), &["198.51.100.1 of munster", "dsictl net accept"]);
    run(&world, "net accept 198.51.100.0/24").ends(0);
    assert!(!list().contains("198.51.100.1"));
}

#[test]
fn every_rollback_restores_the_stored_image() {
    let world = World::start();
    apply_former(&world, POLICY, 1).unwrap();
    let trial = ["--accept-new-defaults", "--confirm-within", "1h"];
    apply(&world, POLICY, &trial).ends(0);
    has_former_verdicts(&world, false);
    assert_eq!(image(&world, 3), image(&world, 1));
    run(&world, "policy rollback").ends(0);
    has_former_verdicts(&world, true);

    apply(&world, POLICY, &trial).ends(0);
    run(&world, "policy confirm 4").ends(0);
    has_former_verdicts(&world, false);
    // The previous policy has the same text.
    run(&world, "policy rollback").ends(0);
    assert_eq!(image(&world, 7), image(&world, 1));
    has_former_verdicts(&world, true);
    run(&world, "policy rollback").ends(0);
    assert_eq!(image(&world, 8), image(&world, 2));
}

#[test]
fn a_half_upgraded_cluster_takes_changes_with_the_former_defaults() {
    let world = World::start();
    let _old = world.join_at("old", &["10.0.0.1"], FORMAT - 1);
    world.poll(&["node", "list"], |list| list.stdout.contains("connected"));
    apply_former(&world, POLICY, 1).unwrap();
    let permissive = POLICY.replace("enforcing", "permissive");
    let applied = apply(&world, &permissive, &["--confirm-within", "1h"]).ends(0);
    shows(&applied.stderr, &["former-defaults", "old"]);
    run(&world, "policy confirm 2").ends(0);
    assert_eq!(Defaults::of_image(&image(&world, 4)), Defaults::Former);
    run(&world, "policy rollback").ends(0);
    has_former_verdicts(&world, true);
    let refused = apply(&world, &unencrypted(), &["--accept-new-defaults"]).ends(1);
    shows(&refused.stderr, &["cannot enforce it: old"]);

    let ports = String::from_iter((1..=65).map(|n| format!("{} ", 2 * n)));
    let rule = format!("<allow from='db' to='web' tcp='{ports}'/></DSP>");
    let refused = apply(&world, &POLICY.replace("</DSP>", &rule), &[]).ends(4);
    shows(
        &refused.stderr,
        &["former-defaults", "more than 64 port ranges"],
    );
}

#[test]
fn an_earlier_dsictl_cannot_undo_the_new_defaults_except_by_a_rollback() {
    let world = World::start();
    apply_former(&world, POLICY, 1).unwrap();
    apply(&world, POLICY, &["--accept-new-defaults"]).ends(0);
    let refusal = apply_former(&world, &unencrypted(), 3).unwrap_err();
    shows(refusal.message(), &["upgrade dsictl"]);
    apply_former(&world, POLICY, 3).unwrap();
}
