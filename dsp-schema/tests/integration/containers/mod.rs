// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of container selectors: what they match, their precedence, their errors and their differences.

mod image;
mod model;
mod parts;
mod unselected;

use dsi_engine::container::{Container, Placement, Pod, normalise_image};
use dsi_engine::{Image, ScId};
use dsp_schema::analysis::{ChangeKind, Compiled, PolicyChange, PolicyDifference};
use dsp_schema::{Defaults, IncrementalPolicy, NAMESPACE, Policy};
use sha2::{Digest, Sha256};

const HEX: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

fn document(children: &str) -> String {
    format!("<DSP xmlns='{NAMESPACE}' mode='enforcing'>{children}</DSP>")
}

/// One zone for each workload's attributes, with ScIDs from `first`.
fn zones_from(first: u32, workloads: &[impl AsRef<str>]) -> String {
    let zone = |(n, attributes): (u32, &str)| {
        format!("<zone name='z{n}' ScID='{n}'><workload {attributes}/></zone>")
    };
    let workloads = workloads.iter().map(AsRef::as_ref);
    (first..).zip(workloads).map(zone).collect()
}

fn zones(workloads: &[impl AsRef<str>]) -> String {
    zones_from(10, workloads)
}

fn compiled(children: &str) -> Compiled {
    let dsp = Policy::parse("policy.xml", document(children).as_bytes());
    Compiled::of(dsp.unwrap_or_else(|errors| panic!("{errors}\nin {children}"))).unwrap()
}

fn place(policy: &Compiled, container: &Container<'_>) -> Placement {
    Image::from_validated(policy.image(), *policy.policy().meta()).place(container)
}

fn zone_of(policy: &Compiled, container: &Container<'_>) -> Option<u32> {
    match place(policy, container) {
        Placement::Zone { zone, .. } => Some(zone.0),
        Placement::Unselected => None,
        tie => panic!("{tie:?} for {container:?}"),
    }
}

fn named<'a>(name: &'a str, image: &'a str) -> Container<'a> {
    Container {
        name,
        image,
        ..Container::default()
    }
}

fn pod<'a>(namespace: &'a str, labels: &'a [(&'a str, &'a str)]) -> Container<'a> {
    Container {
        pod: Some(Pod { namespace, labels }),
        ..Container::default()
    }
}

#[test]
fn references_are_normalised_as_docker_does() {
    for (reference, full) in [
        ("", ""),
        ("nginx", "docker.io/library/nginx:latest"),
        ("docker.io/nginx:1", "docker.io/library/nginx:1"),
        ("index.docker.io/team/app", "docker.io/team/app:latest"),
        ("team/app", "docker.io/team/app:latest"),
        ("localhost/app", "localhost/app:latest"),
        ("localhost:5000", "docker.io/library/localhost:5000"),
        ("host:5000/app", "host:5000/app:latest"),
        ("[::1]:5000/app:1", "[::1]:5000/app:1"),
        ("app@sha256:HEX", "docker.io/library/app@sha256:HEX"),
        ("a.b/app:1@sha256:HEX", "a.b/app:1@sha256:HEX"),
        ("sha256:HEX", "sha256:HEX"),
        ("HEX", "sha256:HEX"),
    ] {
        let [reference, full] = [reference, full].map(|text| text.replace("HEX", HEX));
        assert_eq!(normalise_image(&reference), full);
        assert_eq!(normalise_image(&full), full);
    }
}

