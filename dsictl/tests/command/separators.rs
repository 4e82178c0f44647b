// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A `:` or `;` between paths is an error in a new policy, and a warning in one that the cluster already has.

use std::fs;

use dsp_schema::policy::FilePath;

use crate::common::{Run, dsictl, world::World};

fn policy(attributes: &str) -> String {
    format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" files="confined"><zone name="web" ScID="10">
<files {attributes}/></zone></DSP>"#
    )
}

fn validate(attributes: &str) -> Run {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, policy(attributes)).unwrap();
    dsictl(&["policy", "validate", file.path().to_str().unwrap()])
}

#[test]
fn validate_names_and_locates_the_separator() {
    for (separator, escape) in [(":", r"\x3a"), (";", r"\x3b")] {
        for list in ["/a|/b", "/a| /b", "/a | /b", "/a |/b", "/a/|/b/", "/a /b|"] {
            for name in ["private", "write", "read"] {
                let attributes = format!("{name}=\"{}\"", list.replace('|', separator));
                let run = validate(&attributes).ends(4);
                let column = "<files ".len() + attributes.find(separator).unwrap() + 1;
                for part in [
                    &format!("'{separator}' does not separate paths"),
                    &format!(":2:{column}"),
                    "separate paths with spaces",
                    escape,
                ] {
                    assert!(run.stderr.contains(part), "{part}: {run:?}");
                }
            }
        }
    }
}

#[test]
fn real_names_are_valid_as_dsictl_prints_them() {
    for (path, printed) in [
        (
            &b"/sys/bus/pci/devices/0000:00:1f.2"[..],
            "/sys/bus/pci/devices/0000:00:1f.2",
        ),
        (b"/srv/a;b/:c", "/srv/a;b/:c"),
        (b"/srv/a::/b;", r"/srv/a:\x3a/b\x3b"),
        (
            b"/srv/\xff\xc3\xa9:/b:\xff",
            "/srv/\\xff\u{e9}\\x3a/b:\\xff",
        ),
    ] {
        assert_eq!(FilePath::new(path).unwrap().to_string(), printed);
        assert_eq!(FilePath::parse(printed).unwrap().as_bytes(), path);
        assert_eq!(validate(&format!("write=\"{printed}\"")).ends(0).stderr, "");
    }
}

#[test]
fn apply_refuses_a_new_separator_and_a_stored_one_keeps_working() {
    let world = World::start();
    let file = world.cluster.file("paths.xml").display().to_string();
    let apply = |list: &str| {
        fs::write(&file, policy(&format!("write=\"{list}\""))).unwrap();
        world.dsictl(&["policy", "apply", &file, "--no-flows"])
    };
    let run = apply("/a:/b").ends(4);
    assert!(run.stderr.contains("error[path-separator]"), "{run:?}");
    // The same path as in a policy of an earlier release.
    apply(r"/a\x3a/b").ends(0);
    for list in ["/a:/b", "/a:/b /c"] {
        let run = apply(list).ends(0);
        assert!(run.stderr.contains("warning[path-separator]"), "{run:?}");
    }
    let run = apply("/a:/b /c;/d").ends(4);
    assert!(
        run.stderr.contains("';' does not") && !run.stderr.contains("':' does not"),
        "{run:?}"
    );
    assert!(
        world
            .dsictl(&["policy", "show", "--xml"])
            .ends(0)
            .stdout
            .contains("/a:/b /c")
    );
    apply("/a /b").ends(0);
    apply("/a:/b").ends(4);
    world.dsictl(&["policy", "rollback"]).ends(0);
    apply("/a:/b").ends(0);
}
