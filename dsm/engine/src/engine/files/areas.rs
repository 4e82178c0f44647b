// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The paths that have a meaning in every policy. They are not in the image, so they also apply to images of earlier
//! releases.

use super::path::is_within;

/// What a built-in path holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Area {
    /// DSI's own keys and configuration, which are closed to every zone.
    Dsi,
    /// A secret of the machine, which is closed to confined zones.
    Secret,
    /// A container engine's storage. A confined zone reaches only what was mounted into its containers.
    Engine,
    /// A directory whose contents belong to the zone that created them.
    Shared,
}

/// The built-in paths, sorted. A rule opens one only if it names that path or one below it.
pub const AREAS: &[(&str, Area)] = &[
    ("/dev/mqueue", Area::Shared),
    ("/dev/shm", Area::Shared),
    ("/etc/NetworkManager/system-connections", Area::Secret),
    ("/etc/credstore", Area::Secret),
    ("/etc/credstore.encrypted", Area::Secret),
    ("/etc/dsi", Area::Dsi),
    ("/etc/gshadow", Area::Secret),
    ("/etc/gshadow-", Area::Secret),
    ("/etc/krb5.keytab", Area::Secret),
    ("/etc/pki/consumer", Area::Secret),
    ("/etc/pki/entitlement", Area::Secret),
    ("/etc/security/opasswd", Area::Secret),
    ("/etc/shadow", Area::Secret),
    ("/etc/shadow-", Area::Secret),
    ("/etc/ssh/ssh_host_ecdsa_key", Area::Secret),
    ("/etc/ssh/ssh_host_ed25519_key", Area::Secret),
    ("/etc/ssh/ssh_host_rsa_key", Area::Secret),
    ("/etc/sssd", Area::Secret),
    ("/run/cloud-init", Area::Secret),
    ("/run/containerd", Area::Engine),
    ("/run/containers/storage", Area::Engine),
    ("/run/credentials", Area::Secret),
    ("/run/credstore", Area::Secret),
    ("/run/credstore.encrypted", Area::Secret),
    ("/run/docker", Area::Engine),
    ("/run/dsi", Area::Dsi),
    ("/run/k0s", Area::Engine),
    ("/run/k3s/containerd", Area::Engine),
    ("/run/systemd/transient", Area::Secret),
    ("/sys/firmware/dmi", Area::Secret),
    ("/sys/firmware/qemu_fw_cfg", Area::Secret),
    ("/sys/fs/pstore", Area::Secret),
    ("/tmp", Area::Shared),
    ("/var/crash", Area::Secret),
    ("/var/lib/apport", Area::Secret),
    ("/var/lib/cloud", Area::Secret),
    ("/var/lib/containerd", Area::Engine),
    ("/var/lib/containers/storage", Area::Engine),
    ("/var/lib/dkms/mok.key", Area::Secret),
    ("/var/lib/docker", Area::Engine),
    ("/var/lib/dsi", Area::Dsi),
    ("/var/lib/k0s/containerd", Area::Engine),
    ("/var/lib/k0s/kubelet", Area::Engine),
    ("/var/lib/kubelet", Area::Engine),
    ("/var/lib/rancher/k3s/agent/containerd", Area::Engine),
    ("/var/lib/rancher/rke2/agent/containerd", Area::Engine),
    ("/var/lib/shim-signed/mok", Area::Secret),
    ("/var/lib/sss/db", Area::Secret),
    ("/var/lib/sss/keytabs", Area::Secret),
    ("/var/lib/sss/secrets", Area::Secret),
    ("/var/lib/systemd/coredump", Area::Secret),
    ("/var/lib/systemd/credential.secret", Area::Secret),
    ("/var/lib/systemd/pstore", Area::Secret),
    ("/var/lib/systemd/random-seed", Area::Secret),
    ("/var/lib/waagent", Area::Secret),
    ("/var/log/cloud-init-output.log", Area::Secret),
    ("/var/log/cloud-init.log", Area::Secret),
    ("/var/tmp", Area::Shared),
];

/// Directories within [`Area::Dsi`] that an administrator may have replaced with a symbolic link to another disk.
pub(super) const MOVABLE: &[&str] = &["/etc/dsi/admin", "/var/lib/dsi/node", "/var/lib/dsi/server"];

/// The system paths. At or below them, a strict zone reads what every user may read. The rest of `/run` and `/var` is left
/// out, because services keep data there that every user may read.
pub(super) const SYSTEM: &[&str] = &[
    "/bin",
    "/etc",
    // It is often a symbolic link into the directory of the program that writes it.
    "/etc/resolv.conf",
    "/lib",
    "/lib32",
    "/lib64",
    "/libx32",
    "/opt",
    "/run/systemd/resolve",
    "/run/systemd/userdb",
    "/run/userdb",
    "/sbin",
    "/snap",
    "/sys",
    "/usr",
    "/usr/local",
    "/var/cache/fontconfig",
    "/var/lib/extrausers",
    "/var/lib/sss/mc",
    "/var/lib/sss/pubconf",
];

/// The directories that a strict zone may list, without reading what is in them.
pub(super) const LISTABLE: &[&str] = &[
    "/",
    "/dev",
    "/dev/mqueue",
    "/dev/pts",
    "/dev/shm",
    "/tmp",
    "/var/tmp",
];

/// Whether a strict zone reads the file at a canonical path without a rule, provided that every user may.
pub fn is_system(path: &[u8]) -> bool {
    SYSTEM.iter().any(|it| is_within(path, it.as_bytes()))
        || LISTABLE.iter().any(|it| it.as_bytes() == path)
}