#[test]
fn an_image_pattern_matches_its_images_and_no_lookalike() {
    for (pattern, matching, others) in [
        (
            "nginx",
            "nginx nginx:1.27 docker.io/library/nginx nginx@sha256:HEX",
            "evil.example/nginx evil/nginx localhost/nginx nginx2 HEX",
        ),
        (
            "nginx:1.27",
            "nginx:1.27 nginx:1.27@sha256:HEX",
            "nginx nginx:1.27.1 nginx@sha256:HEX",
        ),
        ("nginx:latest", "nginx", "nginx:1 nginx@sha256:HEX"),
        ("nginx:1.*", "nginx:1.27", "nginx:2.1"),
        ("nginx*", "nginx nginx-x:1", "nginx.example/app"),
        ("team*/app", "team1/app", "team.evil.example/app"),
        (
            "reg.example/team/*",
            "reg.example/team/a reg.example/team/a/b:1",
            "reg.example/team reg.example/teams/a",
        ),
        (
            "reg.example:5000/a",
            "reg.example:5000/a:1",
            "reg.example/a",
        ),
        (
            "*.example/app",
            "a.example/app",
            "evil.test/x.example/app evil/x.example/app",
        ),
        (
            "*/nginx",
            "nginx a.example/nginx a.example/b/nginx",
            "a.example/my-nginx",
        ),
        ("docker.io/*", "nginx team/app", "quay.io/app"),
        ("*:stable", "a:stable b.example/c:stable", "a HEX"),
        ("*", "nginx a.example/b:1 HEX", ""),
    ] {
        let policy = compiled(&zones(&[format!("image='{pattern}'")]));
        for (images, expected) in [(matching, Some(10)), (others, None)] {
            for image in images.split_whitespace() {
                let image = normalise_image(&image.replace("HEX", HEX));
                assert_eq!(
                    zone_of(&policy, &named("a", &image)),
                    expected,
                    "{pattern}, {image}"
                );
            }
        }
    }
}

#[test]
fn only_a_recorded_digest_matches() {
    let digest = format!("sha256:{HEX}");
    let policy = compiled(&zones(&[
        format!("image='{digest}'"),
        format!("image='app:1@{digest}'"),
    ]));
    let of = |image: &str, digests: &[&str]| {
        let image = normalise_image(image);
        zone_of(
            &policy,
            &Container {
                digests,
                ..named("a", &image)
            },
        )
    };
    assert_eq!(of("", &["sha256:00", &digest]), Some(10));
    assert_eq!(of("other", &[&digest]), Some(10));
    assert_eq!(of("app:2", &[&digest]), Some(11));
    assert_eq!(of("app:1", &["sha256:00"]), None);
    // An image archive can give itself any name.
    assert_eq!(of(&format!("app@{digest}"), &[]), None);
}

#[test]
fn only_a_namespace_selects_a_pod() {
    let policy = compiled(&zones(&["container='*'", "image='*'", "k8s_namespace='a'"]));
    let in_pod = |namespace| Container {
        name: "web",
        ..pod(namespace, &[])
    };
    assert_eq!(zone_of(&policy, &named("web", "")), Some(10));
    assert_eq!(zone_of(&policy, &in_pod("a")), Some(12));
    assert_eq!(zone_of(&policy, &in_pod("b")), None);
    assert_eq!(zone_of(&policy, &in_pod("")), None);
    let policy = compiled(&zones(&["k8s_namespace='*'"]));
    assert_eq!(zone_of(&policy, &in_pod("b")), Some(10));
    assert_eq!(zone_of(&policy, &named("web", "")), None);
}

#[test]
fn each_step_of_the_precedence_decides_before_the_next() {
    let digest = format!("sha256:{HEX}");
    let by_digest = format!("k8s_namespace='*' image='{digest}'");
    let descending = [
        "k8s_namespace='shop'",
        "k8s_namespace='shop*'",
        "k8s_namespace='s*' k8s_labels='app,!old'",
        "k8s_namespace='s*' k8s_labels='app=web' container='web'",
        "k8s_namespace='*' container='web'",
        "k8s_namespace='*' container='w*'",
        "k8s_namespace='*' container='*'",
        &by_digest,
        "k8s_namespace='*' image='*:1.27'",
        "k8s_namespace='*' image='nginx:1.*'",
        "k8s_namespace='*' image='nginx'",
        "k8s_namespace='*' image='ng*'",
        "k8s_namespace='*' image='*'",
        "k8s_namespace='*'",
    ];
    let container = Container {
        name: "web",
        image: &normalise_image("nginx:1.27"),
        digests: &[&digest],
        ..pod("shop", &[("app", "web")])
    };
    for n in 0..descending.len() {
        let mut rest = descending[n..].to_vec();
        assert_eq!(
            zone_of(&compiled(&zones(&rest)), &container),
            Some(10),
            "{}",
            descending[n]
        );
        rest.reverse();
        let last = 9 + rest.len() as u32;
        assert_eq!(
            zone_of(&compiled(&zones(&rest)), &container),
            Some(last),
            "{}",
            descending[n]
        );
    }
}

