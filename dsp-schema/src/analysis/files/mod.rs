// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Questions about files, and the differences between two policies' file rules.

mod answer;
mod difference;
mod programs;
mod words;

pub(crate) use answer::always;
pub(super) use answer::periods;
pub use answer::{
    FileAnalysis, FileAnswer, FileCase, FileCause, FileFinding, FileOwner, FileQuestion,
};
pub(crate) use difference::compare;
pub use difference::{FileChange, FileSubject, ModeChange};
pub use words::SHARED_BY_ACCOUNTS;
