// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Questions about files, and the differences between two policies' file rules.

mod answer;
mod difference;
mod words;

pub use answer::{FileAnalysis, FileAnswer, FileCase, FileCause, FileFinding, FileQuestion};
pub(super) use answer::{always, periods};
pub use difference::{FileChange, FileDifference, FileSubject, ModeChange, file_difference};
