// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks across sections: the header must match the rules, and the entries that others refer to must exist.

use super::super::super::condition::CONDITIONAL;
use super::super::super::ids::{ScId, SnId};
use super::super::super::permission::{
    NetworkPermission, ASSOCIATE, BY_USER, CHROOT, CLOSED, ENCRYPT, PERMISSIVE, REQUEST,
    SCTP_SOCKETS,
};
use super::super::super::policy::Policy;
use super::super::super::protocols;
use super::super::entries::{
    ContainerEntry, Entry, FileEntry, HostingEntry, NetworkEntry, OutsideEntry, PortEntry,
    ProcessEntry, ProgramEntry, SetId, SocketEntry, SocketLabelEntry, SystemEntry, Text, UnixEntry,
};
use super::super::error::ImageError;
use super::super::header::{self, flags};
use super::super::layout::Kind;
use super::super::meta::PolicyMeta;
use super::super::table::Table;
use super::check::{check, check_format, each};

const RECEIVE: u16 = NetworkPermission::Receive.bit();

/// What the rules of an image use.
pub(super) struct Summary {
    /// The flags of the header that follow from the rules.
    flags: u32,
    /// The prefix lengths of the socket labels, a bit each.
    port_prefixes: u32,
    /// The image's description, with the fields that follow from the rules.
    pub(super) meta: PolicyMeta,
    /// Whether an entry has the bit [`CHROOT`].
    chroots: bool,
    /// Whether a rule for addresses outside has several port ranges.
    port_lists: bool,
}

impl Summary {
    /// Reads the rules. Fails if one has a permission that the image's version lacks.
    pub(super) fn of(bytes: &[u8], meta: &PolicyMeta) -> Result<Self, ImageError> {
        let mut summary = Self {
            flags: 0,
            port_prefixes: 0,
            meta: *meta,
            chroots: false,
            port_lists: false,
        };
        summary.add_sockets(bytes, meta)?;
        check_processes(bytes, meta)?;
        summary.add_networks(bytes, meta)?;
        summary.add_outsides(bytes, meta)?;
        summary.add_systems(bytes, meta)?;
        let policy = Policy::from_validated(bytes, meta);
        summary.add_broad(&policy);
        let modes = policy.files().take_while(|it| it.path.is_empty()).count();
        summary.meta.file_modes = Text {
            len: modes.wrapping_mul(FileEntry::HEAD_LEN) as u32,
            ..meta.files
        };
        let mut grants = policy.host_grants();
        summary.meta.requests |= grants.any(|it| it.allow & REQUEST != 0);
        Ok(summary)
    }

    fn add_sockets(&mut self, bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
        each(bytes, &meta.labels, |_, e: SocketLabelEntry| {
            self.port_prefixes |= 1_u32.wrapping_shl(e.prefix as u32);
            Ok(())
        })?;
        each(bytes, &meta.sockets, |_, e: SocketEntry| {
            if !e.node.is_none() {
                self.flags |= flags::SOCKET_NODES;
            }
            Ok(())
        })
    }

    fn add_networks(&mut self, bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
        let policy = Policy::from_validated(bytes, meta);
        let is_limited = |rule| rule & CONDITIONAL != 0 && policy.has_node_limits(rule);
        each(bytes, &meta.networks, |at, e: NetworkEntry| {
            let is_inside = ![e.source, e.target].contains(&ScId::OUTSIDE);
            self.meta.limited_networks |= is_inside && is_limited(e.rule);
            self.flags |= network_flags([e.source_node, e.target_node], e.deny);
            self.meta.receive_denies |= e.deny & RECEIVE != 0;
            self.meta.zone_denies |= e.deny != 0 && is_inside;
            self.meta.requests |=
                has_bit(meta, (REQUEST, 6), at.wrapping_add(12), [e.allow, e.deny])?;
            Ok(())
        })?;
        each(bytes, &meta.ports, |at, e: PortEntry| {
            self.flags |= network_flags([e.source_node, e.target_node], e.deny);
            self.add_between_zones([e.allow, e.deny], true);
            self.meta.receive_denies |= e.deny & RECEIVE != 0;
            self.meta.sctp |= has_bit(
                meta,
                (ASSOCIATE, 11),
                at.wrapping_add(12),
                [e.allow, e.deny],
            )?;
            self.meta.limited_networks |= is_limited(e.rule);
            self.meta.requests |= (e.allow | e.deny) & REQUEST != 0;
            Ok(())
        })
    }

