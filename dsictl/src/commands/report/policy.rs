// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What a report says of the active policy, and of the versions before it.

use std::collections::BTreeSet;

use dsi_advisor::{
    policy::{NamedPolicy, RuleReport},
    rule_text::texts,
    time::{moment_ms, now},
};
use dsi_engine::{Image, ScId};
use dsp_schema::{
    Zones,
    analysis::{Operator, Reach, ReachQuestion},
    policy::{Body, Peers},
};
use serde::Serialize;
use tonic::Code;

use crate::{
    client::{
        policies::{fetch_former, fetch_from, list},
        session::{Client, Session},
    },
    commands::policy::{history::Stored, reach::ChainReport, unused::usage},
    failure::Failure,
    load_policy,
    output::Output,
};

/// With more operators than this, each is compared with all others together, and not with each of them.
const MAX_PAIRED: usize = 16;

/// The most chains for one question.
const MAX_CHAINS: usize = 5;

/// The most zones that one rule adds to the map.
const MAX_DRAWN: usize = 256;

/// The policy that is active at the time of the report.
#[derive(Serialize)]
pub struct ActivePolicy {
    pub version: u64,
    pub mode: &'static str,
    pub allows_by_default: bool,
    pub zones: Vec<Zone>,
    /// The pairs of a client and a server between which a rule allows traffic.
    pub grants: BTreeSet<(String, String)>,
    pub rules: Vec<Rule>,
    /// What is missing from the rules' uses.
    pub use_gaps: Option<String>,
    pub reach: Vec<Between>,
}

#[derive(Serialize)]
pub struct Zone {
    pub name: String,
    pub scid: u32,
    pub operator: Option<String>,
    pub files: &'static str,
    pub permissive: bool,
}

#[derive(Serialize)]
pub struct Rule {
    #[serde(flatten)]
    rule: Option<RuleReport>,
    #[serde(skip)]
    pub name: dsp_schema::policy::RuleName,
    pub text: String,
    /// Whether the audit can see the rule's uses.
    pub observable: bool,
    pub last_use: Option<String>,
}

/// The chains from one operator to another, or to any other.
#[derive(Serialize)]
pub struct Between {
    pub from: String,
    /// `None` for all other operators.
    pub to: Option<String>,
    pub chains: Vec<ChainReport>,
    /// Whether there are further chains that pass through none of these bridges.
    pub more: bool,
}

impl ActivePolicy {
    pub async fn fetch(
        session: &Session,
        client: &mut Client,
        version: u64,
        since_ms: i64,
    ) -> Result<Self, Failure> {
        let (info, active) = fetch_from(session, client, Some(version)).await?;
        let active = load_policy::signed(active)?;
        let (usage, gaps) = usage(session, client, (&info, &active), since_ms).await?;
        let model = active.policy.model();
        let mut texts = texts(&active);
        let rules = model.rules.iter().map(|rule| {
            let last_use = usage.last_use(rule);
            Rule {
                rule: active.rule(rule.id),
                name: active
                    .policy
                    .names()
                    .rule(rule.id)
                    .cloned()
                    .unwrap_or_default(),
                text: texts.remove(&rule.id).unwrap_or_default(),
                observable: last_use.is_some(),
                last_use: last_use.flatten().map(moment_ms),
            }
        });
        let operators = active.policy.operators();
        let permissive = active.policy.permissive_zones();
        let zones = model.contexts.iter().map(|context| Zone {
            name: context.name.clone(),
            scid: context.scid.0,
            operator: operators
                .iter()
                .find(|operator| operator.zones.contains(context.scid))
                .map(|operator| operator.name.clone()),
            files: model.file_mode_of(context.scid).name(),
            permissive: permissive.contains(&context.scid),
        });
        Ok(Self {
            version,
            mode: model.mode.name(),
            allows_by_default: model.default_allow,
            zones: zones.collect(),
            grants: grants(&active),
            rules: rules.collect(),
            use_gaps: gaps.line(),
            reach: between(&active, &operators),
        })
    }
}

