// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `policy reach` finds the bridges between a hosting provider's customers. `policy test` and `diff` guard them.

use serde_json::json;

use crate::common::{Run, run_with_files as run, shows};

/// Three customers, whom denies separate from each other.
const HOSTING: &str = include_str!("reach/hosting.xml");

fn with(rules: &str) -> String {
    HOSTING.replace("</DSP>", &format!("{rules}</DSP>"))
}

fn reach(question: &str) -> Run {
    let words = ["policy", "reach"].into_iter().chain(question.split(' '));
    run(&Vec::from_iter(words.chain(["--policy"])), &[HOSTING])
}

fn test(expectations: &str, policy: &str) -> Run {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("expected");
    std::fs::write(&file, expectations).unwrap();
    run(
        &["policy", "test", file.to_str().unwrap(), "--policy"],
        &[policy],
    )
}

#[test]
fn the_bridges_between_customers_are_listed_with_their_rules() {
    shows(
        &reach("alpha beta").ends(0).stdout,
        &[
            "alpha-web -> nginx -> beta-app\n",
            r#"alpha-web -> nginx: answers the requests of nginx (allow "alpha-php", line 33)"#,
            "alpha-web -> nginx: writes /home/alpha/www/wp-content, which nginx reads (files, line 30; files, line 13)",
            r#"nginx -> beta-app: connects to tcp 8002 (allow "beta-http", line 48)"#,
            "alpha-web -> backup -> postgresql\n",
            "alpha-web -> backup: writes /run/fpm-alpha, which backup reads (files, line 30; files, line 27)",
            "backup -> postgresql: reads /run/postgresql, which postgresql writes (files, line 27; files, line 18)",
            "alpha-staff -> default -> postgresql\n",
            r#"alpha-staff -> default: connects to /run/systemd/private (allow "sudo", line 25)"#,
            r#"default -> postgresql: connects to tcp 5432 (allow "tunnel-postgresql", line 23)"#,
            "default -> postgresql: controls the programs and files of postgresql, as root (needs no rule)",
            "3 chains lead from alpha to beta; any other passes through one of nginx, backup, default\n",
        ],
    );
    shows(
        &reach("beta-staff default").ends(0).stdout,
        &["writes /var/spool/cron/crontabs: cron and at run commands from it (files, line 47)"],
    );
}

#[test]
fn accepted_bridges_are_left_out() {
    shows(
        &reach("alpha gamma --except nginx,backup,default")
            .ends(0)
            .stdout,
        &[
            r#"alpha-web -> mariadb: connects to tcp 3306 (allow "alpha-db", line 34)"#,
            "1 chain leads from alpha to gamma, apart from any through nginx, backup, default; any other passes through mariadb too\n",
        ],
    );
    let none = reach("alpha beta --except nginx,backup,default").ends(1);
    shows(&none.stdout, &["no chain leads from alpha to beta"]);
    shows(&none.stderr, &["ask about `outside`"]);
}

#[test]
fn json_has_each_step_and_says_whether_chains_are_missing() {
    let all = reach("alpha beta --json").ends(0).json();
    assert_eq!(all["more"], false);
    let chain = &all["chains"][0];
    assert_eq!(chain["zones"], json!(["alpha-web", "nginx", "beta-app"]));
    let way = &chain["steps"][1]["ways"][0];
    assert_eq!(way["kind"], "network");
    assert_eq!(way["rules"][0]["id"], "beta-http");

    let cut = reach("alpha beta --limit 2 --json").ends(0).json();
    assert_eq!(cut["more"], true);
    assert_eq!(cut["chains"].as_array().unwrap().len(), 2);
    shows(
        &reach("alpha beta --limit 2").ends(0).stdout,
        &["more than 2 chains lead from alpha to beta; raise --limit"],
    );
}

