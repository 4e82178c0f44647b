// SPDX-License-Identifier: GPL-2.0

//! What has happened since the module was loaded, by kind. One counter per CPU; adding takes no
//! lock, reading sums up.
#![forbid(unsafe_code)]

use crate::engine::Reason;
use crate::sys::count;
use crate::text::Text;
use crate::sys::handover::{kind, Record, Sink};

/// Something that is counted. What the C side counts comes first, some of it counted here, too.
#[derive(Clone, Copy)]
#[repr(u32)]
pub(crate) enum Event {
    /// A packet left with a label.
    OutLabelled = count::OUT_LABELLED,
    /// Its socket had reserved no room for that.
    OutInserted = count::OUT_INSERTED,
    /// A packet was dropped, because its options leave no room for a label.
    OutNoRoom = count::OUT_NO_ROOM,
    /// A packet was dropped, because its own IPv6 extension headers hold a label or a route.
    OutDeceiving = count::OUT_DECEIVING,
    /// A packet with a verified label came in.
    InLabelled = count::IN_LABELLED,
    /// A TCP segment without a label came in, of a flow whose peer is known.
    InBare = count::IN_BARE,
    /// A TCP segment left without a label: the peer has its flow's.
    OutBare = count::OUT_BARE,
    /// A packet without a label came in.
    InUnlabelled = count::IN_UNLABELLED,
    /// A packet left without a label because there is no key for its node.
    OutNoKey = count::C_END,
    /// A packet that the kernel made came in, under ScID 0.
    InKernel,
    /// A socket older than the module was taken over.
    Adopted,
    /// The state of a socket could not be kept.
    Lost,
    /// A packet was kept from leaving, for a reason that is counted, too.
    OutRefused,
    /// A socket was not made because there were too many.
    Full,
    /// A line of the log was held back: too many before it, or the same one lately.
    LineHeld,
    /// An event likewise.
    EventHeld,
    /// A UDP flow was forgotten early, or not recorded, because their table is near its limit.
    FlowsEvicted,
    /// The peer of a TCP flow has proved itself for all of it.
    FlowBound,
    /// A segment of no connection was left to TCP, which answers it by a reset.
    InStray,
    /// A packet between nodes, one end of which has an address that is no node's, counted as outside.
    Unmapped,
    /// A label was sealed again after NAT.
    Resealed,
    /// All sockets were checked after a change of the node map.
    MapSweep,
    /// A change of pods' addresses has invalidated the cached verdicts.
    PodInvalidation,
    /// A process has waited until PID 1's mounts were read again.
    MountWait,
    /// One for each reason: refused.
    Refused,
}

const REFUSED: u32 = Event::Refused as u32;
const REASONS: u32 = Reason::ALL.len() as u32;

const NAMES: [&str; REFUSED as usize] = [
    "out-labelled",
    "out-inserted",
    "out-no-room",
    "out-deceiving",
    "flows-aborted",
    "datagrams-withdrawn",
    "rejected",
    "in-labelled",
    "in-bare",
    "out-bare",
    "capture-lost",
    "out-held",
    "out-hold-failed",
    "in-unlabelled",
    "dns-lost",
    "host-timeouts",
    "out-tagged",
    "out-no-key",
    "in-kernel",
    "socket-adopted",
    "socket-lost",
    "out-refused",
    "sockets-full",
    "log-held",
    "events-held",
    "flows-evicted",
    "flow-bound",
    "in-stray",
    "unmapped",
    "resealed",
    "map-sweeps",
    "pod-invalidations",
    "mount-waits",
];

/// It has happened once more.
#[inline(always)]
pub(crate) fn add(event: Event) {
    count::add(event as u32);
}

/// Something was refused for a reason, or in permissive mode would have been.
pub(crate) fn add_refusal(reason: Reason, enforced: bool) {
    const { assert!(REFUSED + 2 * REASONS <= count::MOST) };
    let kind = if enforced { 0 } else { REASONS };
    count::add(REFUSED + kind + reason.number());
}

/// Prefix and rest of a counter's name; `None` after the last one.
fn name(index: u32) -> Option<(&'static str, &'static str)> {
    if let Some(name) = NAMES.get(index as usize) {
        return Some(("", name));
    }
    let index = index.checked_sub(REFUSED)?;
    let (prefix, reason) = if index < REASONS {
        ("refused-", index)
    } else {
        ("would-refuse-", index - REASONS)
    };
    Some((prefix, Reason::from_number(reason)?.name()))
}

/// How often it has happened, on all CPUs.
pub(crate) fn value(index: u32) -> u64 {
    count::sum(index)
}

/// All counters, each with its whole name.
pub(crate) fn all() -> impl Iterator<Item = (u32, Text<64>)> {
    (0..count::MOST).map_while(|index| {
        let (prefix, rest) = name(index)?;
        Some((index, Text::of(&format_args!("{prefix}{rest}"))))
    })
}

/// Passes them on by name, because their numbers differ between releases.
pub(crate) fn export(sink: &mut Sink) {
    for (index, name) in all().filter(|(index, _)| value(*index) != 0) {
        sink.put(kind::COUNTER, &[value(index)], name.as_bytes());
    }
}

/// Takes one.
pub(crate) fn import(record: &Record<'_>) {
    let [value] = record.first();
    if let Some((index, _)) = all().find(|(_, name)| name.as_bytes() == record.bytes) {
        count::add_many(index, value);
    }
}
