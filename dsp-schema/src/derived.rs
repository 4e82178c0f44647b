// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A cache for a value whose type the owner does not know.

use std::any::Any;
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::OnceLock;

/// A value that is computed from its owner on first use. Released methods return references to types that the owner no
/// longer holds, and keep them here.
#[derive(Default)]
pub(crate) struct Derived(OnceLock<Box<dyn Any + Send + Sync + UnwindSafe + RefUnwindSafe>>);

impl Derived {
    /// The value, which `make` computes once. All calls for one owner must use the same type.
    pub(crate) fn get<T>(&self, make: impl FnOnce() -> T) -> &T
    where
        T: Any + Send + Sync + UnwindSafe + RefUnwindSafe,
    {
        let value: &dyn Any = &**self.0.get_or_init(|| Box::new(make()));
        value.downcast_ref().expect("an owner derives one type")
    }
}

impl Clone for Derived {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl fmt::Debug for Derived {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}
