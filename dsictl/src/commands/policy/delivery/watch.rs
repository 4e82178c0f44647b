// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Follows a stored policy until the nodes enforce it, a quorum does, or the timeout expires.

use std::collections::BTreeMap;

use dsi_api::v1;
use tokio::time::{Instant, timeout_at};
use tonic::Streaming;

use super::{options::Quorum, step::Step};
use crate::{
    client::{policies::status, session::Client},
    commands::shared::unconfined::Unconfined,
    failure::Failure,
    output::Output,
};

/// Watches a policy arrive, on all nodes or on a canary.
pub async fn watch(
    client: &mut Client,
    version: u64,
    canary: &[String],
    progress: &mut Streaming<v1::ApplyPolicyProgress>,
    deadline: Instant,
    quorum: Option<Quorum>,
    output: &Output,
) -> Result<(), Failure> {
    let mut watch = Watch {
        version,
        // It may have a way back.
        highest: version.saturating_add(1),
        canary,
        output,
        told: BTreeMap::new(),
        needed: None,
        all_answered: false,
    };
    if let Some(quorum) = quorum {
        let mut nodes = status(client).await?.nodes;
        nodes.retain(|node| watch.is_for(&node.name) && node.quarantine.is_none());
        let needed = *watch.needed.insert(quorum.of(nodes.len()));
        nodes.retain(|node| node.connected && watch.is_in_force(node));
        if nodes.len() >= needed {
            return watch.conclude(client).await;
        }
    }
    watch.follow(progress, deadline).await?;
    watch.conclude(client).await
}

/// What the nodes do with one version.
struct Watch<'a> {
    version: u64,
    /// The highest version that the server has. A node with a higher one has another cluster's past.
    highest: u64,
    /// The nodes that are to have it; all if there are none.
    canary: &'a [String],
    output: &'a Output,
    /// By SnID: what was last told of a node, in force or the error.
    told: BTreeMap<u32, (bool, Option<String>)>,
    /// So many nodes are enough; none: all that are connected.
    needed: Option<usize>,
    /// Every connected node has activated or rejected it.
    all_answered: bool,
}

impl Watch<'_> {
    /// Shows what the nodes do, until all have said something or the time is up.
    async fn follow(
        &mut self,
        progress: &mut Streaming<v1::ApplyPolicyProgress>,
        deadline: Instant,
    ) -> Result<(), Failure> {
        while let Ok(next) = timeout_at(deadline, progress.message()).await {
            let Some(message) = next.map_err(Failure::server("waiting for the nodes"))? else {
                // The first message, which the caller has read, was also the last.
                self.all_answered = true;
                break;
            };
            if let Some(node) = message.node.as_ref().filter(|node| self.is_for(&node.name)) {
                self.tell(node, message.enforcing, message.expected)?;
            }
            self.all_answered = message.done;
            if message.done
                || self
                    .needed
                    .is_some_and(|needed| message.enforcing as usize >= needed)
            {
                break;
            }
        }
        Ok(())
    }

    /// Whether a node enforces it, or a newer one of the server's.
    fn is_in_force(&self, node: &v1::Node) -> bool {
        (self.version..=self.highest).contains(&node.policy_version)
    }

    fn is_for(&self, name: &String) -> bool {
        self.canary.is_empty() || self.canary.contains(name)
    }

    /// Tells what became of the policy on a node. Nodes also report other changes, and the same state twice.
    fn tell(&mut self, node: &v1::Node, enforcing: u32, expected: u32) -> Result<(), Failure> {
        let in_force = self.is_in_force(node);
        let error = Some(node.last_error.clone()).filter(|error| !in_force && !error.is_empty());
        let state = (in_force, error.clone());
        if state == (false, None) || self.told.get(&node.snid) == Some(&state) {
            return Ok(());
        }
        self.told.insert(node.snid, state);
        self.output.line(&Step::Node {
            node: node.name.clone(),
            snid: node.snid,
            in_force,
            policy_version: node.policy_version,
            mode: node.mode.clone(),
            error,
            enforcing,
            expected,
        })
    }

    /// Says how it ended, by what the server knows of the nodes now: the fastest are not in its stream.
    async fn conclude(&mut self, client: &mut Client) -> Result<(), Failure> {
        let status = status(client).await?;
        self.highest = status.highest_policy_version.max(self.version);
        let (here, away): (Vec<_>, Vec<_>) = status
            .nodes
            .into_iter()
            .filter(|node| self.is_for(&node.name))
            .partition(|node| node.connected);
        let (in_force, lagging): (Vec<_>, Vec<_>) =
            here.iter().partition(|node| self.is_in_force(node));
        let count = |nodes: &[&v1::Node]| u32::try_from(nodes.len()).unwrap_or(u32::MAX);
        for node in &here {
            // A node can have a lasting error that is no rejection of this policy.
            if self.is_in_force(node) || self.all_answered {
                self.tell(
                    node,
                    count(&in_force),
                    count(&in_force).saturating_add(count(&lagging)),
                )?;
            }
            let has_rejected = matches!(self.told.get(&node.snid), Some((_, Some(_))));
            if !has_rejected && !node.last_error.is_empty() {
                self.output.line(&Step::NodeError {
                    node: node.name.clone(),
                    snid: node.snid,
                    error: node.last_error.clone(),
                })?;
            }
        }
        for found in Unconfined::of(client, in_force.iter().copied()).await? {
            self.output.line(&Step::Unconfined(found))?;
        }
        let names = |nodes: &[&v1::Node]| nodes.iter().map(|node| node.name.clone()).collect();
        self.output.line(&Step::Done {
            version: self.version,
            in_force: names(&in_force),
            lagging: names(&lagging),
            away: away.into_iter().map(|node| node.name).collect(),
        })?;
        if self
            .needed
            .map_or(lagging.is_empty(), |needed| in_force.len() >= needed)
        {
            return Ok(());
        }
        let reason = |node: &&v1::Node| match node.last_error.as_str() {
            "" => format!("{} (still at policy {})", node.name, node.policy_version),
            error => format!("{} ({error})", node.name),
        };
        let (version, nodes) = (self.version, lagging.iter().map(reason).collect());
        Err(match self.needed {
            Some(needed) => Failure::NoQuorum {
                version,
                needed,
                found: in_force.len(),
            },
            None => Failure::NotInForce { version, nodes },
        })
    }
}
