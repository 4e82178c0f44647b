// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Paths, as bytes and as words.
//!
//! A name of n bytes is n / 8 + 1 little-endian words, padded with zeros. Only a name's last word has a zero in its
//! highest byte, so a sequence of words needs no separators, and names are compared without reading memory elsewhere.

/// Most bytes of a path in a policy.
pub const MAX_PATH: usize = 255;
/// Most components of a path in a policy.
pub const MAX_LEVELS: usize = 24;
/// How many words of a file's position the kernel reads at least. Every path of a policy has fewer.
pub(super) const MAX_WORDS: usize = 64;

/// The names in a path.
pub fn components(path: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
    path.split(|byte| *byte == b'/')
        .filter(|name| !name.is_empty())
}

/// Whether a policy image may hold this path: it is absolute, within the limits, and has no `.`, `..` or empty name.
pub fn is_canonical(path: &[u8]) -> bool {
    let [b'/', rest @ ..] = path else {
        return false;
    };
    let is_name = |name: &[u8]| !matches!(name, b"" | b"." | b"..") && !name.contains(&0);
    path.len() <= MAX_PATH
        && components(path).count() <= MAX_LEVELS
        && (rest.is_empty() || rest.split(|byte| *byte == b'/').all(is_name))
}

/// What follows a directory in a path that is at or below it. Both are canonical.
pub(super) fn below<'a>(path: &'a [u8], directory: &[u8]) -> Option<&'a [u8]> {
    let rest = path.strip_prefix(directory.strip_suffix(b"/").unwrap_or(directory))?;
    matches!(rest, [] | [b'/', ..]).then_some(rest)
}

/// Whether a path is at or below a directory. Both are canonical.
pub fn is_within(path: &[u8], directory: &[u8]) -> bool {
    below(path, directory).is_some()
}

/// Whether a word is the last of its name.
#[inline(always)]
pub(super) const fn ends_name(word: u64) -> bool {
    word >> 56 == 0
}

/// The words of each name.
pub(super) fn names(words: &[u64]) -> impl Iterator<Item = &[u64]> {
    words.split_inclusive(|word| ends_name(*word))
}

/// If the last name is `NAME.PID.tmp`, `NAME.PID.bak` or `NAME.oldbin`: the index and the value of the last word of
/// `NAME`. Programs replace a file through these names. No policy can list HAProxy's, and nginx uses its own only when
/// its package is upgraded, long after `learn` has run.
pub(super) fn replaced(words: &[u64]) -> Option<(usize, u64)> {
    let (last, before) = words.split_last()?;
    let start = before.iter().rposition(|word| ends_name(*word));
    let start = start.map_or(0, |index| 8 * index + 8);
    let end = 8 * words.len() - last.leading_zeros() as usize / 8;
    let byte = |at: usize| words.get(at / 8).map_or(0, |it| (it >> (at % 8 * 8)) as u8);
    let find = |suffix: &[u8]| {
        let at = end.checked_sub(suffix.len())?;
        (at..end).map(byte).eq(suffix.iter().copied()).then_some(at)
    };
    let dot = match find(b".tmp").or_else(|| find(b".bak")) {
        Some(suffix) => (start..suffix)
            .rfind(|at| !byte(*at).is_ascii_digit())
            .filter(|dot| byte(*dot) == b'.' && dot + 1 < suffix)?,
        None => find(b".oldbin")?,
    };
    let kept = words.get(dot / 8)? & ((1 << (dot % 8 * 8)) - 1);
    (start < dot).then_some((dot / 8, kept))
}

/// Whether the last name ends as one for which [`replaced`] has a result. Every open asks this.
#[inline(always)]
pub(super) fn may_replace(words: &[u64]) -> bool {
    const SUFFIXES: [u32; 3] = [
        u32::from_le_bytes(*b".tmp"),
        u32::from_le_bytes(*b".bak"),
        u32::from_le_bytes(*b"dbin"),
    ];
    let (before, last) = match *words {
        [.., before, last] => (before, last),
        [last] => (0, last),
        [] => return false,
    };
    let both = u128::from(last) << 64 | u128::from(before);
    SUFFIXES.contains(&((both >> (96 - (last.leading_zeros() & !7))) as u32))
}

/// The first words of a path.
#[derive(Clone, Copy, Debug)]
pub struct Words {
    words: [u64; MAX_WORDS],
    len: usize,
}

impl Words {
    /// Those of the root.
    pub const ROOT: Self = Self {
        words: [0; MAX_WORDS],
        len: 0,
    };

    /// Replaces them with these, and the names of a path. Unlike a returned value, this takes no room on the stack.
    pub(crate) fn set(&mut self, words: &[u64], path: &[u8]) {
        self.len = 0;
        words.iter().for_each(|word| self.push(*word));
        self.append(path);
    }

    /// Those of a path.
    pub fn of(path: &[u8]) -> Self {
        let mut words = Self::ROOT;
        words.append(path);
        words
    }

