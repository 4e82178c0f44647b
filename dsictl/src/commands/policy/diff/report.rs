// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The differences between two policies, as JSON and as text.

use std::io::{self, Write};

use dsi_advisor::{flows::cut_off::CutOffReport, impact::Impact, policy::RuleReport};
use dsi_engine::text::escape_unprintable;
use dsp_schema::analysis::{Pairing, Setting};
use serde::Serialize;

use crate::{commands::policy::answer::Where, output::Report};

/// The most rules of each policy that the text report shows for a change; JSON has all of them.
const SHOWN_RULES: usize = 4;

#[derive(Serialize)]
pub struct End {
    pub(super) scid: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<String>,
}

/// A set of zones, in the JSON report.
#[derive(Serialize)]
pub struct Zones {
    /// The first and last ScID of each range.
    pub(super) ranges: Vec<(u128, u128)>,
    /// The zone group or ScID range that consists of exactly these zones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<String>,
}

/// All pairs of zones that a changed decision affects. The change's other JSON keys describe the first pair.
#[derive(Serialize)]
pub struct Group {
    pub(super) sources: Zones,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) targets: Option<Zones>,
    pub(super) pairing: Pairing,
    pub(super) pairs: u128,
}

/// A range of accounts.
#[derive(Serialize)]
pub struct Accounts {
    /// The first and the last uid.
    pub(super) users: (u32, u32),
    /// The first account's ScID.
    pub(super) scid: u32,
}

/// What a changed decision is about, such as a permission, a transition or a workload.
#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum About {
    Permission {
        class: &'static str,
        permission: &'static str,
        source: End,
        #[serde(skip_serializing_if = "Option::is_none")]
        target: Option<End>,
        #[serde(flatten)]
        place: Box<Where>,
        /// The names of the AF_UNIX sockets that the change affects; empty for all.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        paths: Vec<String>,
        was: &'static str,
        /// The new policy's decision: `allowed`, `denied`, or `told`, which means allowed but audited because of a
        /// staged rule.
        now: &'static str,
    },
    Transition {
        parent: End,
        binary: End,
        /// The zone that the process entered under the old policy, if it was allowed to execute the binary.
        was: Option<End>,
        now: Option<End>,
        /// The processes that the changed transition affects; empty for all.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        jobs: Vec<String>,
    },
    SocketLabel {
        protocol: &'static str,
        ports: Vec<String>,
        /// The sockets' zone under the old policy; `None` if they had the zone of their process.
        was: Option<End>,
        now: Option<End>,
    },
    Hosting {
        zone: End,
        #[serde(skip_serializing_if = "Option::is_none")]
        nodes: Option<dsp_schema::analysis::SetSummary>,
        now: &'static str,
    },
    Encryption {
        zones: Zones,
        /// Whether the new policy makes encryption `required` or `optional` for the zones.
        now: &'static str,
    },
    Programs {
        zone: End,
        was: dsp_schema::analysis::Programs,
        now: dsp_schema::analysis::Programs,
    },
    Program {
        zone: End,
        sha256: String,
        /// Whether the program is `pinned` or `unpinned` in the new policy.
        now: &'static str,
    },
    Accounts {
        name: String,
        was: Option<Accounts>,
        now: Option<Accounts>,
    },
    ZoneMode {
        zone: End,
        was: &'static str,
        now: &'static str,
    },
    FileMode {
        zone: End,
        was: &'static str,
        now: &'static str,
    },
    File {
        /// Absent for the zones that have no rule for the paths.
        #[serde(skip_serializing_if = "Option::is_none")]
        zone: Option<End>,
        /// The modes of those zones; empty for all.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        modes: Vec<&'static str>,
        /// Whether the change concerns only the files that each account owns.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        own: bool,
        permissions: Vec<&'static str>,
        paths: Vec<String>,
        #[serde(flatten)]
        place: Box<Where>,
        /// `None` if the zone's rules differ, but not its access to a new file.
        was: Option<&'static str>,
        now: Option<&'static str>,
    },
    Protocol {
        zones: Zones,
        protocol: String,
        peer: dsp_schema::analysis::ProtocolPeer,
        /// For SCTP, whether the `zone` or the `peer` opens an association.
        #[serde(skip_serializing_if = "Option::is_none")]
        opener: Option<&'static str>,
        #[serde(flatten)]
        place: Box<Where>,
        was: &'static str,
        now: &'static str,
    },
    Names {
        zones: Zones,
        permission: &'static str,
        names: Vec<String>,
        #[serde(flatten)]
        place: Box<Where>,
        was: &'static str,
        now: &'static str,
    },
    Resolvers {
        /// Empty for a policy without `resolvers`.
        was: Vec<String>,
        now: Vec<String>,
    },
    Container {
        selector: dsp_schema::policy::ContainerSelector,
        /// Absent if the change applies on all nodes.
        #[serde(skip_serializing_if = "Option::is_none")]
        nodes: Option<dsp_schema::analysis::SetSummary>,
        /// The zone that had the container selector in the old policy, if any.
        was: Option<End>,
        now: Option<End>,
    },
    Workload {
        #[serde(skip_serializing_if = "Option::is_none")]
        path: Option<String>,
        /// The processes that the changed workload affects; empty for all.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        jobs: Vec<String>,
        /// The processes' zone under the old policy; `None` for the default zone.
        was: Option<End>,
        now: Option<End>,
    },
}

