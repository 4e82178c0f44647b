// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What must hold for any bytes, one function a boundary that bytes of others cross. The fuzz targets call them, and
//! `tests/fuzz.rs` does with the committed corpus, so that every `cargo test` replays what fuzzing has found.

use dsi_engine::container::{Container, Placement, Pod};
use dsi_engine::image::Image;
use dsi_engine::label::{locate, OPTION_LEN, OPTION_TYPE};
use dsi_engine::outside::Address;
use dsi_engine::packet::rewrite::{self, Room};
use dsi_engine::packet::{header_words, option_words, Headers, Unreadable};
use dsi_engine::seal::Seal;
use dsi_engine::{header6, Label};
use dsi_engine::{
    xattr, Instance, Moment, NetworkPermission, Peer, Phase, Policy, ProcessPermission, Remote,
    ScId, SnId, SocketPermission, SystemPermission,
};
use std::net::IpAddr;

/// The options area of a packet from a stranger: an answer, never a panic, and a label that is read is the one that
/// stands there.
pub fn label(area: &[u8]) {
    if let Ok(Some(seal)) = Seal::find(area, OPTION_TYPE) {
        let at = locate(area)
            .expect("found, so well-formed")
            .expect("found, so there");
        assert_eq!(area[at..at + OPTION_LEN], seal.option(OPTION_TYPE));
    }
}

/// The extension headers of an IPv6 packet from a stranger, behind what the fixed header says of the first one and whose
/// the transport header is: as for [`label`], and what is read stands right before the transport header.
pub fn header6(bytes: &[u8]) {
    let [first, protocol, area @ ..] = bytes else {
        return;
    };
    if let Ok(Some(seal)) = Seal::find6(*first, area, *protocol) {
        let header = seal.header(*protocol);
        assert_eq!(area[area.len() - header6::HEADER_LEN..], header);
    }
}

/// A packet, of IPv4 unless it says 6. Rewriting it never panics, whatever it is. If its headers can be read, a label that
/// is inserted is found again, and changes nothing that the policy sees.
pub fn packet(bytes: &[u8]) {
    let ipv4 = bytes.first().is_none_or(|first| first >> 4 != 6);
    let spare = rewrite::label_len(ipv4);
    let insert = |buffer: &mut [u8], room, ip_len, words| match ipv4 {
        true => rewrite::insert4(buffer, room, words),
        false => rewrite::insert6(buffer, room, ip_len, buffer.len(), words),
    };
    for room in [Room::Head, Room::Tail] {
        insert(&mut bytes.to_vec(), room, bytes.len() / 2, [1, 2, 3]);
    }
    rewrite::replace(ipv4, &mut bytes.to_vec(), [1, 2, 3]);
    rewrite::blank(ipv4, &mut bytes.to_vec());
    rewrite::remove(ipv4, &mut bytes.to_vec(), bytes.len());

    let parsed = Headers::parse(ipv4, bytes, bytes.len());
    match Headers::parse(ipv4, &bytes[..bytes.len() / 2], bytes.len()) {
        Err(Unreadable::Short(len)) => assert!(len > bytes.len() / 2 && len <= bytes.len()),
        half => assert_eq!(half.map(|it| it.flow()), parsed.map(|it| it.flow())),
    }
    let Ok(headers) = parsed else {
        return;
    };
    let (ip_len, is_routed) = (headers.ip_len(), headers.is_source_routed());
    if headers.is_fragment() || !rewrite::fits(ipv4, ip_len, bytes.len(), false) {
        return;
    }
    let label = Label {
        stream: false,
        epoch: 1,
        snid: SnId::from_u16(2),
        scid: ScId(3),
        mac: 4,
    };
    let words = match ipv4 {
        true => option_words(&label.encode()),
        false => header_words(&header6::encode(&label, headers.protocol())),
    };
    let (mut tail, mut head) = (
        [bytes, &vec![0; spare]].concat(),
        [&vec![0; spare], bytes].concat(),
    );
    insert(&mut tail, Room::Tail, ip_len, words);
    insert(&mut head, Room::Head, ip_len, words);
    assert_eq!(tail, head);
    assert_eq!(tail[ip_len + spare..], bytes[ip_len..]);
    let labelled = Headers::parse(ipv4, &tail, tail.len()).expect("it was readable");
    assert!(labelled.has_label(OPTION_TYPE));
    assert_eq!(
        (labelled.flow(), labelled.is_source_routed()),
        (headers.flow(), is_routed)
    );
}

