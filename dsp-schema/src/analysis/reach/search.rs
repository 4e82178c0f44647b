// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds shortest chains. The engine is asked only about the links that could lie on one.

use super::graph::Vertex;
use super::{Chain, Reach, ReachQuestion};
use crate::policy::Zones;
use dsi_engine::ScId;
use std::collections::{BTreeSet, HashSet, VecDeque};

/// A search between two sets of vertices.
pub(super) struct Search<'r, 'p> {
    reach: &'r Reach<'p>,
    starts: BTreeSet<Vertex>,
    /// For each vertex, at least how many links lie between it and an end; 0 for an end, and `None` if no chain leads there.
    distances: Vec<Option<usize>>,
    /// The vertices that a chain must not pass through.
    closed: Vec<bool>,
    /// The direct links that have been listed.
    listed: HashSet<(Vertex, Vertex)>,
}

impl<'p> Reach<'p> {
    /// Up to `limit` chains, the shortest first. No zone is a bridge in two of them. If there are fewer than `limit`, every
    /// other chain passes through one of their bridges.
    pub fn chains(&self, question: &ReachQuestion, limit: usize) -> Vec<Chain> {
        let mut search = self.search(question);
        let mut chains = Vec::new();
        while chains.len() < limit
            && let Some(path) = search.shortest()
        {
            match path[..] {
                [from, to] => _ = search.listed.insert((from, to)),
                _ => path[1..path.len() - 1]
                    .iter()
                    .for_each(|bridge| search.closed[*bridge] = true),
            }
            chains.push(self.chain(&path));
        }
        chains
    }

    pub(super) fn chain(&self, path: &[Vertex]) -> Chain {
        let zones = &self.graph.zones;
        path.array_windows()
            .map(|&[from, to]| self.link(zones[from], zones[to]))
            .collect()
    }

    pub(super) fn search(&self, question: &ReachQuestion) -> Search<'_, 'p> {
        let graph = &self.graph;
        let starts = graph.vertices(&question.from);
        let ends = graph.vertices(&question.to).into_iter();
        let ends = ends.filter_map(|end| {
            if starts.contains(&end) {
                graph.second_account(graph.zones[end])
            } else {
                Some(end)
            }
        });
        let ends = Vec::from_iter(ends);
        // Neither the second account of a class nor `outside` is a bridge.
        let mut closed = Vec::from_iter(
            graph
                .zones
                .iter()
                .map(|zone| graph.class_of(*zone) != *zone),
        );
        for vertex in graph.vertices(&question.except.union(&Zones::one(ScId::OUTSIDE))) {
            closed[vertex] = true;
        }
        let mut distances = vec![graph.is_dense.then_some(1); graph.zones.len()];
        ends.iter().for_each(|end| distances[*end] = Some(0));
        let mut waiting = VecDeque::from_iter(ends.into_iter().map(|end| (end, 0)));
        while let Some((vertex, distance)) = waiting.pop_front() {
            for &earlier in &graph.before[vertex] {
                if distances[earlier].is_none() {
                    distances[earlier] = Some(distance + 1);
                    waiting.extend((!closed[earlier]).then_some((earlier, distance + 1)));
                }
            }
        }
        Search {
            reach: self,
            starts,
            distances,
            closed,
            listed: HashSet::new(),
        }
    }
}

impl Search<'_, '_> {
    /// The vertices of a shortest chain that is still open.
    pub(super) fn shortest(&self) -> Option<Vec<Vertex>> {
        let mut bound = 1;
        loop {
            match self.within(bound) {
                Ok(path) => return Some(path),
                Err(next) => bound = next?,
            }
        }
    }

    /// Searches breadth first for a chain of at most `bound` links. The error is the next bound that is worth a try.
    fn within(&self, bound: usize) -> Result<Vec<Vertex>, Option<usize>> {
        let graph = &self.reach.graph;
        let mut parents: Vec<Option<Vertex>> = vec![None; graph.zones.len()];
        self.starts
            .iter()
            .for_each(|start| parents[*start] = Some(*start));
        let mut waiting = VecDeque::from_iter(self.starts.iter().map(|start| (*start, 0)));
        let mut next_bound = None;
        while let Some((from, depth)) = waiting.pop_front() {
            for to in graph.candidates(from) {
                let Some(distance) = self.distances[to].filter(|_| parents[to].is_none()) else {
                    continue;
                };
                let length = depth + 1 + distance;
                if (distance > 0 && self.closed[to])
                    || (depth == 0 && self.listed.contains(&(from, to)))
                {
                    continue;
                }
                if length > bound {
                    next_bound = Some(length.min(next_bound.unwrap_or(length)));
                } else if self.reach.is_linked(graph.zones[from], graph.zones[to]) {
                    parents[to] = Some(from);
                    if distance == 0 {
                        let path = std::iter::successors(Some(to), |at| {
                            parents[*at].filter(|parent| parent != at)
                        });
                        return Ok(Vec::from_iter(path).into_iter().rev().collect());
                    }
                    waiting.push_back((to, depth + 1));
                }
            }
        }
        Err(next_bound)
    }
}
