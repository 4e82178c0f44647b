//! A load on a real `ssd`: many simulated managers, each with a certificate and a connection of its own, and without a kernel.
//!
//! The benchmark must never report a figure for something that did not happen, so it relies on the server's own report
//! that all managers are connected and enforce a policy.

mod fleet;
pub mod flows;
mod idle;
mod members;
mod peers;
mod policy;
mod server;
mod stream;
pub mod synthetic;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use dsi_api::v1::admin_client::AdminClient;
use dsi_api::v1::{RotateKeysRequest, SetQuarantineRequest};
use dsi_bootstrap::NewCluster;
use dsi_transport::profile::Profile;

use fleet::Fleet;
use members::Members;
use policy::{Author, Reached};
use server::{Server, Usage, on_loopback};

/// An error that aborts a measurement.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The timeout of every wait in a run.
const TIMEOUT: Duration = Duration::from_secs(1800);

/// The polling interval of every wait.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How often the changes are repeated without and with holders of snapshots.
const TURNS: usize = 6;

/// The number of nodes that join the benchmark cluster with tokens. The others are written straight into the server's
/// store.
const JOINS: u32 = 32;

/// The number of rules that differ between consecutive policies.
pub const CHANGED: u32 = 10;

/// The parameters of a scale benchmark.
#[derive(Clone, Debug)]
pub struct Load {
    /// The path of the `ssd` binary.
    pub ssd: PathBuf,
    /// The cluster's directory. An existing cluster in it is reused.
    pub directory: PathBuf,
    /// Whether there are two servers and an arbiter, or one server.
    pub pair: bool,
    /// The number of nodes. One more joins during the measurement.
    pub nodes: u32,
    /// The number of nodes that have a manager.
    pub managers: u32,
    /// The server's `keys_in_advance` setting.
    pub keys_in_advance: u16,
    /// The number of rules in the policy.
    pub rules: u32,
    /// The number of policy changes to measure.
    pub changes: usize,
    /// How long the benchmark measures the server while the managers are idle.
    pub idle: Duration,
}

