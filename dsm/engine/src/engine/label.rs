// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The label in a packet: a 20-byte IPv4 option, and what its authentication code covers, in IPv6 too.
//!
//! Nothing here decides; a parsed label is a claim until its code has been verified. SipHash is not implemented here:
//! kernel and host each bring their own through [`Prf`].

use super::decide::Peer;
use super::ids::{ScId, SnId};
use super::packet::{FlowWords, Tuple};
use core::fmt;
use core::net::IpAddr;

/// Type byte of the IPv4 option: copied into fragments, class 0, experimental number 30 (RFC 4727).
pub const OPTION_TYPE: u8 = 158;
/// Bytes of the option, type and length bytes included.
pub const OPTION_LEN: usize = 20;
/// Bytes of it behind these two.
pub const DATA_LEN: usize = OPTION_LEN - 2;
/// Version of the format.
pub const VERSION: u8 = 1;
/// Flag: the code also covers where the sequence numbers of its TCP connection start.
pub const STREAM: u8 = 1;

pub(super) const EOL: u8 = 0;
pub(super) const NOP: u8 = 1;

/// Keyed pseudo-random function: SipHash-2-4 over little-endian words.
pub trait Prf {
    /// The function over one word.
    fn siphash_u64x1(key: &[u8; 16], word: u64) -> u64;
    /// The function over three words.
    fn siphash_u64x3(key: &[u8; 16], words: [u64; 3]) -> u64;
    /// The function over four words.
    fn siphash_u64x4(key: &[u8; 16], words: [u64; 4]) -> u64;
    /// The function over six words.
    fn siphash_u64x6(key: &[u8; 16], words: [u64; 6]) -> u64;
    /// The function over seven words.
    fn siphash_u64x7(key: &[u8; 16], words: [u64; 7]) -> u64;
}

/// A label as it stands in a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label {
    /// Whether its code covers where the sequence numbers of its TCP connection start.
    pub stream: bool,
    /// Low 8 bits of the key epoch that the code was made in.
    pub epoch: u8,
    /// Node that claims to have sent the packet.
    pub snid: SnId,
    /// Zone that claims to have sent the packet.
    pub scid: ScId,
    /// Message authentication code.
    pub mac: u64,
}

/// What of a packet, apart from the label, its code covers. Both addresses are of one family; ports in host order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    /// IP protocol number.
    pub protocol: u8,
    /// Source address.
    pub saddr: IpAddr,
    /// Destination address.
    pub daddr: IpAddr,
    /// Source port.
    pub sport: u16,
    /// Destination port.
    pub dport: u16,
}

/// Where the sequence numbers of a TCP connection start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Start {
    /// The sender's of the packet.
    pub sender: u32,
    /// The receiver's; the packet that opens the connection cannot know it.
    pub receiver: Option<u32>,
}

/// Why an options area holds no usable label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LabelError {
    /// An option's length byte is missing, below 2, or reaches beyond the area.
    Truncated {
        /// Where in the options area.
        offset: usize,
    },
    /// Option 158 with another length than 20.
    Length {
        /// Where in the options area.
        offset: usize,
        /// Its length byte.
        found: u8,
    },
    /// A second label.
    Duplicate {
        /// Where in the options area.
        offset: usize,
    },
    /// An IPv6 label's option elsewhere than right before the transport header, or not in a label's header.
    Place {
        /// Where behind the fixed header.
        offset: usize,
    },
    /// An extension header that is none, or another transport header than the one that follows.
    Header {
        /// Its number.
        found: u8,
    },
    /// Another version, or an unstamped placeholder.
    Version {
        /// The high nibble.
        found: u8,
    },
    /// Flags that version 1 does not know.
    Flags {
        /// The low nibble.
        found: u8,
    },
    /// A SnID that no node has.
    Node {
        /// The number.
        found: u32,
    },
    /// A ScID that no sender has.
    Context {
        /// The number.
        found: u32,
    },
}

