// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The result of validation: the values of the header and the location of each table.

use super::super::accounts::Accounts;
use super::super::ids::ScId;
use super::super::outside::Prefixes;
use super::entries::Text;
use super::header::flags;
use super::table::Table;

/// Everything that look-ups need besides the bytes of the image. Only validation creates one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PolicyMeta {
    pub(in super::super) total_len: u32,
    pub(in super::super) flags: u32,
    pub(in super::super) seed: u32,
    pub(in super::super) rules: u32,
    pub(in super::super) port_prefixes: u32,
    pub(in super::super) unselected: u32,
    pub(in super::super) labels: Table,
    pub(in super::super) sockets: Table,
    pub(in super::super) networks: Table,
    pub(in super::super) transitions: Table,
    pub(in super::super) hostings: Table,
    pub(in super::super) processes: Table,
    pub(in super::super) systems: Table,
    pub(in super::super) outsides: Table,
    pub(in super::super) conditions: Table,
    pub(in super::super) instances: Table,
    /// Where the names of instances start.
    pub(in super::super) names: u32,
    pub(in super::super) ports: Table,
    pub(in super::super) workloads: Table,
    pub(in super::super) unix: Table,
    /// Where the texts of workloads and socket paths start.
    pub(in super::super) texts: u32,
    pub(in super::super) programs: Table,
    pub(in super::super) containers: Table,
    /// Where the file rules are in the image.
    pub(in super::super) files: Text,
    /// The first of them, which are the zones' modes.
    pub(in super::super) file_modes: Text,
    /// Where the node limits are in the image.
    pub(in super::super) node_limits: Text,
    /// Where the grants by host name are in the image.
    pub(in super::super) host_grants: Text,
    /// Where the resolvers are in the image.
    pub(in super::super) resolvers: Text,
    pub(in super::super) accounts: Accounts,
    /// Where the ports that accounts may not bind are in the image.
    pub(in super::super) reserved_ports: Text,
    pub(in super::super) broad: Broad,
    /// The interfaces that some rule names: sixteen bits for each page, in their order.
    pub(in super::super) interfaces: u64,
    /// Whether a permission between two zones has node limits, or a broad one has nodes.
    pub(in super::super) limited_networks: bool,
    pub(in super::super) format: u8,
    /// Whether some entry has the bit [`REQUEST`](super::super::permission::REQUEST).
    pub(in super::super) requests: bool,
    /// Whether an entry for ports between zones has a permission of the long form for datagrams.
    pub(in super::super) client_ports: bool,
    /// Whether a permission between two zones depends on ports.
    pub(in super::super) port_rules: bool,
    /// Whether a rule denies the network permission `receive`.
    pub(in super::super) receive_denies: bool,
    /// Whether a rule denies traffic between two zones.
    pub(in super::super) zone_denies: bool,
    /// Whether some entry is about a protocol.
    pub(in super::super) protocols: bool,
    /// Whether some entry is about SCTP associations.
    pub(in super::super) sctp: bool,
    /// Whether one denies them between two zones.
    pub(in super::super) sctp_zone_denies: bool,
    /// Whether some entry has the bit [`PERMISSIVE`](super::super::permission::PERMISSIVE).
    pub(in super::super) permissive_zones: bool,
    pub(in super::super) outside_prefixes: Prefixes,
    pub(in super::super) version: u64,
    pub(in super::super) cluster: [u8; 16],
    pub(in super::super) source: [u8; 32],
}

/// Where the sections of broad rules are in the image, and which permission bits their entries have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) struct Broad {
    pub(in super::super) entries: Text,
    pub(in super::super) anchors: Text,
    pub(in super::super) sets: Text,
    pub(in super::super) filter: Text,
    pub(in super::super) between_zones: u16,
    pub(in super::super) between_processes: u16,
    pub(in super::super) with_outside: u16,
    /// Those of [`Self::with_outside`] that an entry without networks has.
    pub(in super::super) with_any_address: u16,
}

