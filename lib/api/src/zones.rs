//! The limits of the managers' zone reports, and methods of their types.

use std::net::IpAddr;

use crate::v1::{Flow, Host, Hosts, UnselectedContainer, ZoneReport, ZoneUnit, ZoneUnitKind};

/// The maximum number of units, of restarts, of lapsed paths and of similar names in one report.
pub const MAX_LISTED: usize = 128;

/// The maximum number of unselected containers in one report.
pub const MAX_UNSELECTED: usize = 32;

/// The maximum number of workloads that one report lists as selecting something.
pub const MAX_SELECTING: usize = 16384;

/// The maximum number of addresses in one message about host names, and of names for each.
pub const MAX_HOSTS: usize = 2048;
/// See [`MAX_HOSTS`].
pub const MAX_HOST_NAMES: usize = 4;

impl Host {
    /// The names of an address, as a zone on a node knows them.
    pub fn new(snid: u32, scid: u32, address: IpAddr, names: Vec<String>) -> Self {
        Self {
            snid,
            scid,
            address: address.to_string(),
            names,
        }
    }
}

impl From<Vec<Host>> for Hosts {
    fn from(hosts: Vec<Host>) -> Self {
        Self { hosts }
    }
}

impl Flow {
    /// The client's node and zone, and the server's address, if the server is outside and may have been looked up. A name
    /// server is always given by its address.
    pub fn outside_server(&self) -> Option<(u32, u32, IpAddr)> {
        const OUTSIDE: u32 = u32::MAX;
        let (snid, scid) = match (self.sscid, self.tscid, self.reply) {
            (_, OUTSIDE, false) => (self.ssnid, self.sscid),
            (OUTSIDE, _, true) => (self.tsnid, self.tscid),
            _ => return None,
        };
        let address: IpAddr = self.address.parse().ok().filter(|_| self.port != 53)?;
        Some((snid, scid, address.to_canonical()))
    }
}

impl ZoneUnit {
    /// `nginx.service (nginx[812])`, with a container in place of the unit, or the process alone. It is not escaped.
    pub fn label(&self) -> String {
        let process = format!("{}[{}]", self.comm, self.pid);
        match &self.container {
            Some(container) => format!("{container} ({process})"),
            None if self.unit.is_empty() => process,
            None => format!("{} ({process})", self.unit),
        }
    }

    /// Whether the unit's manager restarts it on request.
    pub fn is_restartable(&self) -> bool {
        let is_displaced = matches!(
            self.kind(),
            ZoneUnitKind::Stranded | ZoneUnitKind::OtherZone
        );
        is_displaced && self.obstacle.is_empty()
    }
}

impl UnselectedContainer {
    /// The code of the finding.
    pub const CODE: &str = "unselected-container";

    /// What is wrong. It is not escaped.
    pub fn message(&self) -> String {
        let who = match &self.container {
            Some(container) => container.to_string(),
            None => format!(
                "a container of an unsupported engine in the cgroup {}",
                self.cgroup
            ),
        };
        let zone = if self.confined {
            "dsi/unselected"
        } else {
            "default"
        };
        format!("no workload selects {who}, so it was started in {zone}")
    }

    /// How to fix it.
    pub fn fix(&self) -> &'static str {
        match &self.container {
            Some(it) if it.namespace.is_empty() => {
                r#"add a workload for it to a zone, such as <workload image="*"/>"#
            }
            Some(_) => r#"add a workload for it to a zone, such as <workload k8s_namespace="*"/>"#,
            None => {
                r#"add a workload for its unit or cgroup to a zone; image="*" does not match it"#
            }
        }
    }
}

impl ZoneReport {
    /// Whether the manager has begun to restart a unit under this policy, or has refused to.
    pub fn has_tried(&self, unit: &str) -> bool {
        self.restarts.iter().any(|it| it.unit == unit)
    }
}

/// The most held kernels in a node's report.
pub const MAX_HELD_KERNELS: usize = 4;
