// SPDX-License-Identifier: GPL-2.0

//! Compares the containers with the standard library's, also when memory runs out. Each value is dropped exactly once.

use crate::engine::SnId;
use crate::helpers::{live, OUT_OF_MEMORY};
use crate::snid_map::SnIdMap;
use kernel::prelude::{KBox, KVVec, KVec, GFP_KERNEL};
use kernel::sync::Arc;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::rc::Rc;

/// A number, and a counter of the values that exist.
type Value = (usize, Rc<()>);

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: if cfg!(miri) { 8 } else { 256 }, ..ProptestConfig::default() })]

    #[test]
    fn a_vector_behaves_like_the_standard_one(
        steps in prop::collection::vec((0..7u8, 0..20usize, prop::bool::weighted(0.2)), 0..60),
        taken in 0..20usize,
    ) {
        let counter = Rc::new(());
        let value = |number| (number, counter.clone());
        let (mut ours, mut model) = (KVVec::<Value>::new(), Vec::new());
        for (step, n, fails) in steps {
            OUT_OF_MEMORY.set(fails);
            let (room, len) = (ours.capacity() - ours.len(), ours.len());
            let (needed, result) = match step {
                0 => (1, ours.push(value(n), GFP_KERNEL).map(|()| model.push(n))),
                1 => {
                    let more: Vec<_> = (0..n).map(value).collect();
                    (n, ours.extend_from_slice(&more, GFP_KERNEL).map(|()| model.extend(0..n)))
                }
                2 => (n.saturating_sub(len), ours.resize(n, value(n), GFP_KERNEL).map(|()| model.resize(n, n))),
                3 => (n, ours.reserve(n, GFP_KERNEL)),
                4 => {
                    prop_assert_eq!(ours.remove(n).ok().map(|it| it.0), (n < len).then(|| model.remove(n)));
                    (0, Ok(()))
                }
                5 => {
                    prop_assert_eq!(ours.push_within_capacity(value(n)).map(|()| model.push(n)).is_ok(), room > 0);
                    (0, Ok(()))
                }
                _ => {
                    ours.truncate(n);
                    model.truncate(n);
                    (0, Ok(()))
                }
            };
            prop_assert_eq!(result.is_err(), fails && needed > room);
            prop_assert!(result.is_err() || ours.capacity() >= len + needed);
            prop_assert!(ours.iter().map(|it| &it.0).eq(&model));
            prop_assert_eq!(Rc::strong_count(&counter), 1 + model.len());
        }
        prop_assert!(ours.into_iter().take(taken).map(|it| it.0).eq(model.into_iter().take(taken)));
        prop_assert_eq!((Rc::strong_count(&counter), live()), (1, 0));
    }

    #[test]
    fn the_map_of_nodes_behaves_like_a_tree(
        steps in prop::collection::vec((any::<bool>(), prop_oneof![60 => 0..40u16, 1 => Just(u16::MAX)], prop::bool::weighted(0.2)), 0..30),
    ) {
        let (mut ours, mut model) = (SnIdMap::new(), BTreeMap::new());
        for (value, (inserts, number, fails)) in steps.into_iter().enumerate() {
            OUT_OF_MEMORY.set(fails);
            let snid = SnId::from_u16(number);
            if inserts {
                let result = ours.insert(snid, value);
                prop_assert_eq!(result.is_err(), fails && !model.contains_key(&snid));
                model.extend(result.map(|()| (snid, value)));
            } else {
                ours.remove(snid);
                model.remove(&snid);
            }
            prop_assert_eq!(ours.len(), model.len());
            prop_assert_eq!(ours.get(snid), model.get(&snid));
            prop_assert_eq!(ours.get_mut(snid), model.get_mut(&snid));
            prop_assert_eq!(ours.iter_from(snid).next(), model.range(snid..).next().map(|(snid, value)| (*snid, value)));
        }
        prop_assert!(ours.iter().eq(model.iter().map(|(snid, value)| (*snid, value))));
        drop(ours);
        prop_assert_eq!(live(), 0);
    }
}

#[test]
fn sizes_that_overflow_are_errors() {
    assert!(KVVec::<u64>::with_capacity(usize::MAX / 4, GFP_KERNEL).is_err());
    let mut bytes = KVec::new();
    bytes.push(1u8, GFP_KERNEL).unwrap();
    assert!(bytes.reserve(usize::MAX, GFP_KERNEL).is_err());
    assert_eq!(*bytes, [1]);
}

#[test]
fn a_box_is_aligned_and_drops_its_value_once() {
    #[repr(align(256))]
    struct Aligned(Value);

    let counter = Rc::new(());
    let new = || KBox::new(Aligned((1, counter.clone())), GFP_KERNEL);
    let mut boxed = new().unwrap();
    boxed.0 .0 += 1;
    let raw = KBox::into_raw(boxed);
    assert!(raw.is_aligned());
    // SAFETY: it comes from `into_raw`.
    let boxed = unsafe { KBox::from_raw(raw) };
    assert_eq!((boxed.0 .0, Rc::strong_count(&counter)), (2, 2));
    drop(boxed);
    OUT_OF_MEMORY.set(true);
    assert!(new().is_err());
    assert_eq!((Rc::strong_count(&counter), live()), (1, 0));
}

#[test]
fn the_last_of_many_threads_drops_a_shared_value() {
    let counter = std::sync::Arc::new(5);
    let shared = Arc::new(counter.clone(), GFP_KERNEL).unwrap();
    let threads = [(); 4].map(|()| {
        let mine = shared.clone();
        std::thread::spawn(move || (0..100).map(|_| **mine.clone()).sum::<i32>())
    });
    drop(shared);
    assert_eq!(threads.map(|it| it.join().unwrap()), [500; 4]);
    assert_eq!((std::sync::Arc::strong_count(&counter), live()), (1, 0));
    OUT_OF_MEMORY.set(true);
    assert!(Arc::new(1, GFP_KERNEL).is_err());
}
