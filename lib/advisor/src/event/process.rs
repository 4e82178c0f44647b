// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The process at one end of a denial.

use std::fmt;

use dsi_api::v1;
use dsi_engine::text::escape_unprintable;
use serde::{Deserialize, Serialize};

/// A process as its node reported it. `Display` escapes the strings, which the process may have chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Process {
    /// The PID in the node's initial PID namespace.
    pub pid: u32,
    /// The command name, which the process can set.
    pub comm: String,
    /// The path of the executable; empty if unknown.
    pub program: String,
    /// The process's systemd unit; empty if it has none.
    pub unit: String,
    /// The real user ID.
    pub uid: u32,
    /// The name of the real user; empty if unknown.
    pub user: String,
    /// The ScID of the process's zone.
    pub scid: u32,
    /// The container that the process runs in, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<v1::Container>,
}

impl From<v1::ProcessContext> for Process {
    fn from(it: v1::ProcessContext) -> Self {
        Self {
            pid: it.pid,
            comm: it.comm,
            program: it.program,
            unit: it.unit,
            uid: it.uid,
            user: it.user,
            scid: it.scid,
            container: it.container.map(|container| *container),
        }
    }
}

impl Process {
    /// The process's container, program, unit and user, escaped: `program /usr/sbin/nginx, unit nginx.service, user www-data`.
    pub(crate) fn details(&self) -> String {
        let uid = self.uid.to_string();
        let user = match self.user.is_empty() {
            true => ("uid", &uid),
            false => ("user", &self.user),
        };
        let unit = shown_unit(&self.unit, self.container.is_some()).to_owned();
        let parts = [("program", &self.program), ("unit", &unit), user];
        let known = parts.iter().filter(|it| !it.1.is_empty());
        let mut parts = Vec::from_iter(self.container.as_ref().map(ToString::to_string));
        parts.extend(known.map(|(what, it)| format!("{what} {it}")));
        escape_unprintable(&parts.join(", "))
    }
}

/// A unit as text output shows it. A container's scope is left out, because it only repeats the container's ID.
pub fn shown_unit(unit: &str, is_container: bool) -> &str {
    match is_container && unit.ends_with(".scope") {
        true => "",
        false => unit,
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comm = escape_unprintable(&self.comm);
        write!(f, "{comm}[{}] ({})", self.pid, self.details())
    }
}
