// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy show`: prints a stored policy, or writes its source or its image to files.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_advisor::time::moment_ms;
use dsi_api::v1;
use dsi_engine::text::escape_unprintable;
use dsi_storage::files;
use dsp_schema::input::files::{File, PackError};
use dsp_schema::policy::RuleName;
use serde::Serialize;

use super::history::Stored;
use crate::{
    client::{
        policies::{fetch, fetch_view},
        session::Session,
    },
    failure::Failure,
    input::policy_file::ALONE,
    output::{Output, Report, table},
};

/// `dsictl policy show`
#[derive(Debug, Args)]
pub struct PolicyShow {
    /// Version to show. Default: the newest
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub version: Option<u64>,
    /// Print the XML source, byte for byte. For a policy of several files, print the main document
    #[arg(long)]
    pub xml: bool,
    /// Write all source files to this directory instead of printing
    #[arg(long, value_name = "DIR", requires = "xml")]
    pub out: Option<PathBuf>,
    /// Write the signed image to this file, and each signature to the same path with .1.sig, .2.sig and so on appended
    #[arg(long, value_name = "FILE", conflicts_with = "xml")]
    pub image: Option<PathBuf>,
}

#[derive(Serialize)]
struct Shown {
    #[serde(flatten)]
    policy: Stored,
    signed_by: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<String>,
    /// For a policy of several files, all of its files, the main document first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    files: Vec<SourceFile>,
}

#[derive(Serialize)]
struct SourceFile {
    name: String,
    text: String,
}

impl Report for Shown {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let policy = &self.policy;
        writeln!(out, "version    {}", policy.version)?;
        writeln!(
            out,
            "label      {}",
            escape_unprintable(&policy.version_label)
        )?;
        writeln!(out, "mode       {}", policy.mode)?;
        writeln!(out, "rules      {}", policy.rules)?;
        writeln!(out, "image      {} bytes", policy.image_bytes)?;
        writeln!(out, "source     SHA-256 {}", policy.source_sha256)?;
        writeln!(
            out,
            "signed by  {} (verified)",
            escape_unprintable(&self.signed_by)
        )?;
        writeln!(
            out,
            "applied    {} by {}",
            policy.applied, policy.applied_by
        )?;
        writeln!(out, "comment    {}", escape_unprintable(&policy.comment))?;
        match policy.state_text().as_str() {
            "" => Ok(()),
            state => writeln!(out, "state      {state}"),
        }
    }
}

/// What an administrator who is limited to zones sees of a policy.
#[derive(Serialize)]
struct OwnRules {
    version: u64,
    mode: String,
    applied: String,
    own_rules: Vec<OwnRule>,
}

#[derive(Serialize)]
struct OwnRule {
    number: u32,
    text: String,
    #[serde(flatten)]
    name: Option<RuleName>,
}

impl OwnRules {
    fn fetch(profile: &Path, version: Option<u64>) -> Result<Self, Failure> {
        let (info, view) = Session::open(profile)?
            .with_leader(async |mut client| fetch_view(&mut client, version.unwrap_or(0)).await)?;
        let rules = view.rules.into_iter().map(|(number, text)| OwnRule {
            number,
            text,
            name: view.names.rule(number).cloned(),
        });
        Ok(Self {
            version: info.version,
            mode: info.mode,
            applied: moment_ms(info.applied_unix_ms),
            own_rules: rules.collect(),
        })
    }
}

impl Report for OwnRules {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "version    {}\nmode       {}\napplied    {}\n",
            self.version, self.mode, self.applied
        )?;
        let rows = self.own_rules.iter().map(|rule| {
            let name = rule.name.clone().unwrap_or_default();
            let place = format!("{} line {}", name.file.unwrap_or_default(), name.line);
            vec![
                place.trim_start().to_owned(),
                rule.text.clone(),
                name.comment.unwrap_or_default(),
            ]
        });
        table(out, &["PLACE", "RULE", "COMMENT"], &Vec::from_iter(rows))
    }
}

