// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of the import: examples, bad input and limits here and in [`refusals`] and [`hosts`], the output of tools in
//! [`printed`], inputs with [`workloads`], tables of verdicts in [`cases`], and generated clusters in [`agreement`] and [`order`].

mod agreement;
mod cases;
mod engine;
mod evaluator;
mod generator;
mod hosts;
mod order;
mod printed;
mod refusals;
mod workloads;

use dsp_schema::analysis::Compiled;

use super::*;

fn run(text: &str, settings: &Settings) -> Result<Imported, ImportError> {
    let (name, bytes) = ("in.yaml".to_owned(), text.as_bytes().to_vec());
    import(&[File { name, bytes }], settings)
}

/// Compiles an imported document. Its only warnings may be about what the input leaves open or closed too.
fn compile(imported: &Imported) -> Compiled {
    let (text, expected) = (&imported.document, ["no-resolver"]);
    let found = warnings(text);
    assert!(
        found.iter().all(|it| expected.contains(it)),
        "{found:?}\n{text}"
    );
    Compiled::of(dsp_schema::Policy::parse("out.xml", text.as_bytes()).unwrap()).unwrap()
}

fn warnings(text: &str) -> Vec<&'static str> {
    let document = dsp_schema::Policy::parse("out.xml", text.as_bytes()).unwrap();
    let found = document.warnings("out.xml", text.as_bytes(), 0);
    found
        .iter()
        .flat_map(|it| it.reports())
        .map(|it| it.code)
        .collect()
}

/// Runs a comparison for each seed. It returns the numbers of denied and of allowed connections that agree, and neither
/// may be rare.
fn compare_generated(cases: u64, compare: fn(u64) -> [usize; 2]) {
    let cases = std::env::var("DSI_IMPORT_CASES").map_or(cases, |cases| cases.parse().unwrap());
    let [denied, allowed] = (0..cases)
        .map(compare)
        .fold([0, 0], |sum, one| [sum[0] + one[0], sum[1] + one[1]]);
    println!("{cases} cases: {denied} denied and {allowed} allowed connections agree");
    assert!(
        denied > allowed / 20 && allowed > denied / 20,
        "{denied} {allowed}"
    );
}

fn translate(text: &str) -> Imported {
    let imported = run(text, &Settings::default()).unwrap();
    compile(&imported);
    imported
}

fn error(text: &str) -> String {
    run(text, &Settings::default()).unwrap_err().to_string()
}

/// A policy whose `spec` begins in line 5.
fn policy(name: &str, spec: &str) -> String {
    let (namespace, name) = name.split_once('/').unwrap();
    format!(
        "---\napiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {{namespace: {namespace}, name: {name}}}\n\
         spec: {spec}\n"
    )
}

/// A policy under which the pods of the app `server` accept the app `client` on a port.
fn accepts(server: &str, client: &str, port: &str) -> String {
    let app = |name| format!("podSelector: {{matchLabels: {{app: {name}}}}}");
    let spec = format!(
        "{{{}, ingress: [{{from: [{{{}}}], ports: [{port}]}}]}}",
        app(server),
        app(client)
    );
    policy(&format!("shop/{server}"), &spec)
}

fn codes(imported: &Imported) -> Vec<&str> {
    imported
        .remarks
        .not_expressed
        .iter()
        .map(|gap| gap.code)
        .collect()
}

fn names(imported: &Imported) -> Vec<&str> {
    imported.zones.iter().map(|zone| &*zone.name).collect()
}

#[test]
fn zones_are_named_after_their_labels_and_need_no_negations() {
    let imported = translate(
        &(accepts("db", "web", "{port: 5432}") + &accepts("cache", "web", "{port: 6379}")),
    );
    let expected = [
        "kube-system.pods",
        "shop.cache",
        "shop.db",
        "shop.web",
        "shop.other",
        "other_namespaces.pods",
    ];
    assert_eq!(names(&imported), expected);
    let labels: Vec<_> = imported
        .zones
        .iter()
        .map(|zone| zone.labels.join(" | "))
        .collect();
    assert_eq!(labels, ["", "app=cache", "app=db", "app=web", "", ""]);
    for line in [
        r#"<allow from="shop.web" to="shop.db" tcp="5432" comment="shop/db"/>"#,
        r#"<deny from="shop.db" to="shop.db"/>"#,
    ] {
        assert!(imported.document.contains(line), "{}", imported.document);
    }
    assert_eq!(codes(&imported), ["own-node", "localhost"]);
}

