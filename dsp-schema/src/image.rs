// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Writes policy images. The format is the engine's (`dsi_engine::image`, `docs/policy-image.md`); this module knows
//! only how to fill it, and what it writes always validates.

use dsi_engine::ScId;
use dsi_engine::condition::ConditionEntry;
use dsi_engine::image::{
    AccessEntry, DESCRIPTOR_LEN, Entry, HEADER_LEN, HostingEntry, Kind, MAGIC, MAGIC_CONDITIONS,
    MAGIC_INSTANCES, MAX_BUCKET_BITS, MAX_BUCKET_LEN, MAX_LEN, NAMES, NetworkEntry, ProcessEntry,
    SECTIONS, SocketEntry, SocketLabelEntry, SystemEntry, TransitionEntry, body, flags, header,
};
use dsi_engine::image::{MAGIC_WORKLOADS, TEXTS, Text};
use dsi_engine::instance::{InstanceEntry, Name};
use dsi_engine::outside::OutsideEntry;
use dsi_engine::policy::{CHROOT, REQUEST};
use dsi_engine::ports::PortEntry;
use dsi_engine::table::{self, bucket_of};
use dsi_engine::unix::{UnixEntry, canonical};
use dsi_engine::workload::WorkloadEntry;
use std::collections::{HashMap, HashSet};

/// A bucket length that nearly every seed achieves; the search for a seed ends there.
const GOOD_BUCKET_LEN: u32 = 16;
/// Seeds that are tried.
const SEEDS: u32 = 64;

/// What an image is to hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Version of the policy, 1 or more.
    pub version: u64,
    /// UUID of the cluster.
    pub cluster: [u8; 16],
    /// SHA-256 of the XML.
    pub source_sha256: [u8; 32],
    /// Refusals are carried out.
    pub enforcing: bool,
    /// What no rule names is allowed.
    pub default_allow: bool,
    /// Refused packets are answered.
    pub reject: bool,
    /// The module may be unloaded while the policy is enforcing.
    pub unload: bool,
    /// Each TCP segment carries a label; otherwise those of the handshake do.
    pub every_packet: bool,
    /// Number of rules: the largest rule id.
    pub rules: u32,
    /// Socket labels, no key twice.
    pub labels: Vec<SocketLabelEntry>,
    /// Socket permissions, no key twice with the same rule.
    pub sockets: Vec<SocketEntry>,
    /// Network permissions, no key twice with the same rule.
    pub networks: Vec<NetworkEntry>,
    /// Transitions, no key twice.
    pub transitions: Vec<TransitionEntry>,
    /// Hostings, no key twice; for each ScID also the one of node 0.
    pub hostings: Vec<HostingEntry>,
    /// Process permissions, no key twice with the same rule.
    pub processes: Vec<ProcessEntry>,
    /// System permissions, no key twice with the same rule.
    pub systems: Vec<SystemEntry>,
    /// Network permissions for addresses outside.
    pub outsides: Vec<OutsideEntry>,
    /// Conditions, one for each rule whose entries have the bit of conditions.
    pub conditions: Vec<ConditionEntry>,
    /// Transitions with conditions, no two with the same parent, binary, name and user.
    pub instances: Vec<Named>,
}

/// A transition with a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    /// ScID of the process before.
    pub parent: ScId,
    /// ScID of the binary.
    pub binary: ScId,
    /// ScID of the process after.
    pub new: ScId,
    /// Real uid of the process, or [`ANY_USER`](dsi_engine::instance::ANY_USER).
    pub user: u32,
    /// Unit, template or cgroup; empty for any.
    pub name: String,
    /// Rule id.
    pub rule: u32,
}

/// What version 6 adds to [`Contents`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extensions {
    /// Network permissions between zones for some ports.
    pub ports: Vec<PortEntry>,
    /// Workload selectors, one for each rule at most.
    pub workloads: Vec<Workload>,
    /// Permissions on AF_UNIX sockets by name; no two with the same zones, path and rule.
    pub unix: Vec<UnixRule>,
    /// The kernel's own sockets count as the default zone's.
    pub kernel_as_default: bool,
}

