// SPDX-License-Identifier: GPL-2.0

//! Outgoing netlink messages. Attributes are written directly into the kernel's buffer, so a message takes no room on the stack.

use super::Sender;
use crate::sys::bindings;
use crate::sys::sync::ptrmap::Held;
use core::marker::PhantomData;
use core::mem::ManuallyDrop;
use core::net::IpAddr;
use core::ops::{Deref, DerefMut};
use core::ptr;
use kernel::error::to_result;
use kernel::prelude::*;

/// Room for the attributes of a message that has only a few numbers and addresses.
pub(crate) const SMALL: usize = 128;

/// A multicast group of the family.
#[derive(Clone, Copy)]
#[repr(u32)]
pub(crate) enum Group {
    /// Denials and changes of the policy.
    Audit = bindings::DSM_NL_GROUP_AUDIT,
    /// Questions about containers.
    Containers = bindings::DSM_NL_GROUP_CONTAINERS,
    /// Requests for keys.
    Keys = bindings::DSM_NL_GROUP_KEYS,
    /// DNS replies and questions about addresses.
    Hosts = bindings::DSM_NL_GROUP_HOSTS,
    /// Notifications that records wait for the manager.
    Records = bindings::DSM_NL_GROUP_RECORDS,
}

impl Group {
    /// Whether a socket has joined it. Any context.
    pub(crate) fn has_listeners(self) -> bool {
        // SAFETY: any context; the number is that of a group.
        unsafe { bindings::dsm_nl_has_listeners(self as u32) }
    }
}

/// A range of a packet's bytes, which need not be contiguous in memory.
pub(crate) struct Excerpt<'a> {
    packet: *const bindings::sk_buff,
    offset: i32,
    len: u32,
    hook: PhantomData<&'a ()>,
}

impl Excerpt<'_> {
    /// # Safety
    ///
    /// The packet is not freed or changed while the value lives, and `offset` is not before the start of its buffer.
    pub(crate) unsafe fn from_raw(packet: *const bindings::sk_buff, offset: i32, len: u32) -> Self {
        Self {
            packet,
            offset,
            len,
            hook: PhantomData,
        }
    }

    /// Its length in bytes.
    pub(crate) fn size(&self) -> usize {
        self.len as usize
    }
}

/// Appends attributes to a message. After the first attribute that does not fit, it ignores all others and keeps the error.
///
/// # Invariants
///
/// `buffer` is valid, ends with an unfinished message, and is used by nothing else.
pub(crate) struct Writer<'a> {
    buffer: *mut bindings::sk_buff,
    status: Result,
    borrow: PhantomData<&'a ()>,
}

impl Writer<'_> {
    /// # Safety
    ///
    /// The type's invariants hold for `buffer` while the value lives.
    pub(crate) unsafe fn from_raw(buffer: *mut bindings::sk_buff) -> Self {
        Self {
            buffer,
            status: Ok(()),
            borrow: PhantomData,
        }
    }

    /// `EMSGSIZE` if an attribute did not fit.
    pub(crate) fn status(&self) -> Result {
        self.status
    }

    #[inline(never)] // An event calls it for each of many attributes.
    fn put(&mut self, number: u16, bytes: &[u8], is_text: bool) -> &mut Self {
        let (start, len) = (bytes.as_ptr(), bytes.len());
        self.status = self.status.and_then(|()| {
            // SAFETY: the buffer is valid by the type's invariant, and `start` points to `len` bytes.
            to_result(unsafe { bindings::dsm_nl_put(self.buffer, number, start, len, is_text) })
        });
        self
    }

    /// Appends a binary attribute.
    pub(crate) fn bytes(&mut self, number: u16, bytes: &[u8]) -> &mut Self {
        self.put(number, bytes, false)
    }

    /// Appends a string, and terminates it with a zero.
    pub(crate) fn text(&mut self, number: u16, text: &[u8]) -> &mut Self {
        self.put(number, text, true)
    }

    /// Appends an integer of 8 bits.
    pub(crate) fn u8(&mut self, number: u16, value: u8) -> &mut Self {
        self.bytes(number, &[value])
    }

    /// Appends an integer of 16 bits.
    pub(crate) fn u16(&mut self, number: u16, value: u16) -> &mut Self {
        self.bytes(number, &value.to_ne_bytes())
    }

    /// Appends an integer of 32 bits.
    pub(crate) fn u32(&mut self, number: u16, value: u32) -> &mut Self {
        self.bytes(number, &value.to_ne_bytes())
    }

    /// Appends an integer of 64 bits.
    pub(crate) fn u64(&mut self, number: u16, value: u64) -> &mut Self {
        self.bytes(number, &value.to_ne_bytes())
    }

    /// Appends an address of 4 or 16 bytes, in network order.
    pub(crate) fn address(&mut self, number: u16, address: IpAddr) -> &mut Self {
        match address {
            IpAddr::V4(address) => self.bytes(number, &address.octets()),
            IpAddr::V6(address) => self.bytes(number, &address.octets()),
        }
    }

    /// Appends a binary attribute with a packet's bytes.
    pub(crate) fn packet(&mut self, number: u16, from: &Excerpt<'_>) -> &mut Self {
        self.status = self.status.and_then(|()| {
            // SAFETY: buffer and packet are valid by their types' promises. The shim checks the end of the range.
            to_result(unsafe {
                bindings::dsm_nl_put_packet(self.buffer, number, from.packet, from.offset, from.len)
            })
        });
        self
    }

    /// Appends a nested attribute with those that `fill` appends.
    pub(crate) fn nest(&mut self, number: u16, fill: impl FnOnce(&mut Self)) {
        let (buffer, mut nest) = (self.buffer, ptr::null_mut());
        self.status = self.status.and_then(|()| {
            // SAFETY: the buffer is valid by the type's invariant.
            to_result(unsafe { bindings::dsm_nl_nest_start(buffer, number, &mut nest) })
        });
        if self.status.is_ok() {
            fill(self);
            // SAFETY: `nest` was opened in this buffer, which has only grown since.
            unsafe { bindings::dsm_nl_nest_end(buffer, nest) };
        }
    }
}

