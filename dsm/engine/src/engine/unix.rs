// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Names of AF_UNIX sockets, and the permissions that a rule for a name can hold.

use super::permission::ProcessPermission;

/// Bytes of the longest name of a socket: the size of `sun_path`.
pub const MAX_SOCKET_PATH: usize = 108;
/// The permissions that an entry may name.
pub const UNIX_MASK: u16 = ProcessPermission::UnixConnect.bit() | ProcessPermission::UnixSend.bit();

/// Beside the permissions that an entry grants: it also covers the socket while systemd holds it for a service that has
/// not started, and so its owner is not known. Only for rules that may grant access to the default zone's sockets anyway.
pub const ACTIVATION: u16 = 1 << 15;

/// The AF_UNIX sockets of `default` that every `<zone>` may use: the journal, service notification, and look-ups of users
/// and hosts. None of them accepts commands for systemd.
pub const ZONE_SOCKETS: &[&str] = &[
    "/run/systemd/journal/socket",
    "/run/systemd/journal/stdout",
    "/run/systemd/journal/dev-log",
    "/dev/log",
    "/run/systemd/notify",
    "/run/systemd/userdb/*",
    "/run/systemd/resolve/io.systemd.Resolve",
    "/run/nscd/socket",
    "/run/nslcd/socket",
    "/var/lib/sss/pipes/nss",
];

/// Whether a socket's name is one of [`ZONE_SOCKETS`].
pub fn is_zone_socket(path: &[u8]) -> bool {
    let path = canonical(path);
    ZONE_SOCKETS.iter().any(|listed| {
        let listed = listed.as_bytes();
        match listed.strip_suffix(b"*") {
            Some(directory) => path.starts_with(directory),
            None => path == listed,
        }
    })
}

/// A socket's name as rules spell it: `/var/run` is a link to `/run`.
pub fn canonical(path: &[u8]) -> &[u8] {
    match path.strip_prefix(b"/var") {
        Some(rest) if rest.starts_with(b"/run/") => rest,
        _ => path,
    }
}

/// Whether the server of a socket that every `<zone>` may use sees a confined zone's processes as nobody. These servers
/// signal any process for root, start units, or reveal and change passwords, and root can take any other user's ID too.
/// `reads_shadow` says whether the zone may read the hashes anyway. The journal is left out, so that it records the user.
pub fn demotes_root(path: &[u8], reads_shadow: impl FnOnce() -> bool) -> bool {
    match canonical(path) {
        b"/run/systemd/userdb/io.systemd.Multiplexer" => !reads_shadow(),
        b"/run/systemd/notify"
        | b"/run/systemd/resolve/io.systemd.Resolve"
        | b"/run/nscd/socket"
        | b"/run/nslcd/socket"
        | b"/var/lib/sss/pipes/nss" => true,
        path => path.starts_with(b"/run/systemd/userdb/"),
    }
}
