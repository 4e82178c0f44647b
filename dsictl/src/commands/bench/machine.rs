// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What the report says about a machine. It has no name and no address, so that it can be published.

use std::{fs, thread};

use dsi_netlink::{Mode, Netlink, NetlinkError};
use serde::{Deserialize, Serialize};

/// What must stay the same between the runs that are compared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    pub kernel: String,
    pub architecture: String,
    pub processor: String,
    pub cpus: usize,
}

/// The loaded module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Module {
    pub version: String,
    /// `None` without a policy.
    pub mode: Option<String>,
}

/// A machine during a run.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    pub machine: Machine,
    pub module: Option<Module>,
}

impl Description {
    pub fn of_this_machine() -> Result<Self, NetlinkError> {
        let module = match Netlink::open().and_then(|mut it| it.status()) {
            Ok(status) => Some(Module {
                version: status.module_version,
                mode: (status.mode != Mode::NoPolicy).then(|| status.mode.to_string()),
            }),
            Err(NetlinkError::ModuleNotLoaded) => None,
            Err(error) => return Err(error),
        };
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let machine = Machine {
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            architecture: std::env::consts::ARCH.to_owned(),
            processor: processor(&read("/proc/cpuinfo")),
            cpus: thread::available_parallelism().map_or(1, usize::from),
        };
        Ok(Self { machine, module })
    }
}

/// The first processor's model. arm64 has only numbers for it.
fn processor(cpuinfo: &str) -> String {
    let field = |name| {
        let mut fields = cpuinfo.lines().filter_map(|line| line.split_once(':'));
        Some(fields.find(|(key, _)| key.trim() == name)?.1.trim())
    };
    match (
        field("model name"),
        field("CPU implementer").zip(field("CPU part")),
    ) {
        (Some(name), _) => name.to_owned(),
        (None, Some((maker, part))) => format!("implementer {maker} part {part}"),
        (None, None) => "unknown processor".to_owned(),
    }
}

/// A machine's module in words.
pub fn in_words(module: Option<&Module>) -> String {
    match module {
        None => "no module".to_owned(),
        Some(Module { version, mode }) => {
            format!(
                "module {version} ({})",
                mode.as_deref().unwrap_or("no policy")
            )
        }
    }
}
