//! Tests that a cluster of three servers loses no data when any [`Fault`] hits a machine at any step of applying a
//! policy, electing a leader, replacing a server or upgrading.
//!
//! Each test is one step, and successive steps get successive faults. `DSI_FAULT_TURN` selects the first step's fault,
//! so turns 0 to 7 cover every fault at every step (`make check-faults`).
//!
//! During the fault the administrator can keep working if a majority of the voters remains. Afterwards no acknowledged
//! change is lost, every server is up to date, every node enforces the newest policy, and no node has gone from a newer
//! policy to an older one. No request between nodes is lost, and denied traffic stays denied.

mod features;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::mpsc::{Receiver, channel};

use serde_json::Value;

use crate::support::deployment::{
    Control, Families, PORT, insmod, start_smd, start_ssd, without_fail_safe,
};
use crate::support::enrol::status;
use crate::support::policies::{document, kept, network, until};
use crate::support::traffic::{self, Traffic, ZONE_10};
use dsi_harness::cluster::{Cluster, NodeSpec, address6};
use dsi_harness::fault::Failure;
use dsi_harness::images::{GUEST_BIN, GUEST_FORMER_MODULE, GUEST_MODULE, GUEST_NEXT_MODULE};
use dsi_harness::node::{Node, Output, PATIENCE, Process};
use dsi_harness::pcap::Frame;
use dsi_harness::suite::{Need, Suite, TestResult};

use dsi_harness::{check, check_eq, tests};

/// The suite. The steps of a replacement go on from each other.
pub const SUITE: Suite = Suite {
    name: "failover",
    proves: "a cluster loses no data when a server fails while a policy is applied, a leader is elected or a server is replaced",
    nodes: &[
        NodeSpec::new("munster").disk(),
        NodeSpec::new("colby").disk(),
        NodeSpec::new("limerick").disk(),
    ],
    needs: &[Need::Module, Need::Servers],
    setup,
    tests: tests! {
        "apply-on-its-way-to-the-leader-ok" => |c| applied(c, turn(0)?, Leg::Request),
        "apply-on-its-way-to-the-other-servers-ok" => |c| applied(c, turn(1)?, Leg::Replication),
        "apply-on-its-way-to-the-nodes-ok" => |c| applied(c, turn(2)?, Leg::Delivery),
        "election-whose-candidate-has-no-votes-yet-ok" => |c| elected(c, turn(3)?, Successor::Stands),
        "election-whose-winner-brings-another-up-to-date-ok" => |c| elected(c, turn(4)?, Successor::Tells),
        "election-whose-winner-begins-to-serve-ok" => |c| elected(c, turn(5)?, Successor::Serves),
        "replacement-of-a-server-that-is-lost-ok" => |c| lost(c, turn(6)?),
        "replacement-when-it-is-taken-out-ok" => |c| replaced(c, turn(7)?, take_out),
        "replacement-when-another-has-joined-ok" => |c| replaced(c, turn(8)?, join),
        "replacement-while-the-leader-tells-it-everything-ok" => |c| replaced(c, turn(9)?, catch_up),
        "replacement-while-it-is-told-everything-ok" => |c| newcomer(c, turn(10)?),
    },
};

/// The same cluster, made by the programs and module of an earlier revision (`scripts/build/former-release`). Each test goes on from the one before.
pub const UPGRADE: Suite = Suite {
    name: "upgrade",
    proves: "servers, managers, modules and dsictl of two revisions work together, with either as the leader and under faults",
    needs: &[Need::Module, Need::Servers, Need::Former],
    tests: tests! {
        "earlier-release-makes-a-token-ok" => features::make_token,
        "first-server-is-upgraded-ok" => |c| server_upgraded(c, turn(0)?, "limerick"),
        "first-manager-is-upgraded-ok" => |c| manager_upgraded(c, turn(1)?, "limerick"),
        "newer-server-leads-older-ones-ok" => |c| made_to_lead(c, turn(2)?, "limerick"),
        "second-server-is-upgraded-ok" => |c| server_upgraded(c, turn(3)?, "colby"),
        "second-manager-is-upgraded-ok" => |c| manager_upgraded(c, turn(4)?, "colby"),
        "older-server-leads-newer-ones-ok" => |c| made_to_lead(c, turn(5)?, "munster"),
        "last-manager-is-upgraded-ok" => |c| manager_upgraded(c, turn(7)?, "munster"),
        "first-module-is-upgraded-ok" => |c| module_upgraded(c, "limerick"),
        "new-defaults-while-modules-are-old-refused-strict-zone-ok" => new_defaults_refused,
        "sctp-between-releases-ok" => features::sctp_between_releases,
        "second-module-is-upgraded-ok" => |c| module_upgraded(c, "colby"),
        "last-module-is-upgraded-ok" => |c| module_upgraded(c, "munster"),
        "short-form-once-all-modules-are-new-ok" => short_form_accepted,
        "last-server-is-upgraded-ok" => |c| server_upgraded(c, turn(6)?, "munster"),
        "transport-stays-direct-until-it-is-set-ok" => transport_set,
        "earlier-token-and-sign-in-once-all-servers-are-new-ok" => features::sign_in_accepted,
    },
    ..SUITE
};