#[test]
fn pods_that_behave_alike_share_a_zone_unless_that_would_connect_them() {
    let text = accepts("a", "web", "{port: 80}") + &accepts("b", "web", "{port: 80}");
    assert!(names(&translate(&text)).contains(&"shop.a_or_b"));
    let options = Settings {
        allow_within_zones: true,
        ..Settings::default()
    };
    let imported = run(&text, &options).unwrap();
    assert_eq!(names(&imported)[1..3], ["shop.a", "shop.b"]);
    assert!(!imported.document.contains("\n  <deny"));
    assert_eq!(
        (codes(&imported), imported.remarks.widened.len()),
        (vec!["own-node"], 1)
    );
}

/// NetworkPolicies that deny ingress to the namespace `shop`, except that one rule lets `web` and `admin` reach `db`.
fn two_clients() -> String {
    let clients = "web}}}, {podSelector: {matchLabels: {app: admin";
    policy("shop/deny", "{}") + &accepts("db", clients, "{port: 5432}")
}

#[test]
fn peers_of_one_rule_are_not_connected_by_the_option() {
    let options = Settings {
        allow_within_zones: true,
        ..Settings::default()
    };
    let imported = run(&two_clients(), &options).unwrap();
    assert_eq!(
        names(&imported)[1..4],
        ["shop.admin", "shop.db", "shop.web"]
    );
    let allows = imported.document.lines().filter(|it| it.contains("<allow"));
    let within = r#"<allow from="shop.admin" to="shop.admin" sctp="1-65535"/>"#;
    assert!(imported.document.contains(within), "{}", imported.document);
    let allows = allows.filter(|it| !it.contains(within));
    let targets: String = allows.filter_map(|it| it.split(" to=").nth(1)).collect();
    assert!(targets.contains("shop.db"), "{targets}");
    assert!(!targets.contains("shop.admin"), "{targets}");
}

#[test]
fn no_part_of_a_split_zone_inherits_its_scid() {
    let db = accepts("db", "web", "{port: 5432}");
    let canary = accepts("cache", "web, track: canary", "{port: 6379}");
    let admin = accepts("admin", "db", "{port: 8443}");
    for (text, more, name) in [
        (two_clients(), admin, "shop.admin_or_web"),
        (db, canary, "shop.web"),
    ] {
        let (before, after) = (translate(&text), translate(&(text + &more)));
        let split = before.zones.iter().find(|it| it.name == name).unwrap();
        assert!(after.zones.iter().all(|it| it.scid != split.scid), "{name}");
    }
}

#[test]
fn permissions_of_kube_proxy_only_need_to_be_uncommented() {
    let spec = |app| format!("{{podSelector: {{matchLabels: {{k8s-app: {app}}}}}}}");
    for (text, zone) in [
        (policy("shop/a", "{}"), "pods"),
        (policy("kube-system/a", &spec("kube-dns")), "other"),
        (policy("kube-system/a", &spec("kube-proxy")), "kube-proxy"),
    ] {
        let mut imported = translate(&text);
        assert!(imported.remarks.notes[0].contains("net_admin"));
        let rule = format!(
            "<allow from=\"kube-system.{zone}\" kernel=\"net_admin sys_admin create_unmediated\"/>"
        );
        let comment = format!("<!-- {rule} -->");
        assert!(imported.document.contains(&comment), "{zone}");
        imported.document = imported.document.replace(&comment, &rule);
        let policy = dsp_schema::Policy::parse("out.xml", imported.document.as_bytes()).unwrap();
        let settings = policy
            .paths()
            .filter(|(.., it)| it.path.is_within("/sys/module"));
        let zones = settings.map(|(_, zone, _)| policy.names().spell_context(zone.0));
        assert_eq!(Vec::from_iter(zones), [format!("kube-system.{zone}")]);
    }
}

