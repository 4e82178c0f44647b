// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows that the policies in the documentation are valid. Each XML block parses and compiles; a bare rule is placed in
//! a document with the page's declarations. The documented expectations are met by their example.

use crate::support::documents::assert_meets;
use dsi_engine::image::Image;
use dsp_schema::analysis::Compiled;
use dsp_schema::{CompileInput, Policy};

#[test]
fn every_policy_of_the_documentation_compiles() {
    let pages = [
        include_str!("../../../docs/policy/long-form.md"),
        include_str!("../../../docs/policy/zones.md"),
        include_str!("../../../docs/policy/files.md"),
        include_str!("../../../docs/policy/strict.md"),
        include_str!("../../../docs/policy/recipes.md"),
        include_str!("../../../docs/integrations/containers.md"),
        include_str!("../../../docs/integrations/spiffe.md"),
        include_str!("../../../docs/operate/perimeter.md"),
        include_str!("../../../docs/integrations/programs.md"),
    ];
    let mut blocks = 0;
    for block in pages.iter().flat_map(|page| page.split("```xml\n").skip(1)) {
        let block = block.split("```").next().unwrap_or("");
        let text = if block.starts_with("<DSP") {
            block.to_owned()
        } else if ["<zone", "<addresses", "<nodes", "<allow", "<deny"]
            .iter()
            .any(|tag| block.starts_with(tag))
        {
            format!(
                "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\"><zone name=\"web\" ScID=\"10\"/>\
                 <zone name=\"db\" ScID=\"20\"/>{block}</DSP>"
            )
        } else {
            format!(
                "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\"><contexts><context ScID=\"10\" name=\"phonemania\"/>\
                 <context ScID=\"20\" name=\"ringbell\"/></contexts><nodes><node SnID=\"1\" name=\"munster\"/></nodes>\
                 <rules>{block}</rules></DSP>"
            )
        };
        let document = Policy::parse("the manual", text.as_bytes())
            .unwrap_or_else(|faults| panic!("{faults}\nin\n{block}"));
        let input = CompileInput {
            cluster_uuid: [1; 16],
            version: 1,
        };
        let image = document.compile(&input).unwrap();
        Image::validate(&image).unwrap();
        blocks += 1;
    }
    assert!(blocks >= 6, "only {blocks} blocks found");
}

#[test]
fn the_page_on_hosting_has_the_policy_that_the_tests_run() {
    let page = include_str!("../../../docs/policy/accounts.md");
    assert!(page.contains(include_str!("../../examples/hosting.xml")));
}

#[test]
fn the_manual_lists_every_socket_that_a_zone_implies() {
    let page = include_str!("../../../docs/policy/zones.md");
    for path in dsi_engine::unix::ZONE_SOCKETS {
        assert!(page.contains(&format!("`{path}`")), "{path}");
    }
}

#[test]
fn only_the_journal_takes_a_confined_root_for_root() {
    for path in dsi_engine::unix::ZONE_SOCKETS {
        let is_journal = path.contains("/journal/") || *path == "/dev/log";
        let demotes = dsi_engine::unix::demotes_root(path.as_bytes(), || false);
        assert_eq!(demotes, !is_journal, "{path}");
    }
}

#[test]
fn the_manual_lists_the_built_in_paths() {
    use dsi_engine::files::{AREAS, Area};
    let page = include_str!("../../../docs/policy/files.md");
    for (path, _) in AREAS.iter().filter(|(_, area)| *area != Area::Engine) {
        // The page names these in groups.
        let groups = [
            "/etc/ssh",
            "/etc/shadow",
            "/etc/gshadow",
            "/etc/credstore",
            "/run/credstore",
        ];
        let group = groups.iter().find(|group| path.starts_with(**group));
        let name = format!("`{}`", group.unwrap_or(path));
        assert!(page.contains(&name), "{path}");
    }
}

#[test]
fn the_expectations_of_the_documentation_are_met() {
    let page = include_str!("../../../docs/policy/test-and-compare.md");
    let block = page
        .split("```expect\n")
        .nth(1)
        .unwrap()
        .split("```")
        .next()
        .unwrap();
    let example = include_bytes!("../../examples/outside.xml");
    let policy = Compiled::of(Policy::parse("outside.xml", example).unwrap()).unwrap();
    assert_eq!(assert_meets(&policy, block.as_bytes()), 6);
}
