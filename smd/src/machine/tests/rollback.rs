//! Confirmation and rollback, across restarts, reboots and full disks.

use super::*;

#[test]
fn unconfirmed_policy_is_active_until_its_deadline() {
    let mut world = waiting();
    world.feed(Event::Disconnected("gone".into()));
    world.pass(MINUTE - Duration::from_millis(1));
    assert_eq!((world.in_force(), world.disk_policy), (5, 5));
    world.pass(Duration::from_millis(1));
    assert_eq!((world.in_force(), world.disk_policy), (6, 6));
    assert_eq!(world.disk_rollback, None);
    world.feed(Event::Connected);
    let report = world.last_report().unwrap();
    assert_eq!((report.policy_version, report.error.as_str()), (6, ""));
}

#[test]
fn confirmed_policy_stays() {
    let mut world = waiting();
    world.feed(policy(world.bundle(7)));
    world.settle();
    assert_eq!(world.disk_rollback, None);
    world.pass(3 * MINUTE);
    assert_eq!((world.in_force(), world.disk_policy), (7, 7));
    // The kernel refuses the confirming policy, so the rollback policy still applies.
    let mut world = waiting();
    world.kernel_refuses = Some("no");
    world.feed(policy(world.bundle(7)));
    world.settle();
    world.kernel_refuses = None;
    world.pass(3 * MINUTE);
    assert_eq!(world.in_force(), 6);
    // A node that has rolled back still accepts a confirmation that other nodes got in time.
    world.feed(policy(world.bundle(7)));
    world.settle();
    assert_eq!((world.in_force(), world.disk_policy), (7, 7));
}

#[test]
fn early_rollback_ends_the_wait_for_confirmation() {
    let mut world = waiting();
    world.feed(policy(world.bundle(6)));
    world.settle();
    assert_eq!((world.in_force(), world.disk_policy), (6, 6));
    assert_eq!(world.disk_rollback, None);
    world.pass(3 * MINUTE);
    assert_eq!(world.installed, [3, 5, 6]);
}

#[test]
fn killed_manager_still_rolls_back() {
    // The manager restarts before the deadline.
    let mut world = waiting();
    world.pass(MINUTE / 2);
    world.restart();
    assert_eq!(world.in_force(), 5);
    assert_eq!(world.connects.last().unwrap().way_back_version, 6);
    world.pass(MINUTE / 2);
    assert_eq!((world.in_force(), world.disk_policy), (6, 6));

    // The manager restarts after the deadline. Even in a reloaded module, policy 5 is not installed again.
    for reloaded in [false, true] {
        let mut world = waiting();
        world.now += 2 * MINUTE;
        if reloaded {
            world.kernel = Some(fresh_module());
        }
        world.restart();
        assert_eq!(world.installed, [3, 5, 6], "{reloaded}");
        assert_eq!((world.disk_policy, &world.disk_rollback), (6, &None));
    }

    // The manager is killed after storing the rollback policy and before installing the policy.
    for again in [false, true] {
        let mut world = World::started();
        world.feed(policy(world.bundle(3)));
        world.settle();
        world.try_out(5, MINUTE);
        assert!(world.disk_rollback.is_some() && world.in_force() == 3);
        world.restart();
        assert_eq!((world.in_force(), world.disk_policy), (3, 3));
        if again {
            // Sending the unconfirmed policy again does not change its confirmation deadline.
            world.pass(MINUTE / 2);
            world.feed(Event::Connected);
            world.try_out(5, 2 * MINUTE);
            world.settle();
            assert_eq!(world.in_force(), 5);
            world.pass(MINUTE / 2);
        } else {
            world.pass(MINUTE);
        }
        assert_eq!((world.in_force(), world.disk_policy), (6, 6), "{again}");
    }

    // The manager is killed after installing the policy and before storing it.
    let mut world = waiting();
    let (stored, trial) = (world.bundle(3), world.disk_rollback.clone());
    (world.disk_bundle, world.disk_policy) = (Some(stored), 3);
    world.restart();
    assert_eq!((world.in_force(), &world.disk_rollback), (5, &trial));
    world.pass(MINUTE);
    assert_eq!((world.in_force(), world.disk_policy), (6, 6));
}