    /// Notes the permissions of an entry between two zones.
    fn add_between_zones(&mut self, [allow, deny]: [u16; 2], has_ports: bool) {
        let datagrams = NetworkPermission::Send.bit() | RECEIVE;
        self.meta.zone_denies |= deny & !ASSOCIATE != 0;
        self.meta.sctp_zone_denies |= deny & ASSOCIATE != 0;
        self.meta.port_rules |= has_ports;
        self.meta.client_ports |= has_ports && (allow | deny) & datagrams != 0;
    }

    fn add_broad(&mut self, policy: &Policy<'_>) {
        for entry in policy.broad_entries() {
            let bits = entry.allow | entry.deny;
            if entry.lane.is_of_processes() {
                self.meta.broad.between_processes |= bits;
                continue;
            }
            self.meta.requests |= bits & REQUEST != 0;
            self.meta.sctp |= bits & ASSOCIATE != 0;
            self.meta.protocols |= bits & protocols::MASK != 0;
            self.meta.receive_denies |= entry.deny & RECEIVE != 0;
            self.meta.limited_networks |=
                [entry.source_nodes, entry.target_nodes] != [SetId::ANY; 2];
            if entry.lane.has_outside() {
                self.meta.broad.with_outside |= bits;
                if entry.far == SetId::ANY {
                    self.meta.broad.with_any_address |= bits;
                }
            } else {
                self.meta.broad.between_zones |= bits;
                self.meta.limited_networks |= policy.has_node_limits(entry.rule);
                self.add_between_zones([entry.allow, entry.deny], entry.ports != SetId::ANY);
            }
        }
    }

    fn add_outsides(&mut self, bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
        let mut before = None;
        each(bytes, &meta.outsides, |at, e: OutsideEntry| {
            let at = at.wrapping_add(10);
            let masks = [e.allow, e.deny];
            self.port_lists |= before.replace(e.order()) == Some(e.order());
            self.meta.outside_prefixes.add(e.prefix);
            self.meta.receive_denies |= e.deny & RECEIVE != 0;
            self.flags |= network_flags([SnId::NONE; 2], e.deny);
            self.meta.requests |= has_bit(meta, (REQUEST, 6), at, masks)?;
            self.meta.sctp |= has_bit(meta, (ASSOCIATE, 11), at, masks)?;
            let bits = (protocols::MASK, 10);
            self.meta.protocols |= has_bit(meta, bits, at, masks)?;
            Ok(())
        })
    }