/// A workload selector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workload {
    /// The zone of the processes that it selects.
    pub zone: ScId,
    /// Their real uid, or [`ANY_USER`](dsi_engine::instance::ANY_USER).
    pub user: u32,
    /// Their unit, template or cgroup; empty for any.
    pub name: String,
    /// The absolute path of their program, of at most 512 bytes; empty for any.
    pub path: String,
    /// Rule id.
    pub rule: u32,
}

/// What a zone may do with the AF_UNIX sockets of one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnixRule {
    /// The client's zone.
    pub subject: ScId,
    /// The zone that owns the socket.
    pub target: ScId,
    /// An absolute path, a directory followed by `/*`, or `@` and an abstract name.
    pub path: String,
    /// Process permissions granted.
    pub allow: u16,
    /// Process permissions denied.
    pub deny: u16,
    /// Rule id.
    pub rule: u32,
}

/// The entries of [`Extensions`] that refer to texts, and the section of texts, which holds each once.
struct Texts {
    workloads: Vec<WorkloadEntry>,
    unix: Vec<UnixEntry>,
    bytes: Vec<u8>,
}

impl Texts {
    fn of<'e>(extensions: &'e Extensions) -> Self {
        let mut bytes = Vec::new();
        let mut known: HashMap<&[u8], Text> = HashMap::from([(&[][..], Text::default())]);
        let mut text = |text: &'e [u8]| {
            *known.entry(text).or_insert_with(|| {
                // Lengths that do not fit in 32 bits are refused once the whole is known.
                let (offset, len) = (bytes.len() as u32, text.len() as u32);
                bytes.extend(text);
                Text { offset, len }
            })
        };
        let workloads = extensions.workloads.iter().map(|one| WorkloadEntry {
            zone: one.zone,
            user: one.user,
            hash: WorkloadEntry::hash_of(one.name.as_bytes(), one.path.as_bytes()),
            name: text(one.name.as_bytes()),
            path: text(one.path.as_bytes()),
            rule: one.rule,
        });
        let workloads = workloads.collect();
        let unix = extensions.unix.iter().map(|one| {
            let path = canonical(one.path.as_bytes());
            UnixEntry {
                subject: one.subject,
                target: one.target,
                allow: one.allow,
                deny: one.deny,
                hash: Name::whole(path).hash(),
                path: text(path),
                rule: one.rule,
            }
        });
        let unix = unix.collect();
        Self {
            workloads,
            unix,
            bytes,
        }
    }
}

/// Why contents do not fit in an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// It would be larger than the kernel accepts.
    #[error(
        "the image would have {len} bytes, and the kernel accepts {MAX_LEN}; merge rules or split the cluster"
    )]
    TooLarge {
        /// Bytes.
        len: usize,
    },
    /// Some key has more entries than a look-up may visit.
    #[error(
        "a look-up would have to visit {len} entries, and {MAX_BUCKET_LEN} is the bound; merge rules of one tuple"
    )]
    Crowded {
        /// Entries in the fullest bucket, under the best seed.
        len: u32,
    },
}

/// What is left of the bytes of an entry in an image.
struct Place<'i>(&'i mut [u8]);

impl Place<'_> {
    #[inline]
    fn put<const N: usize>(&mut self, field: [u8; N]) {
        let (place, rest) = std::mem::take(&mut self.0).split_at_mut(N);
        place.copy_from_slice(&field);
        self.0 = rest;
    }
}

