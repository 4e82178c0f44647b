//! Caches processes and the ports that they have used, so that an event can name a process that has exited.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dsi_api::v1::{PortOwner, ProcessContext};
use dsi_engine::ScId;
use dsi_netlink::{Class, Event, PortRecord, ProcessRecord, Reason};
use dsi_node::processes::{self, NAME_WAIT, TCP, UDP, listeners};

use crate::observe::audit::ports::{Port, Ports, Proc, is_alive};
use crate::runtime::recent::Recent;

const PROCESSES: usize = 4096;
/// The most ports in one [`PortOwner`].
const PORTS_PER_OWNER: usize = 256;
/// The time between two checks for exited processes. A process is dropped when two checks in a row have missed it.
const SWEEP_MS: u64 = 30_000;
/// The shortest pause after a search of `/proc`, as a time and as a multiple of the search's duration.
const SEARCH_PAUSE: Duration = Duration::from_secs(5);
const SEARCH_PAUSE_FACTOR: u32 = 50;

/// The processes at the ends of an event, as far as they are on this node and known.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Ends {
    /// The process that acts or sends.
    pub(crate) source: Option<ProcessContext>,
    /// The process that owns the receiving socket.
    pub(crate) target: Option<ProcessContext>,
}

/// Looks up the ScID of a live process.
pub(super) type ZoneOf<'a> = &'a mut dyn FnMut(u32) -> Option<u32>;

#[derive(Default)]
pub(super) struct Owners {
    /// Process contexts by PID. User names are added only when a context is used.
    processes: Recent<u32, Arc<ProcessContext>, PROCESSES>,
    ports: Ports,
    proc: Proc,
    next_search: Option<Instant>,
    /// The time of the last check for exited processes, and the exited processes that it found.
    swept_ms: i64,
    exited: HashSet<u32>,
}

impl Owners {
    /// Caches the module's records of processes and ports, and returns the port owners to report to the server.
    pub(super) fn record(
        &mut self,
        processes: &[ProcessRecord],
        ports: &[PortRecord],
        unix_ms: i64,
        zone_of: ZoneOf<'_>,
    ) -> Vec<PortOwner> {
        (self.ports.now_ms, self.proc) = (unix_ms, Proc::default());
        if unix_ms.abs_diff(self.swept_ms) >= SWEEP_MS {
            self.sweep(unix_ms);
        }
        let mut seen = HashSet::new();
        for it in processes {
            self.exited.remove(&it.pid);
            // A process gets another record for each exec or setuid, in arbitrary order, so one with several records is
            // read from `/proc`. That does not work for a zombie, which has no program.
            let live = (!seen.insert(it.pid)).then(|| processes::read(it.pid, zone_of(it.pid)?));
            let live = live.flatten().filter(|live| !live.program.is_empty());
            let texts = [&*it.comm, &it.program, &it.cgroup];
            let context =
                live.unwrap_or_else(|| processes::recorded((it.pid, it.uid, it.scid), texts));
            self.processes.insert(it.pid, Arc::new(context));
        }
        let deadline = Instant::now() + NAME_WAIT;
        let mut published = Vec::new();
        for (pid, ports) in by_pid(ports) {
            let cached = self.processes.get(&pid).cloned();
            let Some(process) = cached.or_else(|| self.read(pid, zone_of)) else {
                continue;
            };
            self.ports.assign(&ports, &process);
            let process = processes::with_user((*process).clone(), deadline);
            published.extend(ports.chunks(PORTS_PER_OWNER).map(|ports| {
                let of = |protocol| ports.iter().filter(move |it| it.0 == protocol);
                PortOwner {
                    process: Some(process.clone()),
                    unix_ms,
                    tcp_ports: of(TCP).map(|it| it.1.into()).collect(),
                    udp_ports: of(UDP).map(|it| it.1.into()).collect(),
                }
            }));
        }
        published
    }

    /// Forgets the processes that had already exited at the previous check.
    fn sweep(&mut self, unix_ms: i64) {
        let earlier = std::mem::take(&mut self.exited);
        let mut alive = HashMap::new();
        let mut keep =
            |pid| *alive.entry(pid).or_insert_with(|| is_alive(pid)) || !earlier.contains(&pid);
        self.processes.retain(|pid, _| keep(*pid));
        self.ports.retain(keep);
        alive.retain(|pid, is_alive| !*is_alive && !earlier.contains(pid));
        self.exited = alive.into_keys().collect();
        self.swept_ms = unix_ms;
    }

    fn read(&mut self, pid: u32, zone_of: ZoneOf<'_>) -> Option<Arc<ProcessContext>> {
        let process = Arc::new(processes::read(pid, zone_of(pid)?)?);
        self.processes.insert(pid, process.clone());
        Some(process)
    }

