// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy learn`: feeds recorded events to [`dsi_advisor::learn`], and prints the rules. It applies nothing.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_advisor::learn::{LearnReport, Learner, Widening, remarks};

use super::recorded;
use crate::{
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
    /// Only events from this node, by name or SnID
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
    let base = load_policy::open(arguments.policy.as_deref(), profile)?;
    let wider = Widening {
        any_node: arguments.any_node,
        any_port: arguments.any_port,
        ipv4: arguments.ipv4_networks,
        ipv6: arguments.ipv6_networks,
    };
    let mut learner = Learner::new(&base.policy, &base.name, arguments.enforced, wider);
    let (files, node) = (&arguments.events, arguments.node.as_deref());
    recorded::each(files, node, profile, &mut |refusal| learner.take(refusal))?;
    let made = learner
        .make(&base.source)
        .map_err(|source| Failure::Proposal {
            policy: base.name.clone(),
            source: Box::new(source),
        })?;
    let file = arguments.policy.is_some().then(|| made.main_file());
    let lesson = LearnReport::new(&base.name, made, wider, file.is_some());
    match file {
        Some(file) if !output.is_json() => output.raw(&file)?,
        _ => output.report(&lesson)?,
    }
    remarks(&lesson)
        .iter()
        .for_each(|remark| output.note(remark));
    Ok(())
}
