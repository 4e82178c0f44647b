//! `ssd recover`: lets a surviving server continue alone after most voters are lost for good. It asks the others first,
//! because two servers that both continued alone would give out the same ids and versions.

use std::path::Path;
use std::time::Duration;

use dsi_transport::address::ServerAddress;
use dsi_transport::servers;
use dsi_transport::tls::{self, ClientCredentials, ConnectError, CredentialError};

use crate::config;
use crate::error::{StartError, StoreError};
use crate::identity::credentials;
use crate::state::servers::Server;
use crate::store::Stopped;

/// Why a server cannot continue alone.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The CA's certificate cannot be read.
    #[error(transparent)]
    Directory(#[from] StartError),
    /// The CA's certificate cannot be used for TLS.
    #[error(transparent)]
    Credentials(#[from] CredentialError),
    /// The store cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The cluster has a leader, so there is nothing to recover.
    #[error(
        "the cluster has a leader, so recovery is not needed; start `ssd` here, and replace any lost server: remove it \
         with `dsictl server remove` and add another"
    )]
    Led,
    /// This server and the reachable voters together make a majority.
    #[error(
        "{}; start `ssd` here and the cluster will resume; to continue without the other servers anyway, stop them \
         permanently and remove their directories (`--force` skips this check)",
        majority(.0)
    )]
    Majority(Vec<ServerAddress>),
}

fn majority(answering: &[ServerAddress]) -> String {
    let names: Vec<_> = answering.iter().map(ToString::to_string).collect();
    let answer = match names.as_slice() {
        [] => return "this server is the only voter".to_owned(),
        [_] => "is",
        _ => "are",
    };
    let names = names.join(", ");
    format!("{names} {answer} reachable, which with this server makes a majority of the voters")
}

/// A server that has become the only one of its cluster.
#[derive(Debug)]
pub struct Recovered {
    /// The recovered server's name and address.
    pub server: Server,
    /// The other servers that were reachable. They must never run again with their current data.
    pub answering: Vec<ServerAddress>,
}

/// Makes the stopped server of this directory the only one of its cluster. It keeps every entry of its log, committed
/// or not. `force` skips contacting the other servers.
///
/// # Errors
/// The store is unusable or has no state yet, or a majority of the voters is reachable. Nothing is changed then.
pub async fn recover(directory: &Path, force: bool) -> Result<Recovered, RecoverError> {
    recover_within(directory, force, servers::ELECTION).await
}

/// Like [`recover`], but gives the other servers only `election` to elect a leader.
///
/// # Errors
/// See [`recover`].
pub async fn recover_within(
    directory: &Path,
    force: bool,
    election: Duration,
) -> Result<Recovered, RecoverError> {
    let store = Stopped::open(&directory.join(config::STORE))?;
    let mut answering = Vec::new();
    if !force {
        let anonymous = ClientCredentials {
            ca_der: credentials::roots(directory)?,
            own: None,
        };
        let others = store.others()?;
        let (arbiters, servers): (Vec<&Server>, Vec<_>) =
            others.servers.iter().partition(|other| other.arbiter);
        let known: Vec<_> = servers.iter().map(|other| other.address.clone()).collect();
        answering = match known.as_slice() {
            [] => Vec::new(),
            known => match servers::connect_within(known, &anonymous, election).await {
                Ok(_) | Err(ConnectError::TooOld) => return Err(RecoverError::Led),
                Err(ConnectError::Leaderless { waiting, .. }) => waiting,
                Err(ConnectError::Unreachable(_)) => Vec::new(),
                Err(ConnectError::Credentials(error)) => return Err(error.into()),
            },
        };
        let config = tls::client_config(&anonymous)?;
        for arbiter in arbiters {
            if tls::is_arbiter_there(&arbiter.address, config.clone()).await {
                answering.push(arbiter.address.clone());
            }
        }
        if others.suffice(&answering) && !others.servers.is_empty() {
            return Err(RecoverError::Majority(answering));
        }
    }
    let server = store.stand_alone()?;
    Ok(Recovered { server, answering })
}
