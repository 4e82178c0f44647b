// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy import`, without a cluster.

use std::{fs, path::Path};

use crate::common::{Run, command, dsictl, shows};

pub const DB: &str = "\
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: db
spec:
  podSelector:
    matchLabels: {app: db}
  ingress:
  - from:
    - podSelector:
        matchLabels: {app: web}
    ports:
    - port: 5432
";

pub fn write(directory: &Path, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = directory.join(name);
    fs::write(&path, content).unwrap();
    path.display().to_string()
}

#[test]
fn the_printed_policy_is_valid_and_gives_the_verdicts_of_its_input() {
    let directory = tempfile::tempdir().unwrap();
    let input = write(directory.path(), "db.yaml", DB);
    let run = dsictl(&["policy", "import", "-n", "shop", &input]).ends(0);
    assert!(run.stderr.contains("warning[own-node]: "), "{run:?}");
    assert!(
        run.stdout.contains("<!-- Not expressed (localhost): "),
        "{run:?}"
    );
    assert!(!run.stdout.contains(" files="), "{run:?}");
    let policy = write(directory.path(), "db.xml", &run.stdout);
    let warnings = dsictl(&["policy", "validate", &policy]).ends(0).stderr;
    assert!(!warnings.contains("warning["), "{warnings}");
    for (client, port, code) in [
        ("shop.web", "5432", 0),
        ("shop.web", "5433", 1),
        ("shop.other", "5432", 1),
        ("default", "5432", 1),
    ] {
        dsictl(&[
            "policy",
            "can",
            "--policy",
            &policy,
            client,
            "network:connect",
            "shop.db",
            "--port",
            port,
        ])
        .ends(code);
    }

    // The input is UTF-16 with CRLF, as PowerShell saves it, and comes on standard input.
    let text = format!("\u{feff}{}", DB.replace('\n', "\r\n"));
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let stdin = fs::File::open(write(directory.path(), "utf16.yaml", utf16)).unwrap();
    let piped = command(&["policy", "import", "-n", "shop", "-"])
        .stdin(stdin)
        .output();
    assert_eq!(Run::from(piped.unwrap()).ends(0).stdout, run.stdout);
}

#[test]
fn scripts_can_tell_whether_everything_was_expressed() {
    let directory = tempfile::tempdir().unwrap();
    let strict = |text: &str, options: &[&str]| {
        let input = write(directory.path(), "in.yaml", text);
        dsictl(&[&["--json", "policy", "import", "--strict", &input], options].concat())
    };
    let options = ["--allow-from-nodes", "--allow-within-zones"];
    assert_eq!(strict(DB, &[]).ends(1).json()["exact"], false);
    let widened = strict(DB, &options).ends(0).json();
    assert_eq!(
        (
            &widened["exact"],
            widened["widened"].as_array().unwrap().len()
        ),
        (&false.into(), 2)
    );

    let named = strict(&DB.replace("5432", "sql"), &options).ends(1);
    let gap = &named.json()["not_expressed"][0];
    assert_eq!(
        (&gap["code"], &gap["line"]),
        (&"named-port".into(), &13.into())
    );
    assert_eq!(named.stderr, "");

    let open = format!("{DB}  - {{}}\n");
    assert_eq!(strict(&open, &[]).ends(0).json()["exact"], true);
}

const CILIUM: &str = r#"
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: web, namespace: shop}
specs:
- endpointSelector: {matchLabels: {app: web}}
  egress:
  - toFQDNs: [{matchPattern: "*.example.com"}]
    toPorts: [{ports: [{port: "80"}], rules: {http: [{method: GET}]}}]
---
apiVersion: cilium.io/v2
kind: CiliumClusterwideNetworkPolicy
metadata: {name: hosts}
spec: {nodeSelector: {}, ingress: [{}]}
---
apiVersion: policy.networking.k8s.io/v1alpha2
kind: ClusterNetworkPolicy
metadata: {name: lab}
spec: {tier: Admin, priority: 1, subject: {namespaces: {}}, egress: [{action: Deny, to: [{networks: [192.168.7.0/24]}]}]}
"#;

