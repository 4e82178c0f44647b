// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Lays out an image: chooses the format version and the hash seed, then writes the sections and the header.

use super::broad;
use super::draft::{Draft, Named};
use super::encode::{
    Place, Write, account_range, host_grant, node_limit, reserved_ports, resolver,
};
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::image::WorkloadEntry;
use dsi_engine::image::{
    ACCOUNTS, ADDRESS_FILTER, BROAD_ENTRIES, ContainerEntry, DESCRIPTOR_LEN, Entry, FILES, FORMAT,
    HEADER_LEN, HOST_GRANTS, HostGrant, Kind, MAGIC, MAGIC_CONDITIONS, MAGIC_CONTAINERS,
    MAGIC_FILES, MAGIC_INSTANCES, MAGIC_NETWORK, MAGIC_PROGRAMS, MAGIC_SAFE_DEFAULTS, MAGIC_STRICT,
    MAGIC_WORKLOADS, MAX_BUCKET_BITS, MAX_BUCKET_LEN, MAX_LEN, NAMES, NODE_LIMITS, RESERVED_PORTS,
    RESOLVERS, SECTIONS, TEXTS, Text, body, flags, header,
};
use dsi_engine::permission::{ASSOCIATE, CHROOT, ENCRYPT, PERMISSIVE, REQUEST};
use dsi_engine::protocols;
use dsi_engine::table::{self, bucket_of};
use dsi_engine::{image::InstanceEntry, instance::Name};
use dsi_engine::{image::UnixEntry, unix::canonical};
use std::collections::{HashMap, HashSet};

/// A hash bucket length that nearly every seed achieves. The search for a seed ends when no bucket is longer.
const GOOD_BUCKET_LEN: u32 = 16;
/// The most hash seeds that are tried.
const SEEDS: u32 = 64;

/// The entries that refer to texts, and the section of texts, which holds each once.
struct Texts {
    workloads: Vec<WorkloadEntry>,
    unix: Vec<UnixEntry>,
    containers: Vec<ContainerEntry>,
    hosts: Vec<HostGrant>,
    bytes: Vec<u8>,
}

impl Texts {
    fn of<'e>(draft: &'e Draft<'_>) -> Self {
        let mut bytes = Vec::new();
        let mut known: HashMap<&[u8], Text> = HashMap::from([(&[][..], Text::default())]);
        let mut text = |text: &'e [u8]| {
            *known.entry(text).or_insert_with(|| {
                // A length that does not fit in 32 bits is refused later, by the check of the image's total size.
                let (offset, len) = (bytes.len() as u32, text.len() as u32);
                bytes.extend(text);
                Text { offset, len }
            })
        };
        let workloads = draft.workloads.iter().map(|one| WorkloadEntry {
            zone: one.zone,
            user: one.user,
            hash: WorkloadEntry::hash_of(one.name.as_bytes(), one.path.as_bytes()),
            name: text(one.name.as_bytes()),
            path: text(one.path.as_bytes()),
            rule: one.rule,
        });
        let workloads = workloads.collect();
        let unix = draft.unix.iter().map(|one| {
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
        let mut counts = HashMap::new();
        let containers = draft.containers.iter().map(|one| {
            let [name, image, namespace, labels] =
                one.selector.texts().map(|it| text(it.as_bytes()));
            let position = *counts.entry(one.zone).and_modify(|n| *n += 1).or_insert(0);
            ContainerEntry {
                zone: one.zone,
                position,
                name,
                image,
                namespace,
                labels,
                rule: one.rule,
            }
        });
        let containers = containers.collect();
        let hosts = draft.hosts.iter().map(|&(mut grant, pattern)| {
            grant.pattern = text(pattern.as_bytes());
            grant
        });
        let hosts = hosts.collect();
        Self {
            workloads,
            unix,
            containers,
            hosts,
            bytes,
        }
    }
}

/// Why a policy's table entries do not fit in an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The image would be larger than servers and nodes accept.
    #[error(
        "the compiled policy would have {len} bytes, and the limit is {MAX_LEN}; this rule takes the most room, so name fewer \
         zones, networks or ports in it, or remove other rules"
    )]
    TooLarge {
        /// The size of the image in bytes.
        len: usize,
    },
    /// A lookup in the kernel would visit more entries than it may.
    #[error(
        "with this rule, a lookup would visit {len} entries, and the limit is {limit}; merge it with the other rules about \
         its zones, or name fewer zones or ports in it"
    )]
    Crowded {
        /// The number of entries in the fullest hash bucket under the best seed, or the number of a zone's anchors.
        len: u32,
        /// The most that a lookup may visit.
        limit: u32,
        /// The last rule among those entries.
        rule: u32,
    },
}

/// The number of hash bits that gives each bucket one to two entries on average. The index then takes at most four
/// bytes for each entry.
fn bucket_bits(entries: usize) -> u32 {
    entries.checked_ilog2().unwrap_or(0).min(MAX_BUCKET_BITS)
}

