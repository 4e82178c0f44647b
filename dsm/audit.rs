// SPDX-License-Identifier: GPL-2.0

//! Reports each denial as a line in the kernel log, and as an event for the manager and for listeners. Both are
//! rate-limited, so that a denied sender cannot flood either. Callable where packets are handled;
//! never sleeps, never decides, and never says more of a packet than addresses, ports and labels.
#![forbid(unsafe_code)]

mod event;

use crate::counters::{self, Event};
use crate::engine::unix::MAX_SOCKET_PATH;
use crate::engine::{instance, AuditClass, Peer, Phase, Reason, ScId, Told};
use crate::state::{nodes, policy};
use crate::sys::audit::{self as sys, By, Channel, Origin};
pub(crate) use crate::sys::audit::{current, Comm, Denial};
use crate::sys::handover::{kind, Record, Sink};
use crate::sys::prf;
use crate::text::Text;
use core::fmt;
use core::net::{IpAddr, SocketAddr};
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::prelude::*;

/// Bytes of the longest path in an event, escaped. That of any AF_UNIX socket fits.
pub(crate) const ESCAPED_PATH: usize = 4 * MAX_SOCKET_PATH;

/// A random number other than 0 that identifies this load of the module. Only the init writes it.
static INSTANCE: AtomicU64 = AtomicU64::new(0);
/// Serial number of the last denial that was logged or sent, or of the last change of the policy.
static LAST_ID: AtomicU64 = AtomicU64::new(0);
/// For each channel, how many of the denials that it has left out it has reported as `suppressed`.
static REPORTED: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

/// Sets up the limits, and draws the instance.
pub(crate) fn init() {
    sys::init();
    INSTANCE.store(prf::random().max(1), Ordering::Relaxed);
}

/// Identifies this load of the module. A replacement keeps it.
pub(crate) fn instance() -> u64 {
    INSTANCE.load(Ordering::Relaxed)
}

/// Passes on the instance, the last id and what is yet to be reported as `suppressed`.
pub(crate) fn export(sink: &mut Sink) {
    let unreported =
        |it: Channel| sys::held(it).saturating_sub(REPORTED[it as usize].load(Ordering::Relaxed));
    let id = LAST_ID.load(Ordering::Relaxed);
    sink.put(
        kind::AUDIT,
        &[
            instance(),
            id,
            unreported(Channel::Log),
            unreported(Channel::Event),
        ],
        &[],
    );
}

/// Takes them.
pub(crate) fn import(record: &Record<'_>) {
    let [instance, id, lines, events] = record.first();
    INSTANCE.store(instance, Ordering::Relaxed);
    LAST_ID.store(id, Ordering::Relaxed);
    sys::hold(Channel::Log, lines);
    sys::hold(Channel::Event, events);
}

/// Logs and sends a denial, within the limits. A repeat that they suppress writes only per-CPU
/// counters. Softirq and process context.
pub(crate) fn denial(denial: &Denial<'_>) {
    let source = proven(denial.reason, denial.source);
    let kind = kind(denial, source);
    let is_first = denial.heard && is_first(denial, source, kind);
    let (is_logged, is_sent) = sys::admit(origin(source), kind, [true, denial.heard], is_first);
    if !is_logged {
        counters::add(Event::LineHeld);
    }
    if !is_sent {
        counters::add(Event::EventHeld);
    }
    if is_logged || is_sent {
        report(denial, is_logged, is_sent);
    }
}

/// Sends an event about an allowed access, within the limits for events. It is not written to the
/// kernel log, and takes nothing from the budget for the first denial of each access.
pub(crate) fn activity(access: &Denial<'_>) {
    let source = access.source;
    let (_, is_sent) = sys::admit(origin(source), kind(access, source), [false, true], false);
    if is_sent {
        report(access, false, true);
    } else {
        counters::add(Event::EventHeld);
    }
}

