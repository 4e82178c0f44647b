// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! From running containers to zones and rules: a zone for each selector that [`Container::workload`] gives.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use dsi_engine::{ScId, SnId, container::Placement, instance::Instance};
use procfs::{FromRead, ProcessCGroups, process::Status};

use super::{
    error::InferError,
    existing::{Existing, Known},
    files::Needs,
    in_use,
    ports::{self, Listeners, Port, socket_inodes, sockets},
    propose::{Allow, Left, Proposal, Zone, extend_known, inbound, valid_name, zone},
    root::Root,
    system_pods::{self, Kind},
};
use crate::container::{Container, Workload};

/// Finds the container of a process, by its PID and cgroup.
pub type Describe<'a> = &'a dyn Fn(u32, &str) -> Option<Container>;

/// A running container.
#[derive(Default)]
pub struct Running {
    container: Container,
    /// The directory in /proc, the cgroup and the user of one of the container's processes.
    process: PathBuf,
    cgroup: String,
    user: u32,
    /// The effective capabilities of that process.
    capabilities: u64,
    /// The listening sockets of the container's network namespace, by inode.
    sockets: BTreeMap<u64, (Port, bool)>,
    listeners: Listeners,
}

impl Running {
    /// Whether `compose run` has started the container.
    fn is_one_off(&self) -> bool {
        let mut prefixes = self.container.one_off_prefixes().into_iter().flatten();
        prefixes.any(|it| self.container.names.name.starts_with(&it))
    }

    /// The container's ID, and the host's paths that it has mounted for writing.
    pub(crate) fn mounts(&self, root: &Root) -> (String, Needs) {
        let id = &self.container.names.id;
        (id.clone(), in_use::bind_mounts(root, &self.process, id))
    }
}

/// The containers that have a process in the root's /proc.
pub(crate) fn running(root: &Root, describe: Describe<'_>) -> Vec<Running> {
    let proc = Path::new("/proc");
    if ports::is_foreign(root) {
        return Vec::new();
    }
    let network = |process: &Path| root.link(&process.join("ns/net")).ok().flatten();
    let host = network(&proc.join("1"));
    let mut all = BTreeMap::new();
    let names = root.names(proc).unwrap_or_default();
    let pids: BTreeSet<u32> = names.iter().filter_map(|it| it.parse().ok()).collect();
    for pid in pids {
        let process = proc.join(pid.to_string());
        let text = |name| root.read(&process.join(name)).ok().flatten();
        let groups = text("cgroup").and_then(|it| ProcessCGroups::from_read(it.as_bytes()).ok());
        let unified = groups.into_iter().flatten().find(|it| it.hierarchy == 0);
        let cgroup = unified.map(|it| it.pathname).unwrap_or_default();
        let Some(container) = describe(pid, &cgroup) else {
            continue;
        };
        let running = all.entry(container.names.id.clone()).or_insert_with(|| {
            let status = text("status").and_then(|it| Status::from_read(it.as_bytes()).ok());
            // Nothing outside a container reaches its own loopback interface.
            let is_on_host = network(&process) == host;
            let sockets = sockets(root, &process).into_iter();
            let sockets = sockets.filter(|(_, (_, is_loopback))| is_on_host || !is_loopback);
            Running {
                container,
                process: process.clone(),
                cgroup,
                user: status.as_ref().map_or(0, |it| it.ruid),
                capabilities: status.map_or(0, |it| it.capeff),
                sockets: sockets.collect(),
                listeners: Listeners::default(),
            }
        });
        for inode in socket_inodes(root, &process) {
            if let Some((port, is_loopback)) = running.sockets.get(&inode) {
                running.listeners.add_port(*port, *is_loopback);
            }
        }
    }
    all.into_values().collect()
}

/// The zone for a group of containers: an existing zone, or a new one with its selector.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    Known(Known),
    New(Workload),
}

