// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The released inputs of the image writer.

use crate::compile::image::{ContainerRule, Draft, Named, UnixRule, Workload, WriteError};
use dsi_engine::image::{
    ConditionEntry, HostingEntry, NetworkEntry, OutsideEntry, PortEntry, ProcessEntry,
    ProgramEntry, SocketEntry, SocketLabelEntry, SystemEntry, TransitionEntry,
};

/// The settings and table entries of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Version of the policy, 1 or more.
    pub version: u64,
    /// UUID of the cluster.
    pub cluster: [u8; 16],
    /// SHA-256 of the XML.
    pub source_sha256: [u8; 32],
    /// Whether denials are enforced.
    pub enforcing: bool,
    /// Whether an access that no rule covers is allowed.
    pub default_allow: bool,
    /// Whether denied packets are answered with a rejection.
    pub reject: bool,
    /// The module may be unloaded while the policy is enforcing.
    pub unload: bool,
    /// Whether each TCP segment carries a label; otherwise only the handshake's segments do.
    pub every_packet: bool,
    /// Number of rules: the largest rule id.
    pub rules: u32,
    /// The socket label entries. No two have the same key.
    pub labels: Vec<SocketLabelEntry>,
    /// The socket permission entries. No two have the same key and rule.
    pub sockets: Vec<SocketEntry>,
    /// The network permission entries. No two have the same key and rule.
    pub networks: Vec<NetworkEntry>,
    /// The transition entries. No two have the same key.
    pub transitions: Vec<TransitionEntry>,
    /// The hosting entries. No two have the same key. Each ScID also has an entry for node 0.
    pub hostings: Vec<HostingEntry>,
    /// The process permission entries. No two have the same key and rule.
    pub processes: Vec<ProcessEntry>,
    /// The system permission entries. No two have the same key and rule.
    pub systems: Vec<SystemEntry>,
    /// Network permissions for addresses outside.
    pub outsides: Vec<OutsideEntry>,
    /// The conditions, one for each rule whose entries have the conditional bit.
    pub conditions: Vec<ConditionEntry>,
    /// Transitions with conditions, no two with the same parent, binary, name and user.
    pub instances: Vec<Named>,
}

/// What versions 6, 8 and 9 of the image format add to [`Contents`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extensions {
    /// Network permissions between zones for some ports.
    pub ports: Vec<PortEntry>,
    /// Workload selectors, one for each rule at most.
    pub workloads: Vec<Workload>,
    /// Permissions on AF_UNIX sockets by name; no two with the same zones, path and rule.
    pub unix: Vec<UnixRule>,
    /// The kernel's own sockets count as the default zone's.
    pub kernel_as_default: bool,
    /// The entries that restrict a zone's programs or pin a program, none twice. Each zone with a pin also has a
    /// restriction. They need image format version 8.
    pub programs: Vec<ProgramEntry>,
    /// Container selectors in the order of their rules, one for each rule at most. They need image format version 9.
    pub containers: Vec<ContainerRule>,
}

/// The settings that version 7 of the image format adds to [`Contents`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetworkSettings {
    /// All traffic between nodes must use the tunnel.
    pub encrypt_all: bool,
    /// Whether each manager closes its node to machines that are not members of the cluster.
    pub perimeter: bool,
}

impl Contents {
    /// Writes the image. The same contents give the same bytes, in whatever order they come.
    pub fn write(&self) -> Result<Vec<u8>, WriteError> {
        self.write_with(&Extensions::default())
    }

    /// The image with extensions, in the oldest version of the format that can hold it. Texts, and a rule's entries for
    /// the same ends, stay in the order in which they come.
    pub fn write_with(&self, extensions: &Extensions) -> Result<Vec<u8>, WriteError> {
        self.write_all(extensions, NetworkSettings::default())
    }

    /// Like [`Self::write_with`], with the settings of image format version 7.
    pub fn write_all(
        &self,
        extensions: &Extensions,
        network: NetworkSettings,
    ) -> Result<Vec<u8>, WriteError> {
        let draft = Draft {
            version: self.version,
            cluster: self.cluster,
            source_sha256: self.source_sha256,
            enforcing: self.enforcing,
            default_allow: self.default_allow,
            reject: self.reject,
            unload: self.unload,
            every_packet: self.every_packet,
            rules: self.rules,
            labels: self.labels.clone(),
            sockets: self.sockets.clone(),
            networks: self.networks.clone(),
            transitions: self.transitions.clone(),
            hostings: self.hostings.clone(),
            processes: self.processes.clone(),
            systems: self.systems.clone(),
            outsides: self.outsides.clone(),
            conditions: self.conditions.clone(),
            instances: self.instances.clone(),
            ports: extensions.ports.clone(),
            workloads: extensions.workloads.clone(),
            unix: extensions.unix.clone(),
            kernel_as_default: extensions.kernel_as_default,
            programs: extensions.programs.clone(),
            containers: extensions.containers.clone(),
            encrypt_all: network.encrypt_all,
            perimeter: network.perimeter,
            ..Draft::default()
        };
        draft.write()
    }
}
