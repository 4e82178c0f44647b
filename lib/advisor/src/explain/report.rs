// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The explanation of a denial, as JSON and as text.

use std::io::{self, Write};

use dsi_engine::ScId;
use dsi_engine::text::escape_unprintable;
use serde::Serialize;

use crate::{
    event::{denial::Denial, process::Process},
    policy::RuleReport,
};

/// The subject or the object of a denial.
#[derive(Serialize)]
pub(super) struct End {
    pub(super) scid: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) context: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pid: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) binary: Option<String>,
    /// The process's program, unit, container and user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) process: Option<Process>,
    /// The name of the AF_UNIX socket or of the host, or the path of the program or file, with `\xNN` escapes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) path: Option<String>,
    /// How to find the process, if its node has not reported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ask: Option<String>,
    /// The kind of object that has this zone, for the text output.
    #[serde(skip)]
    pub(super) of: &'static str,
    /// Whether the zone is a class of accounts, whose ScID appears in no document.
    #[serde(skip)]
    pub(super) is_class: bool,
}

impl End {
    fn zone(&self, out: &mut dyn Write) -> io::Result<()> {
        write!(out, "{}", self.of)?;
        match &self.context {
            Some(name) if self.scid == ScId::OUTSIDE.0 || self.is_class => {
                write!(out, "{}", escape_unprintable(name))?
            }
            Some(name) => write!(out, "{} (ScID {})", escape_unprintable(name), self.scid)?,
            None => write!(out, "ScID {}", self.scid)?,
        }
        Ok(())
    }

    /// Describes the object of an event about a file, which need not belong to a zone.
    fn file(&self, out: &mut dyn Write, event: &Denial) -> io::Result<()> {
        match &self.path {
            Some(path) => write!(out, "file {}", escape_unprintable(path))?,
            None if event.permission == "ipc" => write!(out, "a System V object")?,
            None => write!(out, "a file")?,
        }
        if !self.of.is_empty() {
            write!(out, ", ")?;
            self.zone(out)?;
        }
        writeln!(out)
    }

    fn text(&self, out: &mut dyn Write, path_kind: &str) -> io::Result<()> {
        self.zone(out)?;
        if let Some(node) = &self.node {
            write!(out, " on node {}", escape_unprintable(node))?;
        }
        if let Some(address) = &self.address {
            write!(out, ", {address}")?;
        }
        if let Some(path) = &self.path {
            write!(out, ", {path_kind} {}", escape_unprintable(path))?;
        }
        if let (Some(pid), Some(binary)) = (self.pid, &self.binary) {
            write!(out, ", process {pid} ({})", escape_unprintable(binary))?;
        }
        if let Some(process) = &self.process {
            write!(out, ", {}", process.details())?;
        }
        if let Some(ask) = &self.ask {
            write!(out, "; process unknown, find it with {ask}")?;
        }
        writeln!(out)
    }
}

/// A policy's decision on the denied access.
#[derive(Serialize)]
pub(super) struct Decision {
    pub(super) policy: String,
    pub(super) mode: &'static str,
    pub(super) allowed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rule: Option<RuleReport>,
    pub(super) text: String,
    /// Whether the access is allowed only as a reply to an allowed request.
    #[serde(skip)]
    pub(super) is_reply: bool,
    /// Whether the access is not allowed, but goes ahead because of `files="audit"`.
    #[serde(rename = "audited", skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_audited: bool,
}

/// The reason that the kernel gave.
#[derive(Serialize)]
pub(super) struct Why {
    pub(super) name: String,
    pub(super) says: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) check: Option<&'static str>,
    /// Whether the policy's rules caused the denial.
    pub(super) is_policy: bool,
}

/// Rules that were tested and would allow the access.
#[derive(Serialize)]
pub(super) struct ProposedRules {
    /// The policy to add the proposed rules to.
    pub(super) policy: String,
    /// The zone to add them to, if they are file rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) zone: Option<String>,
    /// The name of the element that declares that zone.
    #[serde(skip)]
    pub(super) element: &'static str,
    pub(super) rules: Vec<String>,
    /// The assumptions behind the proposed rules, and what else they allow because the policy language cannot be more
    /// specific.
    pub(super) remarks: Vec<&'static str>,
    /// Why the proposed rules would undo the zone's confinement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) warning: Option<String>,
}

