//! The bounds and lifetimes of the table, and what it sends to the module.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::{Duration, SystemTime};

use dsi_engine::host::{HostId, KnownHost, MAX_ADDRESSES, MAX_PATTERNS};
use dsi_engine::outside::Address;
use proptest::prelude::*;

use crate::network::hosts::table::{LIFETIME, Match, QUOTA, Table};

fn address(n: usize) -> Address {
    Address::of(Ipv4Addr::from(0xC600_0000 + n as u32).into())
}

/// A match that is seen `second`s after `start`.
fn seen(pattern: usize, start: SystemTime, second: usize) -> Match {
    let seen = start + Duration::from_secs(second as u64);
    Match {
        pattern: HostId::new(pattern as u32),
        seen,
    }
}

#[derive(Default)]
struct Module(BTreeMap<(u32, Address), KnownHost>);

impl Module {
    fn load(&mut self, table: &mut Table) {
        let set = |entries: &[KnownHost]| {
            for entry in entries {
                self.0.remove(&(entry.zone, entry.address));
                if entry.patterns[0].is_pattern() {
                    self.0.insert((entry.zone, entry.address), *entry);
                }
                assert!(self.0.len() <= MAX_ADDRESSES);
            }
            Ok::<_, ()>(())
        };
        table.flush(set).unwrap();
    }
}

#[test]
fn a_name_with_too_many_addresses_displaces_only_its_own_oldest() {
    let (mut table, start) = (Table::default(), SystemTime::now());
    table.add(10, address(0), seen(1, start, 0));
    table.add(11, address(0), seen(2, start, 0));
    let flood = (1..QUOTA + 5).map(|n| table.add(10, address(n), seen(2, start, n)));
    assert_eq!(flood.sum::<u64>(), 5);
    assert_eq!(table.len(), QUOTA + 1);
    let has = |zone, n| !table.matches(zone, address(n)).is_empty();
    assert!(has(10, 0) && has(11, 0) && !has(10, 5) && has(10, 6));
}

#[test]
fn a_full_node_takes_room_from_its_largest_zone() {
    let (mut table, mut module, start) = (Table::default(), Module::default(), SystemTime::now());
    table.add(99, address(0), seen(1, start, 0));
    for n in 0..MAX_ADDRESSES + QUOTA {
        table.add((n / QUOTA) as u32, address(n), seen(1, start, n));
        if n % 1000 == 0 {
            module.load(&mut table);
        }
    }
    module.load(&mut table);
    assert_eq!(module.0.len(), MAX_ADDRESSES);
    assert!(module.0.contains_key(&(99, address(0))));
}

#[test]
fn an_address_keeps_its_newest_patterns_and_its_longest_lifetime() {
    let (mut table, start) = (Table::default(), SystemTime::now());
    for n in 1..=MAX_PATTERNS + 1 {
        table.add(10, address(0), seen(n, start, n));
    }
    let patterns = |table: &Table| {
        let matches = table.matches(10, address(0));
        Vec::from_iter(matches.iter().map(|it| it.pattern.get()))
    };
    assert_eq!(patterns(&table), Vec::from_iter(2..=17));
    table.add(10, address(0), seen(17, start, 0));
    table.expire(start + LIFETIME + Duration::from_secs(16));
    assert_eq!(patterns(&table), [17]);
    table.expire(start + LIFETIME + Duration::from_secs(17));
    assert_eq!(table.len(), 0);
}

#[test]
fn a_use_renews_an_address_also_for_a_new_manager() {
    let (mut table, mut module, start) = (Table::default(), Module::default(), SystemTime::now());
    for n in 0..2 {
        table.add(10, address(n), seen(1, start, 0));
    }
    module.load(&mut table);
    let loaded = Vec::from_iter(
        module
            .0
            .values()
            .copied()
            .zip([start, start + LIFETIME / 2]),
    );
    for mut table in [table, Table::default()] {
        table.reconcile(&loaded);
        table.expire(start + LIFETIME);
        assert_eq!([0, 1].map(|n| table.matches(10, address(n)).len()), [0, 1]);
        table.expire(start + LIFETIME * 3 / 2);
        assert_eq!(table.len(), 0);
    }
}

proptest! {
    #![proptest_config(super::seeded(200))]

    #[test]
    fn the_module_ends_up_with_the_table_after_failures_and_restarts(
        steps in prop::collection::vec((0..10_u8, 0..2_u32, 0..4_usize, 1..4_usize), 1..60),
    ) {
        let (mut table, mut module, start) = (Table::default(), Module::default(), SystemTime::now());
        for (second, (step, zone, n, pattern)) in steps.into_iter().enumerate() {
            let new = seen(pattern, start, second);
            match step {
                0 => table.expire(new.seen + LIFETIME - Duration::from_secs(10)),
                1 => prop_assert!(table.flush(|_| Err(())).is_err()),
                2 => module.load(&mut table),
                3 => {
                    // The manager restarts, and loses nothing that the module has.
                    table = Table::default();
                    table.reconcile(&Vec::from_iter(module.0.values().map(|it| (*it, new.seen))));
                    prop_assert_eq!(table.len(), module.0.len());
                }
                4 => {
                    module = Module::default();
                    table.reconcile(&[]);
                }
                _ => drop(table.add(zone, address(n), new)),
            }
        }
        module.load(&mut table);
        prop_assert_eq!(table.len(), module.0.len());
        for entry in module.0.values() {
            let mut ids = Vec::from_iter(table.matches(entry.zone, entry.address).iter().map(|it| it.pattern));
            ids.sort();
            prop_assert_eq!(*entry, KnownHost::new(entry.zone, entry.address, ids));
        }
    }
}
