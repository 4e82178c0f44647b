// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A cache of verified policies, so that a refresh does not fetch and parse them again.

use dsi_advisor::{explain::Context, policy::NamedPolicy, time::now};
use dsi_api::v1;
use dsi_engine::Phase;

use crate::{
    client::{
        policies::fetch_former,
        session::{Client, Session},
    },
    failure::Failure,
    load_policy,
};

/// How many policy versions are cached, besides the active one.
const MAX_VERSIONS: usize = 4;

/// The active policy, and the policy versions that recorded flows refer to.
#[derive(Default)]
pub struct Policies {
    context: Context,
    /// The version of the active policy, which is `context.newest`; 0 if there is none.
    active: u64,
}

impl Policies {
    /// The cached policies and nodes that explanations of flows are based on.
    pub fn context(&self) -> &Context {
        &self.context
    }

    /// Takes the nodes and the active policy from the cluster's status.
    pub async fn update(
        &mut self,
        session: &Session,
        client: &mut Client,
        status: &v1::GetStatusResponse,
    ) -> Result<(), Failure> {
        let nodes = || status.nodes.iter();
        self.context.now = now();
        self.context.nodes = nodes().map(|node| (node.snid, node.name.clone())).collect();
        self.context.phases = nodes()
            .filter_map(|node| Some((node.snid, Phase::from_name(&node.phase)?)))
            .collect();
        if self.active != status.policy_version {
            (self.active, self.context.newest) = (0, None);
            if status.policy_version != 0 {
                self.context.newest = Some(load(session, client, status.policy_version).await?);
                self.active = status.policy_version;
            }
        }
        Ok(())
    }

    /// Adds a policy version to the cache, or the reason why the version is not available.
    pub async fn fetch(&mut self, session: &Session, client: &mut Client, version: u64) {
        let versions = &mut self.context.versions;
        if version == 0 || versions.get(&version).is_some_and(Result::is_ok) {
            return;
        }
        if versions.len() >= MAX_VERSIONS {
            versions.pop_first();
        }
        let policy = load(session, client, version).await;
        versions.insert(version, policy.map_err(|failure| failure.to_string()));
    }
}

async fn load(
    session: &Session,
    client: &mut Client,
    version: u64,
) -> Result<NamedPolicy, Failure> {
    load_policy::signed(fetch_former(session, client, Some(version)).await?.1)
}