#[test]
fn other_languages_are_wider_only_on_request() {
    let directory = tempfile::tempdir().unwrap();
    let input = write(directory.path(), "in.yaml", CILIUM);
    let refused = dsictl(&["policy", "import", &input]).ends(4);
    shows(&refused.stderr, &["in.yaml:14: hosts cannot be imported"]);
    let networks = "--pod-network 10.244.0.0/16,fd00::/48 --node-network 10.0.0.0/24";
    for (options, gaps, code) in [
        (
            "--allow-subdomains",
            "requests cluster-addresses cluster-addresses",
            1,
        ),
        (
            &format!("--allow-any-request {networks}"),
            "name-pattern",
            1,
        ),
        (
            &format!("--allow-any-request --allow-subdomains {networks}"),
            "",
            0,
        ),
    ] {
        let line = format!("--json policy import {input} --skip hosts {options}");
        let result = dsictl(&line.split(' ').collect::<Vec<_>>()).ends(0).json();
        let located = result["not_expressed"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["line"].is_u64());
        let codes: Vec<_> = located.map(|it| it["code"].as_str().unwrap()).collect();
        assert_eq!(codes.join(" "), gaps);
        let policy = write(
            directory.path(),
            "out.xml",
            result["document"].as_str().unwrap(),
        );
        let question = ["shop.web", "connect", "www.example.com", "--port", "80"];
        dsictl(&[&["policy", "can", "--policy", &policy], &question[..]].concat()).ends(code);
    }
}

#[test]
fn a_policy_that_depends_on_the_cluster_is_refused_with_the_option_that_decides() {
    let directory = tempfile::tempdir().unwrap();
    let calico = "{apiVersion: projectcalico.org/v3, kind: GlobalNetworkPolicy, metadata: {name: p}, spec: {selector: all()}}";
    let cilium = DB.replace("app: db", "io.cilium.k8s.policy.cluster: default");
    for (text, name, option, value) in [
        (calico, "p", "--pods-only", "p"),
        (calico, "p", "--pods-only", "*"),
        (&cilium, "default/db", "--cluster-name", "default"),
    ] {
        let input = write(directory.path(), "in.yaml", text);
        let refused = dsictl(&["policy", "import", &input]).ends(4);
        shows(
            &refused.stderr,
            &[&format!(" {name} cannot be imported"), option],
        );
        assert_eq!(refused.stdout, "");
        dsictl(&["policy", "import", &input, option, value]).ends(0);
    }
}

#[test]
fn too_many_combinations_are_refused_with_the_command_that_adds_workloads() {
    let directory = tempfile::tempdir().unwrap();
    let policy = |n| {
        let own = DB.replace("name: db", &format!("name: db{n}"));
        format!("---\n{}", own.replace("app: web", &format!("client{n}: a")))
    };
    let policies = write(
        directory.path(),
        "in.yaml",
        String::from_iter((0..10).map(policy)),
    );
    let refused = dsictl(&["policy", "import", &policies]).ends(4);
    shows(
        &refused.stderr,
        &["client0", "default/db0", "kubectl get deploy,"],
    );
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: sql, labels: {app: db}}}";
    let pod = write(directory.path(), "pod.yaml", pod);
    let imported = dsictl(&["policy", "import", &policies, &pod]).ends(0);
    shows(&imported.stdout, &["<zone name=\"default.sql\""]);
}

#[test]
fn the_input_can_be_larger_than_a_policy() {
    let directory = tempfile::tempdir().unwrap();
    let note = "x".repeat(1 << 18);
    let pod = format!(
        "---\napiVersion: v1\nkind: Pod\nmetadata:\n  annotations:\n    note: |\n      {note}\n"
    );
    let input = write(
        directory.path(),
        "in.yaml",
        format!("{DB}{}", pod.repeat(65)),
    );
    shows(
        &dsictl(&["policy", "import", &input]).ends(0).stderr,
        &["65 `Pod`"],
    );
}

#[test]
fn bad_input_prints_no_policy() {
    let directory = tempfile::tempdir().unwrap();
    let good = write(directory.path(), "good.yaml", DB);
    let bad = write(
        directory.path(),
        "bad.yaml",
        DB.replace("    ports:", "   ports:"),
    );
    let run = dsictl(&["policy", "import", &good, &bad]).ends(4);
    assert!(
        run.stderr
            .starts_with(&format!("error: {bad}:12: invalid YAML: ")),
        "{run:?}"
    );
    assert_eq!(run.stdout, "");
    dsictl(&["policy", "import", &good, "/nonexistent.yaml"]).ends(2);
    dsictl(&["policy", "import", &good, "--namespace", "*"]).ends(2);
}

#[test]
fn the_name_of_a_file_stays_text() {
    let directory = tempfile::tempdir().unwrap();
    let input = write(
        directory.path(),
        "--><x>\u{1b}[2J\n.yaml",
        DB.replace("5432", "sql"),
    );
    let run = dsictl(&["policy", "import", &input]).ends(0);
    assert!(
        run.stderr.contains("--><x>\\u{1b}[2J\\n.yaml:13: "),
        "{run:?}"
    );
    assert!(
        run.stdout.contains("- -><x>\\u{1b}[2J\\n.yaml:13: "),
        "{run:?}"
    );
}
