// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks of each section by itself: its descriptor, bucket index, entries and padding.

use super::super::super::bytes::{array_at, u32_at, u64_at};
use super::super::super::condition::CONDITIONAL;
use super::super::super::ids::ScId;
use super::super::super::instance::Name;
use super::super::entries::{
    name_of, ConditionEntry, ContainerEntry, Entry, HostingEntry, InstanceEntry, NetworkEntry,
    OutsideEntry, PortEntry, ProcessEntry, ProgramEntry, SocketEntry, SocketLabelEntry,
    SystemEntry, Text, TransitionEntry, UnixEntry, WorkloadEntry,
};
use super::super::error::ImageError;
use super::super::header;
use super::super::layout::{
    body, Kind, DESCRIPTOR_LEN, FILES, HEADER_LEN, HOST_GRANTS, MAX_BUCKET_BITS, MAX_BUCKET_LEN,
    NAMES, NODE_LIMITS, RESOLVERS, TEXTS,
};
use super::super::meta::{PolicyMeta, REFUSE_ALL};
use super::super::table::{entry_at, Table};
use super::check::{check, each, zeros};
use super::preamble::Header;

/// Checks the sections in their order, and returns the header's values with the location of each table.
///
/// The fields that are derived from the rules are left empty.
pub(super) fn read(bytes: &[u8], header: &Header) -> Result<PolicyMeta, ImageError> {
    let mut reader = Reader {
        bytes,
        header: *header,
        next: body(header.sections),
    };
    let mut meta = PolicyMeta {
        total_len: header.total_len,
        flags: header.flags,
        seed: header.seed,
        rules: header.rules,
        port_prefixes: u32_at(bytes, header::PORT_PREFIXES),
        unselected: u32_at(bytes, header::UNSELECTED),
        labels: reader.section::<SocketLabelEntry>(0)?,
        sockets: reader.section::<SocketEntry>(1)?,
        networks: reader.section::<NetworkEntry>(2)?,
        transitions: reader.section::<TransitionEntry>(3)?,
        hostings: reader.section::<HostingEntry>(4)?,
        processes: reader.section::<ProcessEntry>(5)?,
        systems: reader.section::<SystemEntry>(6)?,
        outsides: reader.section::<OutsideEntry>(7)?,
        format: header.format,
        version: header.version,
        cluster: array_at(bytes, header::CLUSTER),
        source: array_at(bytes, header::SOURCE),
        ..REFUSE_ALL
    };
    if header.has_conditions() {
        meta.conditions = reader.section::<ConditionEntry>(8)?;
    }
    check_needs_version_4(bytes, &meta)?;
    if header.has_instances() {
        meta.instances = reader.section::<InstanceEntry>(9)?;
        meta.names = reader.names(10, &meta.instances)?;
    }
    check_needs_version_5(bytes, &meta)?;
    if header.is_extended() {
        meta.ports = reader.section::<PortEntry>(11)?;
        meta.workloads = reader.section::<WorkloadEntry>(12)?;
        meta.unix = reader.section::<UnixEntry>(13)?;
        meta.texts = reader.texts(14, &meta.workloads, &meta.unix)?;
    }
    if header.has_programs() {
        meta.programs = reader.section::<ProgramEntry>(15)?;
        check(
            meta.programs.count > 0 || header.has_containers(),
            header::MAGIC,
            "version 3 to 7 for a policy that restricts no zone's programs",
            u64_at(bytes, header::MAGIC),
        )?;
    }
    if header.has_containers() {
        meta.containers = reader.section::<ContainerEntry>(16)?;
        check_container_count(bytes, &meta)?;
        check_container_texts(bytes, &meta)?;
    }
    check_unselected_zone(&meta)?;
    if header.has_files() {
        let (offset, len) = reader.plain(17, FILES)?;
        meta.files = Text { offset, len };
    }
    if header.sections >= NODE_LIMITS as usize {
        let (offset, len) = reader.plain(18, NODE_LIMITS)?;
        let expected = "18 sections for a policy without node limits";
        let is_needed = len != 0 || header.sections > NODE_LIMITS as usize;
        check(is_needed, header::SECTIONS, expected, NODE_LIMITS.into())?;
        meta.node_limits = Text { offset, len };
    }
    if header.sections == RESOLVERS as usize {
        let (offset, len) = reader.plain(19, HOST_GRANTS)?;
        meta.host_grants = Text { offset, len };
        let (offset, len) = reader.plain(20, RESOLVERS)?;
        meta.resolvers = Text { offset, len };
        let expected = "18 or 19 sections for a policy without names or resolvers";
        let is_needed = meta.has_host_names() || meta.has_resolvers();
        check(is_needed, header::SECTIONS, expected, RESOLVERS.into())?;
    }
    reader.finish()?;
    Ok(meta)
}

