// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Merges the classes of a namespace that behave alike into zones, and gives each a name, a ScID and workloads.

use std::collections::{BTreeSet, HashMap, HashSet};

use dsp_schema::MAX_NAME;
use serde::Serialize;

use super::{
    Settings,
    classes::{Class, OTHERS},
    error::{Budget, ImportError},
    model::Input,
    partition::{self, Cell},
    ports::PortsId,
    traffic::Traffic,
};

/// The range of ScIDs for imported zones, far above the ScIDs that people choose by hand.
const SCIDS: std::ops::Range<u32> = 100_000_000..1_000_000_000;

/// A zone of an imported policy.
#[derive(Debug, Serialize)]
pub struct Zone {
    /// The zone's name, derived from its namespace and labels.
    pub name: String,
    /// The zone's ScID, a hash of its selectors.
    pub scid: u32,
    /// The namespace of the zone's pods; `*` for all namespaces that have no zones of their own.
    pub namespace: String,
    /// The `k8s_labels` of each workload; empty for a workload without any.
    pub labels: Vec<String>,
    /// The policies that select any of the zone's pods, as `NAMESPACE/NAME` or `NAME`.
    pub policies: BTreeSet<String>,
    /// The classes of pods in the zone. The first class represents all of them.
    #[serde(skip)]
    pub(super) classes: Vec<usize>,
}

pub(super) fn of(
    input: &Input,
    classes: &[Class<'_>],
    traffic: &Traffic,
    settings: &Settings,
    budget: &mut Budget,
) -> Result<Vec<Zone>, ImportError> {
    let (mut zones, mut names, mut scids) = (Vec::new(), HashSet::new(), HashSet::new());
    let indexes: Vec<usize> = (0..classes.len()).collect();
    for members in indexes.chunk_by(|a, b| classes[*a].namespace == classes[*b].namespace) {
        let namespace = classes[members[0]].namespace;
        let mut groups: Vec<_> = (merge(members, traffic, settings).into_iter())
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
        let mut placed = Vec::new();
        for (group, cells) in &groups {
            placed.extend(cells.iter().map(|cell| (zones.len(), *cell)));
            let policies = || {
                group
                    .iter()
                    .flat_map(|class| classes[*class].policies(input))
            };
            budget.spend(policies().count() * Budget::ALLOCATION)?;
            zones.push(Zone {
                name: name(namespace, cells, groups.len() == 1, &mut names),
                scid: scid(namespace, cells, groups.len() == 1, &mut scids),
                namespace: namespace.to_owned(),
                labels: Vec::new(),
                policies: policies().cloned().collect(),
                classes: group.clone(),
            });
        }
        for (zone, labels) in partition::workloads(placed, budget)? {
            zones[zone].labels.push(labels);
        }
    }
    Ok(zones)
}

/// Whether `allow_within_zones` allows more traffic among a class's pods than the NetworkPolicies do. The zone of such
/// a class must have only one cell of pods.
fn is_opened(class: usize, traffic: &Traffic, settings: &Settings) -> bool {
    settings.allow_within_zones && traffic.between[class][class] != PortsId::ALL
}

/// Groups the classes of pods that are allowed the same traffic with every peer.
fn merge(classes: &[usize], traffic: &Traffic, settings: &Settings) -> Vec<Vec<usize>> {
    let mut groups = HashMap::<_, Vec<usize>>::new();
    for &class in classes {
        let outgoing = &traffic.between[class];
        let incoming: Vec<_> = traffic.between.iter().map(|row| row[class]).collect();
        let apart = is_opened(class, traffic, settings).then_some(class);
        let key = (outgoing, incoming, &traffic.external[class], apart);
        groups.entry(key).or_default().push(class);
    }
    groups.into_values().collect()
}

/// A zone name of the form `NAMESPACE.VALUES`. `cells` begins with those that have the fewest labels.
fn name(
    namespace: &str,
    cells: &[&Cell<'_>],
    is_alone: bool,
    taken: &mut HashSet<String>,
) -> String {
    let simplest = cells
        .iter()
        .take_while(|cell| cell.labels.len() == cells[0].labels.len());
    let words: Vec<String> = simplest.map(|cell| words(cell)).collect();
    let pods = match &words[..] {
        _ if is_alone => "pods".to_owned(),
        [one] if one.is_empty() => "other".to_owned(),
        [first, _, _, _, ..] => format!("{first}_etc"),
        few => few.join("_or_"),
    };
    let mut stem = match namespace {
        OTHERS => format!("other_namespaces.{pods}"),
        _ if namespace.starts_with(|c: char| c.is_ascii_digit()) => format!("_{namespace}.{pods}"),
        _ => format!("{namespace}.{pods}"),
    };
    // The zone name is ASCII, so it can be cut anywhere. Leave room for a numeric suffix.
    stem.truncate(MAX_NAME - 5);
    let mut name = stem.clone();
    for number in 2.. {
        if taken.insert(name.clone()) {
            break;
        }
        name = format!("{stem}-{number}");
    }
    name
}

/// The words for a zone's name: the values of a cell's pod labels, or a label's key where its value says little.
fn words(cell: &Cell<'_>) -> String {
    let mut words = Vec::new();
    for (key, value) in &cell.labels {
        let key = key.rsplit('/').next().unwrap_or(key);
        let word = match value.unwrap_or_default() {
            "" | "true" | "yes" => key.to_owned(),
            value @ ("false" | "no") => format!("{key}-{value}"),
            value if value.starts_with(|c: char| c.is_ascii_digit()) => format!("{key}-{value}"),
            value => value.to_owned(),
        };
        if !words.contains(&word) {
            words.push(word);
        }
    }
    words.join(".")
}

/// A running pod keeps its ScID, so the next import must not give that number to other pods, as sequential numbering
/// would. The ScID is therefore a hash (FNV-1a) of the exact selectors of all the zone's cells, or of the namespace
/// if the zone covers all of it.
fn scid(namespace: &str, cells: &[&Cell<'_>], is_alone: bool, taken: &mut HashSet<u32>) -> u32 {
    let cells = cells.iter().filter(|_| !is_alone);
    let selectors: Vec<_> = cells.map(|cell| cell.selector(true)).collect();
    let text = format!("{namespace}/{}", selectors.join(" "));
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
