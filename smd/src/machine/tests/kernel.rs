//! Tests with a module that is absent, reloaded or out of date.

use super::*;

#[test]
fn module_is_set_up_before_connecting_to_a_server() {
    let mut world = World::new();
    world.feed(Event::Started(Stored::default()));
    assert!(world.connects.is_empty() && world.operation.is_some());
    world.settle();
    assert_eq!((world.connects.len(), world.ready), (1, 1));
    assert_eq!(world.connects[0].module_version, "0.1.0");
}

#[test]
fn absent_module_is_retried_and_then_set_up() {
    let mut world = World::new();
    world.kernel = None;
    let stored = Stored {
        policy: Some(world.bundle(3)),
        ..Stored::default()
    };
    world.start(stored);
    assert_eq!(
        (world.ready, world.connects.len()),
        (1, 1),
        "a server hears of it all the same"
    );
    world.feed(Event::Connected);
    assert!(world.last_report().unwrap().error.contains("insmod dsm.ko"));
    world.feed(policy(world.bundle(4)));
    let report = world.last_report().unwrap();
    assert_eq!(report.refused_policy_version, 4);
    assert!(report.error.contains("insmod dsm.ko"), "{}", report.error);

    world.kernel = Some(fresh_module());
    world.tick();
    assert_eq!(world.installed, [3]);
    assert_eq!(
        (world.disconnects, world.connects.len()),
        (1, 2),
        "a new Hello says what is in force"
    );
    assert_eq!(world.connects[1].policy_version, 3);
}

#[test]
fn reloaded_module_is_restored() {
    let mut world = World::started();
    world.feed(Event::Received(keyed_map(9, &[1, 2], 1)));
    world.feed(policy(world.bundle(3)));
    world.settle();
    world.kernel = Some(fresh_module());
    world.tick();
    assert_eq!(world.installed, [3, 3]);
    assert_eq!(world.kernel.as_ref().unwrap().policy_version, 3);
    world.feed(Event::Connected);
    assert_eq!(world.last_report().unwrap().node_map_version, 9);
}

#[test]
fn module_reloaded_after_a_refusal_is_restored() {
    let mut world = World::started();
    world.feed(Event::Received(keyed_map(9, &[1, 2], 1)));
    world.feed(policy(world.bundle(3)));
    world.settle();
    world.kernel_refuses = Some("no");
    world.feed(policy(world.bundle(4)));
    world.settle();
    // Control case: a module that refuses a policy and was not reloaded is not set up again.
    let connects = world.connects.len();
    world.tick();
    assert_eq!(
        (world.installed.as_slice(), world.connects.len()),
        ([3].as_slice(), connects)
    );
    world.kernel_refuses = None;
    world.kernel = Some(fresh_module());
    world.tick();
    assert_eq!(world.installed, [3, 3]);
    assert_eq!(world.kernel.as_ref().unwrap().policy_version, 3);
    // A new Hello lets the server send the refused policy again.
    assert_eq!(world.connects.len(), connects + 1);
    assert_eq!(world.connects.last().unwrap().policy_version, 3);
}

#[test]
fn reloaded_module_with_its_own_policy_is_restored() {
    let mut world = World::started();
    world.feed(Event::Received(map(9, &[1, 2])));
    world.feed(policy(world.bundle(3)));
    world.settle();
    let mut other = fresh_module();
    (other.snid, other.cluster) = (1, Some(*CLUSTER.as_bytes()));
    (other.policy_version, other.mode) = (3, Mode::Enforcing);
    world.kernel = Some(other);
    world.tick();
    assert_eq!(
        (world.disconnects, world.connects.len()),
        (1, 2),
        "it was brought up"
    );
    // A reloaded module accepts the next policy before a poll has noticed the reload.
    let mut other = fresh_module();
    (other.snid, other.cluster) = (1, Some(*CLUSTER.as_bytes()));
    world.kernel = Some(other);
    world.feed(Event::Connected);
    world.feed(policy(world.bundle(4)));
    world.settle();
    assert_eq!(
        (world.disconnects, world.connects.len()),
        (2, 3),
        "so was this"
    );
    assert_eq!(world.kernel.as_ref().unwrap().policy_version, 4);
}

#[test]
fn report_names_the_keys_that_the_kernel_has() {
    let mut world = World::started();
    world.feed(Event::Received(keyed_map(9, &[1, 2], 1)));
    world.feed(Event::Received(keyed_map(9, &[1, 2], 2)));
    world.settle();
    let report = world.last_report().unwrap();
    assert_eq!((report.newest_key_epoch, report.oldest_key_epoch), (2, 2));
    world.kernel = None;
    world.tick();
    let report = world.last_report().unwrap();
    assert_eq!((report.newest_key_epoch, report.oldest_key_epoch), (0, 0));
}
