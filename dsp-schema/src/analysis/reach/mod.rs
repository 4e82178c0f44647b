// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The chains by which one zone can reach or influence another (docs/internals/reach.md).
//!
//! `links` and `files` ask the engine whether one zone affects another directly. `graph` has the pairs for which that is
//! worth asking, and `search` finds the shortest chains among them.

mod files;
mod graph;
mod links;
mod operators;
mod search;

use super::compiled::Compiled;
use super::files::FileAnalysis;
use super::protocols::ProtocolAnalysis;
use crate::policy::Zones;
use dsi_engine::ScId;
use files::Listings;
use graph::{Grants, Graph, Products};
use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;

pub use operators::Operator;

/// Can one of some zones reach one of some others, without passing through the named bridges?
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReachQuestion {
    /// Where a chain begins. It may include `outside`.
    pub from: Zones,
    /// Where it ends. It may include `outside`. A class that is in both stands for two different accounts, and any other
    /// zone that is in both is only a beginning.
    pub to: Zones,
    /// The zones that it must not pass through.
    pub except: Zones,
}

/// One way in which a zone affects another directly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Way {
    /// `network`, `socket`, `answer`, `process`, `transition`, `file`, `system` or `root`.
    pub kind: &'static str,
    /// What the first zone can do, such as `connects to tcp 5432`.
    pub action: String,
    /// The numbers of the rules that allow it; none if it needs no rule.
    pub rules: Vec<u32>,
}

/// One step of a chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// The zone that acts.
    pub from: ScId,
    /// The zone that it affects.
    pub to: ScId,
    /// At least one way.
    pub ways: Vec<Way>,
}

/// The links from one zone to another, in order.
pub type Chain = Vec<Link>;

/// A policy, arranged for questions about reach.
pub struct Reach<'p> {
    policy: &'p Compiled,
    /// Rules that have expired before this time, in seconds since 1970, do not count.
    now: u64,
    files: FileAnalysis<'p>,
    protocols: OnceCell<ProtocolAnalysis<'p>>,
    grants: Grants,
    listings: Listings<'p>,
    graph: Graph,
    linked: RefCell<HashMap<(ScId, ScId), bool>>,
}

impl<'p> Reach<'p> {
    /// Arranges a policy as it is from the time `now` on, in seconds since 1970.
    pub fn new(policy: &'p Compiled, now: u64) -> Self {
        let (files, mut products) = (FileAnalysis::new(policy), Products::default());
        let grants = Grants::of(policy, &mut products);
        let listings = Listings::of(policy, &files, now, &mut products);
        Self {
            policy,
            now,
            files,
            protocols: OnceCell::new(),
            grants,
            listings,
            graph: Graph::of(policy, products),
            linked: RefCell::default(),
        }
    }
}

impl Compiled {
    /// The zones that a word of a [`ReachQuestion`] stands for: `outside`, or what [`crate::Names::select`] takes.
    pub fn reach_zones(&self, word: &str) -> Option<Zones> {
        let outside = (word == "outside").then(|| Zones::one(ScId::OUTSIDE));
        outside
            .or_else(|| self.names.select(word))
            .filter(|zones| !zones.is_empty())
    }
}