    fn add_systems(&mut self, bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
        each(bytes, &meta.systems, |at, e: SystemEntry| {
            if let Some(page) = e.page.checked_sub(1) {
                let shift = u32::from(page).wrapping_mul(16);
                self.meta.interfaces |= u64::from(e.allow | e.deny).wrapping_shl(shift);
                let expected = "interfaces only in version 12";
                return check(
                    meta.format >= 12,
                    at.wrapping_add(10),
                    expected,
                    e.page.into(),
                );
            }
            let at = at.wrapping_add(6);
            let masks = [e.allow, e.deny];
            self.chroots |= has_bit(meta, (CHROOT, 6), at, masks)?;
            if has_bit(meta, (SCTP_SOCKETS, 11), at, masks)? {
                check(
                    e.deny & SCTP_SOCKETS == 0 && e.node.is_none(),
                    at,
                    "the bit for SCTP sockets only as a grant for any node",
                    (e.allow | e.deny) as u64,
                )?;
                self.meta.sctp = true;
            }
            check(
                !has_bit(meta, (BY_USER, 12), at, masks)?
                    || e.deny & BY_USER == 0 && e.node.is_none(),
                at,
                "the bit for zones of users only as a grant for any node",
                (e.allow | e.deny) as u64,
            )?;
            if (e.allow | e.deny) & ENCRYPT != 0 {
                check(
                    meta.format >= 7 && e.deny & ENCRYPT == 0 && e.node.is_none(),
                    at,
                    "the encrypt bit only in version 7, as a grant for any node",
                    (e.allow | e.deny) as u64,
                )?;
                self.flags |= flags::ENCRYPT_ZONES;
            }
            if has_bit(meta, (PERMISSIVE, 10), at, masks)? {
                check(
                    e.deny & PERMISSIVE == 0 && e.node.is_none() && e.subject != ScId::DEFAULT,
                    at,
                    "the permissive bit only as a grant for any node, and not for default",
                    (e.allow | e.deny) as u64,
                )?;
                self.meta.permissive_zones = true;
            }
            Ok(())
        })
    }
}

/// Checks that [`CLOSED`] occurs only as a deny, and only in a version that has it.
fn check_processes(bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
    each(bytes, &meta.processes, |at, e: ProcessEntry| {
        let at = at.wrapping_add(10);
        has_bit(meta, (CLOSED, 12), at, [e.allow, e.deny])?;
        check(
            e.allow & CLOSED == 0,
            at,
            "known permissions only",
            e.allow.into(),
        )
    })
}

/// Whether the permissions of an entry, which start at this byte, have a bit that is known from a version on.
fn has_bit(
    meta: &PolicyMeta,
    (bit, version): (u16, u8),
    at: usize,
    [allow, deny]: [u16; 2],
) -> Result<bool, ImageError> {
    for (at, mask) in [(at, allow), (at.wrapping_add(2), deny)] {
        let is_known = meta.format >= version || mask & bit == 0;
        check(is_known, at, "known permissions only", mask as u64)?;
    }
    Ok((allow | deny) & bit != 0)
}

/// The flags that a network permission with these nodes and denied permissions sets.
fn network_flags([source, target]: [SnId; 2], deny: u16) -> u32 {
    let flag = |set: bool, bit: u32| if set { bit } else { 0 };
    flag(!source.is_none(), flags::SOURCE_NODES)
        | flag(!target.is_none(), flags::TARGET_NODES)
        | flag(deny != 0, flags::NETWORK_DENIES)
}

/// Checks that an image of version 6 uses something that older versions lack.
pub(super) fn check_needs_version_6(bytes: &[u8], summary: &Summary) -> Result<(), ImageError> {
    let meta = &summary.meta;
    check_format(
        meta.format != 6
            || meta.requests
            || summary.chroots
            || summary.port_lists
            || meta.flags & flags::KERNEL_AS_DEFAULT != 0
            || meta.ports.count | meta.workloads.count | meta.unix.count != 0,
        bytes,
        "version 3 to 5 for a policy without version 6 features",
    )
}

/// Checks that an image of version 10 uses something that older versions lack.
pub(super) fn check_needs_version_10(bytes: &[u8], summary: &Summary) -> Result<(), ImageError> {
    let meta = &summary.meta;
    check_format(
        meta.format != 10
            || meta.has_files()
            || meta.has_node_limits()
            || meta.has_host_names()
            || meta.has_resolvers()
            || meta.protocols
            || meta.permissive_zones,
        bytes,
        "version 3 to 9 for a policy without version 10 features",
    )
}

