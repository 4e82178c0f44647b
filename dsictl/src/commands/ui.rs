// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl ui`: serves a read-only web page of zones, flows, nodes, alarms and policies. Its assets are in `dsictl/ui/`.
//!
//! One thread speaks HTTP ([`http`]) and passes the page's queries to the main thread, which holds the session with the
//! cluster and answers them one at a time.

mod events;
mod explanation;
mod flows;
mod http;
mod overview;
mod policies;
mod zones;

use std::{
    io::{self, Write},
    net::{Ipv4Addr, TcpListener},
    path::Path,
    time::Duration,
};

use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};

use self::{policies::Policies, zones::Zones};
use crate::{
    client::session::Session,
    failure::Failure,
    output::{Output, Report},
};

/// How long the leader may take for all calls of one query.
const TIMEOUT: Duration = Duration::from_secs(60);

/// `dsictl ui`
#[derive(Debug, Args)]
pub struct Ui {
    /// TCP port on 127.0.0.1. Default: any free port
    #[arg(long)]
    pub port: Option<u16>,
}

/// What the page can ask for.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Query {
    /// The flow map of the last `seconds`, and the lists of nodes, alarms and policies.
    Overview { seconds: u32 },
    /// The flows of one edge or zone of the flow map.
    Flows(flows::Selection),
    /// The latest denial events of one edge or zone of the flow map.
    Events(flows::Selection),
    /// The deciding rule of a flow, and its explanation.
    Explain(flows::Row),
    /// What `policy diff` says of two stored versions.
    Diff { before: u64, after: u64 },
    /// The chains from one zone to another under the active policy.
    Reach { from: String, to: String },
}

/// A query from the web page, and the channel for its answer.
type Job = (Query, oneshot::Sender<Result<Value, Problem>>);

/// A failure, as the page shows it.
#[derive(Serialize)]
struct Problem {
    error: String,
    help: Option<String>,
    unreachable: bool,
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        Self {
            error: failure.to_string(),
            help: failure.help(),
            unreachable: matches!(failure, Failure::Unreachable { .. }),
        }
    }
}

#[derive(Serialize)]
struct Started {
    url: String,
}

impl Report for Started {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.url)
    }
}

/// `dsictl ui`
pub fn run(arguments: &Ui, profile: &Path, output: &Output) -> Result<(), Failure> {
    let mut session = Session::open(profile)?;
    // Contacts the server before serving the page, so that a wrong profile or address is reported in the terminal.
    session.with_leader(async |mut client| crate::client::policies::status(&mut client).await)?;

    let system = |action| move |source| Failure::System { action, source };
    let (address, listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, arguments.port.unwrap_or(0)))
        .and_then(|listener| Ok((listener.local_addr()?, listener)))
        .map_err(system("listening on 127.0.0.1 (choose another --port)"))?;
    let token = http::random_secret();
    output.line(&Started {
        url: format!("http://{address}/#token={token}"),
    })?;
    output.note("open this URL in a browser; it works once. Press Ctrl-C to stop");

    let (jobs, mut queue) = mpsc::channel::<Job>(16);
    let server = std::thread::spawn(move || http::serve(listener, token, jobs));
    let (mut policies, mut zones) = (Policies::default(), Zones::default());
    while let Some((query, reply)) = queue.blocking_recv() {
        // The page cancels a query when the user has moved on.
        if !reply.is_closed() {
            let answer = answer(&mut session, &mut policies, &mut zones, query);
            let _ = reply.send(answer.map_err(Problem::from));
        }
    }
    server
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        .map_err(system("serving the page"))
}

fn answer(
    session: &mut Session,
    policies: &mut Policies,
    zones: &mut Zones,
    query: Query,
) -> Result<Value, Failure> {
    session.reload()?;
    let session = &*session;
    session.with_leader(async |mut client| {
        let answer = async {
            match query {
                Query::Overview { seconds } => {
                    overview::overview(session, &mut client, policies, zones, seconds).await
                }
                Query::Flows(selection) => flows::list(session, &client, zones, &selection).await,
                Query::Events(selection) => events::latest(&mut client, zones, &selection).await,
                Query::Explain(flow) => policies.explain(session, &mut client, &flow).await,
                Query::Diff { before, after } => {
                    policies::diff(session, &mut client, before, after).await
                }
                Query::Reach { from, to } => policies.reach(&from, &to),
            }
        };
        tokio::time::timeout(TIMEOUT, answer).await.map_err(|_| {
            Failure::server("querying the server")(tonic::Status::deadline_exceeded("no answer"))
        })?
    })
}
