// SPDX-License-Identifier: GPL-2.0

//! The registration of the netlink family, and the senders of its requests.

pub(crate) mod message;

use super::bindings;
use crate::engine::netlink::commands::Command;
use crate::engine::ScId;
use crate::text::Text;
use core::{fmt, marker::PhantomData, ptr};
use kernel::error::to_result;
use kernel::prelude::*;
use kernel::str::CStrExt;

/// Bytes of text that fit into an extended acknowledgement: `NETLINK_MAX_FMTMSG_LEN` without the terminating zero.
const ERROR_TEXT: usize = 79;

/// The family, while it is registered and commands arrive.
pub(crate) struct Registration(());

impl Registration {
    /// Registers every operation that has a [`Command`]. For the module's init, once.
    pub(crate) fn new() -> Result<Self> {
        for operation in 0..=u8::MAX {
            declare(operation, false, Command::of_request(operation))?;
            declare(operation, true, Command::of_dump(operation))?;
        }
        // SAFETY: process context without locks, once; the init has set up what commands use.
        to_result(unsafe { bindings::dsm_nl_register() })?;
        Ok(Self(()))
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        // SAFETY: `new` came first. Process context without locks.
        unsafe { bindings::dsm_nl_unregister() };
    }
}

/// Adds a command, if there is one, to the family before its registration.
fn declare(operation: u8, is_dump: bool, command: Option<Command>) -> Result {
    let Some(command) = command else {
        return Ok(());
    };
    // SAFETY: called by the module's init, before the registration. The shim checks its table's bounds.
    to_result(unsafe { bindings::dsm_nl_add_operation(operation, is_dump) })?;
    for (number, format) in command.schema {
        let (min, max) = format.range.unwrap_or((0, 0));
        // SAFETY: as above.
        to_result(unsafe { bindings::dsm_nl_add_attribute(*number, format.width, min, max) })?;
    }
    Ok(())
}

/// Identifies a netlink socket while it is open.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Port {
    /// The address of its network namespace.
    pub(crate) net: usize,
    /// Its port id in that namespace. 0 is the kernel.
    pub(crate) id: u32,
}

/// The sender of the request that the running task is handling.
pub(crate) struct Sender<'a> {
    info: *const bindings::genl_info,
    request: *const bindings::sk_buff,
    call: PhantomData<&'a ()>,
}

/// The attribute that an error is about.
pub(crate) enum Culprit<'a> {
    /// None in particular.
    None,
    /// The one at the start of these bytes of the request.
    At(&'a [u8]),
    /// The one with this number, which the request lacks.
    Missing(u16),
}

impl Sender<'_> {
    /// # Safety
    ///
    /// Both belong to a request whose `doit` or `start` callback runs as long as the value lives.
    pub(crate) unsafe fn from_raw(
        info: *const bindings::genl_info,
        request: *const bindings::sk_buff,
    ) -> Self {
        Self {
            info,
            request,
            call: PhantomData,
        }
    }

    /// Whether both the sender and the process that opened its socket have `CAP_MAC_ADMIN`. The second condition keeps an
    /// unprivileged process from having a privileged one write to its socket.
    pub(crate) fn is_admin(&self) -> bool {
        // SAFETY: the request is valid, by the promise of `from_raw`.
        unsafe { bindings::dsm_nl_capable(self.request) }
    }

    /// The same, but no denial is logged for a sender that lacks the capability.
    pub(crate) fn is_admin_unlogged(&self) -> bool {
        // SAFETY: requests are handled in process context.
        let is_capable = unsafe { bindings::dsm_nl_capable_noaudit() };
        is_capable && self.is_admin()
    }

    /// Fills in the extended acknowledgement. A long text is cut, and an empty one is not sent.
    pub(crate) fn set_error(&self, text: &dyn fmt::Display, culprit: Culprit<'_>) {
        let text = Text::<ERROR_TEXT>::of(text);
        let (text, len) = (text.as_bytes().as_ptr(), text.as_bytes().len() as i32);
        let (bad, missing) = match culprit {
            Culprit::None => (ptr::null(), 0),
            Culprit::At(bytes) => (bytes.as_ptr(), 0),
            Culprit::Missing(number) => (ptr::null(), number),
        };
        if len > 0 {
            // SAFETY: `info` is valid, by the promise of `from_raw`, and the text has `len` bytes. The kernel never reads
            // through `bad`: it only computes its offset in the request.
            unsafe { bindings::dsm_nl_set_error(self.info, text, len, bad.cast(), missing) };
        }
    }

    /// Starts copying a zone's packets to the socket `receiver`, until that or the sender's is closed. `EBUSY` if a capture
    /// is running.
    pub(crate) fn start_capture(&self, receiver: u32, zone: ScId, snap_length: u32) -> Result {
        // SAFETY: `info` is valid, by the promise of `from_raw`; process context.
        to_result(unsafe { bindings::dsm_capture_start(self.info, receiver, zone.0, snap_length) })
    }
}

/// Has `dsm_nl_on_sweep` called after a delay, in place of any call that is already scheduled.
pub(crate) fn schedule_sweep(seconds: u32) {
    // SAFETY: any context. Only commands and the release of a socket call this, and both end before the shim cancels the work.
    unsafe { bindings::dsm_nl_schedule_sweep(seconds) };
}

/// The module's release.
pub(crate) fn module_version() -> &'static [u8] {
    // SAFETY: the shim returns a string that lives as long as the module.
    unsafe { CStr::from_char_ptr(bindings::dsm_module_version()) }.to_bytes()
}
