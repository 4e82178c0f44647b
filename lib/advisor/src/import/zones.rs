// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Makes zones of the classes of pods, and gives each a name, a ScID and workloads.

use std::collections::{BTreeSet, HashMap, HashSet};

use serde::Serialize;

use super::{
    Settings,
    classes::Class,
    earlier::Earlier,
    error::{Budget, ImportError},
    model::{Bound, Input},
    names::{self, Names},
    partition,
    ports::PortsId,
    sets::{SetId, Sets},
    traffic::Traffic,
};

/// The range of ScIDs for imported zones, far above the ScIDs that people choose by hand.
const SCIDS: std::ops::Range<u32> = 100_000_000..1_000_000_000;

/// A zone of an imported policy.
#[derive(Debug, Serialize)]
pub struct Zone {
    /// The zone's name, derived from its namespace and its workloads or labels.
    pub name: String,
    /// The zone's ScID, a hash of its selectors.
    pub scid: u32,
    /// The namespace of the zone's pods; `*` for all namespaces that have no zones of their own.
    pub namespace: String,
    /// The `k8s_labels` of each workload; empty for a workload without any.
    pub labels: Vec<String>,
    /// The policies that select any of the zone's pods, as `NAMESPACE/NAME` or `NAME`.
    pub policies: BTreeSet<String>,
    /// The input's workloads in the zone, as `KIND NAMESPACE/NAME`. The text is not trusted.
    pub workloads: BTreeSet<String>,
    /// The classes of pods in the zone. The first class represents all of them.
    #[serde(skip)]
    pub(super) classes: Vec<usize>,
}

