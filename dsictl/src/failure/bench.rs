// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The errors of `dsictl bench`.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

/// Why there is no measurement.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    #[error("cannot listen on port {port}: {source}; choose another with --port")]
    Listen { port: u16, source: io::Error },
    #[error(
        "{what} with {server}: {source}; check that `dsictl bench serve` runs there with this machine's address, and \
         that the policy and the firewalls allow its TCP and UDP port"
    )]
    Exchange {
        what: &'static str,
        server: SocketAddr,
        source: io::Error,
    },
    #[error(
        "this machine has {client}, and the other has {server}; both need a policy, or neither may have the module loaded"
    )]
    Mixed { client: String, server: String },
    #[error(
        "{0} is not a node's address, so its packets get no label; `dsictl node list` shows the addresses"
    )]
    NotANode(IpAddr),
    #[error("{}: {problem}; name a new file with --results", path.display())]
    Results { path: PathBuf, problem: String },
}
