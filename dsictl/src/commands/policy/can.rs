// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy can`: evaluates one query against a policy.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_engine::text::escape_unprintable;
use dsp_schema::analysis::Verdict;
use serde::Serialize;

use super::answer::{AnswerReport, Answerer, note_mode};
use crate::{
    exit::Exit,
    failure::Failure,
    load_policy,
    output::{Output, Report},
};

/// `dsictl policy can`
#[derive(Debug, Args)]
pub struct PolicyCan {
    /// The subject: ZONE, ZONE@NODE or outside[:ADDRESS]. A ZONE can be a group, or an account such as customers/2001
    pub subject: String,
    /// The permission: PERMISSION, CLASS:PERMISSION, or an IP protocol such as vrrp or protocol:47
    pub permission: String,
    /// The object: ZONE, ZONE@NODE, outside[:ADDRESS], a host name, or for `read`, `write` and `execute` a path
    pub object: Option<String>,
    /// Policy file to query. Default: the newest policy on the server
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    /// The object's port, port range or set of ports
    #[arg(long, value_name = "PORTS")]
    pub port: Option<String>,
    /// The subject's port, port range or set of ports, for datagrams and replies
    #[arg(long, value_name = "PORTS")]
    pub from_port: Option<String>,
    /// For `execute` and `start`: the zone that the process must enter
    #[arg(long, value_name = "ZONE")]
    pub becomes: Option<String>,
    /// For `execute` and `start`: the systemd unit of the process. Default: any
    #[arg(long, value_name = "UNIT", conflicts_with = "cgroup")]
    pub unit: Option<String>,
    /// For `execute` and `start`: the cgroup that the process is in or below
    #[arg(long, value_name = "PATH")]
    pub cgroup: Option<String>,
    /// For `execute` and `start`: the numeric user ID of the process
    #[arg(long, value_name = "UID")]
    pub user: Option<String>,
    /// For `unix_connect` and `unix_send`: the socket's name. For `start`: the program. Default: any
    #[arg(long, value_name = "PATH")]
    pub path: Option<String>,
    /// For a file below an `own` path: the numeric user ID of its owner. Default: any
    #[arg(long, value_name = "UID")]
    pub owner: Option<String>,
    /// Lifecycle phase of the nodes. Default: any
    #[arg(long)]
    pub phase: Option<String>,
    /// Time of the access, such as 2027-01-01T00:00:00Z. Default: any
    #[arg(long, value_name = "TIME")]
    pub at: Option<String>,
}

#[derive(Serialize)]
struct Can {
    policy: String,
    mode: &'static str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    permissive_zones: Vec<String>,
    question: String,
    verdict: &'static str,
    answers: Vec<AnswerReport>,
}

impl Report for Can {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "{}: {}",
            self.verdict,
            escape_unprintable(&self.question)
        )?;
        for answer in &self.answers {
            if self.answers.len() > 1 {
                let members = answer.members.as_ref().map(|it| format!("{it}, "));
                writeln!(
                    out,
                    "  {}{}:{}: {}",
                    members.unwrap_or_default(),
                    answer.class,
                    answer.permission,
                    answer.verdict
                )?;
                answer.text(out, "    ")?;
            } else {
                answer.text(out, "  ")?;
            }
        }
        Ok(())
    }
}

/// Combines the answers' verdicts into one: the verdict that all of them share, or else `Depends`.
fn together(answers: &[AnswerReport]) -> &'static str {
    match answers {
        [first, rest @ ..] if rest.iter().all(|it| it.verdict == first.verdict) => first.verdict,
        _ => Verdict::Depends.name(),
    }
}

/// `dsictl policy can`
pub fn can(arguments: &PolicyCan, profile: &Path, output: &Output) -> Result<Exit, Failure> {
    let asked = load_policy::open(arguments.policy.as_deref(), profile)?;
    let mut text = format!("{} {}", arguments.subject, arguments.permission);
    // A question is split at spaces, which a path may have.
    let object = arguments
        .object
        .as_ref()
        .map(|it| match it.starts_with('/') {
            true => it.replace(' ', r"\x20"),
            false => it.clone(),
        });
    let parts = [
        ("", &object),
        ("port ", &arguments.port),
        ("from port ", &arguments.from_port),
        ("becomes ", &arguments.becomes),
        ("unit ", &arguments.unit),
        ("cgroup ", &arguments.cgroup),
        ("user ", &arguments.user),
        ("path ", &arguments.path),
        ("owner ", &arguments.owner),
        ("phase ", &arguments.phase),
        ("at ", &arguments.at),
    ];
    for (word, value) in parts {
        if let Some(value) = value {
            text += &format!(" {word}{value}");
        }
    }
    let queries = asked.policy.queries("question", &text);
    let queries = queries.map_err(|faults| Failure::Questions(Box::new(faults)))?;
    let answerer = Answerer::new(&asked).on_this_machine();
    let answers = Vec::from_iter(queries.iter().map(|it| answerer.answer(it)));
    let verdict = together(&answers);
    output.report(&Can {
        policy: asked.name.clone(),
        mode: asked.policy.model().mode.name(),
        permissive_zones: asked.permissive_zones(),
        question: text,
        verdict,
        answers,
    })?;
    note_mode(&asked, output);
    Ok(match verdict == Verdict::Allowed.name() {
        true => Exit::Ok,
        false => Exit::Failed,
    })
}
