//! Proves that a cluster of three servers goes on whatever becomes of the one that leads: its process is killed, its disk is full,
//! its clock jumps, the network carries nothing to it, nothing from it or neither, its machine is switched off, its line is slow;
//! and while a server is replaced, or all are upgraded.
//!
//! All the while an administrator applies one policy after the other, and nodes talk. After each fault has begun he gets on. When
//! it is over nothing that he was told is lost, every server has everything, every node enforces the newest policy, and none had
//! an older one after a newer one. No request was lost, and what is denied stayed denied.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::cluster::{Cluster, NodeSpec};
use crate::control::{Control, Families, PORT, insmod, start_smd, start_ssd, without_fail_safe};
use crate::enrol::status;
use crate::fault::Failure;
use crate::images::GUEST_BIN;
use crate::node::{Node, Process};
use crate::pcap::Frame;
use crate::regime::{document, kept, network, until};
use crate::suite::{Need, Suite, TestResult};
use crate::traffic::{self, Traffic, ZONE_10};
use crate::{check, check_eq, tests};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "failover",
    proves: "a cluster goes on whatever becomes of the server that leads, and forgets nothing",
    nodes: &[
        NodeSpec::new("munster").disk(),
        NodeSpec::new("colby").disk(),
        NodeSpec::new("limerick").disk(),
    ],
    needs: &[Need::Module, Need::Servers],
    setup,
    tests: tests! {
        "server-that-leads-is-killed-ok" => killed,
        "disk-of-the-server-that-leads-is-full-ok" => full,
        "clock-of-the-server-that-leads-jumps-by-a-day-ok" => jumps,
        "server-that-leads-hears-nobody-ok" => |c| parted(c, Cut { to: true, from: false }),
        "server-that-leads-is-heard-by-nobody-ok" => |c| parted(c, Cut { to: false, from: true }),
        "server-that-leads-is-cut-off-ok" => |c| parted(c, Cut { to: true, from: true }),
        "machine-of-the-server-that-leads-is-switched-off-ok" => switched_off,
        "line-of-the-server-that-leads-is-slow-ok" => slow,
        "server-is-replaced-and-another-killed-at-each-step-ok" => replaced,
    },
};

/// The same cluster, made by the programs of an earlier revision (`scripts/former-release`). Each test goes on from the one before.
pub const UPGRADE: Suite = Suite {
    name: "upgrade",
    proves: "servers, managers and dsictl of two revisions work together, whichever leads",
    needs: &[Need::Module, Need::Servers, Need::Former],
    tests: tests! {
        "first-machine-is-upgraded-ok" => |c| upgraded(c, "limerick"),
        "newer-server-leads-older-ones-ok" => |c| made_to_lead(c, "limerick"),
        "second-machine-is-upgraded-ok" => |c| upgraded(c, "colby"),
        "older-server-leads-newer-ones-ok" => |c| made_to_lead(c, "munster"),
        "last-machine-is-upgraded-ok" => |c| upgraded(c, "munster"),
    },
    ..SUITE
};

const NAMES: [&str; 3] = ["munster", "colby", "limerick"];
/// Where a node's disk is, with what its server and its manager keep.
const DISK: &str = "/var/lib/dsi";
const POLICY: &str = "/root/failover.xml";
/// Between two requests: emulated machines have servers to run besides, which are told of each refusal.
const PAUSE_MS: u32 = 500;
/// Policies are applied until this is there.
const STOP: &str = "/tmp/stop-applying";
/// What a server says when it begins to lead.
const LEADS: &str = "this server leads";
/// What `dsictl` says when a policy is acknowledged.
const STORED: &str = " is signed and stored";

/// What runs on a node.
struct Running {
    ssd: Process,
    smd: Process,
    _answering: [Process; 2],
}

/// What the tests share.
struct Kept {
    running: BTreeMap<String, Running>,
    /// The administrator's files, which each node has.
    profile: Vec<u8>,
}

