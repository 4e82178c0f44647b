// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows that a set of signers has one spelling, that no bytes make its reader panic, and that signatures are told apart.

use dsi_engine::signers::{
    brings_certificates, signatures, SignerSet, HEADER_LEN, MAGIC, MAX_SIGNATURES, MAX_SIGNERS,
};
use proptest::prelude::*;

/// A set as `docs/internals/signer-sets.md` lays it out.
fn set(needed: u8, signers: &[(&str, &[u8])]) -> Vec<u8> {
    let mut set = MAGIC.to_vec();
    set.extend(3u64.to_le_bytes());
    set.extend([7; 16]);
    set.extend([9; 32]);
    set.extend([needed, signers.len() as u8, 0, 0, 0, 0, 0, 0]);
    for (name, certificate) in signers {
        set.extend((name.len() as u16).to_le_bytes());
        set.extend((certificate.len() as u16).to_le_bytes());
        set.extend(name.as_bytes());
        set.extend(*certificate);
    }
    set
}

const TWO: [(&str, &[u8]); 2] = [("anna", b"her certificate"), ("bert-2", b"his")];

#[test]
fn a_set_is_read_as_it_was_written() {
    let bytes = set(2, &TWO);
    let read = SignerSet::parse(&bytes).unwrap();
    assert_eq!((read.version(), read.needed()), (3, 2));
    assert_eq!((read.cluster(), read.keeps()), ([7; 16], Some([9; 32])));
    let signers: Vec<_> = read.signers().map(|s| (s.name, s.certificate)).collect();
    assert_eq!(signers, TWO);
}

#[test]
fn faulty_sets_are_refused_where_they_are_wrong() {
    let good = set(2, &TWO);
    for len in 0..good.len() {
        assert!(SignerSet::parse(&good[..len]).is_err(), "{len} bytes");
    }
    let same_name = [TWO[0], ("anna", b"other")];
    let same_key = [TWO[0], ("carl", TWO[0].1)];
    let many = [("a", &b"x"[..]); MAX_SIGNERS + 1];
    for (bytes, offset) in [
        (set(0, &TWO), 64),
        (set(3, &TWO), 64),
        (set(1, &[]), 65),
        (set(1, &many), 65),
        (set(1, &same_name), HEADER_LEN + 4 + 4 + 15),
        (set(1, &same_key), HEADER_LEN + 4 + 4 + 15),
        (set(1, &[("an na", b"x")]), HEADER_LEN + 4),
        (set(1, &[("", b"x")]), HEADER_LEN),
        (set(1, &[("anna", b"")]), HEADER_LEN + 2),
        ([good.clone(), vec![0]].concat(), good.len()),
    ] {
        assert_eq!(SignerSet::parse(&bytes).unwrap_err().offset, offset);
    }
}

#[test]
fn signatures_are_told_apart_and_rubbish_is_handed_on() {
    let long = [&[0x30, 0x82, 1, 0][..], &[5; 256]].concat();
    let middle = [&[0x30, 0x81, 130][..], &[6; 130]].concat();
    let short = vec![0x30, 2, 1, 2];
    let all = [&long[..], &middle, &short, b"rubbish"].concat();
    let found: Vec<_> = signatures(&all).collect();
    assert_eq!(found, [&long[..], &middle, &short, b"rubbish"]);
    assert_eq!(signatures(&[0x30, 0x82, 0xFF, 0xFF, 1]).count(), 1);
    assert_eq!(signatures(&[0x30, 0].repeat(100)).count(), MAX_SIGNATURES);
    assert_eq!(signatures(b"").count(), 0);
}

/// A DER element.
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let len = content.len() as u16;
    let mut element = match len {
        0..=0x7F => vec![tag, len as u8],
        0x80..=0xFF => vec![tag, 0x81, len as u8],
        _ => vec![tag, 0x82, (len >> 8) as u8, len as u8],
    };
    element.extend(content);
    element
}

/// A message of signed data, with these elements before its signers.
fn message(brought: &[u8]) -> Vec<u8> {
    let signers = der(0x31, &der(0x30, &[5; 200]));
    let signed = [
        &der(2, &[1])[..],
        &der(0x31, &der(0x30, &[6, 1, 1])),
        &der(0x30, &der(6, &[1, 2, 3])),
        brought,
        &signers,
    ]
    .concat();
    let content = der(0xA0, &der(0x30, &signed));
    der(0x30, &[der(6, &[1, 2, 3]), content].concat())
}

#[test]
fn a_message_with_certificates_is_known() {
    let bare = message(&[]);
    assert_eq!(brings_certificates(&bare), Some(false));
    for tag in [0xA0, 0xA1] {
        let brought = der(tag, &der(0x30, &[7; 300]));
        assert_eq!(brings_certificates(&message(&brought)), Some(true));
    }
    // Nor is anything else let through that a more tolerant reader may take for them.
    assert_eq!(brings_certificates(&message(&der(0xA2, &[]))), None);
    assert_eq!(brings_certificates(&message(&[0xA0, 0x80, 0, 0])), None);
    for len in 0..20 {
        assert_eq!(brings_certificates(&bare[..len]), None, "{len} bytes");
    }
}

proptest! {
    #[test]
    fn no_bytes_make_the_reader_panic(
        junk in proptest::collection::vec(any::<u8>(), 0..200),
        at in 0usize..200,
    ) {
        let _ = SignerSet::parse(&junk);
        let mut spliced = set(2, &TWO);
        spliced.truncate(at);
        spliced.extend(&junk);
        if let Ok(set) = SignerSet::parse(&spliced) {
            prop_assert!(set.needed() <= set.signers().count());
        }
        let _ = brings_certificates(&junk);
        prop_assert!(signatures(&junk).map(<[u8]>::len).sum::<usize>() <= junk.len());
    }
}
