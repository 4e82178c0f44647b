// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl admin`: manages administrators and their roles. A key is generated on the machine that uses it, and stays there.

use std::{
    io::{self, Read, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, Subcommand};
use dsi_advisor::time::moment_ms;
use dsi_api::roles::Role;
use dsi_api::v1::{self, enrolment_client::EnrolmentClient};
use dsi_enrolment::token::{JoinToken, Joining};
use dsi_pki::{Identity, PrivateKey};
use dsi_storage::files;
use dsi_transport::{
    profile::{Description, Profile},
    servers,
    tls::{self, ClientCredentials, OwnCredentials},
};
use serde::Serialize;
use uuid::Uuid;
use zeroize::Zeroizing;

use super::shared::inspection::{roles_text, select_zones};
use super::shared::join_token::{IssuedToken, Joiner, hand_over, ttl_seconds};
use crate::{
    client::{
        management,
        names::NameCache,
        policies::require_limits,
        session::{self, Session},
    },
    failure::Failure,
    input::name::valid_name,
    output::{self, Output, Report},
    signing_key::ANCHOR,
};

/// `dsictl admin`
#[derive(Debug, Subcommand)]
pub enum AdminCommand {
    /// Create a one-time token for a new administrator
    ///
    /// The new administrator passes the token to `admin join` on their own machine. Their key is generated there and
    /// never leaves it.
    #[command(
        after_help = "Examples:\n  dsictl admin add bert --role operate --out bert.token\n  dsictl admin add carl --role policy,security-officer > carl.token\n  dsictl admin add dora --role read --zones shop > dora.token"
    )]
    Add(AdminAdd),
    /// Become an administrator with a token from `admin add`; creates a key and a profile
    #[command(
        after_help = "Examples:\n  dsictl admin join --token-file bert.token\n  dsictl admin join --token-file - --profile ~/dsi < bert.token"
    )]
    Join(AdminJoin),
    /// List the administrators and their roles
    #[command(
        after_help = "Examples:\n  dsictl admin ls\n  dsictl --json admin ls | jq -r '.administrators[] | select(.roles | index(\"policy\")) | .name'"
    )]
    #[command(visible_alias = "list")]
    Ls,
    /// Replace an administrator's roles
    #[command(after_help = "Examples:\n  dsictl admin set bert --role operate,policy")]
    Set(AdminSet),
    /// Remove an administrator, with immediate effect
    ///
    /// Closes their open streams and revokes their unused tokens.
    #[command(after_help = "Examples:\n  dsictl admin remove bert")]
    #[command(visible_alias = "rm")]
    Remove(AdminRemove),
}

/// `dsictl admin add`
#[derive(Debug, Args)]
pub struct AdminAdd {
    /// Name of the administrator
    #[arg(value_parser = valid_name)]
    pub name: String,
    /// Roles to grant: read, operate (nodes, pools, keys, phases), policy, security-officer (administrators, servers, signers),
    /// ids (submits alarms, and may not read)
    #[arg(
        long = "role",
        value_name = "ROLE,…",
        required = true,
        value_delimiter = ','
    )]
    pub roles: Vec<Role>,
    /// Limit them to these zones, groups, accounts or includes of the policy. Only with the roles read and operate
    #[arg(long, value_name = "ZONE,…", value_delimiter = ',')]
    pub zones: Vec<String>,
    /// Lifetime of the token, such as 10m or 2h; at most one day. Default: one hour
    #[arg(long, value_parser = humantime::parse_duration)]
    pub ttl: Option<Duration>,
    /// Write the token to a file that only its owner can read, instead of printing it
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

/// `dsictl admin join`
#[derive(Debug, Args)]
pub struct AdminJoin {
    /// File that contains the token; - for standard input
    #[arg(long, value_name = "FILE")]
    pub token_file: PathBuf,
}

/// `dsictl admin set`
#[derive(Debug, Args)]
pub struct AdminSet {
    /// Name of the administrator
    pub name: String,
    /// The complete new list of roles
    #[arg(
        long = "role",
        value_name = "ROLE,…",
        required = true,
        value_delimiter = ','
    )]
    pub roles: Vec<Role>,
    /// Limit them to these zones, groups, accounts or includes. Default: keep their limit
    #[arg(long, value_name = "ZONE,…", value_delimiter = ',')]
    pub zones: Vec<String>,
    /// Remove their limit to zones
    #[arg(long, conflicts_with = "zones")]
    pub all_zones: bool,
}

/// `dsictl admin remove`
#[derive(Debug, Args)]
pub struct AdminRemove {
    /// Name of the administrator
    pub name: String,
}

