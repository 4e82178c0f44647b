// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy exposure`: what a zone could read, write and run on this machine, and what it could use of the kernel.

mod view;
mod walk;

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use clap::Args;
use dsi_advisor::{file_scan::path_of, policy::NamedPolicy, time};
use dsi_engine::text::escape_unprintable;
use dsi_engine::{Interface, Moment, Phase, ScId, SnId, interface::Standing};
use dsp_schema::analysis::{End, Operation, Question, Topic, Verdict};
use serde::Serialize;

use self::{
    view::View,
    walk::{Found, Remark, Walk},
};
use super::answer::note_mode;
use crate::{
    failure::Failure,
    load_policy,
    output::{Output, Report, table},
};

/// How often progress is shown.
const PROGRESS: Duration = Duration::from_secs(3);

/// `dsictl policy exposure`
#[derive(Debug, Args)]
pub struct PolicyExposure {
    /// The zone, account or group, by name or ScID
    zone: String,
    /// Examine only these paths
    #[arg(value_name = "PATH", default_value = "/")]
    paths: Vec<PathBuf>,
    /// Policy file to use. Default: this node's policy, or else the newest on the server
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// The directory of this machine's manager
    #[arg(long, value_name = "DIR", default_value = dsi_node::config::DEFAULT_DIRECTORY)]
    node_dir: PathBuf,
}

#[derive(Serialize)]
struct Exposure {
    policy: String,
    zone: String,
    scid: u32,
    /// The zone's value of `files`.
    files: &'static str,
    #[serde(flatten)]
    found: Found,
    /// The paths of the zone's `<program>` elements.
    programs: Vec<String>,
    /// The zone's paths that do not exist here.
    missing: Vec<String>,
    /// The kernel's interfaces that it may use beyond the ordinary ones, on some node or at some time.
    kernel: Vec<&'static str>,
}

impl Report for Exposure {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self {
            policy,
            zone,
            files,
            found,
            ..
        } = self;
        writeln!(
            out,
            "{zone} has files=\"{files}\" in {policy}. Beyond the system's public files, it may use:\n"
        )?;
        let rows = found.places.iter().map(|it| {
            let rights = [
                (it.rights.read, "read"),
                (it.rights.write, "write"),
                (it.rights.execute, "execute"),
            ];
            let rights: Vec<&str> = rights
                .into_iter()
                .filter(|it| it.0)
                .map(|it| it.1)
                .collect();
            let rights = if rights.is_empty() {
                "nothing".to_owned()
            } else {
                rights.join(" ")
            };
            vec![rights, it.files.to_string(), it.path.clone()]
        });
        table(out, &["ACCESS", "FILES", "PATH"], &Vec::from_iter(rows))?;
        writeln!(
            out,
            "\nIt may also use what it creates in shared places such as /tmp, and its sandbox's or container's own files."
        )?;
        let remarks = |all: &[Remark]| {
            all.iter()
                .map(|it| format!("{}: {}", it.path, it.reason))
                .collect()
        };
        let opens = |name: &&str| Some(format!("{name}: {}", Interface::from_name(name)?.opens()));
        let sections: [(&str, Vec<String>); 5] = [
            (
                "It can use these interfaces of the kernel",
                self.kernel.iter().filter_map(opens).collect(),
            ),
            (
                "It starts only these programs, and those that it pins",
                self.programs.clone(),
            ),
            (
                "These paths of its rules do not exist",
                self.missing.clone(),
            ),
            (
                "It can read these files, which look like secrets",
                remarks(&found.secrets),
            ),
            (
                "These paths were not examined",
                remarks(&found.not_examined),
            ),
        ];
        for (title, lines) in sections.iter().filter(|(_, lines)| !lines.is_empty()) {
            writeln!(out, "\n{title}:")?;
            for line in lines {
                writeln!(out, "  {}", escape_unprintable(line))?;
            }
        }
        Ok(())
    }
}

fn open(arguments: &PolicyExposure, profile: &Path) -> Result<NamedPolicy, Failure> {
    let stored = || {
        dsi_node::files::NodeFiles::new(&arguments.node_dir)
            .policy()
            .ok()?
    };
    match arguments.policy.is_none().then(stored).flatten() {
        Some(bundle) if !bundle.source.is_empty() => load_policy::of_bundle(bundle),
        _ => load_policy::open(arguments.policy.as_deref(), profile),
    }
}

