// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy drift`, against a file and against a real server.

use std::path::Path;

use dsi_api::v1;
use serde_json::{Value, json};

use crate::{
    common::{
        Run, dsictl, shows,
        world::{Temper, World},
    },
    import::{DB, write},
};

const NAMES: &str = "---
{apiVersion: projectcalico.org/v3, kind: NetworkPolicy, metadata: {name: web},
 spec: {selector: app == 'web', egress: [{action: Allow, destination: {domains: [api.example.com]}}, {action: Allow, destination: {namespaceSelector: all()}}]}}
";

/// Imports some objects, and returns the JSON result.
fn import(directory: &Path, objects: &str) -> Value {
    let input = write(directory, "in.yaml", objects);
    dsictl(&["--json", "policy", "import", "-n", "shop", &input])
        .ends(0)
        .json()
}

fn against_file(directory: &Path, policy: &str, objects: &str, options: &[&str]) -> Run {
    let policy = write(directory, "pods.xml", policy);
    let input = write(directory, "now.yaml", objects);
    dsictl(
        &[
            &["policy", "drift", "-n", "shop", "--policy", &policy, &input],
            options,
        ]
        .concat(),
    )
}

#[test]
fn changed_objects_are_drift_and_the_operators_own_rules_are_not() {
    let directory = tempfile::tempdir().unwrap();
    let objects =
        format!("{DB}{NAMES}---\n{{apiVersion: v1, kind: Pod, metadata: {{name: manifest}}}}");
    let imported = import(directory.path(), &objects);
    let mut policy = imported["document"].as_str().unwrap().to_owned();
    let own = r#"<zone name="ops" ScID="9"><workload unit="ops.service"/></zone>
        <allow from="ops outside" to="shop.db" tcp="22"/><deny from="shop.web" to="default"/></DSP>"#;
    for (old, new) in [
        ("</DSP>", own),
        ("<!-- <allow", "<allow"),
        ("create_unmediated\"/> -->", "create_unmediated\"/>"),
        ("enforcing", "permissive"),
        ("resolvers=\"", "resolvers=\"192.0.2.53 "),
        ("\"app=db\"/>", "\"app=db\"/><files write=\"/srv/db\"/>"),
        ("\n", "\r\n"),
    ] {
        assert!(policy.contains(old), "{old}");
        policy = policy.replace(old, new);
    }
    let drift = |policy: &str, objects: &str| against_file(directory.path(), policy, objects, &[]);
    let same = drift(&policy, &objects).ends(0);
    shows(&same.stdout, &["no decision differs"]);
    shows(&same.stderr, &["is permissive", "pods were not checked"]);

    let changed = drift(&policy, &objects.replace("5432", "5433")).ends(1);
    let line = 1 + policy.lines().position(|it| it.contains("5432")).unwrap();
    shows(
        &changed.stdout,
        &[
            "+ shop.web",
            "5433",
            "- shop.web",
            &format!("pods.xml:{line}"),
        ],
    );
    shows(
        &drift(&policy, &objects.replace("api.", "www."))
            .ends(1)
            .stdout,
        &["www.example.com"],
    );
    shows(
        &drift(&policy, &objects.replace("app: db", "app: sql"))
            .ends(1)
            .stdout,
        &["app=sql"],
    );
    drift(&policy, DB).ends(1);
    // So is an edit of the imported section, and a missing resolver.
    drift(&policy.replace("tcp=\"5432\"", "tcp=\"5432 22\""), &objects).ends(1);
    drift(&policy.replace("53 kube-system.pods", "53"), &objects).ends(1);

    let json = against_file(
        directory.path(),
        &policy,
        &objects,
        &["--json", "--allow-from-nodes"],
    )
    .ends(1)
    .json();
    assert_eq!(
        (&json["drift"], &json["pods"]),
        (&json!(true), &json!(null))
    );
    assert_eq!(json["changes"][0]["now"], "allowed");
}

fn deployment(name: &str, app: &str) -> String {
    let template = json!({"metadata": {"labels": {"app": app}}, "spec": {"containers": [{}]}});
    let object = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": {"template": template}});
    format!("---\n{object}\n")
}

