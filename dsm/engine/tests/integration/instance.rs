// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows whose a process is taken to be: its unit, the unit's template, each cgroup that it is in; whole names only, however
//! it nests cgroups of its own; which of several conditions counts; and that an image with names has one spelling, and no
//! condition twice.

use dsi_engine::image::{header, Image, TransitionEntry, MAGIC};
use dsi_engine::instance::{Instance, ANY_USER, MAX_LEVELS, MAX_NAME, MAX_PATH};
use dsi_engine::{Reason, ScId};
use dsp_schema::compile::image::{Draft, Named};

fn named(name: &str, user: u32, new: u32, rule: u32) -> Named {
    Named {
        parent: ScId(2),
        binary: ScId(100),
        new: ScId(new),
        user,
        name: name.to_owned(),
        rule,
    }
}

fn image(instances: Vec<Named>, fallback: Option<u32>) -> Vec<u8> {
    let transitions = fallback.map(|new| TransitionEntry {
        parent: ScId(2),
        binary: ScId(100),
        new: ScId(new),
        rule: 1,
    });
    let contents = Draft {
        version: 1,
        rules: 1 + instances.len() as u32,
        enforcing: true,
        transitions: transitions.into_iter().collect(),
        instances,
        ..Draft::default()
    };
    contents.write().unwrap()
}

/// What a process of the default zone becomes; `None` if it is refused.
fn becomes(image: &[u8], cgroup: &str, user: u32) -> Option<u32> {
    let image = Image::validate(image).unwrap();
    let who = Instance {
        cgroup: cgroup.as_bytes(),
        user,
    };
    let transition = image.policy().transition_of(&who, ScId(2), ScId(100));
    if !transition.decision.permit {
        assert_eq!(transition.decision.reason, Reason::NoTransition);
        return None;
    }
    Some(transition.scid.0)
}

#[test]
fn a_unit_is_the_first_that_is_no_slice_and_names_are_whole() {
    let image = image(vec![named("db@north.service", ANY_USER, 10, 2)], None);
    for (cgroup, is_it) in [
        ("/db@north.service", true),
        ("/system.slice/db@north.service", true),
        ("/system.slice/system-db.slice/db@north.service", true),
        ("/system.slice/db@north.service/workers/1", true),
        ("/system.slice/_db@north.service", true),
        ("/system.slice/__db@north.service", false),
        ("/system.slice/db@north.services", false),
        ("/system.slice/xdb@north.service", false),
        ("/system.slice/db@north", false),
        ("/system.slice/db@south.service", false),
        // What a unit makes of its own cgroups makes it no other unit.
        ("/system.slice/cron.service/db@north.service", false),
        (
            "/user.slice/user-7.slice/user@7.service/app.slice/db@north.service",
            false,
        ),
        ("/", false),
        ("", false),
    ] {
        assert_eq!(becomes(&image, cgroup, 7), is_it.then_some(10), "{cgroup}");
    }
}

#[test]
fn a_template_is_all_its_instances_and_nothing_else() {
    let image = image(vec![named("db@*.service", ANY_USER, 10, 2)], None);
    for (unit, is_it) in [
        ("db@north.service", true),
        ("db@a.b@c.service", true),
        ("db@.service", false),
        ("db.service", false),
        ("db2@north.service", false),
        ("db@north.scope", false),
    ] {
        let cgroup = format!("/system.slice/{unit}");
        assert_eq!(becomes(&image, &cgroup, 7), is_it.then_some(10), "{unit}");
    }
}

#[test]
fn a_cgroup_holds_those_below_it_and_none_that_begins_alike() {
    let image = image(vec![named("/a/b", ANY_USER, 10, 2)], None);
    for (cgroup, is_it) in [
        ("/a/b", true),
        ("/a/b/c", true),
        ("/a/bc", false),
        ("/a", false),
        ("/a/", false),
        ("/x/a/b", false),
    ] {
        assert_eq!(becomes(&image, cgroup, 7), is_it.then_some(10), "{cgroup}");
    }
}

