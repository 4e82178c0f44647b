//! Background traffic for suites that change or break something. UDP and TCP requests run over IPv4 and IPv6, and none
//! may be lost. A denied zone sends requests too, and none may be answered. The packet capture must agree with the
//! clients.
//!
//! The suite supplies the policy, which must allow traffic within the default zone and include [`ZONE_10`].

use std::net::{IpAddr, SocketAddr};

use crate::support::policies::until;
use dsi_harness::cluster::{Cluster, address6};
use dsi_harness::fault::Failure;
use dsi_harness::node::{CommandOn, Node, Process};
use dsi_harness::pcap::Frame;
use dsi_harness::suite::TestResult;

use dsi_harness::{check, check_eq};

/// Port of the datagram servers.
pub const UDP: u16 = 7210;
/// Port of the others.
pub const TCP: u16 = 7211;
/// How long a client waits for what has to come.
pub const ALLOWED_MS: &str = "170000";
/// Shortest pause on a kernel with its checkers on: more requests leave it no time for anything else.
pub const DEBUG_PAUSE_MS: u32 = 1000;
/// The clients of a node go on until this is there.
const STOP: &str = "/tmp/stop-traffic";

/// Zone 10 may use sockets of its own, and reach nobody.
pub const ZONE_10: &str = "<socket_permission><source_ScID>10</source_ScID><target_ScID>10</target_ScID>\
<grant>create bind connect send receive</grant></socket_permission>";

/// A family of addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}
pub use Family::{V4, V6};

impl Family {
    /// A node's address.
    pub fn of(self, node: &Node) -> IpAddr {
        match self {
            V4 => node.ip.into(),
            V6 => address6(node.index).into(),
        }
    }

    /// The same with a port.
    pub fn at(self, node: &Node, port: u16) -> String {
        SocketAddr::new(self.of(node), port).to_string()
    }
}

/// Starts what answers the traffic to a node.
pub fn serve(node: &Node) -> Result<[Process; 2], Failure> {
    let server = |mode, port| {
        let bind = format!("[::]:{port}");
        let argv = ["dsi-traffic", mode, "--bind", &bind];
        let server = node.spawn(&format!("traffic-{mode}"), &argv)?;
        server.wait_line("serving")?;
        Ok::<_, Failure>(server)
    };
    Ok([server("udp-server", UDP)?, server("tcp-server", TCP)?])
}

/// Where `dsi-traffic` servers report a datagram of a `--forbidden` client.
const FORBIDDEN_REPORT: &str = "/tmp/dsi-traffic-forbidden";

/// Runs a client whose packets must be dropped, until `denial` has seen the event or counter that proves it.
///
/// The client must have a long deadline, and must exit once it is connected or answered. It must still be waiting after the
/// denial, and is then killed, which also ends its retransmissions.
pub fn blocked<T>(
    client: CommandOn<'_>,
    denial: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let node = client.node();
    let client = client.spawn("blocked")?;
    let denial = denial();
    let_others_run(node)?;
    check!(
        client.is_running()?,
        "the denied client has exited: {}",
        client.output()?
    );
    denial
}

/// As [`blocked`]. No `dsi-traffic` server on the node `server` may have received a datagram of a `--forbidden` client either.
pub fn unanswered<T>(
    node: &Node,
    argv: &[&str],
    server: &Node,
    denial: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    server.write(FORBIDDEN_REPORT, "")?;
    let denial = blocked(node.command(argv), || {
        let denial = denial();
        let_others_run(server)?;
        denial
    });
    nothing_forbidden_arrived(server)?;
    denial
}

/// Gives a program that a wrongly delivered packet has woken its turn. Running a process spans many time slices of the guest,
/// whatever the host's speed.
fn let_others_run(node: &Node) -> TestResult {
    node.run(&["true"])?.ok().map(drop)
}

/// Checks that no server on a node has received a forbidden datagram since [`unanswered`] began.
pub fn nothing_forbidden_arrived(server: &Node) -> TestResult {
    let report = server.read(FORBIDDEN_REPORT)?;
    check!(
        report.is_empty(),
        "a forbidden datagram was delivered: {}",
        String::from_utf8_lossy(&report)
    );
    Ok(())
}

/// Starts echo servers in one process, for each pair of a protocol and an address, and waits until they listen.
/// `program` is the command that runs `dsi-traffic`.
pub fn serve_all(
    node: &Node,
    name: &str,
    program: &str,
    servers: &[(&str, String)],
) -> Result<Process, Failure> {
    let commands = servers
        .iter()
        .map(|(protocol, bind)| format!("{protocol}-server --bind {bind}"));
    let command = format!("{program} {}", commands.collect::<Vec<_>>().join(" --and "));
    let process = node.spawn(name, &words(&command))?;
    for _ in servers {
        process.wait_line("serving")?;
    }
    Ok(process)
}

/// Splits a command line that has no quotes.
pub fn words(command: &str) -> Vec<&str> {
    command.split_whitespace().collect()
}

/// Requests from one node to another that go on until they are stopped, and those of zone 10. One at a time from a node.
pub struct Traffic {
    allowed: Vec<Process>,
    denied: Vec<Process>,
    from: String,
    to: String,
    mark: u64,
    /// Whether it has moved into a tunnel, which hides its last answers from the capture.
    pub is_tunnelled: bool,
}