/// What befalls a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// Its server and its manager are killed.
    Kill,
    /// It is switched off.
    PowerOff,
    /// What is sent to it from or to a server's port is lost.
    Deaf,
    /// Its disk is full. The server goes on as long as its store has room, and then ends; the kernel enforces what its manager
    /// cannot keep.
    DiskFull,
    /// Both [`Fault::Deaf`] and [`Fault::Mute`].
    CutOff,
    /// Its clock is a day ahead, and then a day behind.
    Clock,
    /// What it sends from or to a server's port is lost.
    Mute,
    /// Its line is [`SLOW`].
    Slow,
}

const FAULTS: [Fault; 8] = [
    Fault::Kill,
    Fault::PowerOff,
    Fault::Deaf,
    Fault::DiskFull,
    Fault::CutOff,
    Fault::Clock,
    Fault::Mute,
    Fault::Slow,
];

/// The fault that a step has in this run.
fn turn(step: usize) -> Result<Fault, Failure> {
    let turn = std::env::var("DSI_FAULT_TURN").map_or(Ok(0), |turn| turn.parse::<u8>());
    let turn = turn.map_err(|error| Failure::new(format!("DSI_FAULT_TURN: {error}")))?;
    Ok(FAULTS[(step + usize::from(turn)) % FAULTS.len()])
}

const NAMES: [&str; 3] = ["munster", "colby", "limerick"];
/// Where a node's disk is, with what its server and its manager keep.
const DISK: &str = "/var/lib/dsi";
const POLICY: &str = "/root/failover.xml";
/// Between two requests: emulated machines have servers to run besides, which are told of each refusal.
const PAUSE_MS: u32 = 500;
/// What `dsictl` says when a policy is acknowledged.
const STORED: &str = " is signed and stored";
/// What is said after each attempt to apply one.
const TRIED: &str = "attempt is over";
/// Not slower than docs/internals/replication.md allows: two servers get 64 KiB each within a second.
const SLOW: &str = "delay 100ms 30ms loss 1% rate 4mbit";
/// So many full segments of a connection pass where a policy is held up: more than a handshake has, fewer than any change.
const PASS: u32 = 4;

/// What runs on a node.
struct Running {
    /// None while it is meant to be away.
    ssd: Option<Process>,
    smd: Process,
    _answering: [Process; 2],
    /// Its programs that are of this revision by now, where it began with others.
    upgraded: Vec<&'static str>,
    /// Its module is of this revision by now, where it began with another.
    has_new_module: bool,
}

/// What the tests share.
struct Kept {
    running: BTreeMap<String, Running>,
    /// The administrator's files, which each node has.
    profile: Vec<u8>,
    /// The versions that he was told to be stored, by the names that he gave them.
    acknowledged: BTreeMap<String, u64>,
}

fn setup(cluster: &mut Cluster) -> TestResult {
    for node in cluster.nodes() {
        node.mount_disk(DISK)?;
        load_module(node, false, &[])?;
    }
    let members = [("munster", 1), ("colby", 2), ("limerick", 3)];
    let control = Control::start_direct(cluster, "munster", &members, Families::Both)?;
    let mut servers = BTreeMap::from([("munster".to_owned(), control.ssd)]);
    let munster = cluster.node("munster")?;
    for name in ["colby", "limerick"] {
        let node = cluster.node(name)?;
        add_server(munster, node, name)?;
        servers.insert(name.into(), start_ssd(node)?);
    }
    until("three servers to vote", || agree(munster, 3))?;
    // With the addresses of all servers in it.
    munster
        .sh("tar -C /etc/dsi -cf /root/admin.tar admin")?
        .ok()?;
    let profile = munster.read("/root/admin.tar")?;
    let mut running = BTreeMap::new();
    for (name, smd) in control.smd {
        let node = cluster.node(&name)?;
        equip(node, &profile)?;
        let now = Running {
            ssd: servers.remove(&name),
            smd,
            _answering: traffic::serve(node)?,
            upgraded: Vec::new(),
            has_new_module: false,
        };
        running.insert(name, now);
    }
    munster
        .run(&["dsictl", "policy", "apply", "--timeout", "170s", POLICY])?
        .ok()?;
    cluster.kept = Some(Box::new(Kept {
        running,
        profile,
        acknowledged: BTreeMap::new(),
    }));
    Ok(())
}

/// Loads the earlier revision's module if the suite has one and the node is not upgraded yet, and otherwise this revision's.
fn load_module(node: &Node, is_upgraded: bool, parameters: &[&str]) -> TestResult {
    let has_former = node.run(&["test", "-e", GUEST_FORMER_MODULE])?.ok().is_ok();
    if is_upgraded || !has_former {
        return insmod(node, parameters).map(drop);
    }
    let argv = [&["insmod", GUEST_FORMER_MODULE], parameters].concat();
    node.run(&argv)?.ok().map(drop)
}