fn check_needs_version_4(bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
    check(
        meta.format != 4 || meta.conditions.count > 0,
        header::MAGIC,
        "version 3 for a policy without conditions",
        u64_at(bytes, header::MAGIC),
    )
}

fn check_needs_version_5(bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
    check(
        meta.format != 5 || meta.instances.count > 0,
        header::MAGIC,
        "version 3 or 4 for a policy without conditional transitions",
        u64_at(bytes, header::MAGIC),
    )
}

fn check_unselected_zone(meta: &PolicyMeta) -> Result<(), ImageError> {
    let is_needed = meta.has_safe_defaults() && meta.has_containers();
    let is_valid = match meta.unselected_zone() {
        Some(zone) => is_needed && zone.is_zone() && zone != ScId::DEFAULT,
        None => !is_needed,
    };
    check(
        is_valid,
        header::UNSELECTED,
        "a zone for unselected containers exactly in version 12 with container selectors",
        meta.unselected.into(),
    )
}

fn check_container_count(bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
    let (at, count) = descriptor_field(bytes, 16, 2);
    check(
        meta.has_containers() || meta.format > 9,
        header::MAGIC,
        "version 3 to 8 for a policy without container selectors",
        u64_at(bytes, header::MAGIC),
    )?;
    check(
        count <= ContainerEntry::MAX_COUNT,
        at,
        "at most 65536 container selectors",
        count as u64,
    )
}

/// Bytes of the section of texts, in an image that has one.
pub(super) fn texts_len(bytes: &[u8]) -> u32 {
    descriptor_field(bytes, 14, 2).1
}

fn check_container_texts(bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
    let len = texts_len(bytes);
    each(bytes, &meta.containers, |at, e: ContainerEntry| {
        for (field, text) in e.texts() {
            let at = at.wrapping_add(field);
            let end = (text.offset as u64).wrapping_add(text.len as u64);
            check(end <= len as u64, at, "a string within its section", end)?;
            let is_canonical = text.len != 0 || text.offset == 0;
            check(is_canonical, at, "offset 0 for an empty string", end)?;
            for byte in text.within(bytes, meta.texts) {
                let is_printable = byte.is_ascii_graphic();
                check(is_printable, at, "printable ASCII", *byte as u64)?;
            }
        }
        Ok(())
    })
}

/// The offset and value of a field in the descriptor of the `n`th section.
fn descriptor_field(bytes: &[u8], n: usize, which: usize) -> (usize, u32) {
    let descriptor = HEADER_LEN.wrapping_add(n.wrapping_mul(DESCRIPTOR_LEN));
    let at = descriptor.wrapping_add(which.wrapping_mul(4));
    (at, u32_at(bytes, at))
}

/// Walks over the sections; `next` is where the next one has to start.
struct Reader<'a> {
    bytes: &'a [u8],
    header: Header,
    next: usize,
}