    /// The processes of an event on node `own`. It waits for user names until `deadline`.
    pub(super) fn ends(
        &mut self,
        event: &Event,
        own: u32,
        deadline: Instant,
        zone_of: ZoneOf<'_>,
    ) -> Ends {
        let is_packet = event.class == Class::Network;
        // With these denial reasons the packet's label was not verified, so the sender that it names may be forged.
        let is_claim = matches!(
            event.reason,
            Reason::BadLabel
                | Reason::BadMac
                | Reason::WrongSource
                | Reason::UnknownNode
                | Reason::UnknownEpoch
        );
        let mut source = None;
        // Only in these hooks is the event's PID the sender's. Other hooks check a packet in the context of whichever
        // process happens to run.
        let is_call = ["socket_connect", "socket_sendmsg"].contains(&&*event.hook);
        if event.pid != 0 && (!is_packet || is_call) {
            source = self.process(event.pid, event.sscid, zone_of);
        }
        if source.is_none() && is_packet && event.ssnid == own && !is_claim {
            let port = (event.protocol, event.source_port);
            source = self.owner((port, event.source), event.sscid);
        }
        let is_received = is_packet && event.tsnid == own && event.tscid != ScId::OUTSIDE.0;
        let port = (event.protocol, event.target_port);
        let target = (is_received && [TCP, UDP].contains(&port.0) && port.1 != 0)
            .then(|| self.receiver((port, event.target), event.tscid, zone_of))
            .flatten();
        let named = |it: Arc<ProcessContext>| processes::with_user((*it).clone(), deadline);
        Ends {
            source: source.map(named),
            target: target.map(named),
        }
    }

    fn process(&mut self, pid: u32, scid: u32, zone_of: ZoneOf<'_>) -> Option<Arc<ProcessContext>> {
        let is_in_zone = |it: &Arc<ProcessContext>| it.scid == scid;
        let cached = self.processes.get(&pid).cloned().filter(is_in_zone);
        cached.or_else(|| self.read(pid, zone_of).filter(is_in_zone))
    }

    fn owner(&mut self, at: (Port, Option<IpAddr>), scid: u32) -> Option<Arc<ProcessContext>> {
        self.ports.owner(at, |it| it.scid == scid, &mut self.proc)
    }

    /// `scid` is the zone of the socket's owner, or the label of its port.
    fn receiver(
        &mut self,
        at: (Port, Option<IpAddr>),
        scid: u32,
        zone_of: ZoneOf<'_>,
    ) -> Option<Arc<ProcessContext>> {
        // Until `/proc` has been searched once, an unrecorded idle listener may share the port with the cached owner.
        if self.next_search.is_none() || !self.owner(at, scid).is_some_and(|it| is_alive(it.pid)) {
            self.search(zone_of);
        }
        match self.ports.has_owner_in(at.0, scid) {
            true => self.owner(at, scid),
            false => self.ports.owner(at, |it| is_alive(it.pid), &mut self.proc),
        }
    }

    /// Adds the listeners found in `/proc`, unless `/proc` was searched recently.
    fn search(&mut self, zone_of: ZoneOf<'_>) {
        let start = Instant::now();
        if self.next_search.is_some_and(|next| start < next) {
            return;
        }
        for (pid, ports) in by_pid(&listeners()) {
            if let Some(process) = self.read(pid, zone_of) {
                self.ports.assign(&ports, &process);
            }
        }
        let pause = SEARCH_PAUSE.max(start.elapsed() * SEARCH_PAUSE_FACTOR);
        self.next_search = Some(Instant::now() + pause);
    }

    /// Clears the cache of processes by PID. Without the module's records, an exec would go unnoticed.
    pub(super) fn forget_processes(&mut self) {
        self.processes = Recent::default();
    }
}

