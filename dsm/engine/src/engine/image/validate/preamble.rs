// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks of the image's length and header, which need none of the sections.

use super::super::super::bytes::{array_at, u32_at, u64_at};
use super::super::super::condition::CONDITIONAL;
use super::super::error::ImageError;
use super::super::header::{self, flags};
use super::super::layout::{
    body, Kind, ADDRESS_FILTER, FILES, FORMAT, HEADER_LEN, MAGIC, MAX_LEN, NODE_LIMITS,
    RESERVED_PORTS, RESOLVERS, SECTIONS, TEXTS,
};
use super::super::meta::{PolicyMeta, REFUSE_ALL};
use super::check::{check, check_format, field, zeros};

/// Checks the header, and returns its fields. The tables and the fields that follow from the rules are left empty.
pub(super) fn read(bytes: &[u8], for_boot: bool) -> Result<PolicyMeta, ImageError> {
    check_size(bytes)?;
    let format = read_format(bytes)?;
    let total_len = field(bytes, header::TOTAL_LEN, "the actual image length", |len| {
        len as usize == bytes.len()
    })?;
    field(bytes, header::HEADER_LEN, "a header of 128 bytes", |len| {
        len as usize == HEADER_LEN
    })?;
    let version = read_version(bytes, for_boot)?;
    let flags = read_flags(bytes, format)?;
    check_section_count(bytes, format)?;
    zeros(
        bytes,
        header::RESERVED,
        HEADER_LEN,
        "zero in reserved bytes",
    )?;
    let expected = "fewer than 2147483648 rules";
    let rules = field(bytes, header::RULES, expected, |n| n & CONDITIONAL == 0)?;
    Ok(PolicyMeta {
        format,
        total_len,
        version,
        flags,
        rules,
        seed: u32_at(bytes, header::SEED),
        port_prefixes: u32_at(bytes, header::PORT_PREFIXES),
        unselected: u32_at(bytes, header::UNSELECTED),
        cluster: array_at(bytes, header::CLUSTER),
        source: array_at(bytes, header::SOURCE),
        ..REFUSE_ALL
    })
}

fn check_size(bytes: &[u8]) -> Result<(), ImageError> {
    let len = bytes.len();
    check(len >= body(SECTIONS), 0, "at least 256 bytes", len as u64)?;
    check(len <= MAX_LEN, 0, "at most 33554432 bytes", len as u64)
}

fn read_format(bytes: &[u8]) -> Result<u8, ImageError> {
    let [name @ .., format] = array_at::<8>(bytes, header::MAGIC);
    let [known_name @ .., oldest] = MAGIC;
    let is_known = name == known_name && (oldest..=FORMAT as u8).contains(&format);
    let expected = "the magic of a DSI policy image, version 3 to 12";
    check_format(is_known, bytes, expected)?;
    Ok(format)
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
    let known = match format {
        7.. => flags::KNOWN,
        6 => flags::KNOWN & !flags::VERSION_7,
        _ => flags::KNOWN & !flags::VERSION_7 & !flags::KERNEL_AS_DEFAULT,
    };
    let flags = field(bytes, header::FLAGS, "known flags only", |set| {
        set & !known == 0
    })?;
    check_format(
        format != 7 || flags & flags::VERSION_7 != 0,
        bytes,
        "version 3 to 6 for a policy without version 7 features",
    )?;
    Ok(flags)
}

fn check_section_count(bytes: &[u8], format: u8) -> Result<(), ImageError> {
    let sections = u32_at(bytes, header::SECTIONS) as usize;
    let expected = match format {
        12.. if matches!(sections as u32, RESERVED_PORTS | ADDRESS_FILTER) => return Ok(()),
        10.. if matches!(sections as u32, NODE_LIMITS | RESOLVERS) => return Ok(()),
        10.. => (
            FILES as usize,
            "18, 19 or 21 sections in versions 10 to 12, or 23 or 27 in version 12",
        ),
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
    )
}
