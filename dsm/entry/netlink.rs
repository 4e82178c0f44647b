// SPDX-License-Identifier: GPL-2.0

//! The netlink family's commands as `genl.c` decoded them, turned into safe values and handed to
//! `crate::netlink`; the answers go back the same way. Each runs in process context.

use super::define::entries;
use super::errno;
use crate::counters;
use crate::engine::ScId;
use crate::hooks::processes::{containers, programs};
use crate::netlink;
use crate::refusal::Refusal;
use crate::sys::bindings::{self, dsm_nl_fault, dsm_nl_port, dsm_nl_request};
use crate::sys::errors;
use crate::sys::genl::Request;
use crate::sys::net::SockRef;
use crate::sys::task::TaskRef;
use crate::text::Text;
use kernel::{ffi::c_int, prelude::*};

/// Tells the fault and returns the errno.
fn answer(result: Result<(), Refusal>, command: &str, fault: &mut dsm_nl_fault) -> c_int {
    let Err(refusal) = result else {
        return 0;
    };
    let text = Text::<{ bindings::DSM_NL_TEXT as usize - 1 }>::of(&refusal);
    fault.attr = refusal.attribute();
    for (to, from) in fault.text.iter_mut().zip(text.as_bytes()) {
        *to = *from;
    }
    let whole = Text::<160>::of(&refusal);
    pr_warn!("{command} refused: {}\n", whole.as_str());
    refusal.errno().to_errno()
}

entries! {
    fn dsm_nl_on_status(status: *mut bindings::dsm_nl_status) {
        // SAFETY: `status` is `genl.c`'s, valid and its alone.
        *unsafe { &mut *status } = netlink::status();
    }

    fn dsm_nl_on_lapses(buffer: *mut u8, size: usize) -> usize {
        // SAFETY: the buffer is `genl.c`'s, has this size and is its alone. Zeroing it makes it a valid slice.
        crate::state::files::lapses(unsafe {
            buffer.write_bytes(0, size);
            core::slice::from_raw_parts_mut(buffer, size)
        })
    }

    fn dsm_nl_on_counter(index: u32, counter: *mut bindings::dsm_nl_counter) -> bool {
        let Some((prefix, name)) = counters::name(index) else {
            return false;
        };
        // SAFETY: `counter` is `genl.c`'s, valid and its alone.
        let to = unsafe { &mut *counter };
        to.name.fill(0);
        // The last byte stays zero.
        let last = to.name.len() - 1;
        let text = Iterator::chain(prefix.bytes(), name.bytes());
        for (to, from) in to.name.iter_mut().take(last).zip(text) {
            *to = from;
        }
        to.value = counters::value(index);
        true
    }

    fn dsm_nl_on_command(raw: *const dsm_nl_request, fault: *mut dsm_nl_fault) -> c_int {
        // SAFETY: `genl.c`'s request, its message and the fault are valid for the call.
        let (command, request, fault) = unsafe { ((*raw).command, &Request::from_raw(&*raw), &mut *fault) };
        let (name, result) = match command {
            bindings::DSI_CMD_CONFIG_SET => ("config-set", netlink::config_set(request)),
            bindings::DSI_CMD_SIGNERS_SET => ("signers-set", netlink::signers_set(request)),
            bindings::DSI_CMD_NODE_RELEASE => ("node-release", netlink::node_release(request)),
            bindings::DSI_CMD_POLICY_BEGIN => ("policy-begin", netlink::policy_begin(request)),
            bindings::DSI_CMD_POLICY_DATA => ("policy-data", netlink::policy_data(request)),
            bindings::DSI_CMD_POLICY_ABORT => ("policy-abort", netlink::policy_abort(request.port())),
            bindings::DSI_CMD_NODE_SET => ("node-set", netlink::node_set(request)),
            bindings::DSI_CMD_NODE_DEL => ("node-del", netlink::node_del(request)),
            bindings::DSI_CMD_NETWORKS_SET => ("networks-set", netlink::networks_set(request)),
            bindings::DSI_CMD_BLOCKED_SET => ("blocked-set", netlink::blocked_set(request)),
            bindings::DSI_CMD_PODS_SET => ("pods-set", netlink::pods_set(request)),
            bindings::DSI_CMD_TRANSPORT_SET => ("transport-set", netlink::transport_set(request)),
            bindings::DSI_CMD_KEY_SET => ("key-set", netlink::key_set(request)),
            bindings::DSI_CMD_HOSTS_SET => ("hosts-set", netlink::hosts_set(request)),
            bindings::DSI_CMD_DNS_RESET => ("dns-reset", netlink::dns_reset(request)),
            _ => return errors::not_supported().to_errno(),
        };
        answer(result, name, fault)
    }

    fn dsm_nl_on_policy_commit(raw: *const dsm_nl_request, version: *mut u64, fault: *mut dsm_nl_fault) -> c_int {
        // SAFETY: as above, and so is the version.
        let (request, version, fault) = unsafe { (Request::from_raw(&*raw), &mut *version, &mut *fault) };
        answer(netlink::policy_commit(&request).map(|new| *version = new), "policy-commit", fault)
    }

    fn dsm_nl_on_release(from: *const dsm_nl_port) {
        // SAFETY: the argument is valid for the call.
        netlink::port_released(unsafe { *from }.into());
    }

    fn dsm_nl_on_sweep() {
        netlink::sweep();
    }

    fn dsm_nl_on_node_next(after: u32, node: *mut bindings::dsm_nl_node) -> bool {
        // SAFETY: `node` is `genl.c`'s, valid and its alone.
        let to = unsafe { &mut *node };
        netlink::node_next(after).map(|next| *to = next).is_some()
    }

    fn dsm_nl_on_task_get(task: *const bindings::task_struct) -> u32 {
        // SAFETY: the task is not freed during the call. May be called under `rcu_read_lock`.
        netlink::task_get(unsafe { TaskRef::from_raw(task) }).0
    }

    fn dsm_nl_on_peer_get(sk: *mut bindings::sock) -> u32 {
        // SAFETY: the socket is not freed during the call.
        netlink::peer_get(unsafe { SockRef::from_raw(sk) }).map_or(0, |zone| zone.0)
    }

    fn dsm_nl_on_container_answer(version: u64, scid: u32, fault: *mut dsm_nl_fault) -> c_int {
        // SAFETY: `fault` is valid for the call.
        answer(containers::check_answer(version, ScId(scid)), "container-answer", unsafe { &mut *fault })
    }

    fn dsm_nl_on_may_manage() -> bool {
        programs::may_manage()
    }

    fn dsm_nl_on_may_move(task: *const bindings::task_struct, scid: u32, adopt: bool, fault: *mut dsm_nl_fault) -> c_int {
        // SAFETY: the caller holds a reference on the task, and `fault` is valid for the call.
        let (task, fault) = unsafe { (TaskRef::from_raw(task), &mut *fault) };
        answer(programs::may_move(task, ScId(scid), adopt), "task-set", fault)
    }

    fn dsm_nl_on_task_set(task: *const bindings::task_struct, scid: u32, adopt: bool, port: u16) -> c_int {
        // SAFETY: the caller holds a reference on the task.
        errno::status(netlink::task_set(unsafe { TaskRef::from_raw(task) }, ScId(scid), adopt, port))
    }
}
