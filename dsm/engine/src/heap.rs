// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Memory for the engine's tables in user space.

use crate::files::Memory;
use alloc::vec;
use alloc::vec::Vec;

/// The program's heap.
#[derive(Clone, Copy, Debug)]
pub struct Heap;

impl Memory for Heap {
    type Slice<T: Copy + Send + Sync> = Vec<T>;

    fn filled<T: Copy + Send + Sync>(len: usize, value: T) -> Option<Vec<T>> {
        Some(vec![value; len])
    }
}
