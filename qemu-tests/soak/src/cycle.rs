//! The cycles: the module comes, is configured, takes a policy that it enforces, and goes. Or it comes and stays, and
//! policies, keys and processes come and go.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::IpAddr;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use dsi_netlink::{Netlink, NetlinkError};

use crate::leaks::{LOOKS, Ledger};
use crate::traffic::{BASE, Flows, PATIENCE, Servers, has_mptcp};
use crate::{Outcome, at, leaks};

const MODULE: &str = "/opt/dsi/dsm.ko";
/// The name space at the other end of the veth pair.
const FAR: [&str; 4] = ["ip", "netns", "exec", "far"];
/// Where the flows go: over the pair to outside and to the node itself, and within.
const ADDRESSES: [&str; 6] = [
    "10.89.0.2",
    "fd89::2",
    "10.88.0.2",
    "fd88::2",
    "127.0.0.1",
    "::1",
];
/// The node's own addresses.
const OWN: [&str; 6] = [
    "10.77.0.1",
    "fd77::1",
    "10.88.0.1",
    "fd88::1",
    "10.88.0.2",
    "fd88::2",
];
const COUNTER: &str = "refused-no-permission";

fn parsed(addresses: &[&str]) -> Outcome<Vec<IpAddr>> {
    addresses
        .iter()
        .map(|text| text.parse().map_err(at(text)))
        .collect()
}

/// What the node is given.
struct Regime {
    cluster: [u8; 16],
    anchor: Vec<u8>,
    /// The policy's versions from 1 on, each with its signature.
    policies: Vec<(Vec<u8>, Vec<u8>)>,
    own: Vec<IpAddr>,
}

impl Regime {
    fn read(dir: &Path) -> Outcome<Self> {
        let read = |name: &str| fs::read(dir.join(name)).map_err(at(name));
        Ok(Self {
            cluster: read("cluster")?
                .try_into()
                .map_err(|_| "the cluster's UUID is not 16 bytes long")?,
            anchor: read("anchor")?,
            policies: (1..=LOOKS)
                .map(|version| {
                    Ok((
                        read(&format!("image-{version}"))?,
                        read(&format!("cms-{version}"))?,
                    ))
                })
                .collect::<Outcome<_>>()?,
            own: parsed(&OWN)?,
        })
    }

    /// Makes the node that of the cluster, with its first key.
    fn enrol(&self, module: &mut Netlink, epoch: u32) -> Outcome<()> {
        module
            .config_set(Some(1), Some(&self.cluster), Some(&self.anchor))
            .and_then(|()| module.node_set(1, Some(&self.own), None))
            .map_err(at("enrolling the node"))?;
        key(module, epoch)
    }

    fn install(&self, module: &mut Netlink, version: usize) -> Outcome<()> {
        let policy = self.policies.get(version - 1);
        let (image, signature) = policy.ok_or_else(|| format!("there is no policy {version}"))?;
        module
            .policy_install(image, signature)
            .map_err(at(format!("policy {version}")))
            .map(drop)
    }
}

/// Gives the node a key and has it write its labels with it.
fn key(module: &mut Netlink, epoch: u32) -> Outcome<()> {
    module
        .key_set(epoch, Some(&[epoch as u8; 16]), true)
        .map_err(at(format!("key {epoch}")))
}

fn load() -> Outcome<()> {
    let file = File::open(MODULE).map_err(at(MODULE))?;
    rustix::system::finit_module(&file, c"", 0).map_err(at("loading"))
}

/// A process of ours that says lines and is told some.
struct Helper {
    name: &'static str,
    child: Child,
    said: BufReader<ChildStdout>,
    told: Option<ChildStdin>,
}

