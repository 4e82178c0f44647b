// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The model of the short form: the contents of `<workload>`, `<allow>` and `<deny>`. `lower` translates it to the long
//! form.

use super::members::Zones;
use super::process::ProcessFilter;
use crate::text::is_unprintable;
use dsi_engine::instance::MAX_NAME;
use dsi_engine::unix::MAX_SOCKET_PATH;
use std::net::IpAddr;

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

/// The processes that a `<workload>` selects. All of its conditions must match, and it has at least one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Selector {
    /// The processes' unit or cgroup, and their user.
    pub whose: ProcessFilter,
    /// The absolute path of the processes' program; empty for any.
    pub path: String,
}

/// An `<allow>` or a `<deny>`. Its lists are sorted and free of repetitions, so equal rules compare equal.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Access {
    /// Whether the rule is an `<allow>`; otherwise it is a `<deny>`.
    pub allow: bool,
    /// The clients of the traffic, from the rule's `from` attribute.
    pub from: Peers,
    /// The servers of the traffic, from the rule's `to` attribute.
    pub to: Peers,
    /// The protocols, ports and sockets.
    pub traffic: Traffic,
}

/// One end of an [`Access`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Peers {
    /// Zones of the cluster, `default` included.
    pub zones: Option<Zones>,
    /// Whether this end includes all of `outside`.
    pub outside: bool,
    /// Networks outside, as first address and prefix length. Empty if `outside` is set.
    pub networks: Vec<(IpAddr, u8)>,
}

impl Peers {
    /// Whether this end includes anything outside the cluster.
    pub fn has_outside(&self) -> bool {
        self.outside || !self.networks.is_empty()
    }
}

/// The services that an [`Access`] covers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Traffic {
    /// Ranges of the server's TCP ports, neither overlapping nor adjacent.
    pub tcp: Vec<(u16, u16)>,
    /// Ranges of the server's UDP ports, neither overlapping nor adjacent.
    pub udp: Vec<(u16, u16)>,
    /// Whether the rule covers ping (ICMP echo).
    pub echo: bool,
    /// Names of AF_UNIX sockets, with `/var/run/` spelled `/run/`.
    pub unix: Vec<String>,
}

impl Traffic {
    /// Whether the rule names no service, and so covers all TCP, UDP and ping.
    pub fn is_all(&self) -> bool {
        self.tcp.is_empty() && self.udp.is_empty() && !self.echo && self.unix.is_empty()
    }
}

/// Whether the `path` of a `<workload>` may be this text.
pub fn is_program_path(text: &str) -> bool {
    text.len() <= MAX_NAME && is_plain_path(text)
}

/// Whether this text may be an item of a `unix` list: an absolute path, a directory followed by `/*`, or `@` and an
/// abstract name.
pub fn is_socket_path(text: &str) -> bool {
    let is_named = match text.strip_prefix('@') {
        Some(name) => !name.is_empty() && is_literal(name),
        None => text == "/*" || is_plain_path(text.strip_suffix("/*").unwrap_or(text)),
    };
    is_named && text.len() <= MAX_SOCKET_PATH && !text.contains(crate::text::is_separator)
}

/// Whether a path is absolute and canonical: it has no `.`, `..` or empty component.
fn is_plain_path(text: &str) -> bool {
    let is_name = |name| !matches!(name, "" | "." | "..");
    let names = text.strip_prefix('/').map(|rest| rest.split('/'));
    names.is_some_and(|mut names| names.all(is_name)) && is_literal(text)
}

/// Whether a path has only printable characters and no `*`, which its author would take for a pattern and the kernel
/// for an ordinary character.
fn is_literal(text: &str) -> bool {
    !text.contains(|c| c == '*' || is_unprintable(c))
}

/// The cgroup path of a slice, which is nested in the slices that its name's prefixes denote; `None` if the name is not
/// a slice's.
pub fn cgroup_of_slice(name: &str) -> Option<String> {
    let stem = name
        .strip_suffix(".slice")
        .filter(|stem| !stem.is_empty())?;
    let ends = stem.match_indices('-').map(|(at, _)| at);
    let levels = ends.chain([stem.len()]);
    Some(
        levels
            .map(|end| format!("/{}.slice", &stem[..end]))
            .collect(),
    )
}
