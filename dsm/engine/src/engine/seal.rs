// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A label that may have passed NAT.
//!
//! Rules name a server's own port. If a node translates that port in a reply, it records the original in the label, so
//! that the client's node evaluates the same rule as the server's.

use super::header6;
use super::label::{self, Label, LabelError, Prf, Start, DATA_LEN, OPTION_LEN, VERSION};
use super::packet::FlowWords;

/// Flag: the upper half of the SnID field holds the sender's port before translation.
pub const PORT: u8 = 2;

/// A label, with the sender's port before translation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seal {
    /// The label. With a port, only [`Seal::verify`] can check its MAC.
    pub label: Label,
    /// The sender's own port; 0 if that is the packet's source port.
    pub port: u16,
}

impl Seal {
    /// Makes one under the pair key. `label` gives its epoch and sender.
    #[inline(always)]
    pub fn new<P: Prf>(
        mut label: Label,
        port: u16,
        flow: impl Into<FlowWords>,
        start: Option<Start>,
        key: &[u8; 16],
    ) -> Self {
        label.stream = start.is_some();
        label.mac = label::mac::<P>(&label, flow.into(), start, key);
        if port != 0 {
            // The flag in the first byte separates this input from that of any other MAC.
            let head = u64::from(VERSION << 4 | PORT) << 56 | u64::from(port);
            label.mac = P::siphash_u64x3(key, [head, label.mac, 0]);
        }
        Self { label, port }
    }

    /// Whether it was made for this packet under this key.
    #[inline(always)]
    pub fn verify<P: Prf>(
        &self,
        flow: impl Into<FlowWords>,
        start: Option<Start>,
        key: &[u8; 16],
    ) -> bool {
        let made = Self::new::<P>(self.label, self.port, flow, start, key).label;
        made.stream == self.label.stream && made.mac == self.label.mac
    }

    /// Reads what follows the option's type and length.
    #[inline(always)]
    pub fn read(data: &[u8; DATA_LEN]) -> Result<Self, LabelError> {
        match data {
            [flags, ..] if flags & PORT == 0 => {
                Label::read(data).map(|label| Self { label, port: 0 })
            }
            _ => Self::read_with_port(data),
        }
    }

    #[inline(never)]
    fn read_with_port(data: &[u8; DATA_LEN]) -> Result<Self, LabelError> {
        let mut plain = *data;
        let [flags, _, high, low, ..] = &mut plain;
        let mut port = 0;
        if *high | *low != 0 {
            port = u16::from_be_bytes([*high, *low]);
            (*flags, *high, *low) = (*flags & !PORT, 0, 0);
        }
        Label::read(&plain).map(|label| Self { label, port })
    }

    /// The IPv4 option, with this number.
    #[inline(always)]
    pub fn option(&self, number: u8) -> [u8; OPTION_LEN] {
        let mut bytes = self.label.encode();
        let [kind, _, flags, _, high, low, ..] = &mut bytes;
        *kind = number;
        self.add_port(flags, high, low);
        bytes
    }

    /// The IPv6 header, in front of this transport protocol.
    #[inline]
    pub fn header(&self, protocol: u8) -> [u8; header6::HEADER_LEN] {
        let mut bytes = header6::encode(&self.label, protocol);
        let [_, _, _, _, _, _, flags, _, high, low, ..] = &mut bytes;
        self.add_port(flags, high, low);
        bytes
    }

    #[inline(always)]
    fn add_port(&self, flags: &mut u8, high: &mut u8, low: &mut u8) {
        if self.port != 0 {
            *flags |= PORT;
            [*high, *low] = self.port.to_be_bytes();
        }
    }

    /// Finds it among IPv4 options. The first one may have `number` instead of the default number.
    #[inline(always)]
    pub fn find(options: &[u8], number: u8) -> Result<Option<Self>, LabelError> {
        match <&[u8; OPTION_LEN]>::try_from(options) {
            Ok([kind, len, data @ ..]) if *kind == number && usize::from(*len) == OPTION_LEN => {
                Self::read(data).map(Some)
            }
            _ if options.is_empty() => Ok(None),
            _ => Self::find_among_others(options, number),
        }
    }

    #[inline(never)]
    fn find_among_others(options: &[u8], number: u8) -> Result<Option<Self>, LabelError> {
        let is_first = options.starts_with(&[number, OPTION_LEN as u8]);
        let offset = label::locate(options)?.or(is_first.then_some(0));
        offset.map(|at| Self::at(options, at, 2)).transpose()
    }

    /// Finds it among IPv6 extension headers, as [`header6::find`] does.
    #[inline]
    pub fn find6(first: u8, area: &[u8], protocol: u8) -> Result<Option<Self>, LabelError> {
        let offset = header6::survey(first, area, protocol)?.label;
        let before = header6::HEADER_LEN.wrapping_sub(DATA_LEN);
        offset.map(|at| Self::at(area, at, before)).transpose()
    }

    #[inline(always)]
    fn at(area: &[u8], offset: usize, skip: usize) -> Result<Self, LabelError> {
        let data = area.get(offset.wrapping_add(skip)..);
        let data = data.and_then(<[u8]>::first_chunk);
        Self::read(data.ok_or(LabelError::Truncated { offset })?)
    }
}
