//! Mutual TLS between a Python program in `web` on munster and a Go program in `db` on colby. Each is the other's client
//! and server, and neither is restarted.

use serde_json::Value;

use super::{
    DB, GO, MAIL, PYTHON, PYTHON_PATIENCE, WEB, control, fetch, nodes, restart_server,
    write_smd_settings,
};
use crate::support::policies::until;
use dsi_harness::check_eq;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::Process;
use dsi_harness::suite::TestResult;

const SIGHUP: i32 = 1;

/// The certificate that a peer presented.
#[derive(Debug)]
struct Seen {
    serial: String,
    root: String,
}

struct Peers {
    python: Process,
    go: Process,
}

impl Peers {
    fn start(cluster: &Cluster, name: &str) -> Result<Self, Failure> {
        let [munster, colby] = nodes(cluster)?;
        let [web, db] = [munster, colby].map(|node| format!("{}:8443", node.ip));
        let python = ["python3", PYTHON, "peer", &web, &db, &DB.id()];
        let python = WEB.command(munster, &python).spawn(name)?;
        python.wait_line_for("listening", PYTHON_PATIENCE)?;
        let go = DB.command(colby, &[GO, "peer", &db, &web, &WEB.id()]);
        let go = go.spawn(name)?;
        let peers = Self { python, go };
        peers.wait("the first exchanges", &[], |seen| &seen.serial)?;
        Ok(peers)
    }

    /// What each program saw in its latest exchange as a client and as a server.
    fn latest(&self) -> Result<Vec<Seen>, Failure> {
        let mut seen = Vec::new();
        for (process, peer) in [(&self.python, DB), (&self.go, WEB)] {
            let output = process.output()?;
            for side in ["dialed", "accepted"] {
                let head = format!("{side} {} ", peer.id());
                let mut lines = output.split_inclusive('\n').rev();
                let line = lines.find_map(|line| line.strip_prefix(&head)?.strip_suffix('\n'));
                let words = line.and_then(|line| line.split_once(' '));
                seen.extend(words.map(|(serial, root)| Seen {
                    serial: serial.into(),
                    root: root.into(),
                }));
            }
        }
        Ok(seen)
    }

    /// Waits until all four latest exchanges differ from `before` in `part`.
    fn wait(
        &self,
        what: &str,
        before: &[Seen],
        part: fn(&Seen) -> &String,
    ) -> Result<Vec<Seen>, Failure> {
        let mut now = Vec::new();
        until(what, || {
            now = self.latest()?;
            let mut pairs = now.iter().zip(before);
            Ok(now.len() == 4 && pairs.all(|(now, before)| part(now) != part(before)))
        })?;
        Ok(now)
    }

    fn renewed(&self, before: &[Seen]) -> Result<Vec<Seen>, Failure> {
        self.wait("renewed certificates", before, |seen| &seen.serial)
    }

    /// How many lines of each program start with `head`.
    fn count(&self, head: &str) -> Result<[usize; 2], Failure> {
        let count = |text: String| text.lines().filter(|line| line.starts_with(head)).count();
        Ok([count(self.python.output()?), count(self.go.output()?)])
    }

    /// Waits until both programs trust so many roots of their peer, and have connected since.
    fn wait_roots(&self, roots: usize) -> TestResult {
        for process in [&self.python, &self.go] {
            process.wait_line(&format!("trusts {roots}"))?;
        }
        let before = self.count("dialed")?;
        until("further exchanges", || {
            let now = self.count("dialed")?;
            Ok(now[0] > before[0] + 1 && now[1] > before[1] + 1)
        })
    }

    /// Rotates the roots of both zones, and checks that no connection fails. A step lasts until the server is restarted
    /// with a short delay for it, so the result does not depend on the machine's speed.
    fn rotate(&self, cluster: &mut Cluster) -> Result<Vec<Seen>, Failure> {
        let (before, failures) = (self.latest()?, self.count("failure")?);
        let rotate = ["identity", "rotate", "web", "db"];
        control(cluster)?.dsictl(cluster, &rotate)?.ok()?;
        self.wait_roots(2)?;
        restart_server(cluster, "trust_delay = '1s'")?;
        let after = self.wait("certificates under new roots", &before, |seen| &seen.root)?;
        restart_server(cluster, "retire_delay = '1s'")?;
        self.wait_roots(1)?;
        check_eq!(self.count("failure")?, failures, "failed connections");
        Ok(after)
    }
}

fn set_lifetime(cluster: &Cluster, lifetime: &str) -> TestResult {
    for (name, smd) in &control(cluster)?.smd {
        write_smd_settings(cluster.node(name)?, lifetime)?;
        smd.signal(SIGHUP)?;
    }
    Ok(())
}

pub fn renewal_and_rotation(cluster: &mut Cluster) -> TestResult {
    let peers = Peers::start(cluster, "peer")?;
    let [_, colby] = nodes(cluster)?;
    fetch(colby, DB)?;
    colby.write("/home/db/old.pem", DB.read(colby, "svid.pem")?)?;
    let rotated = peers.rotate(cluster)?;
    let [munster, colby] = nodes(cluster)?;
    fetch(colby, DB)?;
    DB.go(colby, &["verify", "svid.pem"])?.ok()?;
    DB.go(colby, &["verify", "old.pem"])?.exits_with(1)?;

    // The third zone may connect and has a valid identity, but not the one that the server expects.
    let db = format!("{}:8443", colby.ip);
    MAIL.go(munster, &["dial", &db, &DB.id()])?.exits_with(1)?;
    let refusal = format!("unexpected ID \"{}\"", MAIL.id());
    peers.go.wait_line(&refusal)?;

    // A new setting renews the certificates.
    set_lifetime(cluster, "2h")?;
    peers.renewed(&rotated)?;
    drop(peers);

    // So does time. No handshake uses these certificates, because they may expire first on a slow machine.
    let watch = DB.command(colby, &[GO, "watch"]).spawn("renewals")?;
    watch.wait_line("update")?;
    set_lifetime(cluster, "20s")?;
    // The new setting causes the first renewal, and only time the second.
    for _ in 0..2 {
        watch.wait_line("update")?;
    }
    set_lifetime(cluster, "1h")
}

/// The zones' roots do not depend on the cluster's.
pub fn cluster_root(cluster: &mut Cluster) -> TestResult {
    // An earlier test may have left a short delay.
    restart_server(cluster, "")?;
    let [munster, _] = nodes(cluster)?;
    let peers = Peers::start(cluster, "peer-with-new-cluster-root")?;
    let (first, failures) = (peers.latest()?, peers.count("failure")?);
    let steps = "set -e; cd /root; dsictl ca create root; dsictl ca add root/root.pem; ssd issuer request >a.csr
                 dsictl ca sign a.csr --root root --out a.pem; ssd issuer install a.pem";
    munster.sh(steps)?.ok()?;
    let mut roots = Value::Null;
    until("both nodes to move to the new root", || {
        let listed = munster.run(&["dsictl", "--json", "ca", "ls"])?.ok()?;
        roots = serde_json::from_str::<Value>(&listed.stdout).unwrap_or_default()["roots"].take();
        Ok(roots[1]["nodes"][1].is_string())
    })?;
    let retire = format!("dsictl ca retire {}", roots[0]["id"]);
    munster.sh(&retire)?.ok()?;
    for (before, after) in first.iter().zip(peers.latest()?) {
        check_eq!(after.root, before.root, "a zone's root");
    }
    // The nodes get new CAs with their new certificates.
    peers.rotate(cluster)?;
    check_eq!(peers.count("failure")?, failures, "failed connections");
    Ok(())
}
