//! The fast ways to read and write a label agree with the general ones.

use dsi_engine::label::OPTION_TYPE;
use dsi_engine::packet::{header_words, option_words, TCP, UDP};
use dsi_engine::seal::Seal;
use dsi_engine::{Label, Peer, ScId, SnId};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, Index};
use proptest::test_runner::RngSeed;

/// Whether it is IPv4, the option's number, and the transport protocol.
type Form = (bool, u8, u8);

fn form() -> impl Strategy<Value = Form> {
    (
        any::<bool>(),
        select(vec![OPTION_TYPE, 30, 222]),
        select(vec![TCP, UDP]),
    )
}

/// Some have a SnID or ScID that no sender has.
fn seal() -> impl Strategy<Value = Seal> {
    let short = || prop_oneof![1 => Just(0), 1 => Just(1), 3 => any::<u16>()];
    let scid = prop_oneof![1 => Just(0), 1 => Just(u32::MAX), 6 => any::<u32>()];
    (any::<(bool, u8, u64)>(), short(), scid, short()).prop_map(
        |((stream, epoch, mac), snid, scid, port)| {
            let (snid, scid) = (SnId::from_u16(snid), ScId(scid));
            Seal {
                label: Label {
                    stream,
                    epoch,
                    snid,
                    scid,
                    mac,
                },
                port,
            }
        },
    )
}

/// IP headers with only this label.
fn headers(seal: &Seal, (ipv4, number, protocol): Form) -> Vec<u8> {
    match ipv4 {
        true => [&[0x4A; 20][..], &seal.option(number)].concat(),
        false => [&[60; 40][..], &seal.header(protocol)].concat(),
    }
}

/// What the general functions find, if the headers have room for exactly one label.
fn found(ip: &[u8], (ipv4, number, protocol): Form) -> Option<Seal> {
    match (ipv4, ip.len()) {
        (true, 40) if ip[0] == 0x4A && ip[20] == number => Seal::find(&ip[20..], number).ok()?,
        (false, 64) => Seal::find6(ip[6], &ip[40..], protocol).ok()?,
        _ => None,
    }
}

fn alone(ip: &[u8], (ipv4, number, protocol): Form) -> Option<Seal> {
    Seal::alone(ipv4, ip, number, protocol)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(56), failure_persistence: None, cases: 500, ..ProptestConfig::default() })]

    #[test]
    fn words_are_the_bytes_of_the_option_or_header(seal in seal(), (ipv4, number, protocol) in form()) {
        let bytes = if ipv4 { option_words(&seal.option(number)) } else { header_words(&seal.header(protocol)) };
        prop_assert_eq!(seal.words(ipv4, number, protocol), bytes);
        prop_assert_eq!(seal.label.sender(), Peer { scid: seal.label.scid, snid: seal.label.snid });
    }

    #[test]
    fn a_label_is_read_back_and_each_flipped_bit_is_read_alike(seal in seal(), form in form()) {
        let mut ip = headers(&seal, form);
        let is_valid = !seal.label.snid.is_none() && seal.label.scid != ScId::OUTSIDE;
        prop_assert_eq!([alone(&ip, form), found(&ip, form)], [is_valid.then_some(seal); 2]);
        for bit in 0..8 * ip.len() {
            ip[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(alone(&ip, form), found(&ip, form), "bit {}", bit);
            ip[bit / 8] ^= 1 << (bit % 8);
        }
    }

    #[test]
    fn any_bytes_are_read_alike(
        seal in seal(),
        form in form(),
        changes in vec(any::<(Index, u8)>(), 0..6),
        bytes in vec(any::<u8>(), 64..80),
    ) {
        let mut ip = headers(&seal, form);
        for (at, byte) in changes {
            *at.get_mut(&mut ip) = byte;
        }
        ip.extend(&bytes[..8]);
        for ip in [ip, bytes] {
            for len in 0..=ip.len() {
                prop_assert_eq!(alone(&ip[..len], form), found(&ip[..len], form));
            }
        }
    }
}