/// The fullest hash bucket of a table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Fullest {
    /// Its length, scaled to a limit of [`MAX_BUCKET_LEN`].
    load: u32,
    len: u32,
    limit: u32,
    /// The last rule in it, if it is too full.
    rule: Option<u32>,
}

impl Fullest {
    fn of<E: Entry>(entries: &[E], seed: u32, format: u32) -> Self {
        let bits = bucket_bits(entries.len());
        let bucket = |entry: &E| bucket_of(entry, seed, bits) as usize;
        let mut lens = vec![0_u32; 1 << bits];
        for entry in entries {
            lens[bucket(entry)] += 1;
        }
        let len = lens.iter().copied().max().unwrap_or(0);
        let limit = E::KIND.max_bucket_len(format);
        let excess = entries.iter().take_while(|_| len > limit);
        let excess = excess.filter(|entry| lens[bucket(entry)] == len);
        Self {
            load: len.div_ceil(limit / MAX_BUCKET_LEN),
            len,
            limit,
            rule: excess.map(|entry| entry.rule() & !CONDITIONAL).max(),
        }
    }
}

impl Draft<'_> {
    /// Writes the image, in the oldest version of the format that can hold it. The order of a table's entries does not
    /// matter, except for texts, and for a rule's entries for the same ends.
    pub fn write(&self) -> Result<Vec<u8>, WriteError> {
        let (texts, Self { files, limits, .. }) = (Texts::of(self), self);
        let has_hosts = !self.hosts.is_empty() || !self.resolvers.is_empty();
        let outsides = self.outsides.iter().map(|e| e.allow | e.deny);
        let ports = self.ports.iter().map(|e| e.allow | e.deny);
        let placed = outsides.chain(ports).fold(0, |all, bits| all | bits);
        let needs_version_11 =
            placed & ASSOCIATE != 0 || files.iter().any(|it| it.role.needs_version_11());
        let needs_version_10 = self.safe_defaults
            || needs_version_11
            || !files.is_empty()
            || !limits.is_empty()
            || has_hosts
            || placed & protocols::MASK != 0
            || self.systems.iter().any(|e| e.marks(PERMISSIVE));
        let flags = self.flags();
        let needs_version_7 = flags & flags::VERSION_7 != 0;
        let instances: Vec<(InstanceEntry, &str)> = self.instances.iter().map(named).collect();
        let seed = self.seed(&instances, &texts)?;
        let has_programs = !self.programs.is_empty();
        let has_containers = !self.containers.is_empty();
        let extended = needs_version_10
            || has_containers
            || has_programs
            || needs_version_7
            || self.needs_version_6();
        let conditional = !self.conditions.is_empty();
        let newest = if self.safe_defaults {
            MAGIC_SAFE_DEFAULTS
        } else if needs_version_11 {
            MAGIC_STRICT
        } else {
            MAGIC_FILES
        };
        let (magic, sections) = match (instances.is_empty(), conditional) {
            _ if !self.broad.is_empty() => (newest, ADDRESS_FILTER as usize),
            _ if !self.accounts.is_empty() => (newest, RESERVED_PORTS as usize),
            _ if has_hosts => (newest, RESOLVERS as usize),
            _ if !limits.is_empty() => (newest, NODE_LIMITS as usize),
            _ if needs_version_10 => (newest, FILES as usize),
            _ if has_containers => (MAGIC_CONTAINERS, Kind::Container as usize),
            _ if has_programs => (MAGIC_PROGRAMS, Kind::Program as usize),
            _ if needs_version_7 => (MAGIC_NETWORK, TEXTS as usize),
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
            out.add(&self.ports);
            out.add(&texts.workloads);
            out.add(&texts.unix);
            out.add_plain(TEXTS, texts.bytes);
        }
        if sections >= Kind::Program as usize {
            out.add(&self.programs);
        }
        if sections >= Kind::Container as usize {
            out.add(&texts.containers);
        }
        if needs_version_10 {
            let records = files
                .iter()
                .flat_map(|it| it.head().into_iter().chain(it.path.iter().copied()));
            out.add_plain(FILES, records.collect());
        }
        if sections >= NODE_LIMITS as usize {
            out.add_plain(NODE_LIMITS, limits.iter().flat_map(node_limit).collect());
        }
        if sections >= RESOLVERS as usize {
            out.add_plain(
                HOST_GRANTS,
                texts.hosts.iter().flat_map(host_grant).collect(),
            );
            out.add_plain(
                RESOLVERS,
                self.resolvers.iter().flat_map(resolver).collect(),
            );
        }
        if sections >= RESERVED_PORTS as usize {
            let (accounts, ports) = (self.accounts.iter(), self.reserved_ports.iter());
            out.add_plain(ACCOUNTS, accounts.flat_map(account_range).collect());
            out.add_plain(RESERVED_PORTS, ports.flat_map(reserved_ports).collect());
        }
        if sections == ADDRESS_FILTER as usize {
            for (kind, bytes) in (BROAD_ENTRIES..).zip(broad::sections(&self.broad)?) {
                out.add_plain(kind, bytes);
            }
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
        put(header::FLAGS, &flags.to_le_bytes());
        put(header::SEED, &seed.to_le_bytes());
        put(header::RULES, &self.rules.to_le_bytes());
        put(header::SECTIONS, &(sections as u32).to_le_bytes());
        let prefixes = self
            .labels
            .iter()
            .fold(0_u32, |bits, label| bits | 1 << label.prefix);
        put(header::PORT_PREFIXES, &prefixes.to_le_bytes());
        let unselected = self.unselected.map_or(0, |zone| zone.0);
        put(header::UNSELECTED, &unselected.to_le_bytes());
        put(HEADER_LEN, &out.descriptors);
        Ok(image)
    }

    fn needs_version_6(&self) -> bool {
        let networks = self.networks.iter().map(|e| e.allow | e.deny);
        let outsides = self.outsides.iter().map(|e| e.allow | e.deny);
        let mut systems = self.systems.iter().map(|e| e.allow | e.deny);
        // Earlier versions of the image format allow only one range of ports for each rule and key.
        let mut seen = HashSet::new();
        self.kernel_as_default
            || !(self.ports.is_empty() && self.workloads.is_empty() && self.unix.is_empty())
            || self.outsides.iter().any(|e| !seen.insert(e.order()))
            || networks.chain(outsides).any(|bits| bits & REQUEST != 0)
            || systems.any(|bits| bits & CHROOT != 0)
    }

    fn flags(&self) -> u32 {
        let ports = &self.ports;
        let flag = |set: bool, bit: u32| if set { bit } else { 0 };
        flag(self.enforcing, flags::ENFORCING)
            | flag(self.default_allow, flags::DEFAULT_ALLOW)
            | flag(self.reject, flags::REJECT)
            | flag(self.kernel_as_default, flags::KERNEL_AS_DEFAULT)
            | flag(self.encrypt_all, flags::ENCRYPT_ALL)
            | flag(self.perimeter, flags::PERIMETER)
            | flag(
                self.systems.iter().any(|e| e.marks(ENCRYPT)),
                flags::ENCRYPT_ZONES,
            )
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

    /// The first hash seed that gives short buckets, or else the seed whose longest bucket is shortest.
    fn seed(&self, instances: &[(InstanceEntry, &str)], texts: &Texts) -> Result<u32, WriteError> {
        let instances: Vec<InstanceEntry> = instances.iter().map(|(entry, _)| *entry).collect();
        // The versions up to 11 have the same limits.
        let format = if self.safe_defaults { FORMAT } else { 11 };
        let fullest = |seed| {
            Fullest::of(&self.labels, seed, format)
                .max(Fullest::of(&self.sockets, seed, format))
                .max(Fullest::of(&self.networks, seed, format))
                .max(Fullest::of(&self.transitions, seed, format))
                .max(Fullest::of(&self.hostings, seed, format))
                .max(Fullest::of(&self.processes, seed, format))
                .max(Fullest::of(&self.systems, seed, format))
                .max(Fullest::of(&self.outsides, seed, format))
                .max(Fullest::of(&self.conditions, seed, format))
                .max(Fullest::of(&instances, seed, format))
                .max(Fullest::of(&self.ports, seed, format))
                .max(Fullest::of(&self.programs, seed, format))
                .max(Fullest::of(&texts.workloads, seed, format))
                .max(Fullest::of(&texts.containers, seed, format))
                .max(Fullest::of(&texts.unix, seed, format))
        };
        let mut best = (fullest(0), 0);
        for seed in 1..SEEDS {
            if best.0.load <= GOOD_BUCKET_LEN {
                break;
            }
            let next = fullest(seed);
            if next.load < best.0.load {
                best = (next, seed);
            }
        }
        let (
            Fullest {
                len, limit, rule, ..
            },
            seed,
        ) = best;
        match rule {
            Some(rule) => Err(WriteError::Crowded { len, limit, rule }),
            None => Ok(seed),
        }
    }
}

/// The entry of a conditional transition, with its name's offset not set yet, and the name.
fn named(one: &Named) -> (InstanceEntry, &str) {
    let entry = InstanceEntry {
        parent: one.parent,
        binary: one.binary,
        new: one.new,
        user: one.user,
        hash: Name::whole(one.name.as_bytes()).hash(),
        name: 0,
        // The cast is safe, because unit and cgroup names are far shorter than 2^32 bytes.
        len: one.name.len() as u32,
        rule: one.rule,
    };
    (entry, &one.name)
}

/// The sections of an image, as far as they are written.
struct Sections {
    seed: u32,
    descriptors: Vec<u8>,
    /// The image's bytes, which begin with room for the header and the descriptors.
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
            // A length that does not fit in 32 bits is refused later, by the check of the image's total size.
            entry.name = names.len() as u32;
            names.extend(name.as_bytes());
        }
        let entries: Vec<InstanceEntry> = instances.into_iter().map(|(entry, _)| entry).collect();
        self.add(&entries);
        self.add_plain(NAMES, names);
    }

    /// Adds a section that is not a hash table.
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
        // A length that does not fit in 32 bits is refused later, by the check of the image's total size.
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
