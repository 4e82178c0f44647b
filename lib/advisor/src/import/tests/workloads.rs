// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Inputs with workloads: their zones and names, pods that the input lacks, and large clusters.

use serde_json::{Value, json};

use super::{
    accepts, compile,
    engine::{self, End},
    names, policy, run, translate,
};
use crate::import::{Imported, Settings};

/// Labels as `KEY=VALUE,...`.
fn pairs(labels: &str) -> Vec<(&str, &str)> {
    let items = labels.split_terminator(',');
    items.map(|item| item.split_once('=').unwrap()).collect()
}

/// An object `KIND NAMESPACE/NAME` whose pods have these labels.
fn object(head: &str, labels: &str) -> Value {
    let words: Vec<_> = head.split([' ', '/']).collect();
    let labels = Value::from_iter(pairs(labels));
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{}]}});
    let mut object = match words[0] {
        "Pod" => template,
        "CronJob" => json!({"spec": {"jobTemplate": {"spec": {"template": template}}}}),
        _ => json!({"spec": {"template": template, "replicas": 2}}),
    };
    object["apiVersion"] = "v1".into();
    object["kind"] = words[0].into();
    object["metadata"]["namespace"] = words[1].into();
    object["metadata"]["name"] = words[2].into();
    object
}

fn workload(head: &str, labels: &str) -> String {
    format!("---\n{}\n", object(head, labels))
}

/// A pod whose controller is `KIND NAME`.
fn owned(name: &str, controller: &str, labels: &str) -> String {
    let (kind, owner) = controller.split_once(' ').unwrap();
    let mut pod = object(&format!("Pod shop/{name}"), labels);
    pod["metadata"]["ownerReferences"] = json!([{"kind": kind, "name": owner, "controller": true}]);
    format!("---\n{pod}\n")
}

/// Makes the input an export of a whole cluster.
fn system() -> String {
    workload("DaemonSet kube-system/kube-proxy", "k8s-app=kube-proxy")
}

/// The name, ScID and `k8s_labels` of each zone.
fn selectors(imported: &Imported) -> Vec<(&str, u32, &[String])> {
    let zones = imported.zones.iter();
    Vec::from_iter(zones.map(|zone| (&*zone.name, zone.scid, &zone.labels[..])))
}

/// Answers whether a pod `NAMESPACE/LABELS` may connect to another on a port.
fn verdicts(imported: &Imported) -> impl Fn(&str, &str, u16) -> bool {
    let compiled = compile(imported);
    move |client, server, port| {
        let [client, server] = [client, server].map(|pod| {
            let (namespace, labels) = pod.split_once('/').unwrap();
            let peer = engine::pod(&compiled, namespace, &pairs(labels), 1);
            End {
                peer,
                address: [10, 244, 0, 1].into(),
                name: None,
            }
        });
        engine::allows(&compiled.policy(), client, server, "TCP", port)
    }
}

/// Databases that each admit the pods with a label of their own, and the workloads of both.
fn databases(count: usize) -> [String; 2] {
    let policies = (0..count).map(|n| {
        let spec = format!(
            "{{podSelector: {{matchLabels: {{instance: db{n}, name: postgresql}}}}, \
             ingress: [{{from: [{{podSelector: {{matchLabels: {{db{n}-client: 'true'}}}}}}], ports: [{{port: 5432}}]}}]}}"
        );
        policy(&format!("prod/db{n}"), &spec)
    });
    let workloads = (0..count).map(|n| {
        let server = format!("instance=db{n},name=postgresql");
        let client = format!("instance=app{n},db{n}-client=true");
        workload(&format!("StatefulSet prod/db{n}"), &server)
            + &workload(&format!("Deployment prod/app{n}"), &client)
    });
    [policies.collect(), workloads.collect()]
}

