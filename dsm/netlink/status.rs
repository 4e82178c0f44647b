// SPDX-License-Identifier: GPL-2.0

//! `status-get`.

use super::request::Request;
use crate::engine::image;
use crate::engine::netlink::numbers::{counter, operation, status};
use crate::refusal::Refusal;
use crate::state::{files, nodes, policy, signers, sockets, tasks};
use crate::sys::genl::message::{Message, Writer};
use crate::sys::{genl, lsm};
use crate::text::Text;
use crate::{audit, counters};
use kernel::{alloc::KVec, prelude::*};

/// The most bytes in the attribute `lapses`.
const LAPSES_SIZE: usize = 4096;
/// Room for the reply's attributes.
const REPLY_SIZE: usize = 8192 + LAPSES_SIZE;

/// Any process gets the module's version and mode. The rest needs `CAP_MAC_ADMIN`.
pub(super) fn get(request: &Request<'_>) -> Result<(), Refusal> {
    let mut reply = Message::reply_to(request.sender, operation::STATUS_GET, REPLY_SIZE)?;
    reply
        .text(status::MODULE_VERSION, genl::module_version())
        .u32(status::MODE, policy::mode().number());
    if request.sender.is_admin_unlogged() {
        write_state(&mut reply);
        write_lapses(&mut reply)?;
        write_hooks(&mut reply);
        write_counters(&mut reply);
    }
    Ok(reply.send_to(request.sender)?)
}

fn write_state(reply: &mut Writer<'_>) {
    let map = nodes::MAP.lock();
    let map = map.as_ref();
    reply
        .u64(status::POLICY_VERSION, policy::version())
        .u64(status::POLICY_EPOCH, policy::epoch())
        .u32(status::SNID, nodes::own().get());
    if let Some(cluster) = map.and_then(|map| map.cluster()) {
        reply.bytes(status::CLUSTER, cluster);
    }
    reply
        .u32(status::KEY_EPOCH, map.map_or(0, |map| map.key_epoch()))
        .u32(status::NODES, map.map_or(0, |map| map.count() as u32))
        .u64(status::TASKS, tasks::count())
        .u64(status::SOCKETS, sockets::count())
        .u8(status::ANCHOR, signers::has_anchor().into())
        .u64(status::INSTANCE, audit::instance())
        .u32(status::PHASE, policy::phase().number())
        .u64(status::SIGNERS_VERSION, signers::version())
        .u32(status::IMAGE_FORMAT, image::FORMAT);
}

fn write_lapses(reply: &mut Writer<'_>) -> Result {
    let mut buffer = KVec::new();
    buffer.resize(LAPSES_SIZE, 0, GFP_KERNEL)?;
    let len = files::lapses(&mut buffer);
    buffer.truncate(len);
    reply.bytes(status::LAPSES, &buffer);
    Ok(())
}

fn write_hooks(reply: &mut Writer<'_>) {
    for (name, slot) in lsm::hooks() {
        let text = Text::<63>::of(&format_args!("{name}:{slot}"));
        reply.text(status::HOOKS, text.as_bytes());
    }
}

fn write_counters(reply: &mut Writer<'_>) {
    for (index, name) in counters::all() {
        reply.nest(status::COUNTER, |nest| {
            nest.text(counter::NAME, name.as_bytes())
                .u64(counter::VALUE, counters::value(index));
        });
    }
}
