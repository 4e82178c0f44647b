// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Recognises the names that will be different next time: dates, counters, versions, PIDs and random text.

use std::cell::LazyCell;

/// Why a name will change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Variation {
    Date,
    /// It has random text, or its creator's PID.
    Random,
    /// It has a counter or a version. The numbers of customers look the same.
    Number,
}

/// How a name varies, if it does. `pid` is that of the process that uses it, or 0.
pub(crate) fn variation(name: &str, pid: u32) -> Option<Variation> {
    // The following all need a digit or a capital.
    if !name.contains(|c: char| c.is_ascii_digit() || c.is_ascii_uppercase()) {
        return None;
    }
    let pid_text = LazyCell::new(|| pid.to_string());
    let words = || name.split(|c: char| !c.is_ascii_alphanumeric());
    let numbers = || name.split(|c: char| !c.is_ascii_digit());
    let is_digits = |word: &str| !word.is_empty() && word.bytes().all(|it| it.is_ascii_digit());
    let is_date = |number: &str| {
        [4, 6, 8, 12, 14].contains(&number.len()) && ("202".."204").contains(&&number[..3])
    };
    let is_hash = |word: &str| {
        word.len() >= 8
            && word.bytes().all(|it| it.is_ascii_hexdigit())
            && word.bytes().any(|it| it.is_ascii_digit())
    };
    // `1.2` and `app-v1.2` have a version, and `php8.4` has it as a part of its name.
    let has_version = name.split(['-', '_', '@']).any(|part| {
        let mut parts = part.trim_start_matches('v').split('.');
        parts.next().is_some_and(is_digits) && parts.next().is_some_and(is_digits)
    });
    let has_counter = is_digits(name)
        || name.split('.').skip(1).any(is_digits)
            && !name.contains(".so.")
            && !is_versioned_name(name)
        || words().any(|it| is_digits(it) && it.len() >= 3);
    if words().any(|it| is_digits(it) && is_date(it)) {
        Some(Variation::Date)
    } else if words().any(is_hash)
        || words()
            .skip(1)
            .any(|it| (6..=10).contains(&it.len()) && has_mixed_case(it))
        || (pid > 1 && numbers().any(|number| !number.is_empty() && number == *pid_text))
    {
        Some(Variation::Random)
    } else {
        (has_version || has_counter).then_some(Variation::Number)
    }
}

/// Whether a name begins like `python3.13`.
fn is_versioned_name(name: &str) -> bool {
    let start = name.split('.').next().unwrap_or_default();
    start.ends_with(|c: char| c.is_ascii_digit())
}

/// Whether a word has capitals where neither `Word` nor `TwoWords` has them, as mkstemp(3) usually makes it.
fn has_mixed_case(word: &str) -> bool {
    let bytes = word.as_bytes();
    let is_lower = |at: usize| bytes.get(at).is_some_and(u8::is_ascii_lowercase);
    let is_odd =
        |at: usize| bytes[at].is_ascii_uppercase() && !(is_lower(at + 1) && is_lower(at + 2));
    bytes.iter().any(u8::is_ascii_lowercase) && (0..bytes.len()).any(is_odd)
}

/// Whether the name of a new file is temporary: it is random, ends as mkstemp(3) makes it, or is the kernel's for an
/// unnamed file.
pub(super) fn is_temporary(name: &str, pid: u32) -> bool {
    let end = name
        .as_bytes()
        .last_chunk::<6>()
        .map_or(&[][..], |it| &it[..]);
    let ends_at_random = end.iter().all(u8::is_ascii_alphanumeric)
        && end.iter().skip(1).any(u8::is_ascii_uppercase)
        && !end.iter().all(u8::is_ascii_uppercase);
    ends_at_random || name.starts_with('#') || variation(name, pid) == Some(Variation::Random)
}

/// Whether a name is that of a renamed file, with more than a fixed ending such as `.tmp`.
pub(super) fn is_made_from(name: &str, renamed: &str) -> bool {
    let ending = name.split_once(renamed).map_or("", |(_, it)| it);
    ending.len() >= 6 && ending.starts_with(['.', '_'])
        || ending.contains(|c: char| c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::{Variation::*, *};

    #[test]
    fn names_that_change_are_told_from_those_that_stay() {
        for (names, expected) in [
            (
                "2027 2027-01-09 access-20270109.log 20270109120000 dump_202701.sql",
                Some(Date),
            ),
            (
                "tmp.ewEDIm x.pyc.139771584301360 388dc5fabf3a053 worker-4711.sock sess_0a1b2c3d4e",
                Some(Random),
            ),
            (
                "01 17 1.2.3 app-v1.2 access.log.1 access.log.2.gz wal-000012",
                Some(Number),
            ),
            (
                "php8.4-fpm.log python3.13 tomcat10 site1 libssl.so.3 org.NetworkManager db.sqlite3 x86_64 README.md",
                None,
            ),
        ] {
            for name in names.split(' ') {
                assert_eq!(variation(name, 4711), expected, "{name}");
            }
        }
    }
}
