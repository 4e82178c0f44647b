// SPDX-License-Identifier: GPL-2.0

//! The denials, flows, used rules, ports and processes that the module has recorded since the
//! manager last collected them. They wait here while no manager runs.
//!
//! There are two sets of tables. Hooks add to one under the RCU read lock. [`take`] switches to the
//! other, waits for a grace period and drains the first, so every count is either reported once or
//! reported as lost.

use crate::engine::counting::{self, BusyCounts, Counts, Lane, LANES};
use crate::engine::outside::Address;
use crate::engine::records::{header, kind, process, FlowKey, Verdict};
use crate::engine::spool::Spool;
use crate::engine::Peer;
use crate::sys::handover::{self, Record, Sink};
use crate::sys::sync::lock;
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::{clock, count, prf};
use core::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use kernel::{alloc::KVVec, prelude::*};

/// The length of a recording period in seconds. Flows and processes that are still active are
/// recorded again in each period.
const PERIOD_SECONDS: u64 = 60;

/// The seconds without a collection after which the module dates the flows itself.
const OVERDUE_SECONDS: u64 = 2;

/// The words for denials, 1 MiB. A denial without a path takes about 35.
const SPOOL_WORDS: usize = 1 << 17;

// The counters of what could not be recorded because a table was full.
const LOST_FLOWS: usize = 0;
const LOST_DETAILS: usize = 1;
const LOST_DENIALS: usize = 2;

type Flows = BusyCounts<4096, 6>;

// Flows are recorded in four separate tables, by verdict and by kind of peer, so that a flood of
// one kind of flow cannot displace the records of the other kinds.
const ALLOWED: usize = 0;
const ALLOWED_WITH_ADDRESS: usize = 1;
const REFUSED_FROM_ZONES: usize = 2;
const REFUSED_FROM_OUTSIDE: usize = 3;

struct Tables {
    /// The denials, and all records that a predecessor has passed on.
    spool: Spool<SPOOL_WORDS>,
    flows: [Flows; 4],
    rules: Counts<4096, 2>,
    ports: Counts<16384, 1>,
    processes: Counts<512, { process::WORDS }>,
    // The counters are spread over the CPUs to avoid contention.
    lost: [Lane<[AtomicU64; 3]>; LANES],
}

static TABLES: [Tables; 2] = [const { Tables::new() }; 2];
/// Counts how often the two sets in [`TABLES`] have been swapped, which happens when the manager
/// collects their records. The lowest bit selects the set that hooks add to. The count starts at 1,
/// so that [`Ticket::NONE`], which is 0, is never valid.
static SWITCHES: AtomicU64 = AtomicU64::new(1);
static SEED: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];
static PERIOD: AtomicU16 = AtomicU16::new(0);
/// When the current one-minute recording period began, in seconds since 1970; 0 until the manager
/// first collects the records.
static PERIOD_START: AtomicU64 = AtomicU64::new(0);
/// When the records were last collected, or else when the module was loaded, in seconds since 1970.
static TAKEN: AtomicU64 = AtomicU64::new(0);

/// Chooses the random seed for the hash tables that record flows, rules, ports and processes.
/// Called before any hook runs.
pub(crate) fn init() {
    TAKEN.store(clock::now(), Ordering::Relaxed);
    for word in &SEED {
        word.store(prf::random(), Ordering::Relaxed);
    }
}

/// Returns the number of the current recording period. A period lasts about a minute, and active
/// flows and processes are recorded once in each.
#[inline(always)]
pub(crate) fn period() -> u16 {
    PERIOD.load(Ordering::Relaxed)
}

/// Hashes a key, such as that of a flow to be recorded, with the random seed that [`init`] chose.
#[inline(always)]
pub(crate) fn hash<const N: usize>(key: &[u64; N]) -> u64 {
    counting::hash(
        SEED.each_ref().map(|word| word.load(Ordering::Relaxed)),
        key,
    )
}

#[inline(always)]
fn active<'a>(_held: &'a Held<'_>) -> (&'a Tables, u64) {
    let switches = SWITCHES.load(Ordering::Acquire);
    // Cannot panic: the index is reduced modulo the number of sets.
    (&TABLES[switches as usize % 2], switches)
}

