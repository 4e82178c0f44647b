// SPDX-License-Identifier: GPL-2.0

//! The path of every request: check its sender, run its command, and report a refusal.
//!
//! The netlink core has validated the attributes against the command's schema. It has not checked the sender, so any
//! process can reach this code.

use super::dump::Dump;
use super::request::Request;
use super::{answers, batch, records, status, tasks};
use crate::engine::netlink::attributes::Attributes;
use crate::engine::netlink::commands::{Access, Command};
use crate::engine::netlink::numbers::operation;
use crate::hooks::processes::programs;
use crate::refusal::Refusal;
use crate::sys::genl::{Culprit, Port, Sender};
use crate::sys::handover::Unfrozen;
use crate::sys::{errors, secret};
use crate::text::Text;
use kernel::{alloc::KBox, prelude::*};

/// Handles a request without `NLM_F_DUMP`. `bytes` are its attributes.
pub(crate) fn request(sender: &Sender<'_>, port: Port, operation: u8, bytes: &mut [u8]) -> Result {
    let command = Command::of_request(operation).ok_or_else(errors::not_supported)?;
    let attributes = Attributes::new(bytes);
    let result = admit(sender, &command).and_then(|_unfrozen| {
        let result = run(operation, &Request::new(sender, port, attributes));
        if command.needs_sweep {
            batch::after_change(port);
        }
        result
    });
    let result = result.map_err(|refusal| {
        let culprit = match refusal.attribute() {
            0 => Culprit::None,
            number => attributes
                .get(number)
                .and_then(|it| bytes.get(it.offset..))
                .map_or(Culprit::Missing(number), Culprit::At),
        };
        refuse(sender, operation, refusal, culprit)
    });
    // The kernel frees the request without clearing it.
    if let Some(key) = command.secret.and_then(|number| attributes.get(number)) {
        let range = key.payload_range();
        secret::wipe(bytes.get_mut(range).unwrap_or_default());
    }
    result
}

/// Handles a request with `NLM_F_DUMP`.
pub(crate) fn dump(sender: &Sender<'_>, operation: u8) -> Result<KBox<Dump>> {
    let command = Command::of_dump(operation).ok_or_else(errors::not_supported)?;
    let _unfrozen = admit(sender, &command)
        .map_err(|refusal| refuse(sender, operation, refusal, Culprit::None))?;
    Dump::start(operation)
}

/// Checks that the sender may run the command now. The command must hold the result while it runs.
fn admit(sender: &Sender<'_>, command: &Command) -> Result<Option<Unfrozen>, Refusal> {
    if command.access != Access::Anyone && !sender.is_admin() {
        return Err(Refusal::NotAdmin);
    }
    if command.access == Access::Manager && !programs::may_manage() {
        return Err(Refusal::NotManager);
    }
    let enter = || Unfrozen::enter().ok_or(Refusal::Frozen);
    command.is_freezable.then(enter).transpose()
}

fn run(operation: u8, request: &Request<'_>) -> Result<(), Refusal> {
    match operation {
        operation::STATUS_GET => call(status::get, request),
        operation::CONFIG_SET => call(super::config_set, request),
        operation::QUARANTINE_SET => call(super::quarantine_set, request),
        operation::SIGNERS_SET => call(super::signers_set, request),
        operation::NODE_RELEASE => call(super::node_release, request),
        operation::POLICY_BEGIN => call(super::policy_begin, request),
        operation::POLICY_DATA => call(super::policy_data, request),
        operation::POLICY_COMMIT => call(super::policy_commit, request),
        operation::POLICY_ABORT => call(super::policy_abort, request),
        operation::NODE_SET => call(super::node_set, request),
        operation::NODE_DEL => call(super::node_del, request),
        operation::NETWORKS_SET => call(super::networks_set, request),
        operation::BLOCKED_SET => call(super::blocked_set, request),
        operation::PODS_SET => call(super::pods_set, request),
        operation::TRANSPORT_SET => call(super::transport_set, request),
        operation::KEY_SET => call(super::key_set, request),
        operation::HOSTS_SET => call(super::hosts_set, request),
        operation::DNS_RESET => call(super::dns_reset, request),
        operation::BATCH_BEGIN => call(batch::begin, request),
        operation::BATCH_END => call(batch::end, request),
        operation::TASK_GET => call(tasks::get, request),
        operation::TASK_SET => call(tasks::set, request),
        operation::LEVELS_SET => call(records::levels_set, request),
        operation::CAPTURE_START => call(records::capture_start, request),
        operation::CONTAINER_ANSWER => call(answers::container, request),
        operation::HOST_ANSWER => call(answers::host, request),
        _ => Err(errors::not_supported().into()),
    }
}

/// Gives each command its own stack frame. Inlined into [`run`] they share one of 2 kB, even below a signature check.
#[inline(never)]
fn call<R>(command: impl FnOnce(&Request<'_>) -> R, request: &Request<'_>) -> R {
    command(request)
}

/// Reports a refusal to the sender and, unless it is a quiet one, to the kernel log. Returns its errno.
#[inline(never)] // The texts take room on the stack.
fn refuse(sender: &Sender<'_>, operation: u8, refusal: Refusal, culprit: Culprit<'_>) -> Error {
    sender.set_error(&refusal, culprit);
    if refusal.is_logged() {
        let found = operation::NAMES.iter().find(|(_, it)| *it == operation);
        let name = found.map_or("command", |(name, _)| name);
        pr_warn!("{name} refused: {}\n", Text::<160>::of(&refusal).as_str());
    }
    refusal.errno()
}
