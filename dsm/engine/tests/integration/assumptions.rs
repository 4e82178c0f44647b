// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The module changes the state of other parts of the kernel only if it is as expected.

use dsi_engine::assumptions::{
    check_sctp_overhead, check_sctp_timer, check_unix_credentials, Mismatch, SctpFamily,
};

const INET: SctpFamily<'_> = SctpFamily {
    symbol: b"sctp_af_inet+0x0/0xc0 [sctp]\0\0",
    family: 2,
    address_len: 16,
    header_len: 20,
    is_constant: false,
};
/// As in a kernel that has SCTP built in.
const INET6: SctpFamily<'_> = SctpFamily {
    symbol: b"sctp_af_inet6+0x0/0xc0\0\0",
    family: 10,
    address_len: 28,
    header_len: 40,
    is_constant: false,
};

#[test]
fn the_header_length_is_raised_once_and_restored_whichever_module_raised_it() {
    for (family, ipv6, plain, raised) in [(INET, false, 20, 40), (INET6, true, 40, 64)] {
        for header_len in [plain, raised].map(u32::from) {
            let found = SctpFamily {
                header_len,
                ..family
            };
            assert_eq!(found.new_header_len(ipv6, true), Ok(raised));
            assert_eq!(found.new_header_len(ipv6, false), Ok(plain));
        }
    }
}

#[test]
fn an_unexpected_address_family_is_never_written() {
    let named = |symbol| SctpFamily { symbol, ..INET };
    for (found, expected) in [
        (INET6, Mismatch::SctpFamily),
        (named(INET6.symbol), Mismatch::SctpFamily),
        (
            named(b"sctp_af_inet+0x40/0xc0 [sctp]"),
            Mismatch::SctpFamily,
        ),
        (named(b"0xffff888003a41000"), Mismatch::SctpFamily),
        (SctpFamily { family: 10, ..INET }, Mismatch::SctpFamily),
        (
            SctpFamily {
                address_len: 28,
                ..INET
            },
            Mismatch::SctpFamily,
        ),
        (
            SctpFamily {
                is_constant: true,
                ..INET
            },
            Mismatch::SctpConstant,
        ),
        (
            SctpFamily {
                header_len: 0,
                ..INET
            },
            Mismatch::SctpHeaderLen,
        ),
        (
            SctpFamily {
                header_len: 60,
                ..INET
            },
            Mismatch::SctpHeaderLen,
        ),
    ] {
        for with_label in [true, false] {
            assert_eq!(
                found.new_header_len(false, with_label),
                Err(expected),
                "{found:?}"
            );
        }
    }
}

#[test]
fn sctp_must_count_the_raised_length() {
    // Plain, inside UDP, and by a kernel that ignores the field.
    let results = [52, 60, 32, 40].map(|overhead| check_sctp_overhead(overhead, 40).err());
    let ignored = Some(Mismatch::SctpOverhead);
    assert_eq!(results, [None, None, ignored, ignored]);
}

#[test]
fn only_the_shutdown_guard_timer_aborts_an_association() {
    assert_eq!(
        check_sctp_timer(b"sctp_generate_t5_shutdown_guard_event+0x0/0x20 [sctp]"),
        Ok(())
    );
    for other in ["sctp_generate_t2_shutdown_event+0x0/0x20 [sctp]", "0x0", ""] {
        assert_eq!(
            check_sctp_timer(other.as_bytes()),
            Err(Mismatch::SctpTimer),
            "{other}"
        );
    }
}

#[test]
fn credentials_of_a_datagram_are_recognised_only_in_their_known_place() {
    const PID: u64 = 0xFFFF_8880_03A4_1000;
    const INVALID: u32 = u32::MAX;
    assert_eq!(check_unix_credentials(0, INVALID, INVALID), Ok(()));
    assert_eq!(check_unix_credentials(PID, 0, 0), Ok(()));
    for (layout, (pid, user, group)) in [
        ("a new first field, without credentials", (0, 0, 0)),
        ("the same, with credentials", (0, 0x03A4_1000, 0xFFFF_8880)),
        ("the IDs first, without credentials", (u64::MAX, 0, 0)),
        ("a number instead of the pointer", (4711, 0, 0)),
        ("a field between the IDs", (0, INVALID, 0)),
    ] {
        assert_eq!(
            check_unix_credentials(pid, user, group),
            Err(Mismatch::UnixCredentials),
            "{layout}"
        );
    }
}
