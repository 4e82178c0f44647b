//! Interactive nodes for development. Boots the named nodes, or those of a suite, and runs each line of standard input.
//! Exits at the end of the input.

use std::io::BufRead;
use std::path::Path;
use std::time::Instant;

use crate::cluster::{Cluster, NodeSpec};
use crate::fault::{Failure, Fault};
use crate::runner::boot_kernel;
use crate::suite::{Need, Suite, TestResult};

/// Boots nodes with these names (comma-separated), or those of the suite `NAME/`, with all that this checkout builds, and
/// serves `input`.
pub fn run(
    kernel: &str,
    suites: &[Suite],
    names: &str,
    needs: &[Need],
    no_build: bool,
    input: impl BufRead,
) -> TestResult {
    if let Some(name) = names.strip_suffix('/') {
        let suite = suites.iter().find(|suite| suite.name == name);
        let suite = suite.ok_or_else(|| Failure::new(format!("there is no suite '{name}'")))?;
        return boot_kernel(
            kernel,
            "shell",
            suite.nodes,
            suite.needs,
            no_build,
            |cluster| serve(cluster, Some(suite), input),
        );
    }
    let nodes: Vec<NodeSpec> = names
        .split(',')
        .map(|name| NodeSpec::new(String::leak(name.to_owned())))
        .collect();
    boot_kernel(kernel, "shell", &nodes, needs, no_build, |cluster| {
        serve(cluster, None, input)
    })
}

fn serve(cluster: &mut Cluster, suite: Option<&Suite>, input: impl BufRead) -> TestResult {
    for line in input.lines() {
        let line = line.map_err(|error| Failure::new(format!("standard input: {error}")))?;
        let Some((word, rest)) = line.trim().split_once(' ') else {
            continue;
        };
        let began = Instant::now();
        let result = match word {
            "test" => test(cluster, suite, rest),
            "put" => put(cluster, rest),
            "reboot" => cluster.reboot(rest),
            node => command(cluster, node, rest),
        };
        for complaint in cluster.new_complaints() {
            println!("COMPLAINT {complaint}");
        }
        let seconds = began.elapsed().as_secs_f64();
        match result {
            Ok(()) => println!("DONE ({seconds:.1} s)"),
            Err(failure) => println!("{failure}\nFAILED ({seconds:.1} s)"),
        }
    }
    cluster.collect_logs();
    Ok(())
}

fn command(cluster: &Cluster, node: &str, script: &str) -> TestResult {
    println!("{node}# {}", cluster.node(node)?.sh(script)?.describe());
    Ok(())
}

/// Runs the suite's setup, or the first test whose name contains `name`.
fn test(cluster: &mut Cluster, suite: Option<&Suite>, name: &str) -> TestResult {
    let suite = suite.ok_or_else(|| Failure::new("tests need --shell SUITE/"))?;
    if name == "setup" {
        return (suite.setup)(cluster);
    }
    let test = suite.tests.iter().find(|test| test.name.contains(name));
    let test = test.ok_or_else(|| Failure::new(format!("no test's name contains '{name}'")))?;
    (test.run)(cluster)
}

/// Copies a file of the host to a node.
fn put(cluster: &Cluster, arguments: &str) -> TestResult {
    let [node, file, path] = arguments.split_whitespace().collect::<Vec<_>>()[..] else {
        return Err(Failure::new("usage: put NODE FILE PATH"));
    };
    let content = std::fs::read(file).map_err(Fault::host("read", Path::new(file)))?;
    cluster.node(node)?.write(path, content)
}
