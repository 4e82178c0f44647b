//! The guest's side of `make bench-programs`: the instructions that a request to one of Debian's servers takes, in the
//! client, the server and the kernel together. With DSI, the client and the server are in different zones.

use std::fs::{self, File};
use std::io::Write;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use rustix::mount::{MountFlags, mount};

use crate::clients;
use crate::full::{self, Full};
use crate::peers::tool;
use crate::twin::{Failure, expect};

/// The lengths of the two runs. Their difference is free of the cost of starting the client.
const SHORT: u32 = 1;
const LONG: u32 = 16;

/// Time for a server to start, or for RCU to free what a run has closed. Idle time costs the host nothing.
const SETTLE: Duration = Duration::from_secs(2);

const LOG: &str = "/server.log";
/// A copy of the client in the zone that may not reach the servers.
const FORBIDDEN: &str = "/forbidden";

/// A server, and the client that loads it.
pub struct Load {
    name: &'static str,
    /// The program and its arguments.
    server: &'static [&'static str],
    client: &'static str,
    /// Runs a client for a length, and returns the number of its requests.
    run: fn(&str, u32) -> Result<u64, Failure>,
    /// The module's counters, and how much each must rise per request.
    counters: &'static [(&'static str, u64)],
}

const NGINX: &[&str] = &["/peers/nginx", "-e", "stderr", "-c", "/peers/nginx.conf"];
const SEGMENTS: &[(&str, u64)] = &[("out-bare", 2), ("in-bare", 2)];

/// nginx opens its page for every request.
pub const NGINX_KEEPALIVE: Load = Load {
    name: "nginx_keepalive",
    server: NGINX,
    client: "/peers/wrk",
    run: clients::wrk,
    counters: SEGMENTS,
};

/// The short connections come last, so that their TIME_WAIT timers fall into no other measurement.
pub const LOADS: [Load; 4] = [
    NGINX_KEEPALIVE,
    Load {
        name: "redis",
        server: &["/peers/redis-server", "/peers/redis.conf"],
        client: "/peers/redis-benchmark",
        run: clients::redis_benchmark,
        counters: SEGMENTS,
    },
    Load {
        name: "unbound",
        server: &["/peers/unbound", "-c", "/peers/unbound.conf"],
        client: "/peers/dnsperf",
        run: clients::dnsperf,
        counters: &[("out-labelled", 2)],
    },
    Load {
        name: "nginx_close",
        server: NGINX,
        client: "/peers/wrk",
        run: clients::wrk_close,
        counters: &[("out-labelled", 3), ("flow-bound", 2)],
    },
];

/// Measures or profiles the selected loads.
/// With `full`, also checks that the policy was enforced on each.
pub fn run(answer: &mut File, mut full: Option<&mut Full>, loads: &[Load]) -> Result<(), Failure> {
    prepare(answer)?;
    let is_profiled = crate::is_set("dsi_bench_profile");
    let is_selected = |load: &&Load| crate::selects(|name| name == load.name);
    for load in loads.iter().filter(is_selected) {
        let served = load.serve(answer, full.as_deref_mut(), is_profiled);
        served.map_err(|e| {
            let log = fs::read_to_string(LOG).unwrap_or_default();
            format!("{}: {e}; the server's log: {log}", load.name)
        })?;
    }
    if is_profiled {
        crate::tell_symbols(answer)?;
    }
    Ok(())
}

fn prepare(answer: &mut File) -> Result<(), Failure> {
    // A program gets the zone of the file that is executed, so it cannot be started through the loader. After a change
    // of zone, the loader ignores LD_LIBRARY_PATH.
    for directory in ["/lib", "/lib64"] {
        std::os::unix::fs::symlink("/peers", directory)?;
    }
    fs::create_dir_all("/cgroup")?;
    mount("none", "/cgroup", "cgroup", MountFlags::empty(), c"cpuacct")?;
    fs::create_dir_all("/var/lib/nginx")?;
    fs::create_dir_all("/etc")?;
    fs::write("/etc/passwd", "root:x:0:0::/:\n")?;
    fs::write("/etc/group", "root:x:0:\n")?;
    crate::run_workload(answer, "loopback")?;
    // All programs inherit this. A woken process then does not preempt the running one, so client and server handle
    // whole batches of requests, and the number of context switches does not depend on small differences in timing.
    tool("chrt", &["--batch", "--pid", "0", "1"])?;
    for package in fs::read_to_string("/peers/versions")?.lines() {
        writeln!(answer, "fact version.{}", package.replace('\t', " "))?;
    }
    Ok(())
}

