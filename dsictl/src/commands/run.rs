// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl run`: takes a ScID and executes a program.

use std::{ffi::OsString, os::unix::process::CommandExt, path::PathBuf, process::Command};

use clap::Args;
use dsi_netlink::Netlink;

use crate::{failure::Failure, input::scid::ScidArgument, pkcs11, signing_key::KEY_VARIABLE};

/// `dsictl run`
#[derive(Debug, Args)]
pub struct Run {
    /// The ScID: a number, or a zone name if --policy is given
    #[arg(long)]
    pub scid: ScidArgument,
    /// Policy file in which to look up the zone name
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    /// The program and its arguments
    #[arg(
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "COMMAND"
    )]
    pub command: Vec<OsString>,
}

/// `dsictl run`. Returns only if it failed.
pub fn run(arguments: &Run) -> Result<(), Failure> {
    let scid = arguments.scid.resolve(arguments.policy.as_deref())?;
    let mut program = program(&arguments.command);
    Netlink::open()?.task_set(None, scid.0)?;
    let source = program.exec();
    Err(Failure::Execute {
        command: program.get_program().to_string_lossy().into_owned(),
        source,
    })
}

/// Builds the command to run. It inherits the administrator's environment, except the variables for the signing key and
/// its PIN.
fn program(command: &[OsString]) -> Command {
    let (program, rest) = command
        .split_first()
        .expect("the command line requires a command");
    let mut program = Command::new(program);
    program
        .args(rest)
        .env_remove(pkcs11::PIN)
        .env_remove(KEY_VARIABLE);
    program
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_gets_no_pin() {
        let program = program(&["x".into()]);
        let changed = program.get_envs();
        let removed = changed.filter(|(_, value)| value.is_none());
        let removed: Vec<_> = removed.filter_map(|(name, _)| name.to_str()).collect();
        assert_eq!(removed, ["DSI_SIGNER_KEY", "DSI_TOKEN_PIN"]);
    }
}