impl fmt::Display for LabelError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated { offset } => write!(f, "option at byte {offset} is truncated"),
            Self::Length { offset, found } => {
                write!(
                    f,
                    "label at byte {offset}: expected length {OPTION_LEN}, found {found}"
                )
            }
            Self::Duplicate { offset } => write!(f, "duplicate label at byte {offset}"),
            Self::Place { offset } => {
                write!(f, "misplaced label at byte {offset}")
            }
            Self::Header { found } => write!(f, "unexpected header {found}"),
            Self::Version { found } => {
                write!(f, "label: expected version {VERSION}, found {found}")
            }
            Self::Flags { found } => {
                write!(f, "label: expected flags 0 or {STREAM}, found {found}")
            }
            Self::Node { found } => write!(
                f,
                "label: expected a SnID from 1 to {}, found {found}",
                SnId::MAX
            ),
            Self::Context { found } => write!(f, "label: ScID {found} cannot send"),
        }
    }
}

impl Label {
    /// Who it claims to come from.
    #[inline(always)]
    pub const fn sender(&self) -> Peer {
        Peer {
            scid: self.scid,
            snid: self.snid,
        }
    }

    #[inline]
    fn flags(&self) -> u8 {
        if self.stream {
            STREAM
        } else {
            0
        }
    }

    /// The option's bytes.
    #[inline]
    pub fn encode(&self) -> [u8; OPTION_LEN] {
        let [n0, n1, n2, n3] = self.snid.get().to_be_bytes();
        let [c0, c1, c2, c3] = self.scid.0.to_be_bytes();
        let [m0, m1, m2, m3, m4, m5, m6, m7] = self.mac.to_be_bytes();
        [
            OPTION_TYPE,
            OPTION_LEN as u8,
            VERSION << 4 | self.flags(),
            self.epoch,
            n0,
            n1,
            n2,
            n3,
            c0,
            c1,
            c2,
            c3,
            m0,
            m1,
            m2,
            m3,
            m4,
            m5,
            m6,
            m7,
        ]
    }

    /// Reads what stands behind type and length, the same in both families.
    #[inline(always)]
    pub fn read(data: &[u8; DATA_LEN]) -> Result<Self, LabelError> {
        let [version_flags, epoch, n0, n1, n2, n3, c0, c1, c2, c3, m0, m1, m2, m3, m4, m5, m6, m7] =
            *data;
        if version_flags >> 4 != VERSION {
            return Err(LabelError::Version {
                found: version_flags >> 4,
            });
        }
        if version_flags & 0x0F & !STREAM != 0 {
            return Err(LabelError::Flags {
                found: version_flags & 0x0F,
            });
        }
        let snid = u32::from_be_bytes([n0, n1, n2, n3]);
        let Some(snid) = SnId::node(snid) else {
            return Err(LabelError::Node { found: snid });
        };
        let scid = ScId(u32::from_be_bytes([c0, c1, c2, c3]));
        if scid == ScId::OUTSIDE {
            return Err(LabelError::Context { found: scid.0 });
        }
        Ok(Self {
            stream: version_flags & STREAM != 0,
            epoch,
            snid,
            scid,
            mac: u64::from_be_bytes([m0, m1, m2, m3, m4, m5, m6, m7]),
        })
    }
}

/// What the message authentication code is made of. The families differ in length, which SipHash covers, and so do the
/// labels of streams and others: no code of one is good for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MacWords {
    /// IPv4: 24 bytes.
    V4([u64; 3]),
    /// IPv4, with a stream's start: 32 bytes.
    V4Stream([u64; 4]),
    /// IPv6: 48 bytes.
    V6([u64; 6]),
    /// IPv6, with a stream's start: 56 bytes.
    V6Stream([u64; 7]),
}

/// Set in the first word for a packet that opens a connection, which knows one start only.
const OPENING: u64 = 1 << 40;

