// SPDX-License-Identifier: GPL-2.0

//! `task-get` and `task-set`: read and change the zones of processes.

use super::request::Request;
use crate::engine::netlink::numbers::{operation, task as attr};
use crate::engine::ScId;
use crate::hooks::files::shared;
use crate::hooks::processes::{containers, programs, workload};
use crate::hooks::sockets::{identity, revoke};
use crate::refusal::Refusal;
use crate::state::{launch, sockets, tasks};
use crate::sys::genl::message::{Message, Writer, SMALL};
use crate::sys::lookup;
use crate::sys::sync::ptrmap;
use crate::sys::task::TaskRef;
use kernel::{alloc::KVVec, prelude::*};

/// A task in a reply.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    pid: u32,
    zone: ScId,
}

impl Entry {
    fn of(task: TaskRef<'_>) -> Self {
        Self {
            pid: lookup::visible_pid(task),
            zone: zone_of(task),
        }
    }

    pub(super) fn write(self, reply: &mut Writer<'_>) {
        reply.u32(attr::PID, self.pid).u32(attr::SCID, self.zone.0);
    }
}

fn zone_of(task: TaskRef<'_>) -> ScId {
    ptrmap::read(|held| tasks::scid(task, held))
}

/// Calls `f` with the task that the request names, which by default is the sender.
fn with_task<R>(request: &Request<'_>, f: impl FnOnce(TaskRef<'_>) -> R) -> Result<R, Refusal> {
    let pid = request.u32(attr::PID);
    lookup::with_task(pid, f).ok_or(Refusal::NoProcess {
        pid: pid.unwrap_or(0),
    })
}

/// `task-get`.
pub(super) fn get(request: &Request<'_>) -> Result<(), Refusal> {
    let entry = match request.u32(attr::PEER_OF) {
        Some(fd) => Entry {
            pid: 0,
            zone: peer_zone(fd).ok_or(Refusal::NoPeer)?,
        },
        None => with_task(request, Entry::of)?,
    };
    let mut reply = Message::reply_to(request.sender, operation::TASK_GET, SMALL)?;
    entry.write(&mut reply);
    Ok(reply.send_to(request.sender)?)
}

/// The zone that owns the other end of one of the sender's AF_UNIX connections.
fn peer_zone(fd: u32) -> Option<ScId> {
    let zone = lookup::with_socket(fd, |sock| sockets::owner_now(sock.unix_peer()?.sock()))?;
    zone.filter(|zone| *zone != ScId::KERNEL)
}

/// The dump of `task-get`: the processes outside the default zone, and the threads whose zone is not their process's.
pub(super) fn list() -> Result<KVVec<Entry>> {
    // Nothing can be allocated during the visit. The margin is for tasks that start between the two visits.
    let mut room = 64usize;
    for_each_listed(|_| room = room.saturating_add(1));
    let mut entries = KVVec::with_capacity(room, GFP_KERNEL)?;
    for_each_listed(|entry| {
        let _ = entries.push_within_capacity(entry);
    });
    Ok(entries)
}

fn for_each_listed(mut visit: impl FnMut(Entry)) {
    lookup::for_each_task(&mut |task, leader| {
        if task.is_kernel() {
            return;
        }
        let is_leader = task.key() == leader.key();
        let implied = if is_leader {
            ScId::DEFAULT
        } else {
            zone_of(leader)
        };
        let entry = Entry::of(task);
        if entry.pid != 0 && entry.zone != implied {
            visit(entry);
        }
    });
}

/// `task-set`.
pub(super) fn set(request: &Request<'_>) -> Result<(), Refusal> {
    let zone = ScId(request.need_u32(attr::SCID, "scid")?);
    if zone == ScId::KERNEL || zone == ScId::OUTSIDE {
        return Err(Refusal::ProcessScid { found: zone.0 });
    }
    let adopt = request.is_set(attr::ADOPT);
    let port = request.u16(attr::PORT).unwrap_or(0);
    with_task(request, |task| {
        if task.is_kernel() {
            return Err(Refusal::KernelThread);
        }
        programs::may_move(task, zone, adopt)?;
        move_process(task, zone, adopt, port).map_err(|error| explain(error, task, adopt))
    })?
}

/// Moves all threads of the task's process. With `adopt` it has to be in the default zone, and its sockets follow.
/// Rules then see its listening sockets under `port`, unless that is 0.
fn move_process(task: TaskRef<'_>, zone: ScId, adopt: bool, port: u16) -> Result {
    if adopt && (zone_of(task) != ScId::DEFAULT || workload::holds_mptcp(task)) {
        return Err(EBUSY);
    }
    if adopt {
        shared::adopting(task, zone)?;
    }
    tasks::set_process(task, zone)?;
    launch::forget(task);
    containers::entered(task, zone);
    identity::leave(task, zone);
    let adopted = match adopt {
        true => workload::adopt_sockets(task, zone, port),
        false => Ok(()),
    };
    revoke::connections_of(task, zone);
    adopted
}

/// Finds the reason for an error of [`move_process`].
fn explain(error: Error, task: TaskRef<'_>, adopt: bool) -> Refusal {
    if error == ENOMEM {
        Refusal::NoTaskMemory
    } else if error != EBUSY {
        error.into()
    } else if task.shares_memory() {
        Refusal::SharedMemory
    } else if adopt && !task.is_watched() {
        Refusal::NotAdoptable
    } else {
        Refusal::Traced
    }
}