#[test]
fn host_names_count_in_the_answers_of_the_clusters_dns_server() {
    let dns = "{toEndpoints: [{matchLabels: {io.kubernetes.pod.namespace: kube-system, k8s-app: kube-dns}}]}";
    let imported = translate(&format!(
        "{{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {{name: a}},
          spec: {{endpointSelector: {{}}, egress: [{dns}, {{toFQDNs: [{{matchName: a.example}}]}}]}}}}"
    ));
    assert!(
        imported
            .document
            .contains(r#" resolvers="kube-system.kube-dns default" "#)
    );
    assert!(!warnings(&imported.document).contains(&"no-resolver"));
    assert!(
        !translate(&policy("shop/a", "{}"))
            .document
            .contains("resolvers")
    );
}

#[test]
fn advice_for_private_addresses_names_both_zones_of_the_api_server() {
    let spec = "{egress: [{to: [{ipBlock: {cidr: 10.0.0.1/32}}]}]}";
    let help = translate(&policy("shop/a", spec)).remarks.not_expressed[0].help;
    assert!(help.contains("`default`") && help.contains("`kube-system.pods`"));
}

#[test]
fn a_zone_with_the_same_pods_keeps_its_scid_when_policies_are_added_or_reordered() {
    let (db, cache) = (
        accepts("db", "web", "{port: 5432}"),
        accepts("cache", "web", "{port: 6379}"),
    );
    let (before, after) = (translate(&db), translate(&format!("{db}{cache}")));
    for zone in &before.zones {
        assert_eq!(
            after
                .zones
                .iter()
                .any(|new| (&new.name, new.scid) == (&zone.name, zone.scid)),
            zone.name != "shop.other",
            "{zone:?}"
        );
    }
    assert_eq!(after.document, translate(&format!("{cache}{db}")).document);
}

#[test]
fn long_and_equal_names_stay_distinct() {
    let (namespace, value) = ("n".repeat(63), "v".repeat(63));
    let spec = |key| {
        format!(
            "{{podSelector: {{matchLabels: {{{key}: {value}}}}}, ingress: [{{ports: [{{port: {}}}]}}]}}",
            1 + str::len(key)
        )
    };
    let text = policy(&format!("{namespace}/a"), &spec("a"))
        + &policy(&format!("{namespace}/b"), &spec("bb"));
    assert_eq!(translate(&text).zones.len(), 6);
}

