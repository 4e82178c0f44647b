// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy reach`: lists the chains by which one zone can reach or influence another.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_advisor::{
    policy::{NamedPolicy, RuleReport},
    time::now,
};
use dsp_schema::analysis::{Chain, Link, Reach, Topic};
use serde::Serialize;

use super::answer::note_mode;
use crate::{
    exit::Exit,
    failure::Failure,
    load_policy,
    output::{Output, Report},
};

/// How many chains are listed unless the administrator asks for more.
pub const LIMIT: usize = 10;

/// `dsictl policy reach`
#[derive(Debug, Args)]
pub struct PolicyReach {
    /// A zone, group, account or include, `default` or `outside`
    pub from: String,
    /// The same. A class at both ends means two different accounts
    pub to: String,
    /// Zones or groups that are accepted as bridges
    #[arg(long, value_name = "ZONE,…", value_delimiter = ',')]
    pub except: Vec<String>,
    /// List at most this many chains
    #[arg(long, default_value_t = LIMIT, value_name = "N", value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=1000))]
    pub limit: usize,
    /// Policy file to examine. Default: the newest policy on the server
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
}

/// One way in which a step's first zone affects its second.
#[derive(Serialize)]
pub struct WayReport {
    kind: &'static str,
    action: String,
    rules: Vec<RuleReport>,
    /// The action with its rules, in words.
    pub text: String,
}

/// One step of a chain.
#[derive(Serialize)]
pub struct StepReport {
    pub from: String,
    pub to: String,
    pub ways: Vec<WayReport>,
}

/// A chain, with the names of its zones and rules.
#[derive(Serialize)]
pub struct ChainReport {
    pub zones: Vec<String>,
    pub steps: Vec<StepReport>,
}

impl ChainReport {
    pub fn of(asked: &NamedPolicy, chain: Chain) -> Self {
        let steps = Vec::from_iter(chain.into_iter().map(|link| StepReport::of(asked, link)));
        let first = steps.first().map(|step| step.from.clone());
        Self {
            zones: first
                .into_iter()
                .chain(steps.iter().map(|step| step.to.clone()))
                .collect(),
            steps,
        }
    }

    /// The zones in one line.
    pub fn title(&self) -> String {
        self.zones.join(" -> ")
    }

    /// The zones between its ends.
    fn bridges(&self) -> impl Iterator<Item = &str> {
        self.steps.iter().skip(1).map(|step| step.from.as_str())
    }

    /// Writes the steps, each way on a line of its own.
    pub fn write_steps(&self, out: &mut dyn Write) -> io::Result<()> {
        for step in &self.steps {
            for way in &step.ways {
                writeln!(out, "    {} -> {}: {}", step.from, step.to, way.text)?;
            }
        }
        Ok(())
    }
}

impl StepReport {
    fn of(asked: &NamedPolicy, link: Link) -> Self {
        let names = asked.policy.names();
        let ways = link.ways.into_iter().map(|way| {
            let rules = Vec::from_iter(way.rules.iter().map(|rule| names.explain_rule(*rule)));
            let rules = if rules.is_empty() {
                "needs no rule".to_owned()
            } else {
                rules.join("; ")
            };
            WayReport {
                kind: way.kind,
                text: format!("{} ({rules})", way.action),
                action: way.action,
                rules: way
                    .rules
                    .iter()
                    .filter_map(|rule| asked.rule(*rule))
                    .collect(),
            }
        });
        Self {
            from: names.spell_context(link.from.0),
            to: names.spell_context(link.to.0),
            ways: ways.collect(),
        }
    }
}

/// The answer to a question about reach.
#[derive(Serialize)]
pub struct Reached {
    policy: String,
    mode: &'static str,
    from: String,
    to: String,
    except: Vec<String>,
    chains: Vec<ChainReport>,
    /// Whether there are chains that pass through none of these bridges.
    more: bool,
}

impl Reached {
    /// Answers a question whose zones are given by their names.
    pub fn find(
        asked: &NamedPolicy,
        [from, to]: [&str; 2],
        except: &[String],
        limit: usize,
    ) -> Result<Self, Failure> {
        let keyword = if except.is_empty() { "" } else { " except " };
        let text = format!("{from} reach {to}{keyword}{}", except.join(" "));
        let queries = asked.policy.queries("the question", &text);
        let queries = queries.map_err(|faults| Failure::Questions(Box::new(faults)))?;
        let Some(Topic::Reach(question)) = queries.first().map(|query| &query.topic) else {
            return Err(Failure::Filter {
                option: "FROM",
                problem: "it must be one name".to_owned(),
            });
        };
        let mut chains = Reach::new(&asked.policy, now()).chains(question, limit + 1);
        let more = chains.len() > limit;
        chains.truncate(limit);
        Ok(Self {
            policy: asked.name.clone(),
            mode: asked.policy.model().mode.name(),
            from: from.to_owned(),
            to: to.to_owned(),
            except: except.to_vec(),
            chains: chains
                .into_iter()
                .map(|chain| ChainReport::of(asked, chain))
                .collect(),
            more,
        })
    }
}

impl Report for Reached {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        for chain in &self.chains {
            writeln!(out, "{}", chain.title())?;
            chain.write_steps(out)?;
        }
        let Self {
            policy, from, to, ..
        } = self;
        let apart = match self.except.as_slice() {
            [] => String::new(),
            bridges => format!(", apart from any through {}", bridges.join(", ")),
        };
        let chains = match self.chains.len() {
            0 => "no chain leads".to_owned(),
            1 => "1 chain leads".to_owned(),
            count => format!("{count} chains lead"),
        };
        let bridges = Vec::from_iter(self.chains.iter().flat_map(ChainReport::bridges));
        let rest = match bridges.as_slice() {
            _ if self.more => "; raise --limit for more".to_owned(),
            [] => String::new(),
            [bridge] => format!("; any other passes through {bridge} too"),
            _ => format!("; any other passes through one of {}", bridges.join(", ")),
        };
        let at_least = if self.more { "more than " } else { "" };
        writeln!(
            out,
            "{policy}: {at_least}{chains} from {from} to {to}{apart}{rest}"
        )
    }
}

/// `dsictl policy reach`
pub fn reach(arguments: &PolicyReach, profile: &Path, output: &Output) -> Result<Exit, Failure> {
    let asked = load_policy::open(arguments.policy.as_deref(), profile)?;
    let reached = Reached::find(
        &asked,
        [&arguments.from, &arguments.to],
        &arguments.except,
        arguments.limit,
    )?;
    output.report(&reached)?;
    if reached.chains.is_empty() && reached.from != "outside" && reached.to != "outside" {
        output.note("chains that leave the cluster and return are not followed; ask about `outside` for those");
    }
    note_mode(&asked, output);
    Ok(if reached.chains.is_empty() {
        Exit::Failed
    } else {
        Exit::Ok
    })
}

/// The chains between operators that have a link which the former policy lacks.
pub fn new_chains(before: &NamedPolicy, after: &NamedPolicy) -> Vec<ChainReport> {
    let operators = after.policy.operators();
    if operators.len() < 2 && !operators.iter().any(|operator| operator.is_class) {
        return Vec::new();
    }
    let chains = Reach::new(&after.policy, now()).new_chains(&before.policy, LIMIT);
    chains
        .into_iter()
        .map(|chain| ChainReport::of(after, chain))
        .collect()
}
