// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The system calls that checks treat specially.

use dsi_engine::system_call::Architecture::{Arm64, X86_64};
use dsi_engine::system_call::SystemCall::{
    self, Execute, Inspect, ListAttributes, Other, SendMessage, SetSocketOption,
};

/// Each call's name and kind, and its numbers in the kernel's tables for x86_64 and arm64.
const CALLS: [(&str, SystemCall, u32, Option<u32>); 17] = [
    ("execve", Execute, 59, Some(221)),
    ("execveat", Execute, 322, Some(281)),
    ("access", Inspect, 21, None),
    ("faccessat", Inspect, 269, Some(48)),
    ("faccessat2", Inspect, 439, Some(439)),
    ("lstat", Inspect, 6, None),
    ("newfstatat", Inspect, 262, Some(79)),
    ("readlink", Inspect, 89, None),
    ("readlinkat", Inspect, 267, Some(78)),
    ("stat", Inspect, 4, None),
    ("statfs", Inspect, 137, Some(43)),
    ("statx", Inspect, 332, Some(291)),
    ("flistxattr", ListAttributes, 196, Some(13)),
    ("listxattr", ListAttributes, 194, Some(11)),
    ("llistxattr", ListAttributes, 195, Some(12)),
    ("sendmsg", SendMessage, 46, Some(211)),
    ("setsockopt", SetSocketOption, 54, Some(208)),
];

#[test]
fn only_the_listed_calls_are_special() {
    for number in 0..1024 {
        let on_x86 = CALLS.iter().find(|it| it.2 == number);
        let on_arm = CALLS.iter().find(|it| it.3 == Some(number));
        for (architecture, listed) in [(X86_64, on_x86), (Arm64, on_arm)] {
            let (name, expected) = listed.map_or(("other", Other), |it| (it.0, it.1));
            let call = SystemCall::of(architecture, number);
            assert_eq!(call, expected, "{name}: {number} on {architecture:?}");
            assert_eq!(
                call.only_looks_or_executes(),
                [Execute, Inspect].contains(&expected)
            );
        }
    }
}

#[test]
fn only_forced_buffer_sizes_are_quiet_socket_options() {
    let probes =
        |level, option| SetSocketOption.probes_capability(|| [3, level, option, 0, 4, 0], |_| true);
    assert!(probes(1, 32) && probes(1, 33));
    // SO_MARK, and an option of TCP with the same number.
    assert!(!probes(1, 36) && !probes(6, 32));
}

#[test]
fn only_messages_on_unix_sockets_are_quiet() {
    let probes = |fd| SendMessage.probes_capability(|| [fd, 0, 0, 0, 0, 0], |fd| fd == 7);
    assert!(probes(7) && !probes(8));
}

#[test]
fn other_calls_are_classified_without_reading_their_arguments() {
    for (call, expected) in [
        (ListAttributes, true),
        (Execute, false),
        (Inspect, false),
        (Other, false),
    ] {
        assert_eq!(
            call.probes_capability(|| unreachable!(), |_| unreachable!()),
            expected
        );
    }
}
