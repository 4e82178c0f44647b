//! The server as a process: what it reports to the service manager, how it stops, and its errors when it cannot start.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use dsi_api::v1::{self, enrolment_client::EnrolmentClient, sign_in_client::SignInClient};
use dsi_testing::{Cluster, DEADLINE, Killed, within};
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpListener;

use crate::SSD;

fn ssd(directory: &Path) -> Command {
    let mut command = Command::new(SSD);
    command
        .args([
            "--listen",
            "127.0.0.1:0",
            "--metrics",
            "127.0.0.1:0",
            "--dir",
        ])
        .arg(directory);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    command
}

fn failure(output: &Output) -> String {
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn service_manager_is_notified_of_ready_watchdog_and_stopping() {
    let cluster = Cluster::create();
    let path = cluster.directory.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    let hear = || {
        let mut buffer = [0; 512];
        let length = socket.recv(&mut buffer).expect("the daemon says something");
        String::from_utf8_lossy(&buffer[..length]).into_owned()
    };
    let started = ssd(&cluster.first.directory)
        .env("NOTIFY_SOCKET", &path)
        .env("WATCHDOG_USEC", "200000")
        .spawn()
        .unwrap();
    let mut process = Killed(started);
    let first = hear();
    assert!(
        first.starts_with("READY=1\n") && first.contains("STATUS=listening on 127.0.0.1:"),
        "{first}"
    );
    assert_eq!(hear().trim(), "WATCHDOG=1");
    process.signal(Signal::TERM);
    let last = std::iter::repeat_with(hear)
        .find(|said| said.trim() != "WATCHDOG=1")
        .unwrap();
    assert_eq!(last.trim(), "STOPPING=1");
    assert!(process.0.wait().unwrap().success());
    let mut log = String::new();
    process
        .0
        .stderr
        .take()
        .unwrap()
        .read_to_string(&mut log)
        .unwrap();
    assert!(
        log.contains("ssd is listening") && log.contains("stopped"),
        "{log}"
    );
}

#[tokio::test]
async fn anonymous_callers_cause_only_a_few_warnings() {
    const CALLS: usize = 200;
    let cluster = Cluster::create();
    let path = cluster.directory.path().join("log");
    let mut command = Command::new(SSD);
    command
        .arg(format!("--listen={}", cluster.first.address()))
        .args(["--metrics=127.0.0.1:0", "--dir"])
        .arg(&cluster.first.directory)
        .stderr(std::fs::File::create(&path).unwrap());
    let _server = Killed::spawn(&mut command);
    let mut anonymous = cluster.profile().credentials;
    anonymous.own = None;
    let channel = cluster.leader_for(&anonymous).await;
    let mut enrolment = EnrolmentClient::new(channel.clone());
    let mut sign_in = SignInClient::new(channel);
    for _ in 0..CALLS {
        enrolment
            .join(v1::JoinRequest::default())
            .await
            .unwrap_err();
        enrolment
            .join_server(v1::JoinServerRequest::default())
            .await
            .unwrap_err();
        enrolment
            .join_administrator(v1::JoinAdministratorRequest::default())
            .await
            .unwrap_err();
        sign_in
            .finish_login(v1::FinishLoginRequest::default())
            .await
            .unwrap_err();
    }
    let log = std::fs::read_to_string(path).unwrap();
    for kind in ["node join", "server join", "administrator join", "login"] {
        let lines = log.matches(&format!("{kind} rejected")).count();
        assert!((1..CALLS / 2).contains(&lines), "{kind}: {log}");
    }
}

#[tokio::test]
async fn exporters_use_the_proxy_except_for_loopback_and_no_proxy() {
    for exempt in ["other.test", "0.0.0.0"] {
        // The listener is both the proxy and the receivers. 0.0.0.0 reaches it too, but is no loopback address.
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let cluster = Cluster::create();
        let tables = [("a", "0.0.0.0"), ("b", "127.0.0.1"), ("c", "localhost")].map(|(name, host)| {
            format!("[[export]]\nname = '{name}'\nkind = 'otlp'\ndestination = 'http://{host}:{port}/{name}'\n")
        });
        let config = cluster.first.directory.join(ssd::config::CONFIG);
        std::fs::write(config, tables.concat()).unwrap();
        let mut command = Command::new(SSD);
        command
            .arg(format!("--listen={}", cluster.first.address()))
            .args(["--metrics=127.0.0.1:0", "--dir"])
            .arg(&cluster.first.directory)
            .env("http_proxy", format!("http://127.0.0.1:{port}"))
            .env("NO_PROXY", exempt)
            .env_remove("no_proxy")
            .stderr(Stdio::null());
        let _server = Killed::spawn(&mut command);
        // The exporters send this action's journal entry.
        cluster.token("munster").await;
        let mut lines = BTreeSet::new();
        within("each exporter sends a request", async {
            while lines.len() < tables.len() {
                let stream = BufReader::new(listener.accept().await.unwrap().0);
                lines.extend(stream.lines().next_line().await.unwrap());
            }
        })
        .await;
        let first = match exempt {
            "0.0.0.0" => "/a".to_owned(),
            _ => format!("http://0.0.0.0:{port}/a"),
        };
        let expected = [first.as_str(), "/b", "/c"].map(|target| format!("POST {target} HTTP/1.1"));
        assert_eq!(lines, BTreeSet::from(expected));
    }
}

#[test]
fn startup_errors_name_the_file_at_fault() {
    let cluster = Cluster::create();
    let server = cluster.first.directory.clone();
    let missing = failure(
        &ssd(&cluster.directory.path().join("nowhere"))
            .output()
            .unwrap(),
    );
    assert!(
        missing.contains("nowhere") && missing.contains("dsictl cluster init"),
        "{missing}"
    );

    let config = server.join("ssd.toml");
    std::fs::write(&config, "listen = \"[::]:7430\"\nlisen = 3\n").unwrap();
    let syntax = failure(&ssd(&server).output().unwrap());
    assert!(
        syntax.contains("ssd.toml") && syntax.contains("line 2") && syntax.contains("lisen"),
        "{syntax}"
    );
    std::fs::remove_file(&config).unwrap();

    use std::os::unix::fs::PermissionsExt as _;
    let key = server.join("ca.key");
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o644)).unwrap();
    let open = failure(&ssd(&server).output().unwrap());
    assert!(
        open.contains("ca.key") && open.contains("chmod 600"),
        "{open}"
    );
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).unwrap();

    std::fs::write(server.join("store.redb"), vec![0x5a; 65_536]).unwrap();
    let store = failure(&ssd(&server).output().unwrap());
    assert!(store.contains("store.redb"), "{store}");

    let usage = Command::new(SSD).arg("--no-such-option").output().unwrap();
    assert_eq!(usage.status.code(), Some(2));
}

#[test]
fn truncated_or_corrupted_store_is_refused() {
    let cluster = Cluster::create();
    let data = cluster.first.directory.clone();
    let sound = std::fs::read(data.join("store.redb")).unwrap();
    // Change the cluster's name in the database file, which only a checksum can detect.
    let mut renamed = sound.clone();
    for at in (0..sound.len()).filter(|at| sound[*at..].starts_with(b"\"test\"")) {
        renamed[at + 1] = b'r';
    }
    assert!(renamed != sound);
    let mut overwritten = sound.clone();
    overwritten[4096..].fill(0xa5);
    for damaged in [
        &renamed,
        &overwritten,
        &sound[..sound.len() / 3],
        &sound[..100],
        &[],
    ] {
        std::fs::write(data.join("store.redb"), damaged).unwrap();
        let said = failure(&ssd(&data).output().unwrap());
        assert!(said.contains("store.redb: the file is damaged"), "{said}");
    }
}
