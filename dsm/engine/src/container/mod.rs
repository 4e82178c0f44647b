// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the zone of a container (docs/integrations/containers.md). This is not part of dsm.ko, which asks the manager instead.

pub mod pattern;
mod reference;

pub use reference::{normalise_image, normalise_image_pattern, Reference};

use crate::image::ContainerEntry;
use crate::{Image, ScId};
use pattern::Specificity;

/// What its runtime knows about a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Container<'a> {
    /// Its name. In a pod, the name in the pod's specification, which is empty for the sandbox.
    pub name: &'a str,
    /// Its image, as [`normalise_image`] returns it; may be empty.
    pub image: &'a str,
    /// The image's ID and manifest digests, each as `sha256:HEX`. Only these match a selector's digest; a digest in
    /// [`Self::image`] does not.
    pub digests: &'a [&'a str],
    /// Its pod, under Kubernetes.
    pub pod: Option<Pod<'a>>,
}

/// A Kubernetes pod.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pod<'a> {
    /// Its namespace.
    pub namespace: &'a str,
    /// Its labels, as keys and values.
    pub labels: &'a [(&'a str, &'a str)],
}

/// Where a policy puts a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// No container selector matches it.
    Unselected,
    /// In a zone.
    Zone {
        /// The zone.
        zone: ScId,
        /// The rule of the most specific selector that matches; of several, the first.
        rule: u32,
    },
    /// The most specific selectors that match belong to different zones, so the container must not start.
    Tie {
        /// The first of their rules, and the first one of another zone.
        rules: [u32; 2],
    },
}

/// The conditions of a container selector. An empty one is absent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Selector<'a> {
    /// Pattern of the container's name.
    pub name: &'a str,
    /// Pattern of the image, as [`normalise_image_pattern`] returns it.
    pub image: &'a str,
    /// Pattern of the pod's namespace. A selector matches pods if it has one, and other containers if not.
    pub namespace: &'a str,
    /// [`Requirement`]s on the pod's labels, separated by commas.
    pub labels: &'a str,
}

/// The precedence of a selector: the greatest wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Rank {
    namespace: Specificity,
    labels: usize,
    name: Specificity,
    digest: bool,
    tag: Specificity,
    image: Specificity,
}

impl<'a> Selector<'a> {
    /// Whether a container meets all conditions.
    pub fn matches(&self, container: &Container<'_>) -> bool {
        let is_in_scope = match container.pod {
            None => self.namespace.is_empty(),
            Some(pod) => {
                !self.namespace.is_empty()
                    && pattern::matches(self.namespace, pod.namespace)
                    && self.requirements().all(|one| one.is_met_by(pod.labels))
            }
        };
        is_in_scope
            && (self.name.is_empty() || pattern::matches(self.name, container.name))
            && Reference::split(self.image).matches(container.image, container.digests)
    }

    /// Its precedence.
    pub fn rank(&self) -> Rank {
        let image = Reference::split(self.image);
        Rank {
            namespace: Specificity::of(self.namespace),
            labels: self.requirements().count(),
            name: Specificity::of(self.name),
            digest: !image.digest.is_empty(),
            tag: Specificity::of(image.tag),
            image: Specificity::of(image.name),
        }
    }

    /// Its requirements on labels.
    pub fn requirements(&self) -> impl Iterator<Item = Requirement<'a>> + 'a {
        self.labels.split_terminator(',').map(Requirement::split)
    }
}

/// A requirement on a pod's labels: `key`, `!key`, `key=value` or `key!=value`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requirement<'a> {
    /// The label's key.
    pub key: &'a str,
    /// Pattern of the label's value; `None` for any.
    pub value: Option<&'a str>,
    /// Whether the pod must not have such a label.
    pub negated: bool,
}

impl<'a> Requirement<'a> {
    /// Splits a requirement into its parts, without checking them.
    pub fn split(text: &'a str) -> Self {
        let (key, value, without_mark) = match text.split_once('=') {
            Some((key, value)) => (key, Some(value), key.strip_suffix('!')),
            None => (text, None, text.strip_prefix('!')),
        };
        Self {
            key: without_mark.unwrap_or(key),
            value,
            negated: without_mark.is_some(),
        }
    }

    fn is_met_by(&self, labels: &[(&str, &str)]) -> bool {
        let has_label = labels.iter().any(|(key, value)| {
            *key == self.key && self.value.is_none_or(|own| pattern::matches(own, value))
        });
        has_label != self.negated
    }
}

impl<'a> Image<'a> {
    /// Whether the policy enforces rules for pods, which hold only in a cluster that knows its pod networks.
    pub fn needs_pod_networks(&self) -> bool {
        let meta = self.meta();
        let mut selectors = self.selectors::<ContainerEntry>();
        meta.has_safe_defaults()
            && meta.enforcing()
            && selectors.any(|entry| entry.namespace.len != 0)
    }

    /// The conditions of a container selector.
    pub fn selector(&self, entry: &ContainerEntry) -> Selector<'a> {
        // Validation accepts only ASCII.
        let text = |text| core::str::from_utf8(self.text(text)).unwrap_or_default();
        Selector {
            name: text(entry.name),
            image: text(entry.image),
            namespace: text(entry.namespace),
            labels: text(entry.labels),
        }
    }

    /// The zone of a container. Tries every container selector once.
    pub fn place(&self, container: &Container<'_>) -> Placement {
        let mut best = None;
        let mut winners = alloc::vec::Vec::new();
        let policy = self.policy();
        for entry in self.selectors::<ContainerEntry>() {
            let selector = self.selector(&entry);
            if !selector.matches(container) || !policy.applies_here(entry.rule) {
                continue;
            }
            let rank = Some(selector.rank());
            if rank > best {
                best = rank;
                winners.clear();
            }
            if rank == best {
                if policy.has_node_limits(entry.rule) {
                    winners.retain(|(_, _, other)| *other != selector);
                }
                winners.push((entry.rule, entry.zone, selector));
            }
        }
        winners.sort_unstable_by_key(|(rule, ..)| *rule);
        let Some(&(rule, zone, _)) = winners.first() else {
            return Placement::Unselected;
        };
        match winners.iter().find(|(_, other, _)| *other != zone) {
            Some(&(other, ..)) => Placement::Tie {
                rules: [rule, other],
            },
            None => Placement::Zone { zone, rule },
        }
    }
}
