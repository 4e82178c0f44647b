// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl doctor`: checks this machine and the cluster, and names each problem with its fix. It changes nothing.

mod accounts;
mod cluster;
mod expiry;
mod findings;
mod links;
mod machine;
mod secrets;
mod units;

use std::path::{Path, PathBuf};

use clap::Args;
use dsi_transport::profile::ProfileError;

use self::findings::Findings;
use crate::{client::session::Session, exit::Exit, failure::Failure, output::Output};

/// `dsictl doctor`
#[derive(Debug, Args)]
pub struct Doctor {
    /// Check only this machine, which needs no profile
    #[arg(long)]
    local: bool,
    /// The directory of this machine's manager
    #[arg(long, value_name = "DIR", default_value = dsi_node::config::DEFAULT_DIRECTORY)]
    node_dir: PathBuf,
    /// The directory of this machine's server
    #[arg(long, value_name = "DIR", default_value = dsi_bootstrap::directory::DEFAULT_DIRECTORY)]
    data_dir: PathBuf,
}

/// Runs every check that applies here. A check that fails is a finding, and does not stop the others.
pub fn run(arguments: &Doctor, profile: &Path, output: &Output) -> Result<Exit, Failure> {
    // Opens the session first, because that takes the management ScID, which all connections below need.
    let session = Session::open(profile);
    let mut found = Findings::default();
    machine::check_selinux(&mut found);
    let mut servers = machine::check_node(&arguments.node_dir, profile, &mut found);
    servers.extend(
        session
            .iter()
            .flat_map(|it| it.profile.cluster.servers.clone()),
    );
    machine::check_server(&arguments.data_dir, &servers, &mut found);
    match session {
        _ if arguments.local => found.skip("cluster", "--local was given"),
        Err(Failure::Profile {
            source: ProfileError::File(error),
            ..
        }) if error.is_not_found() && !profile.exists() => {
            found.skip(
                "cluster",
                format!(
                    "there is no administrator's profile in {}",
                    profile.display()
                ),
            );
        }
        Err(failure) => cluster::unavailable(&failure, &mut found),
        Ok(session) => cluster::check(&session, &mut found),
    }
    let report = found.finish();
    output.report(&report)?;
    Ok(if report.healthy {
        Exit::Ok
    } else {
        Exit::Failed
    })
}
