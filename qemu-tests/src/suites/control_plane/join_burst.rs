//! Measures 500 machines that join a pool at once, beside two real nodes that exchange traffic and get policies. The server,
//! `dsictl` and the machines' `smd join` run on the host. The suite asserts no time.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use dsi_harness::cluster::address6;
use dsi_harness::images::program_dir;
use dsi_harness::{Cluster, Failure, NodeSpec, Suite, TestResult, check, suite::Need, tests};

use crate::linked_to_host;
use crate::support::deployment::{insmod, start_smd, wait_for_keys};
use crate::support::enrol::status;
use crate::support::host::{self, Daemon, HOST, failure};
use crate::support::policies::until;
use crate::support::traffic::{Traffic, serve};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "join-burst",
    proves: "real nodes lose no packet and keep getting policies while 500 machines join at once",
    nodes: &[
        NodeSpec::new("munster").qemu_args(linked_to_host!("munster")),
        NodeSpec::new("colby").qemu_args(linked_to_host!("colby")),
    ],
    needs: &[Need::Module, Need::Servers],
    setup: dsi_harness::suite::no_setup,
    tests: tests!["five-hundred-joins-under-traffic-zone-denied-default-ok" => burst,],
};

const MACHINES: u32 = 500;

/// The host's programs, and the directory of their files.
struct Host {
    programs: PathBuf,
    dir: PathBuf,
}

impl Host {
    /// A command line without quotes.
    fn command(&self, line: &str) -> Command {
        let mut words = line.split(' ');
        let mut command = Command::new(self.programs.join(words.next().unwrap_or_default()));
        command
            .args(words)
            .current_dir(&self.dir)
            .env("DSI_PROFILE", "admin");
        command
    }

    fn run(&self, line: &str) -> Result<String, Failure> {
        host::run(&mut self.command(line))
    }

    /// Applies a policy, and returns how long it took until both nodes enforced it.
    fn apply(&self) -> Result<Duration, Failure> {
        let began = Instant::now();
        self.run("dsictl policy apply --no-flows --quorum 2 policy.xml")?;
        Ok(began.elapsed())
    }
}

fn burst(cluster: &mut Cluster) -> TestResult {
    let (programs, dir, port) = (program_dir()?, cluster.dir().to_owned(), host::free_port()?);
    let host = Host { programs, dir };
    let policy = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" files="open">
      <zone name="other" ScID="10"><workload unit="other.service"/></zone>
      <allow from="default" to="default outside other"/><allow from="outside" to="default"/>
    </DSP>"#;
    std::fs::write(host.dir.join("policy.xml"), policy).map_err(failure)?;
    host.run(&format!(
        "dsictl cluster init shop --server localhost:{port} --data-dir server --transport direct"
    ))?;
    let serve_line = format!("ssd --dir server --listen 127.0.0.1:{port} --metrics 127.0.0.1:0");
    let _server = Daemon::start(&mut host.command(&serve_line), &host.dir.join("ssd.log"))?;
    until("the server", || Ok(host.run("dsictl status").is_ok()))?;
    let mut managers = Vec::new();
    for node in cluster.nodes() {
        host::link(node)?;
        insmod(node, &[])?;
        host.run(&format!(
            "dsictl node join-token {0} --out {0}.token",
            node.name
        ))?;
        let token = std::fs::read(host.dir.join(format!("{}.token", node.name)));
        node.write_mode("/root/token", token.map_err(failure)?, 0o600)?;
        let join = format!(
            "sed -i s/127.0.0.1/{HOST}/ /etc/hosts; smd join --token-file /root/token --address {} --address {}",
            node.ip,
            address6(node.index)
        );
        node.sh(&join)?.ok()?;
        managers.push(start_smd(node)?);
        wait_for_keys(node)?;
    }
    host.run(&format!(
        "dsictl pool create web --snids 100-{}",
        99 + MACHINES
    ))?;
    host.run("dsictl pool token web --out pool.token")?;
    host.apply()?;
    let _servers = serve(cluster.node("colby")?)?;
    let traffic = Traffic::start(cluster, "munster", "colby", 200)?;
    let mut before = (0..9)
        .map(|_| host.apply())
        .collect::<Result<Vec<_>, _>>()?;

    // Real machines have processors of their own, so these yield the host's to the server and the nodes. `nice` is not
    // enough: 500 processes at its lowest priority together outweigh seven ordinary ones.
    let joins = format!(
        "seq {MACHINES} | chrt --idle 0 xargs -P 0 -I N sh -c 'exec \"$0\" join --token-file pool.token --dir machines/N \
         --address 10.200.$((N / 250)).$((N % 250 + 1))' \"$0\""
    );
    let mut command = Command::new("sh");
    command
        .args(["-c", &joins])
        .arg(host.programs.join("smd"))
        .current_dir(&host.dir);
    let began = Instant::now();
    let joining = std::thread::spawn(move || host::run(&mut command).map(|_| began.elapsed()));
    let mut during = Vec::new();
    while !joining.is_finished() {
        during.push(host.apply()?);
        std::thread::sleep(Duration::from_millis(500));
    }
    let joined = joining
        .join()
        .map_err(|_| failure("the joins have panicked"))??;
    for node in cluster.nodes() {
        until("the whole map", || {
            Ok(status(node)?["nodes"] == MACHINES + 2)
        })?;
    }
    let mapped = began.elapsed();
    traffic.lost_nothing(cluster)?;
    check!(!during.is_empty(), "no policy was applied during the joins");
    before.sort_unstable();
    during.sort_unstable();
    println!(
        "     {MACHINES} machines joined in {joined:.1?}, and were in both kernels after {mapped:.1?}"
    );
    println!("     policy changes before: {before:.2?}\n     meanwhile: {during:.2?}");
    Ok(())
}
