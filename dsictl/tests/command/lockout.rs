// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The lockout checks of fail-safe ports and of the SSH session, against a server.

use std::fs;

use dsi_api::v1::{self, admin_client::AdminClient};
use dsi_transport::profile::Profile;

use crate::common::{
    Run, command, example,
    world::{Temper, World},
};

#[test]
fn a_policy_that_cuts_off_a_fail_safe_port_is_refused_unless_it_is_forced() {
    // A new cluster has one fail-safe port: SSH's.
    let world = World::start_configured("", |_| ());
    world
        .dsictl(&["policy", "apply", &example("two-operators.xml")])
        .ends(0);
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name).display().to_string();
    let shut = file("shut.xml");
    let text = "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\"><rules/></DSP>";
    fs::write(&shut, text).unwrap();
    let refused = world.dsictl(&["policy", "apply", &shut]).ends(1);
    for said in [
        "shut.xml would cut off a fail-safe port of the cluster:\n",
        "TCP port 22 on every node: denied: no rule grants it; policy 1 allows it by network_permission (policy 1:",
        "to keep access, add <network_permission><source_ScID>outside</source_ScID>",
        "--force",
    ] {
        assert!(refused.stderr.contains(said), "{said}: {refused:?}");
    }

    // The server also refuses a client that bypasses `dsictl`.
    let image = file("image");
    let compile = [
        "policy",
        "compile",
        &shut,
        "--out",
        &image,
        "--policy-version",
        "2",
    ];
    world.dsictl(&compile).ends(0);
    let bundle = v1::PolicyBundle {
        version: 2,
        image: fs::read(&image).unwrap(),
        source: text.into(),
        signature: fs::read(file("image.sig")).unwrap(),
    };
    let profile = Profile::load(&world.cluster.profile_directory).unwrap();
    let apply = |force| {
        let request = v1::ApplyPolicyRequest {
            policy: Some(bundle.clone()),
            force,
            ..v1::ApplyPolicyRequest::default()
        };
        world.runtime.block_on(async {
            let mut admin = AdminClient::new(profile.connect().await.unwrap());
            admin.apply_policy(request).await.map(drop)
        })
    };
    let status = apply(false).unwrap_err();
    assert_eq!(status.code(), tonic::Code::FailedPrecondition, "{status}");
    assert!(
        status.message().contains("TCP port 22 on every node"),
        "{status}"
    );
    apply(true).unwrap();

    // A port that is already closed does not count as cut off, and a policy that opens it needs no `--force`.
    world.dsictl(&["policy", "apply", &shut]).ends(0);
    world.dsictl(&["policy", "rollback", "1"]).ends(0);
    let run = world.dsictl(&["policy", "rollback"]).ends(1);
    assert!(run.stderr.contains("fail-safe port"), "{run:?}");
    let run = world.dsictl(&["policy", "rollback", "--force"]).ends(0);
    assert!(run.stderr.contains("fail-safe port"), "{run:?}");
}

#[test]
fn a_canary_that_cuts_off_a_fail_safe_port_is_promoted_with_force_alone() {
    let world = World::start_configured("", |_| ());
    let _munster = world.join("munster", 1, Temper::Willing);
    let open = example("two-operators.xml");
    world.dsictl(&["policy", "apply", &open]).ends(0);
    let directory = tempfile::tempdir().unwrap();
    let shut = directory.path().join("shut.xml").display().to_string();
    let text = "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\"><rules/></DSP>";
    fs::write(&shut, text).unwrap();
    let apply = ["policy", "apply", &shut, "--canary", "munster"];
    world.dsictl(&apply).ends(1);
    world.dsictl(&[&apply[..], &["--force"]].concat()).ends(0);
    let run = world.dsictl(&["policy", "promote", "2"]).ends(1);
    assert!(
        run.stderr
            .contains("policy 2 would cut off a fail-safe port"),
        "{run:?}"
    );
    // Promoting also warns of cutting off the administrator's SSH session, to port 22 of the node from outside.
    let nodes = world.dsictl(&["--json", "node", "list"]).ends(0).json();
    let address = nodes["nodes"][0]["addresses"][0].as_str().unwrap();
    let run: Run = command(&["policy", "promote", "2", "--force"])
        .env("DSI_PROFILE", &world.cluster.profile_directory)
        .env("SSH_CONNECTION", format!("192.0.2.9 40000 {address} 22"))
        .output()
        .unwrap()
        .into();
    assert!(run.stderr.contains("cut off this SSH session"), "{run:?}");
    assert!(
        run.stdout.contains("policy 4 is active on 1 of 1"),
        "{run:?}"
    );
}

