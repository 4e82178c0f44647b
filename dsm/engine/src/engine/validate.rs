// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Validation of a policy image: checks every byte once, and yields what look-ups need to know of it.

use super::bytes::{array_at, u32_at, u64_at};
use super::condition::{ConditionEntry, CONDITIONAL};
use super::ids::SnId;
use super::image::{
    body, entry_at, flags, header, name_of, Entry, HostingEntry, ImageError, Kind, NetworkEntry,
    PolicyMeta, ProcessEntry, SocketEntry, SocketLabelEntry, SystemEntry, Table, Text,
    TransitionEntry, DESCRIPTOR_LEN, HEADER_LEN, MAGIC, MAGIC_CONDITIONS, MAGIC_INSTANCES,
    MAGIC_WORKLOADS, MAX_BUCKET_BITS, MAX_BUCKET_LEN, MAX_LEN, NAMES, SECTIONS, TEXTS,
};
use super::instance::{InstanceEntry, Name};
use super::outside::{OutsideEntry, Prefixes};
use super::policy::{Policy, CHROOT, REQUEST};
use super::ports::PortEntry;
use super::unix::UnixEntry;
use super::workload::WorkloadEntry;

fn check(ok: bool, offset: usize, expected: &'static str, found: u64) -> Result<(), ImageError> {
    if ok {
        Ok(())
    } else {
        Err(ImageError {
            offset,
            expected,
            found,
        })
    }
}