/// What stands in for a policy whose bytes are not those that were validated: nothing is named, nothing is allowed.
pub(crate) static REFUSE_ALL: PolicyMeta = PolicyMeta {
    total_len: 0,
    flags: flags::ENFORCING,
    seed: 0,
    rules: 0,
    port_prefixes: 0,
    unselected: 0,
    labels: Table::EMPTY,
    sockets: Table::EMPTY,
    networks: Table::EMPTY,
    transitions: Table::EMPTY,
    hostings: Table::EMPTY,
    processes: Table::EMPTY,
    systems: Table::EMPTY,
    outsides: Table::EMPTY,
    conditions: Table::EMPTY,
    instances: Table::EMPTY,
    names: 0,
    ports: Table::EMPTY,
    workloads: Table::EMPTY,
    unix: Table::EMPTY,
    texts: 0,
    programs: Table::EMPTY,
    containers: Table::EMPTY,
    files: Text { offset: 0, len: 0 },
    file_modes: Text { offset: 0, len: 0 },
    node_limits: Text { offset: 0, len: 0 },
    host_grants: Text { offset: 0, len: 0 },
    resolvers: Text { offset: 0, len: 0 },
    accounts: Accounts::NONE,
    reserved_ports: Text { offset: 0, len: 0 },
    broad: Broad {
        entries: Text { offset: 0, len: 0 },
        anchors: Text { offset: 0, len: 0 },
        sets: Text { offset: 0, len: 0 },
        filter: Text { offset: 0, len: 0 },
        between_zones: 0,
        between_processes: 0,
        with_outside: 0,
        with_any_address: 0,
    },
    interfaces: 0,
    limited_networks: false,
    format: 3,
    requests: false,
    client_ports: false,
    port_rules: false,
    receive_denies: false,
    zone_denies: false,
    protocols: false,
    sctp: false,
    sctp_zone_denies: false,
    permissive_zones: false,
    outside_prefixes: Prefixes::NONE,
    version: 0,
    cluster: [0; 16],
    source: [0; 32],
};

impl PolicyMeta {
    /// Bytes of the image.
    pub const fn len(&self) -> usize {
        self.total_len as usize
    }

    /// Never true of a validated image; here because `len` is.
    pub const fn is_empty(&self) -> bool {
        self.total_len == 0
    }

    /// Version of the policy.
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// UUID of the cluster that the policy is for.
    pub const fn cluster(&self) -> &[u8; 16] {
        &self.cluster
    }

    /// SHA-256 of the XML that it was compiled from.
    pub const fn source_sha256(&self) -> &[u8; 32] {
        &self.source
    }

    /// Whether refusals are carried out.
    pub const fn enforcing(&self) -> bool {
        self.flags & flags::ENFORCING != 0
    }

    /// Whether what no rule names is allowed.
    pub const fn default_allow(&self) -> bool {
        self.flags & flags::DEFAULT_ALLOW != 0
    }

    /// Whether a refused packet is answered with a rejection; otherwise it is dropped.
    pub const fn reject(&self) -> bool {
        self.flags & flags::REJECT != 0
    }

    /// Whether the module may be unloaded while this policy is in force: always while it is permissive.
    pub const fn unload(&self) -> bool {
        self.flags & flags::UNLOAD != 0 || !self.enforcing()
    }

    /// Whether each TCP segment carries a label; otherwise those of the handshake do.
    pub const fn every_packet(&self) -> bool {
        self.flags & flags::EVERY_PACKET != 0
    }

    /// Whether some transition depends on whose the process is.
    pub const fn asks_whose(&self) -> bool {
        self.instances.count != 0
    }

    /// Version of the image's format.
    pub const fn format(&self) -> u32 {
        self.format as u32
    }

    /// Whether the policy has the safe defaults. An image of an earlier format keeps the meaning that it was signed with.
    #[inline(always)]
    pub const fn has_safe_defaults(&self) -> bool {
        self.format >= 12
    }

    /// The built-in zone for containers that no workload selects. Only a policy with the safe defaults and a container
    /// selector has it. Under any other, such containers stay in `default`.
    pub const fn unselected_zone(&self) -> Option<ScId> {
        match self.unselected {
            0 => None,
            zone => Some(ScId(zone)),
        }
    }