#[test]
fn a_policy_that_would_cut_off_its_administrator_is_refused() {
    let world = World::start();
    let _colby = world.join("colby", 1, Temper::Willing);
    let nodes = world.dsictl(&["--json", "node", "list"]).ends(0).json();
    let address = nodes["nodes"][0]["addresses"][0]
        .as_str()
        .unwrap()
        .to_owned();
    let old = example("two-operators.xml");
    world.dsictl(&["policy", "apply", &old]).ends(0);
    let directory = tempfile::tempdir().unwrap();
    let shut = directory.path().join("shut.xml").display().to_string();
    let text = fs::read_to_string(&old).unwrap();
    let rule = "<grant>send connect</grant>";
    assert_eq!(text.matches(rule).count(), 1);
    fs::write(&shut, text.replace(rule, "<grant>send</grant>")).unwrap();

    let over = |connection: &str, arguments: &[&str]| -> Run {
        let mut dsictl = command(&[&["policy"], arguments].concat());
        dsictl.env("DSI_PROFILE", &world.cluster.profile_directory);
        dsictl.env("SSH_CONNECTION", connection);
        dsictl.output().unwrap().into()
    };
    let session = format!("192.0.2.9 40000 {address} 22");
    let refused = over(&session, &["apply", &shut]).ends(1);
    for said in [
        "shut.xml would cut off this SSH session, from 192.0.2.9 to port 22 of colby:\n",
        "network:connect: denied: no rule grants it\n",
        "to keep access, add <network_permission>",
        "--confirm-within 2m",
    ] {
        assert!(refused.stderr.contains(said), "{said}: {refused:?}");
    }
    assert_eq!(
        world.dsictl(&["--json", "status"]).json()["policy_version"],
        1
    );

    // The accepted cases: a policy that keeps the session, a session to another machine, and a policy that rolls back
    // by itself.
    let run = over(&session, &["apply", &old]).ends(0);
    assert!(!run.stderr.contains("cut off"), "{run:?}");
    let elsewhere = "192.0.2.9 40000 203.0.113.5 22";
    let run = over(elsewhere, &["apply", &shut]).ends(0);
    assert!(!run.stderr.contains("cut off"), "{run:?}");
    over(&session, &["rollback"]).ends(0);
    let run = over(&session, &["rollback"]).ends(1);
    assert!(run.stderr.contains("policy 3 would cut off"), "{run:?}");
    let run = over(&session, &["apply", &shut, "--confirm-within", "10m"]).ends(0);
    assert!(run.stderr.contains("would cut off"), "{run:?}");
    over(&session, &["rollback"]).ends(0);
    let run = over(&session, &["apply", &shut, "--force"]).ends(0);
    assert!(run.stderr.contains("would cut off"), "{run:?}");
    // An access that the active policy already denies does not count as cut off by the new one.
    let run = over(&session, &["apply", &shut]).ends(0);
    assert!(!run.stderr.contains("would cut off"), "{run:?}");
    for said in [
        "shut.xml does not allow this SSH session, from 192.0.2.9 to port 22 of colby, but neither does the active \
         policy",
        "network:connect: denied: no rule grants it",
    ] {
        assert!(run.stderr.contains(said), "{said}: {run:?}");
    }
}
