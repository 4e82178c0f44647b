// SPDX-License-Identifier: GPL-2.0

//! The flows, used rules, ports and processes that the module has recorded since the manager last
//! collected them.
//!
//! There are two sets of tables. Hooks add to one under the RCU read lock. [`take`] switches to the
//! other, waits for a grace period and drains the first, so every count is either reported once or
//! reported as lost.

use crate::engine::counting::{self, BusyCounts, Counts, Lane, LANES};
use crate::engine::outside::Address;
use crate::engine::records::{header, kind, process, FlowKey, Verdict};
use crate::engine::Peer;
use crate::sys::sync::lock;
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::{count, prf};
use core::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use kernel::{alloc::KVVec, prelude::*};

/// The length of a recording period in seconds. Flows and processes that are still active are
/// recorded again in each period.
const PERIOD_SECONDS: u64 = 60;

type Flows = BusyCounts<4096, 6>;

// Flows are recorded in four separate tables, by verdict and by kind of peer, so that a flood of
// one kind of flow cannot displace the records of the other kinds.
const ALLOWED: usize = 0;
const ALLOWED_WITH_ADDRESS: usize = 1;
const REFUSED_FROM_ZONES: usize = 2;
const REFUSED_FROM_OUTSIDE: usize = 3;

struct Tables {
    flows: [Flows; 4],
    rules: Counts<4096, 2>,
    ports: Counts<16384, 1>,
    processes: Counts<512, { process::WORDS }>,
    // Counts what could not be recorded because a table was full: first new flows, then everything
    // else. The counters are spread over the CPUs to avoid contention.
    lost: [Lane<[AtomicU64; 2]>; LANES],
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

/// Chooses the random seed for the hash tables that record flows, rules, ports and processes.
/// Called before any hook runs.
pub(crate) fn init() {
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
        tables.lose(is_new);
        Ticket::NONE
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
        tables.lose(false);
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

/// Removes and returns all recorded flows, rules, ports and processes, for the manager. About once
/// a minute, it also causes the flows and processes that are still active to be recorded again.
/// `now` is in seconds. Process context; sleeps.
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
    if TABLES.iter().all(Tables::is_empty) {
        return reply;
    }
    let full = SWITCHES.fetch_add(1, Ordering::AcqRel) as usize % 2;
    ptrmap::wait_for_readers();
    // Ignore a failure to allocate memory for the netlink reply. The records that did not fit stay
    // in their tables, and the manager collects them later.
    let _ = TABLES.get(full).map(|tables| tables.drain(&mut reply));
    reply
}

impl Tables {
    const fn new() -> Self {
        Self {
            flows: [const { Flows::new() }; 4],
            rules: Counts::new(),
            ports: Counts::new(),
            processes: Counts::new(),
            lost: [const { Lane([const { AtomicU64::new(0) }; 2]) }; LANES],
        }
    }

    fn lose(&self, is_flow: bool) {
        // Cannot panic: the index is reduced modulo `LANES`, the length of the array.
        let [flows, details] = &self.lost[count::processor() % LANES].0;
        if is_flow { flows } else { details }.fetch_add(1, Ordering::Relaxed);
    }

    fn lost(&self) -> [u64; 2] {
        [0, 1].map(|kind| {
            self.lost
                .iter()
                .map(|lane| lane.0[kind].load(Ordering::Relaxed))
                .sum()
        })
    }

    fn is_empty(&self) -> bool {
        self.flows.iter().all(Flows::is_empty)
            && self.rules.is_empty()
            && self.ports.is_empty()
            && self.processes.is_empty()
            && self.lost() == [0; 2]
    }

    /// Moves all recorded flows, rules, processes and ports from these tables into a netlink reply.
    /// No hook may use these tables meanwhile.
    fn drain(&self, reply: &mut KVVec<u64>) -> Result {
        for table in &self.flows {
            table.drain(|key, count| push(reply, kind::FLOW, [key, &[count]]))?;
        }
        self.rules
            .drain(|key, _| push(reply, kind::RULE, [key, &[]]))?;
        self.processes
            .drain(|key, _| push(reply, kind::PROCESS, [key, &[]]))?;
        self.ports
            .drain(|key, _| push(reply, kind::PORT, [key, &[]]))?;
        if self.lost() != [0; 2] {
            push(reply, kind::LOST, [&self.lost(), &[]])?;
            for lost in self.lost.iter().flat_map(|lane| &lane.0) {
                lost.store(0, Ordering::Relaxed);
            }
        }
        Ok(())
    }
}