/// A handle to the counter of a recorded flow, valid until the manager next collects the recorded
/// flows. It holds the counter's table and slot, and the value that [`SWITCHES`] had when it was
/// made, so that an expired handle can be detected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ticket(pub(super) u64);

impl Ticket {
    /// The handle that refers to no counter. A caller that has it must record each flow with
    /// [`add_flow`].
    pub(crate) const NONE: Self = Self(0);
    /// A placeholder for the handle to a flow's counter, used when the node is configured not to
    /// record the flow. It never expires, and counting through it does nothing.
    pub(crate) const UNRECORDED: Self = Self(1);

    /// Returns the flow counter that this handle refers to; `None` if the manager has collected the
    /// records since the handle was made. Any context.
    #[inline(always)]
    pub(crate) fn counter<'a>(self, held: &'a Held<'_>) -> Option<Counter<'a>> {
        let (tables, switches) = active(held);
        // Cannot panic: the index is reduced modulo the number of tables.
        let flows = (self.0 >> 18 == switches).then(|| &tables.flows[(self.0 >> 16) as usize % 4]);
        (flows.is_some() || self == Self::UNRECORDED).then_some(Counter(flows, self.0 as u16))
    }
}

/// The counter of how many flows of one kind, such as from `web` to `db` on port 5432, have started
/// since the manager last collected the counts.
pub(crate) struct Counter<'a>(Option<&'a Flows>, u16);

impl Counter<'_> {
    /// Counts one more flow if `is_new` is `Some(true)`, which means that the packet starts a new
    /// flow.
    #[inline(always)]
    pub(crate) fn add(self, is_new: Option<bool>) {
        if let (Some(flows), Some(true)) = (self.0, is_new) {
            flows.count(count::processor(), self.1.into());
        }
    }
}

/// Records a flow for the manager, and increments the record's counter if the flow is new. Returns
/// a handle through which later flows with the same key can be counted without a lookup. Any
/// context.
pub(crate) fn add_flow(key: &FlowKey, is_new: bool, held: &Held<'_>) -> Ticket {
    let (tables, switches) = active(held);
    let add = |table: usize, key: &FlowKey| {
        let (flows, words) = (tables.flows.get(table)?, key.encode());
        let slot = flows.slot(hash(&words), &words)?;
        if is_new {
            flows.count(count::processor(), slot);
        }
        Some(Ticket(switches << 18 | (table << 16 | slot) as u64))
    };
    let plain = FlowKey {
        address: Address(0, 0),
        client_port: 0,
        ..*key
    };
    let ticket = match key.verdict {
        // If the table that records allowed flows with their peer's address is full, record the
        // flow without the address, so that it is still counted.
        Verdict::Allowed if key.address != plain.address => {
            add(ALLOWED_WITH_ADDRESS, key).or_else(|| add(ALLOWED, &plain))
        }
        Verdict::Allowed => add(ALLOWED, &plain),
        _ if key.source == Peer::OUTSIDE => add(REFUSED_FROM_OUTSIDE, key),
        _ => add(REFUSED_FROM_ZONES, key),
    };
    ticket.unwrap_or_else(|| {
        tables.lose(if is_new { LOST_FLOWS } else { LOST_DETAILS }, 1);
        Ticket::NONE
    })
}

/// Records a denial's event, given as its netlink attributes. `count` includes the suppressed
/// denials that the event reports. Returns whether it is the first since the last collection. Any
/// context.
pub(crate) fn add_denial(attributes: &[u8], count: u64) -> bool {
    let padded = attributes.chunks(8).map(|bytes| {
        u64::from_ne_bytes(core::array::from_fn(|at| {
            bytes.get(at).copied().unwrap_or(0)
        }))
    });
    let len = 2 + padded.len();
    let words = Iterator::chain([count, attributes.len() as u64].into_iter(), padded);
    ptrmap::read(|held| {
        let (tables, _) = active(held);
        let offset = tables.spool.append(kind::DENIAL, len, words);
        if offset.is_none() {
            tables.lose(LOST_DENIALS, count);
        }
        offset == Some(0)
    })
}

