//! What `dsi-join.service` does: it enrols a machine at boot, and lets it leave its pool at shutdown (docs/operate/pools.md).
//!
//! The unit runs before all ordinary services, so they wait until this returns.

mod logins;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use dsi_netlink::Netlink;
use dsi_node::config::{Config, MARKER, RUNTIME};
use dsi_node::files::NodeDescription;
use dsi_node::preflight::Severity;
use dsi_storage::files;
use dsi_transport::address::ServerAddress;
use tokio::time::{sleep, timeout};

use crate::membership::boot::log_to_console;
use crate::membership::identity::join::{JoinOptions, enrol};
use crate::membership::identity::membership::{self, MembershipError};
use crate::membership::identity::token_file;
use crate::network::mesh;
use crate::preflight;
use crate::store::directory::{DEPARTED, Directory};
use crate::system::systemctl::systemctl;

/// Where an image or cloud-init puts the token.
pub const TOKEN_FILE: &str = "/etc/dsi/join.token";
/// The name of the systemd credential that can hold it instead.
const CREDENTIAL: &str = "dsi.token";
/// If this file exists, services start even if the machine cannot join, or gets no policy.
const OPT_OUT: &str = "/etc/dsi/allow-boot-without-join";
/// How long services wait before administrators can log in.
const LOGIN_DELAY: Duration = Duration::from_secs(30);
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

/// Joins with the machine's token, unless it is a node that can still connect. Returns once the policy is enforced. If that
/// takes long, it lets administrators log in meanwhile.
///
/// # Errors
/// The node's files are damaged, or its manager does not start.
pub async fn join(directory: &Directory, options: &JoinOptions) -> Result<(), Failure> {
    // With a stored policy, the manager or else the boot guard has already taken care of the zones' services.
    let is_guarded = directory.has_joined() && !matches!(directory.policy(), Ok(None));
    let joined = async {
        let checked = become_member(directory, options).await;
        if !is_guarded {
            await_policy(directory).await;
        }
        checked
    };
    let outcome = tokio::select! {
        outcome = joined => outcome,
        // The unit does not fail, because systemd would then run it again whenever a service starts.
        () = give_up(directory) => {
            let how = if is_guarded { "OUTSIDE THE CLUSTER" } else { "UNCONFINED" };
            report(&format!("services start {how}, as {OPT_OUT} allows"));
            Ok(())
        }
    };
    if directory.has_joined() {
        systemctl(&["start", "smd.service"])?;
    }
    outcome.inspect_err(|error| log_to_console(&error.to_string()))
}

/// Opens the logins once the wait is long. Returns only if the administrator wants the boot to go on.
async fn give_up(directory: &Directory) {
    let is_allowed = || Path::new(OPT_OUT).exists();
    if !directory.has_joined() && find_token().is_none() && is_allowed() {
        return;
    }
    sleep(LOGIN_DELAY).await;
    std::thread::spawn(logins::open);
    sleep(PATIENCE).await;
    while !is_allowed() {
        sleep(Duration::from_secs(1)).await;
    }
}

