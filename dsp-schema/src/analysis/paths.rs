// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Names of AF_UNIX sockets in questions, and the claims that are about each name.

use super::operation::Operation;
use super::partition::Held;
use crate::policy::is_socket_path;
use dsi_engine::identity;
use dsi_engine::unix::{MAX_SOCKET_PATH, canonical};
use std::collections::BTreeMap;
use std::fmt;

/// The manager's socket for identities, which rules treat as the default zone's.
pub(super) const WORKLOAD_SOCKET: &str = match str::from_utf8(identity::WORKLOAD_SOCKET) {
    Ok(path) => path,
    Err(_) => panic!("the path is ASCII"),
};

/// The name of an AF_UNIX socket as rules spell it: an absolute path, `@` and an abstract name, or `/dir/*` for all below
/// a directory. Stored inline, so that a [`Question`](super::Question) can be copied.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SocketPath {
    bytes: [u8; MAX_SOCKET_PATH],
    len: u8,
}

impl SocketPath {
    /// Creates a socket path from its text; `None` if no rule can name such a socket.
    pub fn new(name: &str) -> Option<Self> {
        if !is_socket_path(name) {
            return None;
        }
        let name = canonical(name.as_bytes());
        let mut bytes = [0; MAX_SOCKET_PATH];
        bytes.get_mut(..name.len())?.copy_from_slice(name);
        let len = u8::try_from(name.len()).ok()?;
        Some(Self { bytes, len })
    }

    /// The path as text.
    pub fn as_str(&self) -> &str {
        // The bytes are valid UTF-8: they come from a string, with at most an ASCII prefix removed.
        std::str::from_utf8(&self.bytes[..self.len.into()]).unwrap_or_default()
    }
}

impl fmt::Debug for SocketPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

/// Whether the socket path `name` equals `other`, or stands for a directory above it.
pub(super) fn covers(name: &str, other: &str) -> bool {
    match name.strip_suffix('*').filter(|name| name.ends_with('/')) {
        Some(directory) => other.starts_with(directory),
        None => name == other,
    }
}

/// The claims about one operation between two zones, by socket path.
pub(super) struct ByPath<'c> {
    /// The claims that name no path.
    pub(super) general: Vec<Held<'c>>,
    named: BTreeMap<&'c str, Vec<Held<'c>>>,
}

impl<'c> ByPath<'c> {
    pub(super) fn of(deed: Operation, claims: impl Iterator<Item = Held<'c>>) -> Self {
        let mut all = Self {
            general: Vec::new(),
            named: BTreeMap::new(),
        };
        for held @ (_, claim) in claims.filter(|(_, claim)| claim.names(deed.bits())) {
            match claim.path() {
                Some(path) => all.named.entry(path).or_default().push(held),
                None => all.general.push(held),
            }
        }
        all
    }

    /// The socket paths that the claims name. Asking the engine about `/dir/*` itself answers for all sockets below
    /// `/dir` that no other path covers.
    pub(super) fn paths(&self) -> impl Iterator<Item = &'c str> {
        self.named.keys().copied()
    }

    /// The claims that apply to the AF_UNIX socket at `path`.
    pub(super) fn at(&self, path: &str) -> Vec<Held<'c>> {
        let above = path
            .match_indices('/')
            .map(|(at, _)| format!("{}*", &path[..=at]))
            .filter(|name| name != path);
        let names = above.chain([path.to_owned()]);
        let named = names.filter_map(|name| self.named.get(name.as_str()));
        named.flatten().chain(&self.general).copied().collect()
    }
}
