// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A cache of verified policies, so that a refresh does not fetch and parse them again, and the queries about them.

use dsi_advisor::{explain::Context, policy::NamedPolicy, time::now};
use dsi_api::v1;
use dsi_engine::Phase;
use serde_json::{Value, json};

use super::{explanation, flows::Row};
use crate::{
    client::{
        policies::{fetch_former, fetch_view},
        session::{Client, Session},
    },
    commands::policy::{
        diff::between,
        reach::{self, Reached},
    },
    failure::Failure,
    load_policy,
    output::Report as _,
};

/// How many policy versions are cached, besides the active one.
const MAX_VERSIONS: usize = 4;

/// The active policy, and the policy versions that recorded flows refer to.
#[derive(Default)]
pub struct Policies {
    context: Context,
    /// The version of the active policy, which is `context.newest`; 0 if there is none.
    active: u64,
    /// Whether the administrator is limited to zones, and so gets no whole policy.
    is_limited: bool,
    /// The names of the active policy's operators.
    pub operators: Vec<String>,
}

impl Policies {
    /// The active policy, if the administrator may see it.
    pub fn active(&self) -> Option<&NamedPolicy> {
        self.context.newest.as_ref()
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
        self.is_limited = !status.limited_to.is_empty();
        let version = if self.is_limited {
            0
        } else {
            status.policy_version
        };
        if self.active != version {
            (self.active, self.context.newest, self.operators) = (0, None, Vec::new());
            if version != 0 {
                let active = load(session, client, version).await?;
                self.operators.extend(
                    active
                        .policy
                        .operators()
                        .into_iter()
                        .map(|operator| operator.name),
                );
                (self.active, self.context.newest) = (version, Some(active));
            }
        }
        Ok(())
    }

    /// The deciding rule of a flow, and its explanation.
    pub async fn explain(
        &mut self,
        session: &Session,
        client: &mut Client,
        flow: &Row,
    ) -> Result<Value, Failure> {
        if !self.is_limited {
            self.fetch(session, client, flow.policy_version).await;
            return Ok(explanation::explain(flow, &self.context));
        }
        let mut answer = explanation::explain(flow, &Context::default());
        if flow.rule != 0 {
            let (_, view) = fetch_view(client, flow.policy_version).await?;
            answer["rule"] = json!(
                view.rules
                    .get(&flow.rule)
                    .map(|text| json!({ "text": text }))
            );
        }
        Ok(answer)
    }

    /// The chains from one zone to another under the active policy.
    pub fn reach(&self, from: &str, to: &str) -> Result<Value, Failure> {
        let active = self.active().ok_or(Failure::Limited)?;
        Ok(json!(Reached::find(active, [from, to], &[], reach::LIMIT)?))
    }

    /// Adds a policy version to the cache, or the reason why the version is not available.
    async fn fetch(&mut self, session: &Session, client: &mut Client, version: u64) {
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

/// The text of `policy diff` for two stored versions.
pub async fn diff(
    session: &Session,
    client: &mut Client,
    before: u64,
    after: u64,
) -> Result<Value, Failure> {
    let before = load(session, client, before).await?;
    let after = load(session, client, after).await?;
    let mut text = Vec::new();
    let action = "comparing the policies";
    between(&before, &after)
        .text(&mut text)
        .map_err(|source| Failure::System { action, source })?;
    Ok(String::from_utf8_lossy(&text).into())
}

async fn load(
    session: &Session,
    client: &mut Client,
    version: u64,
) -> Result<NamedPolicy, Failure> {
    load_policy::signed(fetch_former(session, client, Some(version)).await?.1)
}
