// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares a cluster's current objects with a policy that was imported earlier (`dsictl policy drift`).

mod pods;
mod section;

use dsi_engine::text::escape_unprintable;
use serde::Serialize;

use super::{File, ImportError, Imported, Settings, translate};
use crate::policy::NamedPolicy;

pub use self::pods::{PodCheck, RunningContainer};

/// What the objects of a cluster say now, beside a policy that was imported earlier.
pub struct Cluster<'a> {
    policy: &'a NamedPolicy,
    section: section::Section<'a>,
    imported: Imported,
    pods: pods::Pods,
}

/// What a policy lacks for the workloads whose combination of labels it does not know.
#[derive(Debug, Default, Serialize)]
pub struct Additions {
    new_workloads: Vec<NewWorkload>,
    /// The lines for the imported section. There are none if the policies' selectors have changed too.
    lines_to_add: Vec<String>,
}

#[derive(Debug, Serialize)]
struct NewWorkload {
    workload: String,
    zone: String,
}

impl Additions {
    /// Whether the policy has a zone for every workload.
    pub fn is_empty(&self) -> bool {
        self.new_workloads.is_empty() && self.lines_to_add.is_empty()
    }

    /// A line for each workload, and the lines to add. They are safe for a terminal.
    pub fn lines(&self) -> Vec<String> {
        let line =
            |new: &NewWorkload| format!("+ {} needs the new zone {}", new.workload, new.zone);
        let mut lines: Vec<String> = self.new_workloads.iter().map(line).collect();
        if !self.lines_to_add.is_empty() {
            lines.push("add these lines at the end of the imported section:".to_owned());
        }
        let lines = lines.iter().chain(&self.lines_to_add);
        lines.map(|line| escape_unprintable(line)).collect()
    }
}

impl<'a> Cluster<'a> {
    /// Imports the policy objects of some files, and reads their Pod objects. The zones of `policy` are kept even if
    /// their workloads are gone, because they are still right.
    pub fn read(
        files: &[File],
        settings: &Settings,
        policy: &'a NamedPolicy,
    ) -> Result<Self, ImportError> {
        let section = section::Section::of(&policy.name, &policy.source)?;
        let mut pods = pods::Pods::default();
        let imported = translate(files, settings, Some(&section.zones), |pod| pods.add(pod))?;
        Ok(Self {
            policy,
            section,
            imported,
            pods,
        })
    }

    /// The result of the import.
    pub fn imported(&self) -> &Imported {
        &self.imported
    }

    /// The workloads for which the policy has no zone.
    pub fn additions(&self) -> Additions {
        let zones = self.imported.zones.iter();
        let new = zones.filter(|zone| !self.section.zones.has(zone));
        let new = new.flat_map(|zone| {
            zone.workloads.iter().map(|workload| NewWorkload {
                workload: workload.clone(),
                zone: zone.name.clone(),
            })
        });
        Additions {
            new_workloads: new.collect(),
            lines_to_add: self.imported.additions.lines().map(str::to_owned).collect(),
        }
    }

    /// The policy's imported section with the [additions](Self::additions), and that of the new import, each as a policy
    /// of its own. They make the same decisions unless the cluster's policies have changed, whatever the operator has
    /// added around the section.
    pub fn sections(&self) -> Result<[NamedPolicy; 2], ImportError> {
        let new = section::Section::of("the cluster", self.imported.document.as_bytes())?;
        let mut old = self.section.clone();
        old.resolvers.retain(|it| new.resolvers.contains(it));
        old.body += &self.imported.additions;
        Ok([old.compile()?, new.compile()?])
    }

    /// Whether the input has a running pod.
    pub fn has_pods(&self) -> bool {
        !self.pods.is_empty()
    }

    /// Finds the running containers to which the policy would now give another zone, by their pods' current labels.
    pub fn check_pods(&self, running: &[RunningContainer<'_>]) -> PodCheck {
        self.pods.check(&self.policy.policy, running)
    }
}
