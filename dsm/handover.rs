// SPDX-License-Identifier: GPL-2.0

//! The state that passes from a running module to its successor (docs/internals/module-replacement.md), as records of words and bytes.
//!
//! The records are a format between releases. A successor reads those of every earlier one, so a kind keeps its number and
//! the meaning of its words; a change adds words or kinds, and raises `VERSION` in `sys/shim/handover.c`. Caches are not passed.
#![forbid(unsafe_code)]

use crate::netlink::transfer;
use crate::state::{launch, levels, nodes, objects, owners, policy, program_signer, replies, signers, sockets, tasks, transport};
use crate::sys::handover::{kind, Record, Sink, Table};
use crate::{audit, counters};
use kernel::prelude::*;

static TABLES: [(u32, &dyn Table); 7] = [
    (kind::TASK, tasks::TABLE),
    (kind::LAUNCH, launch::TABLE),
    (kind::FILE, owners::FILE_TABLE),
    (kind::CRED, owners::CRED_TABLE),
    (kind::SOCKET, sockets::handover::TABLE),
    (kind::OTHER_SOCKET, sockets::handover::OTHER_TABLE),
    (kind::OBJECT, objects::TABLE),
];

/// Passes on what commands have set; none is running. `EAGAIN`, before any record: a policy is on its way in.
pub(crate) fn export_settings(sink: &mut Sink) -> Result {
    if transfer::is_any_open() {
        return Err(EAGAIN);
    }
    nodes::handover::export(sink)?;
    signers::export(sink);
    program_signer::export(sink);
    policy::export(sink);
    levels::export(sink);
    transport::export(sink);
    for (kind, table) in TABLES {
        sink.put(kind::ROOM, &[kind.into(), table.count()], &[]);
    }
    Ok(())
}

/// Passes on what hooks have learned; none is running.
pub(crate) fn export_objects(sink: &mut Sink) -> Result {
    for (kind, table) in TABLES {
        table.export(kind, sink);
    }
    sockets::handover::export(sink);
    owners::export(sink);
    replies::export(sink);
    audit::export(sink);
    counters::export(sink);
    Ok(())
}

fn table(kind: u32) -> Result<&'static dyn Table> {
    TABLES.iter().find(|it| it.0 == kind).map(|it| it.1).ok_or(EINVAL)
}

/// Takes a record of the predecessor.
pub(crate) fn import(record: &Record<'_>) -> Result {
    match record.kind {
        kind::IDENTITY..=kind::NETWORKS => nodes::handover::import(record).map_err(|it| it.errno())?,
        kind::ANCHOR => signers::set_anchor(record.bytes).map_err(|it| it.errno())?,
        kind::SIGNERS => signers::import(record.bytes).map_err(|it| it.errno())?,
        kind::PROGRAM_SIGNER => program_signer::set(record.bytes)?,
        kind::POLICY => policy::import(record).map_err(|it| it.errno())?,
        kind::LEVELS => levels::import(record),
        kind::TRANSPORT | kind::VERIFIED => transport::import(record)?,
        kind::ROOM => {
            let [kind, count] = record.first();
            // Objects are created until the hooks stop.
            table(kind as u32)?.reserve(count + count / 8 + 1024)?;
        }
        kind::LAST_SOCKET => sockets::handover::import(record),
        kind::LOST_OWNERS => owners::import(record),
        kind::REPLY_KEY | kind::REPLY => replies::import(record),
        kind::AUDIT => audit::import(record),
        kind::COUNTER => counters::import(record),
        kind => table(kind)?.import(record)?,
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
