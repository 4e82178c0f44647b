// SPDX-License-Identifier: GPL-2.0

//! The state that passes from a running module to its successor (docs/internals/module-replacement.md), as records of words and bytes.
//!
//! The records are a format between releases. A successor reads those of the previous release, so a kind keeps its number and
//! the meaning of its words; a change adds words or kinds, and raises `VERSION` in `sys/shim/handover.c`. Caches are not passed.
#![forbid(unsafe_code)]

use crate::netlink::transfer;
use crate::state::{
    associations, files, hosts, launch, levels, nodes, objects, owners, policy, program_signer,
    quarantine, records, signers, sockets, tasks, transport, udp,
};
use crate::sys::handover::{kind, Record, Sink, Table};
use crate::{audit, counters, sys};
use core::sync::atomic::{AtomicU64, Ordering};
use kernel::prelude::*;

static TABLES: [(u32, &dyn Table); 10] = [
    (kind::TASK, tasks::TABLE),
    (kind::LAUNCH, launch::TABLE),
    (kind::FILE, owners::FILE_TABLE),
    (kind::CRED, owners::CRED_TABLE),
    (kind::SOCKET, sockets::handover::TCP_TABLE),
    (kind::SOCKET, sockets::handover::UDP_TABLE),
    (kind::OTHER_SOCKET, sockets::handover::OTHER_TABLE),
    (kind::OBJECT, objects::TABLE),
    (kind::FLOW, &udp::Passed),
    (kind::ASSOCIATION, associations::TABLE),
];

/// How many records the predecessor has for each.
static CENSUS: [AtomicU64; 10] = [const { AtomicU64::new(0) }; 10];

/// Passes on what commands have set; none is running. `EAGAIN`, before any record: a policy is on its way in.
pub(crate) fn export_settings(sink: &mut Sink) -> Result {
    if transfer::is_any_open() {
        return Err(EAGAIN);
    }
    nodes::handover::export(sink)?;
    signers::export(sink);
    program_signer::export(sink);
    files::export(sink);
    quarantine::export(sink)?;
    policy::export(sink);
    levels::export(sink);
    transport::export(sink);
    hosts::export(sink)
}

/// Passes on what hooks have learned; none is running.
pub(crate) fn export_objects(sink: &mut Sink) -> Result {
    for (kind, table) in TABLES {
        table.export(kind, sink);
    }
    sockets::handover::export(sink);
    owners::export(sink);
    udp::export(sink);
    records::export(sink);
    audit::export(sink);
    counters::export(sink);
    Ok(())
}

/// The index of the table that a record goes into.
fn index(record: &Record<'_>) -> Option<usize> {
    let of = |kind| TABLES.iter().position(|it| it.0 == kind);
    match record.kind {
        kind::SOCKET => Some(of(kind::SOCKET)? + usize::from(!sys::sockets::is_stream(record))),
        kind => of(kind),
    }
}

/// Counts a record of a trial run of the predecessor's [`export_objects`].
pub(crate) fn count(record: &Record<'_>) {
    if let Some(count) = index(record).and_then(|index| CENSUS.get(index)) {
        count.fetch_add(1, Ordering::Relaxed);
    }
}

/// Keeps memory for the records that were counted, and for objects that are created until the hooks stop.
pub(crate) fn reserve() -> Result {
    let counts = CENSUS.iter().map(|count| count.swap(0, Ordering::Relaxed));
    TABLES
        .iter()
        .zip(counts)
        .try_for_each(|((_, table), count)| table.reserve(count + count / 8 + 1024))
}

/// Takes a record of the predecessor.
pub(crate) fn import(record: &Record<'_>) -> Result {
    match record.kind {
        kind::IDENTITY..=kind::NETWORKS | kind::POD | kind::BLOCKED => {
            nodes::handover::import(record).map_err(|it| it.errno())?
        }
        kind::ANCHOR => signers::set_anchor(record.bytes).map_err(|it| it.errno())?,
        kind::SIGNERS => signers::import(record.bytes).map_err(|it| it.errno())?,
        kind::PROGRAM_SIGNER => program_signer::set(record.bytes)?,
        kind::LINKS => files::import(record.bytes)?,
        kind::POLICY => policy::import(record).map_err(|it| it.errno())?,
        kind::QUARANTINE => quarantine::set(record.bytes)
            .map(drop)
            .map_err(|it| it.errno())?,
        kind::LEVELS => levels::import(record),
        kind::TRANSPORT | kind::VERIFIED => transport::import(record)?,
        kind::HOST => hosts::import(record).map_err(|it| it.errno())?,
        kind::LAST_SOCKET => sockets::handover::import(record),
        kind::LOST_OWNERS => owners::import(record),
        kind::FLOW_KEYS => udp::import(record),
        kind::RECORDED => records::import(record)?,
        kind::AUDIT => audit::import(record),
        kind::COUNTER => counters::import(record),
        _ => index(record)
            .and_then(|index| TABLES.get(index))
            .ok_or(EINVAL)?
            .1
            .import(record)?,
    }
    Ok(())
}

/// Frees the memory that no import has used.
pub(crate) fn finish() {
    for (_, table) in TABLES {
        // It allocates nothing.
        let _ = table.reserve(0);
    }
}
