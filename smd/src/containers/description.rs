//! What an engine has recorded about a container.

use std::collections::BTreeMap;
use std::fmt;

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

/// A container. Its texts are chosen by whoever started it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    /// Its engine.
    pub runtime: Runtime,
    /// The engine's full ID.
    pub id: String,
    /// Its name. In a pod, the name in the pod's specification, which is empty for the sandbox.
    pub name: String,
    /// The normalised reference of its image. Empty if it was started from an image's ID or from a directory.
    pub image: String,
    /// The image's ID and manifest digests, each as `sha256:HEX`.
    pub digests: Vec<String>,
    /// Its Kubernetes pod.
    pub pod: Option<Pod>,
}

/// A Kubernetes pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its labels when its sandbox was created.
    pub labels: BTreeMap<String, String>,
}