/// Input of the message authentication code of a label, whose own code has no part in it.
#[inline]
pub fn mac_words(label: &Label, flow: &Flow, start: Option<Start>) -> MacWords {
    mac_input(label, flow.into(), start)
}

#[inline(always)]
fn mac_input(label: &Label, flow: FlowWords, start: Option<Start>) -> MacWords {
    let opening = match start {
        Some(Start { receiver: None, .. }) => OPENING,
        _ => 0,
    };
    let head = ((VERSION << 4 | label.flags()) as u64) << 56
        | (label.epoch as u64) << 48
        | opening
        | (flow.protocol as u64) << 32
        | label.snid.get() as u64;
    let Tuple {
        saddr: [s0, s1],
        daddr: [d0, d1],
        ports,
    } = flow.tuple;
    let ports = u64::from(ports);
    let scid = (label.scid.0 as u64) << 32;
    let starts =
        start.map(|start| (start.sender as u64) << 32 | start.receiver.unwrap_or(0) as u64);
    match (flow.ipv4, starts) {
        (true, None) => MacWords::V4([head, scid | s1, d1 << 32 | ports]),
        (true, Some(starts)) => MacWords::V4Stream([head, scid | s1, d1 << 32 | ports, starts]),
        (false, None) => MacWords::V6([head, scid | ports, s0, s1, d0, d1]),
        (false, Some(starts)) => MacWords::V6Stream([head, scid | ports, s0, s1, d0, d1, starts]),
    }
}

#[inline(always)]
pub(super) fn mac<P: Prf>(
    label: &Label,
    flow: FlowWords,
    start: Option<Start>,
    pair_key: &[u8; 16],
) -> u64 {
    match mac_input(label, flow, start) {
        MacWords::V4(words) => P::siphash_u64x3(pair_key, words),
        MacWords::V4Stream(words) => P::siphash_u64x4(pair_key, words),
        MacWords::V6(words) => P::siphash_u64x6(pair_key, words),
        MacWords::V6Stream(words) => P::siphash_u64x7(pair_key, words),
    }
}

/// The key of packets from `sender` to the node whose secret of the epoch is given.
pub fn pair_key<P: Prf>(receiver_secret: &[u8; 16], sender: SnId) -> [u8; 16] {
    let word = (sender.get() as u64) << 8;
    let [a0, a1, a2, a3, a4, a5, a6, a7] =
        P::siphash_u64x1(receiver_secret, word | 1).to_le_bytes();
    let [b0, b1, b2, b3, b4, b5, b6, b7] =
        P::siphash_u64x1(receiver_secret, word | 2).to_le_bytes();
    [
        a0, a1, a2, a3, a4, a5, a6, a7, b0, b1, b2, b3, b4, b5, b6, b7,
    ]
}

/// Where in an IPv4 options area the label's option starts, stamped or placeholder; `None` if there is none.
///
/// Refuses an area that a receiver could read in two ways: broken lengths, a second label.
#[inline]
pub fn locate(options: &[u8]) -> Result<Option<usize>, LabelError> {
    let mut found = None;
    let mut offset: usize = 0;
    while let Some(kind) = options.get(offset).copied() {
        if kind == EOL {
            break;
        }
        if kind == NOP {
            offset = offset.wrapping_add(1);
            continue;
        }
        let Some(len) = options.get(offset.wrapping_add(1)).copied() else {
            return Err(LabelError::Truncated { offset });
        };
        let next = offset.wrapping_add(len as usize);
        if len < 2 || next > options.len() {
            return Err(LabelError::Truncated { offset });
        }
        if kind == OPTION_TYPE {
            if len as usize != OPTION_LEN {
                return Err(LabelError::Length { offset, found: len });
            }
            if found.is_some() {
                return Err(LabelError::Duplicate { offset });
            }
            found = Some(offset);
        }
        offset = next;
    }
    Ok(found)
}
