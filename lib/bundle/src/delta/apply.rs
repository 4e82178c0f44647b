//! The receiver's side: rebuilds a policy from its base and a delta.

use dsi_api::v1::{PolicyBundle, PolicyDelta, SectionDelta};
use dsi_engine::image::OutsideEntry;
use dsi_engine::image::{
    DESCRIPTOR_LEN, HEADER_LEN, HostingEntry, Kind, MAX_BUCKET_BITS, NetworkEntry, ProcessEntry,
    SocketEntry, SocketLabelEntry, SystemEntry, TransitionEntry, body, header,
};
use dsi_engine::table;
use dsi_engine::{condition::CONDITIONAL, image::ConditionEntry};

use super::parts::Parts;
use crate::limits::MAX_IMAGE;

/// Why a delta cannot be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeltaError {
    /// The delta violates the format.
    #[error("the delta is malformed: expected {0}")]
    Malformed(&'static str),
    /// A section kind occurs twice, or out of order.
    #[error(
        "the delta's sections are out of order: expected ascending kinds, found {found} after {before}"
    )]
    SectionOrder {
        /// The kind of the first section that is out of order.
        found: u32,
        /// The kind of the preceding section.
        before: u32,
    },
    /// The resulting image would be too large.
    #[error(
        "the delta produces an image that exceeds its declared size or the limit of {MAX_IMAGE} bytes"
    )]
    TooLarge,
}

/// Rebuilds a policy from a delta and its base. The result is not verified.
///
/// # Errors
/// See [`DeltaError`]. The wrong base gives either an error or a policy whose signature does not verify.
pub fn apply(base: Parts<'_>, delta: &PolicyDelta) -> Result<PolicyBundle, DeltaError> {
    Ok(PolicyBundle {
        version: delta.version,
        image: image(base.image, delta)?,
        source: edited(base.source, &delta.source, &delta.added_source)?,
        signature: delta.signature.to_vec(),
    })
}

/// The bytes of a source or section after some edits, which insert the bytes of `added`.
fn edited(mut old: &[u8], numbers: &[u32], mut added: &[u8]) -> Result<Vec<u8>, DeltaError> {
    const MALFORMED: DeltaError = DeltaError::Malformed("edits within the source or section");
    let mut new = Vec::with_capacity(old.len().saturating_add(added.len()));
    for [stay, go, come] in edits(numbers)? {
        new.extend_from_slice(old.split_off(..*stay as usize).ok_or(MALFORMED)?);
        old.split_off(..*go as usize).ok_or(MALFORMED)?;
        new.extend_from_slice(added.split_off(..*come as usize).ok_or(MALFORMED)?);
    }
    new.extend_from_slice(old);
    Ok(new)
}

fn image(base: &[u8], delta: &PolicyDelta) -> Result<Vec<u8>, DeltaError> {
    const HEADER: DeltaError = DeltaError::Malformed("a header with a descriptor for each section");
    let header = &*delta.header;
    if header.len() != body(delta.sections.len()) {
        return Err(HEADER);
    }
    let len = word(header, header::TOTAL_LEN).ok_or(HEADER)? as usize;
    let seed = word(header, header::SEED).ok_or(HEADER)?;
    if len > MAX_IMAGE {
        return Err(DeltaError::TooLarge);
    }
    let mut before = 0;
    for Descriptor { kind: found, .. } in Descriptor::all(header) {
        if found <= before {
            return Err(DeltaError::SectionOrder { found, before });
        }
        before = found;
    }
    let rules = Renumbering::new(&delta.rules)?;
    let mut image = Vec::with_capacity(len);
    image.extend_from_slice(header);
    for (descriptor, section) in Descriptor::all(header).zip(&delta.sections) {
        let room = len.checked_sub(image.len()).ok_or(DeltaError::TooLarge)?;
        if !section.edits.is_empty() {
            let bytes = edited(
                section_of(base, descriptor.kind),
                &section.edits,
                &section.added,
            )?;
            if bytes.len() > room {
                return Err(DeltaError::TooLarge);
            }
            image.extend(bytes);
        } else if section.whole.is_empty() {
            descriptor.fill(base, &rules, section, seed, room, &mut image)?;
        } else if section.whole.len() <= room {
            image.extend_from_slice(&section.whole);
        } else {
            return Err(DeltaError::TooLarge);
        }
    }
    Ok(image)
}

/// The bytes of an image's section of some kind, with its padding; none if it has no such section.
pub(super) fn section_of(image: &[u8], kind: u32) -> &[u8] {
    let mut rest = Descriptor::all(image).skip_while(|section| section.kind != kind);
    let mut bytes = || {
        let start = rest.next()?.offset;
        image.get(start..rest.next().map_or(image.len(), |next| next.offset))
    };
    bytes().unwrap_or_default()
}

/// A section's descriptor in an image's header.
#[derive(Clone, Copy)]
pub(super) struct Descriptor {
    pub(super) kind: u32,
    offset: usize,
    count: usize,
    bits: u32,
}

impl Descriptor {
    /// All section descriptors of an image, or of its header alone.
    pub(super) fn all(header: &[u8]) -> impl Iterator<Item = Self> {
        let sections = word(header, header::SECTIONS).unwrap_or(0) as usize;
        let descriptors = header.get(HEADER_LEN..).unwrap_or_default();
        let (descriptors, _) = descriptors.as_chunks::<DESCRIPTOR_LEN>();
        descriptors.iter().take(sections).map(|bytes| {
            let field = |n: usize| word(bytes, 4 * n).unwrap_or(0);
            Self {
                kind: field(0),
                offset: field(1) as usize,
                count: field(2) as usize,
                bits: field(3),
            }
        })
    }

