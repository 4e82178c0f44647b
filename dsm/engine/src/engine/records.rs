// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The records of the netlink commands `records-take`, `socket-get` and `hosts-get`.
//!
//! A reply is a sequence of 64-bit words in host order. A record starts with a [`header`]. A reader skips the kinds that
//! it does not know, and the words behind those that it knows.

use super::decide::Peer;
use super::ids::{ScId, SnId};
use super::outside::Address;

/// The kinds of record.
pub mod kind {
    /// [`super::FlowKey`]; the number of new flows; `first << 32 | last`, the times of the first and the last in seconds
    /// since 1970. A time is 0 if it is within the last few seconds.
    pub const FLOW: u32 = 1;
    /// A policy version, and a rule of it that has decided something.
    pub const RULE: u32 = 2;
    /// `pid << 32 | protocol << 16 | port`.
    pub const PORT: u32 = 3;
    /// [`super::process`].
    pub const PROCESS: u32 = 4;
    /// The numbers of flows, of details and of denials that there was no room for, and the time since which they were
    /// counted, in seconds since 1970.
    pub const LOST: u32 = 5;
    /// `ScID << 32 | peer's ScID`; `peer's SnID << 48 | protocol << 40 | TCP state << 32 | port << 16 | peer's port`; the
    /// inode; the local and the peer's [`super::Address`].
    pub const SOCKET: u32 = 6;
    /// [`KnownHost`](super::super::host::KnownHost).
    pub const HOST: u32 = 7;
    /// The number of denials that it stands for, including suppressed ones; a length in bytes; the attributes of the
    /// netlink event `denial`, padded with zeros.
    pub const DENIAL: u32 = 8;
}

/// The layout of a process record. It starts with `pid << 32 | uid` and the ScID. Texts are padded with zeros.
pub mod process {
    use core::ops::Range;

    /// The words of its name.
    pub const COMM: Range<usize> = 2..4;
    /// The words of its executable's path; empty if that is longer.
    pub const PROGRAM: Range<usize> = 4..36;
    /// The words of its cgroup's path.
    pub const CGROUP: Range<usize> = 36..68;
    /// All words.
    pub const WORDS: usize = 68;
}

/// The most zones that can have a [`Level`] of their own.
pub const MAX_ZONE_LEVELS: usize = 64;

/// The first word of a record that has so many more.
pub const fn header(kind: u32, words: usize) -> u64 {
    (kind as u64) << 32 | words as u64
}

/// Which flows are recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// None.
    Off,
    /// All but the allowed ones.
    Denied,
    /// All. This is the default.
    Flows,
    /// All, each with its remote address and client port.
    Connections,
    /// As `Connections`, and the programs that a zone runs and the files that it changes.
    Activity,
}

impl Level {
    /// The level for which `level as u32` is this number.
    #[inline]
    pub const fn from_number(number: u32) -> Option<Self> {
        Some(match number {
            0 => Self::Off,
            1 => Self::Denied,
            2 => Self::Flows,
            3 => Self::Connections,
            4 => Self::Activity,
            _ => return None,
        })
    }
}

/// What became of a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// The policy allows it.
    Allowed,
    /// The policy denies it.
    Denied,
    /// It passed because the policy is permissive.
    WouldDeny,
    /// No socket has the port.
    Closed,
    /// A packet filter dropped it.
    Filtered,
}

/// What the flows that are counted together have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlowKey {
    /// The sender; outside unless its label was verified.
    pub source: Peer,
    /// The owner of the receiving socket; ScID 0 if there is none.
    pub target: Peer,
    /// IP protocol number.
    pub protocol: u8,
    /// The server's port.
    pub port: u16,
    /// The client's port; 0 if it is not recorded.
    pub client_port: u16,
    /// What became of them.
    pub verdict: Verdict,
    /// The number of the decision's reason.
    pub reason: u8,
    /// The deciding rule; 0 if none.
    pub rule: u32,
    /// The policy that decided.
    pub policy_version: u64,
    /// Whether the packets go from the server to the client.
    pub reply: bool,
    /// Whether they go to a multicast or broadcast address.
    pub multicast: bool,
    /// The remote address; all zero if it is not recorded.
    pub address: Address,
}

impl FlowKey {
    /// Its words in a record.
    #[inline]
    pub const fn encode(&self) -> [u64; 6] {
        let nodes = self.source.snid.get() << 16 | self.target.snid.get();
        let ports = (self.port as u32) << 16 | self.client_port as u32;
        let flags = (self.multicast as u8) << 1 | self.reply as u8;
        let rest = u32::from_be_bytes([self.protocol, self.verdict as u8, self.reason, flags]);
        [
            (self.source.scid.0 as u64) << 32 | self.target.scid.0 as u64,
            (nodes as u64) << 32 | self.rule as u64,
            (ports as u64) << 32 | rest as u64,
            self.policy_version,
            self.address.0,
            self.address.1,
        ]
    }

    /// The key of these words; `None` if the verdict is not known.
    pub const fn decode([zones, nodes, ports, policy_version, a, b]: [u64; 6]) -> Option<Self> {
        let [protocol, verdict, reason, flags] = (ports as u32).to_be_bytes();
        Some(Self {
            source: Peer {
                scid: ScId((zones >> 32) as u32),
                snid: SnId::from_u16((nodes >> 48) as u16),
            },
            target: Peer {
                scid: ScId(zones as u32),
                snid: SnId::from_u16((nodes >> 32) as u16),
            },
            protocol,
            port: (ports >> 48) as u16,
            client_port: (ports >> 32) as u16,
            verdict: match verdict {
                0 => Verdict::Allowed,
                1 => Verdict::Denied,
                2 => Verdict::WouldDeny,
                3 => Verdict::Closed,
                4 => Verdict::Filtered,
                _ => return None,
            },
            reason,
            rule: nodes as u32,
            policy_version,
            reply: flags & 1 != 0,
            multicast: flags & 2 != 0,
            address: Address(a, b),
        })
    }
}