#[test]
fn seven_client_labels_need_workloads() {
    let [policies, workloads] = databases(7);
    let error = run(&policies, &Settings::default()).unwrap_err();
    assert!(
        error.to_string().ends_with(
            "in the namespace prod (labels: db0-client, db1-client, db2-client, db3-client, db4-client and 4 more; \
             policies: prod/db0, prod/db1, prod/db2, prod/db3, prod/db4 and 2 more)"
        ),
        "{error}"
    );
    assert!(error.help().unwrap().contains("`kubectl get deploy,"));

    let imported = translate(&(policies + &workloads));
    assert_eq!(imported.zones.len(), 14 + 4);
    for name in ["prod.app3", "prod.db3", "prod.other", "prod.unknown"] {
        assert!(names(&imported).contains(&name), "{name}");
    }
    let allows = verdicts(&imported);
    let db = "prod/instance=db3,name=postgresql";
    assert!(allows("prod/instance=new,db3-client=true", db, 5432));
    assert!(!allows("prod/db2-client=true", db, 5432));
    // A new combination loses what its labels allow, and is isolated because it might be a database.
    let new = "prod/db2-client=true,db3-client=true";
    assert!(!allows(new, db, 5432) && !allows("prod/", new, 80));
    assert!(allows(new, "prod/app=new", 80));
}

#[test]
fn hundreds_of_client_labels_in_one_namespace_are_imported() {
    let imported = translate(&databases(200).concat());
    assert!(imported.document.len() < 400 * 1000);
    let allows = verdicts(&imported);
    let db = "prod/instance=db150,name=postgresql";
    let client = "prod/instance=app150,db150-client=true";
    assert!(allows(client, db, 5432) && allows(db, client, 80));
    assert!(!allows(client, db, 80));
    assert!(!allows("prod/instance=app7,db7-client=true", db, 5432));
}

#[test]
fn a_new_client_among_many_labels_leaves_the_other_zones_unchanged() {
    let peers = (0..70).map(|n| format!("{{podSelector: {{matchLabels: {{client{n}: a}}}}}},"));
    let spec = format!(
        "{{podSelector: {{matchLabels: {{app: db}}}}, ingress: [{{from: [{}]}}]}}",
        peers.collect::<String>()
    );
    let text = policy("shop/db", &spec) + &workload("Deployment shop/db", "app=db");
    let before = translate(&text);
    let after = translate(&(text + &workload("Deployment shop/web", "client3=a")));
    let mut kept = selectors(&after);
    kept.retain(|(name, ..)| *name != "shop.web");
    assert_eq!(kept, selectors(&before));
    let allows = verdicts(&after);
    assert!(allows("shop/client3=a", "shop/app=db", 80) && !allows("shop/", "shop/app=db", 80));
}

#[test]
fn too_many_labels_that_isolate_are_refused_by_name() {
    let isolating = |count: usize| {
        let spec = |n| {
            format!(
                "{{podSelector: {{matchLabels: {{{}{n}: a}}}}}}",
                "k".repeat(50)
            )
        };
        let policies = (0..count).map(|n| policy(&format!("shop/p{n}"), &spec(n)));
        let text = policies.collect::<String>() + &workload("Pod shop/a", "");
        run(&text, &Settings::default())
    };
    assert!(isolating(70).is_ok());
    let message = isolating(80).unwrap_err().to_string();
    assert!(
        message.contains("namespace shop by more labels") && message.ends_with(" and 75 more"),
        "{message}"
    );
}

#[test]
fn zones_are_named_after_templates_then_owners_then_labels() {
    let apps = "a, b, c, d, e, f, g";
    let selector = format!("{{matchExpressions: [{{key: app, operator: In, values: [{apps}]}}]}}");
    let text = [
        policy("shop/apps", &format!("{{podSelector: {selector}}}")),
        policy("shop/role", "{podSelector: {matchLabels: {role: primary}}}"),
        system(),
        workload("Deployment shop/front", "app=a"),
        workload("Pod shop/debug", "app=a"),
        owned("x", "Job backup-29345678", "app=b"),
        owned("etcd-colby", "Node colby", "app=c"),
        workload("Deployment shop/blue", "app=d"),
        workload("Deployment shop/green", "app=d"),
        owned("pg-1", "Cluster pg", "app=e,role=primary"),
        owned("pg-2", "Cluster pg", "app=e,role=replica"),
        workload("Deployment shop/unknown", "app=f"),
        workload("Deployment shop/\"><allow", "app=g"),
    ];
    let imported = translate(&text.concat());
    let shop = names(&imported).into_iter();
    let shop: Vec<_> = shop.filter_map(|name| name.strip_prefix("shop.")).collect();
    assert_eq!(
        shop.join(" "),
        "front backup etcd d pg pg.primary unknown.f g other unknown"
    );
    assert!((imported.document).contains("<!-- Deployment shop/blue, Deployment shop/green -->\n"));
}

