// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy learn`: feeds recorded events or flows to [`dsi_advisor::learn`], and prints the rules. It applies nothing.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_advisor::{
    learn::{LearnReport, Learner, Widening, remarks},
    policy::NamedPolicy,
    rule_text,
};
use dsi_api::v1::FlowVerdict;

use super::{
    live::{self, DELIVERED, Records},
    recorded,
};
use crate::{
    client::{names::NameCache, policies::fetch_from, session::Session},
    commands::shared::flows::parse_time,
    failure::Failure,
    load_policy,
    output::{Output, Report},
};

/// `dsictl policy learn`
#[derive(Debug, Args)]
pub struct PolicyLearn {
    /// Files of events from `audit tail --json`; - for standard input. Default: the server's audit log
    #[arg(value_name = "EVENTS")]
    pub events: Vec<PathBuf>,
    /// Policy file to add the rules to and print. Default: propose rules for the newest policy on the server
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    /// Learn from the flows that nodes have delivered, instead of from denials
    #[arg(long, conflicts_with = "events")]
    pub flows: bool,
    /// Start of the period of --flows: a duration before now, or a time in UTC. Default: 24h
    #[arg(long, value_name = "TIME", requires = "flows", value_parser = parse_time)]
    pub since: Option<i64>,
    /// Remove this rule, given by id or line number, and propose rules for the flows that need it; can be repeated
    #[arg(long, value_name = "RULE", requires = "flows")]
    pub replace: Vec<String>,
    /// Only events from this node, or flows with an end on it; by name or SnID
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Also learn from denials that were enforced
    #[arg(long)]
    pub enforced: bool,
    /// Propose rules for all nodes, not only for those where the access was seen
    #[arg(long)]
    pub any_node: bool,
    /// Allow all ports, not only those that were seen
    #[arg(long)]
    pub any_port: bool,
    /// Widen each outside IPv4 address to its network with this prefix length
    #[arg(long, value_name = "BITS", value_parser = clap::value_parser!(u8).range(0..=32))]
    pub ipv4_networks: Option<u8>,
    /// Widen each outside IPv6 address to its network with this prefix length
    #[arg(long, value_name = "BITS", value_parser = clap::value_parser!(u8).range(0..=128))]
    pub ipv6_networks: Option<u8>,
}

impl Report for LearnReport {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.write_text(out)
    }
}

/// `dsictl policy learn`
pub fn learn(arguments: &PolicyLearn, profile: &Path, output: &Output) -> Result<(), Failure> {
    let mut base = load_policy::open(arguments.policy.as_deref(), profile)?;
    if !arguments.replace.is_empty() {
        let source = rule_text::without(&base, &arguments.replace)?;
        let document =
            dsp_schema::Policy::parse_with(&base.name, &source, base.policy.model().defaults)
                .map_err(|faults| Failure::Diagnostics(Box::new(faults)))?;
        base = NamedPolicy::of(&base.name, source, document)?;
    }
    let wider = Widening {
        any_node: arguments.any_node,
        any_port: arguments.any_port,
        ipv4: arguments.ipv4_networks,
        ipv6: arguments.ipv6_networks,
    };
    let mut learner = Learner::new(&base.policy, &base.name, arguments.enforced, wider);
    let (files, node) = (&arguments.events, arguments.node.as_deref());
    match arguments.flows {
        true => take_flows(&mut learner, arguments, profile)?,
        false => recorded::each(files, node, profile, &mut |refusal| learner.take(refusal))?,
    }
    let made = learner
        .make(&base.source)
        .map_err(|source| Failure::Proposal {
            policy: base.name.clone(),
            source: Box::new(source),
        })?;
    let is_whole = arguments.policy.is_some() || !arguments.replace.is_empty();
    let file = is_whole.then(|| made.main_file());
    let report = LearnReport::new(&base.name, made, wider, file.is_some());
    match file {
        Some(file) if !output.is_json() => output.raw(&file)?,
        _ => output.report(&report)?,
    }
    remarks(&report)
        .iter()
        .for_each(|remark| output.note(remark));
    if arguments.flows && !is_whole {
        output.note("to narrow a rule to the flows that use it, name it with --replace");
    }
    Ok(())
}

/// Passes the server's flows to the learner.
fn take_flows(
    learner: &mut Learner<'_>,
    arguments: &PolicyLearn,
    profile: &Path,
) -> Result<(), Failure> {
    let mut verdicts = DELIVERED.to_vec();
    verdicts.extend(arguments.enforced.then_some(FlowVerdict::Denied));
    let session = Session::open(profile)?;
    session.with_leader(async |mut client| {
        let snid = match &arguments.node {
            Some(name) => {
                let snid = NameCache::fetch(client.clone()).await?.node_number(name);
                Some(snid.ok_or_else(|| Failure::UnknownNode { name: name.clone() })?)
            }
            None => None,
        };
        let records =
            Records::fetch(&session, live::start_ms(arguments.since), &verdicts, snid).await?;
        let (info, active) = fetch_from(&session, &mut client, None).await?;
        let active = load_policy::signed(active)?;
        let live = records
            .resolve(&mut client, &active, Some(info.version))
            .await?;
        learner.take_flows(&live, &active, records.gaps);
        Ok(())
    })
}
