//! The benchmark behind `make bench-scale` and `make bench-history`: a server under thousands of managers, or millions
//! of flows. Prints one table and writes it as JSON. If a step fails, it prints the error and exits with code 2.

mod load;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};

use load::flows::{FlowLoad, Workload, measure_flows};
use load::{Failure, Figure, Load, measure};

/// The flow workloads: services with steady peers, a large cluster with small reports, and a scan in which no flow
/// repeats.
const WORKLOADS: [Workload; 3] = [
    Workload {
        nodes: 100,
        batch: 500,
        kinds: 400,
        addresses: false,
    },
    Workload {
        nodes: 1000,
        batch: 50,
        kinds: 100,
        addresses: false,
    },
    Workload {
        nodes: 10,
        batch: 2000,
        kinds: u32::MAX,
        addresses: true,
    },
];

/// The number of local ports that `scripts/bench/scale` allows for connections.
const PORTS: u64 = 64_512;

/// The number of file descriptors and ports reserved for everything but the managers' streams.
const SPARE: u64 = 1000;

#[derive(Debug, Parser)]
struct Arguments {
    /// Numbers of nodes; as many of them have a manager as there are descriptors and ports for
    #[arg(long, value_delimiter = ',', default_values_t = [1_000, 10_000, 65_535])]
    managers: Vec<u32>,
    /// Rules of the policy
    #[arg(long, default_value_t = 100_000)]
    rules: u32,
    /// Changes of the policy; the table has the median
    #[arg(long, default_value_t = 5)]
    changes: usize,
    /// How long the managers are left alone, in seconds
    #[arg(long, default_value_t = 32)]
    idle: u64,
    /// Measure the history instead, with so many flow records in each workload
    #[arg(long)]
    flows: Option<u32>,
    /// One server, instead of two and an arbiter
    #[arg(long)]
    alone: bool,
    /// Program of the server
    #[arg(long, default_value = env!("CARGO_BIN_EXE_ssd"))]
    ssd: PathBuf,
    /// Directory for the results
    #[arg(long, default_value = ".")]
    out: PathBuf,
    /// Directory for the clusters, which are kept for the next run
    #[arg(long)]
    keep: Option<PathBuf>,
    /// The revision of the sources
    #[arg(long, default_value = "unknown")]
    revision: String,
    /// Said by `cargo bench`
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("error: {failure}");
            ExitCode::from(2)
        }
    }
}

fn run(arguments: &Arguments) -> Result<(), Failure> {
    raise_file_limit()?;
    let scratch = tempfile::tempdir_in(&arguments.out)?;
    let clusters = arguments.keep.as_deref().unwrap_or(scratch.path());
    let runtime = tokio::runtime::Runtime::new()?;
    let mut all = Vec::new();
    if let Some(records) = arguments.flows {
        for workload in WORKLOADS {
            eprintln!("{workload:?}");
            let directory = tempfile::tempdir_in(clusters)?;
            let load = FlowLoad {
                ssd: arguments.ssd.clone(),
                directory: directory.path().to_owned(),
                pair: !arguments.alone,
                records,
                workload,
            };
            all.push(runtime.block_on(measure_flows(&load))?);
        }
        return report(arguments, &all, "history.json");
    }
    let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let fitting = u32::try_from(descriptors.min(PORTS).saturating_sub(SPARE))?;
    for managers in &arguments.managers {
        // Leave an SnID for the node that joins during the run.
        let nodes = (*managers).min(ssd::state::MAX_SNID - 1);
        let load = Load {
            ssd: arguments.ssd.clone(),
            directory: clusters.join(managers.to_string()),
            pair: !arguments.alone,
            nodes,
            managers: nodes.min(fitting),
            // The node that joins during the run must not take a cluster of 1,000 past `keys_in_advance`.
            keys_in_advance: ssd::config::KEYS_IN_ADVANCE + 1,
            rules: arguments.rules,
            changes: arguments.changes,
            idle: Duration::from_secs(arguments.idle),
        };
        std::fs::create_dir_all(&load.directory)?;
        let log = |what: &str| eprintln!("{managers} nodes: {what}");
        all.push(runtime.block_on(measure(&load, log))?);
    }
    report(arguments, &all, "scale.json")
}

/// Prints the table, and writes the figures to the file `name`.
fn report(arguments: &Arguments, all: &[Vec<Figure>], name: &str) -> Result<(), Failure> {
    print!("{}", table(all));
    let runs: Vec<Value> = all.iter().map(|figures| object(figures)).collect();
    let results = json!({ "revision": arguments.revision, "pair": !arguments.alone, "runs": runs });
    let file = arguments.out.join(name);
    std::fs::write(&file, format!("{results:#}\n"))?;
    eprintln!("written: {}", file.display());
    Ok(())
}

/// Raises this process's limit on open files, since each manager needs a descriptor. The server sets its own limit.
fn raise_file_limit() -> Result<(), Failure> {
    let most = getrlimit(Resource::Nofile).maximum;
    let limits = Rlimit {
        current: most,
        maximum: most,
    };
    Ok(setrlimit(Resource::Nofile, limits)?)
}

fn object(figures: &[Figure]) -> Value {
    let figures = figures.iter();
    figures
        .map(|(name, value)| ((*name).to_owned(), json!(value)))
        .collect()
}

/// Formats a table with a row for each figure and a column for each run.
fn table(all: &[Vec<Figure>]) -> String {
    let mut names: Vec<&str> = Vec::new();
    for (name, _) in all.iter().flatten() {
        if !names.contains(name) {
            names.push(name);
        }
    }
    let mut text = String::new();
    for name in names {
        text += &format!("{name:<42}");
        for figures in all {
            let found = figures.iter().find(|(its, _)| *its == name);
            let found = found.map_or_else(String::new, |(_, value)| match value {
                value if value.fract() == 0.0 || *value >= 100.0 => format!("{value:.0}"),
                value => format!("{value:.2}"),
            });
            text += &format!("{found:>12}");
        }
        text.push('\n');
    }
    text
}