/// Records that a rule of this policy version was used in a decision. Any context.
pub(crate) fn add_rule(policy_version: u64, rule: u32) {
    ptrmap::read(|held| add_detail(held, |tables| &tables.rules, &[policy_version, rule.into()]));
}

/// Records that a process uses a local port. Returns false if the table is full. Any context.
pub(crate) fn add_port(pid: u32, protocol: u8, port: u16, held: &Held<'_>) -> bool {
    let word = u64::from(pid) << 32 | u64::from(protocol) << 16 | u64::from(port);
    add_detail(held, |tables| &tables.ports, &[word])
}

/// Records the description of a process for the manager to collect. Returns false if the table of
/// processes is full. Any context.
pub(crate) fn add_process(words: &[u64; process::WORDS], held: &Held<'_>) -> bool {
    add_detail(held, |tables| &tables.processes, words)
}

#[inline(always)]
fn add_detail<const SLOTS: usize, const WORDS: usize>(
    held: &Held<'_>,
    table: impl FnOnce(&Tables) -> &Counts<SLOTS, WORDS>,
    key: &[u64; WORDS],
) -> bool {
    let (tables, _) = active(held);
    let is_added = table(tables).add(hash(key), key, 0);
    if !is_added {
        tables.lose(LOST_DETAILS, 1);
    }
    is_added
}

/// Appends a record to a netlink reply. If memory is short, appends no part of it.
pub(crate) fn push(reply: &mut KVVec<u64>, kind: u32, [words, more]: [&[u64]; 2]) -> Result {
    let len = words.len() + more.len();
    reply.reserve(1 + len, GFP_KERNEL)?;
    reply.push(header(kind, len), GFP_KERNEL)?;
    reply.extend_from_slice(words, GFP_KERNEL)?;
    Ok(reply.extend_from_slice(more, GFP_KERNEL)?)
}

/// Dates the flows while no manager collects them. Called once a second. Process context; sleeps.
pub(crate) fn each_second() {
    let _one = lock::RECORDS.lock();
    if TAKEN.load(Ordering::Relaxed).abs_diff(clock::now()) >= OVERDUE_SECONDS {
        stamp_flows();
    }
}

fn stamp_flows() {
    // The time is rounded up, so that no flow is dated before it began.
    let now = (clock::now() as u32).saturating_add(1);
    for table in TABLES.iter().flat_map(|tables| &tables.flows) {
        table.stamp(now);
    }
}

/// Passes on the records that no manager has collected. No command is running.
pub(crate) fn export(sink: &mut Sink) {
    stamp_flows();
    for tables in &TABLES {
        // The sink keeps its first error.
        let _ = tables.each(&mut |kind, words| {
            sink.put(handover::kind::RECORDED, words, &kind.to_ne_bytes());
            Ok(())
        });
    }
}

/// Takes one of them. If there is no room for it, it counts as lost.
pub(crate) fn import(record: &Record<'_>) -> Result {
    let kind = u32::from_ne_bytes(*record.bytes.first_chunk().ok_or(EINVAL)?);
    ptrmap::read(|held| {
        let (tables, _) = active(held);
        let words = record.words.iter().copied();
        if kind == kind::LOST {
            let [flows, details, denials, since] = record.first();
            tables.lose(LOST_FLOWS, flows);
            tables.lose(LOST_DETAILS, details);
            tables.lose(LOST_DENIALS, denials);
            TAKEN.fetch_min(since, Ordering::Relaxed);
        } else if tables.spool.append(kind, words.len(), words).is_none() {
            let [denials, .., flows] = record.first::<7>();
            match kind {
                kind::DENIAL => tables.lose(LOST_DENIALS, denials),
                kind::FLOW if flows > 0 => tables.lose(LOST_FLOWS, flows),
                _ => tables.lose(LOST_DETAILS, 1),
            }
        }
    });
    Ok(())
}