#[test]
fn rebooted_node_rolls_back_at_once() {
    let mut world = waiting();
    world.reboot();
    assert_eq!(world.installed, [3, 5, 6]);
    assert_eq!((world.disk_policy, &world.disk_rollback), (6, &None));
    assert_eq!(world.connects.last().unwrap().policy_version, 6);
    // Control case: the policy was confirmed before the reboot.
    let mut world = waiting();
    world.feed(policy(world.bundle(7)));
    world.settle();
    world.reboot();
    assert_eq!(world.installed, [3, 5, 7, 7]);
    // An obsolete rollback policy that was left on disk has no effect.
    let mut world = waiting();
    let trial = world.disk_rollback.clone();
    world.feed(policy(world.bundle(7)));
    world.settle();
    world.disk_rollback = trial;
    world.reboot();
    assert_eq!((world.in_force(), &world.disk_rollback), (7, &None));
}

#[test]
fn unstored_confirmation_keeps_the_rollback_policy_on_disk() {
    enum Lost {
        Outcome,
        Disk,
    }
    for (lost, then) in [
        (Lost::Outcome, "reboot"),
        (Lost::Outcome, "reload"),
        (Lost::Disk, "reboot"),
    ] {
        let mut world = waiting();
        world.disk_full = matches!(lost, Lost::Disk);
        world.feed(policy(world.bundle(7)));
        match lost {
            Lost::Outcome => world.execute_and_restart(),
            Lost::Disk => {
                world.settle();
                assert!(world.disk_rollback.is_some());
                world.restart();
                assert!(world.disk_rollback.is_some());
            }
        }
        assert_eq!(world.in_force(), 7);
        world.pass(3 * MINUTE);
        assert_eq!(world.in_force(), 7, "what is confirmed stays");
        world.disk_full = false;
        match then {
            "reboot" => world.reboot(),
            _ => {
                world.kernel = Some(fresh_module());
                world.pass(MINUTE);
            }
        }
        // The module gets the rollback policy. It must not get policy 5, which would never be rolled back, or be left
        // without a policy.
        assert_eq!(world.installed, [3, 5, 7, 6], "{then}");
        assert_eq!(
            (world.disk_policy, &world.disk_rollback),
            (6, &None),
            "{then}"
        );
        world.feed(Event::Connected);
        world.feed(policy(world.bundle(7)));
        world.settle();
        assert_eq!((world.in_force(), world.disk_policy), (7, 7), "{then}");
    }
}

#[test]
fn module_reloaded_after_a_confirmation_does_not_get_the_rollback_policy() {
    for confirmed in [true, false] {
        let mut world = waiting();
        world.kernel = Some(fresh_module());
        if confirmed {
            world.feed(policy(world.bundle(7)));
            let operation = world.operation.take().unwrap();
            let outcome = world.operate(operation);
            assert_eq!(world.in_force(), 7);
            world.kernel = Some(fresh_module());
            world.now += 2 * MINUTE;
            world.feed(Event::Kernel(outcome));
        } else {
            world.now += 2 * MINUTE;
            world.feed(Event::Tick);
        }
        world.settle();
        world.pass(MINUTE);
        let expected = if confirmed { 7 } else { 6 };
        assert_eq!((world.in_force(), world.disk_policy), (expected, expected));
        assert_eq!(world.disk_rollback, None);
    }
}

