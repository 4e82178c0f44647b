// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy learn`: feeds recorded events or flows to [`dsi_advisor::learn`], and prints the rules. It applies nothing.

use std::{
    collections::BTreeSet,
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_advisor::{
    learn::{LearnReport, Learner, Options, Widening, remarks},
    policy::NamedPolicy,
    rule_text,
};
use dsi_api::v1::FlowVerdict;
use dsi_engine::ScId;
use dsi_storage::files::FileError;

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
    /// Start of the period: a duration before now, or a time in UTC. Default: all events, or 24h of flows
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub since: Option<i64>,
    /// End of the period of the events, in the same form
    #[arg(long, value_name = "TIME", conflicts_with = "flows", value_parser = parse_time)]
    pub until: Option<i64>,
    /// Only accesses by or to these zones or groups, by name or ScID and separated by commas
    #[arg(long, value_name = "ZONES", value_delimiter = ',')]
    pub zone: Vec<String>,
    /// Also add the rules that let a zone leave, or read what belongs to others
    #[arg(long)]
    pub dangerous: bool,
    /// Root directory of the system in which new writable paths are searched for programs
    #[arg(long, default_value = "/", value_name = "DIR")]
    pub root: PathBuf,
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
    let root = arguments
        .root
        .canonicalize()
        .map_err(|source| FileError::Io {
            action: "opening",
            path: arguments.root.clone(),
            source,
        })?;
    let options = Options {
        enforced: arguments.enforced,
        dangerous: arguments.dangerous,
        wider,
        zones: zones(&base, &arguments.zone)?,
        since: arguments.since,
        until: arguments.until,
        root,
    };
    let mut learner = Learner::new(&base, options);
    let (files, node) = (&arguments.events, arguments.node.as_deref());
    match arguments.flows {
        true => take_flows(&mut learner, arguments, profile)?,
        false => recorded::each(files, node, profile, &mut |refusal| learner.take(refusal))?,
    }
    let made = learner.make().map_err(|source| Failure::Proposal {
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

/// The zones that have these names, or are in groups that have them.
fn zones(base: &NamedPolicy, wanted: &[String]) -> Result<BTreeSet<ScId>, Failure> {
    let (names, mut zones) = (base.policy.names(), BTreeSet::new());
    for name in wanted {
        let Some(runs) = names.group(name) else {
            let numbered = name.parse().ok().filter(|it| names.zone(*it).is_some());
            let zone = numbered.map(ScId).or_else(|| names.find(name));
            let zone = zone.or((name == "default").then_some(ScId::DEFAULT));
            zones.insert(base.policy.policy().class_of(zone.ok_or_else(|| {
                Failure::UnknownName {
                    name: name.clone(),
                    policy: base.name.clone().into(),
                    known: names.contexts().map(|it| it.1.to_owned()).collect(),
                }
            })?));
            continue;
        };
        let is_member = |zone: &u32| {
            runs.iter()
                .any(|(first, last)| (first..=last).contains(&zone))
        };
        zones.extend(names.contexts().map(|it| it.0).filter(is_member).map(ScId));
    }
    Ok(zones)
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
