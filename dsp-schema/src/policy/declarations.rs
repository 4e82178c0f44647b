// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What a policy declares: its parts, zones, nodes and groups.

use super::files::FilePath;
use super::members::Zones;
use dsi_engine::{ScId, SnId};
use std::ops::Range;

/// An included file, and what is delegated to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The file's `href` in the `<include>`.
    pub name: String,
    /// The part's own zones, which no other part has.
    pub zones: Zones,
    /// The undelegated zones that the part's network permissions may name. They can include `outside`.
    pub reach: Option<Zones>,
    /// The processes that the part's workloads may select.
    pub workloads: Delegated,
    /// The paths that the part's file rules may list.
    pub paths: Vec<FilePath>,
    /// The location of the `href` in the main document, as a byte range.
    pub span: Range<usize>,
}

/// The processes and containers that an `<include>` delegates to its part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delegated {
    /// Units, templates and cgroups.
    pub names: Vec<String>,
    /// Ranges of uids, sorted and disjoint.
    pub users: Vec<(u32, u32)>,
    /// Patterns of the names of containers outside pods.
    pub containers: Vec<String>,
    /// Patterns of Kubernetes namespaces.
    pub namespaces: Vec<String>,
}

impl Delegated {
    pub(crate) fn has_user(&self, user: u32) -> bool {
        let after = self.users.partition_point(|(first, _)| *first <= user);
        self.users[..after]
            .last()
            .is_some_and(|(_, last)| user <= *last)
    }
}

/// A named zone, or a range of zones with one name for all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Context {
    /// The zone's ScID, or the first ScID of the range.
    pub scid: ScId,
    /// The last ScID of the range; for a single zone, its ScID.
    pub last: ScId,
    /// The name by which rules refer to the zone or range.
    pub name: String,
    /// The location of the name, as a range of the document's bytes.
    pub span: Range<usize>,
}

impl Context {
    /// The zones that the context declares.
    pub(crate) fn zones(&self) -> Zones {
        Zones::of(vec![(self.scid.0, self.last.0)])
    }
}

/// A named group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group<M> {
    /// The name by which rules refer to the group.
    pub name: String,
    /// The group's members, including those of nested groups.
    pub members: M,
    /// The file that declares the group: 0 is the main document, and 1 the first part.
    pub part: usize,
    /// The location of the name, as a range of the document's bytes.
    pub span: Range<usize>,
    /// Whether a rule or another group refers to this group.
    pub used: bool,
}

/// A named node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The node's SnID.
    pub snid: SnId,
    /// The name by which rules refer to the node.
    pub name: String,
}
