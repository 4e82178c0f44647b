// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The contents of a `<workload>` that selects containers.

use dsi_engine::container::Selector;
use std::fmt;

/// The containers that a `<workload>` selects. An empty condition is absent. Each has one canonical spelling, so equal
/// selectors compare equal. It is displayed as the element's attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize)]
pub struct ContainerSelector {
    /// Pattern of the container's name.
    #[serde(rename = "container", skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Normalised pattern of the image.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image: String,
    /// Pattern of the pod's namespace.
    #[serde(rename = "k8s_namespace", skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Requirements on the pod's labels: sorted, without repetitions, and separated by commas.
    #[serde(rename = "k8s_labels", skip_serializing_if = "String::is_empty")]
    pub labels: String,
}

impl ContainerSelector {
    /// The attributes of a `<workload>` that select containers.
    pub(crate) const ATTRIBUTES: [&str; 4] = ["container", "image", "k8s_namespace", "k8s_labels"];

    /// The container selector as the engine's type, which matches containers and ranks selectors.
    pub fn view(&self) -> Selector<'_> {
        Selector {
            name: &self.name,
            image: &self.image,
            namespace: &self.namespace,
            labels: &self.labels,
        }
    }

    /// The values of [`Self::ATTRIBUTES`].
    pub(crate) fn texts(&self) -> [&str; 4] {
        [&self.name, &self.image, &self.namespace, &self.labels]
    }
}

impl From<Selector<'_>> for ContainerSelector {
    fn from(selector: Selector<'_>) -> Self {
        Self {
            name: selector.name.into(),
            image: selector.image.into(),
            namespace: selector.namespace.into(),
            labels: selector.labels.into(),
        }
    }
}

impl fmt::Display for ContainerSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (attribute, value) in Self::ATTRIBUTES.into_iter().zip(self.texts()) {
            if !value.is_empty() {
                write!(f, "{separator}{attribute}=\"{value}\"")?;
                separator = " ";
            }
        }
        Ok(())
    }
}