#[test]
fn a_tie_needs_two_zones() {
    let [a, b] = ["container='a*'", "container='*b'"];
    let two = compiled(&zones(&[a, b]));
    assert_eq!(
        place(&two, &named("ab", "")),
        Placement::Tie { rules: [2, 4] }
    );
    assert_eq!(zone_of(&two, &named("aa", "")), Some(10));
    let one = compiled(&zones(&[format!("{a}/><workload {b}")]));
    let zone = ScId(10);
    assert_eq!(
        place(&one, &named("ab", "")),
        Placement::Zone { zone, rule: 2 }
    );
}

#[test]
fn many_stars_do_not_backtrack() {
    // A matcher that backtracks would not finish.
    let policy = compiled(&zones(&[format!("container='{}b*'", "*a".repeat(120))]));
    let name = "a".repeat(100_000);
    assert_eq!(zone_of(&policy, &named(&name, "")), None);
    assert_eq!(zone_of(&policy, &named(&(name + "b"), "")), Some(10));
}

#[test]
fn errors_have_a_place_and_a_fix() {
    let upper = HEX.to_uppercase();
    let long = |attribute: &str, len| format!("{attribute}='{}'", "a".repeat(len));
    let labels = |list: &str| format!("k8s_namespace='a' k8s_labels='{list}'");
    let bad = "bad-selector";
    for (attributes, code, place, fix) in [
        ("container=''".to_owned(), "empty", "", "or * for any"),
        ("image=' '".into(), "empty", " ", "or * for any"),
        ("k8s_namespace=''".into(), "empty", "", "or * for any"),
        (labels(""), "empty", "", "remove the attribute"),
        ("container='/web'".into(), bad, "/web", "write web;"),
        ("container='a b'".into(), bad, "a b", "one name"),
        ("container='wéb?'".into(), bad, "wéb?", "letters, digits"),
        (long("container", 256), bad, "aaa", "up to 255"),
        ("k8s_namespace='Shop'".into(), bad, "Shop", "write shop;"),
        (long("k8s_namespace", 64), bad, "aaa", "up to 63"),
        (
            "image='Team/App:RC1'".into(),
            bad,
            "Team",
            "write team/app:RC1;",
        ),
        (
            "image='docker://nginx'".into(),
            bad,
            "docker:",
            "write nginx;",
        ),
        ("image='nginx:'".into(), bad, "nginx:", "[:TAG]"),
        ("image=':1'".into(), bad, ":1", "[:TAG]"),
        ("image='a.example/team/'".into(), bad, "a.example", "[:TAG]"),
        ("image='a b'".into(), bad, "a b", "one image"),
        ("image='a:1+2'".into(), bad, "a:1+2", "a tag has"),
        ("image='a@'".into(), bad, "a@", "[:TAG]"),
        ("image='sha256:0123'".into(), bad, "sha256:0123", "all 64"),
        ("image='a@sha256:*'".into(), bad, "a@", "without *"),
        (format!("image='a@md5:{HEX}'"), bad, "a@md5", "sha256:"),
        (format!("image='{HEX}'"), bad, HEX, "write sha256:0123"),
        (
            format!("image='sha256:{upper}'"),
            bad,
            "sha256:",
            "write sha256:0123456789abc",
        ),
        (long("image", 500), bad, "aaa", "at most 512"),
        (labels("a=b, c==d"), bad, "c==d", "write c=d;"),
        (labels("a=b,c: d"), bad, "c: d", "write c=d;"),
        (labels("a != b"), bad, "a != b", "write a!=b;"),
        (labels("a=b c=d"), bad, "a=b c=d", "commas separate"),
        (labels("a in (b)"), bad, "a in (b)", "key=value"),
        (labels("a=b,"), bad, "a=b,", "key=value"),
        (labels("x,!a=b"), bad, "!a=b", "key!=value"),
        (labels("x,=b"), bad, "=b", "key=value"),
        (labels("x,a*=b"), bad, "a*=b", "no *"),
        (labels("&#xe9;,a"), bad, "&#xe9;,a", "a key has"),
        (labels("x,a=b/c"), bad, "a=b/c", "a value has"),
        (labels(&"a,".repeat(2049)), bad, "a,a,", "at most 4096"),
        (
            labels("a=b,a=c"),
            "contradictory-labels",
            "a=b,a=c",
            "each alternative",
        ),
        (
            labels("a=b,!a"),
            "contradictory-labels",
            "a=b,!a",
            "each alternative",
        ),
        (
            "k8s_labels='a'".into(),
            "labels-without-namespace",
            "k8s_labels",
            "add the pods' namespace",
        ),
        (
            "image='a' unit='a.service'".into(),
            "mixed-workload",
            "unit",
            "remove unit",
        ),
        (
            "cgroup='/a' container='a'".into(),
            "mixed-workload",
            "cgroup",
            "remove cgroup",
        ),
        (
            "k8s_namespace='a' user='1'".into(),
            "mixed-workload",
            "user",
            "remove user",
        ),
        (
            "container='a' path='/a'".into(),
            "mixed-workload",
            "path",
            "remove path",
        ),
        (
            "image='a' k8s_label='a'".into(),
            "unknown-attribute",
            "k8s_label",
            "k8s_labels",
        ),
    ] {
        let text = document(&zones(&[&attributes]));
        let errors = Policy::parse("policy.xml", text.as_bytes()).expect_err(&attributes);
        let [error] = &errors.reports().collect::<Vec<_>>()[..] else {
            panic!("{errors}");
        };
        assert_eq!(error.code, code, "{attributes}: {errors}");
        assert!(
            text[error.span.clone()].starts_with(place),
            "{attributes}: {errors}"
        );
        assert!(error.help.contains(fix), "{attributes}: {}", error.help);
    }
    compiled(&zones(&[
        long("container", 255),
        long("k8s_namespace", 63),
        long("image", 490),
        labels("a=, b!=, tier,tier!=a,tier!=b, app.kubernetes.io/name=A_b-1.*"),
    ]));
}

