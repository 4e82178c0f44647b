// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Patterns in which `*` stands for any run of characters, including none.

/// Whether a text matches a pattern. It never backtracks, so the time is linear in their lengths.
///
/// If the text is itself a pattern, the result is whether `pattern` matches everything that the text matches.
pub fn matches(pattern: &str, text: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = text
        .strip_prefix(prefix)
        .and_then(|text| text.strip_suffix(suffix));
    // The leftmost occurrence of each piece leaves the most room for the others.
    between
        .and_then(|text| {
            let mut pieces = middle.split('*');
            pieces.try_fold(text, |text, piece| Some(text.split_once(piece)?.1))
        })
        .is_some()
}

/// Whether some text matches both patterns.
pub fn overlap(a: &str, b: &str) -> bool {
    fn ends(pattern: &str) -> Option<(&str, &str)> {
        Some((pattern.split_once('*')?.0, pattern.rsplit_once('*')?.1))
    }
    match (ends(a), ends(b)) {
        (None, _) => matches(b, a),
        (_, None) => matches(a, b),
        // A text can contain the middle pieces of both, one after the other.
        (Some(a), Some(b)) => {
            (a.0.starts_with(b.0) || b.0.starts_with(a.0))
                && (a.1.ends_with(b.1) || b.1.ends_with(a.1))
        }
    }
}

/// How specific a pattern is, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Specificity {
    Absent,
    /// It has a `*` and this many other characters.
    Wildcard(usize),
    Exact,
}

impl Specificity {
    pub(super) fn of(pattern: &str) -> Self {
        match pattern.matches('*').count() {
            _ if pattern.is_empty() => Self::Absent,
            0 => Self::Exact,
            stars => Self::Wildcard(pattern.len() - stars),
        }
    }
}