#[test]
fn labels_that_controllers_generate_change_no_zone() {
    let peer = |test: &str| format!("{{podSelector: {{matchExpressions: [{{{test}}}]}}}}");
    let peers = [
        peer("key: job-name, operator: Exists"),
        peer("key: statefulset.kubernetes.io/pod-name, operator: In, values: [queue-0]"),
    ];
    let spec = format!(
        "{{podSelector: {{matchLabels: {{app: db}}}}, ingress: [{{from: [{}]}}]}}",
        peers.join(", ")
    );
    let text = [
        policy("shop/db", &spec),
        system(),
        workload("Deployment shop/db", "app=db"),
        workload("CronJob shop/backup", ""),
        workload("StatefulSet shop/queue", ""),
    ]
    .concat();
    let imported = translate(&text);
    assert_eq!(
        names(&imported)[1..4],
        ["shop.db", "shop.backup", "shop.queue"]
    );
    let allows = verdicts(&imported);
    let db = "shop/app=db,pod-template-hash=7c9";
    assert!(allows("shop/job-name=backup-29345678", db, 80));
    let replica = |name| format!("shop/statefulset.kubernetes.io/pod-name={name}");
    assert!(allows(&replica("queue-0"), db, 80) && !allows(&replica("queue-7"), db, 80));

    let pods = owned("a", "ReplicaSet db-5d8", "app=db,pod-template-hash=5d8")
        + &owned("b", "Job backup-29345678", "job-name=backup-29345678");
    assert_eq!(translate(&(text + &pods)).document, imported.document);
}

#[test]
fn a_namespace_whose_combinations_all_exist_has_no_unknown_zone() {
    let policies = accepts("db", "web", "{port: 5432}");
    let text = policies.clone() + &system() + &workload("StatefulSet shop/db", "app=db");
    let partial = translate(&text);
    assert_eq!(names(&partial)[1..3], ["shop.db", "shop.unknown"]);
    assert!((partial.remarks.notes.iter()).any(|note| note.contains("a selector of shop/db;")));

    let complete = translate(&(text + &workload("Deployment shop/web", "app=web")));
    assert_eq!(selectors(&complete), selectors(&translate(&policies)));
}

#[test]
fn the_option_does_not_connect_the_pods_of_an_unknown_zone() {
    let text = databases(2).concat();
    let settings = Settings {
        allow_within_zones: true,
        ..Settings::default()
    };
    let imported = run(&text, &settings).unwrap();
    let allows = verdicts(&imported);
    let db = "prod/instance=db0,name=postgresql";
    assert!(allows(db, db, 80));
    let new = format!("{db},db1-client=true");
    assert!(!allows("prod/db0-client=true,db1-client=true", &new, 80));
}

#[test]
fn an_export_of_one_namespace_keeps_its_peers_in_others() {
    let dns = "{namespaceSelector: {}, podSelector: {matchLabels: {k8s-app: kube-dns}}}";
    let text = policy("shop/dns", &format!("{{egress: [{{to: [{dns}]}}]}}"))
        + &workload("Deployment shop/web", "app=web");
    let dns = "kube-system/k8s-app=kube-dns";
    let partial = translate(&text);
    let allows = verdicts(&partial);
    assert!(allows("shop/app=web", dns, 53) && !allows("shop/app=web", "kube-system/", 53));
    // A whole cluster without that pod needs no zone for it.
    assert!(!verdicts(&translate(&(text + &system())))(
        "shop/app=web",
        dns,
        53
    ));
}

#[test]
fn system_pods_are_found_with_all_their_labels() {
    let text = policy(
        "kube-system/a",
        "{podSelector: {matchLabels: {tier: node}}}",
    ) + &workload(
        "DaemonSet kube-system/proxy",
        "k8s-app=kube-proxy,tier=node",
    );
    let document = translate(&text).document;
    assert!(
        document.contains("<allow from=\"kube-system.proxy\" kernel="),
        "{document}"
    );
}

#[test]
fn a_workload_with_an_invalid_label_is_reported() {
    let text = policy("shop/a", "{}") + &workload("Deployment shop/web", "app=${APP}");
    let note = &translate(&text).remarks.notes[0];
    assert!(
        note.starts_with("skipped workloads that Kubernetes would reject: in.yaml:7: `${APP}`"),
        "{note}"
    );
}
