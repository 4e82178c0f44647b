// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Warns of a policy for pods in a cluster that does not know their networks.

use dsp_schema::policy::Body;

use super::Warning;
use crate::policy::NamedPolicy;

/// The warning for a cluster that is not set up for Kubernetes; `None` if the policy selects no pod.
pub fn unknown_networks(asked: &NamedPolicy) -> Option<Warning> {
    let selects_pods = |body: &Body| matches!(body, Body::Container { selector, .. } if !selector.view().namespace.is_empty());
    let mut rules = asked.policy.model().rules.iter();
    rules.any(|it| selects_pods(&it.body)).then(|| Warning {
        code: "pod-network-unknown",
        message: format!(
            "{} selects pods, but the cluster is not set up for Kubernetes: pods of other nodes and Services may count as \
             `outside`, and denies between pods then do not hold",
            asked.name
        ),
        help: "run `dsictl net kubernetes`".to_owned(),
    })
}
