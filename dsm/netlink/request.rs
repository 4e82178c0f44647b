// SPDX-License-Identifier: GPL-2.0

//! A request as a command sees it, after its attributes and its sender have been checked.

use crate::engine::netlink::attributes::Attributes;
use crate::refusal::Refusal;
use crate::sys::genl::{Port, Sender};
use core::ops::Deref;

/// A request. It dereferences to its attributes.
pub(super) struct Request<'a> {
    pub(super) sender: &'a Sender<'a>,
    /// The sender's socket.
    pub(super) port: Port,
    attributes: Attributes<'a>,
}

impl<'a> Request<'a> {
    pub(super) fn new(sender: &'a Sender<'a>, port: Port, attributes: Attributes<'a>) -> Self {
        Self {
            sender,
            port,
            attributes,
        }
    }

    /// The payload of a required attribute. `name` is for the refusal.
    pub(super) fn need(&self, attr: u16, name: &'static str) -> Result<&'a [u8], Refusal> {
        self.bytes(attr).ok_or(Refusal::Missing { attr, name })
    }

    /// The value of a required attribute of 32 bits.
    pub(super) fn need_u32(&self, attr: u16, name: &'static str) -> Result<u32, Refusal> {
        self.u32(attr).ok_or(Refusal::Missing { attr, name })
    }

    /// The value of a required attribute of 64 bits.
    pub(super) fn need_u64(&self, attr: u16, name: &'static str) -> Result<u64, Refusal> {
        self.u64(attr).ok_or(Refusal::Missing { attr, name })
    }
}

impl<'a> Deref for Request<'a> {
    type Target = Attributes<'a>;

    fn deref(&self) -> &Attributes<'a> {
        &self.attributes
    }
}