/// The explanation of one denial.
#[derive(Serialize)]
pub struct Explanation {
    pub(super) id: String,
    /// The time of the event in RFC 3339; `-` if unknown.
    pub(super) time: String,
    pub(super) decided_on: String,
    pub(super) verdict: &'static str,
    pub(super) who: End,
    pub(super) class: String,
    pub(super) permission: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) protocol: String,
    pub(super) whom: End,
    pub(super) reason: Why,
    /// The decision of the policy that was active at the time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) decided_by: Option<Decision>,
    /// Why the policy that was active at the time of the denial is not shown, or why it disagrees with the kernel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) remark: Option<String>,
    /// The decision of the newest policy, or of the policy given in its place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) now: Option<Decision>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) allow: Option<ProposedRules>,
    /// Why no rule can allow the access.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) no_rule: Option<String>,
    /// How to allow a program that is neither signed nor pinned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) fix: Option<String>,
    /// Advice about the containers or host names involved. It is not escaped.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) hints: Vec<String>,
    pub(super) event: Denial,
}

impl Explanation {
    /// Writes the text form.
    pub fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let verdict = match self.verdict {
            _ if self.event.reason == "unconfined" => "UNCONFINED",
            "refused" => "DENIED",
            "told" => "allowed (logged for a staged rule)",
            _ => "would be denied (only logged)",
        };
        let phase = self.event.odd_phase();
        writeln!(
            out,
            "{} {}: {verdict} on node {}{}",
            escape_unprintable(&self.id),
            self.time,
            escape_unprintable(&self.decided_on),
            phase.map_or_else(String::new, |phase| format!(", {phase}")),
        )?;
        write!(out, "  who    ")?;
        self.who.text(out, self.event.path_kind())?;
        write!(
            out,
            "  what   {} {}",
            escape_unprintable(&self.class),
            escape_unprintable(&self.permission)
        )?;
        match self.protocol.as_str() {
            "" => writeln!(out)?,
            protocol => writeln!(out, ", {}", crate::text::protocol_text(protocol))?,
        }
        write!(out, "  whom   ")?;
        match self.event.is_file() {
            true => self.whom.file(out, &self.event)?,
            false => self.whom.text(out, self.event.path_kind())?,
        }
        writeln!(
            out,
            "  why    {} [{}]",
            self.reason.says,
            escape_unprintable(&self.reason.name)
        )?;
        if let Some(check) = self.reason.check {
            writeln!(out, "  check  {check}")?;
        }
        if let Some(said) = &self.decided_by {
            writeln!(out, "  rule   {}: {}", said.policy, said.text)?;
        }
        if let Some(remark) = &self.remark {
            writeln!(out, "         {}", escape_unprintable(remark))?;
        }
        if let Some(said) = &self.now {
            let still = match (said.allowed, said.mode) {
                (true, _) => "would allow it",
                _ if said.is_audited => "would deny it with files=\"confined\"",
                (false, "permissive") => "would deny it in enforcing mode",
                (false, _) => "would still deny it",
            };
            writeln!(out, "  now    {} {still}: {}", said.policy, said.text)?;
        }
        for hint in &self.hints {
            writeln!(out, "  hint   {}", escape_unprintable(hint))?;
        }
        if let Some(allow) = &self.allow {
            let (these, say) = match allow.rules.len() {
                1 => ("this rule", "it names"),
                _ => ("these rules", "they name"),
            };
            let detail = match &allow.zone {
                Some(zone) => format!("in <{} name=\"{zone}\">", allow.element),
                None => format!("(verified to change only what {say})"),
            };
            writeln!(
                out,
                "  allow  {} would allow it with {these} {detail}:",
                allow.policy
            )?;
            for rule in &allow.rules {
                writeln!(out, "         {rule}")?;
            }
            for remark in &allow.remarks {
                writeln!(out, "         {remark}")?;
            }
            if let Some(warning) = &allow.warning {
                writeln!(out, "         WARNING: {warning}")?;
            }
        }
        if let Some(why) = &self.no_rule {
            writeln!(out, "  allow  no rule can be proposed: {why}")?;
        }
        if let Some(fix) = &self.fix {
            writeln!(out, "  allow  {fix}")?;
        }
        Ok(())
    }
}

/// The name of the element that declares a zone or a class of accounts.
pub(super) fn element(names: &dsp_schema::Names, zone: u32) -> &'static str {
    names.class(zone).map_or("zone", |_| "accounts")
}
