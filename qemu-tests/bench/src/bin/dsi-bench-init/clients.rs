//! Runs Debian's load generators, and reads from their reports how many requests succeeded. A report with a failed
//! request is an error.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::twin::{Failure, expect};

/// Connections or sockets of each client, and its requests in flight.
const CONCURRENCY: &str = "16";

/// Requests nginx's page on persistent connections. Each client's run takes about 10^8 instructions per `length`.
pub fn wrk(program: &str, length: u32) -> Result<u64, Failure> {
    run_wrk(program, length, &[])
}

/// Requests nginx's page on a new connection each time.
pub fn wrk_close(program: &str, length: u32) -> Result<u64, Failure> {
    run_wrk(program, length, &["-H", "Connection: close"])
}

/// Sends as many SET as GET commands, without pipelining.
pub fn redis_benchmark(program: &str, length: u32) -> Result<u64, Failure> {
    let each = length * 1500;
    let arguments = [
        "-p",
        "4005",
        "-c",
        CONCURRENCY,
        "-t",
        "set,get",
        "-n",
        &each.to_string(),
    ];
    // It exits with an error at the first error reply.
    let report = finish(start(program, &arguments)?)?;
    let tests = report
        .matches(&format!(" {each} requests completed"))
        .count();
    expect(tests == 2, || {
        format!("not all requests completed: {report}")
    })?;
    Ok(2 * u64::from(each))
}

/// Sends queries for unbound's one name over UDP.
pub fn dnsperf(program: &str, length: u32) -> Result<u64, Failure> {
    let queries = length * 3000;
    let arguments = [
        ["-s", "127.0.0.1"],
        ["-p", "4006"],
        ["-d", "/peers/queries"],
        ["-c", CONCURRENCY],
        ["-q", CONCURRENCY],
        ["-n", &queries.to_string()],
        // Ends a run whose queries get no answers.
        ["-l", "10"],
    ];
    let report = finish(start(program, arguments.as_flattened())?)?;
    expect(report.contains(&format!("NOERROR {queries} (")), || {
        format!("not all queries were answered: {report}")
    })?;
    Ok(queries.into())
}

/// wrk's shortest duration is a second, or 10^9 instructions, so it is interrupted. It then stops at its next tick of
/// 100 ms and prints its report.
fn run_wrk(program: &str, length: u32, more: &[&str]) -> Result<u64, Failure> {
    let arguments = [
        "-t",
        "1",
        "-c",
        CONCURRENCY,
        "http://127.0.0.1:4004/index.html",
    ];
    let child = start(program, &[more, &arguments].concat())?;
    std::thread::sleep(Duration::from_millis(100) * length);
    kill_process(Pid::from_child(&child), Signal::INT)?;
    let report = finish(child)?;
    wrk_requests(&report).ok_or_else(|| format!("requests failed: {report}").into())
}

fn wrk_requests(report: &str) -> Option<u64> {
    if report.contains("Socket errors") || report.contains("Non-2xx") {
        return None;
    }
    let (before, _) = report.split_once(" requests in ")?;
    before.rsplit(' ').next()?.parse().ok().filter(|n| *n > 0)
}

fn start(program: &str, arguments: &[&str]) -> Result<Child, Failure> {
    let mut client = Command::new(program);
    client
        .args(arguments)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    Ok(client.spawn().map_err(|e| format!("{program}: {e}"))?)
}

/// The client's report, if it has exited with success.
fn finish(client: Child) -> Result<String, Failure> {
    let run = client.wait_with_output()?;
    let report = String::from_utf8_lossy(&[run.stdout, run.stderr].concat()).into_owned();
    expect(run.status.success(), || format!("{}: {report}", run.status))?;
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::wrk_requests;

    const REPORT: &str =
        "  1 threads and 16 connections\n  2412 requests in 100.42ms, 1.96MB read\n";

    #[test]
    fn wrk_reports_its_requests() {
        assert_eq!(wrk_requests(REPORT), Some(2412));
    }

    #[test]
    fn a_report_of_wrk_with_a_failure_or_without_requests_is_refused() {
        for report in [
            format!("{REPORT}  Non-2xx or 3xx responses: 1\n"),
            format!("{REPORT}  Socket errors: connect 0, read 1, write 0, timeout 0\n"),
            REPORT.replace("2412", "0"),
            String::new(),
        ] {
            assert_eq!(wrk_requests(&report), None, "{report}");
        }
    }
}
