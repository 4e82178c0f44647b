// SPDX-License-Identifier: GPL-2.0

//! The manager's answers to the questions in [`events`](super::events). Each wakes the process that waits for it.

use super::request::Request;
use crate::engine::netlink::numbers as attr;
use crate::engine::ScId;
use crate::hooks::processes::containers;
use crate::refusal::Refusal;
use crate::sys;

/// `container-answer`. Without a ScID it refuses the container.
pub(super) fn container(request: &Request<'_>) -> Result<(), Refusal> {
    let required = |attr| request.need_u64(attr, "id or policy-version");
    let id = required(attr::container::ID)?;
    let version = required(attr::container::POLICY_VERSION)?;
    let zone = request
        .u32(attr::container::SCID)
        .map_or(ScId::KERNEL, ScId);
    containers::check_answer(version, zone)?;
    sys::container::answer(id, zone)
        .then_some(())
        .ok_or(Refusal::NoQuestion)
}

/// `host-answer`.
pub(super) fn host(request: &Request<'_>) -> Result<(), Refusal> {
    sys::hosts::answer(request.need_u64(attr::hosts::ID, "id")?);
    Ok(())
}
