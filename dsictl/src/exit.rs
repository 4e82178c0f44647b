// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The exit codes.

use std::process::ExitCode;

/// The exit codes that scripts rely on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The command succeeded.
    Ok = 0,
    /// The command was refused or failed.
    Failed = 1,
    /// The command line is invalid. For `policy can`, `test`, `diff` and `drift`, it also means that there is no answer.
    Usage = 2,
    /// No server, or no module, could be reached.
    Unreachable = 3,
    /// The policy is invalid.
    InvalidPolicy = 4,
    /// The caller lacks the permission.
    NotPermitted = 5,
    /// The change is stored, but it is not in force everywhere, or that could not be checked.
    NotInForce = 6,
    /// The change is not stored yet, because it needs more signatures.
    NeedsSignatures = 7,
    /// `run`: the command was found but could not be executed.
    CannotExecute = 126,
    /// `run`: the command was not found.
    NoCommand = 127,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}