pub(super) fn validate(bytes: &[u8]) -> Result<PolicyMeta, ImageError> {
    use header as h;
    let len = bytes.len();
    check(len >= body(SECTIONS), 0, "at least 256 bytes", len as u64)?;
    check(len <= MAX_LEN, 0, "at most 67108864 bytes", len as u64)?;
    let magic = array_at::<8>(bytes, h::MAGIC);
    let extended = magic == MAGIC_WORKLOADS;
    let named = extended || magic == MAGIC_INSTANCES;
    let conditional = named || magic == MAGIC_CONDITIONS;
    check(
        conditional || magic == MAGIC,
        h::MAGIC,
        "the magic of a DSI policy image, version 3 to 6",
        u64_at(bytes, h::MAGIC),
    )?;
    let total_len = u32_at(bytes, h::TOTAL_LEN);
    check(
        total_len as usize == len,
        h::TOTAL_LEN,
        "the number of bytes handed over",
        total_len as u64,
    )?;
    let header_len = u32_at(bytes, h::HEADER_LEN);
    check(
        header_len as usize == HEADER_LEN,
        h::HEADER_LEN,
        "a header of 128 bytes",
        header_len as u64,
    )?;
    let version = u64_at(bytes, h::VERSION);
    check(
        version != 0,
        h::VERSION,
        "a policy version of 1 or more",
        version,
    )?;
    let flags = u32_at(bytes, h::FLAGS);
    check(
        flags & !flags::KNOWN == 0 && (extended || flags & flags::KERNEL_AS_DEFAULT == 0),
        h::FLAGS,
        "known flags only",
        flags as u64,
    )?;
    let sections = u32_at(bytes, h::SECTIONS) as usize;
    let expected = if extended {
        (TEXTS as usize, "15 sections in version 6")
    } else if named {
        (SECTIONS.wrapping_add(3), "11 sections in version 5")
    } else if conditional {
        (SECTIONS.wrapping_add(1), "9 sections in version 4")
    } else {
        (SECTIONS, "8 sections in version 3")
    };
    check(
        sections == expected.0,
        h::SECTIONS,
        expected.1,
        sections as u64,
    )?;
    zeros(bytes, h::RESERVED, HEADER_LEN, "reserved bytes of zero")?;

    let seed = u32_at(bytes, h::SEED);
    let rules = u32_at(bytes, h::RULES);
    check(
        rules & CONDITIONAL == 0,
        h::RULES,
        "fewer than 2147483648 rules",
        rules.into(),
    )?;
    let mut reader = Reader {
        bytes,
        seed,
        rules,
        conditional,
        extended,
        next: body(sections),
    };
    let labels = reader.section::<SocketLabelEntry>(0)?;
    let sockets = reader.section::<SocketEntry>(1)?;
    let networks = reader.section::<NetworkEntry>(2)?;
    let transitions = reader.section::<TransitionEntry>(3)?;
    let hostings = reader.section::<HostingEntry>(4)?;
    let processes = reader.section::<ProcessEntry>(5)?;
    let systems = reader.section::<SystemEntry>(6)?;
    let outsides = reader.section::<OutsideEntry>(7)?;
    let conditions = if conditional {
        reader.section::<ConditionEntry>(8)?
    } else {
        Table::EMPTY
    };
    check(
        !conditional || named || conditions.count > 0,
        h::MAGIC,
        "version 3 of a policy without conditions",
        u64_at(bytes, h::MAGIC),
    )?;
    let (instances, names) = if named {
        let instances = reader.section::<InstanceEntry>(9)?;
        (instances, reader.names(10, &instances)?)
    } else {
        (Table::EMPTY, 0)
    };
    check(
        !named || extended || instances.count > 0,
        h::MAGIC,
        "version 3 or 4 of a policy without conditions of transitions",
        u64_at(bytes, h::MAGIC),
    )?;
    let (ports, workloads, unix, texts) = if extended {
        let ports = reader.section::<PortEntry>(11)?;
        let workloads = reader.section::<WorkloadEntry>(12)?;
        let unix = reader.section::<UnixEntry>(13)?;
        (ports, workloads, unix, reader.texts(14, &workloads, &unix)?)
    } else {
        (Table::EMPTY, Table::EMPTY, Table::EMPTY, 0)
    };
    check(
        reader.next == len,
        h::TOTAL_LEN,
        "the end of the last section",
        total_len as u64,
    )?;

    let mut seen = 0;
    let mut prefixes = 0;
    each(bytes, &labels, |_, e: SocketLabelEntry| {
        prefixes |= 1_u32.wrapping_shl(e.prefix as u32);
        Ok(())
    })?;
    each(bytes, &sockets, |_, e: SocketEntry| {
        if !e.node.is_none() {
            seen |= flags::SOCKET_NODES;
        }
        Ok(())
    })?;
    // Whether the permissions of an entry, which start at this byte, have a bit that only version 6 knows.
    let has_new = |bit: u16, at: usize, [allow, deny]: [u16; 2]| {
        for (at, mask) in [(at, allow), (at.wrapping_add(2), deny)] {
            let is_known = extended || mask & bit == 0;
            check(is_known, at, "known permissions only", mask as u64)?;
        }
        Ok((allow | deny) & bit != 0)
    };
    let (mut requests, mut chroots) = (false, false);
    each(bytes, &networks, |at, e: NetworkEntry| {
        seen |= network_flags([e.source_node, e.target_node], e.deny);
        requests |= has_new(REQUEST, at.wrapping_add(12), [e.allow, e.deny])?;
        Ok(())
    })?;
    each(bytes, &ports, |_, e: PortEntry| {
        seen |= network_flags([e.source_node, e.target_node], e.deny);
        requests |= (e.allow | e.deny) & REQUEST != 0;
        Ok(())
    })?;
    let mut outside_prefixes = Prefixes::NONE;
    let (mut before, mut port_lists) = (None, false);
    each(bytes, &outsides, |at, e: OutsideEntry| {
        port_lists |= before.replace(e.order()) == Some(e.order());
        outside_prefixes.add(e.prefix);
        seen |= network_flags([SnId::NONE; 2], e.deny);
        requests |= has_new(REQUEST, at.wrapping_add(10), [e.allow, e.deny])?;
        Ok(())
    })?;
    each(bytes, &systems, |at, e: SystemEntry| {
        chroots |= has_new(CHROOT, at.wrapping_add(6), [e.allow, e.deny])?;
        Ok(())
    })?;
    check(
        !extended
            || requests
            || chroots
            || port_lists
            || flags & flags::KERNEL_AS_DEFAULT != 0
            || ports.count | workloads.count | unix.count != 0,
        h::MAGIC,
        "version 3 to 5 of a policy that needs nothing of version 6",
        u64_at(bytes, h::MAGIC),
    )?;
    let derived =
        flags::SOCKET_NODES | flags::SOURCE_NODES | flags::TARGET_NODES | flags::NETWORK_DENIES;
    check(
        flags & derived == seen,
        h::FLAGS,
        "flags that say what the rules hold",
        flags as u64,
    )?;
    let port_prefixes = u32_at(bytes, h::PORT_PREFIXES);
    check(
        port_prefixes == prefixes,
        h::PORT_PREFIXES,
        "the port prefixes of the socket labels",
        port_prefixes as u64,
    )?;

    let meta = PolicyMeta {
        total_len,
        flags,
        seed,
        rules,
        port_prefixes,
        labels,
        sockets,
        networks,
        transitions,
        hostings,
        processes,
        systems,
        outsides,
        conditions,
        instances,
        names,
        ports,
        workloads,
        unix,
        texts,
        format: magic[7],
        requests,
        outside_prefixes,
        version,
        cluster: array_at(bytes, h::CLUSTER),
        source: array_at(bytes, h::SOURCE),
    };
    let policy = Policy::from_validated(bytes, &meta);
    each(bytes, &hostings, |at, e: HostingEntry| {
        check(
            policy.has_hosting(SnId::NONE, e.scid),
            at,
            "the mark of node 0 beside a hosting",
            e.scid.0 as u64,
        )
    })?;
    if conditional {
        conditioned::<SocketEntry>(&policy, bytes, &sockets)?;
        conditioned::<NetworkEntry>(&policy, bytes, &networks)?;
        conditioned::<ProcessEntry>(&policy, bytes, &processes)?;
        conditioned::<SystemEntry>(&policy, bytes, &systems)?;
        conditioned::<OutsideEntry>(&policy, bytes, &outsides)?;
        conditioned::<PortEntry>(&policy, bytes, &ports)?;
        conditioned::<UnixEntry>(&policy, bytes, &unix)?;
    }
    Ok(meta)
}

