// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What a packet over loopback has in place of a label (docs/internals/loopback.md).

use super::header6::DESTINATION;
use super::label::{Label, Start};
use super::packet::{rewrite, LabelWords, FIXED4, FIXED6, TCP, UDP};
use super::seal::Seal;
use super::{ScId, SnId};

const PRESENT: u16 = 1 << 15;
const STREAM: u16 = 1 << 14;
const HASH: u16 = STREAM - 1;

/// The sender of a packet, and what its label would say about its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tag {
    scid: ScId,
    bits: u16,
}

/// What marks the labels that stand for tags. It is random, and no packet ever has it.
#[derive(Clone, Copy)]
pub struct Secret(u64);

/// A set of properties of a packet that is routed to the loopback device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Traits(pub u32);

impl Traits {
    /// Its network namespace belongs to a user, who could redirect and rewrite it.
    pub const USER_NAMESPACE: u32 = 1 << 0;
    /// It is a tunnel's packet, which uses the fields that would hold the tag.
    pub const TUNNEL: u32 = 1 << 1;
    /// IPsec transforms it.
    pub const IPSEC: u32 = 1 << 2;
    /// It exceeds the device's MTU. Fragments lose the tag.
    pub const OVERSIZED: u32 = 1 << 3;
    /// Its route has an MTU of its own, so it may be fragmented.
    pub const ROUTE_MTU: u32 = 1 << 4;
    /// NAT has translated its flow, whose replies need the label's port.
    pub const NAT: u32 = 1 << 5;
    /// Its namespace has IPVS, which can forward it to another node.
    pub const IPVS: u32 = 1 << 6;

    /// Whether the packet may have a tag, which has no MAC, instead of a label. It must stay in its namespace, keep the tag,
    /// and need nothing that only a label has.
    #[inline(always)]
    pub const fn may_tag(self) -> bool {
        const MAY_LEAVE: u32 = Traits::USER_NAMESPACE | Traits::IPVS;
        const MAY_LOSE_TAG: u32 =
            Traits::TUNNEL | Traits::IPSEC | Traits::OVERSIZED | Traits::ROUTE_MTU;
        self.0 & (MAY_LEAVE | MAY_LOSE_TAG | Self::NAT) == 0
    }
}

impl Tag {
    /// `start` is what a label would cover.
    #[inline(always)]
    pub fn new(scid: ScId, start: Option<Start>) -> Self {
        let bits = start.map_or(PRESENT, |Start { sender, receiver }| {
            let both = u64::from(sender) << 32 | u64::from(receiver.unwrap_or(!sender));
            PRESENT | STREAM | (both.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 50) as u16
        });
        Self { scid, bits }
    }

    /// The tag in 48 bits, which are never all 0. The ScID is in the lower 32.
    #[inline(always)]
    pub const fn word(self) -> u64 {
        (self.bits as u64) << 32 | self.scid.0 as u64
    }

    /// The tag that has this word.
    #[inline(always)]
    pub const fn from_word(word: u64) -> Self {
        Self {
            scid: ScId(word as u32),
            bits: (word >> 32) as u16,
        }
    }

    /// The label that stands for it on the node `own`.
    #[inline(always)]
    pub const fn seal(self, own: SnId, secret: Secret) -> Seal {
        let label = Label {
            stream: self.bits & STREAM != 0,
            epoch: 0,
            snid: own,
            scid: self.scid,
            mac: secret.mac(self),
        };
        Seal { label, port: 0 }
    }
}

/// Fills `room` with a packet's first bytes as they would be with this label, except for lengths and checksums. `headers`
/// start with an IP header without options, and are as much shorter as the label is long.
#[inline(always)]
pub fn show<const IPV4: bool>(headers: &[u8], label: LabelWords, room: &mut [u8]) -> Option<()> {
    let fixed = if IPV4 { FIXED4 } else { FIXED6 };
    let (ip, transport) = room.split_at_mut_checked(fixed + rewrite::label_len(IPV4))?;
    ip.get_mut(..fixed)?.copy_from_slice(headers.get(..fixed)?);
    transport.copy_from_slice(headers.get(fixed..fixed + transport.len())?);
    match ip {
        [first @ 0x45, ..] if IPV4 => *first = 0x4A,
        [_, _, _, _, _, _, next @ (TCP | UDP), ..] if !IPV4 => *next = DESTINATION,
        _ => return None,
    }
    rewrite::put_label(IPV4, ip, label);
    Some(())
}

impl Secret {
    /// Takes random bits.
    #[inline(always)]
    pub const fn new(random: u64) -> Self {
        Self(random)
    }

    #[inline(always)]
    const fn mac(self, tag: Tag) -> u64 {
        self.0 ^ (tag.bits & HASH) as u64
    }

    /// Whether a label stands for a tag.
    #[inline(always)]
    pub const fn marks(self, label: &Label) -> bool {
        label.mac ^ self.0 <= HASH as u64
    }

    /// Whether it stands for one of a packet whose label would cover `start`.
    #[inline(always)]
    pub fn verifies(self, label: &Label, start: Option<Start>) -> bool {
        label.stream == start.is_some() && label.mac == self.mac(Tag::new(label.scid, start))
    }
}