/// `dsictl policy show`
pub fn show(arguments: &PolicyShow, profile: &Path, output: &Output) -> Result<(), Failure> {
    let (info, policy) = match fetch(profile, arguments.version) {
        Err(Failure::Limited) if !arguments.xml && arguments.image.is_none() => {
            return output.report(&OwnRules::fetch(profile, arguments.version)?);
        }
        fetched => fetched?,
    };
    let signed_by: Vec<_> = policy
        .signed_by()
        .iter()
        .map(|by| by.subject.as_str())
        .collect();
    let signed_by = signed_by.join(" and ");
    if let Some(path) = &arguments.image {
        return write_image(policy.bundle(), path, output);
    }
    let source = policy.into_bundle().source;
    let malformed = |error: PackError| Failure::Protocol {
        detail: error.to_string(),
    };
    let parts = dsp_schema::input::files::unpack(ALONE, &source).map_err(malformed)?;
    if let Some(directory) = &arguments.out {
        return write_files(&parts, directory, output);
    }
    let text = |part: &File| {
        let decoded = dsp_schema::input::encoding::decode(&part.name, &part.bytes);
        decoded
            .unwrap_or_else(|_| String::from_utf8_lossy(&part.bytes))
            .into_owned()
    };
    if arguments.xml && !output.is_json() {
        if let [_, others @ ..] = parts.as_slice()
            && !others.is_empty()
        {
            let names: Vec<&str> = others.iter().map(|part| part.name.as_str()).collect();
            output.note(&format!(
                "showing only {}, which includes {}; --out DIR writes all files",
                parts[0].name,
                names.join(", ")
            ));
        }
        return output.raw(&parts[0].bytes);
    }
    let parts = dsp_schema::input::stored::unpack(ALONE, &source).map_err(malformed)?;
    output.report(&Shown {
        policy: info.into(),
        signed_by,
        source: arguments.xml.then(|| text(&parts[0])),
        files: if arguments.xml && parts.len() > 1 {
            parts
                .iter()
                .map(|part| SourceFile {
                    name: part.name.clone(),
                    text: text(part),
                })
                .collect()
        } else {
            Vec::new()
        },
    })
}

#[derive(Serialize)]
struct Written {
    files: Vec<String>,
}

impl Report for Written {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.files
            .iter()
            .try_for_each(|file| writeln!(out, "{file}"))
    }
}

/// Writes the signed image and each signature, in the form that openssl reads.
fn write_image(bundle: &v1::PolicyBundle, path: &Path, output: &Output) -> Result<(), Failure> {
    let signatures = dsi_engine::signers::signatures(&bundle.signature);
    let mut files = vec![(path.to_owned(), bundle.image.as_slice())];
    files.extend((1..).zip(signatures).map(|(number, signature)| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".{number}.sig"));
        (PathBuf::from(name), signature)
    }));
    for (path, bytes) in &files {
        files::write_public(path, bytes)?;
    }
    output.report(&Written {
        files: files
            .iter()
            .map(|(path, _)| path.display().to_string())
            .collect(),
    })
}

/// Writes the files of a policy below a directory, byte for byte. Existing files are not overwritten.
fn write_files(parts: &[File], directory: &Path, output: &Output) -> Result<(), Failure> {
    let failed = |action| move |source| Failure::System { action, source };
    let paths: Vec<PathBuf> = parts
        .iter()
        .map(|part| directory.join(&part.name))
        .collect();
    if let Some(path) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        return Err(Failure::InTheWay { path: path.clone() });
    }
    for (part, path) in parts.iter().zip(&paths) {
        std::fs::create_dir_all(path.parent().unwrap_or(directory))
            .map_err(failed("creating a directory for the policy"))?;
        files::write_public(path, &part.bytes)?;
    }
    output.report(&Written {
        files: paths
            .iter()
            .map(|path| path.display().to_string())
            .collect(),
    })
}