/// Has a server join, which does not run yet.
pub(super) fn add_server(administrator: &Node, node: &Node, name: &str) -> TestResult {
    let token = administrator
        .run(&["dsictl", "server", "add", name])?
        .ok()?;
    node.write_mode("/root/server.token", token.stdout, 0o600)?;
    let address = format!("{}:{PORT}", node.ip);
    let join = ["ssd", "join", "--token-file", "/root/server.token"];
    node.run(&[&join[..], &["--address", &address]].concat())?
        .ok()?;
    without_fail_safe(node)
}

/// Gives a node what an administrator needs there. His policy is longer than the 64 KiB that servers send each other at a time.
fn equip(node: &Node, profile: &[u8]) -> TestResult {
    node.write_mode("/root/admin.tar", profile, 0o600)?;
    node.sh("mkdir -p /etc/dsi && tar -C /etc/dsi -xpf /root/admin.tar")?
        .ok()?;
    let own = network("2", "", "2", "send receive connect");
    let long: String = (10_000..22_000).map(|n| format!("{n} ")).collect();
    let long = format!("<!-- {long}-->");
    node.write(POLICY, document("enforcing", &[&own, ZONE_10, &long]))
}

fn shared(cluster: &mut Cluster) -> Result<&mut Kept, Failure> {
    let kept = cluster.kept.as_mut().and_then(|kept| kept.downcast_mut());
    kept.ok_or_else(|| Failure::new("the setup has left nothing"))
}

fn of<'a>(cluster: &'a mut Cluster, name: &str) -> Result<&'a mut Running, Failure> {
    let running = shared(cluster)?.running.get_mut(name);
    running.ok_or_else(|| Failure::new(format!("nothing runs on {name}")))
}

/// Kills the server of a node, unless it has ended.
fn kill(cluster: &mut Cluster, name: &str) -> TestResult {
    let ssd = of(cluster, name)?.ssd.take();
    ssd.map_or(Ok(()), |ssd| ssd.end_by(9).map(drop))
}

/// Starts the server of a node.
fn start(cluster: &mut Cluster, name: &str) -> TestResult {
    of(cluster, name)?.ssd = Some(start_ssd(cluster.node(name)?)?);
    Ok(())
}

/// The first node that is none of these.
fn other(than: &[&str]) -> &'static str {
    let other = NAMES.into_iter().find(|name| !than.contains(name));
    other.unwrap_or_default()
}

/// What `dsictl` says on a node; nothing if it fails, as long as nobody leads.
fn ask(node: &Node, args: &[&str]) -> Result<Value, Failure> {
    let output = node.run(&[&["dsictl", "--json"], args].concat())?;
    Ok(serde_json::from_str(&output.stdout).unwrap_or_default())
}

/// The servers, as an administrator on a node sees them.
fn servers(node: &Node) -> Result<Vec<Value>, Failure> {
    let list = ask(node, &["server", "ls"])?;
    Ok(list["servers"].as_array().cloned().unwrap_or_default())
}

/// Whether so many of them have everything; and a vote, if that is all three.
fn agree(node: &Node, count: usize) -> Result<bool, Failure> {
    let mut servers = servers(node)?;
    servers.retain(|server| server["behind"] == 0 && (count < 3 || server["votes"] == true));
    Ok(servers.len() == count)
}

/// The node whose server leads, as long as one does.
fn leader(cluster: &Cluster) -> Result<Option<String>, Failure> {
    let servers = servers(cluster.node(NAMES[0])?)?;
    let leads = servers.iter().find(|server| server["state"] == "leads");
    let address = leads.and_then(|server| server["address"].as_str());
    let mut nodes = cluster.nodes().iter();
    let node = nodes.find(|node| address == Some(&format!("{}:{PORT}", node.ip)));
    Ok(node.map(|node| node.name.clone()))
}

/// The node whose server leads, when one does.
fn next_leader(cluster: &Cluster) -> Result<String, Failure> {
    let mut leads = None;
    until("a server to lead", || {
        leads = leader(cluster)?;
        Ok(leads.is_some())
    })?;
    Ok(leads.unwrap_or_default())
}

/// The versions that a node's kernel has put in force since a mark.
fn versions(node: &Node, mark: u64) -> Vec<u64> {
    let lines = node.kernel_lines_since(mark);
    let version = |line: &String| {
        let (_, policy) = line.split_once("dsm: policy ")?;
        // The earlier revision's module says "in force".
        let split = |words| policy.split_once(words);
        let (version, _) = split(" is active").or_else(|| split(" in force"))?;
        version.parse().ok()
    };
    lines.iter().filter_map(version).collect()
}

