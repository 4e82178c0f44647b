// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The zones of Kubernetes' own pods: one for the name servers, and one for the rest of each system namespace.
//!
//! One node shows only some of these pods, so their zones keep the network access that they had in `default`.

use dsi_engine::SystemPermission;

use super::{
    ports::Port,
    propose::{Allow, Zone},
};
use crate::container::{Container, Workload};

/// The namespaces of Kubernetes itself and of common network plugins. Their pods configure the node and serve DNS.
const SYSTEM_NAMESPACES: [&str; 7] = [
    "calico-apiserver",
    "calico-system",
    "cilium",
    "kube-flannel",
    "kube-system",
    "metallb-system",
    "tigera-operator",
];

/// The label of the cluster's name servers, in all common distributions.
const DNS_LABEL: (&str, &str) = ("k8s-app", "kube-dns");

/// The numbers of the capabilities that also need a permission (capabilities(7)). The first two are all that a privileged pod
/// gets.
const CAPABILITIES: [(u32, SystemPermission); 4] = [
    (12, SystemPermission::NetAdmin),
    (21, SystemPermission::SysAdmin),
    (16, SystemPermission::LoadModule),
    (39, SystemPermission::Bpf),
];

/// What a zone of pods is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Dns,
    System,
    Tenant,
}

impl Kind {
    pub(crate) fn of(container: &Container) -> Option<Self> {
        let namespace = &*container.names.namespace;
        let is_dns = container
            .labels
            .get(DNS_LABEL.0)
            .is_some_and(|it| it == DNS_LABEL.1);
        container.is_pod().then(|| match namespace {
            "kube-system" if is_dns => Self::Dns,
            _ if SYSTEM_NAMESPACES.contains(&namespace) => Self::System,
            _ => Self::Tenant,
        })
    }
}

/// A name server, which may run on another node.
pub(crate) fn name_server() -> Container {
    let mut container = Container::default();
    "kube-system".clone_into(&mut container.names.namespace);
    container.labels = [(DNS_LABEL.0.to_owned(), DNS_LABEL.1.to_owned())].into();
    container
}

/// The selector of a system pod's zone; `None` for any other container.
pub(crate) fn workload(container: &Container) -> Option<Workload> {
    let mut selected = name_server();
    match Kind::of(container)? {
        Kind::Tenant => return None,
        Kind::Dns => {}
        Kind::System => {
            selected.labels.clear();
            selected
                .names
                .namespace
                .clone_from(&container.names.namespace);
        }
    }
    selected.workload()
}

/// The permissions for a system pod's process that has these effective capabilities.
pub(crate) fn permissions(capabilities: u64) -> impl Iterator<Item = &'static str> {
    let has = move |it: &&(u32, SystemPermission)| capabilities >> it.0 & 1 == 1;
    let is_privileged = CAPABILITIES.iter().all(|it| has(&it));
    let needed = CAPABILITIES.iter().take(if is_privileged { 2 } else { 4 });
    needed.filter(has).map(|it| it.1.name())
}

/// Adds the rules between the zones of pods to those that are new.
pub(crate) fn connect(zones: &mut [Zone], kinds: &[Option<Kind>]) {
    let names = |kind| -> String {
        let zones = zones.iter().zip(kinds).filter(|it| *it.1 == Some(kind));
        zones.flat_map(|(zone, _)| [" ", &zone.name]).collect()
    };
    let (dns, system) = (names(Kind::Dns), names(Kind::System));
    let allow = |from: &str, to: &str, ports: &[Port]| Allow {
        from: from.trim().to_owned(),
        to: to.trim().to_owned(),
        ports: ports.into(),
        ..Allow::default()
    };
    let queries = [Port::tcp(53), Port::udp(53)];
    for (zone, kind) in zones.iter_mut().zip(kinds).filter(|it| !it.0.known) {
        let name = &zone.name;
        match kind {
            None => {}
            Some(Kind::Tenant) => {
                // NodeLocal DNSCache is among the system pods.
                let to = format!("{dns}{system}");
                zone.allows
                    .extend((!to.is_empty()).then(|| allow(name, &to, &queries)));
            }
            Some(Kind::Dns) => zone.allows.extend([
                allow(name, "outside", &queries),
                // The API server, behind its Service.
                allow(
                    name,
                    &format!("default outside{system}"),
                    &[443, 6443].map(Port::tcp),
                ),
                // The kubelet's probes.
                allow("default", name, &[]),
            ]),
            Some(Kind::System) => {
                zone.allows = vec![
                    allow(name, &format!("default outside{dns}{system}"), &[]),
                    allow("default outside", name, &[]),
                ];
                let remark = "REVIEW: part of Kubernetes; only administrators may create pods in this namespace";
                zone.remarks = vec![remark.to_owned()];
            }
        }
    }
}
