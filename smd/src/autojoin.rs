//! What `dsi-join.service` does: it enrols a machine at boot, and lets it leave its pool at shutdown (docs/operate/pools.md).
//!
//! The unit runs before all ordinary services, so they wait until this returns.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use dsi_transport::address::ServerAddress;
use tokio::time::{sleep, timeout};

use crate::boot::log_to_console;
use crate::boot_guard::MARKER;
use crate::config::Config;
use crate::identity::join::{JoinOptions, enrol};
use crate::identity::membership::{self, MembershipError};
use crate::identity::token_file;
use crate::store::directory::Directory;
use crate::systemctl::systemctl;

/// Where an image or cloud-init puts the token.
pub const TOKEN_FILE: &str = "/etc/dsi/join.token";
/// The name of the systemd credential that can hold it instead.
const CREDENTIAL: &str = "dsi.token";
/// The longest pause between two attempts to join.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// How long a machine that has a policy holds up its boot or shutdown for the servers.
const PATIENCE: Duration = Duration::from_secs(60);

type Failure = Box<dyn std::error::Error>;

fn find_token() -> Option<PathBuf> {
    let credentials = std::env::var_os("CREDENTIALS_DIRECTORY");
    let credential = credentials.map(|it| Path::new(&it).join(CREDENTIAL));
    credential
        .into_iter()
        .chain([TOKEN_FILE.into()])
        .find(|it| it.exists())
}

fn servers(directory: &Directory) -> Result<Vec<ServerAddress>, Failure> {
    let configured = Config::load(directory.path(), None, None)?.servers;
    Ok(configured.unwrap_or(directory.identity()?.node.servers))
}

/// Joins with the machine's token, unless it is a node that can still connect. Returns once the policy is enforced.
///
/// # Errors
/// The services start without a policy, or the machine could not join again and keeps its former identity.
pub async fn join(directory: &Directory, options: &JoinOptions) -> Result<(), Failure> {
    // With a stored policy, the manager or else the boot guard has already taken care of the zones' services.
    let is_guarded = directory.has_joined() && !matches!(directory.policy(), Ok(None));
    let joined = match find_token() {
        Some(token) => use_token(directory, &token, options).await,
        None if directory.has_joined() => Ok(()),
        None => Err(format!(
            "put a token into {TOKEN_FILE} or the credential {CREDENTIAL}, and reboot"
        )
        .into()),
    };
    let confined = match joined {
        _ if is_guarded => return joined,
        Ok(()) => await_policy(directory).await,
        failed => failed,
    };
    confined.inspect_err(|error| log_to_console(&format!("services start UNCONFINED: {error}")))
}

async fn use_token(
    directory: &Directory,
    token: &Path,
    options: &JoinOptions,
) -> Result<(), Failure> {
    if directory.has_joined() {
        // The kernel keeps its policy meanwhile.
        systemctl(&["stop", "smd.service"])?;
        let checked = timeout(PATIENCE, join_again_if_needed(directory, token, options)).await;
        systemctl(&["start", "smd.service"])?;
        checked.map_err(
            |_| "this machine keeps its identity, because no server has answered or admitted it",
        )??;
    } else {
        join_at_last(directory, token, options).await;
        systemctl(&["start", "smd.service"])?;
    }
    if let Err(error) = std::fs::remove_file(TOKEN_FILE)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "cannot erase {TOKEN_FILE}; anyone who reads it can join the pool");
    }
    Ok(())
}

async fn join_again_if_needed(
    directory: &Directory,
    token: &Path,
    options: &JoinOptions,
) -> Result<(), Failure> {
    let own = directory
        .credentials()?
        .own
        .ok_or("this node has no certificate")?;
    let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs().cast_signed();
    let obstacle = if dsi_pki::not_after(&own.certificate_der)? <= now {
        "this node's certificate has expired".to_owned()
    } else {
        let servers = servers(directory)?;
        retry("cannot ask a server", async || {
            Ok(membership::check(directory, &servers).await?.obstacle)
        })
        .await
    };
    if !obstacle.is_empty() {
        tracing::warn!("{obstacle}; joining as a new node");
        join_at_last(directory, token, options).await;
    }
    Ok(())
}

async fn join_at_last(directory: &Directory, token: &Path, options: &JoinOptions) {
    let attempt = async || Ok(enrol(directory, &token_file::read(token)?, options, None).await?);
    let node = retry("cannot join the cluster", attempt).await;
    tracing::info!(
        node = node.name,
        snid = node.snid,
        "this node joined the cluster"
    );
}

async fn await_policy(directory: &Directory) -> Result<(), Failure> {
    for tick in 0_u64.. {
        if Path::new(MARKER).exists() {
            break;
        }
        // While the manager runs, the answer says only whether there is a policy.
        if tick % 300 == 20 {
            match membership::check(directory, &servers(directory)?).await {
                Ok(answer) if !answer.has_policy => {
                    return Err("the cluster has no policy yet".into());
                }
                _ if tick > 300 => {
                    log_to_console("services wait for the policy; see `journalctl -u smd`")
                }
                _ => {}
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Repeats a step until it succeeds. Nobody can log in meanwhile, so its errors go to the console.
async fn retry<T>(what: &str, attempt: impl AsyncFn() -> Result<T, Failure>) -> T {
    let mut pause = Duration::from_secs(1);
    loop {
        match attempt().await {
            Ok(result) => return result,
            Err(error) => {
                let message = format!("{what}, so services wait: {error}");
                tracing::error!("{message}");
                log_to_console(&message);
            }
        }
        sleep(pause.mul_f64(0.5 + fastrand::f64() / 2.0)).await;
        pause = LONGEST_PAUSE.min(pause * 2);
    }
}

/// Leaves the node's pool. With `at_shutdown`, it does so only if the machine is powering off and the pool allows it.
///
/// # Errors
/// No server has removed the node.
pub async fn depart(directory: &Directory, at_shutdown: bool) -> Result<(), Failure> {
    if at_shutdown {
        let jobs = systemctl(&["list-jobs", "--no-legend", "poweroff.target", "halt.target"])?;
        if !jobs.contains(".target") || !directory.has_joined() {
            return Ok(());
        }
    }
    let servers = servers(directory)?;
    match timeout(PATIENCE, membership::depart(directory, &servers)).await {
        Ok(Ok(())) => {
            tracing::info!("this node has left the cluster; it keeps enforcing its policy")
        }
        Ok(Err(MembershipError::MustStay(_))) if at_shutdown => {}
        Ok(Err(error)) => return Err(error.into()),
        Err(_) => return Err("no server has answered, so this node is still a member".into()),
    }
    Ok(())
}