/// A measured value and its name, which ends with the unit.
pub type Figure = (&'static str, f64);

/// A snapshot of the processes' resource usage and of the loopback traffic.
struct Since {
    at: Instant,
    server: Usage,
    managers: Usage,
    bytes: u64,
}

/// The elapsed time, processor time and traffic since a snapshot.
struct Took {
    seconds: f64,
    server: f64,
    managers: f64,
    bytes: f64,
}

impl Since {
    fn now(server: &Server) -> Result<Self, Failure> {
        Ok(Self {
            at: Instant::now(),
            server: server.usage()?,
            managers: Usage::own()?,
            bytes: on_loopback()?,
        })
    }

    fn took(&self, server: &Server) -> Result<Took, Failure> {
        Ok(Took {
            seconds: self.at.elapsed().as_secs_f64(),
            server: server.usage()?.processor - self.server.processor,
            managers: Usage::own()?.processor - self.managers.processor,
            bytes: (on_loopback()? - self.bytes) as f64,
        })
    }
}

/// Polls until a condition holds, or times out.
async fn until(what: &str, mut is: impl FnMut() -> bool) -> Result<(), Failure> {
    let check = async || is().then_some(()).ok_or(());
    let result = dsi_testing::retry(TIMEOUT, POLL_INTERVAL, check).await;
    result.map_err(|()| format!("timed out: {what}").into())
}

/// A loopback address that stays reserved until this process ends.
fn reserve() -> SocketAddr {
    let (socket, address) = dsi_testing::reserve();
    std::mem::forget(socket);
    address
}

/// Creates a cluster whose server listens on a loopback port.
fn found(directory: &Path) -> Result<(), Failure> {
    let port = reserve();
    let new = NewCluster {
        name: "scale",
        servers: &[port.to_string().parse()?],
        administrator: "anna",
        transport: dsi_api::network::Transport::Auto,
    };
    let (server, admin) = (directory.join("server"), directory.join("admin"));
    dsi_bootstrap::init(&server, &admin, &new, SystemTime::now())?;
    Ok(std::fs::write(
        server.join(server::ADDRESS),
        port.to_string(),
    )?)
}

/// Sets or lifts a quarantine, and returns the time until `managers` managers report that their kernels applied it.
async fn quarantine(
    profile: &Profile,
    name: &str,
    held: bool,
    managers: usize,
) -> Result<Duration, Failure> {
    let began = Instant::now();
    let request = SetQuarantineRequest {
        name: name.into(),
        held,
        reason: String::new(),
    };
    let mut admin = AdminClient::new(profile.connect().await?);
    let mut progress = admin.set_quarantine(request).await?.into_inner();
    while let Some(progress) = progress.message().await? {
        if progress.finished && progress.done.len() == managers {
            return Ok(began.elapsed());
        }
    }
    Err("the quarantine has not reached all managers".into())
}

/// Quarantines a zone and restores it. Returns the time until 99 % of `managers` managers have the quarantine, and the
/// time until the server reports that.
async fn quarantine_zone(
    profile: &Profile,
    fleet: &Fleet,
    managers: usize,
) -> Result<[Duration; 2], Failure> {
    let mut admin = AdminClient::new(profile.connect().await?);
    let request = dsi_api::v1::ZoneQuarantineRequest {
        zones: "z0".into(),
        nodes: Vec::new(),
        reason: "benchmark".into(),
    };
    let began = Instant::now();
    let mut took = None;
    let mut progress = admin.quarantine_zones(request.clone()).await?.into_inner();
    while let Some(progress) = progress.message().await? {
        if 100 * progress.done.len() >= 99 * managers {
            took.get_or_insert_with(|| began.elapsed());
        }
    }
    let reported = took.ok_or("the zone's quarantine has not reached 99 % of the managers")?;
    let delivered = fleet.most_had_quarantine()? - began;
    let mut progress = admin.restore_zones(request).await?.into_inner();
    while progress.message().await?.is_some() {}
    fleet.most_had_quarantine()?;
    Ok([delivered, reported])
}

/// Rotates the label keys, and waits until `managers` managers send with the new keys. With `doomed`, it kills the leader
/// once a tenth of them verify the keys, and follows the rotation on the next.
async fn rotate(
    profile: &Profile,
    managers: usize,
    mut doomed: Option<&mut Server>,
) -> Result<(), Failure> {
    let id = uuid::Uuid::new_v4().to_string();
    'leaders: loop {
        // Force the rotation, because nodes without a manager never confirm their label keys.
        let mut request = tonic::Request::new(RotateKeysRequest { force: true });
        request
            .metadata_mut()
            .insert(dsi_api::REQUEST_ID, id.parse()?);
        let mut admin = AdminClient::new(profile.connect().await?);
        let mut progress = admin.rotate_keys(request).await?.into_inner();
        while let Some(progress) = progress.message().await? {
            let done = progress.done.len();
            if let Some(server) = doomed.take_if(|_| progress.active || 10 * done >= managers) {
                server.kill_leader(profile).await?;
                continue 'leaders;
            }
            if progress.finished && done == managers {
                return Ok(());
            }
        }
        return Err(
            "the rotation was reported as finished before it had reached all managers".into(),
        );
    }
}

