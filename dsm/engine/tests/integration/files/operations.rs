// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What ioctls, attribute changes and renames do to a file.

use dsi_engine::files::Change::{self, Attributes, Command, Content, Owner, SetId, Snapshot};
use dsi_engine::files::{may_redirect, InodeMode, NewAttributes};

const FILE: InodeMode = InodeMode(0o10_0644);
const DIRECTORY: InodeMode = InodeMode(0o04_0755);
const LINK: InodeMode = InodeMode(0o12_0777);
const DEVICES: [InodeMode; 2] = [InodeMode(0o02_0666), InodeMode(0o06_0660)];
const PIPE_AND_SOCKET: [InodeMode; 2] = [InodeMode(0o01_0600), InodeMode(0o14_0777)];

const NONE: u32 = 0;
const WRITE: u32 = 1;
const READ: u32 = 2;
const BOTH: u32 = 3;

/// The kernel's `_IOC`.
const fn ioc(direction: u32, kind: u8, number: u32, size: u32) -> u32 {
    direction << 30 | size << 16 | (kind as u32) << 8 | number
}

#[test]
fn ioctls_for_any_descriptor_change_nothing() {
    // FIOASYNC, FIOCLEX, FIONBIO, FIONCLEX, FIONREAD, TCGETS, TIOCGPGRP and TIOCGWINSZ; then TCGETS2.
    let plain =
        [0x52, 0x51, 0x21, 0x50, 0x1B, 0x01, 0x0F, 0x13].map(|number| ioc(NONE, b'T', number, 0));
    for command in plain.into_iter().chain([ioc(READ, b'T', 0x2A, 44)]) {
        for file in [FILE, DIRECTORY].into_iter().chain(DEVICES) {
            assert_eq!(Change::of_ioctl(file, command), None, "{command:#x}");
        }
    }
}

#[test]
fn other_ioctls_change_a_file_unless_they_only_read_and_always_command_a_device() {
    const BTRFS: u8 = 0x94;
    for (name, command, expected) in [
        ("BTRFS_IOC_DEV_INFO", ioc(BOTH, BTRFS, 30, 4096), None),
        ("BTRFS_IOC_INO_LOOKUP", ioc(BOTH, BTRFS, 18, 4096), None),
        (
            "BTRFS_IOC_INO_LOOKUP_USER",
            ioc(BOTH, BTRFS, 62, 4096),
            None,
        ),
        ("BTRFS_IOC_SPACE_INFO", ioc(BOTH, BTRFS, 20, 16), None),
        ("FIBMAP", 1, None),
        ("FIGETBSZ", 2, None),
        ("FIOQSIZE", ioc(NONE, b'T', 0x60, 0), None),
        ("FIEMAP", ioc(BOTH, b'f', 11, 32), None),
        ("GETFLAGS", ioc(READ, b'f', 1, 8), None),
        ("GET_ENCRYPTION_KEY_STATUS", ioc(BOTH, b'f', 26, 128), None),
        ("GET_ENCRYPTION_POLICY", ioc(WRITE, b'f', 21, 12), None),
        ("GET_ENCRYPTION_POLICY_EX", ioc(BOTH, b'f', 22, 9), None),
        ("MEASURE_VERITY", ioc(BOTH, b'f', 134, 4), None),
        ("READ_VERITY_METADATA", ioc(BOTH, b'f', 135, 40), None),
        ("SNAP_CREATE", ioc(WRITE, BTRFS, 1, 4096), Some(Snapshot)),
        (
            "SNAP_CREATE_V2",
            ioc(WRITE, BTRFS, 23, 4096),
            Some(Snapshot),
        ),
        ("SNAP_DESTROY", ioc(WRITE, BTRFS, 15, 4096), Some(Snapshot)),
        (
            "SNAP_DESTROY_V2",
            ioc(WRITE, BTRFS, 63, 4096),
            Some(Snapshot),
        ),
        (
            "SET_ENCRYPTION_POLICY",
            ioc(READ, b'f', 19, 12),
            Some(Attributes),
        ),
        ("SETFLAGS", ioc(WRITE, b'f', 2, 8), Some(Attributes)),
        ("TIOCSTI", ioc(NONE, b'T', 0x12, 0), Some(Attributes)),
        ("unknown", ioc(BOTH, b'z', 1, 8), Some(Attributes)),
    ] {
        let on = |files: [InodeMode; 2]| files.map(|file| Change::of_ioctl(file, command));
        assert_eq!(on([FILE, DIRECTORY]), [expected; 2], "{name}");
        assert_eq!(on(DEVICES), [Some(Command); 2], "{name}");
        assert_eq!(on(PIPE_AND_SOCKET), [None; 2], "{name}");
    }
}

const TOUCH: NewAttributes = NewAttributes {
    old_mode: FILE,
    old_user: 33,
    mode: None,
    user: None,
    sets_group: false,
    sets_size: false,
    is_forced: false,
    is_by_writer: false,
};

fn chmod(old_mode: InodeMode, mode: u32) -> NewAttributes {
    NewAttributes {
        old_mode,
        mode: Some(InodeMode(mode)),
        ..TOUCH
    }
}

#[test]
fn an_attribute_change_counts_as_its_strongest_part() {
    let chown = |user, rest| NewAttributes {
        user: Some(user),
        ..rest
    };
    for (request, expected) in [
        (TOUCH, Content),
        (
            NewAttributes {
                sets_size: true,
                ..TOUCH
            },
            Content,
        ),
        (
            NewAttributes {
                sets_group: true,
                ..TOUCH
            },
            Attributes,
        ),
        (chown(33, TOUCH), Attributes),
        (chown(0, TOUCH), Owner),
        (chown(0, chmod(FILE, 0o4755)), SetId),
        (chmod(FILE, 0o755), Attributes),
        (chmod(FILE, 0o2755), SetId),
        (chmod(FILE, 0o2644), Attributes),
        (chmod(DIRECTORY, 0o2755), Attributes),
    ] {
        assert_eq!(request.change(), Some(expected), "{request:?}");
        assert_eq!(request.changes_access(), expected != Content, "{request:?}");
    }
}

#[test]
fn writers_and_the_removal_of_set_id_bits_need_no_check_but_a_truncation_does() {
    let forced = NewAttributes {
        is_forced: true,
        ..chmod(FILE, 0o755)
    };
    let truncation = NewAttributes {
        sets_size: true,
        ..forced
    };
    let by_writer = NewAttributes {
        is_by_writer: true,
        ..truncation
    };
    assert_eq!(
        [forced, truncation, by_writer].map(|it| it.change()),
        [None, Some(Attributes), None]
    );
}

#[test]
fn an_acl_can_complete_only_a_set_group_id_program() {
    let changes = [0o10_2644, 0o10_4644, 0o04_2755].map(|mode| Change::of_acl(InodeMode(mode)));
    assert_eq!(changes, [SetId, Attributes, Attributes]);
}

#[test]
fn a_regular_file_redirects_only_by_replacing_a_link_or_the_accounts() {
    assert!(may_redirect(FILE, false, b"passwd"));
    assert!(may_redirect(FILE, true, b"data"));
    assert!(may_redirect(DIRECTORY, false, b"data") && may_redirect(LINK, false, b"data"));
    for name in ["data", "passwd-", "opasswd", ""] {
        assert!(!may_redirect(FILE, false, name.as_bytes()), "{name}");
    }
}
