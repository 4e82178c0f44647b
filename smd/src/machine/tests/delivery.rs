//! Policies that arrive as deltas or from a relay.

use super::*;

#[test]
fn deltas_are_installed_and_stored_as_full_policies() {
    let mut world = World::started();
    let policies: Vec<_> = (3..6).map(|version| world.bundle(version)).collect();
    world.feed(policy(policies[0].clone()));
    // Each delta is based on the previous policy, which the kernel may not have yet.
    world.feed(policy_delta(delta(&policies[0], &policies[1])));
    world.feed(policy_delta(delta(&policies[1], &policies[2])));
    world.settle();
    assert_eq!(world.in_force(), 5);
    assert_eq!(world.disk_bundle.as_ref(), Some(&policies[2]));
    // A duplicate delta arrives after its base is gone.
    world.feed(policy_delta(delta(&policies[1], &policies[2])));
    world.settle();
    assert_eq!(world.missed().0, None);
}

#[test]
fn unusable_delta_requests_the_full_policy_without_a_rejection() {
    let mut world = World::started();
    let [base, former, next] = [3, 2, 4].map(|version| world.bundle(version));
    world.feed(policy(base.clone()));
    world.settle();
    let good = delta(&base, &next);
    let mut unsigned = good.clone();
    unsigned.signature = base.signature.clone().into();
    let mut malformed = good.clone();
    malformed.rules = vec![1];
    let mut longer = good.clone();
    longer.added_source = vec![b' '].into();
    longer.source = vec![0, 0, 1];
    for bad in [delta(&former, &next), unsigned, malformed, longer] {
        world.feed(policy_delta(bad));
        world.settle();
        let (missed, report) = world.missed();
        assert_eq!(missed, Some(4));
        let refused = report.map_or((0, String::new()), |report| {
            (report.refused_policy_version, report.error)
        });
        assert_eq!(refused, (0, String::new()));
        assert_eq!(world.in_force(), 3);
    }
    // A lost connection cancels the request for the full policy.
    world.feed(policy_delta(delta(&former, &next)));
    world.feed(Event::Disconnected("gone".into()));
    world.feed(Event::Connected);
    assert_eq!(world.missed().0, None);
    // Reconnecting after a module reload cancels the request too.
    world.feed(policy_delta(delta(&former, &next)));
    world.kernel = Some(fresh_module());
    let connects = world.connects.len();
    world.tick();
    assert_eq!(world.connects.len(), connects + 1);
    world.feed(Event::Connected);
    assert_eq!(world.missed().0, None);
    world.feed(policy_delta(good));
    world.settle();
    assert_eq!(world.disk_bundle, Some(next));
}

/// A node that has installed policy 3 and then the unconfirmed policy 5, which came as a delta. Also returns the policies
/// by version.
fn waiting_by_delta() -> (World, Vec<v1::PolicyBundle>) {
    let mut world = World::started();
    let policies: Vec<_> = (0..10)
        .map(|version| world.bundle(version.max(1)))
        .collect();
    world.feed(policy(policies[3].clone()));
    world.settle();
    world.unconfirmed_versions.insert(5);
    world.feed(on_unconfirmed(v1::Trial {
        deltas: vec![
            delta(&policies[3], &policies[5]),
            delta(&policies[3], &policies[6]),
        ],
        left_ms: MINUTE.as_millis() as u64,
        ..v1::Trial::default()
    }));
    world.settle();
    assert_eq!(world.installed, [3, 5]);
    (world, policies)
}

#[test]
fn delta_base_is_the_unconfirmed_policy_and_later_the_rollback_policy() {
    // The policy is confirmed in time.
    let (mut world, policies) = waiting_by_delta();
    world.feed(policy_delta(delta(&policies[5], &policies[7])));
    world.settle();
    assert_eq!((world.in_force(), world.missed().0), (7, None));
    // The server rolls back, with a delta from the policy that it sent last.
    let (mut world, policies) = waiting_by_delta();
    world.feed(policy_delta(delta(&policies[5], &policies[6])));
    world.settle();
    assert_eq!((world.in_force(), world.missed().0), (6, None));
    // The node has rolled back by itself. The server, which last sent 5, sends a policy that the node already has.
    let (mut world, policies) = waiting_by_delta();
    world.pass(MINUTE);
    assert_eq!(world.in_force(), 6);
    world.feed(policy_delta(delta(&policies[5], &policies[6])));
    world.settle();
    assert_eq!(world.missed().0, None);
    world.feed(policy_delta(delta(&policies[6], &policies[8])));
    world.settle();
    assert_eq!((world.in_force(), world.missed().0), (8, None));
    // The confirmation arrives after the node has rolled back, and so no longer has the delta's base.
    let (mut world, policies) = waiting_by_delta();
    world.pass(MINUTE);
    world.feed(policy_delta(delta(&policies[5], &policies[7])));
    world.settle();
    assert_eq!((world.in_force(), world.missed().0), (6, Some(7)));
}

#[test]
fn unconfirmed_delta_without_its_base_is_requested_in_full_and_changes_nothing() {
    let mut world = World::started();
    let policies: Vec<_> = (3..7).map(|version| world.bundle(version)).collect();
    world.feed(policy(policies[1].clone()));
    world.settle();
    world.feed(on_unconfirmed(v1::Trial {
        deltas: vec![
            delta(&policies[1], &policies[2]),
            delta(&policies[0], &policies[3]),
        ],
        left_ms: 1000,
        ..v1::Trial::default()
    }));
    world.settle();
    assert_eq!((world.in_force(), world.missed().0), (4, Some(5)));
    assert_eq!(world.disk_rollback, None);
}

#[test]
fn forged_or_mismatched_policy_from_a_relay_is_refused() {
    let mut world = World::started();
    let good = world.bundle(4);
    let announced = |version, of: &v1::PolicyBundle| {
        let signature = of.signature.clone();
        let body = Some(to_manager::Body::Announced(v1::PolicyAnnounced {
            version,
            signature,
        }));
        Event::Received(ToManager { body })
    };
    let forged = bundle(&signature::generate_signer("relay").unwrap(), 4, CLUSTER);
    let next = world.bundle(5);
    for (of, given) in [(&forged, &forged), (&next, &next), (&next, &good)] {
        world.feed(announced(4, of));
        world.feed(Event::Fetched(4, Ok(given.clone())));
        world.settle();
        assert_eq!((world.in_force(), world.missed().0), (0, Some(4)));
    }
    world.feed(announced(4, &good));
    world.feed(Event::Fetched(4, Ok(good)));
    world.settle();
    // A late answer from the relay is not an error.
    world.feed(announced(5, &next));
    world.feed(policy(world.bundle(6)));
    world.settle();
    world.feed(Event::Fetched(5, Ok(next)));
    assert_eq!(world.installed, [4, 6]);
    assert_eq!(world.machine.report().error, "");
}