#[test]
fn spellings_of_one_selector_tie() {
    for pair in [
        ["container='a*'", "container=' a** '"],
        ["image='nginx'", "image='index.docker.io/library/nginx:*'"],
        ["image='*@sha256:HEX'", "image='sha256:HEX'"],
        ["image='a:1@sha256:HEX'", "image='a@sha256:HEX'"],
        [
            "k8s_namespace='a' k8s_labels='a=b,c,!d'",
            "k8s_namespace='a' k8s_labels='d!=*, c=*, a=b, c'",
        ],
    ] {
        let pair = pair.map(|text| text.replace("HEX", HEX));
        let errors = Policy::parse("policy.xml", document(&zones(&pair)).as_bytes()).unwrap_err();
        let codes: Vec<_> = errors.reports().map(|error| error.code).collect();
        assert_eq!(codes, ["workload-tie"], "{pair:?}");

        let text = document(&zones(&[pair.join("/><workload ")]));
        let dsp = Policy::parse("policy.xml", text.as_bytes()).unwrap();
        let found = dsp.warnings("policy.xml", text.as_bytes(), 0).unwrap();
        assert_eq!(found.reports().count(), 1, "{found}");
        Compiled::of(dsp).unwrap();
    }
}

#[test]
fn an_engine_in_a_zone_causes_a_warning_beside_container_selectors() {
    let codes = |workloads: &[&str]| {
        let text = document(&zones(workloads));
        let dsp = Policy::parse("policy.xml", text.as_bytes()).unwrap();
        let found = dsp.warnings("policy.xml", text.as_bytes(), 0);
        let found = found.iter().flat_map(|found| found.reports());
        Vec::from_iter(found.map(|warning| warning.code))
    };
    for engine in [
        "unit='k3s.service'",
        "cgroup='/system.slice/docker.service'",
    ] {
        assert_eq!(codes(&[engine, "image='*'"]), ["engine-in-zone"]);
        assert!(codes(&[engine]).is_empty());
    }
    assert!(codes(&["unit='web.service'", "image='*'"]).is_empty());
}

