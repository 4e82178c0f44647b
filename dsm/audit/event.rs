// SPDX-License-Identifier: GPL-2.0

//! Composes the audit's netlink events. Nothing here sleeps, since denials are reported from the packet path.

use super::{instance, By, Denial, ESCAPED_PATH};
use crate::engine::netlink::numbers::{event as attr, operation};
use crate::state::records;
use crate::sys::audit::now;
use crate::sys::genl::message::{Group, Message, Writer, SMALL};
use crate::sys::sync::ptrmap::{self, Held};
use kernel::prelude::*;

/// Room for a denial's attributes. Those other than the path take about 300 bytes.
const DENIAL_SIZE: usize = 1024 + ESCAPED_PATH;

/// Records a denial for the manager, and sends a copy to the group `audit`. `path` is escaped. Fails only if the denial
/// could not be encoded.
pub(super) fn denial(id: u64, denial: &Denial<'_>, path: &str, by: By, suppressed: u64) -> Result {
    ptrmap::read(|held| {
        let mut event = Message::atomic_event(operation::DENIAL, DENIAL_SIZE, held)?;
        event.u64(attr::ID, id).u64(attr::TIME_NS, now());
        write_denial(&mut event, denial, by, suppressed);
        if !path.is_empty() {
            event.text(attr::PATH, path.as_bytes());
        }
        let is_first = records::add_denial(event.attributes()?, suppressed.saturating_add(1));
        if is_first {
            let _ = denials_waiting(id, held);
        }
        // The group need not have a listener.
        let _ = event.multicast(Group::Audit);
        Ok(())
    })
}

fn write_denial(event: &mut Writer<'_>, denial: &Denial<'_>, by: By, suppressed: u64) {
    event
        .u8(attr::ENFORCED, denial.enforced.into())
        .u32(attr::REASON, denial.reason.number())
        .u32(attr::CLASS, denial.class.number())
        .text(attr::PERMISSION, denial.permission.as_bytes())
        .u32(attr::SSCID, denial.source.scid.0)
        .u32(attr::SSNID, denial.source.snid.get())
        .u32(attr::TSCID, denial.target.scid.0)
        .u32(attr::TSNID, denial.target.snid.get())
        .u8(attr::PROTOCOL, denial.protocol)
        .address(attr::SADDR, denial.saddr)
        .address(attr::DADDR, denial.daddr)
        .u16(attr::SPORT, denial.sport)
        .u16(attr::DPORT, denial.dport)
        .u32(attr::PID, denial.pid)
        .text(attr::COMM, super::unpadded(&denial.comm))
        .u32(attr::RULE, denial.rule)
        .u64(attr::POLICY_VERSION, by.version)
        .u64(attr::SUPPRESSED, suppressed)
        .text(attr::HOOK, denial.hook.as_bytes())
        .u64(attr::INSTANCE, instance())
        .u32(attr::PHASE, by.phase.number());
}

/// Notifies the manager that it has denials to take.
fn denials_waiting(id: u64, held: &Held<'_>) -> Result {
    let mut event = Message::atomic_event(operation::DENIALS_WAITING, SMALL, held)?;
    event.u64(attr::ID, id);
    event.multicast(Group::Records)
}

/// Notifies the listeners and the manager that another policy is active.
pub(super) fn policy_changed(id: u64, mode: u32, version: u64) {
    let time = now();
    for group in [Group::Audit, Group::Records] {
        let _ = ptrmap::read(|held| {
            let mut event = Message::atomic_event(operation::POLICY_CHANGED, SMALL, held)?;
            event
                .u64(attr::ID, id)
                .u64(attr::TIME_NS, time)
                .u32(attr::MODE, mode)
                .u64(attr::POLICY_VERSION, version);
            event.multicast(group)
        });
    }
}
