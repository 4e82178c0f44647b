// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A label that may have passed NAT.
//!
//! Rules name a server's own port. If a node translates that port in a reply, it records the original in the label, so
//! that the client's node evaluates the same rule as the server's.

use super::header6;
use super::label::{self, Label, LabelError, Prf, Start, DATA_LEN, OPTION_LEN, VERSION};
use super::packet::{FlowWords, LabelWords, FIXED4, FIXED6};
use super::{bytes::array_at, ScId, SnId};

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

    /// The first bytes of its option or header, up to its flags.
    #[inline(always)]
    fn prefix(ipv4: bool, number: u8, protocol: u8) -> u64 {
        u64::from_be_bytes(match ipv4 {
            true => [0, 0, 0, 0, number, OPTION_LEN as u8, VERSION << 4, 0],
            false => [
                protocol,
                2,
                1,
                0,
                header6::OPTION_TYPE,
                DATA_LEN as u8,
                VERSION << 4,
                0,
            ],
        })
    }

    /// [`Self::option`] or [`Self::header`] as words.
    #[inline(always)]
    pub fn words(&self, ipv4: bool, number: u8, protocol: u8) -> LabelWords {
        let Label {
            stream,
            epoch,
            snid,
            scid,
            mac,
        } = self.label;
        let flags = u64::from(stream) | if self.port != 0 { PORT.into() } else { 0 };
        let head = Self::prefix(ipv4, number, protocol) | flags << 8 | u64::from(epoch);
        let (node, zone) = (
            u64::from(self.port) << 16 | u64::from(snid.get()),
            u64::from(scid.0),
        );
        match ipv4 {
            true => [
                (head << 32 | node).to_be(),
                (zone << 32 | mac >> 32).to_be(),
                (mac as u32).to_be().into(),
            ],
            false => [head.to_be(), (node << 32 | zone).to_be(), mac.to_be()],
        }
    }

    /// Reads it from IP headers that have a valid label and nothing else. For others, [`Self::find`] and [`Self::find6`]
    /// know more.
    #[inline(always)]
    pub fn alone(ipv4: bool, ip: &[u8], number: u8, protocol: u8) -> Option<Self> {
        let word = |at| u64::from_be_bytes(array_at(ip, at));
        let (is_alone, head, sender, mac) = match ipv4 {
            true => (
                ip.len() == 40 && ip.first() == Some(&0x4A),
                word(FIXED4) >> 32,
                word(24),
                word(32),
            ),
            false => (
                ip.len() == 64 && ip.get(6) == Some(&header6::DESTINATION),
                word(FIXED6),
                word(48),
                word(56),
            ),
        };
        let (port, scid) = ((sender >> 48) as u16, ScId(sender as u32));
        let expected =
            Self::prefix(ipv4, number, protocol) | if port != 0 { u64::from(PORT) << 8 } else { 0 };
        if !is_alone || head & !0x1FF != expected || scid == ScId::OUTSIDE {
            return None;
        }
        let snid = SnId::node((sender >> 32) as u16 as u32)?;
        let label = Label {
            stream: head & 0x100 != 0,
            epoch: head as u8,
            snid,
            scid,
            mac,
        };
        Some(Self { label, port })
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

    /// Finds it among IPv6 extension headers, which are given as for [`header6::survey`].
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
