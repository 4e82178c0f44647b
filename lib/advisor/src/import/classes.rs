// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Divides all pods into classes: those of one namespace that the same policies and rules select.

mod existing;
mod index;
mod possible;

use super::{
    partition::Cell,
    sets::{SetId, Sets},
    workload::Workload,
};

pub(super) use self::{existing::existing, possible::possible};

#[derive(Debug)]
pub(super) struct Class<'a> {
    pub namespace: &'a str,
    pub cells: Vec<Cell<'a>>,
    /// The input's workloads in the class.
    pub workloads: Vec<&'a Workload>,
    /// Whether it has all pods of the namespace that are in no other class. These may have any labels.
    pub is_unknown: bool,
}

impl<'a> Class<'a> {
    /// The workloads by which an operator knows the class: its templates, or its pods if it has none.
    pub(crate) fn representatives(&self) -> impl Iterator<Item = &'a Workload> {
        let has_template = self.workloads.iter().any(|workload| workload.is_template);
        let workloads = self.workloads.iter().copied();
        workloads.filter(move |workload| workload.is_template == has_template)
    }
}

pub(super) struct Classes<'a> {
    /// The classes, grouped by namespace.
    pub all: Vec<Class<'a>>,
    /// The classes of each group, as a union of sets, by the [`Bound`](super::model::Bound) of the rule that uses it. A
    /// narrow rule applies to an unknown class if it selects all its pods, and a wide one if it may select any.
    pub members: Vec<[Vec<SetId>; 2]>,
    pub sets: Sets,
}
