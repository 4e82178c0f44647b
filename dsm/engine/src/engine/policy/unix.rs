// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Look-ups of permissions on AF_UNIX sockets, by the socket's name.

use super::super::ids::{ScId, SnId};
use super::super::image::{Entry, UnixEntry};
use super::super::instance::Name;
use super::super::permission::ProcessPermission;
use super::super::unix::{canonical, MAX_SOCKET_PATH};
use super::{Finding, Policy};

impl Policy<'_> {
    /// What the entries for a socket's name, and for each directory above it, say.
    pub(in super::super) fn find_unix(
        &self,
        subject: ScId,
        node: SnId,
        target: ScId,
        permission: ProcessPermission,
        path: &[u8],
    ) -> Finding {
        let (subject, target) = match self.meta.accounts.classes(subject, target) {
            Ok(classes) => classes,
            Err(rule) => return Finding::denied(rule),
        };
        let mut finding = Finding::default();
        if self.meta().unix.count == 0 || path.len() > MAX_SOCKET_PATH {
            return finding;
        }
        let mut probe = |name: Name<'_>| {
            self.each_unix(subject, name, |e| {
                if e.target == target {
                    finding.note(&self.on(node), permission.bit(), e.allow, e.deny, e.rule);
                }
            });
        };
        let path = canonical(path);
        probe(Name::whole(path));
        for (at, byte) in path.iter().enumerate() {
            if let (b'/', Some(directory)) = (byte, path.get(..=at)) {
                probe(Name::of([directory, b"*", b""]));
            }
        }
        finding
    }

    /// Calls `f` with each entry of a client's zone for this very name.
    pub(in super::super) fn each_unix(
        &self,
        subject: ScId,
        name: Name<'_>,
        mut f: impl FnMut(&UnixEntry),
    ) {
        let subject = self.class_of(subject);
        let words = UnixEntry::words(subject, name.hash());
        self.scan(&self.meta().unix, words, |e: &UnixEntry| {
            if e.key() == words && name.is(self.text(e.path)) {
                f(e);
            }
            false
        });
    }
}