/// The source and the destination of a frame with their ports, and how long it is.
fn segment(frame: &Frame) -> Option<([(Ipv4Addr, u16); 2], usize)> {
    let packet = frame.ipv4()?;
    let (from, to) = packet.ports()?;
    let ends = [(packet.source, from), (packet.destination, to)];
    Some((ends, packet.payload.len()))
}

/// Has the network stop long messages between such ends in their middle, until a fault strikes. Tells when it has stopped one.
fn hold(
    cluster: &Cluster,
    between: impl Fn([(Ipv4Addr, u16); 2]) -> bool + Send + 'static,
) -> Receiver<()> {
    let ((tell, held), mut passed) = (channel(), BTreeMap::new());
    cluster.switch.lose(move |frame| {
        let full = segment(frame).filter(|(ends, len)| *len > 1400 && between(*ends));
        full.is_some_and(|(ends, _)| {
            let passed = passed.entry(ends).or_insert(0);
            *passed += 1;
            *passed > PASS && tell.send(()).is_ok()
        })
    });
    held
}

/// One step, and what goes on during it.
struct Life {
    fault: Fault,
    /// Whom it strikes.
    victim: String,
    /// Where the administrator is.
    at: &'static str,
    applying: Option<Process>,
    /// What [`hold`] has given, if the step is in the middle of a message.
    held: Option<Receiver<()>>,
    traffic: Traffic,
    /// Places in the consoles, by node.
    marks: BTreeMap<String, u64>,
    /// The policy that the victim has on its disk when it begins.
    had: Option<u64>,
}

impl Life {
    /// Begins it. There is traffic to the victim, or between the others where the fault itself would lose requests.
    fn begin(cluster: &Cluster, fault: Fault, victim: &str) -> Result<Self, Failure> {
        println!("     {fault:?} on {victim}:");
        let at = other(&[victim]);
        let to = match fault {
            Fault::PowerOff | Fault::Slow => other(&[victim, at]),
            _ => victim,
        };
        let marks = cluster.nodes().iter();
        let marks = marks.map(|node| (node.name.clone(), node.kernel_mark()));
        Ok(Self {
            marks: marks.collect(),
            had: status(cluster.node(victim)?)?["policy-version"].as_u64(),
            traffic: Traffic::start(cluster, at, to, PAUSE_MS)?,
            victim: victim.to_owned(),
            applying: None,
            held: None,
            fault,
            at,
        })
    }

    /// The administrator begins to apply another policy, unless he is at it, and tries until it is stored.
    fn applies(&mut self, cluster: &Cluster) -> Result<&Process, Failure> {
        // Each attempt has a name of its own, by which it is known again, and is a change of some packets.
        let script = format!(
            "while :; do
               read n </proc/sys/kernel/random/uuid; echo \"tries $n\"
               {{ cat {POLICY}; echo '<!--'; head -c 12000 /dev/urandom | base64; echo '-->'; }} >/tmp/next.xml
               dsictl policy apply --comment $n --no-wait $accept /tmp/next.xml 2>/tmp/next.err; code=$?
               cat /tmp/next.err; accept=; ! grep -q 'add --accept-new-defaults' /tmp/next.err || accept=--accept-new-defaults
               echo '{TRIED}'; [ $code != 0 ] || exit 0
               sleep 1
             done"
        );
        let applying = match self.applying.take() {
            Some(applying) => applying,
            None => (cluster.node(self.at)?).spawn("applying", &["bash", "-c", &script])?,
        };
        Ok(self.applying.insert(applying))
    }

    /// Waits until that policy is stored.
    fn goes_on(&mut self, cluster: &mut Cluster) -> TestResult {
        let applying = self.applies(cluster)?;
        applying.join()?;
        let output = applying.output()?;
        self.applying = None;
        let (_, last) = output.rsplit_once("tries ").unwrap_or_default();
        let version = last.lines().find_map(|line| {
            let (version, _) = line.strip_prefix("policy ")?.split_once(STORED)?;
            version.parse().ok()
        });
        let (name, version) = (last.lines().next().zip(version))
            .ok_or_else(|| Failure::new(format!("no policy was stored: {last}")))?;
        shared(cluster)?.acknowledged.insert(name.into(), version);
        Ok(())
    }

    /// Has the fault strike, does what is left of the step, and mends the fault. `spare`: the others can do without the victim.
    fn suffers(
        mut self,
        cluster: &mut Cluster,
        spare: bool,
        rest: impl FnOnce(&mut Cluster) -> TestResult,
    ) -> TestResult {
        if let Some(held) = &self.held {
            check!(held.recv_timeout(PATIENCE).is_ok(), "nothing was held up");
        }
        self.strike(cluster)?;
        self.held = None;
        let lasted = rest(cluster).and_then(|()| self.lasts(cluster, spare));
        // Also after a failure: the next test has the same machines.
        let mended = self.mend(cluster);
        lasted.and(mended)?;
        if self.applying.is_some() {
            self.goes_on(cluster)?;
        }
        self.lost_nothing(cluster)
    }

    fn on_victim(&self, cluster: &Cluster, script: &str) -> TestResult {
        cluster.node(&self.victim)?.sh(script)?.ok().map(drop)
    }