/// The zone of a container with the cgroup and user of `running`, or why it stays in `default`.
fn group(
    container: &Container,
    running: &Running,
    existing: Option<&Existing<'_>>,
) -> Result<Group, &'static str> {
    // The zone of a catch-all selector is for unknown containers, so it must not get this container's ports.
    let catch_all = existing.and_then(|it| container.catch_all(it.compiled()));
    if let Some(existing) = existing.filter(|_| catch_all.is_none()) {
        let policy = existing.compiled();
        let zone = match container.placement(policy, SnId::NONE) {
            Placement::Zone { zone, .. } => Some(zone),
            Placement::Tie { .. } => {
                return Err("equally specific selectors of two zones match it, so it cannot start");
            }
            Placement::Unselected => {
                let who = Instance {
                    cgroup: running.cgroup.as_bytes(),
                    user: running.user,
                };
                policy.find_on(SnId::NONE, |image| {
                    let selected = image.policy().workload(&who, &[], |_| false);
                    selected.filter(|it| it.has_cgroup).map(|it| it.zone)
                })
            }
        };
        if let Some(zone) = zone {
            return Ok(Group::Known(existing.selected(zone)));
        }
    }
    let workload = system_pods::workload(container).or_else(|| container.workload());
    let mut workload = workload.ok_or("it has neither a lasting name nor a known image")?;
    // A selector with only an image does not outrank the catch-all `container="*"`, so the new selector includes both.
    if catch_all.is_some_and(|it| !it.name.is_empty()) {
        workload.element = (workload.element).replace(" image=", " container=\"*\" image=");
    }
    Ok(Group::New(workload))
}

/// The Compose services whose one-off containers need selectors of their own, by the prefixes of those containers' names,
/// each with its new zone. An image can imitate a service's labels, so a service that another zone has or claims gets none.
fn one_off_owners(
    running: &[Running],
    existing: Option<&Existing<'_>>,
) -> BTreeMap<[String; 2], Workload> {
    let lasting = running.iter().filter(|it| !it.is_one_off());
    let lasting = lasting.filter_map(|it| Some((it, group(&it.container, it, existing).ok()?)));
    let lasting: Vec<_> = lasting.collect();
    let owner = |(running, own): &(&Running, Group)| {
        let (Group::New(workload), Some(prefixes)) = (own, running.container.one_off_prefixes())
        else {
            return None;
        };
        let is_selected = |prefix: &String| {
            let mut one_off = running.container.clone();
            one_off.names.name = format!("{prefix}{:012}", 0);
            group(&one_off, running, existing).is_ok_and(|found| {
                matches!(found, Group::Known(_)) || lasting.iter().any(|(_, it)| *it == found)
            })
        };
        let mut others = lasting.iter().filter(|(_, it)| it != own);
        let is_disputed =
            others.any(|(it, _)| it.container.one_off_prefixes().as_ref() == Some(&prefixes));
        (!is_disputed && !prefixes.iter().any(is_selected)).then(|| (prefixes, workload.clone()))
    };
    lasting.iter().filter_map(owner).collect()
}

impl Proposal {
    /// A note for the user if the proposal adds container selectors.
    pub fn container_note(&self) -> Option<&'static str> {
        let note = "the policy selects containers, so nodes need a module that reads policy image version 9, and once it is \
                    enforcing, containers start only while smd runs; --no-containers leaves them out";
        self.zones
            .iter()
            .any(|it| it.workload.is_some())
            .then_some(note)
    }
}

