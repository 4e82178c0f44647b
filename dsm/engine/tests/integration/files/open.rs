// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Which checks an `open` needs after the fast path.

use dsi_engine::files::{InodeMode, Open, OpenChecks, OpenDetails};
use dsi_engine::machine::{MQUEUE, NFS, OVERLAY, PROC, SYSFS, TMPFS};

const READ: Open = Open {
    mode: InodeMode(0o10_0644),
    writes: false,
    has_disk: true,
};
const WRITE: Open = Open {
    writes: true,
    ..READ
};
const EXT4: OpenDetails = OpenDetails {
    magic: 0xEF53,
    has_no_storage: false,
    is_swap: false,
    is_by_handle: false,
    has_lent_cred: false,
};

fn with_mode(mode: u32, open: Open) -> Open {
    Open {
        mode: InodeMode(mode),
        ..open
    }
}

fn diskless(open: Open) -> Open {
    Open {
        has_disk: false,
        ..open
    }
}

#[test]
fn an_ordinary_open_needs_no_check_if_the_position_allows_it() {
    for open in [READ, WRITE, diskless(READ), with_mode(0o10_4755, READ)] {
        assert_eq!(open.outside_zones(false), OpenChecks::NONE);
        assert_eq!(open.in_zone(EXT4, || true), OpenChecks::NONE);
        assert_eq!(open.in_zone(EXT4, || false), OpenChecks::RULES);
    }
}

#[test]
fn the_position_never_decides_a_special_open() {
    for (open, details) in [
        (
            READ,
            OpenDetails {
                is_swap: true,
                ..EXT4
            },
        ),
        (
            READ,
            OpenDetails {
                is_by_handle: true,
                ..EXT4
            },
        ),
        (
            READ,
            OpenDetails {
                has_lent_cred: true,
                ..EXT4
            },
        ),
        (
            READ,
            OpenDetails {
                magic: PROC,
                ..EXT4
            },
        ),
        (
            READ,
            OpenDetails {
                magic: MQUEUE,
                ..EXT4
            },
        ),
        (with_mode(0o10_4644, WRITE), EXT4),
        (with_mode(0o10_2644, WRITE), EXT4),
    ] {
        assert_eq!(open.in_zone(details, || unreachable!()), OpenChecks::RULES);
    }
}

#[test]
fn devices_and_writes_without_a_disk_need_system_permissions() {
    for open in [
        with_mode(0o02_0666, READ),
        with_mode(0o06_0660, READ),
        diskless(WRITE),
    ] {
        assert_eq!(open.outside_zones(false), OpenChecks::SYSTEM);
        assert_eq!(open.in_zone(EXT4, || true), OpenChecks::SYSTEM);
    }
}

#[test]
fn writing_in_a_file_system_of_the_kernel_needs_the_full_check() {
    for (magic, has_no_storage, expected) in [
        (SYSFS, true, OpenChecks::RULES),
        (TMPFS, true, OpenChecks::SYSTEM),
        (OVERLAY, true, OpenChecks::SYSTEM),
        (NFS, false, OpenChecks::SYSTEM),
    ] {
        let details = OpenDetails {
            magic,
            has_no_storage,
            ..EXT4
        };
        assert_eq!(diskless(WRITE).in_zone(details, || true), expected);
        assert_eq!(diskless(READ).in_zone(details, || true), OpenChecks::NONE);
    }
}

#[test]
fn pid_1_is_checked_for_pid_files_and_system_permissions_but_not_by_file_rules() {
    let checks = READ.outside_zones(true);
    assert!(checks.has(OpenChecks::PID_FILE) && checks.has(OpenChecks::SYSTEM));
    assert!(!checks.has(OpenChecks::RULES) && !OpenChecks::RULES.has(OpenChecks::PID_FILE));
}
