// SPDX-License-Identifier: GPL-2.0

//! The requests of the netlink family, and the events that the shim asks for. `genl.h` gives each function's context.

use super::define::entries;
use super::errno::status;
use crate::netlink::{self, batch, dispatch, dump::Dump, events};
use crate::sys::bindings::{self, genl_info, net, sk_buff, task_struct};
use crate::sys::genl::message::{Excerpt, Message, Writer};
use crate::sys::genl::{Port, Sender};
use crate::sys::hosts::Reply;
use crate::sys::lookup::Visitor;
use crate::sys::sync::ptrmap::Held;
use crate::sys::task::TaskRef;
use core::{ptr, slice};
use kernel::alloc::KBox;
use kernel::ffi::{c_int, c_void};

entries! {
    fn dsm_nl_on_request(info: *const genl_info, request: *const sk_buff, net: *const net, id: u32, operation: u8, attributes: *mut u8, len: usize) -> c_int {
        // SAFETY: the arguments of `doit`. The attributes are in the kernel's copy of the request, which only this call uses.
        let (sender, attributes) = unsafe { (Sender::from_raw(info, request), slice::from_raw_parts_mut(attributes, len)) };
        status(dispatch::request(&sender, Port { net: net as usize, id }, operation, attributes))
    }

    fn dsm_nl_on_dump_start(info: *const genl_info, request: *const sk_buff, operation: u8, dump: *mut *mut c_void) -> c_int {
        // SAFETY: the arguments of `start`, and the place in which the shim keeps the dump.
        let (sender, place) = unsafe { (Sender::from_raw(info, request), &mut *dump) };
        status(dispatch::dump(&sender, operation).map(|dump| *place = KBox::into_raw(dump).cast()))
    }

    fn dsm_nl_on_dump_next(dump: *mut c_void, buffer: *mut sk_buff) -> bool {
        // SAFETY: `dump` is from `dsm_nl_on_dump_start`, and the kernel serializes a dump's calls. The shim has begun a
        // message in the buffer.
        let (dump, mut writer) = unsafe { (&mut *dump.cast::<Dump>(), Writer::from_raw(buffer)) };
        dump.write_next(&mut writer)
    }

    fn dsm_nl_on_dump_done(dump: *mut c_void) {
        // SAFETY: `dump` is from `dsm_nl_on_dump_start`, and this is its last use.
        drop(unsafe { KBox::<Dump>::from_raw(dump.cast()) });
    }

    fn dsm_nl_on_release(net: *const net, id: u32) {
        netlink::port_released(Port { net: net as usize, id });
    }

    fn dsm_nl_on_sweep() {
        batch::sweep();
    }

    fn dsm_on_listed_task(visitor: *mut c_void, task: *const task_struct, leader: *const task_struct) {
        // SAFETY: `visitor` is that of `lookup::for_each_task`, which is running. The RCU read lock keeps the tasks.
        let (visit, task, leader) = unsafe { (&mut *visitor.cast::<Visitor<'_>>(), TaskRef::from_raw(task), TaskRef::from_raw(leader)) };
        visit(task, leader);
    }

    fn dsm_nl_send_keys_wanted(snids: *const u16, count: usize) -> c_int {
        // SAFETY: the shim's array has `count` elements, and does not change during the call.
        status(events::keys_wanted(unsafe { slice::from_raw_parts(snids.cast(), count * size_of::<u16>()) }))
    }

    fn dsm_nl_send_container_question(id: u64, pid: u32, cgroup: *const u8, len: usize) -> c_int {
        // SAFETY: the slice that `container::ask_manager` has passed to the shim.
        status(events::container_question(id, pid, unsafe { slice::from_raw_parts(cgroup, len) }))
    }

    fn dsm_nl_send_host_question(id: u64, scid: u32, address: *const u8) -> c_int {
        // SAFETY: the address has 16 bytes, and outlives the call.
        status(events::host_question(id, scid, unsafe { &*address.cast() }))
    }

    fn dsm_nl_send_dns_reply(reply: *const bindings::dsm_reply, packet: *const sk_buff, offset: c_int, len: u32, contained: bool, sequence: *const u32, opens: bool) -> c_int {
        // SAFETY: the packet is the receive hook's. `reply` is valid for the call, and so is `sequence` unless it is null.
        // The shim holds the RCU read lock.
        let (reply, data, sequence, held) = unsafe { (Reply(*reply), Excerpt::from_raw(packet, offset, len), sequence.as_ref(), Held::assume()) };
        status(events::dns_reply(&reply, contained, sequence.map(|sequence| (*sequence, opens)), &data, &held))
    }

    fn dsm_nl_packet_event(packet: *const sk_buff, offset: c_int, len: u32, whole_len: u32, outgoing: bool) -> *mut sk_buff {
        // SAFETY: the packet is the hook's, `offset` is that of its IP header, and the shim holds the RCU read lock.
        let (data, held) = unsafe { (Excerpt::from_raw(packet, offset, len), Held::assume()) };
        events::packet(&data, whole_len, outgoing, &held).and_then(Message::into_raw).unwrap_or(ptr::null_mut())
    }
}
