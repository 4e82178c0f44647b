// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Cargo's door to the policy engine, for user space and for host tests.
//!
//! Of the engine it holds nothing of its own: dsm.ko includes `engine/mod.rs` directly and must see the same code. Beside it is
//! what only user space needs.
#![no_std]

extern crate alloc;

pub mod broad;
pub mod container;
mod engine;
mod heap;
pub mod table;
pub mod text;

pub use engine::*;
pub use heap::Heap;
