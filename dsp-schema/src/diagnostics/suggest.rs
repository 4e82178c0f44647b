// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Quotes an invalid value in a message, and finds the known word that is closest to it.

use crate::language::MAX_NAME;

/// The most characters of an invalid value that a message shows.
const SHOWN: usize = 40;
/// A value as messages show it: not more than a line of it.
pub(crate) fn shown(text: &str) -> String {
    if text.chars().count() <= SHOWN {
        text.to_owned()
    } else {
        text.chars().take(SHOWN).chain("...".chars()).collect()
    }
}

/// The known word that the author probably meant. Among equally close words, the first in alphabetical order wins.
pub(crate) fn nearest<'k>(found: &str, known: impl Iterator<Item = &'k str>) -> Option<&'k str> {
    if found.len() > 2 * MAX_NAME {
        return None;
    }
    let lower = found.to_lowercase();
    known
        .map(|word| {
            (
                strsim::damerau_levenshtein(&lower, &word.to_lowercase()),
                word,
            )
        })
        .filter(|(distance, word)| *distance <= (word.chars().count() / 3).max(1))
        .min()
        .map(|(_, word)| word)
}