/// Runs a `dsictl admin` command.
pub fn run(command: AdminCommand, profile: &Path, output: &Output) -> Result<(), Failure> {
    match command {
        AdminCommand::Add(arguments) => add(&arguments, profile, output),
        AdminCommand::Join(arguments) => join(&arguments, profile, output),
        AdminCommand::Ls => ls(profile, output),
        AdminCommand::Set(arguments) => set(&arguments, profile, output),
        AdminCommand::Remove(arguments) => remove(&arguments, profile, output),
    }
}

/// The size limit of a token file, in bytes.
const MAX_TOKEN: u64 = 16 << 10;

fn names(roles: &[Role]) -> Vec<String> {
    roles.iter().map(ToString::to_string).collect()
}

/// Checks that the servers know limits, and that the active policy declares each of these names.
fn check_zones(session: &Session, zones: &[String]) -> Result<(), Failure> {
    if zones.is_empty() {
        return Ok(());
    }
    let names = session.with_leader(async |mut client| {
        require_limits(&mut client).await?;
        NameCache::fetch(client).await?.newest_policy().await
    })?;
    zones
        .iter()
        .try_for_each(|zone| select_zones("--zones", &names, zone).map(drop))
}

/// `dsictl admin add`
fn add(arguments: &AdminAdd, profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    check_zones(&session, &arguments.zones)?;
    let name = &arguments.name;
    let request = v1::CreateAdministratorTokenRequest {
        name: name.clone(),
        roles: names(&arguments.roles),
        ttl_seconds: ttl_seconds(arguments.ttl),
        zones: arguments.zones.clone(),
    };
    let answer = session.call("creating the token", async |mut client| {
        client.create_administrator_token(request).await
    })?;
    let made = IssuedToken {
        secret: answer.token,
        expires_unix_ms: answer.expires_unix_ms,
        ca_der: answer.ca_der,
    };
    let administrator = Joiner {
        name: name.clone(),
        roles: Some(names(&arguments.roles)),
        ..Joiner::default()
    };
    let (who, out) = (
        (Joining::Administrator, administrator),
        arguments.out.as_deref(),
    );
    let expires = hand_over(&session, profile, who, made, out, output)?;
    output.note(&format!(
        "the token can be used once and expires at {expires}; send it to {name} over a secure channel, for `dsictl \
         admin join`"
    ));
    Ok(())
}

#[derive(Serialize)]
struct Joined {
    name: String,
    cluster: String,
    profile: String,
}

impl Report for Joined {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "{} is now an administrator of cluster {}; the profile is in {}",
            self.name, self.cluster, self.profile
        )
    }
}

/// `dsictl admin join`
fn join(arguments: &AdminJoin, profile: &Path, output: &Output) -> Result<(), Failure> {
    let text = if arguments.token_file == Path::new("-") {
        let mut text = Zeroizing::new(Vec::new());
        let read = io::stdin().take(MAX_TOKEN).read_to_end(&mut text);
        read.map_err(|source| Failure::System {
            action: "reading the token",
            source,
        })?;
        text
    } else {
        Zeroizing::new(files::read_private(&arguments.token_file, MAX_TOKEN)?)
    };
    let text = String::from_utf8_lossy(&text);
    let token = JoinToken::read(&text, Joining::Administrator).map_err(Failure::JoinToken)?;
    let path = profile.join("cluster.json");
    if path.exists() {
        return Err(Failure::InTheWay { path });
    }
    // Checks that the profile directory is writable before the one-time token is spent.
    files::create_private_directory(profile)?;
    files::write_public(&profile.join(ANCHOR), &token.anchor_der)?;

    let key = PrivateKey::generate().map_err(Failure::Key)?;
    let request = v1::JoinAdministratorRequest {
        token: token.secret.to_text().to_string(),
        name: token.name.clone(),
        csr_der: key.signing_request(&token.name).map_err(Failure::Key)?,
    };
    // Takes the management ScID first, while the process has one thread and no socket.
    management::assume();
    let anonymous = ClientCredentials {
        ca_der: token.ca_der.clone(),
        own: None,
    };
    let joined = session::runtime()?.block_on(async {
        let leader = servers::connect_promptly(&token.servers, &anonymous).await;
        let leader = leader.map_err(|source| Failure::Unreachable {
            source,
            management: None,
        })?;
        let mut client = EnrolmentClient::new(leader.channel);
        let joined = client.join_administrator(request).await;
        Ok::<_, Failure>(
            joined
                .map_err(Failure::server("joining the cluster"))?
                .into_inner(),
        )
    })?;

    let profile_of = |joined: v1::JoinAdministratorResponse| {
        let uuid = Uuid::from_slice(&joined.cluster_uuid).map_err(|error| error.to_string())?;
        let expected = Identity {
            cluster: uuid,
            role: dsi_pki::Role::Administrator {
                name: token.name.clone(),
            },
        };
        let found = Identity::of_certificate(&joined.certificate_der);
        if found.map_err(|error| error.to_string())? != expected {
            return Err("the certificate is for a different identity".to_owned());
        }
        let credentials = ClientCredentials {
            ca_der: token.ca_der.clone(),
            own: Some(OwnCredentials {
                certificate_der: joined.certificate_der,
                key,
            }),
        };
        // Checks that the certificate matches the key.
        tls::client_config(&credentials).map_err(|error| error.to_string())?;
        let cluster = Description {
            name: joined.cluster_name,
            uuid,
            servers: token.servers.clone(),
        };
        Ok(Profile {
            cluster,
            credentials,
        })
    };
    let made = profile_of(joined).map_err(|detail| Failure::Protocol { detail })?;
    made.save(profile)?;
    output.report(&Joined {
        name: token.name.clone(),
        cluster: made.cluster.name,
        profile: profile.display().to_string(),
    })
}