fn grants(active: &NamedPolicy) -> BTreeSet<(String, String)> {
    let with_outside = |peers: &Peers, has_names: bool| {
        let outside = (peers.outside || has_names || !peers.networks.is_empty())
            .then(|| Zones::one(ScId::OUTSIDE));
        peers
            .zones
            .clone()
            .unwrap_or_default()
            .union(&outside.unwrap_or_default())
    };
    let ends = active
        .policy
        .model()
        .rules
        .iter()
        .filter_map(|rule| match &rule.body {
            Body::Access(access) if access.allow => Some([
                with_outside(&access.from, false),
                with_outside(&access.to, access.has_names()),
            ]),
            body => body
                .granted_ends()
                .map(|ends| ends.map(|zones| zones.cloned().unwrap_or_default())),
        });
    let name = |zone: ScId| active.policy.names().spell_context(zone.0);
    let mut pairs = BTreeSet::new();
    for [clients, servers] in ends {
        for client in clients.iter().take(MAX_DRAWN) {
            let servers = servers
                .iter()
                .take(MAX_DRAWN)
                .filter(|server| *server != client && !server.is_exempt());
            pairs.extend(servers.map(|server| (name(client), name(server))));
        }
    }
    pairs
}

fn between(active: &NamedPolicy, operators: &[Operator]) -> Vec<Between> {
    let reach = Reach::new(&active.policy, now());
    let ask = |from: &Operator, name: Option<&String>, to: Zones| {
        let question = ReachQuestion {
            from: from.zones.clone(),
            to,
            except: Zones::default(),
        };
        let chains = reach.chains(&question, MAX_CHAINS + 1);
        Between {
            from: from.name.clone(),
            to: name.cloned(),
            more: chains.len() > MAX_CHAINS,
            chains: chains
                .into_iter()
                .take(MAX_CHAINS)
                .map(|chain| ChainReport::of(active, chain))
                .collect(),
        }
    };
    if operators.len() > MAX_PAIRED {
        let all = Zones::of(
            operators
                .iter()
                .flat_map(|operator| operator.zones.runs())
                .copied()
                .collect(),
        );
        return operators
            .iter()
            .map(|from| ask(from, None, all.clone()))
            .collect();
    }
    let pairs = operators
        .iter()
        .flat_map(|from| operators.iter().map(move |to| (from, to)));
    let pairs = pairs.filter(|(from, to)| from != to || from.is_class);
    pairs
        .map(|(from, to)| ask(from, Some(&to.name), to.zones.clone()))
        .collect()
}

/// A policy version, and who signed it.
#[derive(Serialize)]
pub struct Version {
    #[serde(flatten)]
    pub stored: Stored,
    #[serde(skip)]
    pub applied_unix_ms: i64,
    /// The signers whose signatures this command has verified; none if that failed.
    pub signed_by: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_verified: Option<String>,
    /// How many of its zones were permissive.
    pub permissive_zones: usize,
}

impl Version {
    /// The versions that were active since a time, newest first.
    pub async fn fetch_all(
        session: &Session,
        client: &mut Client,
        since_ms: i64,
        output: &Output,
    ) -> Result<Vec<Self>, Failure> {
        let mut infos = list(client).await?;
        infos.retain(|info| !info.unused);
        let earlier = infos
            .iter()
            .position(|info| info.applied_unix_ms <= since_ms);
        infos.truncate(earlier.map_or(usize::MAX, |first| first + 1));
        let mut versions = Vec::new();
        let count = infos.len();
        for info in infos {
            if versions.len() % 100 == 99 {
                output.note(&format!(
                    "verifying policy {} of {count}",
                    versions.len() + 1
                ));
            }
            let fetched = fetch_former(session, client, Some(info.version)).await;
            let mut version = Self {
                applied_unix_ms: info.applied_unix_ms,
                stored: info.into(),
                signed_by: Vec::new(),
                not_verified: None,
                permissive_zones: 0,
            };
            match fetched {
                Ok((_, policy)) => {
                    version.signed_by = policy
                        .signed_by()
                        .iter()
                        .map(|signer| signer.subject.clone())
                        .collect();
                    version.permissive_zones =
                        Image::from_validated(&policy.bundle().image, *policy.meta())
                            .permissive_zones()
                            .count();
                }
                Err(Failure::Server { action, status })
                    if !matches!(status.code(), Code::NotFound | Code::DataLoss) =>
                {
                    return Err(Failure::Server { action, status });
                }
                Err(failure) => version.not_verified = Some(failure.to_string()),
            }
            versions.push(version);
        }
        Ok(versions)
    }
}
