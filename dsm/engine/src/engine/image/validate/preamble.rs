// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks of the image's length and header, which need none of the sections.

use super::super::super::bytes::{array_at, u32_at, u64_at};
use super::super::super::condition::CONDITIONAL;
use super::super::error::ImageError;
use super::super::header::{self, flags};
use super::super::layout::{
    body, Kind, FILES, HEADER_LEN, MAGIC, MAGIC_CONDITIONS, MAGIC_CONTAINERS, MAGIC_FILES,
    MAGIC_INSTANCES, MAGIC_NETWORK, MAGIC_PROGRAMS, MAGIC_SAFE_DEFAULTS, MAGIC_STRICT,
    MAGIC_WORKLOADS, MAX_LEN, NODE_LIMITS, RESOLVERS, SECTIONS, TEXTS,
};
use super::check::{check, zeros};

/// The checked fields of the header.
#[derive(Clone, Copy)]
pub(super) struct Header {
    /// Version of the format, 3 to 12.
    pub(super) format: u8,
    pub(super) total_len: u32,
    /// Version of the policy.
    pub(super) version: u64,
    pub(super) flags: u32,
    pub(super) sections: usize,
    pub(super) seed: u32,
    pub(super) rules: u32,
}

impl Header {
    /// Checks the header and returns its fields.
    pub(super) fn read(bytes: &[u8], for_boot: bool) -> Result<Self, ImageError> {
        check_size(bytes)?;
        let format = read_format(bytes)?;
        let total_len = read_total_len(bytes)?;
        check_header_len(bytes)?;
        let version = read_version(bytes, for_boot)?;
        let flags = read_flags(bytes, format)?;
        let sections = read_section_count(bytes, format)?;
        zeros(
            bytes,
            header::RESERVED,
            HEADER_LEN,
            "zero in reserved bytes",
        )?;
        let rules = read_rule_count(bytes)?;
        Ok(Self {
            format,
            total_len,
            version,
            flags,
            sections,
            seed: u32_at(bytes, header::SEED),
            rules,
        })
    }

    /// Whether the format has conditions on permissions.
    pub(super) const fn has_conditions(&self) -> bool {
        self.format >= 4
    }

    /// Whether the format has conditions on transitions.
    pub(super) const fn has_instances(&self) -> bool {
        self.format >= 5
    }

    /// Whether the format has what version 6 adds.
    pub(super) const fn is_extended(&self) -> bool {
        self.format >= 6
    }

    /// Whether the format has the section of programs.
    pub(super) const fn has_programs(&self) -> bool {
        self.format >= 8
    }

    /// Whether the format has the section of container selectors.
    pub(super) const fn has_containers(&self) -> bool {
        self.format >= 9
    }

    /// Whether the format has the section of file rules.
    pub(super) const fn has_files(&self) -> bool {
        self.format >= 10
    }
}

fn check_size(bytes: &[u8]) -> Result<(), ImageError> {
    let len = bytes.len();
    check(len >= body(SECTIONS), 0, "at least 256 bytes", len as u64)?;
    check(len <= MAX_LEN, 0, "at most 67108864 bytes", len as u64)
}

fn read_format(bytes: &[u8]) -> Result<u8, ImageError> {
    let magic = array_at::<8>(bytes, header::MAGIC);
    check(
        [
            MAGIC,
            MAGIC_CONDITIONS,
            MAGIC_INSTANCES,
            MAGIC_WORKLOADS,
            MAGIC_NETWORK,
            MAGIC_PROGRAMS,
            MAGIC_CONTAINERS,
            MAGIC_FILES,
            MAGIC_STRICT,
            MAGIC_SAFE_DEFAULTS,
        ]
        .contains(&magic),
        header::MAGIC,
        "the magic of a DSI policy image, version 3 to 12",
        u64_at(bytes, header::MAGIC),
    )?;
    Ok(magic[7])
}

fn read_total_len(bytes: &[u8]) -> Result<u32, ImageError> {
    let total_len = u32_at(bytes, header::TOTAL_LEN);
    check(
        total_len as usize == bytes.len(),
        header::TOTAL_LEN,
        "the actual image length",
        total_len as u64,
    )?;
    Ok(total_len)
}

fn check_header_len(bytes: &[u8]) -> Result<(), ImageError> {
    let header_len = u32_at(bytes, header::HEADER_LEN);
    check(
        header_len as usize == HEADER_LEN,
        header::HEADER_LEN,
        "a header of 128 bytes",
        header_len as u64,
    )
}

fn read_version(bytes: &[u8], for_boot: bool) -> Result<u64, ImageError> {
    let version = u64_at(bytes, header::VERSION);
    check(
        version != 0 || for_boot,
        header::VERSION,
        "a policy version of 1 or more",
        version,
    )?;
    Ok(version)
}

fn read_flags(bytes: &[u8], format: u8) -> Result<u32, ImageError> {
    let flags = u32_at(bytes, header::FLAGS);
    let known = match format {
        7.. => flags::KNOWN,
        6 => flags::KNOWN & !flags::VERSION_7,
        _ => flags::KNOWN & !flags::VERSION_7 & !flags::KERNEL_AS_DEFAULT,
    };
    check(
        flags & !known == 0,
        header::FLAGS,
        "known flags only",
        flags as u64,
    )?;
    check(
        format != 7 || flags & flags::VERSION_7 != 0,
        header::MAGIC,
        "version 3 to 6 for a policy without version 7 features",
        u64_at(bytes, header::MAGIC),
    )?;
    Ok(flags)
}

fn read_section_count(bytes: &[u8], format: u8) -> Result<usize, ImageError> {
    let sections = u32_at(bytes, header::SECTIONS) as usize;
    let expected = match format {
        10.. if matches!(sections as u32, NODE_LIMITS | RESOLVERS) => return Ok(sections),
        10.. => (FILES as usize, "18, 19 or 21 sections in versions 10 to 12"),
        9 => (Kind::Container as usize, "17 sections in version 9"),
        8 => (Kind::Program as usize, "16 sections in version 8"),
        6 | 7 => (TEXTS as usize, "15 sections in versions 6 and 7"),
        5 => (SECTIONS.wrapping_add(3), "11 sections in version 5"),
        4 => (SECTIONS.wrapping_add(1), "9 sections in version 4"),
        _ => (SECTIONS, "8 sections in version 3"),
    };
    check(
        sections == expected.0,
        header::SECTIONS,
        expected.1,
        sections as u64,
    )?;
    Ok(sections)
}

fn read_rule_count(bytes: &[u8]) -> Result<u32, ImageError> {
    let rules = u32_at(bytes, header::RULES);
    check(
        rules & CONDITIONAL == 0,
        header::RULES,
        "fewer than 2147483648 rules",
        rules.into(),
    )?;
    Ok(rules)
}