/// Writes the fields of an entry, in the layout that [`Entry::read`] reads.
trait Write: Entry {
    fn write(&self, out: &mut Place<'_>);
}

impl Write for SocketLabelEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put([self.protocol, self.prefix]);
        out.put(self.port.to_le_bytes());
        out.put(self.scid.0.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl<const PROCESS: bool> Write for AccessEntry<PROCESS> {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.subject.0.to_le_bytes());
        out.put(self.target.0.to_le_bytes());
        out.put(node16(self.node));
        out.put(self.allow.to_le_bytes());
        out.put(self.deny.to_le_bytes());
        out.put(self.reserved.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for NetworkEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.source.0.to_le_bytes());
        out.put(self.target.0.to_le_bytes());
        out.put(node16(self.source_node));
        out.put(node16(self.target_node));
        out.put(self.allow.to_le_bytes());
        out.put(self.deny.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for TransitionEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        for ScId(scid) in [self.parent, self.binary, self.new] {
            out.put(scid.to_le_bytes());
        }
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for HostingEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.scid.0.to_le_bytes());
        out.put(node16(self.node));
        out.put(self.reserved.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for SystemEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.subject.0.to_le_bytes());
        out.put(node16(self.node));
        out.put(self.allow.to_le_bytes());
        out.put(self.deny.to_le_bytes());
        out.put(self.reserved.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for OutsideEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.source.0.to_le_bytes());
        out.put(self.target.0.to_le_bytes());
        out.put(node16(self.node));
        out.put(self.allow.to_le_bytes());
        out.put(self.deny.to_le_bytes());
        out.put([self.prefix, self.reserved]);
        out.put(self.address.0.to_be_bytes());
        out.put(self.address.1.to_be_bytes());
        out.put(self.first.to_le_bytes());
        out.put(self.last.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for ConditionEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.until.to_le_bytes());
        out.put([self.staged, self.phases]);
        out.put(self.reserved.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for InstanceEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        for ScId(scid) in [self.parent, self.binary, self.new] {
            out.put(scid.to_le_bytes());
        }
        out.put(self.user.to_le_bytes());
        out.put(self.hash.to_le_bytes());
        out.put(self.name.to_le_bytes());
        out.put(self.len.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for PortEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.source.0.to_le_bytes());
        out.put(self.target.0.to_le_bytes());
        out.put(node16(self.source_node));
        out.put(node16(self.target_node));
        for field in [self.allow, self.deny, self.first, self.last] {
            out.put(field.to_le_bytes());
        }
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for WorkloadEntry {
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.zone.0.to_le_bytes());
        out.put(self.user.to_le_bytes());
        out.put(self.hash.to_le_bytes());
        for text in [self.name, self.path] {
            out.put(text.offset.to_le_bytes());
            out.put(text.len.to_le_bytes());
        }
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for UnixEntry {
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.subject.0.to_le_bytes());
        out.put(self.target.0.to_le_bytes());
        out.put(self.allow.to_le_bytes());
        out.put(self.deny.to_le_bytes());
        out.put(self.hash.to_le_bytes());
        for field in [self.path.offset, self.path.len, self.rule] {
            out.put(field.to_le_bytes());
        }
    }
}

/// A SnID in an entry; it never has more than 16 bits.
fn node16(node: dsi_engine::SnId) -> [u8; 2] {
    let [low, high, ..] = node.get().to_le_bytes();
    [low, high]
}

/// Buckets so that each holds one to two entries on average: with the index, four bytes at most for each entry.
fn bucket_bits(entries: usize) -> u32 {
    entries.checked_ilog2().unwrap_or(0).min(MAX_BUCKET_BITS)
}

/// Entries in the fullest bucket.
fn fullest<E: Entry>(entries: &[E], seed: u32) -> u32 {
    let bits = bucket_bits(entries.len());
    let mut lens = vec![0_u32; 1 << bits];
    for entry in entries {
        lens[bucket_of(entry, seed, bits) as usize] += 1;
    }
    lens.into_iter().max().unwrap_or(0)
}

impl Contents {
    /// The image. The same contents give the same bytes, in whatever order they come.
    pub fn write(&self) -> Result<Vec<u8>, WriteError> {
        self.write_with(&Extensions::default())
    }

