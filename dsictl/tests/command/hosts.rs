// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Host names in `policy can`, `test` and `diff`.

use crate::common::{run_with_files as run, shows};

fn policy(settings: &str, servers: &str) -> String {
    format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" files="open" {settings}><zone name="shop" ScID="10"/>
  <allow from="shop" to="default" udp="53" tcp="53"/>
  <allow id="pay" from="shop" to="outside" {servers} tcp="443"/></DSP>"#
    )
}

#[test]
fn can_and_test_take_a_name() {
    let policy = policy("", r#"names="api.example.com *.bücher.example""#);
    for (question, code, text) in [
        (
            "shop connect api.example.com --port 443",
            0,
            r#"allow "pay""#,
        ),
        (
            "shop connect outside:cdn.Bücher.example --port 443",
            0,
            "allowed",
        ),
        (
            "shop connect outside --port 443",
            1,
            "at *.xn--bcher-kva.example, api.example.com",
        ),
        ("shop connect www.example.com --port 443", 1, "no rule"),
        ("shop connect outside:192.0.2.1 --port 443", 1, "no rule"),
    ] {
        let words = ["policy", "can"].into_iter().chain(question.split(' '));
        let run = run(&Vec::from_iter(words.chain(["--policy"])), &[&policy]);
        shows(&run.ends(code).stdout, &[text]);
    }
    let expectations =
        "allow shop connect api.example.com port 443\ndeny shop connect api.example.com port 80";
    let test = |expectations| run(&["policy", "test", "--policy"], &[&policy, expectations]);
    shows(&test(expectations).ends(0).stdout, &["2 passed, 0 failed"]);
    let guards = "deny shop connect outside port 443\ndeny shop connect outside port 80";
    shows(&test(guards).ends(1).stdout, &["1 passed, 1 failed"]);
}

#[test]
fn diff_shows_names_that_come_go_or_stay() {
    let diff = |flags: &[&str], old: &str, new: &str| {
        run(&[&["policy", "diff"], flags].concat(), &[old, new]).ends(1)
    };
    let [open, old, new] =
        ["", "names='a.test b.test'", "names='b.test *.c.test'"].map(|it| policy("", it));
    shows(
        &diff(&[], &old, &new).stdout,
        &[
            "+ shop may now connect to outside port 443 at *.c.test (names)",
            "- shop may no longer connect to outside port 443 at a.test (names)",
        ],
    );
    shows(
        &diff(&[], &open, &old).stdout,
        &[
            "- shop may no longer connect to outside port 443",
            "~ shop may still connect to outside port 443 at a.test, b.test",
        ],
    );
    let json = diff(&["--json"], &old, &new).json();
    assert_eq!(json["changes"][0]["kind"], "names", "{json}");
    let listed = policy("resolvers='default 192.0.2.53'", "names='a.test b.test'");
    shows(
        &diff(&[], &old, &listed).stdout,
        &[
            "192.0.2.53",
            "instead of those of each node's own resolvers",
        ],
    );
}
