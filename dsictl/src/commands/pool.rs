// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl pool`: ranges of SnIDs for machines that join and leave by themselves.

mod cloud;
mod report;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, Subcommand};
use dsi_api::v1;
use dsi_enrolment::token::{JoinToken, Joining, TokenSecret};

use self::{
    cloud::CloudOptions,
    report::{Machines, Pool, Pools},
};
use crate::{
    client::session::Session,
    commands::shared::{
        join_token::{IssuedToken, Joiner, hand_over, ttl_seconds},
        network::valid_prefix,
        public_file::PublicFile,
    },
    failure::Failure,
    input,
    output::Output,
};

/// `dsictl pool`
#[derive(Debug, Subcommand)]
pub enum PoolCommand {
    /// Create a pool
    #[command(
        after_help = "Examples:\n  dsictl pool create web --snids 100-999 --leave-at-shutdown\n  dsictl pool create web --snids 100-999 --cloud aws --account 123456789012 --role web"
    )]
    Create(Create),
    /// Change a pool's settings, or widen its range
    #[command(after_help = "Examples:\n  dsictl pool set web --snids 100-1999 --remove-after 1h")]
    Set(Set),
    /// List the pools and their tokens
    #[command(visible_alias = "ls", after_help = "Examples:\n  dsictl pool list")]
    List,
    /// Create a token with which many machines can join a pool
    ///
    /// If the pool admits machines by their cloud identity, the token holds no secret and does not expire.
    #[command(
        after_help = "Examples:\n  dsictl pool token web --from 10.1.0.0/16 --ttl 90d --out web.token"
    )]
    Token(Token),
    /// Revoke a token, and list the machines that joined with it; they stay members
    #[command(after_help = "Examples:\n  dsictl pool revoke 3f9c1a7e02b4")]
    Revoke {
        /// The token's id, from `dsictl pool list`
        id: String,
    },
    /// Let a cloud's instance join again that was removed during its quarantine
    #[command(after_help = "Examples:\n  dsictl pool unblock aws/123456789012/i-0b22a22eec53b9321")]
    Unblock {
        /// The instance, from `dsictl pool list`
        instance: String,
    },
    /// Remove the members of a pool that are offline now, except quarantined ones
    #[command(after_help = "Examples:\n  dsictl pool prune web")]
    Prune {
        /// Name of the pool
        name: String,
    },
    /// Remove a pool that has no members, and its tokens. The SnIDs that it has used cannot be assigned again
    #[command(
        visible_alias = "rm",
        after_help = "Examples:\n  dsictl pool remove web"
    )]
    Remove {
        /// Name of the pool
        name: String,
    },
}

/// `dsictl pool create`
#[derive(Debug, Args)]
pub struct Create {
    /// Name of the pool
    name: String,
    /// The SnIDs of its members. Allow at least twice as many as you expect members
    #[arg(long, value_name = "FIRST-LAST", value_parser = range)]
    snids: (u32, u32),
    /// Remove a member when it powers off
    #[arg(long)]
    leave_at_shutdown: bool,
    /// Remove a member after this time offline, or `never`
    #[arg(long, value_name = "TIME", default_value = "1day", value_parser = seconds_offline)]
    remove_after: u64,
    #[command(flatten)]
    cloud: CloudOptions,
}

/// `dsictl pool set`
#[derive(Debug, Args)]
pub struct Set {
    /// Name of the pool
    name: String,
    /// A range that contains the present one
    #[arg(long, value_name = "FIRST-LAST", value_parser = range)]
    snids: Option<(u32, u32)>,
    /// Whether to remove a member when it powers off
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    leave_at_shutdown: Option<bool>,
    /// Remove a member after this time offline, or `never`
    #[arg(long, value_name = "TIME", value_parser = seconds_offline)]
    remove_after: Option<u64>,
    #[command(flatten)]
    cloud: CloudOptions,
}