#[derive(Serialize)]
struct Administrators {
    administrators: Vec<Administrator>,
}

#[derive(Serialize)]
struct Administrator {
    name: String,
    roles: Vec<String>,
    /// The zones that the administrator is limited to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    zones: Vec<String>,
    /// When the administrator was added, in RFC 3339.
    since: String,
    /// SHA-256 of the administrator's public key.
    key: String,
}

impl Report for Administrators {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let rows = self.administrators.iter().map(|one| {
            vec![
                one.name.clone(),
                roles_text(&one.roles, &one.zones),
                one.since.clone(),
                one.key.clone(),
            ]
        });
        let rows: Vec<_> = rows.collect();
        output::table(out, &["NAME", "ROLES", "SINCE", "KEY"], &rows)
    }
}

/// `dsictl admin ls`
fn ls(profile: &Path, output: &Output) -> Result<(), Failure> {
    let answer =
        Session::open(profile)?.call("listing the administrators", async |mut client| {
            client
                .list_administrators(v1::ListAdministratorsRequest {})
                .await
        })?;
    let administrators = answer.administrators.into_iter().map(|one| Administrator {
        name: one.name,
        roles: one.roles,
        zones: one.zones,
        since: moment_ms(one.since_unix_ms),
        key: one.key,
    });
    output.report(&Administrators {
        administrators: administrators.collect(),
    })
}

#[derive(Serialize)]
struct Changed {
    name: String,
    /// The administrator's roles; empty if the administrator was removed.
    roles: Vec<String>,
    /// The zones that the administrator is limited to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    zones: Vec<String>,
}

impl Report for Changed {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        match self.roles.as_slice() {
            [] => writeln!(
                out,
                "{}: removed from the cluster's administrators",
                self.name
            ),
            roles => writeln!(out, "{}: {}", self.name, roles_text(roles, &self.zones)),
        }
    }
}

/// `dsictl admin set`
fn set(arguments: &AdminSet, profile: &Path, output: &Output) -> Result<(), Failure> {
    let (name, roles) = (arguments.name.clone(), names(&arguments.roles));
    let request = v1::SetRolesRequest {
        name: name.clone(),
        roles: roles.clone(),
        zones: arguments.zones.clone(),
        all_zones: arguments.all_zones,
    };
    let session = Session::open(profile)?;
    check_zones(&session, &arguments.zones)?;
    let answer = session.call("changing the roles", async |mut client| {
        client.set_roles(request).await
    })?;
    output.report(&Changed {
        name,
        roles,
        zones: answer.zones,
    })
}

/// `dsictl admin remove`
fn remove(arguments: &AdminRemove, profile: &Path, output: &Output) -> Result<(), Failure> {
    let name = arguments.name.clone();
    let request = v1::RemoveAdministratorRequest { name: name.clone() };
    Session::open(profile)?.call("removing the administrator", async |mut client| {
        client.remove_administrator(request).await
    })?;
    output.report(&Changed {
        name,
        roles: Vec::new(),
        zones: Vec::new(),
    })?;
    output.note(
        "removing an administrator does not revoke their signing key; if they are also a policy signer, run `dsictl \
         signer revoke`",
    );
    Ok(())
}