#[test]
fn the_example_separates_its_tenants_without_a_warning() {
    let text = include_bytes!("../../../examples/containers.xml");
    let dsp = dsp_schema::Policy::parse("containers.xml", text).unwrap();
    assert!(dsp.warnings("containers.xml", text, 0).is_none());
    let policy = Compiled::of(dsp).unwrap();
    let nginx = normalise_image("nginx:1.27");
    for (container, zone) in [
        (named("shop-web-1", &nginx), Some(10)),
        (named("blog-web-1", &nginx), Some(20)),
        (named("shop-db-1", &nginx), Some(99)),
        (pod("wiki", &[("app", "db")]), Some(31)),
        (pod("wiki", &[("app", "db"), ("canary", "")]), Some(99)),
        (pod("kube-system", &[("app", "db")]), None),
    ] {
        assert_eq!(zone_of(&policy, &container), zone, "{container:?}");
    }
}

#[test]
fn a_difference_lists_the_selectors_that_change() {
    let changes = |before: &[&str], after: &[&str]| {
        let found = PolicyDifference::between(&compiled(&zones(before)), &compiled(&zones(after)));
        let changes = found
            .decisions()
            .into_iter()
            .map(|change| match change.what {
                ChangeKind::Container {
                    selector,
                    before,
                    after,
                } => {
                    assert_eq!(change.before.len(), before.iter().len());
                    assert_eq!(change.after.len(), after.iter().len());
                    let [before, after] = [before, after].map(|zone| zone.map_or(0, |zone| zone.0));
                    format!("{selector} {before} {after}")
                }
                _ => "other".to_owned(),
            });
        let settings = found.changes.iter().filter_map(|change| match change {
            PolicyChange::Setting(setting) => Some(setting.name.to_owned()),
            _ => None,
        });
        settings.chain(changes).collect::<Vec<_>>()
    };
    assert_eq!(
        changes(&["image='a'"], &["image='docker.io/library/a'"]),
        [""; 0]
    );
    assert_eq!(
        changes(
            &["container='a'", "container='b'"],
            &["container='b'", "container='c'"]
        ),
        [
            "container=\"a\" 10 0",
            "container=\"b\" 11 10",
            "container=\"c\" 0 11"
        ]
    );
    assert_eq!(
        changes(
            &["user='1'"],
            &["user='1'/><workload k8s_namespace='a' k8s_labels='c,b'"]
        ),
        [
            "container_start",
            "k8s_namespace=\"a\" k8s_labels=\"b,c\" 0 10"
        ]
    );
}

#[test]
fn incremental_parsing_follows_a_new_selector() {
    let rules = "<hosting><SnID>1</SnID><ScID>z10</ScID></hosting>".repeat(3);
    let zones = zones(&["container='a'", "container='b'"]);
    let old = document(&format!("{zones}<rules>{rules}</rules>"));
    let at = old.find("</zone>").unwrap();
    for (name, is_valid) in [("c", true), ("b", false), ("?", false)] {
        let added = format!("<workload container='{name}'/>");
        let new = format!("{}{added}{}", &old[..at], &old[at..]);
        let edits = [[at, 0, added.len()].map(|len| len.try_into().unwrap())];
        let hash = Sha256::digest(&new).into();
        let parser =
            IncrementalPolicy::parse("policy.xml", old.as_bytes(), Defaults::Safe).unwrap();
        let changed = parser.change("policy.xml", old.as_bytes(), new.as_bytes(), &edits, hash);
        assert_eq!(changed.is_ok(), is_valid);
        if let Ok(parser) = changed {
            assert!(parser.was_partial());
            assert_eq!(
                *parser.policy(),
                Policy::parse("policy.xml", new.as_bytes()).unwrap()
            );
        }
    }
}
