// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl provider`: the OpenID Connect providers with which people and jobs log in.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Subcommand;
use dsi_api::v1;
use dsi_signin::provider::is_for_people;
use serde::Serialize;

use super::logins::Ended;
use crate::{
    client::session::Session,
    failure::Failure,
    input::{self, name::valid_name},
    output::{Output, Report, table},
};

/// `dsictl provider`
#[derive(Debug, Subcommand)]
pub enum ProviderCommand {
    /// Add a provider, or replace its settings and grants
    ///
    /// Logins end at once if a grant that they have matched is changed or removed. docs/operate/logins.md describes the
    /// file.
    #[command(after_help = "Examples:\n  dsictl provider set corp corp.toml")]
    Set {
        /// Name of the provider. It begins the name of each of its logins
        #[arg(value_parser = valid_name)]
        name: String,
        /// Its settings and grants, in TOML; - for standard input
        file: PathBuf,
    },
    /// List the providers and their grants
    #[command(
        visible_alias = "ls",
        after_help = "Examples:\n  dsictl provider list\n  dsictl --json provider list | jq .providers.corp"
    )]
    List,
    /// Remove a provider. Its logins end, and the pool tokens that they have created stop
    #[command(
        visible_alias = "rm",
        after_help = "Examples:\n  dsictl provider remove corp"
    )]
    Remove {
        /// Name of the provider
        name: String,
    },
}

#[derive(Serialize)]
struct Providers {
    providers: BTreeMap<String, v1::Provider>,
}

impl Report for Providers {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.providers.is_empty() {
            return writeln!(out, "no providers");
        }
        let rows = self.providers.iter().flat_map(|(name, it)| {
            let whom = if is_for_people(it) { "people" } else { "jobs" };
            it.grant.iter().map(move |grant| {
                let claims = Vec::from_iter(
                    grant
                        .claims
                        .iter()
                        .map(|(name, value)| format!("{name}={value}")),
                );
                [
                    name,
                    whom,
                    &it.issuer,
                    &super::shared::inspection::roles_text(&grant.roles, &grant.zones),
                    &claims.join(", "),
                ]
                .map(str::to_owned)
                .into()
            })
        });
        table(
            out,
            &["PROVIDER", "FOR", "ISSUER", "ROLES", "CLAIMS"],
            &Vec::from_iter(rows),
        )
    }
}

/// Reads a provider's file, and the files that it names.
fn read(path: &Path) -> Result<v1::Provider, Failure> {
    let text = input::text(path)?;
    let wrong = |problem: &str| Failure::Settings {
        file: input::name(path),
        problem: problem.trim_end().to_owned(),
    };
    let mut provider: v1::Provider =
        toml::from_str(&text).map_err(|error| wrong(&error.to_string()))?;
    // The API cannot distinguish an empty list from none, which means all zones.
    let table: toml::Table = text.parse().unwrap_or_default();
    let mut grants = table.values().filter_map(toml::Value::as_array).flatten();
    if grants.any(|grant| {
        grant
            .get("zones")
            .and_then(toml::Value::as_array)
            .is_some_and(Vec::is_empty)
    }) {
        return Err(wrong(
            "a grant has `zones = []`; name its zones, or remove the line to grant all zones",
        ));
    }
    let beside = |name: &str| path.with_file_name("").join(name);
    if !provider.ca.is_empty() {
        provider.ca = dsi_pki::certificate_pem(&input::certificates(&beside(&provider.ca))?);
    }
    if !provider.keys.is_empty() {
        provider.keys = input::text(&beside(&provider.keys))?;
    }
    Ok(provider)
}

/// Runs a `dsictl provider` command.
pub fn run(command: ProviderCommand, profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    session.with_leader(async |mut client| match command {
        ProviderCommand::Set { name, file } => {
            let mut request = v1::SetProviderRequest::default();
            let provider = read(&file)?;
            if provider.grant.iter().any(|grant| !grant.zones.is_empty()) {
                crate::client::policies::require_limits(&mut client).await?;
            }
            (request.name, request.provider) = (name.clone(), Some(provider));
            let answer = session.logins().set_provider(request).await;
            output.report(&Ended::of(answer.map_err(Failure::server("setting the provider"))?))?;
            output.note(&format!(
                "provider {name} is set; for a first `dsictl login`, publish the output of `dsictl cluster describe`"
            ));
            Ok(())
        }
        ProviderCommand::List => {
            let answer = session.logins().list_providers(v1::ListProvidersRequest::default()).await;
            let providers = answer.map_err(Failure::server("listing the providers"))?.into_inner().providers;
            output.report(&Providers { providers })
        }
        ProviderCommand::Remove { name } => {
            let request = v1::RemoveProviderRequest { name };
            let answer = session.logins().remove_provider(request).await;
            output.report(&Ended::of(answer.map_err(Failure::server("removing the provider"))?))
        }
    })
}
