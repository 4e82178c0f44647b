//! Runs the QEMU suites: `cargo run -p dsi-qemu-tests -- --help`.

use std::process::ExitCode;
use std::time::Duration;

use dsi_harness::runner::{Options, run};
use dsi_harness::shell;
use dsi_harness::{Need, Suite};
use dsi_qemu_tests::suites::{ALL, BENCHMARKS, LONG, SEQUENCES, SLOW};

const USAGE: &str =
    "usage: dsi-qemu-tests [--list] [--filter TEXT] [--kernel RELEASE] [--jobs N] [--bound SECONDS]
                      [--no-build] [--quick] [--suites]
Boots nodes in QEMU and runs the suites on them. Logs go to target/qemu/SUITE/NODE/.
--list            list the tests
--suites          list the suites, each with its kind: standard, long or benchmark
--filter TEXT     run only tests whose 'suite/test' contains TEXT, or one of TEXT,TEXT,...; a long suite or a
                  benchmark runs only if a TEXT starts with its name. Each TEXT must select a test
--kernel RELEASE  the stock kernel to boot (default, newest or a release); its logs go to target/qemu/RELEASE/
--jobs N          the number of suites to run in parallel (default: 1)
--bound SECONDS   the time limit of a test; exceeding it stops the guests (default: 900)
--no-build        use the programs that are already built
--quick           leave out the tests that are listed as slow
--shell NODES     boot the nodes (a,b,...) and read commands from standard input: 'NODE COMMAND',
                  'put NODE FILE PATH' and 'reboot NODE'
--shell SUITE/    the same with the nodes of a suite; also accepts 'test NAME' (run 'test setup' first)
--servers         with --shell: also put smd, ssd and dsictl on the nodes
exit code: 0 all passed, 1 a test failed, 2 usage error, 3 the harness failed";

fn main() -> ExitCode {
    match options(std::env::args().skip(1)) {
        Ok(Do::Tests(options)) => ExitCode::from(run(ALL, LONG, SEQUENCES, &options)),
        Ok(Do::Shell {
            kernel,
            nodes,
            needs,
            no_build,
        }) => match shell::run(
            &kernel,
            &[ALL, LONG].concat(),
            &nodes,
            &needs,
            no_build,
            std::io::stdin().lock(),
        ) {
            Ok(()) => ExitCode::SUCCESS,
            Err(failure) => {
                eprintln!("{failure}");
                ExitCode::from(3)
            }
        },
        Ok(Do::Suites) => {
            ALL.iter()
                .for_each(|suite| println!("{} standard", suite.name));
            for Suite { name, .. } in LONG {
                let is_benchmark = BENCHMARKS.contains(name);
                println!("{name} {}", if is_benchmark { "benchmark" } else { "long" });
            }
            ExitCode::SUCCESS
        }
        Ok(Do::Help) => {
            println!("{USAGE}");
            ExitCode::SUCCESS
        }
        Err(message) => {
            eprintln!("{message}\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

/// What a command line asks for.
enum Do {
    Tests(Options),
    Shell {
        kernel: String,
        nodes: String,
        needs: Vec<Need>,
        no_build: bool,
    },
    Suites,
    Help,
}

fn options(mut args: impl Iterator<Item = String>) -> Result<Do, String> {
    let mut options = Options {
        kernel: "default".into(),
        filter: None,
        exclude: &[],
        list: false,
        no_build: false,
        jobs: 1,
        bound: Duration::from_secs(900),
    };
    let (mut shell, mut needs) = (None, vec![Need::Module]);
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
        match arg.as_str() {
            "--help" | "-h" => return Ok(Do::Help),
            "--list" => options.list = true,
            "--suites" => return Ok(Do::Suites),
            "--quick" => options.exclude = SLOW,
            "--no-build" => options.no_build = true,
            "--filter" => options.filter = Some(value()?),
            "--kernel" => options.kernel = value()?,
            "--jobs" => {
                options.jobs = value()?
                    .parse()
                    .map_err(|_| "--jobs: expected a number".to_owned())?;
            }
            "--bound" => {
                options.bound = value()?
                    .parse()
                    .map(Duration::from_secs)
                    .map_err(|_| "--bound: expected seconds".to_owned())?;
            }
            "--shell" => shell = Some(value()?),
            "--servers" => needs.push(Need::Servers),
            _ => return Err(format!("unknown argument '{arg}'")),
        }
    }
    Ok(match shell {
        Some(nodes) => Do::Shell {
            kernel: options.kernel,
            nodes,
            needs,
            no_build: options.no_build,
        },
        None => Do::Tests(options),
    })
}