fn setup(cluster: &mut Cluster) -> TestResult {
    for node in cluster.nodes() {
        node.mount_disk(DISK)?;
        insmod(node, &[])?;
    }
    let members = [("munster", 1), ("colby", 2), ("limerick", 3)];
    let control = Control::start(cluster, "munster", &members, Families::Both)?;
    let mut servers = BTreeMap::from([("munster".to_owned(), control.ssd)]);
    let munster = cluster.node("munster")?;
    for name in ["colby", "limerick"] {
        let node = cluster.node(name)?;
        add_server(munster, node, name)?;
        servers.insert(name.into(), start_ssd(node)?);
    }
    until("three servers to vote", || Ok(votes(munster)? == 3))?;
    // With the addresses of all servers in it.
    munster
        .sh("tar -C /etc/dsi -cf /root/admin.tar admin")?
        .ok()?;
    let profile = munster.read("/root/admin.tar")?;
    let mut running = BTreeMap::new();
    for (name, smd) in control.smd {
        let node = cluster.node(&name)?;
        equip(node, &profile)?;
        let ssd = servers.remove(&name);
        let ssd = ssd.ok_or_else(|| Failure::new(format!("{name} has no server")))?;
        let _answering = traffic::serve(node)?;
        running.insert(
            name,
            Running {
                ssd,
                smd,
                _answering,
            },
        );
    }
    munster
        .run(&["dsictl", "policy", "apply", "--timeout", "170s", POLICY])?
        .ok()?;
    cluster.kept = Some(Box::new(Kept { running, profile }));
    Ok(())
}

/// Has a server join, which does not run yet.
fn add_server(administrator: &Node, node: &Node, name: &str) -> TestResult {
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

/// Gives a node what an administrator needs there.
fn equip(node: &Node, profile: &[u8]) -> TestResult {
    node.write_mode("/root/admin.tar", profile, 0o600)?;
    node.sh("mkdir -p /etc/dsi && tar -C /etc/dsi -xpf /root/admin.tar")?
        .ok()?;
    let own = network("2", "", "2", "send receive connect");
    node.write(POLICY, document("enforcing", &[&own, ZONE_10]))
}

fn of<'a>(cluster: &'a Cluster, name: &str) -> Result<&'a Running, Failure> {
    let running = kept::<Kept>(cluster)?.running.get(name);
    running.ok_or_else(|| Failure::new(format!("nothing runs on {name}")))
}

