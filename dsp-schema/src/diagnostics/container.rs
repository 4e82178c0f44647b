// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Errors in container selectors and in their delegation.

/// An error in a container selector or in its delegation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContainerError {
    /// An attribute of a container selector has an empty value.
    Empty {
        /// The attribute's name.
        attribute: &'static str,
    },
    /// A malformed name, image, namespace or label requirement.
    Malformed {
        /// The kind of value that was expected.
        what: &'static str,
        /// The invalid value as it was written.
        found: String,
        /// The syntax rule that the value breaks.
        expected: &'static str,
        /// What the author probably meant.
        instead: Option<String>,
    },
    /// A `<workload>` that selects both containers and processes.
    Mixed {
        /// The attribute that selects containers.
        container: &'static str,
        /// The attribute that selects processes.
        process: &'static str,
    },
    /// `k8s_labels` without `k8s_namespace`.
    LabelsWithoutNamespace,
    /// Two label requirements that no pod meets together.
    ContradictoryLabels {
        /// The two contradictory requirements.
        requirements: [String; 2],
    },
    /// Identical selectors in two zones.
    Tie,
    /// A selector of a part beyond what its `<include>` delegates.
    NotDelegated {
        /// The scope of the selector.
        found: String,
        /// The name of the part's file.
        part: String,
    },
    /// A selector of a part that could take containers from a selector of the main document.
    Outranks {
        /// The name of the part's file.
        part: String,
    },
    /// Patterns of two parts that match a common name.
    DelegatedTwice {
        /// The attribute of the `<include>`.
        attribute: &'static str,
        /// The two overlapping patterns.
        patterns: [String; 2],
    },
    /// More selectors or delegated patterns than a policy may have.
    TooMany {
        /// The kind of item of which the policy has too many.
        what: &'static str,
        /// The maximum number of such items in a policy.
        most: usize,
    },
    /// A warning: a workload selects a container engine, whose containers then inherit its zone.
    EngineInZone {
        /// The engine's unit.
        unit: &'static str,
    },
}

impl ContainerError {
    pub(super) const fn code(&self) -> &'static str {
        match self {
            Self::Empty { .. } => "empty",
            Self::Malformed { .. } => "bad-selector",
            Self::Mixed { .. } => "mixed-workload",
            Self::LabelsWithoutNamespace => "labels-without-namespace",
            Self::ContradictoryLabels { .. } => "contradictory-labels",
            Self::Tie => "workload-tie",
            Self::NotDelegated { .. } | Self::Outranks { .. } => "not-delegated",
            Self::DelegatedTwice { .. } => "delegated-twice",
            Self::TooMany { .. } => "too-many",
            Self::EngineInZone { .. } => "engine-in-zone",
        }
    }

    pub(super) fn message(&self) -> String {
        match self {
            Self::Empty { attribute } => format!("{attribute} is empty"),
            Self::Malformed { what, found, .. } => format!("invalid {what} \"{found}\""),
            Self::Mixed { container, process } => {
                format!("{container} cannot be combined with {process}")
            }
            Self::LabelsWithoutNamespace => "k8s_labels needs k8s_namespace".into(),
            Self::ContradictoryLabels {
                requirements: [a, b],
            } => format!("no pod matches both {a} and {b}"),
            Self::Tie => "two zones select the same containers".into(),
            Self::NotDelegated { found, part } => {
                format!("{part} may not select containers by {found}")
            }
            Self::Outranks { part } => {
                format!("{part} may not select containers that the main document selects")
            }
            Self::DelegatedTwice {
                attribute,
                patterns: [a, b],
            } => format!("the {attribute} of two parts overlap: {a} and {b}"),
            Self::TooMany { what, most } => format!("the policy has more than {most} {what}"),
            Self::EngineInZone { unit } => {
                format!("containers that {unit} starts inherit this zone, whatever selects them")
            }
        }
    }

    pub(super) fn help(&self) -> String {
        match self {
            Self::Empty { attribute: "k8s_labels" } => "list requirements like app=web, or remove the attribute".into(),
            Self::Empty { .. } => "write a name, or * for any".into(),
            Self::Malformed { expected, instead: Some(instead), .. } => format!("write {instead}; {expected}"),
            Self::Malformed { expected, .. } => (*expected).into(),
            Self::Mixed { process, .. } => {
                format!("remove {process}, because all processes of a container share its zone; or write a second <workload>")
            }
            Self::LabelsWithoutNamespace => {
                "add the pods' namespace; with k8s_namespace=\"*\", anyone who can create a pod can choose this zone".into()
            }
            Self::ContradictoryLabels { .. } => "all requirements must hold; write a <workload> for each alternative".into(),
            Self::Tie => "remove one of the two, or distinguish them by container, image or k8s_labels".into(),
            Self::NotDelegated { .. } => {
                "a part needs a k8s_namespace within the k8s_namespaces of its <include>, or else a container within its \
                 containers; add it there, or move the <zone> to the main document"
                    .into()
            }
            Self::Outranks { .. } => "narrow this workload so that it excludes them, or remove the main document's".into(),
            Self::DelegatedTwice { .. } => "narrow the patterns so that no name matches both".into(),
            Self::TooMany { .. } => "merge them into patterns with *".into(),
            Self::EngineInZone { .. } => "remove this workload; container selectors apply only if the engine runs in default".into(),
        }
    }
}
