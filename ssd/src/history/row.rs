//! A flow as it is stored: six 64-bit words, followed by an address if it has one.

use std::net::{IpAddr, Ipv6Addr};

use dsi_api::v1::Flow;
use dsi_engine::{Reason, ScId};
use dsp_schema::policy::Scope;

const FIXED: usize = 48;
const ADDRESS: usize = 16;

/// The most bytes that a stored flow row takes.
pub(super) const MAX_ROW: usize = FIXED + ADDRESS;

/// Bit masks for the second word of a stored flow row.
const REPLY: u64 = 1 << 60;
const MULTICAST: u64 = 1 << 61;
const HAS_ADDRESS: u64 = 1 << 62;
const NODES: u64 = 0xffff_ffff;

/// The bit mask of the client port in the fourth word of a stored flow row.
const CLIENT_PORT: u64 = 0xffff << 32;

/// The code of a flow's denial reason that this release does not know. 0 means no reason; other codes are the netlink
/// number plus one.
const UNKNOWN_REASON: u64 = 0xff;

/// The bit mask of a time in a stored flow row, which has 48 bits.
const TIME: u64 = (1 << 48) - 1;

/// All that distinguishes flows, except for the node that counted them:
///
/// | word | from the lowest bit |
/// |---|---|
/// | 0 | source ScID (32), target ScID (32) |
/// | 1 | source SnID (16), target SnID (16), port (16), protocol (8), verdict (4), flags |
/// | 2 | policy version |
/// | 3 | rule (32), client port (16), reason (8) |
/// | 4, 5 | address |
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key([u64; 6]);

impl Key {
    pub(super) fn scids(&self) -> [u32; 2] {
        [self.0[0] as u32, (self.0[0] >> 32) as u32]
    }

    pub(super) fn snids(&self) -> [u32; 2] {
        [self.0[1] as u16, (self.0[1] >> 16) as u16].map(u32::from)
    }

    pub(super) fn port(&self) -> u32 {
        u32::from((self.0[1] >> 32) as u16)
    }

    pub(super) fn protocol(&self) -> u32 {
        u32::from((self.0[1] >> 48) as u8)
    }

    pub(super) fn verdict(&self) -> u32 {
        (self.0[1] >> 56) as u32 & 0xf
    }

    pub(super) fn policy_version(&self) -> u64 {
        self.0[2]
    }

    /// What a scope may see of the flow; `None` if neither end is its own.
    pub(super) fn redact(mut self, scope: &Scope) -> Option<Self> {
        let ends = self.scids();
        if !ends.iter().any(|scid| scope.owns(*scid)) {
            return None;
        }
        if !ends
            .iter()
            .all(|scid| scope.owns(*scid) || ScId(*scid) == ScId::OUTSIDE)
        {
            self.clear_address();
        }
        let [source, target] = ends.map(|scid| u64::from(scope.shown(scid)));
        self.0[0] = source | target << 32;
        Some(self)
    }

    pub(super) fn clear_nodes(&mut self) {
        self.0[1] &= !NODES;
    }

    pub(super) fn clear_address(&mut self) {
        self.0[1] &= !HAS_ADDRESS;
        self.0[3] &= !CLIENT_PORT;
        (self.0[4], self.0[5]) = (0, 0);
    }
}

/// How many flows with one key there were, and the times of the first and the last.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sum {
    pub(super) count: u64,
    pub(super) first_ms: i64,
    pub(super) last_ms: i64,
}

impl Sum {
    pub(super) fn add(&mut self, other: &Self) {
        self.count = self.count.saturating_add(other.count);
        self.first_ms = self.first_ms.min(other.first_ms);
        self.last_ms = self.last_ms.max(other.last_ms);
    }
}

/// A flow without the node that counted it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub(super) key: Key,
    pub(super) sum: Sum,
}

