// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of the containers that an `<include>` delegates.

use super::model::{NaiveContainer, NaiveSelector, PATTERNS};
use super::{document, zones, zones_from};
use dsi_engine::container::Placement;
use dsp_schema::analysis::Compiled;
use dsp_schema::input::files::{File, pack};
use dsp_schema::{Diagnostics, NAMESPACE, Policy};
use fastrand::Rng;

/// A main document with these workloads, and parts, each with the attributes of its `<include>` and its workloads. Part
/// n has the ScIDs from 100 n.
fn with_parts(main: &[&str], parts: &[(&str, &[&str])]) -> Result<Policy, Diagnostics> {
    let file = |name: String, text: String| File {
        name,
        bytes: text.into(),
    };
    let (mut includes, mut files) = (String::new(), Vec::new());
    for (n, (delegated, workloads)) in (1..).zip(parts) {
        includes += &format!("<include href='{n}.xml' contexts='{n}00-{n}99' {delegated}/>");
        let text = format!(
            "<part xmlns='{NAMESPACE}'>{}</part>",
            zones_from(100 * n, workloads)
        );
        files.push(file(format!("{n}.xml"), text));
    }
    let text = document(&format!(
        "<includes>{includes}</includes><zone name='own' ScID='9'/>{}",
        zones(main)
    ));
    files.insert(0, file("main.xml".into(), text));
    Policy::parse("main.xml", &pack(&files))
}

fn codes(result: Result<Policy, Diagnostics>) -> String {
    let errors = result
        .as_ref()
        .err()
        .into_iter()
        .flat_map(Diagnostics::reports);
    let codes: Vec<_> = errors.map(|error| error.code).collect();
    codes.join(" ")
}

const SHOP: &str = "containers='shop-*' k8s_namespaces='shop shop-*'";

#[test]
fn a_part_selects_only_within_its_delegation() {
    for (allowed, refused) in [
        ("container='shop-*'", "container='shop*'"),
        ("container='shop-*-1'", "container='*shop-1'"),
        ("container='shop-1' image='a'", "image='a'"),
        ("k8s_namespace='shop'", "container='shop'"),
        (
            "k8s_namespace='shop-*' k8s_labels='a'",
            "k8s_namespace='*' k8s_labels='a'",
        ),
        (
            "k8s_namespace='shop' container='*'",
            "k8s_namespace='blog' container='shop-1'",
        ),
    ] {
        assert_eq!(
            codes(with_parts(&[], &[(SHOP, &[allowed])])),
            "",
            "{allowed}"
        );
        for (delegated, workload) in [(SHOP, refused), ("", allowed)] {
            let result = with_parts(&[], &[(delegated, &[workload])]);
            assert_eq!(codes(result), "not-delegated", "{workload}");
        }
    }
    let result = with_parts(&[], &[("containers='*'", &["image='a'"])]);
    let error = result.unwrap_err().to_string();
    assert!(
        error.contains("1.xml may not select containers by an image alone"),
        "{error}"
    );
}

#[test]
fn the_main_document_keeps_what_it_selects_inside_a_delegation() {
    let vault = "k8s_namespace='shop' k8s_labels='app=vault'";
    for (main, allowed, refused) in [
        (
            "container='shop-db'",
            "container='shop-*'",
            "container='shop-db' image='*'",
        ),
        (
            "container='shop-a*'",
            "container='shop-b*'",
            "container='shop-*b'",
        ),
        (
            "container='shop-a*'",
            "container='shop-b1'",
            "container='shop-a1'",
        ),
        (
            vault,
            "k8s_namespace='shop' container='vault'",
            "k8s_namespace='shop' k8s_labels='tier'",
        ),
        (
            vault,
            "k8s_namespace='shop' k8s_labels='app=web,a'",
            "k8s_namespace='shop' k8s_labels='app=v*,a'",
        ),
        (
            vault,
            "k8s_namespace='shop' k8s_labels='app!=v*'",
            "k8s_namespace='shop' k8s_labels='app!=web'",
        ),
    ] {
        assert_eq!(
            codes(with_parts(&[main], &[(SHOP, &[allowed])])),
            "",
            "{allowed}"
        );
        let result = with_parts(&[main], &[(SHOP, &[refused])]);
        assert_eq!(codes(result), "not-delegated", "{refused}");
    }
    let fallbacks = ["image='*'", "container='*'", "k8s_namespace='*'"];
    let own = ["container='shop-1'", "k8s_namespace='shop'"];
    assert_eq!(codes(with_parts(&fallbacks, &[(SHOP, &own)])), "");
}

#[test]
fn delegations_are_checked() {
    let many: String = (0..4096).map(|n| format!("c{n} ")).collect();
    for (other, expected) in [
        ("containers='shop blog-*' k8s_namespaces='shops'", ""),
        ("containers='shop-db'", "delegated-twice"),
        ("containers='*-db'", "delegated-twice"),
        ("k8s_namespaces='shop'", "delegated-twice"),
        ("k8s_namespaces='*-test'", "delegated-twice"),
        ("containers=''", "empty"),
        ("containers='/blog'", "bad-selector"),
        ("k8s_namespaces='blog Wiki'", "bad-selector"),
        (&format!("containers='{many}'"), "too-many"),
    ] {
        let parts = [(SHOP, &["container='shop-1'"][..]), (other, &[])];
        assert_eq!(codes(with_parts(&[], &parts)), expected, "{other}");
    }
}

#[test]
fn no_accepted_part_affects_a_container_that_is_not_its_own() {
    let [mut accepted, mut taken, mut kept] = [0; 3];
    for seed in 0..4000 {
        let rng = &mut Rng::with_seed(seed);
        let [names, namespaces] = [(); 2].map(|()| rng.choice(PATTERNS).unwrap());
        let delegated = format!("containers='{names}' k8s_namespaces='{namespaces}'");
        let [main, own] = [(); 2].map(|()| NaiveSelector::random(rng));
        let Ok(dsp) = with_parts(&[&main.attributes()], &[(&delegated, &[&own.attributes()])])
        else {
            continue;
        };
        accepted += 1;
        let policy = Compiled::of(dsp).unwrap();
        // The main document's container selector lies within the delegation if a part with the same selector is valid.
        let is_inside = with_parts(&[], &[(&delegated, &[&main.attributes()])]).is_ok();
        for _ in 0..100 {
            let container = NaiveContainer::random(rng);
            let is_kept = is_inside && main.matches(&container);
            let is_affected = match container.place(&policy) {
                Placement::Unselected => false,
                Placement::Zone { zone, .. } => zone.0 >= 100,
                Placement::Tie { .. } => true,
            };
            let is_own = container.is_in(names, namespaces) && !is_kept;
            assert!(
                is_own || !is_affected,
                "seed {seed}: {delegated} {main:?} {own:?} {container:?}"
            );
            taken += usize::from(is_affected);
            kept += usize::from(is_kept && own.matches(&container));
        }
    }
    assert!(
        accepted > 500 && taken > 1000 && kept > 50,
        "{accepted} {taken} {kept}"
    );
}
