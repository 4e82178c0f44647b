// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The paths of `<files>`.

use crate::text::is_separator;
use dsi_engine::files::{MAX_LEVELS, MAX_PATH, components, is_within};
use dsi_engine::image::FileRole;
use dsi_engine::text::is_unprintable;
use std::fmt;
use std::ops::Range;

/// An item of a list in `<files>`, or the `path` of a `<program>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedPath {
    /// Which attribute lists it.
    pub role: FileRole,
    /// The path.
    pub path: FilePath,
    /// Its location, as a range of the document's bytes.
    pub span: Range<usize>,
    /// The first unescaped `:` or `;` that ends one of its names, and its location.
    pub(crate) separator: Option<(char, Range<usize>)>,
}

/// What other tools put between paths. A name that ends in one of them is written with an escape.
pub(crate) const FOREIGN_SEPARATORS: [char; 2] = [':', ';'];

/// Whether the character at this offset of a path looks like a separator between two paths.
pub(crate) fn is_foreign_separator(path: &[u8], at: usize) -> bool {
    FOREIGN_SEPARATORS.contains(&path[at].into()) && matches!(path.get(at + 1), None | Some(b'/'))
}

/// Why a text is not a path that a rule can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// It does not begin with a slash.
    #[error("it is not absolute")]
    Relative,
    /// It has `*`, `?` or `[`.
    #[error("it has a wildcard")]
    Wildcard,
    /// It has `.` or `..` as a component.
    #[error("it has . or .. in it")]
    Dots,
    /// It has an invisible character, or a backslash that does not begin `\xNN`.
    #[error("it has a character that must be escaped")]
    Character,
    /// It exceeds a limit.
    #[error("it has more than {MAX_PATH} bytes or {MAX_LEVELS} components")]
    TooLong,
    /// It is in `/proc`.
    #[error("file rules do not apply in /proc")]
    Proc,
}

impl PathError {
    /// How to fix it.
    pub(crate) const fn help(self) -> &'static str {
        match self {
            Self::Relative => {
                "begin it with /; if the path has a space or a comma, write \\x20 or \\x2c"
            }
            Self::Wildcard => {
                "name the directory, which covers everything below it; write \\x2a for a literal *"
            }
            Self::Dots => "write the path as realpath prints it",
            Self::Character => {
                "write each byte of the character as \\xNN, and a backslash as \\x5c"
            }
            Self::TooLong => "name a directory above it",
            Self::Proc => "remove it; process and system permissions control /proc",
        }
    }
}

/// An absolute path in its one canonical spelling. It is displayed as a policy writes it, with `\xNN` for a byte that
/// cannot stand in a list or an attribute. Audit events escape paths in the same way.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FilePath(Vec<u8>);

impl FilePath {
    /// Reads an item of a policy's list.
    pub fn parse(text: &str) -> Result<Self, PathError> {
        if text.starts_with('/') && text.contains(['*', '?', '[']) {
            return Err(PathError::Wildcard);
        }
        Self::from_escaped(text)
    }

    /// Reads the path of an audit event, in which `*` is an ordinary character.
    pub fn from_escaped(text: &str) -> Result<Self, PathError> {
        let mut pieces = text.split('\\');
        let mut bytes = Vec::from(pieces.next().unwrap_or_default());
        for piece in pieces {
            let (digits, rest) = (piece.strip_prefix('x'))
                .and_then(|piece| piece.split_at_checked(2))
                .filter(|(digits, _)| digits.bytes().all(|it| it.is_ascii_hexdigit()))
                .ok_or(PathError::Character)?;
            bytes.extend(u8::from_str_radix(digits, 16));
            bytes.extend(rest.bytes());
        }
        match text.contains(is_unprintable) {
            true => Err(PathError::Character),
            false => Self::new(&bytes),
        }
    }

    /// A path of the file system. Repeated and trailing slashes are dropped, and `/var/run` and `/var/lock` become the
    /// directories that they link to.
    pub fn new(bytes: &[u8]) -> Result<Self, PathError> {
        let names: Vec<&[u8]> = components(bytes).collect();
        let names = match names[..] {
            _ if !bytes.starts_with(b"/") => return Err(PathError::Relative),
            _ if bytes.contains(&0) => return Err(PathError::Character),
            _ if names.iter().any(|name| matches!(*name, b"." | b"..")) => {
                return Err(PathError::Dots);
            }
            [b"proc", ..] => return Err(PathError::Proc),
            [b"var", b"run", ..] => names[1..].to_vec(),
            [b"var", b"lock", ..] => [&[&b"run"[..]], &names[1..]].concat(),
            _ => names,
        };
        let path = [b"/".to_vec(), names.join(&b'/')].concat();
        match path.len() > MAX_PATH || names.len() > MAX_LEVELS {
            true => Err(PathError::TooLong),
            false => Ok(Self(path)),
        }
    }

    /// Its bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Its directory; `None` for the root.
    pub fn parent(&self) -> Option<Self> {
        let slash = self.0.iter().rposition(|byte| *byte == b'/');
        let end = slash.filter(|_| self.0.len() > 1)?;
        Some(Self(self.0[..end.max(1)].to_vec()))
    }

    /// The path itself, and then each directory above it.
    pub fn ancestors(&self) -> impl Iterator<Item = Self> + use<> {
        std::iter::successors(Some(self.clone()), Self::parent)
    }

    /// Whether it is at or below a directory.
    pub fn is_within(&self, directory: impl AsRef<[u8]>) -> bool {
        is_within(&self.0, directory.as_ref())
    }
}

impl AsRef<[u8]> for FilePath {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for FilePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let escape = |f: &mut fmt::Formatter<'_>, bytes: &[u8]| {
            bytes.iter().try_for_each(|byte| write!(f, "\\x{byte:02x}"))
        };
        let mut start = 0;
        for chunk in self.0.utf8_chunks() {
            for (at, c) in chunk.valid().char_indices() {
                let separates = is_separator(c) || is_foreign_separator(&self.0, start + at);
                match separates || is_unprintable(c) || "\\*?[\"&<>".contains(c) {
                    true => escape(f, c.encode_utf8(&mut [0; 4]).as_bytes())?,
                    false => write!(f, "{c}")?,
                }
            }
            escape(f, chunk.invalid())?;
            start += chunk.valid().len() + chunk.invalid().len();
        }
        Ok(())
    }
}

impl serde::Serialize for FilePath {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
