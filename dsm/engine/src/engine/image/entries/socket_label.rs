// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Socket labels, which give a ScID to the sockets bound to a range of ports.

use super::super::super::bytes::{array_at, u16_at, u32_at, u8_at};
use super::super::super::ids::ScId;
use super::super::layout::Kind;
use super::entry::{zone_fault, Entry};

/// Socket label: the sockets bound to the ports of a prefix get a ScID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketLabelEntry {
    /// IP protocol number: 6 or 17.
    pub protocol: u8,
    /// Bits of `port` that count, from the top: 16 is one port, 0 all of them.
    pub prefix: u8,
    /// First port of the prefix.
    pub port: u16,
    /// ScID of the sockets.
    pub scid: ScId,
    /// Rule id.
    pub rule: u32,
}

/// The bits of a port that a prefix of so many bits keeps.
#[inline]
pub const fn port_mask(prefix: u8) -> u16 {
    match prefix {
        0 => 0,
        1..=16 => (0xFFFF_0000_u32 >> prefix) as u16,
        _ => 0xFFFF,
    }
}

impl SocketLabelEntry {
    /// The words of a key.
    #[inline]
    pub const fn words(protocol: u8, prefix: u8, port: u16) -> (u64, u64) {
        (
            (protocol as u64) << 32 | (prefix as u64) << 16 | port as u64,
            Kind::SocketLabel as u64,
        )
    }
}

impl Entry for SocketLabelEntry {
    const LEN: usize = 12;
    const KIND: Kind = Kind::SocketLabel;

    #[inline(always)]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 12] = array_at(bytes, at);
        Self {
            protocol: u8_at(&e, 0),
            prefix: u8_at(&e, 1),
            port: u16_at(&e, 2),
            scid: ScId(u32_at(&e, 4)),
            rule: u32_at(&e, 8),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(self.protocol, self.prefix, self.port)
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        if self.protocol != 6 && self.protocol != 17 {
            return Some((0, "protocol 6 (TCP) or 17 (UDP)", self.protocol as u64));
        }
        if self.prefix > 16 {
            return Some((1, "a port prefix of 0 to 16 bits", self.prefix as u64));
        }
        if self.port & !port_mask(self.prefix) != 0 {
            return Some((2, "a port aligned to its prefix", self.port as u64));
        }
        zone_fault(4, self.scid)
    }
}
