// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Declares the built-in zone for containers that no workload selects.
//!
//! Earlier releases let a policy declare every ScID that a process can have, so none is free to reserve. The zone gets the
//! highest one that the document neither declares nor delegates, and rules can name it only by its name.

use super::elements::Value;
use super::groups::range_of;
use super::includes::Include;
use super::reader::Reader;
use crate::diagnostics::Problem;
use crate::language::UNSELECTED;
use crate::policy::{ContainerSelector, Context, Defaults, Zones};
use dsi_engine::ScId;
use roxmltree::Node;

impl Reader<'_> {
    /// Declares the zone, if the document has a container selector. `children` are those of all its files' roots, and all
    /// other zones must have been declared.
    pub(super) fn unselected_zone<'d, 'i: 'd>(
        &mut self,
        root: Node<'_, '_>,
        children: impl Iterator<Item = Node<'d, 'i>>,
        includes: &[Include],
    ) -> Option<Context> {
        let zones = children.filter(|node| node.tag_name().name() == "zone");
        let mut workloads = zones.flat_map(|zone| zone.children());
        if self.defaults == Defaults::Former || !workloads.any(is_container_selector) {
            return None;
        }
        let mut taken = self.declared.numbered().runs().to_vec();
        for include in includes {
            let words = self.words(&include.contexts);
            taken.extend(words.filter_map(|(word, _)| numbers(word)));
        }
        let all = Zones::of(vec![(ScId::DEFAULT.0, ScId::OUTSIDE.0 - 1)]);
        let Some(&(_, highest)) = all.minus(&Zones::of(taken)).runs().last() else {
            let message = format!(
                "the policy selects containers, but leaves no ScID for the zone {UNSELECTED}"
            );
            let help = "shorten a range of ScIDs by one";
            self.fault(Problem::new("no-free-scid", message, help), self.tag(root));
            return None;
        };
        let context = Context {
            scid: ScId(highest),
            last: ScId(highest),
            name: UNSELECTED.to_owned(),
            span: self.tag(root),
        };
        let names = &mut self.declared.zones_of;
        names.insert(context.name.clone(), context.zones());
        Some(context)
    }

    /// Reports that a document names the zone, and does not have it.
    pub(super) fn without_unselected_zone<T>(&mut self, name: &Value) -> Option<T> {
        let message = format!(
            "the policy selects no container, so it has no zone {UNSELECTED}, and all containers run in default"
        );
        let help = "add a <workload> with container, image or k8s_namespace to a zone, or remove this name";
        let problem = Problem::new("no-container-selector", message, help);
        self.fault(problem, name.span.clone());
        None
    }
}

fn is_container_selector(node: Node<'_, '_>) -> bool {
    let mut attributes = ContainerSelector::ATTRIBUTES.into_iter();
    node.tag_name().name() == "workload" && attributes.any(|name| node.has_attribute(name))
}

/// The ScIDs of a word that is a number or a range. Errors in it are reported when the `<include>` is read.
fn numbers(word: &str) -> Option<(u32, u32)> {
    let (first, last) = range_of(word).unwrap_or((word, word));
    let run = (first.parse().ok()?, last.parse().ok()?);
    (run.0 <= run.1).then_some(run)
}
