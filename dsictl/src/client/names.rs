// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Resolves the ScIDs and SnIDs in events to names: zones by the event's policy version, and nodes by the cluster's
//! node list.

use std::collections::{HashMap, HashSet};

use dsi_api::v1;
use dsp_schema::{Names, policy::Body};
use tonic::Code;

use super::session::{Client, Session};
use crate::failure::Failure;

/// The names of nodes, and of zones by policy version. A policy version is fetched on first use.
pub struct NameCache {
    client: Client,
    policies: HashMap<u64, Names>,
    /// The zones that have a container selector, each with the version of its policy.
    container_zones: HashSet<(u64, u32)>,
    nodes: HashMap<u32, String>,
    /// When each member of a pool joined, in milliseconds since 1970.
    joined: HashMap<u32, i64>,
}

/// A member's clock may be this much behind the leader's. An SnID stays unused for longer.
const SKEW_MS: i64 = 20_000;

impl NameCache {
    /// Fetches the names of the cluster's nodes. Zone names are fetched later, when they are needed.
    pub async fn fetch(mut client: Client) -> Result<Self, Failure> {
        let nodes = super::nodes::list(&mut client)
            .await?
            .nodes
            .into_iter()
            .map(|node| (node.snid, node.name))
            .collect();
        Ok(Self {
            nodes,
            ..Self::without_nodes(client)
        })
    }

    /// A cache that knows no node.
    pub fn without_nodes(client: Client) -> Self {
        Self {
            client,
            policies: HashMap::new(),
            container_zones: HashSet::new(),
            nodes: HashMap::new(),
            joined: HashMap::new(),
        }
    }

    /// The same for [`Self::node_at`]. Call it only inside [`Session::with_leader`].
    pub async fn for_history(session: &Session, client: Client) -> Result<Self, Failure> {
        let (mut cache, mut request) =
            (Self::fetch(client).await?, v1::ListPoolsRequest::default());
        request.join_times = true;
        let answer = session.pools().list_pools(request).await;
        cache.joined = answer
            .map_err(Failure::server("listing the pools"))?
            .into_inner()
            .joined_unix_ms;
        Ok(cache)
    }

    /// The name of a node, unless another machine had its SnID at that time.
    pub fn node_at(&self, snid: u32, unix_ms: i64) -> Option<String> {
        let is_earlier = |joined: &i64| unix_ms < joined.saturating_sub(SKEW_MS);
        let name = self.node(snid).map(str::to_owned);
        name.filter(|_| !self.joined.get(&snid).is_some_and(is_earlier))
    }

    /// The SnID of a node that is given by SnID or name.
    pub fn node_number(&self, text: &str) -> Option<u32> {
        let named = self
            .nodes
            .iter()
            .find(|(_, name)| *name == text)
            .map(|(snid, _)| *snid);
        named.or_else(|| {
            text.parse()
                .ok()
                .filter(|snid| self.nodes.contains_key(snid))
        })
    }

    /// The SnIDs of all nodes.
    pub fn node_numbers(&self) -> impl Iterator<Item = u32> {
        self.nodes.keys().copied()
    }

    /// Whether a zone has a container selector in a policy that [`Self::policy`] has fetched.
    pub fn is_container_zone(&self, version: u64, scid: u32) -> bool {
        self.container_zones.contains(&(version, scid))
    }

    /// The name of a node.
    pub fn node(&self, snid: u32) -> Option<&str> {
        self.nodes.get(&snid).map(String::as_str)
    }

    /// The zone names that a policy version declares; only the reserved names if the server no longer has that version.
    pub async fn policy(&mut self, version: u64) -> Result<&Names, Failure> {
        if !self.policies.contains_key(&version) {
            let names = if version == 0 {
                Names::default()
            } else {
                self.fetch_policy(version).await?
            };
            self.policies.insert(version, names);
        }
        Ok(&self.policies[&version])
    }

    /// The zone names that the newest policy declares; only the reserved names if there is no policy.
    pub async fn newest_policy(&mut self) -> Result<Names, Failure> {
        self.fetch_policy(0).await
    }

    async fn fetch_policy(&mut self, version: u64) -> Result<Names, Failure> {
        let answer = self
            .client
            .get_policy(v1::GetPolicyRequest { version })
            .await;
        let bundle = match answer {
            Ok(answer) if !answer.get_ref().view.is_empty() => {
                return Ok(super::policies::view(answer.get_ref())?.names);
            }
            Ok(answer) => answer.into_inner().policy,
            Err(status) if matches!(status.code(), Code::NotFound | Code::DataLoss) => None,
            // Without names, callers would take every zone for one that the policy does not declare.
            Err(status) => return Err(Failure::server("fetching the zones' names")(status)),
        };
        let Some(document) = bundle.as_ref().and_then(crate::load_policy::model) else {
            return Ok(Names::default());
        };
        for rule in &document.rules {
            if let Body::Container { zone, .. } = &rule.body {
                self.container_zones.insert((version, zone.0));
            }
        }
        Ok(document.names())
    }
}
