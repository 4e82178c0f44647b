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
        operation::STATUS_GET => status::get(request),
        operation::CONFIG_SET => super::config_set(request),
        operation::SIGNERS_SET => super::signers_set(request),
        operation::NODE_RELEASE => super::node_release(request),
        operation::POLICY_BEGIN => super::policy_begin(request),
        operation::POLICY_DATA => super::policy_data(request),
        operation::POLICY_COMMIT => super::policy_commit(request),
        operation::POLICY_ABORT => super::policy_abort(request),
        operation::NODE_SET => super::node_set(request),
        operation::NODE_DEL => super::node_del(request),
        operation::NETWORKS_SET => super::networks_set(request),
        operation::BLOCKED_SET => super::blocked_set(request),
        operation::PODS_SET => super::pods_set(request),
        operation::TRANSPORT_SET => super::transport_set(request),
        operation::KEY_SET => super::key_set(request),
        operation::HOSTS_SET => super::hosts_set(request),
        operation::DNS_RESET => super::dns_reset(request),
        operation::BATCH_BEGIN => batch::begin(request),
        operation::BATCH_END => batch::end(request),
        operation::TASK_GET => tasks::get(request),
        operation::TASK_SET => tasks::set(request),
        operation::LEVELS_SET => records::levels_set(request),
        operation::CAPTURE_START => records::capture_start(request),
        operation::CONTAINER_ANSWER => answers::container(request),
        operation::HOST_ANSWER => answers::host(request),
        _ => Err(errors::not_supported().into()),
    }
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