#[cold]
#[inline(never)]
fn report(denial: &Denial<'_>, is_logged: bool, is_sent: bool) {
    let id = LAST_ID.fetch_add(1, Ordering::Relaxed) + 1;
    let by = By {
        version: policy::version(),
        phase: policy::phase(),
    };
    if is_logged {
        write_line(id, denial, by, take_suppressed(Channel::Log));
    }
    if is_sent {
        send_event(id, denial, by, take_suppressed(Channel::Event));
    }
}

/// How many denials a channel has left out since its last report.
fn take_suppressed(channel: Channel) -> u64 {
    let held = sys::held(channel);
    held.saturating_sub(REPORTED[channel as usize].fetch_max(held, Ordering::Relaxed))
}

#[inline(never)] // The text takes room on the stack.
fn send_event(id: u64, denial: &Denial<'_>, by: By, held: u64) {
    let path = Text::<ESCAPED_PATH>::of(&Name(denial.path));
    if event::denial(id, denial, path.as_str(), by, held).is_err() {
        sys::hold(Channel::Event, held + 1);
    }
}

/// Suppresses a denial that repeats a recent one. Any context.
pub(crate) fn withhold() {
    sys::hold(Channel::Log, 1);
    counters::add(Event::LineHeld);
    sys::hold(Channel::Event, 1);
    counters::add(Event::EventHeld);
}

/// A number that changes every ten minutes and with the policy. A denial counts as a repeat only
/// within one period. Any context but NMI.
pub(crate) fn period() -> u16 {
    ((sys::now() / 600_000_000_000) << 8 | policy::epoch() & 0xFF) as u16
}

/// Tells that another policy is in force. Process context.
pub(crate) fn policy_changed() {
    let id = LAST_ID.fetch_add(1, Ordering::Relaxed) + 1;
    event::policy_changed(id, policy::mode().number(), policy::version());
}

/// Who acts, if that is proven: otherwise a forger who claims another name each time uses up what all
/// share.
pub(crate) fn proven(reason: Reason, source: Peer) -> Peer {
    match reason {
        Reason::BadMac
        | Reason::WrongSource
        | Reason::UnknownNode
        | Reason::UnknownEpoch
        | Reason::NoMemory => Peer::OUTSIDE,
        _ => source,
    }
}

/// Whose budget it is told from. Who can make labels of one node can claim every ScID under them, but
/// no other node's. What is of this node, the kernel knows the ScID of.
fn origin(source: Peer) -> Origin {
    if source == Peer::OUTSIDE {
        Origin::Strangers
    } else if source.snid == nodes::own() {
        Origin::Own(source.scid)
    } else {
        Origin::Node(source.snid)
    }
}

/// Denials that differ in this have limits of their own.
fn kind(denial: &Denial<'_>, source: Peer) -> u32 {
    let mut kind = denial.reason.number() << 8 | denial.class.number();
    for part in [
        source.scid.0,
        source.snid.get(),
        denial.target.scid.0,
        denial.target.snid.get(),
        u32::from(denial.protocol),
        denial.permission.len() as u32,
        denial.call,
        directory(denial),
    ] {
        kind = (kind ^ part).wrapping_mul(0x0100_0193).rotate_left(13);
    }
    kind
}

/// Whether a denial is the first of its access in this period. Accesses of one kind differ in the
/// server's port, the path, and the address outside that a zone sends to: each needs its own rule.
fn is_first(denial: &Denial<'_>, source: Peer, kind: u32) -> bool {
    const FIRST_EPHEMERAL: u16 = 32768;
    static SEEN: Told<4096> = Told::new();
    let is_reply = (1..FIRST_EPHEMERAL).contains(&denial.sport) && denial.dport >= FIRST_EPHEMERAL;
    let port = if is_reply { denial.sport } else { denial.dport };
    let address = match denial.daddr {
        _ if denial.target.scid != ScId::OUTSIDE || is_reply => 0,
        IpAddr::V4(it) => instance::Name::whole(&it.octets()).hash(),
        IpAddr::V6(it) => instance::Name::whole(&it.octets()).hash(),
    };
    let access = instance::Name::whole(denial.path).hash() ^ address.rotate_left(1);
    let what = (access >> 32) as u32 ^ access as u32 ^ kind ^ u32::from(port);
    SEEN.is_first(source.scid, what, period())
}