/// A reply or an event that has not been sent yet. Dropping it frees it.
///
/// # Invariants
///
/// It owns the writer's buffer, which is from `dsm_nl_new`.
pub(crate) struct Message<'a>(Writer<'a>);

impl<'a> Message<'a> {
    /// Allocates the reply to a request, with room for `size` bytes of attributes. Sleeps.
    pub(crate) fn reply_to(sender: &'a Sender<'_>, operation: u8, size: usize) -> Result<Self> {
        // SAFETY: `info` is valid by the sender's promise, and requests are handled in process context.
        unsafe { Self::own(bindings::dsm_nl_new(sender.info, operation, size, true)) }
    }

    /// Allocates an event. Sleeps.
    pub(crate) fn event(operation: u8, size: usize) -> Result<Self> {
        // SAFETY: an event needs no request; called in process context.
        unsafe { Self::own(bindings::dsm_nl_new(ptr::null(), operation, size, true)) }
    }

    /// Allocates an event without sleeping. Any context but NMI.
    pub(crate) fn atomic_event(operation: u8, size: usize, _held: &'a Held<'_>) -> Result<Self> {
        // SAFETY: an event needs no request, and the RCU read lock is held.
        unsafe { Self::own(bindings::dsm_nl_new(ptr::null(), operation, size, false)) }
    }

    /// # Safety
    ///
    /// `dsm_nl_new` has just returned `buffer`.
    unsafe fn own(buffer: *mut bindings::sk_buff) -> Result<Self> {
        if buffer.is_null() {
            return Err(ENOMEM);
        }
        // SAFETY: by the caller's promise it holds the headers of a message, and has no other user.
        Ok(Self(unsafe { Writer::from_raw(buffer) }))
    }

    /// The encoded attributes, unless one did not fit.
    pub(crate) fn attributes(&self) -> Result<&[u8]> {
        self.status()?;
        let mut len = 0;
        // SAFETY: the buffer is from `dsm_nl_new`, by the type's invariant.
        let start = unsafe { bindings::dsm_nl_attributes(self.buffer, &mut len) };
        // SAFETY: every append has succeeded, so these bytes are initialized. The borrow prevents further appends.
        Ok(unsafe { core::slice::from_raw_parts(start, len) })
    }

    /// Sends it to the sender of a request. Sleeps.
    pub(crate) fn send_to(self, sender: &Sender<'_>) -> Result {
        let buffer = self.into_raw()?;
        // SAFETY: the shim consumes the buffer, which is ours; `info` is valid by the sender's promise.
        to_result(unsafe { bindings::dsm_nl_reply(buffer, sender.info) })
    }

    /// Sends it to a group. `ESRCH` if that has no listener, `ENODEV` once the family is unregistered. Does not sleep.
    pub(crate) fn multicast(self, group: Group) -> Result {
        let buffer = self.into_raw()?;
        // SAFETY: the shim consumes the buffer, which is ours; the number is that of a group.
        to_result(unsafe { bindings::dsm_nl_multicast(buffer, group as u32) })
    }

    /// Gives up the ownership of the buffer, unless an attribute did not fit.
    pub(crate) fn into_raw(self) -> Result<*mut bindings::sk_buff> {
        self.status()?;
        Ok(ManuallyDrop::new(self).buffer)
    }
}

impl<'a> Deref for Message<'a> {
    type Target = Writer<'a>;

    fn deref(&self) -> &Writer<'a> {
        &self.0
    }
}

impl DerefMut for Message<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl Drop for Message<'_> {
    fn drop(&mut self) {
        // SAFETY: the buffer is ours, by the type's invariant.
        unsafe { bindings::dsm_nl_free(self.buffer) };
    }
}
