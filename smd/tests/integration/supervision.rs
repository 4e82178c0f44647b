//! What systemd sees of a manager: its watchdog notifications, and the result of a reload.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use dsi_testing::{Cluster, Killed, reserve, until, within};
use tokio::net::{TcpStream, UnixDatagram};

use crate::support::ClusterExt as _;

const SMD: &str = env!("CARGO_BIN_EXE_smd");

#[tokio::test(flavor = "multi_thread")]
async fn watchdog_starves_while_the_kernel_hangs_but_not_without_a_server_or_module() {
    let mut cluster = Cluster::start().await;
    let node = cluster.node("munster", "192.0.2.1").await;
    let is_fed = async || {
        for _ in 0..2 {
            until("progress", async || node.watchdog.check().ok()).await;
        }
    };
    is_fed().await;

    node.kernel.hang(true);
    until("a request hangs", async || {
        node.kernel.is_hanging().then_some(())
    })
    .await;
    let stalled = Err(vec!["access-control"]);
    until("the watchdog notices", async || {
        (node.watchdog.check() == stalled).then_some(())
    })
    .await;
    // The watchdog still reports the stall after several of the manager's polling intervals.
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(node.watchdog.check(), stalled);

    node.kernel.hang(false);
    cluster.first.stop().await;
    node.kernel.unload();
    is_fed().await;
}

/// `smd run`, as systemd starts it.
struct Unit {
    process: Killed,
    directory: PathBuf,
    notifications: UnixDatagram,
}

impl Unit {
    async fn start(cluster: &Cluster) -> Self {
        let token = cluster.token("munster").await;
        cluster.join(&token, "munster", "192.0.2.1").await.unwrap();
        let directory = cluster.node_directory("munster");
        std::fs::write(directory.join("smd.toml"), "metrics = false").unwrap();
        let socket = directory.join("notify");
        let notifications = UnixDatagram::bind(&socket).unwrap();
        let mut command = Command::new(SMD);
        command.args(["run", "--dir"]).arg(&directory);
        command
            .env("NOTIFY_SOCKET", socket)
            .env("WATCHDOG_USEC", "6000000");
        let unit = Self {
            process: Killed::spawn(&mut command),
            directory,
            notifications,
        };
        unit.notifies("READY=1").await;
        unit
    }

    async fn notifies(&self, state: &str) {
        let mut buffer = [0; 512];
        within(state, async {
            while !buffer.starts_with(state.as_bytes()) {
                self.notifications.recv(&mut buffer).await.unwrap();
            }
        })
        .await;
    }

    /// Runs the unit file's `ExecReload=` commands in order, and stops at the first that fails, as systemd does.
    fn reload(&self, settings: &str) -> Result<(), Output> {
        std::fs::write(self.directory.join("smd.toml"), settings).unwrap();
        let lines = include_str!("../../smd.service").lines();
        for line in lines.filter_map(|line| line.strip_prefix("ExecReload=")) {
            let line = line
                .replace("$$", "$")
                .replace("/usr/sbin/smd run", r#""$SMD" run --dir "$DIR""#);
            let mut command = Command::new("sh");
            command
                .args(["-c", &line])
                .env("MAINPID", self.process.0.id().to_string());
            command.envs([("SMD", Path::new(SMD)), ("DIR", &self.directory)]);
            let output = command.output().unwrap();
            if !output.status.success() {
                return Err(output);
            }
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn running_manager_feeds_the_watchdog() {
    let cluster = Cluster::start().await;
    let unit = Unit::start(&cluster).await;
    unit.notifies("WATCHDOG=1").await;
    unit.notifies("WATCHDOG=1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_fails_on_an_invalid_file_and_applies_a_valid_one() {
    let cluster = Cluster::start().await;
    let unit = Unit::start(&cluster).await;
    let failed = unit
        .reload("metrics = false\nrelay_listen = 7")
        .unwrap_err();
    let error = String::from_utf8_lossy(&failed.stderr);
    assert!(
        error.contains("smd.toml") && error.contains("line 2"),
        "{error}"
    );

    let (_port, address) = reserve();
    unit.reload(&format!("metrics = \"{address}\"")).unwrap();
    until("it serves metrics", async || {
        TcpStream::connect(address).await.ok()
    })
    .await;
}
