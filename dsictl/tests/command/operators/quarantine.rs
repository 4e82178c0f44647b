// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl zone` and `dsictl audit ls`, with simulated managers.

use super::{Provider, words};
use crate::{
    admin::Administrator,
    common::{
        shows,
        world::{Manager, Temper},
    },
};

fn pairs(manager: &Manager) -> Vec<u32> {
    manager.quarantined.borrow().clone()
}

#[test]
fn operator_quarantines_and_only_a_security_officer_restores() {
    let provider = Provider::start();
    let otto = Administrator::join(&provider.world, "otto", "operate");
    let run = otto
        .dsictl(&words("zone quarantine shop --reason ticket-4711"))
        .ends(0);
    shows(
        &run.stdout,
        &["shop-web, shop-db, shop-idle: in quarantine on 2 of 2 nodes"],
    );
    assert_eq!(pairs(&provider.colby), [200, 0, 201, 0, 202, 0]);
    shows(
        &provider.run("zone list").stdout,
        &["shop-db", "otto", "ticket-4711"],
    );
    shows(&provider.run("status").stdout, &["shop-db"]);
    shows(&provider.run("audit level").stdout, &["activity"]);

    otto.dsictl(&words("zone restore shop")).ends(5);
    provider.run("zone restore shop-db").ends(0);
    assert_eq!(pairs(&provider.colby), [200, 0, 202, 0]);
    provider.run("zone restore shop").ends(0);
    provider
        .run("zone quarantine zqx-app --node munster --reason spam")
        .ends(0);
    assert_eq!(pairs(&provider.munster), [300, 1]);
    shows(
        &provider.run("journal ls").stdout,
        &["QuarantineZones", "ticket-4711", "RestoreZones"],
    );

    for (line, says) in [
        (
            "quarantine default --reason x",
            "`default` cannot be quarantined",
        ),
        ("quarantine shpo --reason x", "`shpo`"),
        ("quarantine shop --node brie --reason x", "brie"),
        ("restore shop", "no such quarantine"),
    ] {
        let run = provider.run(&format!("zone {line}"));
        assert_ne!(run.code, 0, "{run:?}");
        shows(&run.stderr, &[says]);
    }
    assert_eq!(pairs(&provider.munster), [300, 1]);
}

#[test]
fn exit_code_says_whether_every_node_has_the_quarantine() {
    let Provider {
        world,
        colby,
        munster: _munster,
        ..
    } = Provider::start();
    let quarantine = || world.dsictl(&words("zone quarantine zqx --reason spam"));
    let colby = colby.restart(&world, "first", || {
        shows(&quarantine().ends(6).stdout, &["1 of 2 nodes", "colby"]);
        shows(
            &world.dsictl(&["zone", "list"]).stdout,
            &["not confirmed by 1"],
        );
    });
    world.poll(&["zone", "list"], |run| {
        !run.stdout.contains("not confirmed")
    });
    assert_eq!(pairs(&colby), [300, 0]);
    world.poll(&words("zone quarantine zqx --reason spam"), |run| {
        run.code == 0
    });

    // Under another policy, the zone may have another ScID.
    let _brie = world.join("brie", 3, Temper::Refusing);
    let run = world
        .poll(&words("zone quarantine zqx --reason spam"), |run| {
            run.stdout.contains("brie: ")
        })
        .ends(6);
    shows(&run.stdout, &["brie: it has policy 0"]);
}

#[test]
fn no_policy_takes_a_zone_out_of_its_quarantine_unnoticed() {
    let provider = Provider::start();
    let renumber = |text: &str| text.replace("ScID=\"300\"", "ScID=\"301\"");
    provider.run("zone quarantine zqx --reason spam").ends(0);
    shows(
        &provider.apply(renumber, "").ends(1).stderr,
        &["`zqx-app` is in quarantine"],
    );
    provider
        .apply(|text| text.replace("5432", "5433"), "")
        .ends(0);
    provider.run("zone restore zqx").ends(0);

    provider.apply(renumber, "--confirm-within 10m").ends(0);
    shows(
        &provider
            .run("zone quarantine zqx --reason spam")
            .ends(6)
            .stdout,
        &["is rolled back"],
    );
    provider.run("zone quarantine shop --reason spam").ends(0);
}

#[test]
fn audit_ls_selects_by_zone_time_node_and_class() {
    let provider = Provider::start();
    let ids = provider.plant();
    for (options, expected) in [
        ("", [true, true, true]),
        ("--zone shop", [false, true, true]),
        ("--zone zqx-app --class file", [true, false, false]),
        ("--since 1h --node munster", [true, true, true]),
        ("--until 1h", [false; 3]),
        ("--node colby", [false; 3]),
    ] {
        let listed = provider.run(&format!("audit ls {options}")).ends(0).stdout;
        assert_eq!(
            ids.each_ref().map(|id| listed.contains(id)),
            expected,
            "{options}: {listed}"
        );
    }
    shows(
        &provider.run("audit ls --zone shpo").ends(2).stderr,
        &["`shpo`"],
    );
}