/// Finds a zone or the members of a group as `policy can` does, with the same message for an unknown name.
fn zones_of(asked: &NamedPolicy, name: &str) -> Result<Vec<ScId>, Failure> {
    let queries = asked.policy.queries("zone", &format!("{name} file:read /"));
    let queries = queries.map_err(|faults| Failure::Questions(Box::new(faults)))?;
    let zones = queries.iter().map(|it| match &it.topic {
        Topic::File(question) => Ok(question.zone),
        _ => Err(failed(
            "finding the zone",
            io::Error::other("its name is not one word"),
        )),
    });
    zones.collect()
}

fn failed(action: &'static str, source: io::Error) -> Failure {
    Failure::System { action, source }
}

/// `dsictl policy exposure`
pub fn exposure(
    arguments: &PolicyExposure,
    profile: &Path,
    output: &Output,
) -> Result<(), Failure> {
    let asked = open(arguments, profile)?;
    let zones = zones_of(&asked, &arguments.zone)?;
    let resolve = |path: &PathBuf| {
        let named =
            |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        path.canonicalize()
            .map_err(|error| failed("finding a path to examine", named(error)))
    };
    let tops = arguments
        .paths
        .iter()
        .map(resolve)
        .collect::<Result<Vec<_>, _>>()?;
    let mounts =
        fs::read("/proc/self/mountinfo").map_err(|error| failed("reading the mounts", error))?;
    let view = View::new(&asked.policy.policy(), &mounts);
    let view = view.ok_or_else(|| {
        failed(
            "arranging the file rules",
            io::ErrorKind::OutOfMemory.into(),
        )
    })?;
    for zone in &zones {
        let exposure = examine(&asked, *zone, (&view, &mounts), &tops, output);
        match zones.len() {
            1 => output.report(&exposure)?,
            _ => output.line(&exposure)?,
        }
        let files = exposure.files;
        if files.ends_with("audit") {
            output.note(&format!(
                "with files=\"{files}\", the zone can use more than this, which is only logged"
            ));
        }
        if let Some(range) = asked.policy.names().class(zone.0) {
            let (name, user) = (&exposure.zone, range.first_user);
            output.note(&format!(
                "this is what all accounts share; to include what one of them owns, name it, as in {name}/{user}"
            ));
        }
    }
    note_mode(&asked, output);
    Ok(())
}

/// Walks through `tops` for one zone.
fn examine(
    asked: &NamedPolicy,
    zone: ScId,
    (view, mounts): (&View, &[u8]),
    tops: &[PathBuf],
    output: &Output,
) -> Exposure {
    let (model, class) = (asked.policy.model(), asked.policy.policy().class_of(zone));
    let moment = Moment {
        phase: Phase::Execution,
        time: time::now(),
    };
    let mut shown: Option<Instant> = None;
    let found = Walk::new(view, mounts, (zone, moment)).run(tops, |count, path| {
        if shown.is_none_or(|it| it.elapsed() >= PROGRESS) {
            output.note(&format!(
                "examining {}, after {count} files",
                escape_unprintable(&path.to_string_lossy())
            ));
            shown = Some(Instant::now());
        }
    });
    let programs = || {
        model
            .program_paths()
            .filter(|it| it.1 == class)
            .map(|it| &it.2.path)
    };
    let listed = model
        .paths()
        .filter(|it| it.1 == class)
        .map(|it| &it.2.path);
    let missing = listed
        .chain(programs())
        .filter(|it| matches!(path_of(it.as_bytes()).try_exists(), Ok(false)));
    let files = if zone == ScId::DEFAULT {
        "open"
    } else {
        model.file_mode_of(class).name()
    };
    Exposure {
        policy: asked.name.clone(),
        zone: asked.policy.names().spell_context(zone.0),
        scid: zone.0,
        files,
        found,
        programs: programs().map(ToString::to_string).collect(),
        missing: missing.map(ToString::to_string).collect(),
        kernel: open_interfaces(asked, zone),
    }
}

fn open_interfaces(asked: &NamedPolicy, zone: ScId) -> Vec<&'static str> {
    let is_open = |interface: &&Interface| {
        let question = Question::Permission {
            deed: Operation::Interface(**interface),
            receive: false,
            source: End::of(zone, SnId::NONE),
            target: End::of(ScId::KERNEL, SnId::NONE),
        };
        !matches!(
            interface.standing(),
            Standing::Ordinary | Standing::IpProtocol
        ) && asked.policy.answer(&question).verdict() != Verdict::Denied
    };
    let open = Interface::ALL.iter().filter(is_open);
    open.map(|it| it.name()).collect()
}
