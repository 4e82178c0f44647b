// SPDX-License-Identifier: GPL-2.0

//! `PtrMap` against a reader without a lock.

use crate::ptrmap::{read, Context, PtrMap, TCP_CACHE};
use crate::size::Size;
use crate::{race, Data};
use runtime::execution::{model, share};
use runtime::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::mem::ManuallyDrop;

type Map<const CACHE: usize> = PtrMap<ManuallyDrop<Data>, 2, CACHE>;
type Recycling = PtrMap<(), 2, TCP_CACHE>;

fn entry(value: usize) -> ManuallyDrop<Data> {
    ManuallyDrop::new(Data::new(value))
}

/// The first keys of a bucket.
fn keys<const N: usize>(bucket: usize) -> [usize; N] {
    let map = Recycling::new(Size::Others);
    let mut keys = (1..).filter(|key| map.index(*key) == bucket);
    std::array::from_fn(|_| keys.next().unwrap())
}

/// A map in which each entry holds its own key.
fn map_of<const CACHE: usize>(keys: &[usize]) -> &'static Map<CACHE> {
    let map = share(PtrMap::new(Size::Others));
    keys.iter().for_each(|key| insert(map, *key));
    map
}

fn insert<const CACHE: usize>(map: &Map<CACHE>, key: usize) {
    let value = || entry(key);
    assert!(map.insert(key, Context::Atomic, value).is_ok());
}

fn get<const CACHE: usize>(map: &Map<CACHE>, key: usize) -> Option<usize> {
    read(|held| map.get(key, held).map(|data| data.get()))
}

#[test]
fn inserted_entry_is_complete_and_hides_no_other() {
    model(|| {
        let [old, new] = keys(0);
        let map = map_of::<0>(&[old]);
        let look = move || (get(map, old), get(map, new));
        let ((), (first, second)) = race(move || insert(map, new), look);
        assert_eq!(first, Some(old));
        assert!(second.is_none_or(|value| value == new));
    });
}

#[test]
fn replaced_entry_is_never_missing() {
    model(|| {
        let [key] = keys(0);
        let map = map_of::<0>(&[key]);
        let replace = move || map.replace(key, Context::Atomic, || entry(0)).is_ok();
        let (is_replaced, found) = race(replace, move || get(map, key));
        assert!(is_replaced && (found == Some(key) || found == Some(0)));
    });
}

#[test]
fn recycled_node_hides_no_entry_behind_it() {
    let ([kept, removed, near], [far]) = (keys(0), keys(1));
    for new in [near, far] {
        model(move || {
            let map = map_of::<TCP_CACHE>(&[kept, removed]);
            let recycle = move || {
                assert!(map.remove(removed));
                insert(map, new);
            };
            assert_eq!(race(recycle, move || get(map, kept)).1, Some(kept));
        });
    }
}

#[test]
fn recycled_node_shows_its_new_key_only_with_its_new_value() {
    model(|| {
        let [removed, new] = keys(0);
        let map = map_of::<TCP_CACHE>(&[removed]);
        let recycle = move || {
            assert!(map.remove(removed));
            insert(map, new);
        };
        let ((), found) = race(recycle, move || get(map, new));
        assert!(found.is_none_or(|value| value == new));
    });
}

#[test]
fn entry_in_a_new_branch_is_complete() {
    model(|| {
        let [a, b, crowding, new] = keys(0);
        let map = map_of::<0>(&[a, b]);
        let grow = move || [crowding, new].map(|key| insert(map, key));
        let (_, found) = race(grow, move || get(map, new));
        assert!(found.is_none_or(|value| value == new));
    });
}

#[test]
fn sample_never_returns_the_value_of_the_next_object() {
    model(|| {
        let ([removed], [new]) = (keys(0), keys(1));
        // Stands for a field of the one node. Loom cannot see the plain write that initializes the real field.
        let owner = share(AtomicUsize::new(0));
        let map = share(Recycling::new(Size::Others));
        let insert = move |key| {
            let value = || owner.store(key, Relaxed);
            assert!(map.insert(key, Context::Atomic, value).is_ok());
        };
        insert(removed);
        let recycle = move || {
            assert!(map.remove(removed));
            insert(new);
        };
        let sample = move || read(|held| map.sample(removed, held, |()| owner.load(Relaxed)));
        assert_ne!(race(recycle, sample).1, Some(new));
    });
}
