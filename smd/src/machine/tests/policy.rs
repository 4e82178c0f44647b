//! Which policies are installed, stored and refused.

use super::*;

#[test]
fn good_policy_is_installed_then_stored_then_reported() {
    let mut world = World::started();
    world.feed(policy(world.bundle(3)));
    assert_eq!(world.disk_policy, 0, "not before the kernel has it");
    world.settle();
    assert_eq!(
        (world.installed.as_slice(), world.disk_policy),
        ([3].as_slice(), 3)
    );
    let report = world.last_report().unwrap();
    assert_eq!(
        (
            report.policy_version,
            report.mode.as_str(),
            report.error.as_str()
        ),
        (3, "enforcing", "")
    );
}

#[test]
fn a_node_without_a_policy_takes_whatever_version_its_cluster_has() {
    let mut world = World::started();
    let high = 5 << 32;
    world.feed(policy(world.bundle(high)));
    world.settle();
    assert_eq!(world.last_report().unwrap().policy_version, high);
    world.feed(policy(world.bundle(high + (2 << 32))));
    world.settle();
    let report = world.last_report().unwrap();
    assert_eq!(report.policy_version, high);
    assert!(
        report.error.contains("ahead of version"),
        "{}",
        report.error
    );
}

#[test]
fn invalid_policies_are_refused_and_change_nothing() {
    let mut world = World::started();
    world.feed(policy(world.bundle(3)));
    world.settle();
    let foreign = signature::generate_signer("signer").unwrap();
    let good = world.bundle(5);
    let mut flipped = good.clone();
    flipped.image[200] ^= 1;
    let mut truncated = good.clone();
    truncated.image.truncate(100);
    let cases = [
        (
            v1::PolicyBundle {
                signature: vec![],
                ..good.clone()
            },
            "not signed",
        ),
        (bundle(&foreign, 5, CLUSTER), "sign"),
        (flipped, "signature"),
        (truncated, "signature"),
        (bundle(&world.signer, 5, Uuid::from_u128(8)), "cluster"),
        (
            v1::PolicyBundle {
                source: b"<other/>".to_vec(),
                ..good.clone()
            },
            "source",
        ),
        (
            v1::PolicyBundle {
                version: 6,
                ..good.clone()
            },
            "version",
        ),
        (world.bundle(2), "is older than"),
        (world.bundle(4 + (1 << 32)), "ahead of version"),
    ];
    for (bad, word) in cases {
        let version = bad.version;
        world.feed(policy(bad));
        world.settle();
        let report = world.last_report().unwrap();
        assert_eq!(
            (report.policy_version, report.refused_policy_version),
            (3, version),
            "{word}"
        );
        assert!(report.error.contains(word), "{word}: {}", report.error);
        assert_eq!(
            (world.installed.as_slice(), world.disk_policy),
            ([3].as_slice(), 3),
            "{word}"
        );
    }
    world.feed(policy(good));
    world.settle();
    let report = world.last_report().unwrap();
    assert_eq!(
        (report.policy_version, report.error.as_str()),
        (5, ""),
        "the good one is taken after them all"
    );
}

#[test]
fn policy_that_the_kernel_refuses_is_not_stored_and_its_error_is_reported() {
    let mut world = World::started();
    world.kernel_refuses = Some("image: bucket 7 is too long");
    world.feed(policy(world.bundle(3)));
    world.settle();
    let report = world.last_report().unwrap();
    assert_eq!(
        (
            report.policy_version,
            report.refused_policy_version,
            world.disk_policy
        ),
        (0, 3, 0)
    );
    assert!(report.error.contains("bucket 7"), "{}", report.error);
    world.kernel_refuses = None;
    world.feed(policy(world.bundle(4)));
    world.settle();
    assert_eq!(world.last_report().unwrap().error, "");
    assert_eq!(world.disk_policy, 4);
}

#[test]
fn newest_of_several_waiting_policies_is_installed() {
    let mut world = World::started();
    for version in [3, 4, 6, 5] {
        world.feed(policy(world.bundle(version)));
    }
    world.settle();
    assert_eq!(world.installed, [3, 6]);
    assert_eq!(world.disk_policy, 6);
}