impl Reader<'_> {
    /// Checks the `n`th section, which has to hold entries of type `E`, from its descriptor to its padding.
    fn section<E: Entry>(&mut self, n: usize) -> Result<Table, ImageError> {
        let (table, end, next) = self.descriptor::<E>(n)?;
        self.buckets::<E>(n, &table)?;
        zeros(self.bytes, end, next, "zero padding")?;
        self.next = next;
        Ok(table)
    }

    /// Checks the descriptor of the `n`th section. Returns its table, the end of its entries and the end of its padding.
    fn descriptor<E: Entry>(&self, n: usize) -> Result<(Table, usize, usize), ImageError> {
        let bytes = self.bytes;
        let (at, kind) = descriptor_field(bytes, n, 0);
        check(
            kind == E::KIND as u32,
            at,
            "the section kinds in order, from 1",
            kind as u64,
        )?;
        let (at, offset) = descriptor_field(bytes, n, 1);
        check(
            offset as usize == self.next,
            at,
            "contiguous sections",
            offset as u64,
        )?;
        let (at, bits) = descriptor_field(bytes, n, 3);
        check(
            bits <= MAX_BUCKET_BITS,
            at,
            "at most 22 bucket bits",
            bits as u64,
        )?;
        let (at, count) = descriptor_field(bytes, n, 2);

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
        Ok((table, end as usize, next as usize))
    }

    /// Checks the bucket index of the `n`th section, and each bucket.
    fn buckets<E: Entry>(&self, n: usize, table: &Table) -> Result<(), ImageError> {
        let (bytes, offset, count) = (self.bytes, table.index, table.count);
        let first = u32_at(bytes, offset as usize);
        check(
            first == 0,
            offset as usize,
            "a bucket index that starts at 0",
            first as u64,
        )?;
        let mut start = 0_u32;
        for bucket in 0..table.mask.wrapping_add(1) {
            let at =
                (offset as usize).wrapping_add((bucket as usize).wrapping_add(1).wrapping_mul(4));
            let end = u32_at(bytes, at);
            check(
                end >= start && end <= count,
                at,
                "an ascending bucket index within the entry count",
                end as u64,
            )?;
            let len = end.wrapping_sub(start);
            check(
                len <= MAX_BUCKET_LEN,
                at,
                "at most 64 entries in a bucket",
                len as u64,
            )?;
            self.bucket::<E>(table, bucket, start, end)?;
            start = end;
        }
        let (at, _) = descriptor_field(bytes, n, 2);
        check(
            start == count,
            at,
            "an entry count that matches the buckets",
            count as u64,
        )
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
            let rule = if self.header.has_conditions() && E::KIND.takes_conditions() {
                entry.rule() & !CONDITIONAL
            } else {
                entry.rule()
            };
            check(
                rule >= 1 && rule <= self.header.rules,
                at.wrapping_add(E::LEN).wrapping_sub(4),
                "the ID of a rule in the policy",
                rule as u64,
            )?;
            let home = table.bucket_of(self.header.seed, entry.key());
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
                Kind::OutsidePermission => self.header.is_extended(),
                _ => false,
            };
            check(
                before.is_none_or(|b| b < order || (may_repeat && b == order)),
                at,
                "sorted entries without duplicate keys",
                n as u64,
            )?;
            before = Some(order);
        }
        Ok(())
    }

    /// Checks descriptor and padding of the `n`th section, which holds plain bytes. Where it starts, and how many they are.
    fn plain(&mut self, n: usize, expected: u32) -> Result<(u32, u32), ImageError> {
        let bytes = self.bytes;
        let (at, kind) = descriptor_field(bytes, n, 0);
        check(kind == expected, at, "a string section", kind as u64)?;
        let (at, start) = descriptor_field(bytes, n, 1);
        check(
            start as usize == self.next,
            at,
            "contiguous sections",
            start as u64,
        )?;
        let (at, bits) = descriptor_field(bytes, n, 3);
        check(bits == 0, at, "no buckets in a string section", bits as u64)?;
        let (at, len) = descriptor_field(bytes, n, 2);
        // Neither sum can overflow: an image has less than 2^32 bytes.
        let end = (start as u64).wrapping_add(len as u64);
        let next = end.wrapping_add(7) & !7;
        check(
            next <= bytes.len() as u64,
            at,
            "a section within the image",
            len as u64,
        )?;
        zeros(bytes, end as usize, next as usize, "zero padding")?;
        self.next = next as usize;
        Ok((start, len))
    }

    /// Checks the `n`th section, which has to hold the texts of these entries. Entries may share one. Where it starts.
    fn texts(&mut self, n: usize, workloads: &Table, unix: &Table) -> Result<u32, ImageError> {
        let bytes = self.bytes;
        let (start, len) = self.plain(n, TEXTS)?;
        let text = |at: usize, text: Text| {
            let end = (text.offset as u64).wrapping_add(text.len as u64);
            check(end <= len as u64, at, "a string within its section", end)?;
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
                "contiguous names",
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
                "sorted instances without duplicates",
                e.rule as u64,
            )?;
            before = Some(e);
            Ok(())
        })?;
        let count = body(n).wrapping_add(8);
        check(
            used == len,
            count,
            "no unused bytes after the names",
            len as u64,
        )?;
        Ok(start)
    }

    /// Checks that nothing follows the last section.
    fn finish(&self) -> Result<(), ImageError> {
        check(
            self.next == self.bytes.len(),
            header::TOTAL_LEN,
            "the end of the last section",
            self.header.total_len as u64,
        )
    }
}
