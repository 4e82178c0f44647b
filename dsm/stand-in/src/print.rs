// SPDX-License-Identifier: GPL-2.0

//! The kernel's log. `printk` formats Rust's arguments only in a kernel with Rust, so each line is formatted here first.

use crate::bindings;
use core::fmt::{self, Write};

/// The longest record that `printk` keeps.
const LONGEST: usize = 1024;

/// The severity of a line, with the kernel's numbers.
#[doc(hidden)]
pub enum Level {
    Emergency = 0,
    Error = 3,
    Warning = 4,
    Notice = 5,
    Info = 6,
}

struct Line {
    bytes: [u8; LONGEST],
    len: usize,
}

impl Write for Line {
    /// Drops what does not fit.
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for (to, from) in self.bytes.iter_mut().skip(self.len).zip(text.bytes()) {
            *to = from;
            self.len += 1;
        }
        Ok(())
    }
}

/// Logs one line, in any context. It is never inlined, so that its callers' stack frames do not hold the buffer.
#[doc(hidden)]
#[inline(never)]
pub fn print(level: Level, text: fmt::Arguments<'_>) {
    let mut line = Line {
        bytes: [0; LONGEST],
        len: 0,
    };
    // If a value fails to format, the text before it is still logged.
    let _ = line.write_fmt(text);
    let text = line.bytes.get(..line.len).unwrap_or_default();
    // The helper ends every line, also one that was cut.
    let text = text.strip_suffix(b"\n").unwrap_or(text);
    // SAFETY: the helper reads only the bytes of `text`.
    unsafe { bindings::stand_in_print(level as _, text.as_ptr(), text.len()) };
}

#[doc(hidden)]
#[macro_export]
#[expect(
    clippy::crate_in_macro_def,
    reason = "the prefix is the calling module's"
)]
macro_rules! print_at {
    ($level:ident, $($argument:tt)+) => {
        $crate::print::print(
            $crate::print::Level::$level,
            ::core::format_args!("{}: {}", crate::__LOG_PREFIX, ::core::format_args!($($argument)+)),
        )
    };
}

/// Logs an error.
#[macro_export]
macro_rules! pr_err {
    ($($argument:tt)+) => { $crate::print_at!(Error, $($argument)+) };
}

/// Logs a warning.
#[macro_export]
macro_rules! pr_warn {
    ($($argument:tt)+) => { $crate::print_at!(Warning, $($argument)+) };
}

/// Logs a notice.
#[macro_export]
macro_rules! pr_notice {
    ($($argument:tt)+) => { $crate::print_at!(Notice, $($argument)+) };
}

/// Logs information.
#[macro_export]
macro_rules! pr_info {
    ($($argument:tt)+) => { $crate::print_at!(Info, $($argument)+) };
}

/// Logs a warning the first time that this place is reached.
#[macro_export]
macro_rules! pr_warn_once {
    ($($argument:tt)+) => {{
        static DONE: ::core::sync::atomic::AtomicBool = ::core::sync::atomic::AtomicBool::new(false);
        if !DONE.swap(true, ::core::sync::atomic::Ordering::Relaxed) {
            $crate::pr_warn!($($argument)+);
        }
    }};
}
