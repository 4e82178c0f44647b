// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tells the directories that the whole system shares from those of one service, for the paths that are proposed.

use std::{collections::HashSet, sync::LazyLock};

use dsi_engine::{
    files::{AREAS, Area, components},
    image::FileRole,
};
use dsp_schema::policy::FilePath;

/// The directories in which each service has an entry of its own.
const HOMES: &str = "/opt /run /run/lock /run/private /srv /var/cache /var/cache/private /var/lib /var/lib/private \
    /var/log /var/log/private /var/opt /var/snap /var/spool";

/// The other directories that are not one service's.
const SHARED: &str = "/ /dev /dev/mqueue /dev/shm /etc /etc/opt /etc/pki /etc/pki/tls /etc/pki/tls/certs \
    /etc/pki/tls/private /etc/ssl /etc/ssl/certs /etc/ssl/private /home /media /mnt \
    /root /run/secrets /run/systemd /run/user /tmp /usr /usr/local /usr/local/etc /usr/local/share /usr/share /var /var/backups /var/lib/misc \
    /var/lib/systemd /var/local /var/log/journal /var/mail /var/spool/mail /var/tmp /var/www";

/// The last words in the names of files that hold keys or passwords.
const SECRET_ENDINGS: &str = "env jks key keytab p12 passwd password pem pfx secret token";

/// Whether a directory is one of [`HOMES`].
fn has_own_entries(path: &FilePath) -> bool {
    static ALL: LazyLock<Vec<&[u8]>> =
        LazyLock::new(|| HOMES.split(' ').map(str::as_bytes).collect());
    ALL.contains(&path.as_bytes())
}

/// Whether a directory holds the files of many services, so that no zone should get all of it.
pub(crate) fn is_shared(path: &FilePath) -> bool {
    static ALL: LazyLock<HashSet<&[u8]>> = LazyLock::new(|| {
        HOMES
            .split(' ')
            .chain(SHARED.split(' '))
            .map(str::as_bytes)
            .collect()
    });
    ALL.contains(path.as_bytes())
}

/// The entry of a directory such as /var/lib or /run that a path is in. In /opt, where that entry also holds programs, it
/// is the next level.
pub(crate) fn own_directory(path: &FilePath) -> Option<FilePath> {
    let is_home = |it: FilePath| match it.is_within("/opt") {
        true => components(it.as_bytes()).count() == 2,
        false => has_own_entries(&it),
    };
    let own = path.ancestors().find(|it| it.parent().is_some_and(is_home));
    own.filter(|it| !is_shared(it))
}

/// The directory that holds the whole application that a path belongs to, wherever applications are usually put.
pub(crate) fn application_directory(path: &FilePath) -> Option<FilePath> {
    let names: Vec<&[u8]> = components(path.as_bytes()).collect();
    let depth = match names[..] {
        [b"opt" | b"srv", _, _, ..] => 2,
        [b"home", _, _, _, ..] | [b"var", b"www", _, _, ..] => 3,
        _ => return own_directory(path),
    };
    path.ancestors().nth(names.len() - depth)
}

/// The number of names in a path.
pub(crate) fn depth(path: &FilePath) -> usize {
    components(path.as_bytes()).count()
}

/// Whether a file's name suggests a key or a password. Those of other services may lie beside it.
pub(crate) fn is_named_like_a_secret(path: &FilePath) -> bool {
    let name = file_name(path).to_ascii_lowercase();
    let mut words = name.split(|c: char| !c.is_ascii_alphanumeric());
    words
        .next_back()
        .is_some_and(|last| SECRET_ENDINGS.split(' ').any(|it| it == last))
}

/// The directory that a strict zone can safely get for a file that it reads: a site in /var/www, its own directory in /etc,
/// or else the file's directory, unless others keep their files there too.
pub(crate) fn readable_directory(path: &FilePath, zone: &str) -> Option<FilePath> {
    let names: Vec<&[u8]> = components(path.as_bytes()).collect();
    let is_zones = |name: &[u8]| zone.split(['-', '_']).next().map(str::as_bytes) == Some(name);
    let depth = match names[..] {
        [b"var", b"www", _, _, ..] => 3,
        [b"etc", name, _, ..] if is_zones(name) => 2,
        [b"boot" | b"dev" | b"etc" | b"root" | b"sys", ..] => return None,
        _ if names.iter().any(|name| name.starts_with(b".")) => return None,
        _ if is_named_like_a_secret(path) => return None,
        [_, _, _, ..] => names.len() - 1,
        _ => return None,
    };
    let directory = path.ancestors().nth(names.len() - depth)?;
    (!is_shared(&directory) && directory.hazard(FileRole::Write).is_none()).then_some(directory)
}

/// The last name in a path.
pub(crate) fn file_name(path: &FilePath) -> String {
    String::from_utf8_lossy(components(path.as_bytes()).last().unwrap_or_default()).into_owned()
}

/// The built-in area that a path is in.
pub(crate) fn area(path: &FilePath) -> Option<Area> {
    let found = AREAS.iter().find(|(area, _)| path.is_within(area));
    found.map(|(_, area)| *area)
}

/// What to do about a file that a service replaces through a temporary name in a shared directory.
pub(crate) fn move_advice(directory: &FilePath, zone: &str) -> String {
    let home = if has_own_entries(directory) {
        directory.to_string()
    } else {
        "/var/lib".to_owned()
    };
    format!(
        "the name varies, and a rule for all of {directory} would undo the confinement; configure the service to keep \
         the file in a directory of its own, such as {home}/{zone}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_directory_is_never_a_shared_one() {
        for (path, own) in [
            ("/var/lib/shop/a/b", "/var/lib/shop"),
            ("/var/lib/private/shop/a", "/var/lib/private/shop"),
            ("/var/lock/shop/a", "/run/lock/shop"),
            ("/run/shop.pid", "/run/shop.pid"),
            ("/opt/shop/data/a", "/opt/shop/data"),
            ("/opt/shop", ""),
            ("/run/lock", ""),
            ("/var/lib/private", ""),
            ("/var/lib/misc/shop.leases", ""),
            ("/etc/shop/a", ""),
        ] {
            let found = own_directory(&FilePath::parse(path).unwrap());
            assert_eq!(
                found.map(|it| it.to_string()).unwrap_or_default(),
                own,
                "{path}"
            );
        }
    }
}