/// Adds the containers' zones to those of the services.
pub(crate) fn propose(
    proposal: &mut Proposal,
    running: Vec<Running>,
    existing: Option<&Existing<'_>>,
    base: u32,
) -> Result<(), InferError> {
    let mut groups = BTreeMap::<Group, Vec<Running>>::new();
    let mut left = BTreeSet::new();
    let owners = one_off_owners(&running, existing);
    for running in running {
        let container = &running.container;
        let names = &container.names;
        let owner = container.one_off_prefixes().and_then(|it| owners.get(&it));
        let owner = owner.map(|it| Ok(Group::New(it.clone())));
        match owner.unwrap_or_else(|| group(container, &running, existing)) {
            Ok(group) => groups.entry(group).or_default().push(running),
            Err(reason) => drop(left.insert((format!("container {}", names.label()), reason))),
        }
    }
    proposal.left.extend(left.into_iter().map(|(unit, reason)| {
        let reason = reason.to_owned();
        Left { unit, reason }
    }));
    let (dns, first) = (system_pods::name_server(), proposal.zones.len());
    let has_pods = groups.values().flatten().any(|it| it.container.is_pod());
    let dns_group = || group(&dns, &Running::default(), existing).ok();
    if let Some(group) = has_pods.then(dns_group).flatten() {
        groups.entry(group).or_default();
    }
    let mut kinds = Vec::new();
    for (group, members) in groups {
        let kind = Kind::of(members.first().map_or(&dns, |it| &it.container));
        let mut listeners = Listeners::default();
        for member in &members {
            listeners.extend(&member.listeners);
        }
        let mut zone = match (group, existing) {
            (Group::Known(known), Some(policy)) => {
                let mut zone = zone(known.scid, known.name.clone(), &[]);
                extend_known(&mut zone, known, listeners, policy);
                zone
            }
            (Group::Known(_), None) => continue,
            (Group::New(mut workload), _) => {
                let owned = owners.iter().filter(|(_, it)| **it == workload);
                let prefixes = owned.flat_map(|(prefixes, _)| prefixes);
                let more: String = prefixes
                    .map(|it| format!("<workload container=\"{it}*\"/>"))
                    .collect();
                workload.element += &more;
                new_zone(proposal, workload, listeners, existing, base)?
            }
        };
        let containers = members.iter().map(|it| it.container.names.clone());
        zone.containers = containers.collect();
        // Leave out the image of a pod's sandbox container, which is the same in every pod.
        let images = members.iter().map(|it| &it.container);
        let images = images.filter(|it| !(it.is_pod() && it.names.name.is_empty()));
        let images = images
            .map(Container::image_name)
            .filter(|it| !it.is_empty());
        zone.images = images.map(str::to_owned).collect();
        if kind == Some(Kind::System) && !zone.known {
            let capabilities = members.iter().map(|it| it.capabilities);
            zone.system = capabilities.flat_map(system_pods::permissions).collect();
        }
        proposal.zones.push(zone);
        kinds.push(kind);
    }
    system_pods::connect(&mut proposal.zones[first..], &kinds);
    Ok(())
}

fn new_zone(
    proposal: &Proposal,
    workload: Workload,
    listeners: Listeners,
    existing: Option<&Existing<'_>>,
    base: u32,
) -> Result<Zone, InferError> {
    let new = proposal.zones.iter().filter(|it| !it.known);
    let next = new.map(|it| it.scid + 1).max().unwrap_or(base);
    let scid = ScId(existing.map_or(next, |policy| policy.free_scid(next)));
    if scid == ScId::OUTSIDE {
        return Err(InferError::NoScid { base });
    }
    let is_taken = |name: &str| {
        proposal.zones.iter().any(|it| it.name == name)
            || existing.is_some_and(|policy| policy.has_name(name))
    };
    let stem = valid_name(&workload.name);
    let (mut name, mut number) = (stem.clone(), 1);
    while is_taken(&name) {
        number += 1;
        name = format!("{stem}-{number}");
    }
    let mut zone = zone(scid, name, &[]);
    if listeners.ports.is_empty() {
        zone.remarks.push("no listening socket found".to_owned());
    }
    zone.workload = Some(workload.element);
    zone.allows = inbound(&zone.name, listeners, |_, _| true);
    // Allow DNS to the runtime's or the node's resolver.
    zone.allows.push(Allow {
        from: zone.name.clone(),
        to: "default".to_owned(),
        ports: vec![Port::tcp(53), Port::udp(53)],
        ..Allow::default()
    });
    Ok(zone)
}

#[cfg(test)]
mod tests;
