// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The differences between two policies, as JSON and as text.

use std::io::{self, Write};

use dsi_advisor::{
    flows::cut_off::CutOffReport, impact::Impact, policy::RuleReport, text::printable,
};
use dsp_schema::analysis::{Pairing, Setting};
use serde::Serialize;

use crate::{commands::policy::answer::Where, output::Report};

/// Rules of one side that people are shown; machines get all of them.
const SHOWN_RULES: usize = 4;

#[derive(Serialize)]
pub struct End {
    pub(super) scid: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<String>,
}

/// Several zones.
#[derive(Serialize)]
pub struct Zones {
    /// First and last ScID of each run.
    pub(super) ranges: Vec<(u128, u128)>,
    /// The group or range that has exactly these.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<String>,
}

/// All pairs that a change is about; its other keys name the first one.
#[derive(Serialize)]
pub struct Group {
    pub(super) sources: Zones,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) targets: Option<Zones>,
    pub(super) pairing: Pairing,
    pub(super) pairs: u128,
}

/// What a decision is about.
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
        /// Names of AF_UNIX sockets; all if it is empty.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        paths: Vec<String>,
        was: &'static str,
        /// `allowed`, `denied`, or `told`: allowed, and told to the audit for a staged rule.
        now: &'static str,
    },
    Transition {
        parent: End,
        binary: End,
        /// What the process became, if it might execute it.
        was: Option<End>,
        now: Option<End>,
        /// Whose processes; all if it is empty.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        jobs: Vec<String>,
    },
    SocketLabel {
        protocol: &'static str,
        ports: Vec<String>,
        /// Whose the sockets were; their process' if it is none.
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
        /// `required` or `optional`.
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
        /// `pinned` or `unpinned`.
        now: &'static str,
    },
    Container {
        selector: dsp_schema::model::ContainerSelector,
        /// The zone that had the selector, if any.
        was: Option<End>,
        now: Option<End>,
    },
    Workload {
        #[serde(skip_serializing_if = "Option::is_none")]
        path: Option<String>,
        /// Whose processes; all if it is empty.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        jobs: Vec<String>,
        /// The zone that they got; the default one if it is none.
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
    /// Recorded flows that it would have met.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) flows: Option<u64>,
}

/// A line for people, with the rules of both sides.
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
    /// Whether more decisions differ than are listed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) incomplete: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) recorded: Option<Impact>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) live_flows: Option<CutOffReport>,
    #[serde(skip)]
    pub(super) lines: Vec<Line>,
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
                meaning(name, after)
            )?;
        }
        for line in &self.lines {
            writeln!(out, "{}", printable(&line.text))?;
            writeln!(out, "    before: {}", listed(&line.before))?;
            writeln!(out, "    after:  {}", listed(&line.after))?;
            if let Some(flows) = line.flows {
                writeln!(out, "    recorded: {flows} flows")?;
            }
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

/// How much differs between two policies.
#[derive(Serialize)]
pub struct Summary {
    before: String,
    after: String,
    allowed: usize,
    denied: usize,
    otherwise: usize,
    settings: usize,
    /// Whether more decisions differ than are counted.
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

    /// Whether no decision differs.
    pub fn is_empty(&self) -> bool {
        self.allowed + self.denied + self.otherwise + self.settings == 0 && !self.incomplete
    }

    /// In one line.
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

fn meaning(name: &str, after: &str) -> &'static str {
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
