// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl logins` and `dsictl logout`: list and end the logins of people and jobs.

use std::{
    io::{self, Write},
    path::Path,
};

use clap::Subcommand;
use dsi_advisor::time::moment_ms;
use dsi_api::v1;
use serde::Serialize;

use crate::{
    client::{login, session::Session},
    failure::Failure,
    output::{Output, Report, table},
};

/// `dsictl logins`
#[derive(Debug, Subcommand)]
pub enum LoginsCommand {
    /// List the logins that have not ended
    #[command(visible_alias = "ls", after_help = "Examples:\n  dsictl logins list")]
    List,
    /// End a login at once, and close its streams
    ///
    /// With a name, it ends all of that person's logins, and revokes the tokens that they have created. They can log in
    /// again for as long as the provider vouches for them.
    #[command(
        after_help = "Examples:\n  dsictl logins revoke 3f9c1a7e02b45d61\n  dsictl logins revoke corp:bert@example.com"
    )]
    Revoke {
        /// The login's id or the person's name, from `dsictl logins list`
        who: String,
    },
}

#[derive(Serialize)]
pub struct Login {
    id: String,
    name: String,
    subject: String,
    roles: Vec<String>,
    /// In RFC 3339, like `expires`.
    since: String,
    expires: String,
    from: String,
}

impl Login {
    pub fn of(login: v1::Login) -> Self {
        Self {
            id: login.id,
            name: login.name,
            subject: login.subject,
            roles: login.roles,
            since: moment_ms(login.since_unix_ms),
            expires: moment_ms(login.expires_unix_ms),
            from: login.from,
        }
    }
}

impl Report for Login {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let roles = self.roles.join(", ");
        writeln!(
            out,
            "logged in as {} until {}; roles: {roles}",
            self.name, self.expires
        )
    }
}

#[derive(Serialize)]
struct Active {
    logins: Vec<Login>,
}

impl Report for Active {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.logins.is_empty() {
            return writeln!(out, "no logins");
        }
        let row = |it: &Login| {
            [
                &it.id,
                &it.name,
                &it.roles.join(", "),
                &it.expires,
                &it.from,
            ]
            .map(String::clone)
            .into()
        };
        let rows = Vec::from_iter(self.logins.iter().map(row));
        table(out, &["LOGIN", "NAME", "ROLES", "EXPIRES", "FROM"], &rows)
    }
}

/// The logins that a command has ended.
#[derive(Serialize)]
pub struct Ended {
    ended: Vec<Login>,
}

impl Ended {
    pub fn of(answer: tonic::Response<v1::EndedLogins>) -> Self {
        let ended = answer
            .into_inner()
            .logins
            .into_iter()
            .map(Login::of)
            .collect();
        Self { ended }
    }
}

impl Report for Ended {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        (self.ended.iter()).try_for_each(|it| writeln!(out, "ended login {} of {}", it.id, it.name))
    }
}

/// Runs a `dsictl logins` command.
pub fn run(command: LoginsCommand, profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    session.with_leader(async |_| match command {
        LoginsCommand::List => {
            let answer = session
                .logins()
                .list_logins(v1::ListLoginsRequest::default())
                .await;
            let all = answer
                .map_err(Failure::server("listing the logins"))?
                .into_inner()
                .logins;
            output.report(&Active {
                logins: all.into_iter().map(Login::of).collect(),
            })
        }
        LoginsCommand::Revoke { who } => {
            let request = v1::RevokeLoginsRequest { who };
            let answer = session.logins().revoke_logins(request).await;
            output.report(&Ended::of(
                answer.map_err(Failure::server("revoking the login"))?,
            ))
        }
    })
}

/// `dsictl logout`
pub fn log_out(profile: &Path, output: &Output) -> Result<(), Failure> {
    if login::provider(profile).is_none() {
        return Err(Failure::NoLogin {
            profile: profile.to_owned(),
        });
    }
    let session = Session::open(profile)?;
    let answer = session
        .with_leader(async |_| Ok(session.logins().log_out(v1::LogOutRequest::default()).await));
    match answer {
        Ok(Ok(answer)) => output.report(&Ended::of(answer)),
        Ok(Err(status)) if status.code() != tonic::Code::PermissionDenied => {
            Err(Failure::server("logging out")(status))
        }
        // The login has ended already.
        Ok(Err(_)) | Err(Failure::LoginEnded { .. }) => output.report(&Ended { ended: Vec::new() }),
        Err(other) => Err(other),
    }
}
