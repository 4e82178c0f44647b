// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The process at one end of a denial.

use std::fmt;

use dsi_api::v1;
use serde::{Deserialize, Serialize};

use crate::text::printable;

/// What its node has reported of a process. `Display` escapes its texts, which the process may have chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Process {
    /// In its node's initial pid namespace.
    pub pid: u32,
    /// Its name.
    pub comm: String,
    /// The path of its executable; empty if it is not known.
    pub program: String,
    /// Its systemd unit; empty if it has none.
    pub unit: String,
    /// Its real user.
    pub uid: u32,
    /// That user's name; empty if it is not known.
    pub user: String,
    /// Its zone.
    pub scid: u32,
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
        }
    }
}

impl Process {
    /// Its program, unit and user, escaped: `program /usr/sbin/nginx, unit nginx.service, user www-data`.
    pub fn details(&self) -> String {
        let uid = self.uid.to_string();
        let user = match self.user.is_empty() {
            true => ("uid", &uid),
            false => ("user", &self.user),
        };
        let parts = [("program", &self.program), ("unit", &self.unit), user];
        let known = parts.iter().filter(|it| !it.1.is_empty());
        let parts: Vec<_> = known.map(|(what, it)| format!("{what} {it}")).collect();
        printable(&parts.join(", "))
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comm = printable(&self.comm);
        write!(f, "{comm}[{}] ({})", self.pid, self.details())
    }
}