    /// The policy's `<accounts>`.
    #[inline(always)]
    pub const fn accounts(&self) -> &Accounts {
        &self.accounts
    }

    /// Whether the policy selects processes for zones by itself, with a `<workload>` or with `<accounts>`.
    pub const fn has_workloads(&self) -> bool {
        self.workloads.count != 0 || !self.accounts.is_empty()
    }

    /// Whether the policy has container selectors. They do not count as [workloads](Self::has_workloads).
    pub const fn has_containers(&self) -> bool {
        self.containers.count != 0
    }

    /// Whether the policy has a file rule, or sets the mode of a zone.
    pub const fn has_files(&self) -> bool {
        self.files.len != 0
    }

    /// Whether a rule grants or denies a zone a protocol.
    pub const fn has_protocols(&self) -> bool {
        self.protocols
    }

    /// Whether a rule has `sctp`.
    pub const fn has_sctp(&self) -> bool {
        self.sctp
    }

    /// Whether one denies associations between two zones.
    pub const fn has_sctp_zone_denies(&self) -> bool {
        self.sctp_zone_denies
    }

    /// Whether any zone is restricted to signed or pinned programs.
    pub const fn has_programs(&self) -> bool {
        self.programs.count != 0
    }

    /// Whether some permission between two zones depends on ports.
    #[inline(always)]
    pub const fn has_port_rules(&self) -> bool {
        self.port_rules
    }

    /// Whether it matters that a datagram is a reply.
    #[inline(always)]
    pub const fn has_requests(&self) -> bool {
        self.requests
    }

    /// Whether any port has a socket label.
    pub const fn has_socket_labels(&self) -> bool {
        self.port_prefixes != 0
    }

    /// Whether the verdict on a request between zones, or on its reply, can depend on the client's port.
    pub const fn names_client_ports(&self) -> bool {
        self.client_ports
    }

    /// Whether the kernel's own sockets count as the default zone's; otherwise they are exempt.
    pub const fn kernel_as_default(&self) -> bool {
        self.flags & flags::KERNEL_AS_DEFAULT != 0
    }

    /// Whether a rule denies traffic between two zones, as `<accounts>` does.
    pub const fn has_zone_denies(&self) -> bool {
        self.zone_denies || !self.accounts.is_empty()
    }

    /// Whether a network permission names the node of its source or of its target.
    pub const fn has_node_rules(&self) -> bool {
        self.flags & (flags::SOURCE_NODES | flags::TARGET_NODES) != 0 || self.limited_networks
    }

    /// Whether a selector, an `<allow>` or a `<deny>` is limited to some nodes.
    pub const fn has_node_limits(&self) -> bool {
        self.node_limits.len != 0
    }

    /// Whether a rule has `names`.
    #[inline(always)]
    pub const fn has_host_names(&self) -> bool {
        self.host_grants.len != 0
    }

    /// Whether the policy lists its `resolvers`.
    pub const fn has_resolvers(&self) -> bool {
        self.resolvers.len != 0
    }

    /// Whether DNS replies are copied to the manager: for rules with `names`, or so that `learn` can propose some.
    pub const fn watches_dns(&self) -> bool {
        self.has_host_names() || self.has_resolvers() || self.permissive_zones || !self.enforcing()
    }

    /// Whether all traffic between nodes must use the tunnel.
    pub const fn encrypts_all(&self) -> bool {
        self.flags & flags::ENCRYPT_ALL != 0
    }

    /// Whether any traffic between nodes must use the tunnel.
    pub const fn encrypts(&self) -> bool {
        self.flags & (flags::ENCRYPT_ALL | flags::ENCRYPT_ZONES) != 0
    }

    /// Whether managers close their nodes to non-members.
    pub const fn has_perimeter(&self) -> bool {
        self.flags & flags::PERIMETER != 0
    }

    /// Rules of the document.
    pub const fn rules(&self) -> u32 {
        self.rules
    }
}
