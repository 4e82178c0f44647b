//! The invariants under random sequences of events.

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Step {
    Trial(u64),
    Pass(u64),
    Restart,
    Killed,
    Reboot,
    DiskFull(bool),
    Policy(u64),
    Damaged(u64),
    Map(u64),
    Connected,
    Disconnected,
    KernelGone,
    KernelBack,
    KernelReloaded,
    KernelRefuses(bool),
    Settle,
    Tick,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (1u64..8).prop_map(Step::Policy),
        3 => (1u64..5).prop_map(|n| Step::Trial(10 * n)),
        2 => (1u64..5).prop_map(|n| Step::Policy(10 * n + 1)),
        1 => (1u64..5).prop_map(|n| Step::Policy(10 * n + 2)),
        2 => (1u64..50).prop_map(Step::Pass),
        1 => Just(Step::Restart),
        2 => Just(Step::Killed),
        1 => Just(Step::Reboot),
        1 => any::<bool>().prop_map(Step::DiskFull),
        1 => (1u64..8).prop_map(Step::Damaged),
        1 => (1u64..8).prop_map(Step::Map),
        1 => Just(Step::Connected),
        1 => Just(Step::Disconnected),
        1 => Just(Step::KernelGone),
        1 => Just(Step::KernelBack),
        1 => Just(Step::KernelReloaded),
        1 => any::<bool>().prop_map(Step::KernelRefuses),
        4 => Just(Step::Settle),
        2 => Just(Step::Tick),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// The assertions in [`World`] hold for any sequence of steps, and once the failures end, the newest policy becomes
    /// active.
    #[test]
    fn any_event_sequence_keeps_the_invariants_and_recovers(steps in prop::collection::vec(any_step(), 0..40)) {
        let mut world = World::started();
        for step in steps {
            match step {
                Step::Policy(version) => {
                    let bundle = world.bundle(version);
                    world.feed(policy(bundle));
                }
                Step::Trial(version) => world.try_out(version, MINUTE),
                Step::Pass(seconds) => world.pass(Duration::from_secs(seconds)),
                Step::Restart => world.restart(),
                Step::Killed => match world.operation {
                    Some(_) => world.execute_and_restart(),
                    None => world.restart(),
                },
                Step::Reboot => world.reboot(),
                Step::DiskFull(full) => world.disk_full = full,
                Step::Damaged(version) => {
                    let mut bundle = world.bundle(version);
                    bundle.image[130] ^= 4;
                    world.feed(policy(bundle));
                }
                Step::Map(version) => world.feed(Event::Received(map(version, &[1, 2]))),
                Step::Connected => world.feed(Event::Connected),
                Step::Disconnected => world.feed(Event::Disconnected("gone".into())),
                Step::KernelGone => world.kernel = None,
                Step::KernelBack => { world.kernel.get_or_insert_with(fresh_module); }
                Step::KernelReloaded => world.kernel = Some(fresh_module()),
                Step::KernelRefuses(refuses) => world.kernel_refuses = refuses.then_some("no"),
                Step::Settle => world.settle(),
                Step::Tick => {
                    world.settle();
                    if world.machine.next_tick().is_some() {
                        world.tick();
                    }
                }
            }
        }
        world.kernel.get_or_insert_with(fresh_module);
        world.kernel_refuses = None;
        world.disk_full = false;
        world.pass(2 * MINUTE);
        // State that a full disk has left behind is resolved at the next start.
        world.restart();
        world.pass(2 * MINUTE);
        prop_assert!(!world.unconfirmed_versions.contains(&world.in_force()), "{} is in force", world.in_force());
        prop_assert_eq!(&world.disk_rollback, &None);
        world.feed(Event::Connected);
        let bundle = world.bundle(99);
        world.feed(policy(bundle));
        world.settle();
        prop_assert_eq!(world.kernel.as_ref().map(|kernel| kernel.policy_version), Some(99));
        prop_assert_eq!(world.disk_policy, 99);
        let report = world.last_report().unwrap();
        prop_assert_eq!(report.policy_version, 99);
    }
}