impl Row {
    /// Packs a flow whose fields are in range.
    pub(super) fn new(flow: &Flow) -> Self {
        let address = flow.address.parse().ok().map(|address| match address {
            IpAddr::V4(v4) => v4.to_ipv6_mapped().to_bits(),
            IpAddr::V6(v6) => v6.to_bits(),
        });
        let reason = match Reason::from_name(&flow.reason) {
            Some(reason) => u64::from(reason.number()) + 1,
            None if flow.reason.is_empty() => 0,
            None => UNKNOWN_REASON,
        };
        let flag = |is_set: bool, bit: u64| if is_set { bit } else { 0 };
        let key = Key([
            u64::from(flow.sscid) | u64::from(flow.tscid) << 32,
            u64::from(flow.ssnid as u16)
                | u64::from(flow.tsnid as u16) << 16
                | u64::from(flow.port as u16) << 32
                | u64::from(flow.protocol as u8) << 48
                | u64::from(flow.verdict as u8 & 0xf) << 56
                | flag(flow.reply, REPLY)
                | flag(flow.multicast, MULTICAST)
                | flag(address.is_some(), HAS_ADDRESS),
            flow.policy_version,
            u64::from(flow.rule) | u64::from(flow.client_port as u16) << 32 | reason << 48,
            address.unwrap_or(0) as u64,
            (address.unwrap_or(0) >> 64) as u64,
        ]);
        let sum = Sum {
            count: flow.count,
            first_ms: flow.first_unix_ms,
            last_ms: flow.last_unix_ms,
        };
        Self { key, sum }
    }

    /// The flow, as counted by `node_snid`.
    pub(super) fn flow(&self, node_snid: u32) -> Flow {
        let Self { key, sum } = self;
        let [_, flags, policy_version, decision, low, high] = key.0;
        let ([sscid, tscid], [ssnid, tsnid]) = (key.scids(), key.snids());
        let address = Ipv6Addr::from_bits(u128::from(high) << 64 | u128::from(low));
        let reason = match u32::from((decision >> 48) as u8) {
            0 => "",
            code => Reason::from_number(code - 1).map_or("unknown", Reason::name),
        };
        Flow {
            first_unix_ms: sum.first_ms,
            last_unix_ms: sum.last_ms,
            node_snid,
            sscid,
            ssnid,
            tscid,
            tsnid,
            protocol: key.protocol(),
            port: key.port(),
            verdict: key.verdict() as i32,
            reason: reason.to_owned(),
            rule: decision as u32,
            policy_version,
            count: sum.count,
            address: match flags & HAS_ADDRESS {
                0 => String::new(),
                _ => address.to_canonical().to_string(),
            },
            client_port: u32::from((decision >> 32) as u16),
            reply: flags & REPLY != 0,
            multicast: flags & MULTICAST != 0,
        }
    }

    /// Appends the row to a block. The halves of the 32-bit count are stored in the upper 16 bits of the two words that
    /// hold the times.
    pub(super) fn write(&self, block: &mut Vec<u8>) {
        let count = self.sum.count.min(u32::MAX.into());
        let first = self.sum.first_ms as u64 & TIME | count << 48;
        let last = self.sum.last_ms as u64 & TIME | (count >> 16) << 48;
        let [a, b, c, d, low, high] = self.key.0;
        let words = [a, b, c, d, first, last, low, high];
        let length = if b & HAS_ADDRESS == 0 { 6 } else { 8 };
        for word in &words[..length] {
            block.extend_from_slice(&word.to_le_bytes());
        }
    }

    /// Takes the next row from the front of a block.
    #[inline]
    pub(super) fn read(block: &mut &[u8]) -> Option<Self> {
        let (fixed, mut rest) = block.split_first_chunk::<FIXED>()?;
        let (words, _) = fixed.as_chunks::<8>();
        let word = |index: usize| u64::from_le_bytes(words[index]);
        let mut address = 0;
        if word(1) & HAS_ADDRESS != 0 {
            let (bytes, after) = rest.split_first_chunk::<ADDRESS>()?;
            (address, rest) = (u128::from_le_bytes(*bytes), after);
        }
        *block = rest;
        let (low, high) = (address as u64, (address >> 64) as u64);
        Some(Self {
            key: Key([word(0), word(1), word(2), word(3), low, high]),
            sum: Sum {
                count: word(4) >> 48 | (word(5) >> 48) << 16,
                first_ms: (word(4) & TIME) as i64,
                last_ms: (word(5) & TIME) as i64,
            },
        })
    }
}