/// `dsictl pool token`
#[derive(Debug, Args)]
pub struct Token {
    /// Name of the pool
    name: String,
    /// Admit at most this many machines
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    uses: Option<u64>,
    /// Lifetime of the token, at most a year. Default: 30 days
    #[arg(long, value_parser = humantime::parse_duration)]
    ttl: Option<Duration>,
    /// Admit only machines whose source address and own addresses are in this network; can be repeated
    #[arg(long, value_name = "NETWORK", value_parser = valid_prefix)]
    from: Vec<String>,
    /// Admit only machines that have a certificate from this CA (PEM) for their name
    #[arg(long, value_name = "FILE")]
    machine_ca: Option<PathBuf>,
    /// Write the token to a file that only its owner can read, instead of printing it
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

const DEFAULT_TTL: Duration = Duration::from_secs(30 * 24 * 60 * 60);

fn range(text: &str) -> Result<(u32, u32), &'static str> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse::<u16>(), last.parse::<u16>()) {
        (Ok(first @ 1..), Ok(last)) if first <= last => Ok((first.into(), last.into())),
        _ => Err("expected a range of SnIDs from 1 to 65535, such as 100-999"),
    }
}

/// 0 stands for `never`.
fn seconds_offline(text: &str) -> Result<u64, &'static str> {
    match humantime::parse_duration(text).map(|it| it.as_secs()) {
        _ if text == "never" => Ok(0),
        Ok(seconds @ 60..) => Ok(seconds),
        _ => Err("expected `never`, or a time of at least one minute, such as 10m or 2h"),
    }
}

/// Runs a `dsictl pool` command.
pub fn run(command: PoolCommand, profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    let named = |name| v1::PoolName { name };
    session.with_leader(async |_| match command {
        PoolCommand::Create(arguments) => create(arguments, &session, output).await,
        PoolCommand::Set(arguments) => set(arguments, &session, output).await,
        PoolCommand::List => output.report(&Pools::of(list(&session).await?)),
        PoolCommand::Token(arguments) => token(arguments, &session, profile, output).await,
        PoolCommand::Revoke { id } => {
            let request = v1::RevokePoolTokenRequest { id };
            let answer = session.pools().revoke_pool_token(request).await;
            let joined = answer.map_err(Failure::server("revoking the token"))?.into_inner();
            output.report(&Machines::of(joined))?;
            output.note(
                "the token is revoked; remove any machine that should not have joined with `dsictl node remove`; `dsictl \
                 journal` also lists earlier ones",
            );
            Ok(())
        }
        PoolCommand::Unblock { instance } => {
            let request = v1::UnblockPoolInstanceRequest { instance };
            let answer = session.pools().unblock_pool_instance(request).await;
            answer.map_err(Failure::server("unblocking the instance"))?;
            output.report(&Pools::of(list(&session).await?))
        }
        PoolCommand::Prune { name } => {
            let answer = session.pools().prune_pool(named(name)).await;
            output.report(&Machines::of(answer.map_err(Failure::server("pruning the pool"))?.into_inner()))
        }
        PoolCommand::Remove { name } => {
            let answer = session.pools().remove_pool(named(name)).await;
            answer.map_err(Failure::server("removing the pool"))?;
            output.report(&Pools::of(list(&session).await?))
        }
    })
}

async fn list(session: &Session) -> Result<v1::ListPoolsResponse, Failure> {
    let answer = session
        .pools()
        .list_pools(v1::ListPoolsRequest::default())
        .await;
    Ok(answer
        .map_err(Failure::server("listing the pools"))?
        .into_inner())
}

async fn create(arguments: Create, session: &Session, output: &Output) -> Result<(), Failure> {
    let (mut settings, name, (first, last)) =
        (v1::PoolSettings::default(), arguments.name, arguments.snids);
    (settings.name, settings.first_snid, settings.last_snid) = (name.clone(), first, last);
    settings.leave_at_shutdown = arguments.leave_at_shutdown;
    settings.remove_after_seconds = arguments.remove_after;
    settings.cloud = arguments.cloud.identity();
    let answer = session.pools().create_pool(settings.clone()).await;
    output.report(&stored(&settings, answer, "creating the pool", output)?)?;
    output.note(&format!(
        "the policy can name its members with <nodes><group name=\"{name}\">{first}-{last}</group></nodes>; create a \
         token with `dsictl pool token {name}`"
    ));
    Ok(())
}