/// Removes and returns all records, for the manager. About once a minute, it also causes the flows
/// and processes that are still active to be recorded again. `now` is in seconds. Process context;
/// sleeps.
pub(crate) fn take(now: u64) -> KVVec<u64> {
    let _one = lock::RECORDS.lock();
    let start = PERIOD_START.load(Ordering::Relaxed);
    if start.abs_diff(now) >= PERIOD_SECONDS {
        PERIOD_START.store(now, Ordering::Relaxed);
        if start != 0 {
            PERIOD.fetch_add(1, Ordering::Relaxed);
            // Invalidate the cached verdicts, so that the next packet of each active flow gets the
            // full check, which records the flow again for the new period.
            super::changed();
        }
    }
    let mut reply = KVVec::new();
    if !TABLES.iter().all(Tables::is_empty) {
        // Cannot panic: the index is reduced modulo the number of sets.
        let full = &TABLES[SWITCHES.fetch_add(1, Ordering::AcqRel) as usize % 2];
        ptrmap::wait_for_readers();
        let copied = full.each(&mut |kind, words| push(&mut reply, kind, [words, &[]]));
        if copied.is_err() {
            // Memory is short. The records stay in their tables, and the manager collects them later.
            return KVVec::new();
        }
        full.clear();
    }
    TAKEN.store(now, Ordering::Relaxed);
    reply
}

impl Tables {
    const fn new() -> Self {
        Self {
            spool: Spool::new(),
            flows: [const { Flows::new() }; 4],
            rules: Counts::new(),
            ports: Counts::new(),
            processes: Counts::new(),
            lost: [const { Lane([const { AtomicU64::new(0) }; 3]) }; LANES],
        }
    }

    fn lose(&self, counter: usize, lost: u64) {
        // Cannot panic: the index is reduced modulo `LANES`, the length of the array.
        if let Some(counter) = self.lost[count::processor() % LANES].0.get(counter) {
            counter.fetch_add(lost, Ordering::Relaxed);
        }
    }

    fn lost(&self) -> [u64; 3] {
        [LOST_FLOWS, LOST_DETAILS, LOST_DENIALS].map(|kind| {
            self.lost
                .iter()
                .map(|lane| lane.0[kind].load(Ordering::Relaxed))
                .sum()
        })
    }

    fn is_empty(&self) -> bool {
        self.spool.is_empty()
            && self.flows.iter().all(Flows::is_empty)
            && self.rules.is_empty()
            && self.ports.is_empty()
            && self.processes.is_empty()
            && self.lost() == [0; 3]
    }

    /// Passes the kind and the words of each record to `visit`, up to its first error. Denials
    /// come first.
    fn each(&self, visit: &mut dyn FnMut(u32, &[u64]) -> Result) -> Result {
        self.spool.each(&mut *visit)?;
        for flow in self.flows.iter().flat_map(Flows::entries) {
            let [a, b, c, d, e, f] = flow.key;
            let times = u64::from(flow.first) << 32 | u64::from(flow.last);
            visit(kind::FLOW, &[a, b, c, d, e, f, flow.count, times])?;
        }
        for (_, key, _) in self.rules.entries() {
            visit(kind::RULE, &key)?;
        }
        for (_, key, _) in self.processes.entries() {
            visit(kind::PROCESS, &key)?;
        }
        for (_, key, _) in self.ports.entries() {
            visit(kind::PORT, &key)?;
        }
        match self.lost() {
            [0, 0, 0] => Ok(()),
            [flows, details, denials] => {
                let since = TAKEN.load(Ordering::Relaxed);
                visit(kind::LOST, &[flows, details, denials, since])
            }
        }
    }

    /// No hook may use these tables meanwhile.
    fn clear(&self) {
        self.spool.clear();
        self.flows.iter().for_each(Flows::clear);
        self.rules.clear();
        self.processes.clear();
        self.ports.clear();
        for lost in self.lost.iter().flat_map(|lane| &lane.0) {
            if lost.load(Ordering::Relaxed) != 0 {
                lost.store(0, Ordering::Relaxed);
            }
        }
    }
}