/// Notes what runs on a node now.
fn runs(cluster: &mut Cluster, name: &str, change: impl FnOnce(&mut Running)) {
    let kept = cluster.kept.as_mut();
    let kept: Option<&mut Kept> = kept.and_then(|kept| kept.downcast_mut());
    if let Some(running) = kept.and_then(|kept| kept.running.get_mut(name)) {
        change(running);
    }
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

/// How many of them have everything, and a vote.
fn votes(node: &Node) -> Result<usize, Failure> {
    let mut servers = servers(node)?;
    servers.retain(|server| server["votes"] == true && server["behind"] == 0);
    Ok(servers.len())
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

/// What goes on while something is broken.
struct Life {
    /// The node whose server leads when it begins.
    leader: String,
    /// Where the administrator is.
    at: String,
    /// How often each of the other servers has begun to lead before.
    led: BTreeMap<String, usize>,
    applying: Process,
    traffic: Traffic,
    /// Places in the consoles, by node.
    marks: BTreeMap<String, u64>,
}

impl Life {
    /// Begins it. There is traffic to the node whose server leads, or only between the others.
    fn begin(cluster: &Cluster, with_leader: bool) -> Result<Self, Failure> {
        let leader = next_leader(cluster)?;
        let others = NAMES.iter().filter(|name| **name != leader);
        let others: Vec<String> = others.map(|name| (*name).to_owned()).collect();
        let times_led = |name: &String| Ok((name.clone(), times_led(cluster, name)?));
        let led = others
            .iter()
            .map(times_led)
            .collect::<Result<_, Failure>>()?;
        let [at, other] = others.try_into().unwrap_or_default();
        let to = if with_leader { &leader } else { &other };
        let marks = cluster.nodes().iter();
        let marks = marks.map(|node| (node.name.clone(), node.kernel_mark()));
        let node = cluster.node(&at)?;
        node.remove(STOP)?;
        // Each has a name of its own, by which it is known again.
        let script = format!(
            "while [ ! -e {STOP} ]; do
               n=$(cat /proc/sys/kernel/random/uuid); echo \"tries $n\"
               dsictl policy apply --comment $n --no-wait {POLICY}
               sleep 1
             done"
        );
        let life = Self {
            marks: marks.collect(),
            traffic: Traffic::start(cluster, &at, to, PAUSE_MS)?,
            applying: node.spawn("applying", &["bash", "-c", &script])?,
            leader,
            at,
            led,
        };
        life.goes_on()?;
        Ok(life)
    }

    /// Waits until another policy is stored.
    fn goes_on(&self) -> TestResult {
        let so_far = self.acknowledged()?.len();
        while self.acknowledged()?.len() <= so_far {
            self.applying.wait_line(STORED)?;
        }
        Ok(())
    }

    /// The versions that the administrator was told to be stored, by the names that he gave them.
    fn acknowledged(&self) -> Result<BTreeMap<String, u64>, Failure> {
        let (mut all, mut name) = (BTreeMap::new(), "");
        let output = self.applying.output()?;
        for line in output.lines() {
            let stored = line.strip_prefix("policy ").and_then(|line| {
                let (version, _) = line.split_once(STORED)?;
                version.parse().ok()
            });
            match (line.strip_prefix("tries "), stored) {
                (Some(tries), _) => name = tries,
                (_, Some(version)) => drop(all.insert(name.to_owned(), version)),
                _ => {}
            }
        }
        Ok(all)
    }

    /// Waits until another server leads, and a policy is stored there.
    fn another_leads(&self, cluster: &Cluster) -> TestResult {
        until("another server to lead", || {
            for (name, before) in &self.led {
                if times_led(cluster, name)? > *before {
                    return Ok(true);
                }
            }
            Ok(false)
        })?;
        self.goes_on()
    }

    /// Ends it when all is mended, and looks what has become of everything.
    fn lost_nothing(self, cluster: &Cluster) -> TestResult {
        let at = cluster.node(&self.at)?;
        at.write(STOP, "")?;
        self.applying.join()?;
        until("all servers to have everything", || Ok(votes(at)? == 3))?;

        // What he was told is there, as he gave it.
        let history = ask(at, &["policy", "history"])?;
        let policies = history["policies"].as_array().into_iter().flatten();
        let stored: BTreeMap<&str, u64> = policies
            .filter_map(|policy| Some((policy["comment"].as_str()?, policy["version"].as_u64()?)))
            .collect();
        for (name, version) in self.acknowledged()? {
            let stored = stored.get(name.as_str());
            check_eq!(stored, Some(&version), "version of {name}");
        }
        let newest = stored.values().copied().max().unwrap_or_default();
        for node in cluster.nodes() {
            let name = &node.name;
            until(&format!("{name} to enforce policy {newest}"), || {
                Ok(status(node)?["policy-version"] == newest)
            })?;
            check_eq!(status(node)?["mode"], "enforcing", "mode of {name}");
            let versions = versions(node, self.marks[name]);
            check!(
                versions.is_sorted(),
                "policies of {name}, one after the other: {versions:?}"
            );
        }
        self.traffic.lost_nothing(cluster)
    }
}

/// How often a node's server has begun to lead.
fn times_led(cluster: &Cluster, name: &str) -> Result<usize, Failure> {
    Ok(of(cluster, name)?.ssd.output()?.matches(LEADS).count())
}

/// The versions that a node's kernel has put in force since a mark.
fn versions(node: &Node, mark: u64) -> Vec<u64> {
    let lines = node.kernel_lines_since(mark);
    let version = |line: &String| {
        let (_, policy) = line.split_once("dsm: policy ")?;
        policy.split_once(" in force")?.0.parse().ok()
    };
    lines.iter().filter_map(version).collect()
}

fn killed(cluster: &mut Cluster) -> TestResult {
    let life = Life::begin(cluster, true)?;
    of(cluster, &life.leader)?.ssd.end_by(9)?;
    life.another_leads(cluster)?;
    start_again(cluster, &life.leader)?;
    life.lost_nothing(cluster)
}

/// Starts the server of a node again.
fn start_again(cluster: &mut Cluster, name: &str) -> TestResult {
    let ssd = start_ssd(cluster.node(name)?)?;
    runs(cluster, name, |running| running.ssd = ssd);
    Ok(())
}

/// The server goes on as long as its store has room, and then ends, for others to lead. The kernel enforces what its manager
/// cannot keep.
fn full(cluster: &mut Cluster) -> TestResult {
    let life = Life::begin(cluster, true)?;
    let node = cluster.node(&life.leader)?;
    // At once what is free, and then what is left.
    let fill = format!(
        "cd {DISK} && fallocate -l $(($(stat -fc '%a*%S' .))) full; ! cat /dev/zero > rest"
    );
    node.sh(&fill)?.ok()?;
    life.goes_on()?;
    life.goes_on()?;
    let Running { ssd, smd, .. } = of(cluster, &life.leader)?;
    smd.wait_line("could not be stored")?;
    node.sh(&format!("rm -f {DISK}/full {DISK}/rest"))?.ok()?;
    smd.wait_line("is on the disk now")?;
    // It has ended, is about to, or has found room until now.
    ssd.stop()?;
    start_again(cluster, &life.leader)?;
    life.lost_nothing(cluster)
}

/// No other server has to lead: none of them goes by the time of day.
fn jumps(cluster: &mut Cluster) -> TestResult {
    let life = Life::begin(cluster, true)?;
    let node = cluster.node(&life.leader)?;
    for jump in ["1 day", "2 days ago", "1 day"] {
        node.run(&["date", "--set", jump])?.ok()?;
        // The first one may have been asked for before.
        life.goes_on()?;
        life.goes_on()?;
    }
    life.lost_nothing(cluster)
}

/// What the network does not carry between the server that leads, with whoever is on its machine, and all others.
#[derive(Clone, Copy)]
struct Cut {
    to: bool,
    from: bool,
}

fn parted(cluster: &mut Cluster, cut: Cut) -> TestResult {
    let life = Life::begin(cluster, true)?;
    let ip = cluster.node(&life.leader)?.ip;
    cluster.switch.lose(move |frame: &Frame| {
        frame.ipv4().is_some_and(|packet| {
            let is_cut = cut.to && packet.destination == ip || cut.from && packet.source == ip;
            let ports = packet.ports();
            is_cut && ports.is_some_and(|(from, to)| from == PORT || to == PORT)
        })
    });
    let led = life.another_leads(cluster);
    // Also after a failure: the next test has the same network.
    cluster.switch.lose_none();
    led?;
    life.lost_nothing(cluster)
}

fn switched_off(cluster: &mut Cluster) -> TestResult {
    let mut life = Life::begin(cluster, false)?;
    let name = life.leader.clone();
    let had = status(cluster.node(&name)?)?["policy-version"].as_u64();
    // By the time that the next ones are stored, that is on its disk.
    life.goes_on()?;
    life.goes_on()?;
    cluster.power_off(&name);
    life.another_leads(cluster)?;
    cluster.power_on(&name)?;

    let node = cluster.node(&name)?;
    node.mount_disk(DISK)?;
    let started = node.kernel_mark();
    // What its kernel had in the moment of the power cut may not have been on its disk yet.
    life.marks.insert(name.clone(), started);
    insmod(node, &["enrolled=1"])?;
    let (smd, ssd) = (start_smd(node)?, start_ssd(node)?);
    // Until then nobody may do anything there.
    node.wait_kernel_line(started, " in force")?;
    let now = Running {
        ssd,
        smd,
        _answering: traffic::serve(node)?,
    };
    equip(node, &kept::<Kept>(cluster)?.profile)?;
    runs(cluster, &name, |running| *running = now);
    life.lost_nothing(cluster)?;
    let first = versions(cluster.node(&name)?, started).first().copied();
    check!(
        first >= had,
        "{name} had {had:?}, and begins with {first:?}"
    );
    Ok(())
}

fn slow(cluster: &mut Cluster) -> TestResult {
    let life = Life::begin(cluster, false)?;
    let node = cluster.node(&life.leader)?;
    node.sh("modprobe sch_netem && tc qdisc add dev eth0 root netem delay 300ms 100ms loss 2% rate 1mbit")?.ok()?;
    let went_on = (0..3).try_for_each(|_| life.goes_on());
    node.sh("tc qdisc del dev eth0 root")?.ok()?;
    went_on?;
    life.lost_nothing(cluster)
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

/// The one that leads loses its store.
fn replaced(cluster: &mut Cluster) -> TestResult {
    let life = Life::begin(cluster, true)?;
    let interrupt = |cluster: &mut Cluster| {
        let name = next_leader(cluster)?;
        of(cluster, &name)?.ssd.end_by(9)?;
        start_again(cluster, &name)?;
        life.goes_on()?;
        life.goes_on()
    };
    let (at, node) = (cluster.node(&life.at)?, cluster.node(&life.leader)?);
    of(cluster, &life.leader)?.ssd.end_by(9)?;
    node.sh(&format!("truncate -s 5000 {DISK}/server/store.redb; ssd"))?
        .exits_with(1)?
        .says("dsictl server remove")?;
    node.sh(&format!("rm -r {DISK}/server"))?.ok()?;
    life.another_leads(cluster)?;
    let address = format!("{}:{PORT}", node.ip);
    let lost = servers(at)?
        .into_iter()
        .find(|server| server["address"] == address);
    at.sh(&format!(
        "dsictl server remove {}",
        lost.unwrap_or_default()["name"]
    ))?
    .ok()?;
    interrupt(cluster)?;
    add_server(cluster.node(&life.at)?, cluster.node(&life.leader)?, "new")?;
    interrupt(cluster)?;
    start_again(cluster, &life.leader)?;
    interrupt(cluster)?;
    life.lost_nothing(cluster)
}

fn upgraded(cluster: &mut Cluster, name: &str) -> TestResult {
    let life = Life::begin(cluster, true)?;
    let (node, Running { ssd, smd, .. }) = (cluster.node(name)?, of(cluster, name)?);
    let programs = || node.sh("readlink -f $(type -p ssd smd dsictl)");
    programs()?.ok()?.says_not(GUEST_BIN)?;
    for former in [ssd, smd] {
        former.end_by(9)?;
    }
    node.sh(&format!(
        "ln -sf {GUEST_BIN}/ssd {GUEST_BIN}/smd {GUEST_BIN}/dsictl /usr/sbin"
    ))?
    .ok()?;
    let (ssd, smd) = (start_ssd(node)?, start_smd(node)?);
    life.goes_on()?;
    programs()?.ok()?.says_not("/usr/sbin")?;
    runs(cluster, name, |running| {
        (running.ssd, running.smd) = (ssd, smd)
    });
    life.goes_on()?;
    life.lost_nothing(cluster)
}

/// Nobody is elected who lacks something: the third server is away for a while, and then the one that leads.
fn made_to_lead(cluster: &mut Cluster, name: &str) -> TestResult {
    let life = Life::begin(cluster, true)?;
    if life.leader != name {
        let third = NAMES
            .into_iter()
            .find(|it| ![name, &life.leader].contains(it))
            .unwrap_or_default();
        of(cluster, third)?.ssd.end_by(9)?;
        life.goes_on()?;
        life.goes_on()?;
        of(cluster, &life.leader)?.ssd.end_by(9)?;
        start_again(cluster, third)?;
        check_eq!(next_leader(cluster)?, name, "the server that leads");
        start_again(cluster, &life.leader)?;
    }
    life.goes_on()?;
    life.lost_nothing(cluster)?;
    cluster
        .node(name)?
        .sh("dsictl key rotate --timeout 170s")?
        .ok()
        .map(drop)
}
