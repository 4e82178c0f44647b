//! Starting from the stored state, and recovering from failed writes.

use super::*;

#[test]
fn stored_policy_is_in_force_again_without_any_server() {
    let mut world = World::new();
    let stored = Stored {
        policy: Some(world.bundle(3)),
        ..Stored::default()
    };
    world.start(stored);
    assert_eq!(world.installed, [3]);
    assert_eq!(world.connects[0].policy_version, 3);
}

#[test]
fn stored_policy_that_fails_verification_is_not_installed() {
    let mut world = World::new();
    let mut policy = world.bundle(3);
    policy.image[200] ^= 1;
    world.start(Stored {
        policy: Some(policy),
        ..Stored::default()
    });
    world.feed(Event::Connected);
    assert!(world.installed.is_empty());
    assert!(
        world
            .last_report()
            .unwrap()
            .error
            .contains("failed verification")
    );
}

#[test]
fn failed_writes_are_retried_until_the_disk_has_room() {
    let mut world = World::started();
    world.feed(policy(world.bundle(3)));
    world.feed(Event::Received(map(1, &[1, 2])));
    world.settle();
    world.disk_full = true;
    world.feed(policy(world.bundle(4)));
    world.feed(Event::Received(map(2, &[1, 2])));
    world.settle();
    assert_eq!((world.in_force(), world.disk_policy), (4, 3));
    let report = world.last_report().unwrap();
    for what in ["the policy", "the node map"] {
        let expected = format!("{what} could not be stored: the disk is full");
        assert!(report.error.contains(&expected), "{}", report.error);
    }
    // A failed write to disk is retried indefinitely, with growing pauses.
    let before = world.writes;
    world.pass(60 * MINUTE);
    let tried = world.writes - before;
    assert!((2 * 60..2 * 300).contains(&tried), "{tried}");
    assert_eq!(world.machine.not_stored().len(), 2);

    world.disk_full = false;
    world.pass(MINUTE);
    assert_eq!((world.disk_policy, world.disk_peers), (4, 2));
    assert!(world.machine.not_stored().is_empty());
    assert_eq!(world.last_report().unwrap().error, "");
    let before = world.writes;
    world.pass(60 * MINUTE);
    assert_eq!(world.writes, before, "nothing is stored twice");
    world.reboot();
    assert_eq!(world.in_force(), 4);
}

#[test]
fn policy_that_the_kernel_had_before_the_disk_is_sent_again_and_kept() {
    for by_delta in [false, true] {
        let mut world = World::started();
        let former = world.bundle(3);
        world.feed(policy(former.clone()));
        world.settle();
        let new = world.bundle(4);
        world.feed(policy(new.clone()));
        world.execute_and_restart();
        assert_eq!((world.in_force(), world.disk_policy), (4, 3));
        assert_eq!(world.connects.last().unwrap().policy_version, 3);
        world.feed(Event::Connected);
        assert_eq!(world.last_report().unwrap().policy_version, 4);
        world.feed(match by_delta {
            true => policy_delta(delta(&former, &new)),
            false => policy(new),
        });
        world.settle();
        assert_eq!(
            (world.installed.as_slice(), world.disk_policy),
            ([3, 4].as_slice(), 4)
        );
        let report = world.last_report().unwrap();
        assert_eq!((report.policy_version, report.error.as_str()), (4, ""));
        world.reboot();
        assert_eq!(world.in_force(), 4);
    }
}