impl Helper {
    fn start(far: bool, name: &'static str, words: &[&str]) -> Outcome<Self> {
        let this = std::env::current_exe().map_err(at("this program"))?;
        let mut command = if far {
            let mut command = Command::new(FAR[0]);
            command.args(&FAR[1..]).arg(this);
            command
        } else {
            Command::new(this)
        };
        let mut child = command
            .args(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(at(name))?;
        let (Some(said), told) = (child.stdout.take(), child.stdin.take()) else {
            return Err(format!("{name} has no standard output"));
        };
        Ok(Self {
            name,
            child,
            said: BufReader::new(said),
            told,
        })
    }

    /// What it waits for has a deadline of its own.
    fn says(&mut self, wanted: &str) -> Outcome<()> {
        let mut line = String::new();
        self.said.read_line(&mut line).map_err(at(self.name))?;
        if line.trim() == wanted {
            return Ok(());
        }
        Err(format!(
            "{} said '{}' instead of '{wanted}'",
            self.name,
            line.trim()
        ))
    }

    fn tell(&mut self, line: &str) -> Outcome<()> {
        let told = self.told.as_mut().ok_or("it is told nothing any more")?;
        writeln!(told, "{line}").map_err(at(self.name))
    }

    /// It ends when it is told nothing any more.
    fn end(mut self) -> Outcome<()> {
        drop(self.told.take());
        let mut rest = String::new();
        while self.said.read_line(&mut rest).map_err(at(self.name))? > 0 {}
        let status = self.child.wait().map_err(at(self.name))?;
        if status.success() {
            return Ok(());
        }
        Err(format!("{}: {status}: {}", self.name, rest.trim()))
    }
}

/// Waits until something holds.
fn until(what: &str, mut holds: impl FnMut() -> Outcome<bool>) -> Outcome<()> {
    let deadline = Instant::now() + PATIENCE;
    while !holds()? {
        if Instant::now() > deadline {
            return Err(format!("waited in vain for {what}"));
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

fn refused(module: &mut Netlink) -> Outcome<u64> {
    let status = module.status().map_err(at("status"))?;
    let counter = status.counters.iter().find(|c| c.name == COUNTER);
    counter
        .map(|counter| counter.value)
        .ok_or_else(|| format!("there is no counter {COUNTER}"))
}

/// Processes of zone 10, who talk to its servers, and of zone 20, who are refused there.
struct Zones {
    ten: Helper,
    twenty: Helper,
}

impl Zones {
    /// Returns when both have talked. `far` is who serves zone 10.
    fn begin(module: &mut Netlink, far: &mut Helper) -> Outcome<Self> {
        let before = refused(module)?;
        module
            .task_set(Some(far.child.id()), 10)
            .map_err(at("task-set"))?;
        far.tell("open")?;
        far.says("open")?;
        let mut ten = Helper::start(false, "zone 10", &["zone-talk", "10"])?;
        let mut twenty = Helper::start(false, "zone 20", &["zone-talk", "20"])?;
        ten.says("talked")?;
        twenty.says("talked")?;
        // One of each family. It may be that they are still on their way.
        until("zone 20 to be refused", || {
            Ok(refused(module)? >= before + 2)
        })?;
        Ok(Self { ten, twenty })
    }

    /// Their connections go on to their last byte.
    fn end(self, far: &mut Helper) -> Outcome<()> {
        self.ten.end()?;
        self.twenty.end()?;
        far.tell("close")?;
        far.says("closed")
    }
}

/// One cycle. `loaded` looks at the machine before the module goes.
fn cycle(
    regime: &Regime,
    flows: &Flows,
    far: &mut Helper,
    number: u32,
    loaded: impl FnOnce() -> Outcome<()>,
) -> Outcome<()> {
    let began = Instant::now();
    let mut times = Vec::new();
    let mut passed =
        |what: &'static str| times.push(format!("{what} {}", began.elapsed().as_millis()));
    load()?;
    passed("loaded");
    flows.advance()?;
    passed("traffic");
    let mut module = Netlink::open().map_err(at("netlink"))?;
    regime.enrol(&mut module, number)?;
    flows.advance()?;
    passed("enrolled");
    regime.install(&mut module, 1)?;
    passed("policy");
    let zones = Zones::begin(&mut module, far)?;
    flows.advance()?;
    passed("zones");
    loaded()?;
    drop(module);
    rustix::system::delete_module(c"dsm", 0).map_err(at("unloading"))?;
    passed("unloaded");
    flows.advance()?;
    if !matches!(Netlink::open(), Err(NetlinkError::ModuleNotLoaded)) {
        return Err("the netlink family is still there".into());
    }
    if Path::new("/sys/module/dsm").exists() {
        return Err("/sys/module/dsm is still there".into());
    }
    zones.end(far)?;
    passed("over");
    if std::env::var_os("DSI_SOAK_COUNTS").is_some() {
        println!("times of cycle {number}, in ms: {}", times.join(", "));
    }
    Ok(())
}

/// MPTCP connections that were asked for, and those that have fallen back to TCP, of this name space.
fn mptcp_counters() -> Outcome<[u64; 2]> {
    let text = fs::read_to_string("/proc/net/netstat").map_err(at("netstat"))?;
    let mut lines = text
        .lines()
        .filter_map(|line| line.strip_prefix("MPTcpExt: "));
    let names = lines.next().unwrap_or_default().split(' ');
    let values = lines.next().unwrap_or_default().split(' ');
    let mut counts = [0; 2];
    for (name, value) in names.zip(values) {
        let value: u64 = value.parse().unwrap_or_default();
        match name {
            "MPCapableSYNACKRX" => counts[0] = value,
            "MPCapableFallbackSYNACK"
            | "MPCapableFallbackACK"
            | "DssFallback"
            | "SimultConnectFallback" => counts[1] += value,
            _ => {}
        }
    }
    Ok(counts)
}

/// The traffic of a run, with the servers of zone 10, which serve when they are told to.
struct Load {
    servers: Helper,
    far: Helper,
    flows: Flows,
    /// [`mptcp_counters`] as they were.
    mptcp: [u64; 2],
}

impl Load {
    fn start() -> Outcome<Self> {
        let mptcp = mptcp_counters()?;
        let mut servers = Helper::start(true, "the servers", &["serve"])?;
        servers.says("serving")?;
        let mut far = Helper::start(true, "zone 10's servers", &["zone-serve"])?;
        far.says("ready")?;
        Servers::open(BASE)?.start();
        let flows = Flows::start(&parsed(&ADDRESSES)?);
        flows.advance()?;
        println!(
            "cycle 0: {} flows run{}",
            flows.count(),
            if has_mptcp() { "" } else { ", no MPTCP" }
        );
        Ok(Self {
            servers,
            far,
            flows,
            mptcp,
        })
    }

    fn tell(&self, number: u32, started: Instant) {
        let tally = &self.flows.tally;
        println!(
            "cycle {number}: {} s, {} connections, {} KiB of streams, {} datagrams",
            started.elapsed().as_secs(),
            tally.connections.load(Ordering::Relaxed),
            tally.stream_bytes.load(Ordering::Relaxed) / 1024,
            tally.datagrams.load(Ordering::Relaxed)
        );
    }

    /// Has each connection end, verified to the last byte.
    fn finish(self, number: u32) -> Outcome<()> {
        self.flows.finish()?;
        self.far.end()?;
        self.servers.end()?;
        let now = mptcp_counters()?;
        let [asked, fallen] = [now[0] - self.mptcp[0], now[1] - self.mptcp[1]];
        println!("cycle {number}: MPTCP connections {asked}, fallen back to TCP {fallen}");
        if has_mptcp() && (asked < u64::from(number) || fallen > 0) {
            return Err("connections by MPTCP were none".into());
        }
        Ok(())
    }
}

/// So many cycles.
pub(crate) fn run(cycles: u32, dir: &Path) -> Outcome<()> {
    let regime = Regime::read(dir)?;
    let mut load = Load::start()?;
    let mut ledger = Ledger::default();
    let (started, every) = (Instant::now(), 50.min(cycles.div_ceil(10)));
    for number in 1..=cycles {
        let look = leaks::is_due(number, cycles);
        let ends = look && (ledger.is_first() || number == cycles);
        let loaded = || {
            if look && ledger.is_first() {
                leaks::owns_something()
            } else {
                Ok(())
            }
        };
        let after = |what| format!("cycle {number}: {what}");
        cycle(&regime, &load.flows, &mut load.far, number, loaded).map_err(after)?;
        // To read who made each object takes an emulated guest long, and what is left stays.
        if ends {
            leaks::leaves_nothing().map_err(after)?;
        }
        if look {
            leaks::has_no_name().map_err(after)?;
            ledger.look(number).map_err(after)?;
        }
        if number % every == 0 {
            load.tell(number, started);
        }
    }
    load.finish(cycles)?;
    ledger.judge(cycles)?;
    println!("cycle {cycles}: nothing lost, nothing left");
    Ok(())
}

/// For so long, with the module in place from the beginning to the end and after it: who looks for lost memory then, is
/// told its name. Each cycle has a new key, each tenth of the time a new policy.
pub(crate) fn stay(time: Duration, dir: &Path) -> Outcome<()> {
    let regime = Regime::read(dir)?;
    load()?;
    let mut module = Netlink::open().map_err(at("netlink"))?;
    regime.enrol(&mut module, 1)?;
    regime.install(&mut module, 1)?;
    let mut load = Load::start()?;
    let mut ledger = Ledger::default();
    let started = Instant::now();
    let mut number = 0;
    for look in 1..=LOOKS {
        // At least one, however slow the machine is.
        loop {
            number += 1;
            let after = |what| format!("cycle {number}: {what}");
            key(&mut module, number + 1).map_err(after)?;
            let zones = Zones::begin(&mut module, &mut load.far).map_err(after)?;
            load.flows.advance().map_err(after)?;
            zones.end(&mut load.far).map_err(after)?;
            if started.elapsed() >= time * look / LOOKS {
                break;
            }
        }
        ledger.look(number)?;
        load.tell(number, started);
        if look < LOOKS {
            regime.install(&mut module, look as usize + 1)?;
        }
    }
    load.finish(number)?;
    ledger.judge(number)?;
    println!("cycle {number}: nothing lost, nothing grown");
    Ok(())
}