fn by_pid(ports: &[PortRecord]) -> BTreeMap<u32, Vec<(u8, u16)>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for it in ports {
        all.entry(it.pid).or_default().push((it.protocol, it.port));
    }
    all
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};
    use std::path::Path;

    use super::*;

    /// The PID of an exited process. It is above the kernel's highest PID, so no live process has it.
    const EXITED: u32 = 5_000_000;

    /// A packet from zone 10 to zone 20, both on node 1, that arrives while an unrelated process runs.
    fn arrival(protocol: u8, source_port: u16, target_port: u16) -> Event {
        Event {
            id: 1,
            time_ns: 1,
            enforced: true,
            reason: Reason::NoPermission,
            class: Class::Network,
            permission: "connect".to_owned(),
            sscid: 10,
            ssnid: 1,
            tscid: 20,
            tsnid: 1,
            protocol,
            source: None,
            target: None,
            source_port,
            target_port,
            pid: EXITED + 3,
            comm: String::new(),
            rule: 0,
            policy_version: 1,
            suppressed: 0,
            hook: "socket_sock_rcv_skb".to_owned(),
            instance: 1,
            phase: None,
            path: String::new(),
        }
    }

    /// The PIDs of an event's source and target. The test process is in zone 20.
    fn pids(owners: &mut Owners, event: &Event) -> [Option<u32>; 2] {
        let zone_of = &mut |pid| (pid == std::process::id()).then_some(20);
        let ends = owners.ends(event, 1, Instant::now(), zone_of);
        [ends.source, ends.target].map(|it| it.map(|it| it.pid))
    }

    #[test]
    fn exited_processes_are_named_by_port_and_zone_and_published() {
        let process = |(offset, scid)| ProcessRecord {
            pid: EXITED + offset,
            uid: 0,
            scid,
            comm: "a\n<b>".to_owned(),
            program: "/usr/bin/a".to_owned(),
            cgroup: "/system.slice/a.service".to_owned(),
        };
        let port = |(offset, port)| PortRecord {
            protocol: TCP,
            port,
            pid: EXITED + offset,
        };
        let mut owners = Owners::default();
        // Zone 30 has the same ports in another namespace. The last pid was never recorded.
        let published = owners.record(
            &[(0, 10), (1, 20), (2, 30), (3, 10)].map(process),
            &[(0, 40000), (1, 1), (2, 40000), (2, 1), (9, 5)].map(port),
            7,
            &mut |_| None,
        );
        let ports: Vec<_> = published.iter().map(|it| &it.tcp_ports[..]).collect();
        assert_eq!(ports, [&[40000][..], &[1], &[40000, 1]]);
        assert_eq!(published[0].process.as_ref().unwrap().unit, "a.service");

        let (client, server) = (Some(EXITED), Some(EXITED + 1));
        let packet = arrival(TCP, 40000, 1);
        let mut changed = |change: fn(&mut Event)| {
            let mut event = packet.clone();
            change(&mut event);
            pids(&mut owners, &event)
        };
        assert_eq!(changed(|_| ()), [client, server]);
        assert_eq!(changed(|it| it.ssnid = 2), [None, server]);
        assert_eq!(changed(|it| it.tsnid = 2), [client, None]);
        assert_eq!(changed(|it| it.reason = Reason::BadMac), [None, server]);
        assert_eq!(changed(|it| it.protocol = UDP), [None, None]);
        let caller = Some(EXITED + 3);
        assert_eq!(changed(|it| it.class = Class::Socket), [caller, None]);
    }

    #[test]
    fn exited_process_is_forgotten_after_two_checks_and_a_live_one_is_kept() {
        let all = [(EXITED, 40000), (std::process::id(), 40001)];
        let processes = all.map(|(pid, _)| ProcessRecord {
            pid,
            uid: 0,
            scid: 10,
            comm: "a".to_owned(),
            program: "/usr/bin/a".to_owned(),
            cgroup: String::new(),
        });
        let ports = all.map(|(pid, port)| PortRecord {
            protocol: TCP,
            port,
            pid,
        });
        let mut owners = Owners::default();
        owners.record(&processes, &ports, 0, &mut |_| None);
        let mut known_after = |checks: i64| {
            owners.record(&[], &[], checks * SWEEP_MS as i64, &mut |_| None);
            all.map(|(pid, port)| {
                let has_port = owners.ports.has_owner_in((TCP, port), 10);
                assert_eq!(owners.processes.get(&pid).is_some(), has_port);
                has_port
            })
        };
        assert_eq!(known_after(1), [true, true]);
        assert_eq!(known_after(2), [false, true]);
        assert_eq!(known_after(3), [false, true]);
    }

    #[test]
    fn live_process_wins_over_several_records_of_its_pid() {
        let own = std::process::id();
        let process = |pid| ProcessRecord {
            pid,
            uid: 0,
            scid: 20,
            comm: "sh".to_owned(),
            program: "/bin/sh".to_owned(),
            cgroup: String::new(),
        };
        let mut owners = Owners::default();
        let records = [own, EXITED, own, EXITED].map(process);
        owners.record(&records, &[], 7, &mut |_| Some(20));
        let program = |pid| Path::new(&owners.processes.get(&pid).unwrap().program);
        assert_eq!(program(own), std::env::current_exe().unwrap());
        assert_eq!(program(EXITED), Path::new("/bin/sh"));
    }

    #[test]
    fn listener_without_a_record_is_found_in_proc() {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        let mut owners = Owners::default();
        for (protocol, address) in [(TCP, tcp.local_addr()), (UDP, udp.local_addr())] {
            let mut event = arrival(protocol, 1, address.unwrap().port());
            assert_eq!(pids(&mut owners, &event), [None, Some(std::process::id())]);
            // The owner is also found if the port is labelled with a ScID other than its owner's zone.
            event.tscid = 99;
            assert_eq!(pids(&mut owners, &event), [None, Some(std::process::id())]);
        }
    }
}
