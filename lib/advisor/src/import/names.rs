// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The names of zones, each `NAMESPACE.PODS`.

use std::collections::{BTreeSet, HashMap};

use dsp_schema::MAX_NAME;

use super::{
    classes::Class,
    labels::is_domain,
    partition::{Cell, Label},
    scopes::OTHERS,
};

/// The second part of the name of a zone with all pods of its namespace, with those that have no tested label, and
/// with those whose combination of labels is unknown.
const ALL: &str = "pods";
const PLAIN: &str = "other";
const UNKNOWN: &str = "unknown";

/// The names that are taken, each with the last number that was appended to it.
#[derive(Default)]
pub(super) struct Names(HashMap<String, usize>);

impl Names {
    pub(crate) fn reserve(&mut self, name: &str) {
        self.0.insert(name.to_owned(), 1);
    }

    /// A name that no other zone has.
    pub(crate) fn unique(&mut self, namespace: &str, pods: &str) -> String {
        let mut stem = match namespace {
            OTHERS => format!("other_namespaces.{pods}"),
            _ if namespace.starts_with(|c: char| c.is_ascii_digit()) => {
                format!("_{namespace}.{pods}")
            }
            _ => format!("{namespace}.{pods}"),
        };
        // The zone name is ASCII, so it can be cut anywhere. Leave room for a numeric suffix.
        stem.truncate(MAX_NAME - 5);
        let mut name = stem.clone();
        while self.0.contains_key(&name) {
            let number = self.0.entry(stem.clone()).or_default();
            *number += 1;
            name = format!("{stem}-{number}");
        }
        self.reserve(&name);
        name
    }
}

/// Names a zone after its labels. `cells` begins with those that have the fewest.
pub(super) fn by_labels(cells: &[&Cell<'_>], is_alone: bool) -> String {
    let simplest = cells
        .iter()
        .take_while(|cell| cell.labels.len() == cells[0].labels.len());
    let words: Vec<String> = simplest.map(|cell| words(&cell.labels)).collect();
    match &words[..] {
        _ if is_alone => ALL.to_owned(),
        [one] if one.is_empty() => PLAIN.to_owned(),
        [first, _, _, _, ..] => format!("{first}_etc"),
        few => few.join("_or_"),
    }
}

/// Names the classes of a namespace, each of one cell, after their workloads.
pub(super) fn by_workloads(classes: &[Class<'_>]) -> Vec<String> {
    let mut names: Vec<String> = classes.iter().map(by_owner).collect();
    let mut alike = HashMap::<String, Vec<usize>>::new();
    for (index, name) in names.iter().enumerate() {
        alike.entry(name.clone()).or_default().push(index);
    }
    if let [only] = &mut names[..]
        && !classes[0].is_unknown
    {
        ALL.clone_into(only);
    }
    // One workload can have pods of several classes, and workloads of different kinds can have one name.
    for indexes in alike.values().filter(|indexes| indexes.len() > 1) {
        let labels = |index: &usize| &classes[*index].cells[0].labels;
        let mut shared = labels(&indexes[0]).clone();
        shared.retain(|label| indexes.iter().all(|index| labels(index).contains(label)));
        for index in indexes {
            let mut own = labels(index).clone();
            own.retain(|label| !shared.contains(label));
            let name = &mut names[*index];
            let words = words(&own);
            let words = words.split('.').filter(|word| !word.is_empty());
            for word in words.filter(|word| *word != name).collect::<Vec<_>>() {
                *name = match word.strip_prefix(&**name) {
                    Some(rest) if rest.starts_with('-') => word.to_owned(),
                    _ => format!("{name}.{word}"),
                };
            }
        }
    }
    names
}

fn by_owner(class: &Class<'_>) -> String {
    let labels = &class.cells[0].labels;
    if labels.is_empty() {
        return if class.is_unknown { UNKNOWN } else { PLAIN }.to_owned();
    }
    let owners: BTreeSet<&str> = (class.representatives())
        .map(|workload| &*workload.owner.name)
        .collect();
    match owners.first() {
        Some(name) if owners.len() == 1 && is_domain(name) => (*name).to_owned(),
        _ => words(labels),
    }
}

/// The words for a zone's name: the values of pod labels, or a label's key where its value says little.
fn words(labels: &[Label<'_>]) -> String {
    let mut words = Vec::new();
    for (key, value) in labels {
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
