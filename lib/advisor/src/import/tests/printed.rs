// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The forms in which kubectl and calicoctl print objects. The types of scalars are those that kubectl 1.34 reads.

use dsi_api::v1;
use dsi_engine::{ScId, SnId};
use serde_json::{Value, json};

use super::{accepts, error, names, policy, translate};
use crate::{
    import::{
        File, Settings,
        drift::{Cluster, RunningContainer},
        objects::Others,
        yaml,
    },
    policy::NamedPolicy,
};

fn file(text: impl ToString) -> File {
    File {
        name: "in.yaml".to_owned(),
        bytes: text.to_string().into_bytes(),
    }
}

/// A pod of a Deployment, without its type.
fn pod(deployment: &str, port: u16) -> Value {
    let owner =
        json!({"kind": "ReplicaSet", "name": format!("{deployment}-5d8f"), "controller": true});
    json!({
        "metadata": {"namespace": "shop", "name": format!("{deployment}-5d8f-x2k"), "ownerReferences": [owner],
                     "labels": {"app": "db", "pod-template-hash": "5d8f"}},
        "spec": {"containers": [{"ports": [{"name": "sql", "containerPort": port}]}]},
    })
}

#[test]
fn a_scalar_is_a_string_whenever_kubectl_prints_it_without_quotes() {
    let selecting = |value: &str| {
        policy(
            "shop/a",
            &format!("{{podSelector: {{matchLabels: {{commit: {value}}}}}}}"),
        )
    };
    for value in [
        "1234e567",
        "0xFFFFFFFFFFFFFFFFFF",
        "0b12",
        "0x",
        "tRue",
        "nULL",
        "inf",
        "NaN",
        "2024-01-01",
        "1.2.3",
    ] {
        let document = translate(&selecting(value)).document;
        assert!(document.contains(&format!("\"commit={value}\"")), "{value}");
    }
    for value in [
        "1234e56", "1234567", "089", "0x1F", "0O17", "1_000", "1.0", "y", "Off", "null",
    ] {
        assert!(
            error(&selecting(value)).contains("put it in quotes"),
            "{value}"
        );
        translate(&selecting(&format!("'{value}'")));
    }
    let octal = translate(&accepts("db", "web", "{port: 0443}"));
    assert!(octal.document.contains("tcp=\"291\""));
}

#[test]
fn unusual_characters_in_a_pod_do_not_stop_the_import() {
    let yaml = "apiVersion: v1\nkind: Pod\nmetadata:\n  annotations:\n    a: |\n      b\u{2028}    c: d\n  name: e\n---\n";
    let message = "\u{7f}\u{85}\u{9f}\u{2028}\u{ffff}";
    let json = json!({"apiVersion": "v1", "kind": "Pod", "status": {"message": message}});
    let object = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "a"}});
    for pod in [yaml.to_owned(), json.to_string()] {
        assert_eq!(translate(&format!("{pod}{object}")).policies, 1);
    }
    // kubectl applies what follows such a line break in a comment.
    let hidden = policy(
        "shop/a",
        "\n  # a\u{2028}  podSelector: {matchLabels: {app: db}}",
    );
    assert_eq!(names(&translate(&hidden))[1], "shop.db");
}

#[test]
fn the_later_of_a_key_and_a_merge_wins() {
    for (labels, zone) in [
        ("app: own, <<: [{app: first}, {app: second}]", "shop.first"),
        ("<<: {app: merged}, app: own", "shop.own"),
    ] {
        let text = policy(
            "shop/a",
            &format!("{{podSelector: {{matchLabels: {{{labels}}}}}}}"),
        );
        assert_eq!(names(&translate(&text))[1], zone);
    }
}

#[test]
fn the_outputs_of_several_commands_can_follow_each_other() {
    let object = |name| json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name}});
    let empty =
        json!({"apiVersion": "projectcalico.org/v3", "kind": "NetworkPolicyList", "items": null});
    let text = format!("{}\n{empty}[{}]\n{}", object("a"), object("b"), object("c"));
    let imported = translate(&text);
    assert_eq!(imported.policies, 3);
    assert!(error(&text.replace("\"c\"", "\"C\"")).starts_with("in.yaml:3: "));

    let yaml = policy("shop/a", "{}") + &policy("shop/b", "{}").replace("---\n", "");
    assert_eq!(
        error(&yaml),
        "in.yaml:6: invalid YAML: the key `apiVersion` is repeated; put a line with `---` between two objects"
    );
}

