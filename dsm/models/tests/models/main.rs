// SPDX-License-Identifier: GPL-2.0

//! Loom models of dsm's lock-free structures. This crate is also the `kernel` crate of the files that it includes.

extern crate runtime as core;
extern crate self as kernel;

/// Includes source files of the module, which its own build lints and formats.
macro_rules! real {
    ($($name:ident = $path:literal;)+) => {$(
        #[allow(unused, clippy::all, reason = "the models use only a part of it")]
        #[path = $path]
        pub(crate) mod $name;
    )+};
}

real! {
    alloc = "../../../stand-in/src/alloc/mod.rs";
    arc = "../../../stand-in/src/sync/arc.rs";
    engine = "../../../engine/src/engine/mod.rs";
    error = "../../../stand-in/src/error.rs";
    ptrmap = "../../../sys/sync/ptrmap.rs";
    rcu = "../../../sys/sync/rcu.rs";
    seqcell = "../../../sys/sync/seqcell.rs";
    size = "../../../sys/sync/size.rs";
}

mod bindings;
mod containers;
mod flows;
mod tables;

use std::ffi;

mod prelude {
    pub(crate) use crate::alloc::{flags::*, KBox};
    pub(crate) use crate::error::{code::*, Result};
}

mod sys {
    pub(crate) use crate::bindings;

    /// What `ptrmap.rs` needs to compile. No model passes records on.
    #[allow(dead_code, reason = "see above")]
    pub(crate) mod handover {
        use crate::error::Result;

        pub(crate) struct Sink;
        pub(crate) struct Record<'a>(&'a ());

        impl Record<'_> {
            pub(crate) fn first<const N: usize>(&self) -> [u64; N] {
                unreachable!()
            }
        }

        pub(crate) trait Entry: Sync {
            fn export(&self, kind: u32, object: u64, sink: &mut Sink);
            fn import(record: &Record<'_>) -> Self;
        }

        pub(crate) trait Table {
            fn reserve(&self, count: u64) -> Result;
            fn export(&self, kind: u32, sink: &mut Sink);
            fn import(&self, record: &Record<'_>) -> Result;
        }
    }
}

/// Non-atomic data. Loom reports a read that is not ordered after its creation and before its drop.
struct Data(loom::cell::UnsafeCell<usize>);

// SAFETY: loom checks every access.
unsafe impl Sync for Data {}

impl Data {
    fn new(value: usize) -> Self {
        // Unlike the creation, a write advances the thread's clock, so that an earlier fence does not cover it.
        let cell = loom::cell::UnsafeCell::new(0);
        // SAFETY: nothing else has the cell yet.
        cell.with_mut(|it| unsafe { *it = value });
        Self(cell)
    }

    fn get(&self) -> usize {
        // SAFETY: loom has checked the access.
        self.0.with(|value| unsafe { *value })
    }
}

impl Clone for Data {
    fn clone(&self) -> Self {
        Self::new(self.get())
    }
}

impl Drop for Data {
    fn drop(&mut self) {
        // A second panic would abort all tests.
        if !std::thread::panicking() {
            // SAFETY: loom has checked the access.
            self.0.with_mut(|value| unsafe { *value = usize::MAX });
        }
    }
}

/// Runs two functions concurrently, and returns their results.
fn race<A: 'static, B: 'static>(
    first: impl FnOnce() -> A + 'static,
    second: impl FnOnce() -> B + 'static,
) -> (A, B) {
    let first = loom::thread::spawn(first);
    let second = second();
    (first.join().unwrap(), second)
}