    /// The image with extensions, in the oldest version of the format that can hold it. Texts, and a rule's entries for
    /// the same ends, stay in the order in which they come.
    pub fn write_with(&self, extensions: &Extensions) -> Result<Vec<u8>, WriteError> {
        let texts = Texts::of(extensions);
        let extended = self.needs_version_6() || *extensions != Extensions::default();
        let instances: Vec<(InstanceEntry, &str)> = self.instances.iter().map(named).collect();
        let seed = self.seed(&instances, &extensions.ports, &texts)?;
        let conditional = !self.conditions.is_empty();
        let (magic, sections) = match (instances.is_empty(), conditional) {
            _ if extended => (MAGIC_WORKLOADS, TEXTS as usize),
            (false, _) => (MAGIC_INSTANCES, SECTIONS + 3),
            (true, true) => (MAGIC_CONDITIONS, SECTIONS + 1),
            (true, false) => (MAGIC, SECTIONS),
        };
        let mut out = Sections {
            seed,
            descriptors: Vec::with_capacity(sections * DESCRIPTOR_LEN),
            image: vec![0; body(sections)],
        };
        out.add(&self.labels);
        out.add(&self.sockets);
        out.add(&self.networks);
        out.add(&self.transitions);
        out.add(&self.hostings);
        out.add(&self.processes);
        out.add(&self.systems);
        out.add(&self.outsides);
        if sections > SECTIONS {
            out.add(&self.conditions);
        }
        if extended || !instances.is_empty() {
            out.add_named(instances);
        }
        if extended {
            out.add(&extensions.ports);
            out.add(&texts.workloads);
            out.add(&texts.unix);
            out.add_plain(TEXTS, texts.bytes);
        }

        let len = out.image.len();
        let total_len = u32::try_from(len)
            .ok()
            .filter(|_| len <= MAX_LEN)
            .ok_or(WriteError::TooLarge { len })?;
        let mut image = out.image;
        let mut put = |at: usize, bytes: &[u8]| image[at..at + bytes.len()].copy_from_slice(bytes);
        put(header::MAGIC, &magic);
        put(header::TOTAL_LEN, &total_len.to_le_bytes());
        put(header::HEADER_LEN, &(HEADER_LEN as u32).to_le_bytes());
        put(header::VERSION, &self.version.to_le_bytes());
        put(header::CLUSTER, &self.cluster);
        put(header::SOURCE, &self.source_sha256);
        put(header::FLAGS, &self.flags(extensions).to_le_bytes());
        put(header::SEED, &seed.to_le_bytes());
        put(header::RULES, &self.rules.to_le_bytes());
        put(header::SECTIONS, &(sections as u32).to_le_bytes());
        let prefixes = self
            .labels
            .iter()
            .fold(0_u32, |bits, label| bits | 1 << label.prefix);
        put(header::PORT_PREFIXES, &prefixes.to_le_bytes());
        put(HEADER_LEN, &out.descriptors);
        Ok(image)
    }

    fn needs_version_6(&self) -> bool {
        let networks = self.networks.iter().map(|e| e.allow | e.deny);
        let outsides = self.outsides.iter().map(|e| e.allow | e.deny);
        let mut systems = self.systems.iter().map(|e| e.allow | e.deny);
        // Earlier versions have one range of ports for each rule and key.
        let mut seen = HashSet::new();
        self.outsides.iter().any(|e| !seen.insert(e.order()))
            || networks.chain(outsides).any(|bits| bits & REQUEST != 0)
            || systems.any(|bits| bits & CHROOT != 0)
    }

    fn flags(&self, extensions: &Extensions) -> u32 {
        let ports = &extensions.ports;
        let flag = |set: bool, bit: u32| if set { bit } else { 0 };
        flag(self.enforcing, flags::ENFORCING)
            | flag(self.default_allow, flags::DEFAULT_ALLOW)
            | flag(self.reject, flags::REJECT)
            | flag(extensions.kernel_as_default, flags::KERNEL_AS_DEFAULT)
            | flag(self.unload, flags::UNLOAD)
            | flag(self.every_packet, flags::EVERY_PACKET)
            | flag(
                self.networks.iter().any(|e| !e.source_node.is_none())
                    || ports.iter().any(|e| !e.source_node.is_none()),
                flags::SOURCE_NODES,
            )
            | flag(
                self.networks.iter().any(|e| !e.target_node.is_none())
                    || ports.iter().any(|e| !e.target_node.is_none()),
                flags::TARGET_NODES,
            )
            | flag(
                self.networks.iter().any(|e| e.deny != 0)
                    || self.outsides.iter().any(|e| e.deny != 0)
                    || ports.iter().any(|e| e.deny != 0),
                flags::NETWORK_DENIES,
            )
            | flag(
                self.sockets.iter().any(|e| !e.node.is_none()),
                flags::SOCKET_NODES,
            )
    }