#[test]
fn policy_whose_rollback_policy_cannot_be_stored_is_refused() {
    let mut world = World::started();
    world.feed(policy(world.bundle(3)));
    world.settle();
    world.disk_full = true;
    world.try_out(5, MINUTE);
    world.settle();
    let report = world.last_report().unwrap();
    assert_eq!((world.in_force(), report.refused_policy_version), (3, 5));
    assert!(
        report
            .error
            .contains("its rollback policy could not be stored: the disk is full"),
        "{}",
        report.error
    );
    world.disk_full = false;
    world.try_out(5, MINUTE);
    world.settle();
    assert_eq!(world.in_force(), 5);
}

#[test]
fn invalid_rollback_policy_is_refused_with_its_policy() {
    let mut world = World::started();
    world.feed(policy(world.bundle(3)));
    world.settle();
    let foreign = signature::generate_signer("signer").unwrap();
    let good = world.trial(5, MINUTE);
    let of = |way_back| v1::Trial {
        way_back,
        ..good.clone()
    };
    let mut unsigned = world.bundle(5);
    unsigned.signature.clear();
    let cases = [
        (of(None), "has no rollback policy"),
        (
            of(Some(bundle(&foreign, 6, CLUSTER))),
            "its rollback policy: ",
        ),
        (
            of(Some(world.bundle(5))),
            "its rollback policy has version 5",
        ),
        (
            of(Some(world.bundle(7))),
            "its rollback policy has version 7",
        ),
        (
            v1::Trial {
                policy: Some(unsigned),
                ..good.clone()
            },
            "not signed",
        ),
    ];
    for (bad, word) in cases {
        world.feed(on_unconfirmed(bad));
        world.settle();
        let report = world.last_report().unwrap();
        assert_eq!(report.refused_policy_version, 5, "{word}");
        assert!(report.error.contains(word), "{word}: {}", report.error);
        assert_eq!(
            (world.in_force(), &world.disk_rollback),
            (3, &None),
            "{word}"
        );
    }
    world.feed(on_unconfirmed(good));
    world.settle();
    assert_eq!(world.in_force(), 5);
}

#[test]
fn rollback_policy_that_the_kernel_refuses_is_retried() {
    for absent in [false, true] {
        let mut world = waiting();
        let kernel = world.kernel.clone();
        if absent {
            world.kernel = None;
        } else {
            world.kernel_refuses = Some("no memory");
        }
        world.pass(3 * MINUTE);
        assert!(world.disk_rollback.is_some());
        if !absent {
            let error = world.last_report().unwrap().error;
            assert!(error.contains("policy 6: no memory"), "{error}");
        }
        world.kernel = kernel;
        world.kernel_refuses = None;
        world.pass(MINUTE);
        assert_eq!((world.in_force(), world.disk_policy), (6, 6), "{absent}");
        assert_eq!(world.disk_rollback, None);
    }
}

#[test]
fn policy_that_waited_for_the_module_is_not_installed_after_the_rollback() {
    let mut world = World::started();
    world.kernel = None;
    world.try_out(10, MINUTE);
    world.settle();
    world.kernel = Some(fresh_module());
    world.pass(MINUTE / 4);
    assert_eq!(world.in_force(), 0);
    world.kernel = None;
    world.feed(policy(world.bundle(1)));
    world.pass(2 * MINUTE);
    world.kernel = Some(fresh_module());
    world.pass(MINUTE);
    assert_eq!((world.in_force(), world.disk_policy), (11, 11));
    assert_eq!(world.installed, [11]);
}

#[test]
fn lost_rollback_policy_is_resent_without_extending_the_deadline() {
    let mut world = waiting();
    world.disk_rollback = None;
    world.restart();
    assert_eq!(world.connects.last().unwrap().way_back_version, 0);
    world.feed(Event::Connected);
    world.try_out(5, MINUTE);
    world.settle();
    assert_eq!(world.installed, [3, 5]);
    let known = world.disk_rollback.clone();
    assert!(known.is_some());
    world.pass(MINUTE / 2);
    world.try_out(5, MINUTE);
    world.settle();
    assert_eq!(world.disk_rollback, known);
    world.pass(MINUTE / 2);
    assert_eq!(world.in_force(), 6);
}
