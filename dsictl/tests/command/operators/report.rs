// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl report`, after a stopped manager, a permissive time and a reboot.

use std::fs;

use dsi_api::v1::{self, from_manager::Body};
use serde_json::Value;

use super::{Provider, words};
use crate::{
    common::{shows, world::World},
    ui::browser::Browser,
};

/// Writes reports until `colby` is in this state, and returns the last one.
fn await_state(world: &World, state: &str) -> Value {
    let html = world.cluster.file("report.html");
    let read = || {
        serde_json::from_slice::<Value>(&fs::read(html.with_extension("json")).unwrap()).unwrap()
    };
    world.poll(
        &words(&format!("report --force --out {}", html.display())),
        |run| {
            run.code == 0
                && read()["nodes"][1]["periods"]
                    .as_array()
                    .unwrap()
                    .last()
                    .unwrap()["state"]
                    == state
        },
    );
    read()
}

#[test]
fn report_shows_gaps_modes_and_reboots_and_keeps_text_as_text() {
    let provider = Provider::start();
    provider.plant();
    provider
        .run("zone quarantine zqx --reason <script>alert(2)</script>")
        .ends(0);
    let Provider {
        mut world,
        colby,
        munster,
        ..
    } = provider;
    await_state(&world, "enforcing");
    let colby = colby.restart(&world, "first", || drop(await_state(&world, "offline")));
    assert_eq!(
        await_state(&world, "enforcing")["nodes"][1]["reboots"],
        Value::Array(Vec::new())
    );
    let unit = v1::UnconfinedUnit {
        unit: "<b>shop</b>.service".to_owned(),
        scid: 200,
        ..Default::default()
    };
    let permissive = v1::State {
        policy_version: 1,
        mode: "permissive".to_owned(),
        scan: Some(v1::ProcessScan {
            units: vec![unit],
            ..Default::default()
        }),
        ..v1::State::default()
    };
    colby.send(&world, Body::State(permissive));
    await_state(&world, "permissive");
    let colby = colby.restart(&world, "second", || drop(await_state(&world, "offline")));
    await_state(&world, "enforcing");

    // The record outlives the server's process.
    drop((colby, munster));
    await_state(&world, "offline");
    world.restart(|_| ());
    let report = await_state(&world, "offline");
    let colby = &report["nodes"][1];
    assert_eq!(
        (&colby["name"], colby["reboots"].as_array().unwrap().len()),
        (&"colby".into(), 1)
    );
    let mut states = colby["periods"]
        .as_array()
        .unwrap()
        .iter()
        .map(|period| &period["state"]);
    for planted in
        words("enforcing offline enforcing permissive offline enforcing not-recorded offline")
    {
        assert!(states.any(|state| state == planted), "{planted}: {colby}");
    }
    assert_eq!(report["nodes"][0]["reboots"], Value::Array(Vec::new()));
    assert_eq!(
        report["versions"][0]["signed_by"].as_array().unwrap().len(),
        1
    );

    let html = world.cluster.file("report.html");
    shows(
        &world
            .dsictl(&words(&format!("report --out {}", html.display())))
            .ends(2)
            .stderr,
        &["--force"],
    );
    let mut browser = Browser::start(1280, 2400);
    browser.open(&format!("file://{}", html.display()));
    browser.shows(
        "body",
        &[
            "not known: the manager did not report",
            "reboots: 1",
            "<b>shop</b>.service",
            "<script>alert(2)</script>",
            "<img src=x onerror=alert(1)> must stay away",
            "shop → zqx through proxy",
        ],
    );
    assert_eq!(
        browser.eval("document.querySelectorAll('script, img, .text *').length"),
        0
    );
    browser.screenshot("report");
    browser.resize(390, 3000);
    assert_eq!(
        browser.eval("document.documentElement.scrollWidth <= innerWidth"),
        true
    );
    browser.screenshot("report-narrow");
    browser.assert_clean("file://");
}