    /// A copy of the first of these words.
    pub fn copy(words: &[u64]) -> Self {
        let mut copy = Self::ROOT;
        copy.set(words, b"");
        copy
    }

    fn push(&mut self, word: u64) {
        if let Some(place) = self.words.get_mut(self.len) {
            *place = word;
            self.len += 1;
        }
    }

    /// Appends the names of a path.
    pub(super) fn append(&mut self, path: &[u8]) {
        let word = |bytes: &[u8]| {
            let bytes = bytes.iter().rev();
            bytes.fold(0, |word, byte| word << 8 | u64::from(*byte))
        };
        for name in components(path) {
            let whole = name.chunks_exact(8);
            for bytes in whole.clone().chain([whole.remainder()]) {
                self.push(word(bytes));
            }
        }
    }

    /// Removes the last name. Fails at the root, and if the end of the path may be missing.
    pub(super) fn pop(&mut self) -> Option<()> {
        let last = names(self.as_slice()).last().filter(|_| !self.is_full())?;
        self.len -= last.len();
        Some(())
    }

    /// Turns them into those of the file that this one [replaces](replaced), if any.
    pub(super) fn replace(&mut self) {
        if let Some((index, last)) = replaced(self.as_slice()) {
            self.len = index;
            self.push(last);
        }
    }

    /// Follows a rename from one path to another. Fails if they are not at or below the first.
    #[inline(never)] // The path takes room on the stack.
    pub(super) fn rename(&mut self, from: &[u8], to: &[u8]) -> Option<()> {
        let mut other = Self::ROOT;
        other.append(from);
        let rest = self.as_slice().strip_prefix(other.as_slice())?;
        other.set(rest, b"");
        self.set(&[], to);
        other.as_slice().iter().for_each(|word| self.push(*word));
        Some(())
    }

    /// Whether the end of the path may be missing.
    pub(super) const fn is_full(&self) -> bool {
        self.len == MAX_WORDS
    }

    /// The words.
    pub fn as_slice(&self) -> &[u64] {
        self.words.get(..self.len).unwrap_or_default()
    }
}

/// An absolute path in a buffer of fixed size. A path that does not fit is cut after its last whole name.
#[derive(Clone, Copy, Debug)]
pub struct PathBuf {
    // Zero from `len` on.
    bytes: [u8; 2 * MAX_PATH + 2],
    // 0 for the root.
    len: usize,
    is_cut: bool,
}

impl PathBuf {
    /// The root.
    pub const ROOT: Self = Self {
        bytes: [0; 2 * MAX_PATH + 2],
        len: 0,
        is_cut: false,
    };

    /// Replaces it with the names of a path. Unlike a returned value, this takes no room on the stack.
    pub fn set(&mut self, path: &[u8]) {
        self.bytes.iter_mut().take(self.len).for_each(|it| *it = 0);
        (self.len, self.is_cut) = (0, false);
        self.append(path);
    }

    /// Its memory, for an owner that never uses it as a path.
    pub(super) fn as_buffer(&mut self) -> &mut [u8] {
        &mut self.bytes
    }

    /// The names of a path.
    pub fn of(path: &[u8]) -> Self {
        let mut buffer = Self::ROOT;
        buffer.append(path);
        buffer
    }

    /// Appends the names of a path.
    pub(super) fn append(&mut self, path: &[u8]) {
        components(path).for_each(|name| self.push(name.iter().copied()));
    }

    /// Appends the names in these words.
    pub fn append_words(&mut self, words: &[u64]) {
        for name in names(words) {
            let bytes = name.iter().flat_map(|word| word.to_le_bytes());
            self.push(bytes.take_while(|byte| *byte != 0));
        }
    }

    /// Appends one name.
    pub(super) fn push(&mut self, name: impl Iterator<Item = u8> + Clone) {
        let end = self.len + 1 + name.clone().count();
        self.is_cut |= end >= self.bytes.len();
        if let (Some(room), false) = (self.bytes.get_mut(self.len..end), self.is_cut) {
            for (to, from) in room.iter_mut().zip(core::iter::once(b'/').chain(name)) {
                *to = from;
            }
            self.len = end;
        }
    }

    /// Removes the last name, if there is one.
    pub fn pop(&mut self) {
        let slash = self.as_bytes().iter().rposition(|byte| *byte == b'/');
        self.len = slash.unwrap_or(0);
        self.bytes.iter_mut().skip(self.len).for_each(|it| *it = 0);
    }

    /// Whether names are missing at its end.
    pub const fn is_cut(&self) -> bool {
        self.is_cut
    }

    /// The path.
    pub fn as_bytes(&self) -> &[u8] {
        match self.bytes.get(..self.len) {
            None | Some([]) => b"/",
            Some(path) => path,
        }
    }

    /// The path, for the kernel's functions.
    pub fn as_c_str(&self) -> &core::ffi::CStr {
        match core::ffi::CStr::from_bytes_until_nul(&self.bytes) {
            Ok(path) if self.len > 0 => path,
            _ => c"/",
        }
    }
}
