//! Tests the zones' identities with unmodified clients: Debian's go-spiffe, and PyPI's `spiffe` and `spiffe-tls`. The
//! programs that call them are in `qemu-tests/guest/spiffe`.

mod access;
mod outage;
mod tls;
mod token;
mod verifiers;

use std::time::Duration;

use crate::support::deployment::{Control, Families, start_smd, start_ssd};
use crate::support::enrol::load;
use crate::support::policies::{kept, until};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::{CommandOn, Node, Output, PATIENCE};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::tests;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "identity",
    proves: "unmodified clients get their zone's identity and no other, and keep it through renewals and outages",
    nodes: &[NodeSpec::new("munster"), NodeSpec::new("colby")],
    needs: &[Need::Module, Need::Servers, Need::Spiffe],
    setup,
    tests: tests! {
        "each-zone-gets-its-own-identity-ok" => access::own_identity,
        "default-denied-zone-ok" => access::default_zone,
        "node-that-may-not-host-denied-its-host-ok" => access::hosting,
        "zone-with-a-deny-rule-denied-also-on-an-open-stream-without-it-ok" => access::deny_rule,
        "openssl-and-go-with-own-bundle-ok-another-denied" => verifiers::openssl_and_go,
        "cryptography-and-pyjwt-with-own-bundle-ok-another-denied" => verifiers::python,
        "node-ca-signing-for-another-zone-denied-its-own-ok" => verifiers::forged,
        "token-serves-tls-without-the-key-in-memory-and-wipes-it-ok" => token::tls,
        "token-twin-key-from-a-file-is-found-in-memory-ok" => token::key_file,
        "token-of-another-zone-denied-its-own-ok" => token::own_key,
        "token-under-a-deny-rule-denied-before-it-ok" => token::denial,
        "token-key-is-wiped-by-a-change-of-zone-ok" => token::zone_change,
        // These disturb the cluster, and restore it.
        "mutual-tls-through-renewal-and-new-roots-ok-third-zone-denied" => tls::renewal_and_rotation,
        "mutual-tls-through-a-new-cluster-root-ok" => tls::cluster_root,
        "flooding-zone-is-limited-another-ok" => outage::flood,
        "quarantined-nodes-ca-and-tokens-denied-others-ok" => outage::quarantine,
        "uri-constraints-in-a-merged-store-another-zone-denied-own-ok" => verifiers::uri_constraints,
        "issued-without-a-server-and-after-a-restart-ok" => outage::without_server,
    },
};

/// The client that uses go-spiffe.
const GO: &str = "/opt/spiffe/client";
/// The client that uses PyPI's packages.
const PYTHON: &str = "/opt/spiffe/client.py";
/// Emulated Python takes long to load them.
const PYTHON_PATIENCE: Duration = PATIENCE.saturating_mul(3);
const SOCKET: &str = "/run/dsi/workload.sock";

/// A zone of the suite's policy. An unprivileged user selects its processes.
#[derive(Clone, Copy, Debug)]
struct Zone {
    name: &'static str,
    scid: u32,
}

const WEB: Zone = Zone::new("web", 10);
const DB: Zone = Zone::new("db", 20);
const MAIL: Zone = Zone::new("mail", 30);
/// Only munster may host it.
const VAULT: Zone = Zone::new("vault", 40);
/// The policy denies it the socket.
const BATCH: Zone = Zone::new("batch", 50);
/// No workload selects its user.
const DEFAULT: Zone = Zone::new("default", 2);
const ZONES: [Zone; 5] = [WEB, DB, MAIL, VAULT, BATCH];

impl Zone {
    const fn new(name: &'static str, scid: u32) -> Self {
        Self { name, scid }
    }

    fn uid(self) -> u32 {
        1000 + self.scid
    }

    /// Its trust domain, which is also the DNS name in its certificates.
    fn dns(self) -> String {
        format!("{}.telecom.dsi.internal", self.name)
    }

    /// Its SPIFFE ID.
    fn id(self) -> String {
        format!("spiffe://{}/{}", self.dns(), self.name)
    }

    /// A directory that it may write to, on each node.
    fn home(self) -> String {
        format!("/home/{}", self.name)
    }