    fn strike(&self, cluster: &mut Cluster) -> TestResult {
        let (name, fault) = (&self.victim, self.fault);
        match fault {
            Fault::Kill => {
                kill(cluster, name)?;
                of(cluster, name)?.smd.end_by(9)?;
            }
            Fault::PowerOff => cluster.power_off(name),
            Fault::DiskFull => {
                // At once what is free, and then what is left.
                let fill = "fallocate -l $(($(stat -fc '%a*%S' .))) full; ! cat /dev/zero > rest";
                self.on_victim(cluster, &format!("cd {DISK} && {fill}"))?;
            }
            Fault::Clock => self.on_victim(cluster, "date --set '1 day'")?,
            Fault::Slow => {
                let slow = format!("modprobe sch_netem && tc qdisc add dev eth0 root netem {SLOW}");
                self.on_victim(cluster, &slow)?;
            }
            Fault::Deaf | Fault::Mute | Fault::CutOff => {
                let ip = cluster.node(name)?.ip;
                cluster.switch.lose(move |frame| {
                    segment(frame).is_some_and(|([from, to], _)| {
                        let is_cut = fault != Fault::Mute && to.0 == ip
                            || fault != Fault::Deaf && from.0 == ip;
                        is_cut && (from.1 == PORT || to.1 == PORT)
                    })
                });
            }
        }
        Ok(())
    }

    /// What the administrator does under the fault.
    fn lasts(&mut self, cluster: &mut Cluster, spare: bool) -> TestResult {
        if !spare && !matches!(self.fault, Fault::Clock | Fault::Slow) {
            // He may be refused, and has to be told so.
            return self.applies(cluster)?.wait_line(TRIED).map(drop);
        }
        // One that is under way may have been stored before.
        if self.applying.is_some() {
            self.goes_on(cluster)?;
        }
        self.goes_on(cluster)?;
        match self.fault {
            Fault::Clock => {
                self.on_victim(cluster, "date --set '2 days ago'")?;
                self.goes_on(cluster)
            }
            Fault::DiskFull => {
                let smd = &of(cluster, &self.victim)?.smd;
                smd.wait_line("could not be stored")?;
                self.goes_on(cluster)
            }
            _ => Ok(()),
        }
    }

    fn mend(&mut self, cluster: &mut Cluster) -> TestResult {
        let name = &self.victim;
        cluster.switch.lose_none();
        match self.fault {
            Fault::Kill => {
                of(cluster, name)?.smd = start_smd(cluster.node(name)?)?;
                start(cluster, name)
            }
            Fault::PowerOff => self.power_on(cluster),
            Fault::DiskFull => {
                self.on_victim(cluster, &format!("rm {DISK}/full {DISK}/rest"))?;
                // It has ended, is about to, or has found room until now.
                kill(cluster, name)?;
                start(cluster, name)
            }
            Fault::Clock => self.on_victim(cluster, "date --set '1 day'"),
            Fault::Slow => self.on_victim(cluster, "tc qdisc del dev eth0 root"),
            Fault::Deaf | Fault::Mute | Fault::CutOff => Ok(()),
        }
    }

    fn power_on(&mut self, cluster: &mut Cluster) -> TestResult {
        let name = &self.victim;
        self.only_rose(cluster.node(name)?)?;
        cluster.power_on(name)?;
        let upgraded = of(cluster, name)?.upgraded.clone();
        let has_new_module = of(cluster, name)?.has_new_module;
        let node = cluster.node(name)?;
        node.mount_disk(DISK)?;
        link(node, &upgraded)?;
        let started = node.kernel_mark();
        // What its kernel had in the moment of the power cut may not have been on its disk yet.
        self.marks.insert(name.clone(), started);
        load_module(node, has_new_module, &["enrolled=1"])?;
        let (smd, ssd) = (start_smd(node)?, Some(start_ssd(node)?));
        // Until then nobody may do anything there.
        until(&format!("{name} to activate a policy"), || {
            Ok(!versions(node, started).is_empty())
        })?;
        let (had, first) = (self.had, versions(node, started).first().copied());
        equip(node, &kept::<Kept>(cluster)?.profile)?;
        *of(cluster, name)? = Running {
            ssd,
            smd,
            _answering: traffic::serve(node)?,
            upgraded,
            has_new_module,
        };
        check!(
            first >= had,
            "{name} had {had:?}, and begins with {first:?}"
        );
        Ok(())
    }

    fn only_rose(&self, node: &Node) -> TestResult {
        let (name, versions) = (&node.name, versions(node, self.marks[&node.name]));
        check!(
            versions.is_sorted(),
            "policies of {name}, one after the other: {versions:?}"
        );
        Ok(())
    }