/// Checks the flags that follow from the rules.
pub(super) fn check_flags(meta: &PolicyMeta, summary: &Summary) -> Result<(), ImageError> {
    let derived = flags::SOCKET_NODES
        | flags::SOURCE_NODES
        | flags::TARGET_NODES
        | flags::NETWORK_DENIES
        | flags::ENCRYPT_ZONES;
    check(
        meta.flags & derived == summary.flags,
        header::FLAGS,
        "flags that match the rules",
        meta.flags as u64,
    )
}

/// Checks the header's list of port prefixes against the socket labels.
pub(super) fn check_port_prefixes(meta: &PolicyMeta, summary: &Summary) -> Result<(), ImageError> {
    check(
        meta.port_prefixes == summary.port_prefixes,
        header::PORT_PREFIXES,
        "the port prefixes of the socket labels",
        meta.port_prefixes as u64,
    )
}

/// Checks that each ScID with a hosting also has the entry for node 0, which excludes all other nodes.
pub(super) fn check_hostings(bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
    let policy = Policy::from_validated(bytes, meta);
    each(bytes, &meta.hostings, |at, e: HostingEntry| {
        check(
            policy.has_hosting(SnId::NONE, e.scid),
            at,
            "a node 0 entry for each hosted ScID",
            e.scid.0 as u64,
        )
    })
}

/// Checks that no restriction or pin occurs twice, and that each zone with a pin has a restriction.
pub(super) fn check_programs(bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
    let policy = Policy::from_validated(bytes, meta);
    each(bytes, &meta.programs, |at, e: ProgramEntry| {
        check(
            policy.find_program(e.zone, e.pin()) == Some(e),
            at,
            "each restriction and pin of a zone only once",
            e.zone.0 as u64,
        )?;
        check(
            policy.programs(e.zone).is_some(),
            at,
            "a restriction for each zone that pins a program",
            e.zone.0 as u64,
        )
    })
}

/// Checks that the container selectors of each zone are numbered from 0, in the order of their rules.
pub(super) fn check_containers(bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
    let policy = Policy::from_validated(bytes, meta);
    each(bytes, &meta.containers, |at, e: ContainerEntry| {
        let follows = |position| {
            let before = policy.find_container(e.zone, position);
            before.is_some_and(|before| before.rule < e.rule)
        };
        check(
            e.position.checked_sub(1).is_none_or(follows),
            at.wrapping_add(4),
            "a zone's container selectors numbered from 0 in the order of their rules",
            e.position as u64,
        )
    })
}

/// Checks that an entry has the bit [`CONDITIONAL`] exactly if its rule has a condition, or node limits that apply to
/// its kind.
pub(super) fn check_conditions(bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
    conditioned::<SocketEntry>(bytes, meta, &meta.sockets)?;
    conditioned::<NetworkEntry>(bytes, meta, &meta.networks)?;
    conditioned::<ProcessEntry>(bytes, meta, &meta.processes)?;
    conditioned::<SystemEntry>(bytes, meta, &meta.systems)?;
    conditioned::<OutsideEntry>(bytes, meta, &meta.outsides)?;
    conditioned::<PortEntry>(bytes, meta, &meta.ports)?;
    conditioned::<UnixEntry>(bytes, meta, &meta.unix)
}

fn conditioned<E: Entry>(bytes: &[u8], meta: &PolicyMeta, table: &Table) -> Result<(), ImageError> {
    let policy = Policy::from_validated(bytes, meta);
    let takes_limits = matches!(
        E::KIND,
        Kind::NetworkPermission
            | Kind::OutsidePermission
            | Kind::PortPermission
            | Kind::UnixPermission
            | Kind::ProcessPermission
    );
    each(bytes, table, |at, e: E| {
        let rule = e.rule();
        let is_limited = takes_limits && meta.has_node_limits() && policy.has_node_limits(rule);
        check(
            (rule & CONDITIONAL != 0) == (is_limited || policy.condition(rule).is_some()),
            at.wrapping_add(E::LEN).wrapping_sub(4),
            "a conditional bit that matches the rule",
            rule as u64,
        )
    })
}