#[test]
fn a_new_combination_of_labels_is_drift_until_its_lines_are_added() {
    let directory = tempfile::tempdir().unwrap();
    let before = format!("{DB}{}", deployment("postgres", "db"));
    let imported = import(directory.path(), &before);
    let policy = imported["document"].as_str().unwrap();
    let drift = |policy: &str, objects: &str, options: &[&str]| {
        against_file(directory.path(), policy, objects, options)
    };
    // Neither a workload with known labels nor one that is gone is drift.
    drift(policy, &(before.clone() + &deployment("copy", "db")), &[]).ends(0);
    drift(policy, DB, &[]).ends(0);

    let after = before + &deployment("front", "web");
    let report = drift(policy, &after, &[]).ends(1).stdout;
    let head = "+ Deployment shop/front needs the new zone shop.front\n\
                add these lines at the end of the imported section:\n";
    let lines = report.strip_prefix(head).expect(&report);
    let json = drift(policy, &after, &["--json"]).ends(1).json();
    assert_eq!(json["new_workloads"][0]["zone"], "shop.front");
    assert_eq!(json["lines_to_add"], Value::from_iter(lines.lines()));

    let end = "  <!-- End of the imported section";
    let extended = policy.replace(end, &format!("{lines}{end}"));
    drift(&extended, &after, &[]).ends(0);
    for (policy, client, code) in [(policy, "shop.unknown", 1), (&extended, "shop.front", 0)] {
        let file = write(directory.path(), "asked.xml", policy);
        let question = [client, "connect", "shop.postgres", "--port", "5432"];
        dsictl(&[&["policy", "can", "--policy", &file], &question[..]].concat()).ends(code);
    }
}

#[test]
fn what_cannot_be_compared_is_not_reported_as_drift() {
    let directory = tempfile::tempdir().unwrap();
    let imported = import(directory.path(), DB);
    let policy = imported["document"].as_str().unwrap();
    let fails = |policy: &str, objects| {
        against_file(directory.path(), policy, objects, &[])
            .ends(4)
            .stderr
    };
    // A failed `kubectl` prints nothing.
    shows(&fails(policy, ""), &["has no NetworkPolicy"]);
    shows(
        &fails(&policy.replace("End of the", "The"), DB),
        &["needs one imported section"],
    );
    let inside = policy
        .replace("tcp=\"5432\"", "tcp=\"sql\"")
        .replace("</DSP>", "<ports name=\"sql\">5432</ports></DSP>");
    let line = 1 + policy.lines().position(|it| it.contains("5432")).unwrap();
    shows(
        &fails(&inside, DB),
        &[&format!("pods.xml:{line}: "), "move your own rules"],
    );
}

#[test]
fn a_relabelled_pod_is_reported_until_it_is_recreated() {
    let world = World::start();
    world.set_up_kubernetes();
    let directory = tempfile::tempdir().unwrap();
    let imported = import(directory.path(), DB);
    let colby = world.join("colby", 1, Temper::Inspected);
    let policy = write(
        directory.path(),
        "pods.xml",
        imported["document"].as_str().unwrap(),
    );
    world.dsictl(&["policy", "apply", &policy]).ends(0);
    let runs_in = |zone: &str| {
        let mut zones = imported["zones"].as_array().unwrap().iter();
        let scid = zones.find(|it| it["name"] == zone).unwrap()["scid"].as_u64();
        let process = |name: &str| v1::ProcessContext {
            scid: scid.unwrap() as u32,
            container: Some(Box::new(v1::Container {
                name: name.into(),
                namespace: "shop".into(),
                pod: "web-0".into(),
                ..v1::Container::default()
            })),
            ..v1::ProcessContext::default()
        };
        colby
            .processes
            .send_replace(["", "main", "proxy"].map(process).into());
    };
    let drift = |app: &str, format: &[&str], code| {
        let pod = |name, phase| json!({"apiVersion": "v1", "kind": "Pod", "status": {"phase": phase}, "metadata": {"namespace": "shop", "name": name, "labels": {"app": app}}});
        let pods = json!([
            pod("web-0", "Running"),
            pod("new\u{1b}[2J", "Pending"),
            pod("job", "Succeeded")
        ]);
        let input = write(directory.path(), "now.yaml", format!("{DB}---\n{pods}"));
        world.poll(
            &[format, &["policy", "drift", "-n", "shop", &input]].concat(),
            |run| run.code == code,
        )
    };
    runs_in("shop.web");
    shows(
        &drift("web", &[], 0).stdout,
        &["pods: 1 checked, 0 to recreate; no node reports shop/new\\u{1b}[2J\n"],
    );
    shows(
        &drift("db", &[], 1).stdout,
        &["~ the pod shop/web-0 on colby runs in shop.web, but its labels select shop.db"],
    );
    assert_eq!(
        drift("db", &["--json"], 1).json()["pods"]["moved"],
        json!([{"pod": "shop/web-0", "node": "colby", "runs_in": "shop.web", "selected": "shop.db"}])
    );
    runs_in("shop.db");
    drift("db", &[], 0);

    // This manager cannot list its containers, so there is no answer for its pods.
    let _old = world.join("brie", 2, Temper::Willing);
    shows(
        &drift("db", &[], 3).stdout,
        &["cannot list the containers of brie"],
    );
}