/// The flags that a network permission with these nodes and denied permissions sets.
fn network_flags([source, target]: [SnId; 2], deny: u16) -> u32 {
    let flag = |set: bool, bit: u32| if set { bit } else { 0 };
    flag(!source.is_none(), flags::SOURCE_NODES)
        | flag(!target.is_none(), flags::TARGET_NODES)
        | flag(deny != 0, flags::NETWORK_DENIES)
}

/// Checks that the entries whose rules have conditions, and no others, are of rules that have some.
fn conditioned<E: Entry>(
    policy: &Policy<'_>,
    bytes: &[u8],
    table: &Table,
) -> Result<(), ImageError> {
    each(bytes, table, |at, e: E| {
        let rule = e.rule();
        check(
            (rule & CONDITIONAL != 0) == policy.condition(rule).is_some(),
            at.wrapping_add(E::LEN).wrapping_sub(4),
            "the bit of conditions on rules that have some, and no others",
            rule as u64,
        )
    })
}

fn zeros(bytes: &[u8], from: usize, to: usize, expected: &'static str) -> Result<(), ImageError> {
    let Some(range) = bytes.get(from..to) else {
        return Err(ImageError {
            offset: from,
            expected,
            found: bytes.len() as u64,
        });
    };
    for (at, byte) in range.iter().enumerate() {
        check(*byte == 0, from.wrapping_add(at), expected, *byte as u64)?;
    }
    Ok(())
}

/// Walks over the sections; `next` is where the next one has to start.
struct Reader<'a> {
    bytes: &'a [u8],
    seed: u32,
    rules: u32,
    /// Whether rules may have conditions.
    conditional: bool,
    /// Whether it is of version 6.
    extended: bool,
    next: usize,
}

