// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy import`: prints the policy that [`dsi_advisor::import`] translates from a cluster's network policies.

use std::{
    io::{self, Write},
    path::PathBuf,
};

use clap::{Args, builder::NonEmptyStringValueParser};
use dsi_advisor::{
    import::{self, File, ImportError, Imported, MAX_INPUT, Settings},
    lockout::Warning,
};
use ipnet::IpNet;
use serde::Serialize;

use crate::{
    exit::Exit,
    failure::Failure,
    input,
    output::{Output, Report},
};

/// `dsictl policy import`
#[derive(Debug, Args)]
pub struct PolicyImport {
    #[command(flatten)]
    pub source: Source,
    /// Exit with 1 if anything cannot be expressed
    #[arg(long)]
    pub strict: bool,
}

/// The objects of a cluster, and how to translate them.
#[derive(Debug, Args)]
pub struct Source {
    /// Files with policies, namespaces and workloads (YAML or JSON); - for standard input
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Namespace of the policies that name none [default: default]
    #[arg(long, short, value_name = "NAME", value_parser = namespace)]
    pub namespace: Option<String>,
    /// Let the processes of every node reach every pod. The kubelet's probes need this; NetworkPolicy allows only the
    /// pod's own node
    #[arg(long)]
    pub allow_from_nodes: bool,
    /// Let the pods of each zone reach each other. A pod's connections to localhost need this; NetworkPolicy allows only
    /// those
    #[arg(long)]
    pub allow_within_zones: bool,
    /// Allow the whole port where a rule allows only some HTTP, DNS or other requests
    #[arg(long)]
    pub allow_any_request: bool,
    /// Let Cilium's *.example.com match any number of labels instead of one
    #[arg(long)]
    pub allow_subdomains: bool,
    /// Networks of all pods, for rules with addresses. Default: pods may have any private address
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    pub pod_network: Vec<IpNet>,
    /// Networks of all nodes, likewise
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    pub node_network: Vec<IpNet>,
    /// Leave out these policies, including their denies
    #[arg(long, value_name = "[NAMESPACE/]NAME", value_delimiter = ',')]
    pub skip: Vec<String>,
    /// Import these policies of Calico although their selectors could match hosts; '*' for all
    #[arg(long, value_name = "[NAMESPACE/]NAME", value_delimiter = ',')]
    pub pods_only: Vec<String>,
    /// Name of this cluster in Cilium, for selectors that test it
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub cluster_name: Option<String>,
}

impl Source {
    pub(super) fn settings(&self) -> Settings {
        Settings {
            namespace: self.namespace.clone(),
            allow_from_nodes: self.allow_from_nodes,
            allow_within_zones: self.allow_within_zones,
            allow_any_request: self.allow_any_request,
            allow_subdomains: self.allow_subdomains,
            pod_networks: self.pod_network.iter().map(IpNet::trunc).collect(),
            node_networks: self.node_network.iter().map(IpNet::trunc).collect(),
            skipped: self.skip.iter().cloned().collect(),
            pods_only: self.pods_only.iter().cloned().collect(),
            cluster_name: self.cluster_name.clone(),
        }
    }
}

fn namespace(text: &str) -> Result<String, &'static str> {
    match import::is_namespace_name(text) {
        true => Ok(text.to_owned()),
        false => Err("expected up to 63 lower-case letters, digits and hyphens"),
    }
}

#[derive(Serialize)]
struct Translation {
    exact: bool,
    #[serde(flatten)]
    imported: Imported,
}

impl Report for Translation {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(self.imported.document.as_bytes())
    }
}

/// `dsictl policy import`
pub fn import(arguments: &PolicyImport, output: &Output) -> Result<Exit, Failure> {
    let source = &arguments.source;
    let imported = import::import(&read(&source.files)?, &source.settings())?;
    if !output.is_json() {
        print_remarks(&imported, output);
    }
    let is_complete = imported.remarks.not_expressed.is_empty();
    output.report(&Translation {
        exact: is_complete && imported.remarks.widened.is_empty(),
        imported,
    })?;
    Ok(match arguments.strict && !is_complete {
        true => Exit::Failed,
        false => Exit::Ok,
    })
}

pub(super) fn read(paths: &[PathBuf]) -> Result<Vec<File>, Failure> {
    let (mut files, mut total) = (Vec::new(), 0);
    for path in paths {
        let (name, bytes) = (input::name(path), input::read(path, MAX_INPUT)?);
        total += bytes.len() as u64;
        if total > MAX_INPUT {
            let (what, limit) = ("bytes of input", MAX_INPUT as usize);
            return Err(ImportError::TooLarge { what, limit }.into());
        }
        files.push(File { name, bytes });
    }
    Ok(files)
}

fn print_remarks(imported: &Imported, output: &Output) {
    let remarks = &imported.remarks;
    for gap in &remarks.not_expressed {
        output.warn(Warning {
            code: gap.code,
            message: gap.to_string(),
            help: gap.help.to_owned(),
        });
    }
    for widened in &remarks.widened {
        output.note(&format!("wider than NetworkPolicy, on request: {widened}"));
    }
    remarks.notes.iter().for_each(|note| output.note(note));
    output.note(&format!(
        "policies: {}, zones: {}, not expressed: {}",
        imported.policies,
        imported.zones.len(),
        remarks.not_expressed.len()
    ));
}