impl Traffic {
    /// Starts it, with so many milliseconds between two requests, and waits until it flows.
    pub fn start(cluster: &Cluster, from: &str, to: &str, pause_ms: u32) -> Result<Self, Failure> {
        let (node, server) = (cluster.node(from)?, cluster.node(to)?);
        node.remove(STOP)?;
        let pause_ms = match cluster.images.is_debug() {
            true => pause_ms.max(DEBUG_PAUSE_MS),
            false => pause_ms,
        };
        let (mark, pause) = (cluster.switch.mark(), pause_ms.to_string());
        let client = |mode, family: Family, port, count| {
            let to = family.at(server, port);
            let argv = [
                "dsi-traffic",
                mode,
                "--to",
                &to,
                "--count",
                count,
                "--until-file",
                STOP,
                "--interval-ms",
                &pause,
                "--timeout-ms",
                ALLOWED_MS,
            ];
            node.spawn(&format!("traffic-{mode}-{family:?}"), &argv)
        };
        // A datagram client has at least so many messages, a connection at most.
        let allowed = vec![
            client("udp-client", V4, UDP, "1")?,
            client("tcp-client", V4, TCP, "100000000")?,
            client("udp-client", V6, UDP, "1")?,
            client("tcp-client", V6, TCP, "100000000")?,
        ];
        let denied = [V4, V6].map(|family| {
            let udp = family.at(server, UDP);
            let argv = [
                "dsictl",
                "run",
                "--scid",
                "10",
                "--",
                "dsi-traffic",
                "udp-client",
                "--to",
                &udp,
                "--until-file",
                STOP,
                "--interval-ms",
                &pause,
                "--timeout-ms",
                "200",
                "--keep-going",
            ];
            node.spawn(&format!("traffic-denied-{family:?}"), &argv)
        });
        let traffic = Self {
            allowed,
            denied: denied.into_iter().collect::<Result<_, _>>()?,
            from: from.into(),
            to: to.into(),
            mark,
            is_tunnelled: false,
        };
        traffic.flows(cluster)?;
        Ok(traffic)
    }

    /// The place in the capture from which on it is there.
    pub fn mark(&self) -> u64 {
        self.mark
    }

    /// Waits until more datagrams have been answered.
    pub fn flows(&self, cluster: &Cluster) -> TestResult {
        let mark = cluster.switch.mark();
        until("the traffic to flow", || {
            Ok(self.answers(cluster, mark, V4)? > 5 && self.answers(cluster, mark, V6)? > 5)
        })
    }

    fn answers(&self, cluster: &Cluster, mark: u64, family: Family) -> Result<usize, Failure> {
        Ok(echoes(cluster, mark, [&self.to, &self.from], family)?.len())
    }

    /// Ends it. Each request was answered, and none of the zone's.
    pub fn lost_nothing(self, cluster: &Cluster) -> TestResult {
        cluster.node(&self.from)?.write(STOP, "")?;
        let mut said = Vec::new();
        for client in &self.allowed {
            check_eq!(client.join()?, Some(0), "'{}'", client.output()?.trim());
            let line = client.wait_line("result=ok")?;
            check!(line.ends_with("lost=0"), "{line}");
            said.push(line);
        }
        for denied in &self.denied {
            check_eq!(denied.join()?, Some(11), "'{}'", denied.output()?.trim());
            let line = denied.wait_line("result=timeout")?;
            check!(line.contains("answered=0"), "{line}");
        }
        // Both sides agree, by what crossed the wire: the only answers are those to the datagram clients.
        for (said, family) in [(&said[0], V4), (&said[2], V6)] {
            let answered = said
                .split_whitespace()
                .find_map(|word| word.strip_prefix("answered=")?.parse().ok());
            let seen = Some(self.answers(cluster, self.mark, family)?);
            if self.is_tunnelled {
                check!(seen < answered, "all answers were in the clear");
            } else {
                check_eq!(answered, seen, "answers on the wire");
            }
        }
        Ok(())
    }
}

/// Source, destination and ports of a datagram.
pub type Ends = (IpAddr, IpAddr, (u16, u16));

/// Those of a frame, if it holds one.
pub fn ends(frame: &Frame) -> Option<Ends> {
    const UDP: u8 = 17;
    match (frame.ipv4(), frame.ipv6()) {
        (Some(packet), _) if packet.protocol == UDP => Some((
            packet.source.into(),
            packet.destination.into(),
            packet.ports()?,
        )),
        (_, Some(packet)) if packet.protocol == UDP => Some((
            packet.source.into(),
            packet.destination.into(),
            packet.ports()?,
        )),
        _ => None,
    }
}

/// The datagrams that crossed the wire since a mark, of those that are wanted.
pub fn frames(
    cluster: &Cluster,
    mark: u64,
    wanted: impl Fn(Ends) -> bool,
) -> Result<Vec<Frame>, Failure> {
    let mut frames = cluster.switch.frames_since(mark)?;
    frames.retain(|frame| ends(frame).is_some_and(&wanted));
    Ok(frames)
}

/// What one node's datagram server has answered to another node since a mark.
pub fn echoes(
    cluster: &Cluster,
    mark: u64,
    [server, client]: [&str; 2],
    family: Family,
) -> Result<Vec<Frame>, Failure> {
    let server = family.of(cluster.node(server)?);
    let client = family.of(cluster.node(client)?);
    frames(cluster, mark, |(source, destination, (from, _))| {
        (source, destination, from) == (server, client, UDP)
    })
}