/// A hash of the directory of a denied file, so that one busy directory does not hide the others.
fn directory(denial: &Denial<'_>) -> u32 {
    if denial.class != AuditClass::File {
        return 0;
    }
    let slash = denial.path.iter().rposition(|byte| *byte == b'/');
    slash
        .and_then(|end| denial.path.get(..end))
        .map_or(0, |path| instance::Name::whole(path).hash() as u32)
}

/// The name of a process without its padding.
fn unpadded(comm: &Comm) -> &[u8] {
    comm.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_graphic() && byte != b'\\' && byte != b'"'
}

/// The length of a path in an event.
pub(crate) fn escaped_len(path: &[u8]) -> usize {
    path.iter()
        .map(|byte| if is_plain(*byte) { 1 } else { 4 })
        .sum()
}

/// A ScID as the log shows it.
struct Zone(ScId);

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == ScId::OUTSIDE {
            f.write_str("outside")
        } else {
            write!(f, "{}", self.0)
        }
    }
}

/// The name of a process or socket, which its owner chose: nothing in it may look like another field or line.
struct Name<'a>(&'a [u8]);

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for byte in self.0 {
            if is_plain(*byte) {
                write!(f, "{}", char::from(*byte))?;
            } else {
                write!(f, "\\x{byte:02x}")?;
            }
        }
        Ok(())
    }
}

/// What the packet or socket is, for the line.
struct Place<'a, 'b>(&'a Denial<'b>);

impl fmt::Display for Place<'_, '_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Denial {
            protocol,
            saddr,
            daddr,
            sport,
            dport,
            ..
        } = *self.0;
        match protocol {
            0 => return Ok(()),
            6 => write!(f, " tcp")?,
            17 => write!(f, " udp")?,
            other => write!(f, " ip-{other}")?,
        }
        if saddr.is_unspecified() && daddr.is_unspecified() && (sport, dport) == (0, 0) {
            return Ok(());
        }
        write!(
            f,
            " {} -> {}",
            SocketAddr::new(saddr, sport),
            SocketAddr::new(daddr, dport)
        )
    }
}

/// An event's id as the whole cluster knows it: serials count from one in each load of the module.
struct Id(u64);

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Half of the number tells loads of one node apart, and can still be typed.
        write!(f, "{}-{:08x}-{}", nodes::own(), instance() as u32, self.0)
    }
}

#[inline(never)] // The line takes room on the stack.
fn write_line(id: u64, denial: &Denial<'_>, by: By, held: u64) {
    let mut line = Text::<{ 600 + ESCAPED_PATH }>::new();
    // The buffer holds the longest line; a cut one would still be told.
    let _ = fmt::write(
        &mut line,
        format_args!(
            "{} sscid={} ssnid={} tscid={} tsnid={}{} perm={} reason={} hook={} pid={} comm={} rule={} policy={} class={}{}{} id={}",
            if denial.enforced { "denied" } else { "would-deny" },
            Zone(denial.source.scid),
            denial.source.snid,
            Zone(denial.target.scid),
            denial.target.snid,
            Place(denial),
            denial.permission,
            denial.reason.name(),
            denial.hook,
            denial.pid,
            Name(unpadded(&denial.comm)),
            denial.rule,
            by.version,
            denial.class.name(),
            if denial.path.is_empty() { "" } else { " path=" },
            Name(denial.path),
            Id(id),
        ),
    );
    if by.phase != Phase::Execution {
        let _ = fmt::write(&mut line, format_args!(" phase={}", by.phase.name()));
    }
    if denial.call > 0 {
        let _ = fmt::write(&mut line, format_args!(" syscall={}", denial.call));
    }
    if held > 0 {
        let _ = fmt::write(&mut line, format_args!(" suppressed={held}"));
    }
    if denial.enforced {
        pr_warn!("{}\n", line.as_str());
    } else {
        pr_notice!("{}\n", line.as_str());
    }
}
