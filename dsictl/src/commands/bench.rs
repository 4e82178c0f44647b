// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl bench`: measures the network between two machines, and compares the runs with and without DSI.

mod machine;
mod measure;
mod results;
mod server;

use std::{
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use clap::{Args, Subcommand};
use dsi_netlink::{Netlink, NetlinkError};

use self::{machine::Description, results::Results};
use crate::{
    failure::{BenchError, Failure},
    output::Output,
};

const PORT: u16 = 7440;
const LONGEST: Duration = Duration::from_secs(60);

/// How long either side waits for the other.
const PATIENCE: Duration = Duration::from_secs(20);

/// The connections of the parallel workload.
const STREAMS: usize = 8;

/// The first byte of a connection, which says what the server does with it.
mod request {
    /// Answers with the machine's description, as JSON.
    pub const DESCRIBE: u8 = b'D';
    /// Reads to the end, and answers with one byte.
    pub const DISCARD: u8 = b'S';
    /// Returns each further byte.
    pub const ECHO: u8 = b'E';
    /// Answers with one byte.
    pub const GREET: u8 = b'G';
    /// Ends the server.
    pub const QUIT: u8 = b'Q';
}

/// `dsictl bench`
#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Answer one `bench run`, and then exit
    #[command(after_help = "Examples:\n  dsictl bench serve 10.0.0.1")]
    Serve {
        /// The address of the machine that measures; all others are ignored
        client: IpAddr,
        /// The TCP and UDP port to listen on
        #[arg(long, default_value_t = PORT)]
        port: u16,
    },
    /// Measure throughput, latency and connection rate to a machine that runs `bench serve`
    ///
    /// The results are added to a file, under "with DSI" if both machines are nodes with a policy, and under "without
    /// DSI" if neither has the module loaded. The report compares all runs in that file. The measurement saturates the
    /// link, and changes nothing on either machine.
    #[command(
        after_help = "Examples:\n  dsictl bench run 10.0.0.2\n  dsictl bench run 10.0.0.2 --rounds 9 --results tunnel.json"
    )]
    Run(Run),
}

/// `dsictl bench run`
#[derive(Debug, Args)]
pub struct Run {
    /// The address of the machine that runs `bench serve`
    server: IpAddr,
    /// Its port
    #[arg(long, default_value_t = PORT)]
    port: u16,
    /// The file that collects the results
    #[arg(long, default_value = "dsi-bench.json", value_name = "FILE")]
    results: PathBuf,
    /// How often to run each of the five workloads
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=100))]
    rounds: u8,
    /// How long a workload runs in each round, at most 1m
    #[arg(long, default_value = "2s", value_parser = duration)]
    duration: Duration,
}

fn duration(text: &str) -> Result<Duration, String> {
    let duration = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    match duration.is_zero() || duration > LONGEST {
        true => Err("give a time between 1ms and 1m".to_owned()),
        false => Ok(duration),
    }
}

/// Runs a `bench` command.
pub fn run(command: BenchCommand, output: &Output) -> Result<(), Failure> {
    match command {
        BenchCommand::Serve { client, port } => server::serve(client.to_canonical(), port, output),
        BenchCommand::Run(arguments) => compare(&arguments, output),
    }
}

fn compare(arguments: &Run, output: &Output) -> Result<(), Failure> {
    let server = SocketAddr::new(arguments.server.to_canonical(), arguments.port);
    let failed = |what| {
        move |source| BenchError::Exchange {
            what,
            server,
            source: measure::explain_timeout(source),
        }
    };
    let describe = || -> Result<_, Failure> {
        let other = measure::describe(server).map_err(failed("the first contact"))?;
        let tunnel =
            dsi_node::routes::is_tunnelled(server.ip()).map_err(failed("finding the route"))?;
        Ok(([Description::of_this_machine()?, other], tunnel))
    };
    let (ends, tunnel) = describe()?;
    let mut results = Results::open(&arguments.results, &ends)?;
    let samples = results.samples_for(&arguments.results, &ends, tunnel)?;
    if ends[0].module.is_some() {
        check_is_node(server.ip(), output)?;
    }
    for round in 1..=arguments.rounds {
        output.note(&format!("round {round} of {}", arguments.rounds));
        for (what, workload) in measure::WORKLOADS {
            for (figure, value) in workload(server, arguments.duration).map_err(failed(what))? {
                samples.entry(figure).or_default().push(value);
            }
        }
    }
    // A module that came or went during the run would put its samples in the wrong column.
    if describe()? != (ends, tunnel) {
        let source = io::Error::other("a module, its mode or the transport changed during the run");
        return Err(failed("measuring")(source).into());
    }
    results.save(&arguments.results)?;
    measure::finish(server).map_err(failed("the last contact"))?;
    output.report(&results)
}

fn check_is_node(address: IpAddr, output: &Output) -> Result<(), Failure> {
    match Netlink::open()?.node_list() {
        Ok(nodes) if nodes.iter().any(|it| it.addresses.contains(&address)) => Ok(()),
        Ok(_) => Err(BenchError::NotANode(address).into()),
        Err(NetlinkError::Permission { .. }) => {
            output.note(&format!(
                "only root can check that {address} is a node's address"
            ));
            Ok(())
        }
        Err(error) => Err(error.into()),
    }
}