#[test]
fn pods_do_not_stay_in_the_tree() {
    let untyped = pod("db", 5432);
    let mut typed = untyped.clone();
    typed["apiVersion"] = "v1".into();
    typed["kind"] = "Pod".into();
    for list in [
        "---\n{apiVersion: v1, items: [TYPED], kind: List}",
        "---\n{kind: PodList, apiVersion: v1, metadata: {}, items: [UNTYPED]}",
        "---\n[{apiVersion: v1, items: [TYPED], kind: PodList}]",
        "---\nTYPED",
    ] {
        let text =
            (list.replace("UNTYPED", &untyped.to_string())).replace("TYPED", &typed.to_string());
        let settings = Settings::default();
        let on_pod = &mut |_: yaml::Field<'_>| Ok(());
        let mut others = Others::new(&settings, on_pod);
        let tree = yaml::parse(&file(text), &mut |object, list| others.take(object, list));
        assert!(
            !format!("{:?}", tree.unwrap()).contains("containers"),
            "{list}"
        );
        let [workload] = &others.workloads[..] else {
            panic!("{list}: {:?}", others.workloads);
        };
        assert_eq!(workload.owner.to_string(), "`Deployment/db`");
        assert_eq!((&*workload.namespace, workload.labels.len()), ("shop", 2));
    }
}

#[test]
fn replicas_count_once_and_pods_that_differ_are_named_by_their_owners() {
    let import = |pods: &[Value]| {
        let list = format!("{{apiVersion: v1, items: {}, kind: PodList}}", json!(pods));
        translate(&format!(
            "{}---\n{list}",
            accepts("db", "web", "{port: sql}")
        ))
    };
    let mut pods = vec![pod("old", 5432); 4];
    pods[0]["metadata"]["labels"]["app"] = "web".into();
    assert!(import(&pods).document.contains("tcp=\"5432\""));
    pods.push(pod("new", 5433));
    let gap = &import(&pods).remarks.not_expressed[0];
    assert!(
        gap.message
            .contains("`Deployment/old` and `Deployment/new` differ"),
        "{gap}"
    );
}

#[test]
fn drift_knows_the_digest_of_every_kind_of_container() {
    let digest = format!("sha256:{}", "a".repeat(64));
    let source = format!(
        r#"<DSP xmlns="{}" mode="enforcing"><!-- Start of the imported section --><!-- End of the imported section -->
           <zone name="mesh" ScID="9"><workload k8s_namespace="shop" image="{digest}"/></zone></DSP>"#,
        dsp_schema::NAMESPACE
    );
    let model = dsp_schema::Policy::parse("p.xml", source.as_bytes()).unwrap();
    let active = NamedPolicy::of("p.xml", source.clone().into_bytes(), model).unwrap();
    let container = v1::Container {
        name: "proxy".into(),
        image: "docker.io/library/envoy:1".into(),
        namespace: "shop".into(),
        pod: "web".into(),
        ..v1::Container::default()
    };
    let running = [RunningContainer::new(
        &container,
        ScId(9),
        (SnId::from_u16(1), "colby"),
    )];
    let has_moved = |list: &str, image: &str| {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "shop", "name": "web"},
                         "status": {list: [{"name": "proxy", "imageID": image}]}});
        let files = [file(policy("shop/a", "{}")), file(pod)];
        let cluster = Cluster::read(&files, &Settings::default(), &active).unwrap();
        cluster.check_pods(&running).has_moved()
    };
    for list in [
        "containerStatuses",
        "initContainerStatuses",
        "ephemeralContainerStatuses",
    ] {
        for prefix in ["docker.io/library/envoy@", "docker://", ""] {
            assert!(
                !has_moved(list, &format!("{prefix}{digest}")),
                "{list} {prefix}"
            );
        }
        assert!(has_moved(list, &digest.replace("aa", "bb")), "{list}");
    }
}