    /// Looks what has become of everything.
    fn lost_nothing(self, cluster: &Cluster) -> TestResult {
        let (at, kept) = (cluster.node(self.at)?, kept::<Kept>(cluster)?);
        let count = kept.running.values().flat_map(|it| &it.ssd).count();
        until("all servers to have everything", || agree(at, count))?;

        // What he was told, in this step or any before, is there as he gave it.
        let mut history = Value::Null;
        until("the history", || {
            history = ask(at, &["policy", "history"])?;
            Ok(history["policies"].is_array())
        })?;
        let policies = history["policies"].as_array().into_iter().flatten();
        let stored: BTreeMap<&str, u64> = policies
            .clone()
            .filter_map(|policy| Some((policy["comment"].as_str()?, policy["version"].as_u64()?)))
            .collect();
        for (name, version) in &kept.acknowledged {
            let stored = stored.get(name.as_str());
            check_eq!(stored, Some(version), "version of {name}");
        }
        let versions = policies.filter_map(|policy| policy["version"].as_u64());
        let newest = versions.max().unwrap_or_default();
        // A manager tells of a policy when it is on its disk.
        until(&format!("all managers to tell of policy {newest}"), || {
            let list = ask(at, &["node", "list"])?;
            let nodes = list["nodes"].as_array().into_iter().flatten();
            let has = |node: &&Value| node["connected"] == true && node["policy_version"] == newest;
            Ok(nodes.filter(has).count() == NAMES.len())
        })?;
        for node in cluster.nodes() {
            let (name, status) = (&node.name, status(node)?);
            check_eq!(status["policy-version"], newest, "policy of {name}");
            check_eq!(status["mode"], "enforcing", "mode of {name}");
            self.only_rose(node)?;
        }
        self.traffic.lost_nothing(cluster)
    }
}

/// Where a policy is when the fault strikes the server that leads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leg {
    /// That one has a part of it.
    Request,
    /// It has it, and no other server.
    Replication,
    /// It is acknowledged, and a node has only a part of it.
    Delivery,
}

fn applied(cluster: &mut Cluster, fault: Fault, leg: Leg) -> TestResult {
    let mut life = Life::begin(cluster, fault, &next_leader(cluster)?)?;
    let (at, leader) = (cluster.node(life.at)?.ip, cluster.node(&life.victim)?.ip);
    life.held = Some(hold(cluster, move |[from, to]| match leg {
        Leg::Request => from.0 == at && to.1 == PORT,
        Leg::Replication => to.0 != leader && to.1 == PORT,
        Leg::Delivery => from.1 == PORT && to.0 != at,
    }));
    life.applies(cluster)?;
    if leg == Leg::Delivery {
        life.goes_on(cluster)?;
    }
    life.suffers(cluster, true, |_| Ok(()))
}

/// How far the successor of a leader that was killed has come when the fault strikes it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Successor {
    /// There is nobody to vote for it.
    Stands,
    /// It is elected, and can decide nothing until its voter has what it lacks.
    Tells,
    /// It has answered the administrator.
    Serves,
}

/// Kills the server that leads so that only the victim can follow it, once the third is started: that is away before, and nobody
/// is elected who lacks something.
fn depose(cluster: &mut Cluster, life: &mut Life, leader: &str) -> Result<&'static str, Failure> {
    let third = other(&[leader, &life.victim]);
    kill(cluster, third)?;
    life.goes_on(cluster)?;
    kill(cluster, leader)?;
    Ok(third)
}

fn elected(cluster: &mut Cluster, fault: Fault, successor: Successor) -> TestResult {
    let leader = next_leader(cluster)?;
    let mut life = Life::begin(cluster, fault, other(&[&leader]))?;
    let third = depose(cluster, &mut life, &leader)?;
    match successor {
        Successor::Stands => {}
        Successor::Tells => catch_up(cluster, &mut life, third)?,
        Successor::Serves => {
            start(cluster, third)?;
            check_eq!(next_leader(cluster)?, life.victim, "the server that leads");
        }
    }
    life.suffers(cluster, true, |cluster| {
        if successor == Successor::Stands {
            start(cluster, third)?;
        }
        start(cluster, &leader)
    })
}

/// A server loses its store.
fn lose(cluster: &mut Cluster, name: &str) -> TestResult {
    kill(cluster, name)?;
    let node = cluster.node(name)?;
    node.sh(&format!("truncate -s 5000 {DISK}/server/store.redb; ssd"))?
        .exits_with(1)?
        .says("dsictl server remove")?;
    node.sh(&format!("rm -r {DISK}/server"))?.ok().map(drop)
}

fn take_out(cluster: &mut Cluster, life: &mut Life, name: &str) -> TestResult {
    let at = cluster.node(life.at)?;
    let address = format!("{}:{PORT}", cluster.node(name)?.ip);
    let mut lost = None;
    until("the lost server to be listed", || {
        lost = servers(at)?.into_iter().find(|it| it["address"] == address);
        Ok(lost.is_some())
    })?;
    let remove = format!("dsictl server remove {}", lost.unwrap_or_default()["name"]);
    at.sh(&remove)?.ok().map(drop)
}

