// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl pool` against a server.

use dsi_enrolment::token::{JoinToken, Joining};

use crate::common::{
    Run, shows,
    world::{Temper, World, join, refusal},
};

fn pool(world: &World, line: &str) -> Run {
    world.dsictl(&Vec::from_iter(["pool"].into_iter().chain(line.split(' '))))
}

#[test]
fn a_pool_is_created_changed_and_removed() {
    let world = World::start();
    let created = pool(&world, "create web --snids 100-999").ends(0);
    shows(&created.stdout, &["100-999", "after 1day offline"]);
    shows(&created.stderr, &[r#"<group name="web">100-999</group>"#]);
    pool(&world, "create web --snids 100-999").ends(0);
    for (line, code, text) in [
        ("create web --snids 100-200", 1, "dsictl pool set"),
        (
            "create db --snids 900-1000",
            1,
            "overlaps that of pool `web`",
        ),
        ("create db --snids 9-1", 2, "such as 100-999"),
        ("create d/b --snids 9-10", 1, "d/b"),
        ("set web --remove-after 5s", 2, "at least one minute"),
        ("set wbe --leave-at-shutdown", 1, "pool `wbe` not found"),
        ("token web --ttl 2years", 1, "lifetime"),
        ("revoke 0123", 1, "dsictl pool list"),
    ] {
        shows(&pool(&world, line).ends(code).stderr, &[text]);
    }
    let set = pool(
        &world,
        "set web --leave-at-shutdown --remove-after never --json",
    );
    let set = set.ends(0).json();
    assert_eq!(
        (&set["leave_at_shutdown"], &set["free"]),
        (&true.into(), &900.into())
    );
    assert!(set["remove_after_seconds"].is_null());
    shows(&pool(&world, "remove web").ends(0).stdout, &["no pools"]);
}

#[test]
fn revoking_a_token_lists_who_joined_with_it() {
    let mut world = World::start();
    pool(&world, "create web --snids 100-999").ends(0);
    let ids = ["leaked", "other"].map(|name| {
        let made = pool(&world, "token web --uses 5 --json").ends(0).json();
        let mut token = JoinToken::read(made["token"].as_str().unwrap(), Joining::Node).unwrap();
        assert_eq!(token.pool(), Some("web"));
        token.name = name.into();
        world.runtime.block_on(join(&token));
        made["id"].as_str().unwrap().to_owned()
    });
    shows(
        &pool(&world, "token web").ends(0).stderr,
        &["--from or --machine-ca"],
    );
    world.restart(|_| {});
    let revoked = pool(&world, &format!("revoke {} --json", ids[0]))
        .ends(0)
        .json();
    let machines = revoked["machines"].as_array().unwrap();
    assert_eq!(
        Vec::from_iter(machines.iter().map(|it| &it["name"])),
        ["leaked"]
    );
    shows(
        &pool(&world, "list").ends(0).stdout,
        &[&ids[0], "revoked", "valid", "1 of 5"],
    );
    shows(
        &pool(&world, "remove web").ends(1).stderr,
        &["still has members"],
    );
    world.dsictl(&["node", "quarantine", "leaked"]).ends(0);
    let pruned = pool(&world, "prune web").ends(0).stdout;
    assert!(
        pruned.contains("other") && !pruned.contains("leaked"),
        "{pruned}"
    );
}

#[test]
fn an_event_from_before_a_members_join_does_not_get_its_name() {
    let world = World::start();
    let munster = world.join("munster", 2, Temper::Willing);
    pool(&world, "create web --snids 100-999").ends(0);
    let made = pool(&world, "token web").ends(0).stdout;
    let mut token = JoinToken::read(&made, Joining::Node).unwrap();
    token.name = "present".into();
    world.runtime.block_on(join(&token));
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_nanos() as i64;
    for (serial, age) in [(1, 3_600_000_000_000), (2, 0)] {
        let mut event = refusal(serial);
        (event.ssnid, event.time_unix_ns) = (100, now - age);
        munster.refused(&world, event);
    }
    let replay = ["audit", "tail", "--replay", "2", "--count", "2"];
    let replayed = world.dsictl(&replay).ends(0).stdout;
    let named = Vec::from_iter(replayed.lines().map(|it| it.contains("@present")));
    assert_eq!(named, [false, true], "{replayed}");
}