impl Load {
    fn serve(
        &self,
        answer: &mut File,
        mut full: Option<&mut Full>,
        is_profiled: bool,
    ) -> Result<(), Failure> {
        if let Some(full) = &mut full {
            fs::copy(self.client, FORBIDDEN)?;
            full::label(self.server[0], full::SERVERS)?;
            full::label(self.client, full::OURS)?;
            full::label(FORBIDDEN, full::THEIRS)?;
            full.reset_baseline()?;
        }
        let log = File::create(LOG)?;
        let mut server = Command::new(self.server[0])
            .args(&self.server[1..])
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        sleep(SETTLE);
        let requests = if is_profiled {
            self.profile(answer)?
        } else {
            self.measure(answer)?
        };
        if let Some(full) = full {
            let least = |&(name, each): &(&'static str, u64)| (name, each * requests);
            let expected: Vec<_> = self.counters.iter().map(least).collect();
            full.prove_traffic(answer, &format!("{}.", self.name), &expected)?;
            let verdict = full.prove_refusal(|| Ok((self.run)(FORBIDDEN, SHORT).is_ok()))?;
            writeln!(
                answer,
                "fact {}.twin the same client in another zone was {verdict}",
                self.name
            )?;
        }
        expect(server.try_wait()?.is_none(), || {
            "the server has exited".into()
        })?;
        server.kill()?;
        server.wait()?;
        Ok(())
    }

    /// Reports the instructions per request, and returns the number of all requests.
    fn measure(&self, answer: &mut File) -> Result<u64, Failure> {
        let (warm_up, _) = self.count(SHORT)?;
        let (few, short) = self.count(SHORT)?;
        let (many, long) = self.count(LONG)?;
        expect(many > 2 * few && long > short, || {
            format!("{few} requests took {short} instructions, and {many} took {long}")
        })?;
        self.report(answer, many - few, long - short)?;
        Ok(warm_up + few + many)
    }

    /// The same for one long run between the plugin's marks, which includes the start of the client.
    fn profile(&self, answer: &mut File) -> Result<u64, Failure> {
        let (warm_up, _) = self.count(SHORT)?;
        crate::run_workload(answer, "profile_begin")?;
        let (requests, instructions) = self.count(LONG)?;
        crate::run_workload(answer, "profile_end")?;
        self.report(answer, requests, instructions)?;
        Ok(warm_up + requests)
    }

    /// Runs the client, and returns the numbers of requests and of instructions.
    fn count(&self, length: u32) -> Result<(u64, u64), Failure> {
        let before = busy_instructions()?;
        let requests = (self.run)(self.client, length)?;
        sleep(SETTLE);
        Ok((requests, busy_instructions()? - before))
    }

    fn report(&self, answer: &mut File, requests: u64, instructions: u64) -> Result<(), Failure> {
        let each = instructions as f64 / requests as f64;
        writeln!(
            answer,
            "op {} {each:.1} {each:.1} {each:.1} {requests}",
            self.name
        )?;
        Ok(())
    }
}

/// The nanoseconds in which any task has run, which are instructions. The clock itself is of no use, because it jumps
/// while the CPU is idle. /proc/schedstat can report more than was executed.
fn busy_instructions() -> Result<u64, Failure> {
    // The count includes a task's time only once it has left the CPU.
    sleep(Duration::from_millis(1));
    let usage = fs::read_to_string("/cgroup/cpuacct.usage")?;
    Ok(usage.trim().parse()?)
}
