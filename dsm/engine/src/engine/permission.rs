// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The permissions that rules grant and deny, with their names and their bits in the image.

use super::ids::{ScId, SnId};

/// Defines a set of permissions: one bit and one name each.
macro_rules! permissions {
    ($(#[$meta:meta])* $name:ident { $($(#[$vmeta:meta])* $variant:ident = $bit:literal, $text:literal;)+ }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u16)]
        pub enum $name { $($(#[$vmeta])* $variant = 1 << $bit,)+ }

        impl $name {
            /// All of them, in the order of their bits.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];
            /// Name and bit of each, in the order of their bits.
            pub const NAMED: &'static [(&'static str, u16)] = &[$(($text, 1 << $bit),)+];
            /// The bits of all of them.
            pub const MASK: u16 = 0 $(| 1 << $bit)+;

            /// Its bit in an entry of the image.
            #[inline(always)]
            pub const fn bit(self) -> u16 {
                self as u16
            }

            /// Its name in the policy language and in the audit.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ }
            }

            /// The permission of that name.
            pub fn from_name(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|permission| permission.name() == name)
            }
        }
    };
}

permissions! {
    /// What a process may do with a socket of a ScID.
    SocketPermission {
        /// Make one.
        Create = 0, "create";
        /// Give it a local address.
        Bind = 1, "bind";
        /// Connect it to a peer.
        Connect = 2, "connect";
        /// Wait for connections.
        Listen = 3, "listen";
        /// Take a connection.
        Accept = 4, "accept";
        /// Send through it.
        Send = 5, "send";
        /// Receive through it.
        Receive = 6, "receive";
        /// Make one whose traffic DSI cannot label or check (raw, packet, other protocols).
        CreateUnmediated = 7, "create_unmediated";
    }
}

permissions! {
    /// What a zone may do to another zone, on one node or across nodes.
    NetworkPermission {
        /// Datagrams from source to target.
        Send = 0, "send";
        /// Datagrams from target to source.
        Receive = 1, "receive";
        /// TCP connections opened by the source, both directions of their packets.
        Connect = 2, "connect";
        /// Datagrams to a group or broadcast address; such a packet carries no label, so one end is always outside.
        Multicast = 3, "multicast";
    }
}

permissions! {
    /// What a process may do to a process of another zone on its node.
    ProcessPermission {
        /// Send it a signal, or ask whether one could be sent.
        Signal = 0, "signal";
        /// Read or change its memory, registers or descriptors.
        Trace = 1, "trace";
        /// Connect to its AF_UNIX socket.
        UnixConnect = 2, "unix_connect";
        /// Send datagrams to its AF_UNIX socket.
        UnixSend = 3, "unix_send";
        /// Use a file descriptor that it opened.
        UseFd = 4, "use_fd";
    }
}

permissions! {
    /// What of the machine itself a zone may use, for which a capability alone does not do.
    SystemPermission {
        /// Load a module into the kernel, or take one out.
        LoadModule = 0, "load_module";
        /// Load programs and maps of BPF.
        Bpf = 1, "bpf";
        /// Boot another kernel, or the same again.
        Boot = 2, "boot";
        /// Reach hardware and block devices past the file systems.
        RawIo = 3, "raw_io";
        /// Look into the running kernel: tracing, probes, performance counters.
        TraceKernel = 4, "trace_kernel";
        /// Configure the network: devices, addresses, routes, filters.
        NetAdmin = 5, "net_admin";
        /// Label files and processes, and command the module.
        Label = 6, "label";
        /// The rest of the administration: mounts, name spaces, quotas.
        SysAdmin = 7, "sys_admin";
        /// Set the clock. Where no rule names it for a zone, what is said of [`SysAdmin`](Self::SysAdmin) holds.
        SetTime = 8, "set_time";
    }
}

/// A bit beside those of [`NetworkPermission`], from image version 6 on: datagrams from source to target, and their
/// replies. Denying it never blocks a reply.
pub const REQUEST: u16 = 1 << 4;
/// A bit beside those of [`SystemPermission`], from image version 6 on: `chroot` without `sys_admin`.
pub const CHROOT: u16 = 1 << 9;
/// A bit beside those of [`SystemPermission`], from image version 7 on: the zone's traffic between nodes must use the tunnel.
pub const ENCRYPT: u16 = 1 << 10;
/// A bit beside those of [`SystemPermission`], from image version 10 on: the zone has `mode="permissive"`.
pub const PERMISSIVE: u16 = 1 << 11;
/// A bit beside those of [`NetworkPermission`], from image version 11 on, only in entries with ports: SCTP associations
/// that the source opens.
pub const ASSOCIATE: u16 = 1 << 8;
/// A bit beside those of [`SystemPermission`], from image version 11 on: a grant of [`ASSOCIATE`] names the zone.
pub const SCTP_SOCKETS: u16 = 1 << 12;
/// A bit beside those of [`SystemPermission`], from image version 12 on: processes enter the zone when they take a uid, and
/// may go on using the sockets that they have from `default`.
pub const BY_USER: u16 = 1 << 13;
/// A bit beside those of [`ProcessPermission`], from image version 12 on, only as a deny: it denies all of them, except
/// what every zone needs in order to run.
pub const CLOSED: u16 = 1 << 5;

/// What a network permission is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tuple {
    /// Source zone.
    pub source: ScId,
    /// Its node; none is any.
    pub source_node: SnId,
    /// Target zone.
    pub target: ScId,
    /// Its node; none is any.
    pub target_node: SnId,
}
