// SPDX-License-Identifier: GPL-2.0

//! `SeqCell`, `RcuCell`, `RcuMap` and the stand-in's `Arc`.

use crate::arc::Arc;
use crate::prelude::*;
use crate::rcu::{Prepared, RcuCell, RcuMap, Writer};
use crate::seqcell::SeqCell;
use crate::{ptrmap, race, Data};
use runtime::execution::{model, share};
use std::mem::ManuallyDrop;

#[test]
fn seqcell_never_pairs_a_key_with_another_value() {
    for key in [1, 2] {
        model(move || {
            let cell = share(SeqCell::<2>::new());
            cell.set_both([1], [10]);
            let ((), found) = race(|| cell.set_both([2], [20]), move || cell.behind(&[key]));
            assert!(found.is_none_or(|[value]| value == key * 10));
        });
    }
}

#[test]
fn seqcell_writers_do_not_mix_their_words() {
    model(|| {
        let cell = share(SeqCell::<2>::new());
        race(|| cell.set_both([1], [10]), || cell.set_both([2], [20]));
        assert!(cell.is(&[1, 10]) || cell.is(&[2, 20]));
    });
}

#[test]
fn rcu_cell_value_is_complete_and_outlives_its_readers() {
    model(|| {
        let cell = share(RcuCell::empty());
        let set = move |value| cell.replace(KBox::new(Data::new(value), GFP_KERNEL).ok());
        set(1);
        let ((), found) = race(move || set(2), || cell.with(|data| data.map(Data::get)));
        assert!(matches!(found, Some(1 | 2)));
    });
}

#[test]
fn rcu_map_entry_is_complete_and_outlives_its_readers() {
    model(|| {
        let map = share(RcuMap::<u32, Data>::empty());
        let entry = |value| Prepared::new(7, Data::new(value)).unwrap();
        // Its drop would visit more buckets than a model has atomics.
        let mut writer = ManuallyDrop::new(Writer::new(map).ok().unwrap());
        writer.put(entry(1));
        let write = move || {
            writer.put(entry(2));
            writer.remove(7)
        };
        let read = || ptrmap::read(|held| map.get(7, held).map(Data::get));
        assert!(matches!(race(write, read), (true, None | Some(1 | 2))));
    });
}

#[test]
fn arc_drops_its_value_after_all_uses() {
    model(|| {
        let first = Arc::new(Data::new(1), GFP_KERNEL).unwrap();
        let second = first.clone();
        let read = |arc: Arc<Data>| move || arc.get();
        assert_eq!(race(read(first), read(second)), (1, 1));
    });
}
