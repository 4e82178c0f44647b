//! Measures the Workload API: 1,000 clients of one zone each get a certificate, alone and beside hostile zones.
//!
//! The server and the clients run in this process. The manager and the hostile zones each run in a child process. The
//! manager has the fake kernel of the integration tests, so the module's answer to "which zone?" is not measured.

#[path = "../tests/integration"]
mod integration {
    #[expect(dead_code, reason = "the tests use the rest")]
    pub mod support;
}

use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use dsi_api::spiffe::X509svidRequest;
use dsi_node::config::Config;
use dsi_testing::{Cluster, until};
use prost::Message as _;
use serde_json::{Value, json};
use smd::driver::Manager;
use smd::runtime::time::Timing;
use tokio::io::AsyncWriteExt as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use self::integration::support::kernel::FakeKernel;
use self::integration::support::workload::{client, connect, fetch, first, marked, raw_calls};
use self::integration::support::{ClusterExt as _, bundle};

const MEASURED: u32 = 10;
const FLOODING: u32 = 11;
const SILENT: u32 = 12;

const P99_LIMIT_MS: f64 = 50.0;
const MEMORY_LIMIT_MIB: f64 = 64.0;

/// Measures the Workload API.
#[derive(Parser)]
struct Arguments {
    /// Clients, which each keep a connection and a stream
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=2000))]
    clients: u32,
    /// New clients a second
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Zones in the policy; each client gets the bundles of all
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(3..=1024))]
    zones: u32,
    /// File for the results, as JSON
    #[arg(long)]
    out: Option<PathBuf>,
    #[arg(long, hide = true, requires = "directory")]
    role: Option<Role>,
    #[arg(long, hide = true)]
    directory: Option<PathBuf>,
    /// Passed by Cargo.
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Role {
    Manager,
    Hostile,
}

/// A child process, which is killed when this value is dropped.
struct Process(Child);

impl Process {
    fn start(role: &str, directory: &Path) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--role", role, "--directory"]).arg(directory);
        Self(command.stdin(Stdio::piped()).spawn().unwrap())
    }

    /// The process's resident memory, now and at its peak, in MiB.
    fn memory(&self) -> (f64, f64) {
        let process = procfs::process::Process::new(self.0.id().cast_signed());
        let status = process.unwrap().status().unwrap();
        let mib = |kib: Option<u64>| kib.unwrap() as f64 / 1024.0;
        (mib(status.vmrss), mib(status.vmhwm))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[tokio::main(worker_threads = 2)]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some((role, directory)) = arguments.role.zip(arguments.directory.as_deref()) {
        // A child process exits when its standard input closes, which happens if the parent dies.
        std::thread::spawn(|| {
            let _ = std::io::stdin().read_line(&mut String::new());
            std::process::exit(1)
        });
        match role {
            Role::Manager => manage(directory).await,
            Role::Hostile => misbehave(socket(directory)).await,
        }
        return ExitCode::FAILURE;
    }
    let alone = measure(&arguments, false).await;
    let beside = measure(&arguments, true).await;
    println!("{:26}{:>10}{:>16}", "", "alone", "hostile zones");
    for (name, value) in alone.as_object().unwrap() {
        let [alone, beside] = [value, &beside[name]].map(|it| it.as_f64().unwrap());
        println!("{name:26}{alone:10.1}{beside:16.1}");
    }
    let is_within = |run: &Value, name: &str, limit| run[name].as_f64().unwrap() <= limit;
    let passed = is_within(&alone, "added_memory_mib", MEMORY_LIMIT_MIB)
        && is_within(&alone, "certificate_p99_ms", P99_LIMIT_MS)
        && is_within(&beside, "certificate_p99_ms", P99_LIMIT_MS);
    if let Some(out) = &arguments.out {
        let all = json!({
            "clients": arguments.clients, "rate": arguments.rate, "zones": arguments.zones,
            "alone": alone, "beside_hostile_zones": beside, "passed": passed,
        });
        std::fs::write(out, format!("{all:#}\n")).unwrap();
    }
    if !passed {
        eprintln!(
            "over the limits: p99 {P99_LIMIT_MS} ms, {MEMORY_LIMIT_MIB} MiB for the clients alone"
        );
    }
    ExitCode::from(u8::from(!passed))
}

fn socket(directory: &Path) -> PathBuf {
    directory.join("workload.sock")
}

async fn manage(directory: &Path) {
    std::fs::write(
        directory.join("smd.toml"),
        "metrics = false\nrevocation_port = 0",
    )
    .unwrap();
    let mut config = Config::load(directory, None, None).unwrap();
    config.identity.socket = Some(socket(directory));
    let manager = Manager::build(&config, Arc::new(FakeKernel::new()), Timing::default());
    let manager = manager.await.unwrap();
    manager.run(CancellationToken::new(), || {}).await.unwrap();
}