async fn set(arguments: Set, session: &Session, output: &Output) -> Result<(), Failure> {
    let mut all = list(session)
        .await?
        .pools
        .into_iter()
        .filter_map(|it| it.settings);
    // The server reports a pool that does not exist.
    let mut settings = all.find(|it| it.name == arguments.name).unwrap_or_default();
    settings.name = arguments.name;
    (settings.first_snid, settings.last_snid) = arguments
        .snids
        .unwrap_or((settings.first_snid, settings.last_snid));
    settings.leave_at_shutdown = arguments
        .leave_at_shutdown
        .unwrap_or(settings.leave_at_shutdown);
    settings.remove_after_seconds = arguments
        .remove_after
        .unwrap_or(settings.remove_after_seconds);
    settings.cloud = arguments.cloud.identity();
    let answer = session.pools().set_pool(settings.clone()).await;
    output.report(&stored(&settings, answer, "changing the pool", output)?)
}

/// The pool in a server's answer.
fn stored(
    sent: &v1::PoolSettings,
    answer: Result<tonic::Response<v1::Pool>, tonic::Status>,
    action: &'static str,
    output: &Output,
) -> Result<Pool, Failure> {
    let pool = answer.map_err(Failure::server(action))?.into_inner();
    if sent
        .cloud
        .as_ref()
        .is_some_and(|it| it.cloud.starts_with("aws"))
    {
        output.note("let only ec2.amazonaws.com assume this role: anyone else who may assume it can pose as any instance");
    }
    Ok(Pool::of(pool))
}

async fn token(
    arguments: Token,
    session: &Session,
    profile: &Path,
    output: &Output,
) -> Result<(), Failure> {
    let is_open = arguments.from.is_empty() && arguments.machine_ca.is_none();
    let mut machines = Joiner {
        name: JoinToken::name_for_pool(&arguments.name),
        ..Joiner::default()
    };
    let out = arguments.out.as_deref();
    let mut settings = list(session)
        .await?
        .pools
        .into_iter()
        .filter_map(|it| it.settings);
    let has_cloud = settings.any(|it| it.name == arguments.name && it.cloud.is_some());
    // The server refuses a limit for such a pool.
    if has_cloud && is_open && arguments.uses.is_none() && arguments.ttl.is_none() {
        let made = IssuedToken {
            secret: TokenSecret::none().to_text().to_string(),
            expires_unix_ms: 0,
            ca_der: PublicFile::of_profile(profile)?.ca,
        };
        hand_over(
            session,
            profile,
            (Joining::Node, machines),
            made,
            out,
            output,
        )?;
        output.note("this token holds no secret, so it can stay in an image; machines join with their cloud identity");
        return Ok(());
    }
    let mut request = v1::CreatePoolTokenRequest::default();
    (request.pool, request.from) = (arguments.name.clone(), arguments.from);
    request.ttl_seconds = ttl_seconds(arguments.ttl.or(Some(DEFAULT_TTL)));
    request.max_uses = arguments.uses.unwrap_or(0);
    if let Some(path) = &arguments.machine_ca {
        request.machine_ca_der = input::certificates(path)?;
    }
    let answer = session.pools().create_pool_token(request).await;
    let answer = answer
        .map_err(Failure::server("creating the token"))?
        .into_inner();
    let made = IssuedToken {
        secret: answer.token,
        expires_unix_ms: answer.expires_unix_ms,
        ca_der: answer.ca_der,
    };
    machines.id = Some(answer.id.clone());
    let expires = hand_over(
        session,
        profile,
        (Joining::Node, machines),
        made,
        out,
        output,
    )?;
    output.note(&format!("token {} expires at {expires}", answer.id));
    if is_open {
        output.note(
            "anyone who gets this token can add a node that may host every zone without `nodes`; limit it with --from or \
             --machine-ca",
        );
    }
    Ok(())
}