    /// The first seed with short buckets, else the one with the shortest.
    fn seed(
        &self,
        instances: &[(InstanceEntry, &str)],
        ports: &[PortEntry],
        texts: &Texts,
    ) -> Result<u32, WriteError> {
        let instances: Vec<InstanceEntry> = instances.iter().map(|(entry, _)| *entry).collect();
        let mut best = (u32::MAX, 0);
        for seed in 0..SEEDS {
            let len = fullest(&self.labels, seed)
                .max(fullest(&self.sockets, seed))
                .max(fullest(&self.networks, seed))
                .max(fullest(&self.transitions, seed))
                .max(fullest(&self.hostings, seed))
                .max(fullest(&self.processes, seed))
                .max(fullest(&self.systems, seed))
                .max(fullest(&self.outsides, seed))
                .max(fullest(&self.conditions, seed))
                .max(fullest(&instances, seed))
                .max(fullest(ports, seed))
                .max(fullest(&texts.workloads, seed))
                .max(fullest(&texts.unix, seed));
            best = best.min((len, seed));
            if len <= GOOD_BUCKET_LEN {
                break;
            }
        }
        let (len, seed) = best;
        if len <= MAX_BUCKET_LEN {
            Ok(seed)
        } else {
            Err(WriteError::Crowded { len })
        }
    }
}

/// The entry of a transition with a condition, without a place for its name, and the name.
fn named(one: &Named) -> (InstanceEntry, &str) {
    let entry = InstanceEntry {
        parent: one.parent,
        binary: one.binary,
        new: one.new,
        user: one.user,
        hash: Name::whole(one.name.as_bytes()).hash(),
        name: 0,
        // Names are bounded far below 2^32.
        len: one.name.len() as u32,
        rule: one.rule,
    };
    (entry, &one.name)
}

/// The sections of an image, as far as they are written.
struct Sections {
    seed: u32,
    descriptors: Vec<u8>,
    /// Begins with room for the header and the descriptors.
    image: Vec<u8>,
}

impl Sections {
    /// Transitions with conditions, and their names in the order of the entries.
    fn add_named(&mut self, mut instances: Vec<(InstanceEntry, &str)>) {
        let bits = bucket_bits(instances.len());
        let seed = self.seed;
        instances.sort_by_key(|(entry, name)| {
            let apart = entry.told_apart_by(name.as_bytes());
            (bucket_of(entry, seed, bits), entry.order(), apart)
        });
        let mut names: Vec<u8> = Vec::new();
        for (entry, name) in &mut instances {
            // Lengths that do not fit in 32 bits are refused once the whole is known.
            entry.name = names.len() as u32;
            names.extend(name.as_bytes());
        }
        let entries: Vec<InstanceEntry> = instances.into_iter().map(|(entry, _)| entry).collect();
        self.add(&entries);
        self.add_plain(NAMES, names);
    }

    /// A section that is no table.
    fn add_plain(&mut self, kind: u32, bytes: Vec<u8>) {
        let start = self.image.len();
        for field in [kind, start as u32, bytes.len() as u32, 0] {
            self.descriptors.extend(field.to_le_bytes());
        }
        self.image.extend(bytes);
        let padded = self.image.len().next_multiple_of(8);
        self.image.resize(padded, 0);
    }

    fn add<E: Write>(&mut self, entries: &[E]) {
        let bits = bucket_bits(entries.len());
        let kind: Kind = E::KIND;
        // Lengths that do not fit in 32 bits are refused once the whole is known.
        for field in [
            kind as u32,
            self.image.len() as u32,
            entries.len() as u32,
            bits,
        ] {
            self.descriptors.extend(field.to_le_bytes());
        }
        let put = |entry: &E, place: &mut [u8]| entry.write(&mut Place(place));
        table::write_with(
            entries.iter(),
            |entry| *entry,
            put,
            self.seed,
            bits,
            &mut self.image,
        );
    }
}