/// Runs the benchmark, and reports its progress through `log`.
///
/// # Errors
/// A step failed or timed out. No figures are returned then.
pub async fn measure(load: &Load, log: impl Fn(&str)) -> Result<Vec<Figure>, Failure> {
    let (count, wanted) = (f64::from(load.managers), load.managers as usize);
    let mut figures = vec![
        ("nodes", load.nodes.into()),
        ("managers", count),
        ("rules", load.rules.into()),
    ];
    let admin = load.directory.join("admin");
    let mut members = Members::load(&load.directory)?;
    if !admin.join("cluster.json").exists() {
        found(&load.directory)?;
        members.fill(
            &load.directory,
            load.nodes.saturating_sub(JOINS),
            load.managers,
        )?;
    }
    let profile = Profile::load(&admin)?;
    let start = || Server::start(&load.ssd, &load.directory, &profile);

    let server = start().await?;
    let new = (load.nodes as usize).saturating_sub(members.len());
    if new > 0 {
        log("nodes join");
        let since = Since::now(&server)?;
        members
            .join(&profile, &load.directory, load.nodes as usize)
            .await?;
        let took = since.took(&server)?;
        figures.extend([
            ("a join, ms", 1e3 * took.seconds / new as f64),
            (
                "a join: server's processor, ms",
                1e3 * took.server / new as f64,
            ),
        ]);
    }
    let mut author = Author::new(&profile, &admin, load.rules).await?;
    if author.in_force().await?.is_none() {
        log("they get a policy");
        author.apply_first().await?;
    }
    let in_force = author.in_force().await?.ok_or("there is no policy")?;
    let mut version = in_force.version;
    let profile = if load.pair {
        log("a second server and an arbiter join");
        server::make_pair(&load.directory, &profile).await?
    } else {
        profile.clone()
    };
    server.stop().await?;
    for name in ["server", "second"].iter().take(1 + usize::from(load.pair)) {
        let settings = format!("keys_in_advance = {}\n", load.keys_in_advance);
        std::fs::write(
            load.directory.join(name).join(ssd::config::CONFIG),
            settings,
        )?;
    }
    // An extra restart, so that memory used to bring the other servers up to date does not count as the managers'.
    start().await?.stop().await?;

    log("the server starts, and all managers connect");
    let server = start().await?;
    let empty = server.usage()?.memory;
    let mut fleet = Fleet::new(&profile, std::fs::read(admin.join("anchor.der"))?, in_force);
    let since = Since::now(&server)?;
    for member in members.first(wanted) {
        fleet.start(member, load.nodes)?;
    }
    let nodes = members.len();
    let all = || fleet.knowing(nodes) == wanted || fleet.check().is_err();
    until("all managers have all nodes and their keys", all).await?;
    fleet.check()?;
    let took = since.took(&server)?;
    figures.extend([
        ("cold start: all connected, s", took.seconds),
        ("cold start: server's processor, s", took.server),
        ("cold start: managers' processor, s", took.managers),
        ("cold start: KiB a manager", took.bytes / 1024.0 / count),
    ]);
    let waits = fleet.waits();
    let median = waits.get(waits.len() / 2);
    figures.extend(median.map(|it| ("cold start: keys of a contact, ms", 1e3 * it.as_secs_f64())));

    log("nothing happens");
    let took = idle::measure(&profile, &server, &fleet, load.idle).await?;
    let memory = server.usage()?.memory - empty;
    figures.extend([
        (
            "idle: server, % of a processor",
            100.0 * took.server / took.seconds,
        ),
        (
            "idle: server's memory, KiB a manager",
            memory / 1024.0 / count,
        ),
    ]);

    server.check(&profile).await?;
    log("the server is started again, and all managers come back");
    server.stop().await?;
    until("all managers have lost the server", || {
        fleet.knowing(0) == wanted
    })
    .await?;
    // Start measuring before the servers start: managers reconnect while `start` waits for the followers.
    let server = Usage {
        processor: 0.0,
        memory: 0.0,
    };
    let since = Since {
        at: Instant::now(),
        server,
        managers: Usage::own()?,
        bytes: on_loopback()?,
    };
    let mut server = start().await?;
    until("all managers are back", all).await?;
    let took = since.took(&server)?;
    figures.extend([
        ("restart: all connected, s", took.seconds),
        ("restart: server's processor, s", took.server),
        ("restart: KiB a manager", took.bytes / 1024.0 / count),
    ]);

    let mut author = Author::new(&profile, &admin, load.rules).await?;
    // The first change is reported separately, because the server's caches are cold.
    let (mut changes, mut preparing) = (Vec::new(), Vec::new());
    for _ in 0..=load.changes {
        log("the policy changes");
        version += 1;
        let source = policy::document(load.rules, version);
        let begun = Instant::now();
        let request = author.request(version, source)?;
        let request = author.shortened(request).await;
        preparing.push(begun.elapsed());
        let since = Since::now(&server)?;
        let mut reached = author.apply(request, load.managers).await?;
        reached.delivered = (fleet.half_had_policy()? - since.at).as_secs_f64();
        changes.push((reached, since.took(&server)?));
    }
    preparing.sort();
    figures.extend([
        (
            "before apply: compiled and compared, ms",
            1e3 * preparing[preparing.len() / 2].as_secs_f64(),
        ),
        (
            "first apply: enforced by 99 %, ms",
            1e3 * changes.remove(0).0.most,
        ),
    ]);
    type Change = (Reached, Took);
    let mut median = |name, of: fn(&Change) -> f64| {
        let mut values: Vec<f64> = changes.iter().map(of).collect();
        values.sort_by(f64::total_cmp);
        figures.extend(values.get(values.len() / 2).map(|value| (name, *value)));
    };
    median("apply: checked and stored, ms", |(r, _)| 1e3 * r.stored);
    median("apply: delivered to 50 %, ms", |(r, _)| 1e3 * r.delivered);
    median("apply: enforced by 50 %, ms", |(r, _)| 1e3 * r.half);
    median("apply: enforced by 99 %, ms", |(r, _)| 1e3 * r.most);
    median("apply: enforced by all, ms", |(r, _)| 1e3 * r.all);
    median("apply: server's processor, s", |(_, t)| t.server);
    median("apply: managers' processor, s", |(_, t)| t.managers);
    median("apply: KiB in all", |(_, t)| t.bytes / 1024.0);

    let slowest = changes.iter().map(|(reached, _)| 1e3 * reached.most);
    figures.push((
        "slowest apply: enforced by 99 %, ms",
        slowest.fold(0.0, f64::max),
    ));

    log("the policy changes, in turns without and with snapshots");
    let (mut seconds, before) = ([0.0; 2], fleet.snapshots());
    for is_holding in [false, true].repeat(TURNS) {
        fleet.set_holding(is_holding);
        until("the holders are back", all).await?;
        for _ in 0..load.changes {
            version += 1;
            let request = author.request(version, policy::document(load.rules, version))?;
            let request = author.shortened(request).await;
            seconds[usize::from(is_holding)] += author.apply(request, load.managers).await?.most;
        }
    }
    let mean = |seconds: f64| 1e3 * seconds / (TURNS * load.changes) as f64;
    figures.extend([
        ("mean for 99 % without snapshots, ms", mean(seconds[0])),
        ("mean for 99 % with snapshots, ms", mean(seconds[1])),
        (
            "snapshots received meanwhile",
            (fleet.snapshots() - before) as f64,
        ),
    ]);

    log("the policy changes, and is sent whole");
    version += 1;
    let request = author.request(version, policy::document(load.rules, version))?;
    let reached = author.apply(request, load.managers).await?;
    figures.push(("sent whole: enforced by 99 %, ms", 1e3 * reached.most));

    log("one more node joins");
    let since = Since::now(&server)?;
    members.join(&profile, &load.directory, nodes + 1).await?;
    let all = || fleet.knowing(nodes + 1) == wanted;
    until("all managers know the new node", all).await?;
    let took = since.took(&server)?;
    figures.extend([
        ("one more joins: all know it, ms", 1e3 * took.seconds),
        ("one more joins: server's processor, s", took.server),
        ("one more joins: KiB a manager", took.bytes / 1024.0 / count),
    ]);

    log("it is put in quarantine, and restored");
    let (name, mut times) = (format!("node-{}", nodes + 1), Vec::new());
    for _ in 0..load.changes {
        times.push(quarantine(&profile, &name, true, wanted).await?);
        until("no manager knows it", || fleet.knowing(nodes) == wanted).await?;
        quarantine(&profile, &name, false, wanted).await?;
    }
    times.sort();
    let median = times.get(times.len() / 2);
    figures.extend(median.map(|time| ("quarantine: refused by all, ms", 1e3 * time.as_secs_f64())));

    log("a zone is put in quarantine, and restored");
    let mut rounds = Vec::new();
    for _ in 0..load.changes {
        rounds.push(quarantine_zone(&profile, &fleet, wanted).await?);
    }
    let names = [
        "zone quarantine: 99 % have it, ms",
        "zone quarantine: reported for 99 %, ms",
    ];
    for (index, name) in names.into_iter().enumerate() {
        rounds.sort_by_key(|round| round[index]);
        let median = rounds.get(rounds.len() / 2);
        figures.extend(median.map(|round| (name, 1e3 * round[index].as_secs_f64())));
    }

    log("the keys are rotated");
    server.check(&profile).await?;
    let since = Since::now(&server)?;
    rotate(&profile, wanted, None).await?;
    let took = since.took(&server)?;
    figures.extend([
        ("rotation: all send with new keys, s", took.seconds),
        ("rotation: server's processor, s", took.server),
        ("rotation: KiB a manager", took.bytes / 1024.0 / count),
    ]);
    server.check(&profile).await?;
    if load.pair {
        log("they are rotated again, and the leader is killed meanwhile");
        let began = Instant::now();
        rotate(&profile, wanted, Some(&mut server)).await?;
        figures.push((
            "rotation under two leaders, s",
            began.elapsed().as_secs_f64(),
        ));
        server.check(&profile).await?;
    }
    figures.push((
        "slowest write to a store, if logged, ms",
        server.slowest_write()?,
    ));
    fleet.check()?;
    server.stop().await?;
    Ok(figures)
}