    /// The section's kind; `None` if it is not in `Kind::ALL`, or if its entries refer to other entries by position.
    /// Such a section is sent whole.
    pub(super) fn kind(&self) -> Option<Kind> {
        let kind = Kind::ALL.into_iter().find(|kind| *kind as u32 == self.kind);
        kind.filter(|kind| *kind != Kind::Instance)
    }

    /// The size of the section's index of hash buckets, in bytes.
    fn index_len(&self) -> Option<usize> {
        (self.bits <= MAX_BUCKET_BITS).then(|| 4 * ((1 << self.bits) + 1))
    }

    /// The section's entries, each `entry_len` bytes long, in the image that has this descriptor.
    pub(super) fn entries<'a>(&self, image: &'a [u8], entry_len: usize) -> Option<&'a [u8]> {
        let from = self.offset.checked_add(self.index_len()?)?;
        image.get(from..)?.get(..self.count.checked_mul(entry_len)?)
    }

    /// Writes the described section: the base's entries for the rules that are kept, and the added entries.
    fn fill(
        &self,
        base: &[u8],
        rules: &Renumbering,
        delta: &SectionDelta,
        seed: u32,
        room: usize,
        image: &mut Vec<u8>,
    ) -> Result<(), DeltaError> {
        const NOT_WHOLE: DeltaError =
            DeltaError::Malformed("sections of kinds unknown to this release to be sent whole");
        let Some(kind) = self.kind() else {
            // An image section that is sent whole, such as that of instance names, can be empty, which is no error.
            return if self.count == 0 {
                Ok(())
            } else {
                Err(NOT_WHOLE)
            };
        };
        let index_len = self
            .index_len()
            .ok_or(DeltaError::Malformed("at most 22 bucket bits"))?;
        let len = kind.entry_len();
        let old = Self::all(base)
            .find(|old| old.kind == self.kind)
            .and_then(|old| old.entries(base, len));
        let mut entries =
            Vec::with_capacity(old.map_or(0, <[u8]>::len).saturating_add(delta.added.len()));
        for entry in old.unwrap_or_default().chunks_exact(len) {
            // Every kind of section entry ends with the id of its rule.
            if let Some((rest, rule)) = entry.split_last_chunk()
                && let Some(rule) = rules.now(u32::from_le_bytes(*rule))
            {
                entries.extend_from_slice(rest);
                entries.extend_from_slice(&rule.to_le_bytes());
            }
        }
        entries.extend_from_slice(&delta.added);
        if entries.len().saturating_add(index_len) > room {
            return Err(DeltaError::TooLarge);
        }
        let write = match kind {
            Kind::SocketLabel => table::write::<SocketLabelEntry>,
            Kind::SocketPermission => table::write::<SocketEntry>,
            Kind::NetworkPermission => table::write::<NetworkEntry>,
            Kind::Transition => table::write::<TransitionEntry>,
            Kind::Hosting => table::write::<HostingEntry>,
            Kind::ProcessPermission => table::write::<ProcessEntry>,
            Kind::SystemPermission => table::write::<SystemEntry>,
            Kind::OutsidePermission => table::write::<OutsideEntry>,
            Kind::Condition => table::write::<ConditionEntry>,
            Kind::Instance
            | Kind::PortPermission
            | Kind::Workload
            | Kind::UnixPermission
            | Kind::Program
            | Kind::Container => {
                return Err(NOT_WHOLE);
            }
        };
        write(&entries, seed, self.bits, image);
        Ok(())
    }
}

/// Which rules of the base policy are kept, and their ids in the new policy.
struct Renumbering(Vec<Stay>);

/// A run of consecutive rules that are kept.
struct Stay {
    first: u32,
    /// The id, in the base policy, of the first rule after this run of kept rules.
    end: u32,
    /// The id, in the new policy, of the first rule in this run of kept rules.
    now: u32,
}

impl Renumbering {
    fn new(numbers: &[u32]) -> Result<Self, DeltaError> {
        const MALFORMED: DeltaError = DeltaError::Malformed("edits within the rules");
        let mut runs = Vec::new();
        let (mut first, mut now) = (1_u32, 1_u32);
        for [stay, go, come] in edits(numbers)? {
            let end = first.checked_add(*stay).ok_or(MALFORMED)?;
            runs.push(Stay { first, end, now });
            first = end.checked_add(*go).ok_or(MALFORMED)?;
            now = now
                .checked_add(*stay)
                .and_then(|now| now.checked_add(*come))
                .ok_or(MALFORMED)?;
        }
        runs.push(Stay {
            first,
            end: u32::MAX,
            now,
        });
        Ok(Self(runs))
    }

    /// A rule's new id, in the form that entries store; `None` if the rule was removed.
    fn now(&self, rule: u32) -> Option<u32> {
        let id = rule & !CONDITIONAL;
        let run = self.0.get(self.0.partition_point(|run| run.end <= id))?;
        let now = run.now.wrapping_add(id.checked_sub(run.first)?);
        Some(now & !CONDITIONAL | rule & CONDITIONAL)
    }
}

/// Splits a list of numbers into edits, each with the counts of kept, removed and added items.
///
/// # Errors
/// The list's length is not a multiple of three.
pub fn edits(numbers: &[u32]) -> Result<&[[u32; 3]], DeltaError> {
    match numbers.as_chunks() {
        (edits, []) => Ok(edits),
        _ => Err(DeltaError::Malformed("edits of three numbers each")),
    }
}

/// The little-endian `u32` at an offset.
pub(super) fn word(bytes: &[u8], at: usize) -> Option<u32> {
    let bytes = bytes.get(at..)?.first_chunk()?;
    Some(u32::from_le_bytes(*bytes))
}
