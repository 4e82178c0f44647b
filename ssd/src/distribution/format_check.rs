//! Refuses a policy whose image is newer than some nodes can read.
//!
//! The image version that a node supports comes from its manager's Hello, and is kept in memory only. Other servers
//! need no check: they replicate and serve images without reading them.

use std::fmt;

use super::registry::ManagerRegistry;
use crate::state::Node;

/// The maximum number of nodes that an error names, because the error travels in an HTTP/2 header.
const MAX_NAMED: usize = 32;

/// Where the nodes' image versions are shown.
const FORMATS: &str = "image_format in `dsictl node list --json`";

/// Why a policy's image version is refused.
#[derive(Debug, PartialEq, Eq)]
pub struct TooNew {
    format: u32,
    /// Connected nodes that cannot read this image version.
    old: Vec<String>,
    /// Offline nodes that are not known to read this image version.
    offline: Vec<String>,
}

impl TooNew {
    /// The nodes that are in the way.
    pub fn names(&self) -> String {
        listed(&[&self.old[..], &self.offline[..]].concat(), FORMATS)
    }
}

impl std::error::Error for TooNew {}

impl fmt::Display for TooNew {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the policy needs image version {}", self.format)?;
        if !self.old.is_empty() {
            write!(
                f,
                "; these nodes cannot enforce it: {}; upgrade DSI's packages there, or \
                 quarantine them with `dsictl node quarantine`",
                listed(&self.old, FORMATS)
            )?;
        }
        if !self.offline.is_empty() {
            write!(
                f,
                "; these nodes are offline and not known to support it: {}; wait for them, or use --force (a node that \
                 returns with an old module then keeps its current policy until it is upgraded)",
                listed(&self.offline, FORMATS)
            )?;
        }
        Ok(())
    }
}

/// The names of the first few nodes, and where to `see` the others.
pub fn listed(names: &[String], see: &str) -> String {
    match names.split_at_checked(MAX_NAMED) {
        Some((first, rest)) if !rest.is_empty() => {
            format!("{} and {} more (see {see})", first.join(", "), rest.len())
        }
        _ => names.join(", "),
    }
}

/// Checks that these nodes can read an image version; those that are offline only if `include_offline` is set.
///
/// # Errors
/// Names the nodes that cannot read the version.
pub fn check<'a>(
    format: u32,
    nodes: impl Iterator<Item = &'a Node>,
    managers: &ManagerRegistry,
    include_offline: bool,
) -> Result<(), TooNew> {
    let (mut old, mut offline) = (Vec::new(), Vec::new());
    for node in nodes {
        // A node that never had label keys has only just joined. It has no policy to be left behind with.
        let has_run = node.verifies_epoch > 0;
        match managers.image_format(node.snid) {
            Some(reads) if reads >= format => {}
            None if !has_run => {}
            _ if managers.is_connected(node.snid) => old.push(node.name.clone()),
            _ if include_offline => offline.push(node.name.clone()),
            _ => {}
        }
    }
    if old.is_empty() && offline.is_empty() {
        return Ok(());
    }
    Err(TooNew {
        format,
        old,
        offline,
    })
}