async fn become_member(directory: &Directory, options: &JoinOptions) -> Result<(), Failure> {
    let mut obstacle = None;
    if directory.has_joined() {
        // The kernel keeps its policy meanwhile.
        systemctl(&["stop", "smd.service"])?;
        let Ok(found) = timeout(PATIENCE, find_obstacle(directory)).await else {
            report("this machine keeps its identity, because no server has answered");
            return Ok(systemctl(&["start", "smd.service"]).map(drop)?);
        };
        obstacle = found?;
    }
    if let Some(obstacle) = &obstacle {
        report(&format!("{obstacle}; joining as a new node"));
        if let Err(error) = forget_nodes(directory).await {
            tracing::warn!(%error, "cannot forget the other nodes, so nobody can log in from them");
        }
    }
    if obstacle.is_some() || !directory.has_joined() {
        let node = retry("cannot join the cluster", async || {
            try_join(directory, options).await
        })
        .await;
        tracing::info!(
            node = node.name,
            snid = node.snid,
            "this node joined the cluster"
        );
    }
    systemctl(&["start", "smd.service"])?;
    // A token without a secret stays, so that the machine can join again after a stop.
    let is_public = token_file::read(Path::new(TOKEN_FILE)).is_ok_and(|it| it.secret.is_none());
    if !is_public
        && let Err(error) = std::fs::remove_file(TOKEN_FILE)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "cannot erase {TOKEN_FILE}; anyone who reads it can join the pool");
    }
    // A machine can get its former name again.
    match files::remove(&directory.path().join(DEPARTED)) {
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Makes the other nodes `outside` to the kernel, as this machine is to them. Otherwise it would answer them in a tunnel
/// that they have closed.
async fn forget_nodes(directory: &Directory) -> Result<(), Failure> {
    let own = directory.identity()?.node.snid;
    let mut module = Netlink::open()?;
    let nodes = module.node_list()?;
    let others: BTreeSet<u32> = nodes.iter().map(|node| node.snid).collect();
    for snid in others.into_iter().filter(|snid| *snid != own) {
        module.node_del(snid)?;
    }
    Ok(mesh::remove_tunnel(Path::new(RUNTIME)).await?)
}

/// Why this machine can no longer connect as its node, if it cannot.
async fn find_obstacle(directory: &Directory) -> Result<Option<String>, Failure> {
    if directory.departed().is_some() {
        return Ok(Some("this machine has left its pool".to_owned()));
    }
    let own = directory
        .credentials()?
        .own
        .ok_or("this node has no certificate")?;
    let now = dsi_time::seconds(SystemTime::now());
    if dsi_pki::not_after(&own.certificate_der)? <= now {
        return Ok(Some("this node's certificate has expired".to_owned()));
    }
    let servers = servers(directory)?;
    let ask = async || Ok(membership::check(directory, &servers).await?.obstacle);
    Ok(Some(retry("cannot ask a server", ask).await).filter(|it| !it.is_empty()))
}

async fn try_join(
    directory: &Directory,
    options: &JoinOptions,
) -> Result<NodeDescription, Failure> {
    // A member without a module would take an SnID, and enforce nothing.
    if !["dsm", "dsm_next"]
        .iter()
        .any(|it| Path::new("/sys/module").join(it).exists())
    {
        let findings = preflight::check(Path::new("/")).findings;
        let cause = findings
            .into_iter()
            .find(|it| it.code.starts_with("module") || it.severity == Severity::Obstacle);
        let cause = cause.map_or_else(
            || "see `journalctl -k`".to_owned(),
            |it| format!("{}: {}", it.message, it.fix),
        );
        return Err(format!("the module is not loaded; {cause}, then run `modprobe dsm`").into());
    }
    let missing = || format!("there is no token; put one into {TOKEN_FILE}");
    let token = token_file::read(&find_token().ok_or_else(missing)?)?;
    Ok(enrol(directory, &token, options, None).await?)
}

async fn await_policy(directory: &Directory) {
    for tick in 0_u64.. {
        if Path::new(MARKER).exists() {
            break;
        }
        // While the manager runs, the answer says only whether there is a policy.
        if tick % 300 == 100 {
            let servers = servers(directory).unwrap_or_default();
            log_to_console(match membership::check(directory, &servers).await {
                Ok(answer) if !answer.has_policy => {
                    "services wait, because the cluster has no policy yet"
                }
                _ => "services wait for the policy; see `journalctl -u smd`",
            });
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Logs a message, also on the console, because the network may be what is missing.
fn report(message: &str) {
    tracing::error!("{message}");
    log_to_console(message);
}

/// Repeats a step until it succeeds.
async fn retry<T>(what: &str, attempt: impl AsyncFn() -> Result<T, Failure>) -> T {
    let mut pause = Duration::from_secs(1);
    loop {
        match attempt().await {
            Ok(result) => return result,
            Err(error) => report(&format!("{what}, so services wait: {error}")),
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
            let name = directory.identity()?.node.name;
            if let Err(error) =
                files::write_private(&directory.path().join(DEPARTED), name.as_bytes())
            {
                tracing::warn!(%error, "cannot note the departure; the next boot asks a server");
            }
            tracing::info!("this node has left the cluster; it keeps enforcing its policy")
        }
        Ok(Err(MembershipError::MustStay(_))) if at_shutdown => {}
        Ok(Err(error)) => return Err(error.into()),
        Err(_) => return Err("no server has answered, so this node is still a member".into()),
    }
    Ok(())
}