#[test]
fn an_expectation_names_the_accepted_bridges() {
    let expected =
        "deny alpha reach beta except nginx backup default\nallow outside reach postgresql\n";
    test(expected, HOSTING).ends(0);
    shows(
        &test("deny alpha reach beta except nginx backup\n", HOSTING)
            .ends(1)
            .stdout,
        &["alpha-staff -> default -> postgresql", r#"allow "sudo""#],
    );
    let cache = r#"<zone name="cache" ScID="1030"/><allow id="cache" from="alpha-web beta-app" to="cache" tcp="11211"/>"#;
    shows(
        &test(expected, &with(cache)).ends(1).stdout,
        &["alpha-web -> cache -> beta-app"],
    );
    shows(
        &test(
            "allow alpha reach beta except nginx backup default\n",
            HOSTING,
        )
        .ends(1)
        .stdout,
        &["no chain"],
    );
}

#[test]
fn diff_reports_only_a_new_chain_between_operators() {
    let diff =
        |before: &str, after: &str| run(&["policy", "diff"], &[before, after]).ends(1).stdout;
    let cache = |clients| {
        with(&format!(
            r#"<zone name="cache" ScID="1030"/><allow id="cache" from="{clients}" to="cache" tcp="11211"/>"#
        ))
    };
    let (own, shared) = (cache("alpha-web"), cache("alpha-web beta-app"));
    shows(
        &diff(&own, &shared),
        &[
            "! new chain between operators: beta-app -> cache -> alpha-web\n",
            "! new chain between operators: alpha-web -> cache -> beta-app\n",
            r#"beta-app -> cache: connects to tcp 11211 (allow "cache", line"#,
        ],
    );
    let reading = HOSTING.replace(
        r#"<files read="/home/beta""#,
        r#"<files read="/home/beta /home/alpha/www""#,
    );
    shows(
        &diff(HOSTING, &reading),
        &["! new chain between operators: beta-app -> alpha-web\n"],
    );
    for (before, after) in [
        (&*shared, &*own),
        // Another port of a link that exists, and a link within one operator.
        (
            HOSTING,
            &with(r#"<allow from="nginx" to="beta-app" tcp="8003"/>"#),
        ),
        (
            HOSTING,
            &with(r#"<allow from="postgresql" to="beta-redis" tcp="6402"/>"#),
        ),
    ] {
        let output = diff(before, after);
        assert!(!output.contains("chain"), "{output}");
    }
}

#[test]
fn mistakes_are_explained() {
    for (question, parts) in [
        (
            "alpah beta",
            [
                r#"no zone, group or account "alpah""#,
                "did you mean alpha?",
            ],
        ),
        (
            "alpha nobody",
            [r#""nobody""#, "name one that the policy declares"],
        ),
        (
            "alpha beta --except ngnix",
            [r#""ngnix""#, "did you mean nginx?"],
        ),
        // Leaving that zone out would hide the chains from beta-staff to it.
        (
            "staff alpha",
            ["alpha-staff is at both ends", "no zone in common"],
        ),
    ] {
        shows(&reach(question).ends(2).stderr, &parts);
    }
    for (line, part) in [
        ("deny alpha reach beta nginx", "after `except`"),
        ("deny alpha reach beta except ngnix", "did you mean nginx?"),
    ] {
        shows(&test(line, HOSTING).ends(2).stderr, &[part]);
    }
}

#[test]
fn group_of_all_customers_does_not_hide_a_new_chain_between_them() {
    let policy = |rule: &str| {
        format!(
            r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
                <zone name="a" ScID="10"/><zone name="b" ScID="11"/>
                <contexts><group name="all">a b</group><group name="alpha">a</group><group name="beta">b</group></contexts>
                {rule}
            </DSP>"#
        )
    };
    let policies = [policy(""), policy(r#"<allow from="a" to="b" tcp="80"/>"#)];
    let run = crate::common::run_with_files(&["policy", "diff"], &[&policies[0], &policies[1]]);
    assert!(
        run.stdout.contains("new chain between operators"),
        "{run:?}"
    );
}
