//! What an engine has recorded about a container.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use dsi_engine::container::{self, Placement, Reference, normalise_image};
use dsi_engine::image::ContainerEntry;
use dsi_engine::{Image, ScId};

use super::error::{Cause, Unclassified};

/// The engine that manages a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Runtime {
    /// Docker.
    Docker,
    /// podman, run by root.
    Podman,
    /// containerd, with any client but Docker.
    Containerd,
}

impl Runtime {
    /// `docker`, `podman` or `containerd`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
            Self::Containerd => "containerd",
        }
    }
}

impl fmt::Display for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The description of a container. The user who started the container chooses its texts, such as its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    /// The engine that manages the container.
    pub runtime: Runtime,
    /// The container's full ID in its engine.
    pub id: String,
    /// The container's name. In a pod, the name in the pod's specification, which is empty for the sandbox.
    pub name: String,
    /// The normalised reference of its image. Empty if it was started from an image's ID or from a directory.
    pub image: String,
    /// The image's ID and manifest digests, each as `sha256:HEX`.
    pub digests: Vec<String>,
    /// The container's Kubernetes pod.
    pub pod: Option<Pod>,
    /// The container's Docker Compose project and service. They come from labels, which an image can set, so they never
    /// select a zone.
    pub compose: Option<(String, String)>,
}

impl Description {
    /// Whether it is the container that holds a pod's namespaces.
    pub fn is_sandbox(&self) -> bool {
        self.pod.is_some() && self.name.is_empty()
    }
}

/// A Kubernetes pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    /// The pod's Kubernetes namespace.
    pub namespace: String,
    /// The pod's name within its namespace.
    pub name: String,
    /// The pod's labels when its sandbox was created.
    pub labels: BTreeMap<String, String>,
}

/// Normalises the container image reference `given`; empty if it is an image ID. `id` is the image's full ID, if
/// `given` may be an abbreviation of it.
pub(super) fn reference(given: &str, id: Option<&str>) -> String {
    let is_id = id.is_some_and(|id| id.trim_start_matches("sha256:").starts_with(given));
    let reference = normalise_image(given);
    match is_id || reference.starts_with("sha256:") {
        true => String::new(),
        false => reference,
    }
}

/// How much an engine knows about the digests of a container's image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Digests {
    /// The engine's record of them is gone or unreadable.
    Unknown,
    /// The image was built or loaded, and has only an ID. It may still be a copy of a registry's image.
    OnlyId,
    Known,
}

/// An identified container.
#[derive(Clone, Debug)]
pub struct Found {
    pub(super) description: Arc<Description>,
    pub(super) digests: Digests,
}

impl Found {
    pub(super) fn new(mut description: Description, digests: Digests) -> Self {
        description.digests.sort_unstable();
        description.digests.dedup();
        Self {
            description: Arc::new(description),
            digests,
        }
    }

    /// What the container's engine has recorded.
    pub fn description(&self) -> &Arc<Description> {
        &self.description
    }

    /// The container's zone under a policy and the rule that selects it; `None` if no selector matches.
    ///
    /// # Errors
    /// Selectors of different zones tie, or the answer depends on a digest that is unknown.
    pub fn place(&self, policy: &Image<'_>) -> Result<Option<(ScId, u32)>, Unclassified> {
        let own = &*self.description;
        let digests: Vec<&str> = own.digests.iter().map(String::as_str).collect();
        let labels = own.pod.iter().flat_map(|pod| &pod.labels);
        let labels: Vec<(&str, &str)> = labels.map(|(key, it)| (&**key, &**it)).collect();
        let container = container::Container {
            name: &own.name,
            image: &own.image,
            digests: &digests,
            pod: own.pod.as_ref().map(|pod| container::Pod {
                namespace: &pod.namespace,
                labels: &labels,
            }),
        };
        self.check_digests(policy, &container)
            .map_err(|cause| self.error(cause))?;
        match policy.place(&container) {
            Placement::Unselected => Ok(None),
            Placement::Zone { zone, rule } => Ok(Some((zone, rule))),
            Placement::Tie { rules } => Err(self.error(Cause::Tie(rules))),
        }
    }

    /// Fails if a digest that the image may have would put the container elsewhere.
    fn check_digests(
        &self,
        policy: &Image<'_>,
        container: &container::Container<'_>,
    ) -> Result<(), Cause> {
        let cause = match self.digests {
            Digests::Known => return Ok(()),
            Digests::OnlyId => Cause::NeverPulled,
            Digests::Unknown => Cause::UnknownDigest,
        };
        let zone = |container: &container::Container<'_>| match policy.place(container) {
            Placement::Zone { zone, .. } => Some(zone),
            Placement::Unselected | Placement::Tie { .. } => None,
        };
        let own_zone = zone(container);
        let mut result = Ok(());
        for entry in policy.selectors::<ContainerEntry>() {
            let selector = policy.selector(&entry);
            let image = Reference::split(selector.image);
            if image.digest.is_empty() {
                continue;
            }
            // The policy names this very image, by its ID.
            if selector.matches(container) {
                return Ok(());
            }
            let supposed = container::Container {
                digests: &[image.digest],
                ..*container
            };
            // A digest alone would refuse every image that was built on the node.
            let has_name = !image.name.is_empty() || selector.name.contains(|c| c != '*');
            let is_possible = self.digests == Digests::Unknown || has_name;
            if is_possible && selector.matches(&supposed) && zone(&supposed) != own_zone {
                result = Err(cause.clone());
            }
        }
        result
    }

    /// The error for a process of this container that has no zone because it has not called exec.
    pub fn without_exec(&self, pid: u32) -> Unclassified {
        self.error(Cause::NoExec(pid))
    }

    fn error(&self, cause: Cause) -> Unclassified {
        let own = &*self.description;
        match &own.pod {
            Some(pod) => cause.of(&format!("{}/{}/{}", pod.namespace, pod.name, own.name)),
            None => cause.of(&own.name),
        }
    }
}

impl From<Description> for Found {
    fn from(description: Description) -> Self {
        Self::new(description, Digests::Known)
    }
}