#[test]
fn sctp_gets_its_ports_and_a_rule_beside_one_for_all_ports() {
    let imported = translate(&policy(
        "shop/a",
        "\n  ingress:\n  - ports: [{protocol: SCTP, port: 3868}]",
    ));
    let has = |rest: &str| {
        let mut rules = imported.document.lines().filter(|it| it.contains("<allow"));
        rules.any(|it| it.contains(rest))
    };
    assert!(
        has(r#"to="shop.pods" sctp="3868""#),
        "{}",
        imported.document
    );
    assert!(
        has(r#" sctp="1-65535""#) && !has(r#" tcp=""#),
        "{}",
        imported.document
    );
}

#[test]
fn inexpressible_ports_allow_nothing_and_are_listed_with_their_lines() {
    let imported = translate(&policy(
        "shop/a",
        "\n  ingress:\n  - ports:\n    - port: http",
    ));
    let gaps = imported.remarks.not_expressed.iter();
    let lines: Vec<_> = gaps
        .filter_map(|gap| Some((gap.code, gap.location.as_ref()?.line)))
        .collect();
    assert_eq!(lines, [("named-port", 8)]);
    let mut allows = imported
        .document
        .lines()
        .filter_map(|line| line.split_once("<allow")?.1.split_once(" to="));
    assert!(allows.all(|(_, to)| !to.contains("shop.pods") && !to.contains("all_pods")));
    assert!(
        imported
            .document
            .contains("<!-- Not expressed (named-port): in.yaml:8: shop/a: ")
    );
}

#[test]
fn ports_beyond_the_limit_of_the_language_are_listed() {
    let ports = |count: u16| {
        (1..=count)
            .map(|n| format!("{{port: {}}},", 2 * n))
            .collect::<String>()
    };
    for (client, most) in [("web", 1024), ("db", 511)] {
        let is_cut = |count| {
            codes(&translate(&accepts("db", client, &ports(count)))).contains(&"too-many-ports")
        };
        assert!(!is_cut(most) && is_cut(most + 1));
    }
}

#[test]
fn other_kinds_are_skipped_and_other_policies_are_refused() {
    let text = policy("shop/a", "{ingress: [{}]}")
        + "---\n---\n{apiVersion: v1, kind: ConfigMap, data: {1: .inf, a: !!binary YQ==, b: 99999999999999999999999, c: -99999999999999999999999}}\n";
    let imported = translate(&text);
    assert_eq!(
        imported.remarks.notes[0],
        "skipped objects of other kinds: 1 `ConfigMap`"
    );
    assert!(codes(&imported).is_empty());
    for other in [
        "cilium.io/v3, kind: CiliumNetworkPolicy",
        "crd.antrea.io/v1beta1, kind: ClusterNetworkPolicy",
    ] {
        let text =
            format!("{text}---\n{{apiVersion: {other}, metadata: {{namespace: a, name: p}}}}");
        assert!(error(&text).ends_with("`--skip a/p`"), "{}", error(&text));
        let settings = Settings {
            skipped: ["a/p".into()].into(),
            ..Settings::default()
        };
        let widened = run(&text, &settings).unwrap().remarks.widened;
        assert!(widened[0].ends_with("a/p is left out, including its denies"));
    }
    let staged = "{apiVersion: projectcalico.org/v3, kind: StagedNetworkPolicy}";
    assert!(codes(&translate(&format!("{text}---\n{staged}"))).is_empty());
    assert_eq!(
        error("{apiVersion: v1, kind: List, items: []}"),
        "the input has no NetworkPolicy"
    );
}

#[test]
fn typed_lists_anchors_and_repeated_objects_are_read() {
    let list = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicyList, items: [
        {metadata: {name: a}, spec: &spec {policyTypes: [Egress]}}, {metadata: {name: b}, spec: {<<: *spec}}]}";
    assert_eq!(translate(list).policies, 2);
    let one = policy("shop/a", "{}");
    assert_eq!(translate(&one.repeat(2)).policies, 1);
    assert_eq!(
        error(&(one + &policy("shop/a", "{ingress: [{}]}"))),
        "in.yaml:7: NetworkPolicy shop/a is defined differently at in.yaml:2; remove or rename one of them"
    );
}

#[test]
fn what_kubernetes_rejects_is_an_error_with_its_line() {
    for (rule, expected) in [
        (
            "form: []",
            "unknown field `form` in `ingress`; expected one of from, ports",
        ),
        ("to: []", "unknown field `to`"),
        ("", "expected a mapping, found nothing"),
        (
            "from: {podSelector: {}}",
            "`from`: expected a list, found a mapping",
        ),
        ("from: [{podSelector: }]", "a peer needs"),
        ("from: [{podSelector: {app: a}}]", "unknown field `app`"),
        (
            "from: [{podSelector: {matchLabels: {a: yes}}}]",
            "put it in quotes",
        ),
        (
            "from: [{podSelector: {matchLabels: {a: '*'}}}]",
            "`*` is not a label value",
        ),
        (
            "from: [{podSelector: {matchLabels: {'a,b': c}}}]",
            "`a,b` is not a label key",
        ),
        (
            r#"from: [{podSelector: {matchLabels: {a: "\e[2J"}}}]"#,
            "`\\u{1b}[2J` is not a label value",
        ),
        (
            "from: [{podSelector: {matchExpressions: [{key: a, operator: In}]}}]",
            "In needs `values`",
        ),
        (
            "from: [{podSelector: {matchExpressions: [{key: a, operator: Exists, values: [b]}]}}]",
            "takes no `values`",
        ),
        (
            "from: [{podSelector: {matchExpressions: [{key: a, operator: Gt}]}}]",
            "unknown operator `Gt`",
        ),
        (
            "from: [{podSelector: {}, ipBlock: {cidr: 10.0.0.0/8}}]",
            "cannot have a selector",
        ),
        ("from: [{ipBlock: {cidr: 10.0.0.1}}]", "is not a network"),
        ("from: [{ipBlock: {cidr: 010.0.0.0/8}}]", "is not a network"),
        (
            "from: [{ipBlock: {cidr: '::ffff:10.0.0.0/104'}}]",
            "is not a network",
        ),
        (
            "from: [{ipBlock: {cidr: 10.0.0.0/8, except: [11.0.0.0/9]}}]",
            "within 10.0.0.0/8",
        ),
        ("ports: [80]", "expected a mapping, found a number"),
        ("ports: [{port: '80'}]", "a number without quotes"),
        ("ports: [{port: 0}]", "between 1 and 65535"),
        ("ports: [{port: 65536}]", "between 1 and 65535"),
        ("ports: [{port: 80, endPort: 79}]", "less than"),
        (
            "ports: [{port: http, endPort: 90}]",
            "needs a `port` that is a number",
        ),
        ("ports: [{endPort: 90}]", "needs a `port` that is a number"),
        ("ports: [{protocol: tcp}]", "expected TCP, UDP or SCTP"),
        ("ports: [{port: 1, port: 2}]", "invalid YAML"),
        ("ports: a: b", "invalid YAML"),
        ("ports: {{ .Values.ports }}", "helm template"),
        ("ports: *nowhere", "invalid YAML"),
    ] {
        let message = error(&policy("shop/a", &format!("\n  ingress:\n  - {rule}")));
        assert!(
            message.starts_with("in.yaml:7: ") && message.contains(expected),
            "{rule}: {message}"
        );
    }
    let valid = policy("shop/a", "{podSelector: {}, policyTypes: [Ingress]}");
    for (right, wrong, line) in [
        ("NetworkPolicy", "NetworkPolcy", 2),
        ("networking.k8s.io/v1", "v1", 2),
        ("k8s.io", "k8.io", 2),
        ("namespace:", "namspace:", 4),
        ("shop", "'*'", 4),
        ("name: a", "name: '\"/><allow'", 4),
        ("spec", "specs", 5),
        ("Ingress", "ingress", 5),
        ("spec", "\0", 5),
    ] {
        let message = error(&valid.replace(right, wrong));
        assert!(
            message.starts_with(&format!("in.yaml:{line}: ")),
            "{wrong}: {message}"
        );
    }
}

#[test]
fn yaml_bombs_are_refused() {
    let level = |n: usize| {
        format!(
            "a{}: &a{} [{}]\n",
            n + 1,
            n + 1,
            format!("*a{n},").repeat(9)
        )
    };
    let laughs = "a0: &a0 x\n".to_owned() + &(0..12).map(level).collect::<String>();
    let long = format!(
        "a: &a {}\nb: [{}]",
        "x".repeat(1 << 20),
        "*a,".repeat(10_000)
    );
    let nested = |n: usize| {
        format!(
            "a{}: &a{0} {}*a{n}{}\n",
            n + 1,
            "[".repeat(50),
            "]".repeat(50)
        )
    };
    let deep = "a0: &a0 x\n".to_owned() + &(0..3).map(nested).collect::<String>();
    for bomb in [
        laughs,
        long,
        deep,
        "&a [*a]".to_owned(),
        "[".repeat(100_000),
        "- ".repeat(100_000),
    ] {
        let message = error(&bomb);
        assert!(message.contains("invalid YAML"), "{message}");
    }
}

#[test]
fn independent_labels_multiply_up_to_a_limit_but_alternatives_do_not() {
    let peer = |n| format!("{{podSelector: {{matchLabels: {{client{n}: 'true'}}}}}}");
    let peers: Vec<_> = (0..40).map(peer).collect();
    let one_rule = policy(
        "shop/a",
        &format!("{{ingress: [{{from: [{}]}}]}}", peers.join(",")),
    );
    assert_eq!(translate(&one_rule).zones.len(), 4);
    let policies = peers
        .iter()
        .enumerate()
        .map(|(n, peer)| policy(&format!("shop/p{n}"), peer));
    let message = error(&policies.collect::<String>());
    assert!(
        message.contains("more than 1024 combinations of labels in the namespace shop"),
        "{message}"
    );
    let namespaces = (0..4096).map(|n| policy(&format!("n{n}/a"), "{}"));
    assert!(error(&namespaces.collect::<String>()).contains("more than 4096 combinations"));
}
