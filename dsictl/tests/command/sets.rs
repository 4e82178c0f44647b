// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Named sets of addresses and ports in `policy can`, `test` and `diff`.

use crate::common::{run_with_files as run, shows};

const ALLOW: &str = r#"<allow id="staff" from="office" to="shop" tcp="web"/>"#;

fn policy(office: &str, rules: &str) -> String {
    format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" files="open"><zone name="shop" ScID="10"/>
  <addresses name="office">{office}</addresses><ports name="web">80 443</ports>{rules}</DSP>"#
    )
}

#[test]
fn can_and_test_take_the_names_of_sets() {
    let policy = policy("198.51.100.0/24 2001:db8:5::/48", ALLOW);
    for (question, code, text) in [
        (
            "outside:office connect shop --port web",
            0,
            r#"allow "staff""#,
        ),
        ("office connect shop --port 22", 1, "no rule"),
        (
            "outside connect shop --port 80",
            1,
            "outside:office -> shop",
        ),
    ] {
        let words = ["policy", "can"].into_iter().chain(question.split(' '));
        let run = run(&Vec::from_iter(words.chain(["--policy"])), &[&policy]);
        shows(&run.ends(code).stdout, &[text]);
    }
    let expectations =
        "allow outside:office connect shop port web\ndeny shop connect outside:office port web";
    let run = run(&["policy", "test", "--policy"], &[&policy, expectations]);
    shows(&run.ends(0).stdout, &["2 passed, 0 failed"]);
}

#[test]
fn diff_names_sets_in_text_and_lists_their_members_in_json() {
    let (one, two) = ("198.51.100.0/24", "198.51.100.0/24 203.0.113.7");
    let [none, old, new] = [policy(one, ""), policy(one, ALLOW), policy(two, ALLOW)];
    let added = run(&["policy", "diff"], &[&none, &old]).ends(1).stdout;
    shows(
        &added,
        &["+ outside:office may now connect to shop port web"],
    );
    let grown = run(&["policy", "diff"], &[&old, &new]).ends(1).stdout;
    shows(&grown, &["203.0.113.7", "(added to office)"]);
    let json = run(&["policy", "diff", "--json"], &[&none, &old]).ends(1);
    shows(&json.json()["changes"].to_string(), &[one, "443"]);
}

#[test]
fn a_long_list_is_spelt_by_its_name_and_a_change_by_its_members() {
    let list = String::from_iter((0..1000).map(|n| format!("10.{}.{}.7 ", n / 250, n % 250)));
    let rules = r#"<allow from="shop" to="outside" tcp="443"/><deny from="shop" to="office"/>"#;
    let [old, new] =
        [list.as_str(), &list.replace("10.2.9.7 ", "")].map(|list| policy(list, rules));
    let answer = run(
        &["policy", "can", "shop", "connect", "outside", "--policy"],
        &[&old],
    );
    shows(
        &answer.ends(1).stdout,
        &["outside (any but office) port 443: allowed"],
    );
    let changes = run(&["policy", "diff"], &[&old, &new]).ends(1).stdout;
    shows(
        &changes,
        &["+ shop may now connect to outside:10.2.9.7 (removed from office) port 443"],
    );
}

#[test]
fn a_test_file_may_end_its_lines_with_cr() {
    let policy = policy("198.51.100.0/24", ALLOW);
    let lines = [
        "# staff",
        "allow outside:office connect shop port web",
        "allow outside connect shop port 22",
    ];
    let [clean, saved] = ["\n", "\r"].map(|end| {
        let run = run(
            &["policy", "test", "--policy"],
            &[&policy, &lines.join(end)],
        );
        run.ends(1).stdout
    });
    for stdout in [clean, saved] {
        shows(&stdout, &[":3", "1 passed, 1 failed"]);
    }
}

#[test]
fn a_policy_beyond_a_limit_is_invalid() {
    let limit = dsp_schema::MAX_SOURCE_LEN;
    let refused = run(&["policy", "validate"], &[&" ".repeat(limit + 2)]).ends(4);
    shows(&refused.stderr, &[&format!("the limit is {limit} bytes")]);

    let hosted = r#"<contexts><context ScID="100-1300000" name="many"/></contexts>
        <rules><hosting><SnID>1</SnID><ScID>many</ScID></hosting></rules>"#;
    let refused = run(&["policy", "validate"], &[&policy("192.0.2.1", hosted)]).ends(4);
    let limit = format!("the limit is {}", dsi_bundle::policy::MAX_IMAGE);
    shows(&refused.stderr, &["line 3: ", &limit]);
}