/// One zone for each class, which has one cell. So a zone's selector and ScID depend on no other workload.
pub(super) fn separate(classes: &[Class<'_>], earlier: Option<&Earlier>) -> Vec<Zone> {
    let mut zones = Vec::new();
    let mut stems = Vec::new();
    let mut scids = HashSet::new();
    for members in classes.chunk_by(|a, b| a.namespace == b.namespace) {
        stems.extend(names::by_workloads(members));
        for (position, class) in members.iter().enumerate() {
            let mut selector = class.cells[0].selector(true);
            let scid = unique_scid(class.namespace, &selector, &mut scids);
            // The last class has all pods that no other has.
            if position == members.len() - 1 {
                selector.clear();
            }
            let workloads = class.representatives().map(|workload| {
                let owner = &workload.owner;
                format!("{} {}/{}", owner.kind, workload.namespace, owner.name)
            });
            zones.push(Zone {
                name: String::new(),
                scid,
                namespace: class.namespace.to_owned(),
                labels: vec![selector],
                policies: BTreeSet::new(),
                workloads: workloads.collect(),
                classes: vec![zones.len()],
            });
        }
    }
    let mut names = Names::default();
    for zone in &mut zones {
        if let Some(name) = earlier.and_then(|earlier| earlier.names.get(&zone.scid)) {
            names.reserve(name);
            zone.name.clone_from(name);
        }
    }
    // The zones without labels come first, so that no workload takes their names.
    let mut unnamed = Vec::from_iter(zones.iter_mut().zip(stems));
    unnamed.retain(|(zone, _)| zone.name.is_empty());
    unnamed.sort_by_key(|(zone, _)| !classes[zone.classes[0]].cells[0].labels.is_empty());
    for (zone, stem) in unnamed {
        zone.name = names.unique(&zone.namespace, &stem);
    }
    zones
}

/// One zone for the classes of a namespace that behave alike.
pub(super) fn merged(
    classes: &[Class<'_>],
    traffic: &mut Traffic,
    settings: &Settings,
    budget: &mut Budget,
) -> Result<Vec<Zone>, ImportError> {
    let (mut zones, mut names, mut scids) = (Vec::new(), Names::default(), HashSet::new());
    let between = traffic.matrix(budget)?;
    let indexes: Vec<usize> = (0..classes.len()).collect();
    for members in indexes.chunk_by(|a, b| classes[*a].namespace == classes[*b].namespace) {
        let namespace = classes[members[0]].namespace;
        let mut groups: Vec<_> = (merge(members, &between, traffic, settings).into_iter())
            .flat_map(|group| {
                let mut cells: Vec<_> = group
                    .iter()
                    .flat_map(|class| &classes[*class].cells)
                    .collect();
                cells.sort_by_key(|cell| (cell.labels.len(), &cell.labels));
                // One class of pods can hold several applications, such as the peers of one rule, so it may have to be
                // split into several zones.
                let size = match is_opened(group[0], traffic, settings) {
                    true => 1,
                    false => cells.len(),
                };
                let parts = cells.chunks(size).map(|it| (group.clone(), it.to_vec()));
                parts.collect::<Vec<_>>()
            })
            .collect();
        groups.sort_by_key(|(_, cells)| (cells[0].labels.is_empty(), &cells[0].labels));
        let is_alone = groups.len() == 1;
        let mut placed = Vec::new();
        for (group, cells) in &groups {
            placed.extend(cells.iter().map(|cell| (zones.len(), *cell)));
            let selectors = cells.iter().filter(|_| !is_alone);
            let selectors: Vec<_> = selectors.map(|cell| cell.selector(true)).collect();
            zones.push(Zone {
                name: names.unique(namespace, &names::by_labels(cells, is_alone)),
                scid: unique_scid(namespace, &selectors.join(" "), &mut scids),
                namespace: namespace.to_owned(),
                labels: Vec::new(),
                policies: BTreeSet::new(),
                workloads: BTreeSet::new(),
                classes: group.clone(),
            });
        }
        for (zone, labels) in partition::workloads(placed, budget)? {
            zones[zone].labels.push(labels);
        }
    }
    Ok(zones)
}

/// Gives each zone the policies that select it. `members` has the classes of each group.
pub(super) fn add_policies(
    zones: &mut [Zone],
    input: &Input,
    members: &[[Vec<SetId>; 2]],
    sets: &Sets,
    budget: &mut Budget,
) -> Result<(), ImportError> {
    let mut policies = HashMap::<usize, Vec<&String>>::new();
    for (group, members) in input.groups.iter().zip(members) {
        for set in (members[Bound::Narrow as usize].iter()).filter(|_| group.is_subject) {
            budget.spend(sets.get(*set).len() * 3)?;
            for class in sets.get(*set) {
                let policy = &input.policies[group.policy];
                policies.entry(*class).or_default().push(policy);
            }
        }
    }
    for zone in zones {
        let own = zone.classes.iter().filter_map(|class| policies.get(class));
        budget.spend(own.clone().flatten().count() * Budget::ALLOCATION)?;
        zone.policies = own.flatten().copied().cloned().collect();
    }
    Ok(())
}

/// Whether `allow_within_zones` allows more traffic among a class's pods than the NetworkPolicies do. The zone of such
/// a class must have only one cell of pods.
fn is_opened(class: usize, traffic: &Traffic, settings: &Settings) -> bool {
    settings.allow_within_zones && traffic.within[class] != PortsId::ALL
}

/// Groups the classes of pods that are allowed the same traffic with every peer.
fn merge(
    classes: &[usize],
    between: &[Vec<PortsId>],
    traffic: &Traffic,
    settings: &Settings,
) -> Vec<Vec<usize>> {
    let mut groups = HashMap::<_, Vec<usize>>::new();
    for &class in classes {
        let incoming: Vec<_> = between.iter().map(|row| row[class]).collect();
        let apart = is_opened(class, traffic, settings).then_some(class);
        let key = (&between[class], incoming, &traffic.external[class], apart);
        groups.entry(key).or_default().push(class);
    }
    groups.into_values().collect()
}

/// The ScID of a zone whose access is right, or too little, for every pod of a namespace.
pub(super) fn scid_for_all(namespace: &str) -> u32 {
    unique_scid(namespace, "", &mut HashSet::new())
}

/// A running pod keeps its ScID, so the next import must not give that number to other pods, as sequential numbering
/// would. The ScID is therefore a hash (FNV-1a) of the namespace and the exact selectors of all the zone's cells.
fn unique_scid(namespace: &str, selectors: &str, taken: &mut HashSet<u32>) -> u32 {
    let text = format!("{namespace}/{selectors}");
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let mut hash = text.bytes().fold(0x811c_9dc5, step);
    loop {
        let scid = SCIDS.start + hash % (SCIDS.end - SCIDS.start);
        if taken.insert(scid) {
            return scid;
        }
        hash = hash.wrapping_add(1);
    }
}
