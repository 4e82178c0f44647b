//! Mutual TLS between a Python program in `web` on munster and a Go program in `db` on colby. Each is the other's client
//! and server, and neither is restarted.

use serde_json::Value;

use super::{DB, GO, MAIL, PYTHON, WEB, control, fetch, nodes, write_smd_settings};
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
        python.wait_line("listening")?;
        let go = DB.command(colby, &[GO, "peer", &db, &web, &WEB.id()]);
        let go = go.spawn(name)?;
        Ok(Self { python, go })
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

    fn first(&self) -> Result<Vec<Seen>, Failure> {
        self.wait("the first exchanges", &[], |seen| &seen.serial)
    }

    fn renewed(&self, before: &[Seen]) -> Result<Vec<Seen>, Failure> {
        self.wait("renewed certificates", before, |seen| &seen.serial)
    }

    /// Rotates the roots of both zones, and waits for exchanges after the old ones are gone.
    fn rotate(&self, cluster: &Cluster, before: &[Seen]) -> TestResult {
        let [munster, colby] = nodes(cluster)?;
        let rotate = ["identity", "rotate", "web", "db"];
        control(cluster)?.dsictl(cluster, &rotate)?.ok()?;
        self.wait("certificates under new roots", before, |seen| &seen.root)?;
        for (node, zone, peer) in [(munster, WEB, DB), (colby, DB, WEB)] {
            until("the old root to be dropped", || {
                fetch(node, zone)?;
                let roots = zone.read(node, &format!("{}.pem", peer.dns()))?;
                Ok(roots.matches("BEGIN").count() == 1)
            })?;
        }
        let count = || Ok::<_, Failure>(self.go.output()?.matches("dialed").count());
        let so_far = count()?;
        until("another exchange", || Ok(count()? > so_far + 1))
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
    let [munster, colby] = nodes(cluster)?;
    let peers = Peers::start(cluster, "peer")?;
    let first = peers.first()?;

    // The third zone may connect and has a valid identity, but not the one that the server expects.
    let db = format!("{}:8443", colby.ip);
    WEB.go(munster, &["dial", &db, &DB.id()])?.ok()?;
    MAIL.go(munster, &["dial", &db, &DB.id()])?.exits_with(1)?;
    let refusal = format!("unexpected ID \"{}\"", MAIL.id());
    peers.go.wait_line(&refusal)?;

    set_lifetime(cluster, "10s")?;
    let short = peers.renewed(&first)?;
    // Nothing but time causes this one.
    let renewed = peers.renewed(&short)?;
    set_lifetime(cluster, "1h")?;

    fetch(colby, DB)?;
    colby.write("/home/db/old.pem", DB.read(colby, "svid.pem")?)?;
    peers.rotate(cluster, &renewed)?;
    DB.go(colby, &["verify", "svid.pem"])?.ok()?;
    DB.go(colby, &["verify", "old.pem"])?.exits_with(1)?;
    Ok(())
}

/// The zones' roots do not depend on the cluster's.
pub fn cluster_root(cluster: &mut Cluster) -> TestResult {
    let [munster, _] = nodes(cluster)?;
    let peers = Peers::start(cluster, "peer-with-new-cluster-root")?;
    let first = peers.first()?;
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
    let after = peers.latest()?;
    for (before, after) in first.iter().zip(&after) {
        check_eq!(after.root, before.root, "a zone's root");
    }
    // The nodes get new CAs with their new certificates.
    peers.rotate(cluster, &after)
}
