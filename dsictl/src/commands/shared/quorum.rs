// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Which nodes must have a change before a command succeeds.

use std::str::FromStr;

use dsi_api::v1;

use crate::{client::session::Session, failure::Failure};

/// `--quorum`
#[derive(Clone, Copy, Debug)]
pub enum Quorum {
    /// The quorum as a number of nodes.
    Nodes(usize),
    /// The quorum as a percentage of the nodes.
    Percent(usize),
}

impl Quorum {
    /// The number of nodes that the quorum needs out of `nodes`, rounded up.
    pub fn of(self, nodes: usize) -> usize {
        match self {
            Self::Nodes(count) => count,
            Self::Percent(share) => (nodes * share).div_ceil(100).max(1),
        }
    }
}

impl FromStr for Quorum {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text.parse(), text.strip_suffix('%').map(str::parse)) {
            (Ok(count @ 1..), _) => Ok(Self::Nodes(count)),
            (_, Some(Ok(share @ 1..=100))) => Ok(Self::Percent(share)),
            _ => Err("expected a number of nodes (1 or more) or a percentage (1% to 100%)"),
        }
    }
}

/// Of the offline nodes that lack a change, the names of those that fail a command without `--quorum`. The members of a
/// pool come and go, and a quarantined node gets no change. Call it only inside [`Session::with_leader`].
pub async fn missed(session: &Session, offline: &[&v1::Node]) -> Result<Vec<String>, Failure> {
    if offline.is_empty() {
        return Ok(Vec::new());
    }
    let request = v1::ListPoolsRequest::default();
    let answer = session.pools().list_pools(request).await;
    let pools = answer
        .map_err(Failure::server("listing the pools"))?
        .into_inner()
        .pools;
    let is_pooled = |snid: u32| {
        let mut ranges = pools.iter().filter_map(|pool| pool.settings.as_ref());
        ranges.any(|range| (range.first_snid..=range.last_snid).contains(&snid))
    };
    let missed = offline
        .iter()
        .filter(|node| node.quarantine.is_none() && !is_pooled(node.snid));
    Ok(missed.map(|node| node.name.clone()).collect())
}