fn join(cluster: &mut Cluster, life: &mut Life, name: &str) -> TestResult {
    let new = format!("new-{}", shared(cluster)?.acknowledged.len());
    add_server(cluster.node(life.at)?, cluster.node(name)?, &new)
}

/// Starts a server that lacks something, and holds up what it is told.
fn catch_up(cluster: &mut Cluster, life: &mut Life, name: &str) -> TestResult {
    let server = (cluster.node(name)?.ip, PORT);
    life.held = Some(hold(cluster, move |[_, to]| to == server));
    start(cluster, name)
}

/// The server that leads is lost, and the fault strikes one of the two that are left.
fn lost(cluster: &mut Cluster, fault: Fault) -> TestResult {
    let leader = next_leader(cluster)?;
    let life = Life::begin(cluster, fault, other(&[&leader]))?;
    lose(cluster, &leader)?;
    life.suffers(cluster, false, |_| Ok(()))
}

/// A step in replacing the lost one, and the fault strikes the one that leads: of two it has the only vote.
fn replaced(
    cluster: &mut Cluster,
    fault: Fault,
    step: fn(&mut Cluster, &mut Life, &str) -> TestResult,
) -> TestResult {
    let mut running = kept::<Kept>(cluster)?.running.iter();
    let lost = running.find_map(|(name, it)| it.ssd.is_none().then(|| name.clone()));
    let lost = lost.ok_or_else(|| Failure::new("no server was lost in a step before"))?;
    let mut life = Life::begin(cluster, fault, &next_leader(cluster)?)?;
    step(cluster, &mut life, &lost)?;
    life.suffers(cluster, false, |_| Ok(()))
}

/// Another replacement, and the fault strikes the new server.
fn newcomer(cluster: &mut Cluster, fault: Fault) -> TestResult {
    let name = other(&[&next_leader(cluster)?]);
    let mut life = Life::begin(cluster, fault, name)?;
    lose(cluster, name)?;
    for step in [take_out, join, catch_up] {
        step(cluster, &mut life, name)?;
    }
    life.suffers(cluster, true, |_| Ok(()))
}

/// Has these programs of this revision be found instead of the former ones.
pub(super) fn link(node: &Node, programs: &[&str]) -> TestResult {
    for program in programs {
        let found = || node.sh(&format!("readlink -f $(type -p {program})"));
        found()?.ok()?.says_not(GUEST_BIN)?;
        node.sh(&format!("ln -sf {GUEST_BIN}/{program} /usr/sbin"))?
            .ok()?;
        found()?.ok()?.says(GUEST_BIN)?;
    }
    Ok(())
}