#[derive(Serialize)]
pub struct ChangeReport {
    #[serde(flatten)]
    pub(super) about: About,
    #[serde(flatten)]
    pub(super) group: Option<Group>,
    pub(super) before: Vec<RuleReport>,
    pub(super) after: Vec<RuleReport>,
    /// The number of recorded flows that the change would have affected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) flows: Option<u64>,
}

/// A line of the text report, with the deciding rules of both policies.
pub struct Line {
    pub(super) text: String,
    pub(super) before: Vec<String>,
    pub(super) after: Vec<String>,
    pub(super) flows: Option<u64>,
}

/// All differences between two policies.
#[derive(Serialize)]
pub struct DiffReport {
    pub(super) before: String,
    pub(super) after: String,
    pub(super) settings: Vec<Setting>,
    pub(super) changes: Vec<ChangeReport>,
    /// Whether more decisions differ between the two policies than the report lists.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) incomplete: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) recorded: Option<Impact>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) live_flows: Option<CutOffReport>,
    /// The chains between operators that the change opens.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) new_chains: Vec<super::super::reach::ChainReport>,
    #[serde(skip)]
    pub(super) lines: Vec<Line>,
}

impl DiffReport {
    /// Whether the two policies are known to make the same decisions.
    pub fn is_empty(&self) -> bool {
        self.settings.is_empty() && self.changes.is_empty() && !self.incomplete
    }
}

impl Report for DiffReport {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        for Setting {
            name,
            before,
            after,
        } in &self.settings
        {
            writeln!(
                out,
                "! {name} is {after}, was {before}{}",
                meaning(name, before, after)
            )?;
        }
        for line in &self.lines {
            writeln!(out, "{}", escape_unprintable(&line.text))?;
            writeln!(out, "    before: {}", listed(&line.before))?;
            writeln!(out, "    after:  {}", listed(&line.after))?;
            if let Some(flows) = line.flows {
                writeln!(out, "    recorded: {flows} flows")?;
            }
        }
        for chain in &self.new_chains {
            writeln!(out, "! new chain between operators: {}", chain.title())?;
            chain.write_steps(out)?;
        }
        if self.settings.is_empty() && self.changes.is_empty() {
            writeln!(
                out,
                "no decision differs between {} and {}",
                self.before, self.after
            )?;
        } else {
            Summary::of(self).text(out)?;
            if let Some(flows) = &self.live_flows {
                for text in flows.text().into_iter().chain(flows.gaps.line()) {
                    writeln!(out, "{text}")?;
                }
            }
        }
        match &self.recorded {
            Some(recorded) => recorded.text(out),
            None => Ok(()),
        }
    }
}

/// The numbers of differences between two policies.
#[derive(Serialize)]
pub struct Summary {
    before: String,
    after: String,
    allowed: usize,
    denied: usize,
    otherwise: usize,
    settings: usize,
    /// Whether more decisions differ between the two policies than the summary counts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    incomplete: bool,
}

impl Summary {
    pub(super) fn of(differs: &DiffReport) -> Self {
        let of = |sign: char| {
            differs
                .lines
                .iter()
                .filter(|line| line.text.starts_with(sign))
                .count()
        };
        Self {
            before: differs.before.clone(),
            after: differs.after.clone(),
            allowed: of('+'),
            denied: of('-'),
            otherwise: of('~'),
            settings: differs.settings.len(),
            incomplete: differs.incomplete,
        }
    }

    /// Whether the two policies make the same decisions.
    pub fn is_empty(&self) -> bool {
        self.allowed + self.denied + self.otherwise + self.settings == 0 && !self.incomplete
    }

    /// Writes the summary as one line.
    pub fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "{} -> {}: {} allowed, {} denied, {} changed otherwise, {} settings",
            self.before, self.after, self.allowed, self.denied, self.otherwise, self.settings
        )?;
        if self.incomplete {
            writeln!(
                out,
                "INCOMPLETE: too many cases to compare, and more decisions may differ; compare the policies in smaller steps"
            )?;
        }
        Ok(())
    }
}

fn meaning(name: &str, before: &str, after: &str) -> &'static str {
    match (name, after) {
        ("mode", "permissive") => ": denials are now logged but not enforced",
        ("mode", _) => ": denials are now enforced",
        ("default", "allow") => ": access that no rule of either policy matches is now allowed",
        ("default", _) => ": access that no rule of either policy matches is now denied",
        ("kernel_sockets", "default") => {
            ": the kernel's own sockets, such as NFS, are checked as default"
        }
        ("kernel_sockets", _) => ": the kernel's own sockets, such as NFS, are not checked",
        ("encryption", "required") => ": all traffic between nodes must use the tunnel",
        ("encryption", _) => ": only rules can require the tunnel",
        ("perimeter", "closed") => ": non-members reach only what a rule for outside allows",
        ("perimeter", _) => ": packets from non-members reach the sockets' checks",
        ("files", mode) => super::files::meaning(before, mode),
        ("defaults", "safe") => {
            ": denies, nodes' addresses, the metadata service and unselected containers are treated as in 2.0.0"
        }
        ("defaults", _) => {
            ": denies, nodes' addresses, the metadata service and unselected containers are treated as before 2.0.0"
        }
        ("container_start", "checked") => {
            ": a container starts only after smd has assigned its zone"
        }
        ("container_start", _) => ": containers start in default without waiting for smd",
        _ => "",
    }
}

fn listed(rules: &[String]) -> String {
    let shown = rules.len().min(SHOWN_RULES);
    let more = match rules.len() - shown {
        0 => String::new(),
        more => format!("; and {more} more rules"),
    };
    match shown {
        0 => "no rule".to_owned(),
        _ => format!("{}{more}", rules[..shown].join("; ")),
    }
}
