// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `nodes`, `from_nodes` and `to_nodes` in `policy can`, `test` and `diff`, and in a boot policy.

use crate::common::{run_with_files as run, shows, world::World};

fn policy(test: &str) -> String {
    format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" files="open">
  <nodes><node name="colby" SnID="2"/><group name="test">{test}</group></nodes>
  <zone name="shop" ScID="10"><workload unit="shop.service"/></zone>
  <zone name="staging" ScID="11"><workload unit="shop.service" nodes="test"/><workload container="shop" nodes="test"/></zone>
  <zone name="db" ScID="20"/>
  <allow id="trial" from="staging" to="db" tcp="5432" to_nodes="test"/></DSP>"#
    )
}

#[test]
fn can_and_test_answer_for_each_node() {
    let policy = policy("50-59");
    for (question, code, parts) in [
        ("default@52 start --unit shop.service", 0, &["staging"][..]),
        (
            "default start --unit shop.service",
            1,
            &["on nodes 50-59", "on any node but 50-59"],
        ),
        (
            "staging connect db --port 5432",
            1,
            &["db@50-59", r#"allow "trial""#],
        ),
    ] {
        let words = ["policy", "can"].into_iter().chain(question.split(' '));
        let run = run(&Vec::from_iter(words.chain(["--policy"])), &[&policy]);
        shows(&run.ends(code).stdout, parts);
    }
    let expectations = "allow default@colby start unit shop.service becomes shop\ndeny staging connect db@colby port 5432";
    let run = run(&["policy", "test", "--policy"], &[&policy, expectations]);
    shows(&run.ends(0).stdout, &["2 passed, 0 failed"]);
}

#[test]
fn diff_shows_what_a_new_member_of_a_group_changes() {
    let policies = ["50-59", "50-59 colby"].map(policy);
    let policies = policies.each_ref().map(String::as_str);
    shows(
        &run(&["policy", "diff"], &policies).ends(1).stdout,
        &[
            "~ processes (unit shop.service, on node colby) now run in staging instead of shop",
            "on node colby (workload)",
            "+ staging may now connect to db@colby port 5432",
        ],
    );
    let json = run(&["policy", "diff", "--json"], &policies).ends(1).json();
    assert_eq!(json["changes"][1]["nodes"]["only"][0], "colby", "{json}");
}

#[test]
fn learn_does_not_replace_a_rule_by_one_for_all_nodes() {
    let arguments = [
        "policy",
        "learn",
        "--replace",
        "trial",
        "/dev/null",
        "--policy",
    ];
    let run = run(&arguments, &[&policy("50")]);
    shows(
        &run.stderr,
        &["or nodes, which the rules that replace it would lose"],
    );
    assert!(run.code != 0 && run.stdout.is_empty());
}

#[test]
fn a_boot_policy_cannot_name_nodes() {
    let world = World::start();
    let [file, out] = ["boot.xml", "boot"].map(|it| world.cluster.file(it).display().to_string());
    std::fs::write(&file, policy("50")).unwrap();
    let run = world.dsictl(&["boot", "policy", &file, "--out", &out]);
    shows(&run.stderr, &["a booting node does not know its SnID"]);
    assert!(run.code != 0 && !std::path::Path::new(&out).exists());
}