#[test]
fn the_condition_that_says_most_counts() {
    let image = image(
        vec![
            named("", 7, 11, 2),
            named("/a.slice", ANY_USER, 12, 3),
            named("/a.slice", 7, 13, 4),
            named("db@*.service", 7, 14, 5),
            named("db@north.service", ANY_USER, 15, 6),
            named("/a.slice/db@north.service", 8, 16, 7),
            named("/a.slice/db@north.service/sub", ANY_USER, 17, 8),
        ],
        Some(10),
    );
    for (cgroup, user, new) in [
        ("/", 9, 10),
        ("/", 7, 11),
        ("/a.slice/x.service", 9, 12),
        ("/a.slice/x.service", 7, 13),
        ("/a.slice/db@south.service", 7, 14),
        ("/a.slice/db@south.service", 9, 12),
        ("/a.slice/db@north.service", 7, 15),
        ("/a.slice/db@north.service", 8, 16),
        ("/a.slice/db@north.service/sub/deeper", 8, 17),
        ("/b.slice/db@north.service/sub", 8, 15),
    ] {
        assert_eq!(
            becomes(&image, cgroup, user),
            Some(new),
            "{cgroup}, user {user}"
        );
    }
}

#[test]
fn a_path_without_end_is_looked_at_so_far() {
    let who = |cgroup: &str| {
        let mut names = 0;
        let who = Instance {
            cgroup: cgroup.as_bytes(),
            user: 7,
        };
        who.each_name(|_| names += 1);
        names
    };
    assert_eq!(who(&"/a.slice".repeat(1000)), 1 + MAX_LEVELS);
    assert_eq!(who(&format!("/a@b.c{}", "/d".repeat(1000))), 3 + MAX_LEVELS);
    const { assert!(MAX_PATH > MAX_NAME) };
}

#[test]
fn an_image_with_names_is_one_of_version_5_and_no_other_is() {
    let plain = image(Vec::new(), Some(10));
    assert_eq!(plain[..8], MAGIC);
    let bytes = image(
        vec![named("a.service", 7, 10, 2), named("/b", ANY_USER, 20, 3)],
        None,
    );
    assert_eq!(bytes[header::MAGIC + 7], 5);
    let sound = Image::validate(&bytes).unwrap();
    let mut names: Vec<&[u8]> = sound.entries().map(|entry| sound.name(&entry)).collect();
    names.sort_unstable();
    assert_eq!(names, [&b"/b"[..], b"a.service"]);
    // The names are the last bytes; each of them counts, and so does each that pads them.
    for at in bytes.len() - 16..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        assert!(Image::validate(&damaged).is_err(), "byte {at}");
    }
    for (what, instances) in [
        ("no name and no user", vec![named("", ANY_USER, 10, 2)]),
        (
            "too long a name",
            vec![named(&"a".repeat(MAX_NAME + 1), 7, 10, 2)],
        ),
        ("the management", vec![named("a.service", 7, 1, 2)]),
        ("no rule", vec![named("a.service", 7, 10, 9)]),
    ] {
        assert!(Image::validate(&image(instances, None)).is_err(), "{what}");
    }
}

/// Two names of one hash.
const ALIKE: [&str; 2] = ["7mohtcOFVz.service", "c1E51sSEyx.service"];

#[test]
fn no_condition_comes_twice_whatever_lies_between() {
    for (what, user) in [("a unit", ANY_USER), ("a unit of a user", 7)] {
        for new in [10, 20] {
            let twice = vec![named(ALIKE[0], user, 10, 2), named(ALIKE[0], user, new, 3)];
            let refused = Image::validate(&image(twice.clone(), None)).unwrap_err();
            assert!(
                refused.expected.contains("without duplicates"),
                "{what}: {refused}"
            );
            let between = [twice, vec![named(ALIKE[1], user, 30, 4)]].concat();
            assert!(Image::validate(&image(between, None)).is_err(), "{what}");
        }
    }
    // Names that share a hash are others all the same, in whatever order they come.
    let both = vec![
        named(ALIKE[0], ANY_USER, 10, 2),
        named(ALIKE[1], ANY_USER, 20, 3),
    ];
    let bytes = image(both.clone(), None);
    assert_eq!(bytes, image(both.into_iter().rev().collect(), None));
    for (unit, new) in ALIKE.into_iter().zip([10, 20]) {
        let cgroup = format!("/system.slice/{unit}");
        assert_eq!(becomes(&bytes, &cgroup, 7), Some(new), "{unit}");
    }
}
