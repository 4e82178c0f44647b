//! One policy, `app` may reach `db` at one port and `other` may not, and a check that a route gives both verdicts over
//! UDP and TCP, IPv4 and IPv6. No servers run.

use crate::support::traffic::{ALLOWED_MS, serve_all, unanswered, words};
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output, Process};
use dsi_harness::suite::TestResult;
use dsi_harness::{check, check_eq};

use crate::support::enrol::{enrol, load};
use crate::support::policies::{Counters, Denial, Regime, kept};

/// The nodes. The database runs on the second.
pub const NODES: [&str; 2] = ["munster", "colby"];
/// The zone that may reach the database.
pub const APP: u32 = 10;
/// The database's zone.
pub const DB: u32 = 20;
/// A zone that may not reach it.
pub const OTHER: u32 = 30;
/// The only port that the policy allows.
pub const PORT: u16 = 5432;
/// The port of IPVS services.
pub const IPVS_PORT: u16 = 8080;
/// The protocols of every check.
pub const PROTOCOLS: [&str; 2] = ["udp", "tcp"];
/// The rule that allows it.
pub const RULE: &str = r#"<allow from="app" to="db" tcp="5432" udp="5432"/>"#;

/// The exit codes of a UDP and a TCP client whose own node drops its first packet: denied, and refused.
pub const FAILS_AT_ONCE: [i32; 2] = [12, 10];

/// An address of each family.
pub type Addresses<'a> = [&'a str; 2];
/// The addresses of the database's node.
pub const COLBY: Addresses<'static> = ["10.77.0.2", "fd77::2"];