/// One zone opens 1,000 connections with four streams each and never reads. Another asks for certificates as fast as it
/// gets them, in 256 loops, half of which connect again each time.
async fn misbehave(socket: PathBuf) {
    let mut silent = Vec::new();
    for _ in 0..1000 {
        let mut connection = connect(&socket, SILENT).await.unwrap();
        let calls = raw_calls("FetchX509SVID", 4);
        connection.write_all(&calls).await.unwrap();
        silent.push(connection);
    }
    let flood = async |socket: PathBuf, reconnects: bool| {
        let mut api = client(&socket, FLOODING);
        loop {
            let _ = first(api.fetch_x509svid(marked(X509svidRequest {}))).await;
            if reconnects {
                api = client(&socket, FLOODING);
            }
        }
    };
    let loops = (0..256).map(|index| flood(socket.clone(), index % 2 == 0));
    let _: Vec<()> = JoinSet::from_iter(loops).join_all().await;
}

/// Applies a policy, and returns the time until the node has it.
async fn apply(cluster: &Cluster, version: u64, zones: u32) -> Duration {
    let zone = |scid| {
        format!(r#"<zone name="z{scid}" ScID="{scid}"><workload unit="z{scid}.service"/></zone>"#)
    };
    let zones: String = (MEASURED..MEASURED + zones).map(zone).collect();
    let source = format!(r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">{zones}</DSP>"#);
    let policy = bundle(&cluster.signer, cluster.uuid(), version, &source);
    let start = Instant::now();
    assert_eq!(cluster.apply(policy).await.unwrap().enforcing, 1);
    start.elapsed()
}

async fn measure(arguments: &Arguments, with_hostile_zones: bool) -> Value {
    let cluster = Cluster::start().await;
    let token = cluster.token("node").await;
    cluster.join(&token, "node", "192.0.2.1").await.unwrap();
    let directory = cluster.node_directory("node");
    let (manager, socket) = (Process::start("manager", &directory), socket(&directory));
    let connected = cluster.until_node("node", "a connection", |node| node.connected);
    connected.await;
    // The manager's memory is measured before the policy is applied, so that the zones' CAs and bundles count too.
    let (before, _) = manager.memory();
    apply(&cluster, 1, arguments.zones).await;
    let (response, _) = until("an SVID", async || fetch(&socket, MEASURED).await.ok()).await;
    assert_eq!(
        response.federated_bundles.len() + 1,
        arguments.zones as usize
    );
    let mut hostile = with_hostile_zones.then(|| Process::start("hostile", &directory));

    // Each client starts on time however slow the others are, and its latency counts from that time.
    let start = Instant::now() + Duration::from_millis(500);
    let clients = (0..arguments.clients).map(|index| {
        let (due, socket) = (
            start + Duration::from_secs(1) * index / arguments.rate,
            socket.clone(),
        );
        async move {
            sleep_until(due).await;
            let (mut response, stream) = fetch(&socket, MEASURED).await.unwrap();
            (due.elapsed(), response.svids.remove(0), stream)
        }
    });
    let mut clients = std::pin::pin!(JoinSet::from_iter(clients).join_all());
    let mut applies = Vec::new();
    let clients = loop {
        tokio::select! {
            clients = &mut clients, if !applies.is_empty() => break clients,
            () = sleep(Duration::from_millis(500)) => {}
        }
        applies.push(apply(&cluster, applies.len() as u64 + 2, arguments.zones).await);
    };
    let (_, peak) = manager.memory();
    let has_ended = |process: &mut Process| process.0.try_wait().unwrap().is_some();
    assert!(
        !hostile.as_mut().is_some_and(has_ended),
        "the hostile zones failed"
    );
    for (_, svid, _) in &clients {
        dsi_pki::verify(&svid.x509_svid, &svid.bundle, std::time::SystemTime::now()).unwrap();
    }
    let mut latencies: Vec<_> = clients.iter().map(|client| client.0).collect();
    json!({
        "added_memory_mib": peak - before,
        "certificate_p50_ms": percentile(&mut latencies, 50),
        "certificate_p99_ms": percentile(&mut latencies, 99),
        "certificate_max_ms": percentile(&mut latencies, 100),
        "policy_p50_ms": percentile(&mut applies, 50),
        "policy_max_ms": percentile(&mut applies, 100),
        "response_kib": response.encoded_len() as f64 / 1024.0,
    })
}

fn percentile(times: &mut [Duration], percent: usize) -> f64 {
    times.sort();
    times[(times.len() * percent).div_ceil(100) - 1].as_secs_f64() * 1000.0
}
