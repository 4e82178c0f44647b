//! The settings that `dsictl net kubernetes` stores.

use dsi_api::journal::Act;
use dsi_api::roles::Role;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::State;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Kubernetes {
    /// The ranges of Services, which are private networks on each node that has a kubelet.
    pub(crate) services: Vec<IpNet>,
}

/// A request to replace or remove the Kubernetes settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KubernetesRequest {
    /// The journal entry.
    pub(crate) act: Act,
    /// The role that its author needs.
    pub(crate) takes: Role,
    pub(crate) settings: Option<Kubernetes>,
}

impl State {
    pub(crate) fn kubernetes(&self) -> Option<&Kubernetes> {
        self.kubernetes.as_ref()
    }
}
