// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Which interface of the kernel a call uses.

use dsi_engine::interface::{is_checked_module, Standing};
use dsi_engine::Interface;
use std::collections::BTreeSet;

#[test]
fn every_interface_has_its_own_name_and_bit() {
    let places = BTreeSet::from_iter(Interface::ALL.iter().map(|it| (it.page(), it.bit())));
    assert_eq!(places.len(), Interface::ALL.len());
    for it in Interface::ALL {
        assert_eq!(Interface::from_name(it.name()), Some(*it));
        assert!((1..=Interface::PAGES).contains(&it.page()));
    }
}

#[test]
fn unknown_families_and_netlink_protocols_are_closed() {
    let is_closed = |family, protocol| {
        let standing = Interface::of_socket(family, 3, protocol).map(Interface::standing);
        !matches!(
            standing,
            None | Some(Standing::Ordinary | Standing::IpProtocol)
        )
    };
    let open_families = (-1..300).filter(|it| !is_closed(*it, 0));
    assert_eq!(Vec::from_iter(open_families), [1, 2, 10, 16]);
    let open_protocols = (-1..300).filter(|it| !is_closed(16, *it));
    assert_eq!(Vec::from_iter(open_protocols), [0, 7, 9, 15]);
    // SMC is also a protocol of AF_INET.
    assert_eq!(Interface::of_socket(2, 1, 256), Some(Interface::Smc));
}

#[test]
fn only_modules_of_a_checked_interface_load_without_a_grant() {
    for alias in [
        "net-pf-38",
        "net-pf-2-proto-132",
        "algif-hash",
        "crypto-sha3-256",
    ] {
        assert!(is_checked_module(alias.as_bytes()), "{alias}");
    }
    for alias in [
        "bridge",
        "tty-ldisc-21",
        "net-pf-16-proto-4-type-2-132",
        "net-pf-16-proto-16-family-l2tp",
        "",
    ] {
        assert!(!is_checked_module(alias.as_bytes()), "{alias}");
    }
}

#[test]
fn a_probe_is_known_by_the_whole_name_of_its_program() {
    let is_probe = |path: &str| Interface::IoUring.is_probed_by(path.as_bytes());
    assert!(is_probe("/usr/bin/node") && is_probe("/usr/sbin/mariadbd (deleted)"));
    assert!(!is_probe("/opt/node/server") && !is_probe("/usr/bin/inode") && !is_probe(""));
    assert!(Interface::TcpUlp.is_probed_by(b""));
    assert!(!Interface::Alg.is_probed_by(b"/usr/bin/node"));
}
