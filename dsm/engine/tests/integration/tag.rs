// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The label that stands for a tag.

use dsi_engine::packet::TCP;
use dsi_engine::seal::Seal;
use dsi_engine::tag::{show, Secret, Tag, Traits};
use dsi_engine::{ScId, SnId, Start};

const SECRET: Secret = Secret::new(0x1234_5678_9ABC_DEF0);

/// Reads the label back from a packet with this first byte and next header.
fn shown<const IPV4: bool>(tag: Tag, first: u8, next: u8) -> Option<Seal> {
    let (mut headers, mut room) = ([9; 44], vec![0; if IPV4 { 44 } else { 68 }]);
    (headers[0], headers[6]) = (first, next);
    let seal = Tag::from_word(tag.word()).seal(SnId::from_u16(7), SECRET);
    show::<IPV4>(&headers, seal.words(IPV4, 158, TCP), &mut room)?;
    assert_eq!(room.split_off(room.len() - 4), [9; 4]);
    Some(Seal::alone(IPV4, &room, 158, TCP).unwrap())
}

#[test]
fn it_names_the_sender_and_fits_only_its_secret_and_its_connection() {
    let start = |sender, receiver| Some(Start { sender, receiver });
    let starts = [None, start(1, None), start(1, Some(2)), start(2, Some(1))];
    for (scid, own) in [2, 10, 0xFFFF, 999_999_999]
        .map(ScId)
        .into_iter()
        .zip(starts)
    {
        let tag = Tag::new(scid, own);
        for seal in [shown::<true>(tag, 0x45, 0), shown::<false>(tag, 0x60, TCP)] {
            let label = seal.unwrap().label;
            assert_eq!((label.scid, label.snid.get()), (scid, 7));
            assert!(SECRET.marks(&label) && !Secret::new(1).marks(&label));
            assert_eq!(
                starts.map(|it| SECRET.verifies(&label, it)),
                starts.map(|it| it == own)
            );
        }
    }
}

#[test]
fn a_header_with_options_gets_none() {
    let tag = Tag::new(ScId(10), None);
    assert_eq!(shown::<true>(tag, 0x46, 0), None);
    assert_eq!(shown::<false>(tag, 0x60, 60), None);
}

#[test]
fn only_a_packet_that_stays_whole_and_in_its_namespace_may_do_without_a_mac() {
    assert!(Traits(0).may_tag());
    for bit in [
        Traits::USER_NAMESPACE,
        Traits::TUNNEL,
        Traits::IPSEC,
        Traits::OVERSIZED,
        Traits::ROUTE_MTU,
        Traits::NAT,
        Traits::IPVS,
    ] {
        assert!(!Traits(bit).may_tag(), "{bit:#x}");
    }
}
