// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Guesses whether a file holds a secret. The guess serves reports only, and decides no access.

use std::{fs::File, io::Read as _, path::Path};

use rustix::fs::{Mode, OFlags, open};

/// The largest file whose contents are examined.
const MAX_LEN: u64 = 64 << 10;

/// How the names of some kinds of secret end.
const NAMES: [(&str, &str); 3] = [
    (".jks .keytab .p12 .pfx", "a key store"),
    (
        ".git-credentials .netrc .pgpass htpasswd",
        "a password file",
    ),
    (".dump .sql .sql.gz .sql.xz .sql.zst", "a database dump"),
];

/// The extensions of the files whose contents are examined, besides those without one.
const TEXTS: &str = "cfg cnf conf crt env ini json key pem properties toml txt yaml yml";

/// How the names of settings with a secret value end, in lower case and with only their letters.
const SETTINGS: &str = "accesskey apikey passphrase password secret secretkey token";

/// What kind of secret a regular file of this length seems to hold.
pub fn kind(path: &Path, len: u64) -> Option<&'static str> {
    let name = path.file_name()?.to_string_lossy();
    if let Some((_, kind)) = NAMES
        .iter()
        .find(|(ends, _)| ends.split(' ').any(|it| name.ends_with(it)))
    {
        return Some(kind);
    }
    let is_text = name.starts_with(".env")
        || path
            .extension()
            .is_none_or(|it| TEXTS.split(' ').any(|text| it == text));
    if !is_text || len == 0 || len > MAX_LEN {
        return None;
    }
    // A service may have replaced the file with a link or a pipe since it was listed.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let (file, mut text) = (
        File::from(open(path, flags, Mode::empty()).ok()?),
        String::new(),
    );
    file.take(MAX_LEN).read_to_string(&mut text).ok()?;
    kind_of_text(&text)
}

fn kind_of_text(text: &str) -> Option<&'static str> {
    let lines = || {
        text.lines()
            .map(str::trim)
            .filter(|it| !it.starts_with(['#', ';']))
    };
    if lines().any(|it| it.contains("-----BEGIN") && it.contains("PRIVATE KEY")) {
        return Some("a private key");
    }
    lines()
        .any(|it| sets_secret(it) || has_url_with_password(it))
        .then_some("a password or token")
}

/// Whether a value is a literal, and not a path, a variable or a sentence.
fn is_literal(value: &str) -> bool {
    value.len() >= 6
        && !value.starts_with(['/', '$', '<', '%', '{'])
        && !value.contains(char::is_whitespace)
}

fn sets_secret(line: &str) -> bool {
    let Some((name, value)) = line.split_once(['=', ':']) else {
        return false;
    };
    let name: String = name.chars().filter(char::is_ascii_alphabetic).collect();
    let name = name.to_ascii_lowercase();
    SETTINGS.split(' ').any(|it| name.ends_with(it))
        && is_literal(value.trim_matches([' ', '\t', '"', '\'', ',', ';']))
}

fn has_url_with_password(line: &str) -> bool {
    let authority = line
        .split_once("://")
        .and_then(|(_, it)| it.split('/').next());
    let password = authority.and_then(|it| it.rsplit_once('@')?.0.split_once(':'));
    password.is_some_and(|(_, it)| is_literal(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_secrets_are_found_and_ordinary_settings_are_not() {
        for text in [
            "-----BEGIN OPENSSH PRIVATE KEY-----",
            "export DB_PASSWORD='hunter22'",
            "  \"apiKey\": \"0123456789\",",
            "url = postgres://shop:hunter22@db/shop",
        ] {
            assert!(kind_of_text(text).is_some(), "{text}");
        }
        for text in [
            "-----BEGIN CERTIFICATE-----",
            "# password = hunter22",
            "passwd: files systemd",
            "challengePassword = A challenge password",
            "password = $DB_PASSWORD",
            "secret = /etc/shop/secret",
            "url = https://example.org:8443/a@b",
        ] {
            assert_eq!(kind_of_text(text), None, "{text}");
        }
    }
}
