// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What `drift` keeps of the import with which it compares, so that a workload that comes or goes changes no other zone.

use std::collections::HashMap;

use dsi_engine::container::Selector;

use super::{
    Zone,
    labels::{Labels, UNTESTED, is_value},
    zones,
};

#[derive(Clone, Debug, Default)]
pub(super) struct Earlier {
    /// Whether the zones are those of the workloads that existed, and not of all possible pods.
    pub is_by_workloads: bool,
    /// The name of each zone, by ScID.
    pub names: HashMap<u32, String>,
    /// The namespace and labels of a pod of each zone.
    pub pods: Vec<(String, Labels)>,
}

impl Earlier {
    /// Adds a pod that a `<workload>` selects.
    pub(crate) fn add_pod(&mut self, namespace: &str, labels: &str) {
        let selector = Selector {
            labels,
            ..Selector::default()
        };
        let required = selector.requirements().filter(|test| !test.negated);
        let labels = required.map(|test| (test.key.into(), test.value.unwrap_or(UNTESTED).into()));
        // The operator may have edited the selector, and only valid labels may reach another one.
        let mut labels: Labels = labels.collect();
        labels.retain(|_, value| is_value(value));
        self.pods.push((namespace.to_owned(), labels));
    }

    pub(crate) fn has(&self, zone: &Zone) -> bool {
        self.names.contains_key(&zone.scid)
    }

    /// Whether all zones are among these.
    pub(crate) fn is_within(&self, zones: &[Zone]) -> bool {
        zones.iter().filter(|zone| self.has(zone)).count() == self.names.len()
    }

    /// Whether a zone has only the access that all pods of the namespace have.
    pub(crate) fn has_zone_for_all(&self, namespace: &str) -> bool {
        self.names.contains_key(&zones::scid_for_all(namespace))
    }
}