/// A policy image handed to the kernel: refused, or a policy that answers every question, the same each time.
pub fn image(bytes: &[u8]) {
    let Ok(image) = Image::validate(bytes) else {
        return;
    };
    asked(&image.policy());
    let pod = Pod {
        namespace: "wiki",
        labels: &[("app", "db")],
    };
    for pod in [None, Some(pod)] {
        let container = Container {
            name: "shop-web-1",
            image: "docker.io/library/nginx:1",
            digests: &[],
            pod,
        };
        if let Placement::Zone { zone, .. } = image.place(&container) {
            assert!(image.policy().is_container_zone(zone));
        }
    }
    if let Some(time) = image.policy().next_end(0) {
        let phase = Phase::Installation;
        asked(&image.policy().at(Moment { phase, time }));
    }
}

fn asked(policy: &Policy<'_>) {
    let other = Peer {
        scid: ScId(10),
        snid: SnId::from_u16(1),
    };
    let remotes = ["192.0.2.1", "2001:db8::1"].map(|address| Remote {
        address: Address::of(address.parse::<IpAddr>().expect("an address")),
        port: 443,
        own_port: 8800,
    });
    for scid in [0, 1, 2, 10, 20, 30, u32::MAX].map(ScId) {
        for node in [0, 1, 65535].map(SnId::from_u16) {
            let peer = Peer { scid, snid: node };
            let ends = [
                (peer, other),
                (other, peer),
                (peer, Peer::OUTSIDE),
                (Peer::OUTSIDE, peer),
            ];
            for (a, b) in ends {
                for remote in &remotes {
                    let decision = policy.network_datagram(a, b, remote);
                    assert_eq!(decision, policy.network_datagram(a, b, remote));
                    let _ = policy.network_connect(a, b, remote);
                    let _ = policy.network_reply(a, b, remote);
                    let _ = policy.network_multicast(a, b, remote);
                }
            }
            let _ = policy.hosting(node, scid);
            for permission in SocketPermission::ALL {
                let _ = policy.socket(scid, node, other.scid, *permission);
            }
            for permission in ProcessPermission::ALL {
                let _ = policy.process(scid, node, other.scid, *permission);
                let _ = policy.unix(scid, node, other.scid, *permission, b"/run/db/main.sock");
            }
            for permission in SystemPermission::ALL {
                let _ = policy.system(scid, node, *permission);
            }
        }
        let _ = policy.transition(ScId(2), scid);
        let _ = policy.transition(scid, ScId(10));
        let who = Instance {
            cgroup: b"/system.slice/db@north.service",
            user: 7,
        };
        let _ = policy.transition_of(&who, ScId(2), scid);
        let _ = policy.workload(&who, &[b"server"], |_| false);
    }
    for protocol in [6, 17] {
        for port in [0, 1, 8800, u16::MAX] {
            let _ = policy.socket_label(protocol, port);
        }
    }
    for permission in NetworkPermission::ALL {
        assert_eq!(
            NetworkPermission::from_name(permission.name()),
            Some(*permission)
        );
    }
}

/// The value of a binary's attribute: refused, or the one spelling of a ScID.
pub fn xattr(value: &[u8]) {
    if let Ok(scid) = xattr::parse(value) {
        assert_eq!(value, scid.0.to_string().as_bytes());
        assert_ne!(scid, ScId::OUTSIDE);
    }
}