fn upgrade(cluster: &mut Cluster, name: &str, programs: &[&'static str]) -> TestResult {
    of(cluster, name)?.upgraded.extend(programs);
    link(cluster.node(name)?, programs)
}

/// While it is stopped the fault strikes another one, the leader if that is another. So the new program is needed at once.
fn server_upgraded(cluster: &mut Cluster, fault: Fault, name: &str) -> TestResult {
    let leader = Some(next_leader(cluster)?).filter(|leader| leader != name);
    let victim = leader.as_deref().unwrap_or(other(&[name]));
    let life = Life::begin(cluster, fault, victim)?;
    kill(cluster, name)?;
    upgrade(cluster, name, &["ssd"])?;
    life.suffers(cluster, true, |cluster| start(cluster, name))
}

/// The fault strikes its machine when the new program has just been started.
fn manager_upgraded(cluster: &mut Cluster, fault: Fault, name: &str) -> TestResult {
    let life = Life::begin(cluster, fault, name)?;
    of(cluster, name)?.smd.end_by(9)?;
    upgrade(cluster, name, &["smd", "dsictl"])?;
    of(cluster, name)?.smd = start_smd(cluster.node(name)?)?;
    life.suffers(cluster, true, |_| Ok(()))
}

/// Replaces the last release's running module with this revision's.
pub(super) fn replace_module(node: &Node) -> TestResult {
    let script = format!(
        "insmod {GUEST_NEXT_MODULE} && rmmod dsm && insmod {GUEST_MODULE} && rmmod dsm_next"
    );
    node.sh(&script)?.ok().map(drop)
}

/// The module is replaced under traffic.
fn module_upgraded(cluster: &mut Cluster, name: &str) -> TestResult {
    of(cluster, name)?.has_new_module = true;
    // With this fault, which never strikes, the traffic goes to the node itself.
    let life = Life::begin(cluster, Fault::Kill, name)?;
    replace_module(cluster.node(name)?)?;
    until("the server to learn of the new module", || {
        let listed = ask(cluster.node(life.at)?, &["node", "list"])?;
        let mut nodes = listed["nodes"].as_array().into_iter().flatten();
        Ok(nodes.any(|it| it["name"] == name && it["image_format"].as_u64() >= Some(12)))
    })?;
    life.lost_nothing(cluster)
}

/// Begins a step in which an upgraded server leads and all managers are connected to it.
fn led_by_limerick(cluster: &mut Cluster) -> Result<Life, Failure> {
    let life = leads(cluster, Fault::Kill, "limerick")?;
    let at = cluster.node(life.at)?;
    until("all managers to connect", || {
        Ok(ask(at, &["status"])?["connected"] == NAMES.len())
    })?;
    Ok(life)
}

/// Applies the usual policy with a zone more, which selects the processes of one user and has these attributes.
fn apply_short_form(node: &Node, attributes: &str) -> Result<Output, Failure> {
    let zone = format!(
        r#"<zone name="jobs" ScID="30" {attributes}><workload user="4711"/></zone><rules>"#
    );
    let apply = format!(
        "sed 's|<rules>|{zone}|' {POLICY} | dsictl policy apply --timeout 170s --comment short-form -"
    );
    Ok(node.sh(&apply)?)
}

/// A half-upgraded cluster takes any policy that the last release takes, with that release's defaults.
fn new_defaults_refused(cluster: &mut Cluster) -> TestResult {
    let life = led_by_limerick(cluster)?;
    let node = cluster.node(life.at)?;
    apply_short_form(node, r#"files="strict""#)?
        .ok()?
        .says("is active on 3 of 3")?;
    let restore = format!("dsictl policy apply --timeout 170s {POLICY}");
    node.sh(&format!("{restore} --accept-new-defaults"))?
        .exits_with(1)?
        .says("all servers")?;
    node.sh(&restore)?.ok()?;
    life.lost_nothing(cluster)
}

/// One server is still of the earlier revision, and replicates the policy. Of two processes that are older than the policy, the
/// idle one is moved and the connected one is named.
fn short_form_accepted(cluster: &mut Cluster) -> TestResult {
    let life = led_by_limerick(cluster)?;
    let node = cluster.node("colby")?;
    let job = |name, first: &str| {
        let script = format!("{first}; echo \"pid $$\"; exec sleep 3600");
        let job = node.spawn(name, &["setpriv", "--reuid=4711", "bash", "-c", &script])?;
        let pid = job.wait_line("pid ")?.replace("pid ", "");
        Ok::<_, Failure>((job, pid.trim().to_owned()))
    };
    let (_idle, idle) = job("idle", "true")?;
    let connect = format!("exec 3<>/dev/tcp/127.0.0.1/{}", traffic::TCP);
    let (_busy, busy) = job("busy", &connect)?;
    apply_short_form(node, r#"files="confined""#)?
        .exits_with(6)?
        .says("is active on 3 of 3")?
        .says(&format!(
            "colby: UNCONFINED: sleep[{busy}] runs in default instead of jobs: it has established TCP connections"
        ))?
        .says_not(&format!("[{idle}]"))?;
    let listed = ask(node, &["ps"])?;
    let mut processes = listed["processes"].as_array().into_iter().flatten();
    check!(
        processes.any(|it| it["pid"].as_u64() == idle.parse().ok() && it["scid"] == 30),
        "{idle} is not in its zone: {listed}"
    );
    life.lost_nothing(cluster)
}

/// Traffic moves into the tunnel without a loss.
fn transport_set(cluster: &mut Cluster) -> TestResult {
    let mut life = led_by_limerick(cluster)?;
    let node = cluster.node(life.at)?;
    check_eq!(
        ask(node, &["net", "show"])?["transport"],
        "direct",
        "transport"
    );
    for node in cluster.nodes() {
        node.sh("ip link show dsi0")?.exits_with(1)?;
    }
    let set = ["dsictl", "net", "set", "--transport", "wireguard"];
    // It is refused until each manager has reported to the new leader.
    node.poll(&set, "3 of 3 connected nodes have applied")?;
    for node in cluster.nodes() {
        for peer in cluster.nodes().iter().filter(|peer| peer.name != node.name) {
            for address in [peer.ip.to_string(), address6(peer.index).to_string()] {
                node.poll(&["ip", "route", "get", &address], "dev dsi0")?;
            }
        }
    }
    life.traffic.is_tunnelled = true;
    life.lost_nothing(cluster)
}

/// Begins a step in which this node's server leads and has stored a policy.
fn leads(cluster: &mut Cluster, fault: Fault, name: &str) -> Result<Life, Failure> {
    let mut life = Life::begin(cluster, fault, name)?;
    let leader = next_leader(cluster)?;
    if leader != name {
        let third = depose(cluster, &mut life, &leader)?;
        start(cluster, third)?;
        check_eq!(next_leader(cluster)?, name, "the server that leads");
        start(cluster, &leader)?;
    }
    life.goes_on(cluster)?;
    Ok(life)
}

/// The fault strikes it when it has stored a policy and changed the keys.
fn made_to_lead(cluster: &mut Cluster, fault: Fault, name: &str) -> TestResult {
    let life = leads(cluster, fault, name)?;
    life.on_victim(cluster, "dsictl key rotate --timeout 170s")?;
    life.suffers(cluster, true, |_| Ok(()))
}
