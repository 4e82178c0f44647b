// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! How many nodes are enough, as an administrator says it.

use std::str::FromStr;

/// `--quorum`
#[derive(Clone, Copy, Debug)]
pub enum Quorum {
    /// So many.
    Nodes(usize),
    /// So many of a hundred.
    Percent(usize),
}

impl Quorum {
    /// How many of so many nodes that is, rounded up.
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
            _ => Err("give a number of nodes from 1 on, or a share from 1% to 100%"),
        }
    }
}
