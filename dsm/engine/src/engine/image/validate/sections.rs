// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks of each section by itself: its descriptor, bucket index, entries and padding.

use super::super::super::bytes::u32_at;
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
    body, Kind, ACCOUNTS, ADDRESS_FILTER, ANCHORS, BROAD_ENTRIES, DESCRIPTOR_LEN, FILES,
    HEADER_LEN, HOST_GRANTS, MAX_BUCKET_BITS, MAX_BUCKET_LEN, NAMES, NODE_LIMITS, RESERVED_PORTS,
    RESOLVERS, SETS, TEXTS,
};
use super::super::meta::PolicyMeta;
use super::super::table::{entry_at, Table};
use super::accounts;
use super::check::{check, check_format, each, field, zeros};

/// Checks the sections in their order, and returns the header's values with the location of each table.
///
/// The fields that are derived from the rules are left empty.
pub(super) fn read(bytes: &[u8], header: &PolicyMeta) -> Result<PolicyMeta, ImageError> {
    let sections = u32_at(bytes, header::SECTIONS);
    let mut reader = Reader {
        bytes,
        header,
        next: body(sections as usize),
    };
    let mut meta = PolicyMeta {
        labels: reader.section::<SocketLabelEntry>(0)?,
        sockets: reader.section::<SocketEntry>(1)?,
        networks: reader.section::<NetworkEntry>(2)?,
        transitions: reader.section::<TransitionEntry>(3)?,
        hostings: reader.section::<HostingEntry>(4)?,
        processes: reader.section::<ProcessEntry>(5)?,
        systems: reader.section::<SystemEntry>(6)?,
        outsides: reader.section::<OutsideEntry>(7)?,
        ..*header
    };
    if header.format >= 4 {
        meta.conditions = reader.section::<ConditionEntry>(8)?;
    }
    check_format(
        meta.format != 4 || meta.conditions.count > 0,
        bytes,
        "version 3 for a policy without conditions",
    )?;
    if header.format >= 5 {
        meta.instances = reader.section::<InstanceEntry>(9)?;
        meta.names = reader.names(10, &meta.instances)?;
    }
    check_format(
        meta.format != 5 || meta.instances.count > 0,
        bytes,
        "version 3 or 4 for a policy without conditional transitions",
    )?;
    if header.format >= 6 {
        meta.ports = reader.section::<PortEntry>(11)?;
        meta.workloads = reader.section::<WorkloadEntry>(12)?;
        meta.unix = reader.section::<UnixEntry>(13)?;
        meta.texts = reader.texts(14, &meta.workloads, &meta.unix)?;
    }
    if header.format >= 8 {
        meta.programs = reader.section::<ProgramEntry>(15)?;
        check_format(
            meta.programs.count > 0 || header.format >= 9,
            bytes,
            "version 3 to 7 for a policy that restricts no zone's programs",
        )?;
    }
    if header.format >= 9 {
        meta.containers = reader.section::<ContainerEntry>(16)?;
        check_container_count(bytes, &meta)?;
        check_container_texts(bytes, &meta)?;
    }
    check_unselected_zone(&meta)?;
    if header.format >= 10 {
        meta.files = reader.plain(17, FILES)?;
    }
    if sections >= NODE_LIMITS {
        meta.node_limits = reader.plain(18, NODE_LIMITS)?;
        let expected = "18 sections for a policy without node limits";
        let is_needed = meta.has_node_limits() || sections > NODE_LIMITS;
        check(is_needed, header::SECTIONS, expected, NODE_LIMITS.into())?;
    }
    if sections >= RESOLVERS {
        meta.host_grants = reader.plain(19, HOST_GRANTS)?;
        meta.resolvers = reader.plain(20, RESOLVERS)?;
        let expected = "18 or 19 sections for a policy without names or resolvers";
        let is_needed = meta.has_host_names() || meta.has_resolvers() || sections > RESOLVERS;
        check(is_needed, header::SECTIONS, expected, RESOLVERS.into())?;
    }
    if sections >= RESERVED_PORTS {
        let ranges = reader.plain(21, ACCOUNTS)?;
        if ranges.len != 0 || sections == RESERVED_PORTS {
            meta.accounts = accounts::read_ranges(bytes, ranges, meta.rules)?;
        }
        meta.reserved_ports = reader.plain(22, RESERVED_PORTS)?;
    }
    if sections == ADDRESS_FILTER {
        meta.broad.entries = reader.plain(23, BROAD_ENTRIES)?;
        meta.broad.anchors = reader.plain(24, ANCHORS)?;
        meta.broad.sets = reader.plain(25, SETS)?;
        meta.broad.filter = reader.plain(26, ADDRESS_FILTER)?;
        let expected = "at most 23 sections for a policy without broad rules";
        let is_needed = meta.broad.entries.len != 0;
        check(is_needed, header::SECTIONS, expected, sections.into())?;
    }
    reader.finish()?;
    Ok(meta)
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
    check_format(
        meta.has_containers() || meta.format > 9,
        bytes,
        "version 3 to 8 for a policy without container selectors",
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
        for (within, text) in e.texts() {
            let at = at.wrapping_add(within);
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
    header: &'a PolicyMeta,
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

    /// Checks the kind of the `n`th section, and that it follows the previous one. Returns its offset.
    fn start(&self, n: usize, kind: u32, expected: &'static str) -> Result<u32, ImageError> {
        let (at, _) = descriptor_field(self.bytes, n, 0);
        field(self.bytes, at, expected, |found| found == kind)?;
        let (at, _) = descriptor_field(self.bytes, n, 1);
        let is_next = |offset: u32| offset as usize == self.next;
        field(self.bytes, at, "contiguous sections", is_next)
    }

    /// The end of the padding of the `n`th section, whose contents end at `end`. It must lie within the image.
    fn padded(&self, n: usize, end: u64) -> Result<usize, ImageError> {
        let (at, count) = descriptor_field(self.bytes, n, 2);
        let next = end.wrapping_add(7) & !7;
        let is_within = next <= self.bytes.len() as u64;
        check(is_within, at, "a section within the image", count.into())?;
        Ok(next as usize)
    }

    /// Checks the descriptor of the `n`th section. Returns its table, the end of its entries and the end of its padding.
    fn descriptor<E: Entry>(&self, n: usize) -> Result<(Table, usize, usize), ImageError> {
        let bytes = self.bytes;
        let offset = self.start(n, E::KIND as u32, "the section kinds in order, from 1")?;
        let (at, bits) = descriptor_field(bytes, n, 3);
        check(
            bits <= MAX_BUCKET_BITS,
            at,
            "at most 22 bucket bits",
            bits as u64,
        )?;
        let (_, count) = descriptor_field(bytes, n, 2);

        // 64-bit sums of 32-bit numbers times small constants: they cannot overflow.
        let buckets = 1_u64.wrapping_shl(bits);
        let index_len = buckets.wrapping_add(1).wrapping_mul(4);
        let entries = (offset as u64).wrapping_add(index_len);
        let end = entries.wrapping_add((count as u64).wrapping_mul(E::LEN as u64));
        let next = self.padded(n, end)?;
        // Both lie within the image, whose length is at most MAX_LEN.
        let table = Table {
            index: offset,
            entries: entries as u32,
            count,
            mask: (buckets as u32).wrapping_sub(1),
        };
        Ok((table, end as usize, next))
    }

    /// Checks the bucket index of the `n`th section, and each bucket.
    fn buckets<E: Entry>(&self, n: usize, table: &Table) -> Result<(), ImageError> {
        let (bytes, offset, count) = (self.bytes, table.index, table.count);
        let expected = "a bucket index that starts at 0";
        field(bytes, offset as usize, expected, |first| first == 0)?;
        let longest = E::KIND.max_bucket_len(self.header.format());
        let bounded = match longest {
            MAX_BUCKET_LEN => "at most 64 entries in a bucket",
            _ => "at most 4096 entries in a bucket",
        };
        let mut start = 0_u32;
        for bucket in 0..table.mask.wrapping_add(1) {
            let at =
                (offset as usize).wrapping_add((bucket as usize).wrapping_add(1).wrapping_mul(4));
            let expected = "an ascending bucket index within the entry count";
            let end = field(bytes, at, expected, |end| (start..=count).contains(&end))?;
            let len = end.wrapping_sub(start);
            check(len <= longest, at, bounded, len as u64)?;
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
            let rule = if self.header.format >= 4 && E::KIND.takes_conditions() {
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
                Kind::OutsidePermission => self.header.format >= 6,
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

    /// Checks the descriptor and the padding of the `n`th section, which holds plain bytes. Returns their place.
    fn plain(&mut self, n: usize, kind: u32) -> Result<Text, ImageError> {
        let bytes = self.bytes;
        let offset = self.start(n, kind, "a string section")?;
        let (at, bits) = descriptor_field(bytes, n, 3);
        check(bits == 0, at, "no buckets in a string section", bits as u64)?;
        let (_, len) = descriptor_field(bytes, n, 2);
        // The sum cannot overflow: an image has less than 2^32 bytes.
        let end = (offset as u64).wrapping_add(len as u64);
        self.next = self.padded(n, end)?;
        zeros(bytes, end as usize, self.next, "zero padding")?;
        Ok(Text { offset, len })
    }

    /// Checks the `n`th section, which has to hold the texts of these entries. Entries may share one. Where it starts.
    fn texts(&mut self, n: usize, workloads: &Table, unix: &Table) -> Result<u32, ImageError> {
        let bytes = self.bytes;
        let Text { offset: start, len } = self.plain(n, TEXTS)?;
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
        let Text { offset: start, len } = self.plain(n, NAMES)?;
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