    /// A command that runs in the zone, in its home directory.
    fn command<'a>(self, node: &'a Node, argv: &[&str]) -> CommandOn<'a> {
        let uid = self.uid().to_string();
        let user = ["setpriv", "--reuid", &uid, "--regid", &uid];
        node.command(&[&user[..], &["--clear-groups"], argv].concat())
            .cwd(&self.home())
            .env("HOME", &self.home())
            .env("PYTHONPATH", "/opt/spiffe/python")
            .env("SPIFFE_ENDPOINT_SOCKET", &format!("unix://{SOCKET}"))
    }

    /// Runs the Go client in the zone.
    fn go(self, node: &Node, args: &[&str]) -> Result<Output, Failure> {
        Ok(self.command(node, &[&[GO], args].concat()).run()?)
    }

    /// A file in its home directory.
    fn read(self, node: &Node, file: &str) -> Result<String, Failure> {
        let content = node.read(&format!("{}/{file}", self.home()))?;
        Ok(String::from_utf8_lossy(&content).into_owned())
    }
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let homes = ZONES.iter().chain([&DEFAULT]);
    let homes = homes.map(|zone| format!("install -d -o {} {}", zone.uid(), zone.home()));
    let homes = homes.collect::<Vec<_>>().join(" && ");
    for node in cluster.nodes() {
        load(node, &[])?;
        node.sh(&homes)?.ok()?;
        write_smd_settings(node, "1h")?;
    }
    let members = [("munster", 1), ("colby", 2)];
    let control = Control::start_direct(cluster, "munster", &members, Families::Found)?;
    cluster.kept = Some(Box::new(control));
    apply(cluster, "")?;
    for node in cluster.nodes() {
        fetch(node, WEB)?;
    }
    Ok(())
}

/// Munster, which has the server, and colby.
fn nodes(cluster: &Cluster) -> Result<[&Node; 2], Failure> {
    Ok([cluster.node("munster")?, cluster.node("colby")?])
}

fn control(cluster: &Cluster) -> Result<&Control, Failure> {
    kept(cluster)
}

fn control_mut(cluster: &mut Cluster) -> Result<&mut Control, Failure> {
    let kept = cluster.kept.as_mut().and_then(|kept| kept.downcast_mut());
    kept.ok_or_else(|| Failure::new("the setup has left nothing"))
}

/// Applies the suite's policy with more rules.
fn apply(cluster: &Cluster, rules: &str) -> TestResult {
    let zones = ZONES.map(|zone| {
        let (Zone { name, scid }, uid) = (zone, zone.uid());
        let nodes = if scid == VAULT.scid { "nodes='1'" } else { "" };
        format!("<zone name='{name}' ScID='{scid}' {nodes}><workload user='{uid}'/></zone>\n")
    });
    let policy = format!(
        "<DSP xmlns='urn:dsi:dsp:1' mode='enforcing' encryption='optional' files='open'>
         {}
         <allow from='default' to='default outside'/>
         <allow from='web db mail vault batch default' to='web db' tcp='8000-8999'/>
         <deny from='batch' to='default' unix='{SOCKET}'/>
         {rules}
         </DSP>",
        zones.concat()
    );
    let file = "/root/identity.xml";
    cluster.node("munster")?.write(file, policy)?;
    control(cluster)?.apply(cluster, file).map(drop)
}

/// Waits until a zone gets its identity, and leaves in its home directory: `svid.pem` (the chain), `key.pem`,
/// `bundle.pem`, `token.jwt`, `crls.pem`, and `DOMAIN.pem` and `DOMAIN.jwks` for each trust domain.
fn fetch(node: &Node, zone: Zone) -> TestResult {
    let mut last = None;
    let waited = until("an identity", || {
        Ok(last.insert(zone.go(node, &["fetch", "."])?).code == Some(0))
    });
    match last {
        Some(output) => output.ok()?.says(&zone.id()).map(drop),
        None => waited,
    }
}

/// Waits until a node accepts a token. The key of a new CA reaches other nodes a little later than its own.
fn wait_accepted(node: &Node, token: &str) -> TestResult {
    until("the token to be accepted", || {
        Ok(WEB.go(node, &["validate", token, "reports"])?.code == Some(0))
    })
}

/// Tokens last an hour, so that none expires during a test on a slow machine.
fn write_smd_settings(node: &Node, certificate_lifetime: &str) -> TestResult {
    let settings = format!(
        "[identity]\ncertificate_lifetime = '{certificate_lifetime}'\ntoken_lifetime = '1h'\n"
    );
    node.write("/etc/dsi/smd.toml", settings)
}

/// Restarts the server with these settings of `[identity]`.
fn restart_server(cluster: &mut Cluster, settings: &str) -> TestResult {
    let munster = cluster.node("munster")?;
    munster.write("/etc/dsi/ssd.toml", format!("[identity]\n{settings}\n"))?;
    control(cluster)?.ssd.stop()?;
    resume_server(cluster)
}

/// Starts the server, which has been stopped, and waits for the managers.
fn resume_server(cluster: &mut Cluster) -> TestResult {
    control_mut(cluster)?.ssd = start_ssd(cluster.node("munster")?)?;
    control(cluster)?.wait_reconnected(cluster, &["munster", "colby"])
}

fn restart_manager(cluster: &mut Cluster, name: &str) -> TestResult {
    let index = usize::from(cluster.node(name)?.index) - 1;
    control(cluster)?.smd[index].1.stop()?;
    control_mut(cluster)?.smd[index].1 = start_smd(cluster.node(name)?)?;
    Ok(())
}
