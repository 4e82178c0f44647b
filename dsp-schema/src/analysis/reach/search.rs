// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds shortest chains. The engine is asked only about the links that could lie on one.
//!
//! A search takes every candidate for a link until the engine has refuted it. It measures the distances to the ends, and
//! checks the shortest paths. If each of them has a refuted link, it measures again, and the shortest path is then longer.
//! After [`MAX_GUESSES`] such rounds, it asks the engine while it measures, so that the next round is the last.

use super::graph::Vertex;
use super::{Chain, Reach, ReachQuestion};
use crate::policy::Zones;
use dsi_engine::ScId;
use std::collections::{BTreeSet, HashSet, VecDeque};

/// How often a search measures the distances without asking the engine. Each time may visit the whole graph.
const MAX_GUESSES: usize = 8;

/// A search between two sets of vertices.
pub(super) struct Search<'r, 'p> {
    reach: &'r Reach<'p>,
    starts: BTreeSet<Vertex>,
    ends: Vec<Vertex>,
    /// The vertices that a chain must not pass through.
    closed: Vec<bool>,
    /// The candidates that are no links, and the direct links that have been listed.
    excluded: HashSet<(Vertex, Vertex)>,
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
                [from, to] => _ = search.excluded.insert((from, to)),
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
        // Neither the second account of a class nor `outside` is a bridge. Excepting an account leaves the others.
        let mut closed = Vec::from_iter(graph.zones.iter().map(|it| graph.class_of(*it) != *it));
        for vertex in graph.own_vertices(&question.except.union(&Zones::one(ScId::OUTSIDE))) {
            closed[vertex] = true;
        }
        Search {
            reach: self,
            starts,
            ends,
            closed,
            excluded: HashSet::new(),
        }
    }
}

impl Search<'_, '_> {
    /// The vertices of a shortest chain that is still open.
    pub(super) fn shortest(&mut self) -> Option<Vec<Vertex>> {
        let mut rounds = 0;
        loop {
            rounds += 1;
            let mut distances = self.distances(rounds > MAX_GUESSES);
            let mut nearest = Vec::from_iter(self.starts.iter().copied());
            nearest.retain(|start| distances[*start].is_some());
            if nearest.is_empty() {
                return None;
            }
            let mut paths = nearest.into_iter();
            if let Some(path) = paths.find_map(|start| self.descend(start, &mut distances)) {
                return Some(path);
            }
        }
    }

    /// For each vertex, how many candidates lie between it and an end. It goes no further than to the nearest starts.
    /// If it `is_exact`, only links count.
    fn distances(&self, is_exact: bool) -> Vec<Option<usize>> {
        let graph = &self.reach.graph;
        let mut distances = vec![None; graph.zones.len()];
        self.ends.iter().for_each(|end| distances[*end] = Some(0));
        let mut waiting = VecDeque::from_iter(self.ends.iter().map(|end| (*end, 0)));
        // For each side that has been visited, its vertices that have no distance yet.
        let mut remaining: Vec<Option<Vec<Vertex>>> = vec![None; graph.sides.len()];
        let mut length = usize::MAX;
        while let Some((to, distance)) = waiting.pop_front()
            && distance < length
        {
            for &side in &graph.before[to] {
                let vertices = remaining[side].get_or_insert_with(|| graph.sides[side].clone());
                vertices.retain(|&from| {
                    if distances[from].is_some() {
                        return false;
                    }
                    let is_start = self.starts.contains(&from);
                    if self.closed[from] && !is_start {
                        return false;
                    }
                    if self.excluded.contains(&(from, to))
                        || is_exact && !self.reach.is_linked(graph.zones[from], graph.zones[to])
                    {
                        return true;
                    }
                    if is_start {
                        length = distance + 1;
                    }
                    distances[from] = Some(distance + 1);
                    waiting.push_back((from, distance + 1));
                    false
                });
            }
        }
        distances
    }

    /// Follows links on which the distance falls. A vertex from which none leads to an end loses its distance.
    fn descend(&mut self, start: Vertex, distances: &mut [Option<usize>]) -> Option<Vec<Vertex>> {
        let (reach, graph) = (self.reach, &self.reach.graph);
        let mut path = vec![(start, graph.candidates(start))];
        while let Some((from, candidates)) = path.last_mut() {
            let from = *from;
            let Some(distance) = distances[from]?.checked_sub(1) else {
                return Some(path.into_iter().map(|(vertex, _)| vertex).collect());
            };
            let next = candidates.find(|&to| {
                if distances[to] != Some(distance) || self.excluded.contains(&(from, to)) {
                    return false;
                }
                let is_linked = reach.is_linked(graph.zones[from], graph.zones[to]);
                self.excluded.extend((!is_linked).then_some((from, to)));
                is_linked
            });
            match next {
                Some(to) => path.push((to, graph.candidates(to))),
                None => {
                    distances[from] = None;
                    path.pop();
                }
            }
        }
        None
    }
}