/// Loads the modules, enrols the nodes, and installs the policy with [`RULE`].
pub fn setup(cluster: &mut Cluster) -> TestResult {
    for name in NODES {
        let node = cluster.node(name)?;
        load(node, &[])?;
        node.sh(&format!(
            "for zone in {APP} {DB} {OTHER}; do
               install -D -t /srv/$zone /opt/dsi/bin/dsi-traffic /opt/dsi/bin/dsi-sock-probe /usr/bin/env &&
               setfattr -n security.dsi -v $zone /srv/$zone/* || exit
             done"
        ))?
        .ok()?;
    }
    enrol(cluster, &NODES, 1)?;
    cluster.kept = Some(Box::new(Regime::establish(cluster, &NODES)?));
    enforce(cluster, "", RULE)
}

/// The policy with these attributes and short-form rules.
pub fn policy(attributes: &str, rules: &str) -> String {
    let transitions = [APP, DB, OTHER].map(|zone| {
        format!(
            "<transition><parent_ScID>default</parent_ScID><binary_ScID>{zone}</binary_ScID>\
             <new_ScID>{zone}</new_ScID></transition>"
        )
    });
    format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" unload="permit" {attributes}>
<zone name="app" ScID="{APP}"/><zone name="db" ScID="{DB}"/><zone name="other" ScID="{OTHER}"/>
<allow from="default" to="default outside"/>{rules}<rules>{}</rules></DSP>"#,
        transitions.concat()
    )
}

/// Installs a document on both nodes.
pub fn install(cluster: &Cluster, document: &str) -> TestResult {
    let regime: &Regime = kept(cluster)?;
    (NODES.iter()).try_for_each(|name| regime.enforce(cluster.node(name)?, document))
}

/// Installs [`policy`] on both nodes.
pub fn enforce(cluster: &Cluster, attributes: &str, rules: &str) -> TestResult {
    install(cluster, &policy(attributes, rules))
}

/// Where a program runs.
#[derive(Clone, Copy)]
pub struct Place<'a> {
    /// The node's name.
    pub node: &'a str,
    /// A command that precedes the program, such as `ip netns exec NAME`.
    pub prefix: &'a str,
}

impl<'a> Place<'a> {
    /// On a node itself.
    pub const fn host(node: &'a str) -> Self {
        Self { node, prefix: "" }
    }
}

/// Echo servers of the database's zone, which stop when this is dropped.
pub struct Servers(Process);

impl Servers {
    /// Starts one for each protocol, on [`PORT`] of all addresses.
    pub fn start(cluster: &Cluster, place: Place<'_>) -> Result<Self, Failure> {
        let program = format!("{} /srv/{DB}/dsi-traffic", place.prefix);
        let servers = PROTOCOLS.map(|protocol| (protocol, format!("[::]:{PORT}")));
        serve_all(cluster.node(place.node)?, "servers", &program, &servers).map(Self)
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        // One that stays makes the next test fail to bind its port.
        let _ = self.0.stop();
    }
}

/// An address with a port.
pub fn at(address: &str, port: u16) -> String {
    if address.contains(':') {
        format!("[{address}]:{port}")
    } else {
        format!("{address}:{port}")
    }
}

/// How a client reaches a server.
#[derive(Clone, Copy)]
pub struct Route<'a> {
    /// Where the client runs.
    pub from: Place<'a>,
    /// The addresses that it uses.
    pub to: Addresses<'a>,
    /// The port that it uses.
    pub port: u16,
}

impl Route<'_> {
    /// Runs a client of a zone for each protocol and family, and returns their output after checking the exit codes.
    pub fn clients(
        &self,
        cluster: &Cluster,
        zone: u32,
        options: &str,
        codes: [i32; 2],
    ) -> Result<Output, Failure> {
        let commands = PROTOCOLS.iter().zip(codes).flat_map(|(protocol, code)| {
            self.to.map(|address| {
                let (prefix, to) = (self.from.prefix, at(address, self.port));
                format!(
                    "echo {protocol} {to}; {prefix} /srv/{zone}/dsi-traffic {protocol}-client --to {to} --timeout-ms {ALLOWED_MS} {options}; test $? = {code}"
                )
            })
        });
        let script = commands.map(|command| format!("{{ {command}; }}"));
        let node = cluster.node(self.from.node)?;
        node.sh(&script.collect::<Vec<_>>().join(" && "))?.ok()
    }

    /// The command that runs a client of a zone for each of these protocols and each family, in one process.
    pub fn command(&self, zone: u32, protocols: &[&str], options: &str) -> String {
        let clients = protocols.iter().flat_map(|protocol| {
            self.to.map(|address| {
                let to = at(address, self.port);
                format!("{protocol}-client --to {to} --timeout-ms {ALLOWED_MS} {options}")
            })
        });
        let clients = clients.collect::<Vec<_>>().join(" --and ");
        format!("{} /srv/{zone}/dsi-traffic {clients}", self.from.prefix)
    }

    /// Checks that a zone gets its answers, and that neither node denies anything. The messages exceed the MTU.
    pub fn allows(&self, cluster: &Cluster, zone: u32) -> TestResult {
        // IPVS does not fragment, with or without labels.
        let size = if self.port == IPVS_PORT { 1400 } else { 4000 };
        let command = self.command(
            zone,
            &PROTOCOLS,
            &format!("--count 3 --size {size} --wait-close"),
        );
        let counters = |name| Counters::of(cluster.node(name)?);
        let before = [counters(NODES[0])?, counters(NODES[1])?];
        cluster.node(self.from.node)?.run(&words(&command))?.ok()?;
        for (name, before) in NODES.into_iter().zip(before) {
            let refusals = counters(name)?.refusals(&before)?;
            check!(refusals.is_empty(), "{name} denied {refusals:?}");
        }
        Ok(())
    }

    /// Checks that a zone gets no answer, and that `node` logs each denial with this start and reason.
    pub fn denies(
        &self,
        cluster: &Cluster,
        zone: u32,
        node: &Node,
        head: &str,
        reason: &str,
    ) -> Result<Vec<Denial>, Failure> {
        let (client, server) = (cluster.node(self.from.node)?, cluster.node(NODES[1])?);
        let (mark, command) = (
            node.kernel_mark(),
            self.command(zone, &PROTOCOLS, "--forbidden"),
        );
        unanswered(client, &words(&command), server, || {
            denials(node, mark, head, reason)
        })
    }

    /// Checks that `app` reaches the database, and that its node denies `other` at the database's own port.
    pub fn gives_both_verdicts(&self, cluster: &Cluster) -> TestResult {
        self.allows(cluster, APP)?;
        let sender = cluster.node(self.from.node)?.index;
        let head = format!("denied sscid={OTHER} ssnid={sender} tscid={DB} tsnid=2");
        for denial in self.denies(
            cluster,
            OTHER,
            cluster.node("colby")?,
            &head,
            "no-permission",
        )? {
            let port = denial
                .ends()?
                .1
                .rsplit(':')
                .next()
                .and_then(|port| port.parse().ok());
            check_eq!(port, Some(PORT), "port of {denial:?}");
        }
        Ok(())
    }
}

/// Waits for a denial of each protocol and family.
pub fn denials(node: &Node, mark: u64, head: &str, reason: &str) -> Result<Vec<Denial>, Failure> {
    let mut denials = Vec::new();
    for protocol in PROTOCOLS {
        // Every IPv4 address of the tests starts with this digit.
        for family in ["1", "["] {
            let denial = Denial::wait(node, mark, &format!("{head} {protocol} {family}"))?;
            denial.says("reason", reason)?;
            denials.push(denial);
        }
    }
    Ok(denials)
}
