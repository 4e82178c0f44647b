// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The options for confirmation and for waiting that the commands which activate a policy share.

use std::time::Duration;

use clap::Args;
use dsi_bundle::policy::MAX_CONFIRM;

use crate::commands::shared::quorum::Quorum;

/// Whether a policy needs confirmation.
#[derive(Debug, Args)]
pub struct ConfirmOption {
    /// Make all nodes roll back to the current policy automatically, unless `policy confirm` is run within this time
    #[arg(long, value_name = "TIME", value_parser = confirm_time)]
    pub confirm_within: Option<Duration>,
}

fn confirm_time(text: &str) -> Result<Duration, String> {
    let time = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if time < Duration::from_secs(1) || time > MAX_CONFIRM {
        return Err(format!(
            "must be between 1s and {}",
            humantime::format_duration(MAX_CONFIRM)
        ));
    }
    Ok(time)
}

/// How long a command waits for the nodes to enforce a policy, and what it does then.
#[derive(Debug, Args)]
pub struct Waiting {
    /// Return as soon as the server has stored the policy
    #[arg(long)]
    pub no_wait: bool,
    /// Wait for the connected nodes, and exit with 6 unless the policy is in force on every node, apart from quarantined
    /// ones and offline members of pools (the default)
    #[arg(long, conflicts_with = "no_wait")]
    pub wait: bool,
    /// Succeed as soon as this many nodes enforce the policy, and exit with 6 with fewer. A percentage such as 95% refers to
    /// all target nodes, including offline ones
    #[arg(long, value_name = "N|N%", conflicts_with = "no_wait")]
    pub quorum: Option<Quorum>,
    /// How long to wait for the nodes. For a policy that needs confirmation, the wait is at most half of the
    /// confirmation time
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration, conflicts_with = "no_wait")]
    pub timeout: Duration,
    /// Exit with 7 even under --no-wait if the policy needs more signatures, and was only written to a file
    #[arg(long)]
    pub require_applied: bool,
    /// Restart the system services that cannot be moved into their zones, or whose zone this change removes or
    /// renumbers. Default: ask on a terminal
    #[arg(long, conflicts_with = "no_wait")]
    pub restart: bool,
}
