// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The byte offsets of the header's fields, and the bits of its flags.

/// `[u8; 8]`: [`MAGIC`](super::MAGIC).
pub const MAGIC: usize = 0;
/// `u32`: bytes of the whole image.
pub const TOTAL_LEN: usize = 8;
/// `u32`: bytes of the header.
pub const HEADER_LEN: usize = 12;
/// `u64`: version of the policy: 1 or more, or 0 for a boot policy.
pub const VERSION: usize = 16;
/// `[u8; 16]`: UUID of the cluster that the policy is for.
pub const CLUSTER: usize = 24;
/// `[u8; 32]`: SHA-256 of the XML that it was compiled from.
pub const SOURCE: usize = 40;
/// `u32`: see [`flags`].
pub const FLAGS: usize = 72;
/// `u32`: seed of the hash.
pub const SEED: usize = 76;
/// `u32`: rules of the document; the largest rule id.
pub const RULES: usize = 80;
/// `u32`: number of sections.
pub const SECTIONS: usize = 84;
/// `u32`: bit n is set if there is a socket label whose port prefix has n bits.
pub const PORT_PREFIXES: usize = 88;
/// `u32`: ScID of the zone for containers that no workload selects. Zero before version 12, and without container selectors.
pub const UNSELECTED: usize = 92;
/// Zero from here to the end of the header.
pub const RESERVED: usize = 96;

/// Bits of the header's flags.
pub mod flags {
    /// Refusals are carried out; otherwise they are only audited.
    pub const ENFORCING: u32 = 1 << 0;
    /// What no rule names is allowed.
    pub const DEFAULT_ALLOW: u32 = 1 << 1;
    /// There are network permissions that name a source node.
    pub const SOURCE_NODES: u32 = 1 << 2;
    /// There are network permissions that name a target node.
    pub const TARGET_NODES: u32 = 1 << 3;
    /// There are network permissions that deny, by node or by address.
    pub const NETWORK_DENIES: u32 = 1 << 4;
    /// There are socket permissions that name a source node.
    pub const SOCKET_NODES: u32 = 1 << 5;
    /// Refused packets are answered with a rejection; otherwise they are dropped.
    pub const REJECT: u32 = 1 << 6;
    /// The module may be unloaded while the policy is enforcing.
    pub const UNLOAD: u32 = 1 << 7;
    /// Each TCP segment carries a label; otherwise those of the handshake do.
    pub const EVERY_PACKET: u32 = 1 << 8;
    /// The kernel's own sockets count as the default zone's; from version 6 on.
    pub const KERNEL_AS_DEFAULT: u32 = 1 << 9;
    /// All traffic between nodes must use the tunnel; from version 7 on.
    pub const ENCRYPT_ALL: u32 = 1 << 10;
    /// There are system permissions with the bit `ENCRYPT`; from version 7 on.
    pub const ENCRYPT_ZONES: u32 = 1 << 11;
    /// Managers close their nodes to non-members; from version 7 on.
    pub const PERIMETER: u32 = 1 << 12;
    /// The bits that version 7 adds. An image of that version has at least one of them.
    pub const VERSION_7: u32 = ENCRYPT_ALL | ENCRYPT_ZONES | PERIMETER;
    /// All bits that are known.
    pub const KNOWN: u32 = (1 << 13) - 1;
}