impl Reader<'_> {
    /// Checks the `n`th section, which has to hold entries of type `E`, from its descriptor to its padding.
    fn section<E: Entry>(&mut self, n: usize) -> Result<Table, ImageError> {
        let bytes = self.bytes;
        let descriptor = HEADER_LEN.wrapping_add(n.wrapping_mul(DESCRIPTOR_LEN));
        let field = |which: usize| {
            let at = descriptor.wrapping_add(which.wrapping_mul(4));
            (at, u32_at(bytes, at))
        };
        let (at, kind) = field(0);
        check(
            kind == E::KIND as u32,
            at,
            "the section kinds in order, from 1",
            kind as u64,
        )?;
        let (at, offset) = field(1);
        check(
            offset as usize == self.next,
            at,
            "a section right behind the one before it",
            offset as u64,
        )?;
        let (at, bits) = field(3);
        check(
            bits <= MAX_BUCKET_BITS,
            at,
            "at most 22 bits of bucket number",
            bits as u64,
        )?;
        let (at, count) = field(2);

        // 64-bit sums of 32-bit numbers times small constants: they cannot overflow.
        let buckets = 1_u64.wrapping_shl(bits);
        let index_len = buckets.wrapping_add(1).wrapping_mul(4);
        let entries = (offset as u64).wrapping_add(index_len);
        let end = entries.wrapping_add((count as u64).wrapping_mul(E::LEN as u64));
        let next = end.wrapping_add(7) & !7;
        check(
            next <= bytes.len() as u64,
            at,
            "a section within the image",
            count as u64,
        )?;
        // Both lie within the image, whose length is at most MAX_LEN.
        let table = Table {
            index: offset,
            entries: entries as u32,
            count,
            mask: (buckets as u32).wrapping_sub(1),
        };

        let first = u32_at(bytes, offset as usize);
        check(
            first == 0,
            offset as usize,
            "a bucket index that starts at 0",
            first as u64,
        )?;
        let mut start = 0_u32;
        for bucket in 0..buckets as u32 {
            let at =
                (offset as usize).wrapping_add((bucket as usize).wrapping_add(1).wrapping_mul(4));
            let end = u32_at(bytes, at);
            check(
                end >= start && end <= count,
                at,
                "a bucket index that rises up to the number of entries",
                end as u64,
            )?;
            let len = end.wrapping_sub(start);
            check(
                len <= MAX_BUCKET_LEN,
                at,
                "at most 64 entries in a bucket",
                len as u64,
            )?;
            self.bucket::<E>(&table, bucket, start, end)?;
            start = end;
        }
        check(
            start == count,
            at,
            "as many entries as the buckets hold",
            count as u64,
        )?;
        zeros(bytes, end as usize, next as usize, "padding of zero")?;
        self.next = next as usize;
        Ok(table)
    }

    /// Checks descriptor and padding of the `n`th section, which holds plain bytes. Where it starts, and how many they are.
    fn plain(&mut self, n: usize, expected: u32) -> Result<(u32, u32), ImageError> {
        let bytes = self.bytes;
        let descriptor = HEADER_LEN.wrapping_add(n.wrapping_mul(DESCRIPTOR_LEN));
        let field = |which: usize| {
            let at = descriptor.wrapping_add(which.wrapping_mul(4));
            (at, u32_at(bytes, at))
        };
        let (at, kind) = field(0);
        check(kind == expected, at, "the section of names", kind as u64)?;
        let (at, start) = field(1);
        check(
            start as usize == self.next,
            at,
            "a section right behind the one before it",
            start as u64,
        )?;
        let (at, bits) = field(3);
        check(bits == 0, at, "no buckets of names", bits as u64)?;
        let (at, len) = field(2);
        // Neither sum can overflow: an image has less than 2^32 bytes.
        let end = (start as u64).wrapping_add(len as u64);
        let next = end.wrapping_add(7) & !7;
        check(
            next <= bytes.len() as u64,
            at,
            "a section within the image",
            len as u64,
        )?;
        zeros(bytes, end as usize, next as usize, "padding of zero")?;
        self.next = next as usize;
        Ok((start, len))
    }

    /// Checks the `n`th section, which has to hold the texts of these entries. Entries may share one. Where it starts.
    fn texts(&mut self, n: usize, workloads: &Table, unix: &Table) -> Result<u32, ImageError> {
        let bytes = self.bytes;
        let (start, len) = self.plain(n, TEXTS)?;
        let text = |at: usize, text: Text| {
            let end = (text.offset as u64).wrapping_add(text.len as u64);
            check(end <= len as u64, at, "a text within its section", end)?;
            Ok(text.within(bytes, start))
        };
        each(bytes, workloads, |at, e: WorkloadEntry| {
            let name = text(at.wrapping_add(16), e.name)?;
            let path = text(at.wrapping_add(24), e.path)?;
            check(
                matches!(path, [] | [b'/', .., 1..=b'.' | b'0'..]) && !path.contains(&0),
                at.wrapping_add(24),
                "the absolute path of a file",
                e.path.offset as u64,
            )?;
            let is_right = e.hash == WorkloadEntry::hash_of(name, path);
            check(is_right, at.wrapping_add(8), "the hash of the name", e.hash)
        })?;
        each(bytes, unix, |at, e: UnixEntry| {
            let is_right = e.hash == Name::whole(text(at.wrapping_add(20), e.path)?).hash();
            check(
                is_right,
                at.wrapping_add(12),
                "the hash of the path",
                e.hash,
            )
        })?;
        Ok(start)
    }

    /// Checks the `n`th section, which has to hold the names of these instances: each one's own, back to back in the order
    /// of the entries. Where it starts.
    fn names(&mut self, n: usize, instances: &Table) -> Result<u32, ImageError> {
        let bytes = self.bytes;
        let (start, len) = self.plain(n, NAMES)?;
        let mut used = 0_u32;
        let mut before: Option<InstanceEntry> = None;
        each(bytes, instances, |at, e: InstanceEntry| {
            check(
                e.name == used && e.len <= len.wrapping_sub(used),
                at.wrapping_add(24),
                "a name right behind the one before it",
                e.name as u64,
            )?;
            used = used.wrapping_add(e.len);
            check(
                e.hash == Name::whole(name_of(bytes, start, &e)).hash(),
                at.wrapping_add(16),
                "the hash of the name",
                e.hash,
            )?;
            // Those of one key follow each other. Few have one and are not the same: names of one hash can be made.
            let rises = |b: InstanceEntry| {
                b.key() != e.key()
                    || b.told_apart_by(name_of(bytes, start, &b))
                        < e.told_apart_by(name_of(bytes, start, &e))
            };
            check(
                before.is_none_or(rises),
                at,
                "instances in rising order, none twice",
                e.rule as u64,
            )?;
            before = Some(e);
            Ok(())
        })?;
        let count = body(n).wrapping_add(8);
        check(used == len, count, "no more than the names", len as u64)?;
        Ok(start)
    }

    /// Checks the entries of one bucket.
    fn bucket<E: Entry>(
        &self,
        table: &Table,
        bucket: u32,
        start: u32,
        end: u32,
    ) -> Result<(), ImageError> {
        let mut before: Option<(u64, u64, u32)> = None;
        for n in start..end {
            let at = entry_at::<E>(table, n);
            let entry = E::read(self.bytes, at);
            if let Some((within, expected, found)) = entry.fault() {
                return Err(ImageError {
                    offset: at.wrapping_add(within),
                    expected,
                    found,
                });
            }
            let rule = if self.conditional && E::KIND.takes_conditions() {
                entry.rule() & !CONDITIONAL
            } else {
                entry.rule()
            };
            check(
                rule >= 1 && rule <= self.rules,
                at.wrapping_add(E::LEN).wrapping_sub(4),
                "the id of a rule of the document",
                rule as u64,
            )?;
            let home = table.bucket_of(self.seed, entry.key());
            check(
                home == bucket,
                at,
                "an entry in the bucket of its key",
                bucket as u64,
            )?;
            let order = entry.order();
            // A rule with a list of ports has an entry for each range.
            let may_repeat = match E::KIND {
                Kind::Instance | Kind::PortPermission => true,
                Kind::OutsidePermission => self.extended,
                _ => false,
            };
            check(
                before.is_none_or(|b| b < order || (may_repeat && b == order)),
                at,
                "entries in rising order, no key twice",
                n as u64,
            )?;
            before = Some(order);
        }
        Ok(())
    }
}

/// Calls `f` with the offset and the value of each entry of a table.
fn each<E: Entry>(
    bytes: &[u8],
    table: &Table,
    mut f: impl FnMut(usize, E) -> Result<(), ImageError>,
) -> Result<(), ImageError> {
    for n in 0..table.count {
        let at = entry_at::<E>(table, n);
        f(at, E::read(bytes, at))?;
    }
    Ok(())
}
