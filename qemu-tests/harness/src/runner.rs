//! Runs suites and reports each test's result.
//!
//! A test fails if it returns an error, if it panics, or if a kernel logs a warning while it runs. A fault of the
//! harness is reported as a fault, and determines the exit code. After either, the suite continues on fresh nodes. A
//! test that did not run must never count as passed.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, File};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError, mpsc};
use std::time::{Duration, Instant};

use crate::clock;
use crate::cluster::{Boot, Cluster, NodeSpec};
use crate::fault::{Failure, Fault};
use crate::images::{Images, Payload, build_programs, program_dir};
use crate::leaks;
use crate::node::Guest;
use crate::snapshot::Snapshot;
use crate::suite::{Need, Suite, Test, TestResult};

/// A test that takes so long is told of while it runs.
const LONG: Duration = Duration::from_secs(300);

/// How much longer tests may take on a kernel with its checkers on.
const DEBUG_SLOWNESS: u32 = 8;

/// So many failures in a row, each on fresh nodes, have a common cause. The suite ends there, because each further test
/// would wait for its deadline.
const HOPELESS: u32 = 4;

/// What each suite ends with on a kernel that can tell.
const LEAKS: Test = Test {
    name: "module-has-lost-no-memory-ok",
    run: leaks::none,
};

/// How often the watch looks.
const LOOK: Duration = Duration::from_secs(5);

/// Lines of each log that a failure's report shows.
const TAIL: usize = 15;

/// What the user asked for.
#[derive(Clone, Debug)]
pub struct Options {
    /// The kernel's release, or `newest`.
    pub kernel: String,
    /// Only tests whose whole name contains this, or one of these between commas.
    pub filter: Option<String>,
    /// Whole names of tests to leave out.
    pub exclude: &'static [&'static str],
    /// Only tell the tests' names.
    pub list: bool,
    /// Do not build programs: they are there.
    pub no_build: bool,
    /// Suites that run at the same time.
    pub jobs: usize,
    /// A test that takes longer will not end: its guests are ended, which is a fault of the harness.
    pub bound: Duration,
}

/// How many tests ended how.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Passed.
    pub passed: u32,
    /// Failed.
    pub failed: u32,
    /// Not run because the harness failed, or because they cannot be on this kernel.
    pub skipped: u32,
    /// Faults of the harness.
    pub faults: u32,
}

impl Counts {
    fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
        self.faults += other.faults;
    }

    /// 0 all passed, 1 a test failed, 3 the harness did.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self { faults: 1.., .. } => 3,
            Self { failed: 1.., .. } => 1,
            _ => 0,
        }
    }
}

fn whole_name(suite: &Suite, test: &Test) -> String {
    format!("{}/{}", suite.name, test.name)
}

/// Each suite with those of its tests that the filter selects. A `long` suite is selected only by a part of the filter
/// that starts with its name. The error is a part that selects nothing.
fn select<'f>(
    standard: &[Suite],
    long: &[Suite],
    filter: Option<&'f str>,
) -> Result<Vec<(Suite, Vec<Test>)>, &'f str> {
    let Some(filter) = filter else {
        let whole = |suite: &Suite| (*suite, suite.tests.to_vec());
        return Ok(standard.iter().map(whole).collect());
    };
    let mut names = BTreeSet::new();
    for part in filter.split(',') {
        let named = long.iter().filter(|suite| part.starts_with(suite.name));
        let matching: Vec<String> = named
            .chain(standard)
            .flat_map(|suite| suite.tests.iter().map(|test| whole_name(suite, test)))
            .filter(|name| name.contains(part))
            .collect();
        if part.is_empty() || matching.is_empty() {
            return Err(part);
        }
        names.extend(matching);
    }
    let selected = long.iter().chain(standard).map(|suite| {
        let mut tests = suite.tests.to_vec();
        tests.retain(|test| names.contains(&whole_name(suite, test)));
        (*suite, tests)
    });
    Ok(selected.filter(|(_, tests)| !tests.is_empty()).collect())
}

/// Reports why no test runs, and returns the exit code.
fn refuse(why: &str) -> u8 {
    println!("FAULT {why}\n0 passed, 0 failed, 0 skipped");
    3
}

/// Runs the selected tests, prints their results, and returns the exit code. In the suites that `sequences` names, each
/// test continues from the one before, so a failure skips the rest.
pub fn run(standard: &[Suite], long: &[Suite], sequences: &[&str], options: &Options) -> u8 {
    let mut selected = match select(standard, long, options.filter.as_deref()) {
        Ok(selected) => selected,
        Err(part) => {
            return refuse(&format!(
                "'{part}' in the filter selects no test; to select from a long suite, start with its name (see --suites)"
            ));
        }
    };
    selected.retain_mut(|(suite, tests)| {
        tests.retain(|test| {
            let name = whole_name(suite, test);
            let is_excluded = options.exclude.contains(&name.as_str());
            if is_excluded {
                println!("---- left to the full run: {name}");
            }
            !is_excluded
        });
        !tests.is_empty()
    });
    if options.list {
        for (suite, tests) in &selected {
            println!("{}: {}", suite.name, suite.proves);
            tests
                .iter()
                .for_each(|test| println!("  {}", whole_name(suite, test)));
        }
        return 0;
    }
    let total: usize = selected.iter().map(|(_, tests)| tests.len()).sum();
    if total == 0 {
        return refuse("all selected tests are left to the full run");
    }
    let mut needs: Vec<Need> = selected
        .iter()
        .flat_map(|(suite, _)| suite.needs)
        .copied()
        .collect();
    needs.sort();
    needs.dedup();
    let counts = match prepare(&needs, &options.kernel, options.no_build) {
        Ok(ready) => run_selected(selected, sequences, options, &ready),
        Err(fault) => {
            println!("FAULT {fault}");
            let skipped = u32::try_from(total).unwrap_or(u32::MAX);
            Counts {
                skipped,
                faults: 1,
                ..Counts::default()
            }
        }
    };
    println!(
        "{} passed, {} failed, {} skipped",
        counts.passed, counts.failed, counts.skipped
    );
    counts.exit_code()
}

/// What all suites share.
struct Ready {
    boot: Boot,
    /// What every second node boots, if `DSI_SECOND_KERNEL` names a kernel.
    second: Option<Boot>,
    dir: PathBuf,
    snapshot: OnceLock<Result<Snapshot, String>>,
    // Held while the run lasts.
    _lock: File,
}

impl Ready {
    /// Starts nodes, from the snapshot where they fit it. The first caller that needs the snapshot takes it.
    fn start(&self, nodes: &[NodeSpec], dir: &Path) -> Result<Cluster, Fault> {
        let boots = [&self.boot, self.second.as_ref().unwrap_or(&self.boot)];
        // A kernel measures its clock's rate only when it boots.
        let must_boot = clock::is_slowed() || self.second.is_some();
        if must_boot || !nodes.iter().any(Snapshot::fits) {
            return Cluster::boot_or_restore(nodes, boots, dir, None);
        }
        let snapshot = self.snapshot.get_or_init(|| {
            Snapshot::take(
                &self.boot.images,
                &self.boot.payload,
                &self.dir.join("snapshot"),
            )
            .map_err(|fault| fault.to_string())
        });
        let snapshot = snapshot.as_ref().map_err(|detail| Fault::Prepare {
            what: "the guests' snapshot".into(),
            detail: detail.clone(),
        })?;
        Cluster::boot_or_restore(nodes, boots, dir, Some(snapshot))
    }
}

/// Boots nodes for something that is not a suite, and runs it on them; logs go to `target/qemu/NAME`.
pub fn boot_for(
    name: &str,
    nodes: &[NodeSpec],
    needs: &[Need],
    run: impl FnOnce(&mut Cluster) -> TestResult,
) -> TestResult {
    boot_with(name, nodes, needs, false, run)
}

/// As [`boot_for`]; with `no_build`, programs are taken as they are.
pub fn boot_with(
    name: &str,
    nodes: &[NodeSpec],
    needs: &[Need],
    no_build: bool,
    run: impl FnOnce(&mut Cluster) -> TestResult,
) -> TestResult {
    boot_kernel("default", name, nodes, needs, no_build, run)
}

/// As [`boot_with`], on this kernel.
pub(crate) fn boot_kernel(
    kernel: &str,
    name: &str,
    nodes: &[NodeSpec],
    needs: &[Need],
    no_build: bool,
    run: impl FnOnce(&mut Cluster) -> TestResult,
) -> TestResult {
    let ready = prepare(needs, kernel, no_build)?;
    clock::select(needs, &ready.boot.images);
    let mut cluster = ready.start(nodes, &ready.dir.join(name))?;
    run(&mut cluster)
}

fn prepare(needs: &[Need], kernel: &str, no_build: bool) -> Result<Ready, Fault> {
    let programs = program_dir()?;
    let mut dir = programs.parent().unwrap_or(&programs).join("qemu");
    // The logs of one kernel outlive the run on the next.
    if kernel != "default" {
        dir.push(kernel);
    }
    // Runs with different names do not wait for each other.
    dir.extend(std::env::var_os("DSI_QEMU_RUN"));
    fs::create_dir_all(&dir).map_err(Fault::host("create", &dir))?;
    let path = dir.join("lock");
    let lock = File::create(&path).map_err(Fault::host("create", &path))?;
    if lock.try_lock().is_err() {
        eprintln!("waiting for another run that uses {}", dir.display());
        lock.lock().map_err(Fault::host("lock", &path))?;
    }
    if !no_build {
        build_programs()?;
    }
    let boot_of = |kernel: &str, dir: &Path| {
        fs::create_dir_all(dir).map_err(Fault::host("create", dir))?;
        let images = Images::prepare(kernel)?.with(needs)?;
        let payload = Payload::for_needs(needs, &images.release)?.image(dir)?;
        Ok::<_, Fault>(Boot { images, payload })
    };
    let second = std::env::var("DSI_SECOND_KERNEL").ok();
    let second = second.map(|kernel| boot_of(&kernel, &dir.join("second-kernel")));
    Ok(Ready {
        boot: boot_of(kernel, &dir)?,
        second: second.transpose()?,
        dir,
        snapshot: OnceLock::new(),
        _lock: lock,
    })
}

/// A test that runs now.
struct Running {
    since: Instant,
    told: Instant,
    guests: Vec<Guest>,
}

/// The tests that run now, by name, and how long each may take.
struct Underway {
    running: Mutex<BTreeMap<String, Running>>,
    bound: Duration,
}

impl Underway {
    fn all(&self) -> MutexGuard<'_, BTreeMap<String, Running>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a step that depends on these guests; they are ended if it takes longer than the bound.
    fn of<T>(&self, name: &str, guests: Vec<Guest>, run: impl FnOnce() -> T) -> T {
        let now = Instant::now();
        let running = Running {
            since: now,
            told: now,
            guests,
        };
        self.all().insert(name.to_owned(), running);
        let result = run();
        self.all().remove(name);
        result
    }

    /// Says which tests take long, so that whoever ends the run, and sees no more than this, knows where it stood; and
    /// ends those that will not.
    fn watch(&self, ended: &mpsc::Receiver<()>) {
        while let Err(mpsc::RecvTimeoutError::Timeout) = ended.recv_timeout(LOOK) {
            for (name, running) in &mut *self.all() {
                let since = running.since.elapsed();
                if running.told.elapsed() >= LONG {
                    running.told = Instant::now();
                    println!("     {name} has been running for {} s", since.as_secs());
                }
                if since >= self.bound && !running.guests.is_empty() {
                    println!(
                        "     {name} is not done after {} s: its guests are ended",
                        since.as_secs()
                    );
                    for guest in running.guests.drain(..) {
                        guest.lock().unwrap_or_else(PoisonError::into_inner).kill();
                    }
                }
            }
        }
    }
}

fn run_selected(
    selected: Vec<(Suite, Vec<Test>)>,
    sequences: &[&str],
    options: &Options,
    ready: &Ready,
) -> Counts {
    let slowness = match ready.boot.images.is_debug() {
        true => DEBUG_SLOWNESS,
        false => 1,
    };
    let queue = Mutex::new(selected.into_iter());
    let counts = Mutex::new(Counts::default());
    let underway = Underway {
        running: Mutex::default(),
        bound: options.bound.saturating_mul(slowness),
    };
    let (running, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        let (queue, counts, underway) = (&queue, &counts, &underway);
        scope.spawn(move || underway.watch(&ended));
        for _ in 0..options.jobs.max(1) {
            let running = running.clone();
            // One thread lives through a whole suite: its end would end the suite's guests.
            scope.spawn(move || {
                // The watch ends with the last of these.
                let _running = running;
                loop {
                    let next = queue.lock().unwrap_or_else(PoisonError::into_inner).next();
                    let Some((suite, tests)) = next else { break };
                    let is_sequence = sequences.contains(&suite.name);
                    let of_suite = run_suite(&suite, &tests, is_sequence, ready, underway);
                    counts
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .add(of_suite);
                }
            });
        }
        drop(running);
    });
    counts.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a suite's tests, and prints a line with its result and times, which the scripts read.
fn run_suite(
    suite: &Suite,
    tests: &[Test],
    is_sequence: bool,
    ready: &Ready,
    underway: &Underway,
) -> Counts {
    println!("---- {}: {}", suite.name, suite.proves);
    let began = Instant::now();
    let last = ready.boot.images.is_debug().then_some(LEAKS);
    let mut run = SuiteRun {
        suite,
        ready,
        underway,
        pending: tests.iter().copied().chain(last).collect(),
        counts: Counts::default(),
        failures_in_a_row: 0,
        cpu_time: Duration::ZERO,
    };
    let reason = run.all(is_sequence);
    if !run.pending.is_empty() {
        println!(
            "SKIP {}: {} tests, because {reason}",
            suite.name,
            run.pending.len()
        );
        run.counts.skipped = u32::try_from(run.pending.len()).unwrap_or(u32::MAX);
    }
    let result = match run.counts {
        counts if counts.exit_code() != 0 => "failed",
        Counts { passed: 0, .. } => "skipped",
        _ => "passed",
    };
    println!(
        "SUITE {} {result} in {} s, with {} s of processor time",
        suite.name,
        began.elapsed().as_secs(),
        run.cpu_time.as_secs()
    );
    run.counts
}

/// A suite while it runs.
struct SuiteRun<'a> {
    suite: &'a Suite,
    ready: &'a Ready,
    underway: &'a Underway,
    pending: VecDeque<Test>,
    counts: Counts,
    failures_in_a_row: u32,
    cpu_time: Duration,
}

impl SuiteRun<'_> {
    /// Runs the pending tests, with fresh nodes after each failure. If some remain, returns the reason.
    fn all(&mut self, is_sequence: bool) -> &'static str {
        if self.ready.boot.images.is_debug() && self.suite.needs.contains(&Need::Packages) {
            return "this kernel, emulated, is too slow for systemd's own deadlines";
        }
        clock::select(self.suite.needs, &self.ready.boot.images);
        let first = self.ready.dir.join(self.suite.name);
        let mut dir = first.clone();
        loop {
            let Some(mut cluster) = self.set_up(&dir) else {
                return "its setup failed";
            };
            self.until_failure(&mut cluster);
            self.cpu_time += cluster.cpu_time();
            if self.pending.is_empty() {
                return "";
            }
            if is_sequence {
                return "they continue from the test that failed";
            }
            if self.failures_in_a_row == HOPELESS {
                return "too many tests in a row have failed";
            }
            dir = first.join(format!(
                "after-failure-{}",
                self.counts.failed + self.counts.faults
            ));
        }
    }

    fn set_up(&mut self, dir: &Path) -> Option<Cluster> {
        let name = self.suite.name;
        // Booting has a deadline of its own.
        let started = self.underway.of(&format!("{name}/boot"), Vec::new(), || {
            self.ready.start(self.suite.nodes, dir)
        });
        let mut cluster = match started {
            Ok(cluster) => cluster,
            Err(fault) => {
                println!("FAULT {name}: {fault}");
                self.counts.faults += 1;
                return None;
            }
        };
        let nodes = cluster.nodes().iter();
        let nodes: Vec<String> = nodes
            .map(|node| format!("{} in {:.1} s", node.name, node.boot_time.as_secs_f64()))
            .collect();
        println!(
            "     started {} on {}",
            nodes.join(", "),
            self.ready.boot.images.release
        );
        let times = self.step(&mut cluster, "setup", self.suite.setup)?;
        println!("     {name}/setup {times}");
        Some(cluster)
    }

    fn until_failure(&mut self, cluster: &mut Cluster) {
        while let Some(test) = self.pending.pop_front() {
            let Some(times) = self.step(cluster, test.name, test.run) else {
                self.failures_in_a_row += 1;
                return;
            };
            println!("PASS {} {times}", whole_name(self.suite, &test));
            self.counts.passed += 1;
            self.failures_in_a_row = 0;
        }
        cluster.collect_logs();
    }

    /// Runs the setup or a test. Returns its times as text if it succeeds, and reports and counts it otherwise.
    fn step(
        &mut self,
        cluster: &mut Cluster,
        name: &str,
        run: fn(&mut Cluster) -> TestResult,
    ) -> Option<String> {
        let name = format!("{}/{name}", self.suite.name);
        let (began, cpu_before) = (Instant::now(), cluster.cpu_time());
        let marks = cluster.console_marks();
        let result = self
            .underway
            .of(&name, cluster.guests(), || guarded(cluster, run));
        let Err(failure) = result else {
            return Some(format!(
                "({:.1} s, {:.1} s of processor time)",
                began.elapsed().as_secs_f64(),
                cluster.cpu_time().saturating_sub(cpu_before).as_secs_f64()
            ));
        };
        report(&name, &failure, cluster, &marks);
        match failure {
            Failure::Failed(_) => self.counts.failed += 1,
            Failure::Fault(_) => self.counts.faults += 1,
        }
        None
    }
}

/// Runs one step; panics and complaints of the nodes' kernels are failures, lost nodes faults.
fn guarded(cluster: &mut Cluster, step: fn(&mut Cluster) -> TestResult) -> TestResult {
    let before = cluster.new_complaints();
    if !before.is_empty() {
        return Err(Failure::new(format!(
            "a kernel complained before this began:\n{}",
            before.join("\n")
        )));
    }
    let result = match catch_unwind(AssertUnwindSafe(|| step(cluster))) {
        Ok(result) => result,
        Err(panic) => Err(Failure::new(format!(
            "it panicked: {}",
            panic_text(&*panic)
        ))),
    };
    let complaints = cluster.new_complaints();
    if !complaints.is_empty() {
        let result = result
            .err()
            .map(|failure| format!("\nand: {failure}"))
            .unwrap_or_default();
        return Err(Failure::new(format!(
            "a kernel complained:\n{}{result}",
            complaints.join("\n")
        )));
    }
    result?;
    Ok(cluster.check_alive()?)
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("(without a text)")
}

fn report(name: &str, failure: &Failure, cluster: &Cluster, marks: &[u64]) {
    cluster.collect_logs();
    let head = match failure {
        Failure::Failed(_) => "FAIL",
        Failure::Fault(_) => "FAULT",
    };
    println!(
        "{head} {name}: {failure}\n{}     all logs: {}",
        cluster.log_tails_since(marks, TAIL),
        shown(cluster.dir())
    );
}

fn shown(path: &Path) -> String {
    let here = std::env::current_dir().unwrap_or_default();
    path.strip_prefix(here)
        .unwrap_or(path)
        .display()
        .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::no_setup;

    const SUITE: Suite = Suite {
        name: "some",
        proves: "",
        nodes: &[],
        needs: &[],
        setup: no_setup,
        tests: &[
            Test {
                name: "one-ok",
                run: no_setup,
            },
            Test {
                name: "two-denied",
                run: no_setup,
            },
        ],
    };

    /// The selected tests of [`SUITE`] and of its long twin, `slow`.
    fn selected(filter: Option<&str>) -> Result<String, &str> {
        let slow = Suite {
            name: "slow",
            ..SUITE
        };
        let mut names = Vec::new();
        for (suite, tests) in select(&[SUITE], &[slow], filter)? {
            names.extend(tests.iter().map(|test| whole_name(&suite, test)));
        }
        Ok(names.join(" "))
    }

    #[test]
    fn each_part_of_the_filter_selects_its_own_tests() {
        assert_eq!(selected(None).unwrap(), "some/one-ok some/two-denied");
        for (filter, names) in [
            ("some/two", "some/two-denied"),
            ("two,one,some/", "some/one-ok some/two-denied"),
            ("slow/", "slow/one-ok slow/two-denied"),
            ("slow/one,two", "slow/one-ok some/two-denied"),
            ("some/two,slow/one", "slow/one-ok some/two-denied"),
        ] {
            assert_eq!(selected(Some(filter)).unwrap(), names, "{filter}");
        }
    }

    #[test]
    fn a_part_that_selects_nothing_is_an_error() {
        for (filter, part) in [
            ("three", "three"),
            ("one,three", "three"),
            ("slow/three,some/", "slow/three"),
            ("slow/,low/", "low/"),
            ("one,", ""),
        ] {
            assert_eq!(selected(Some(filter)), Err(part), "{filter}");
        }
    }

    #[test]
    fn a_fault_outweighs_a_failure() {
        assert_eq!(
            Counts {
                passed: 1,
                ..Counts::default()
            }
            .exit_code(),
            0
        );
        assert_eq!(
            Counts {
                failed: 1,
                ..Counts::default()
            }
            .exit_code(),
            1
        );
        assert_eq!(
            Counts {
                failed: 1,
                faults: 1,
                ..Counts::default()
            }
            .exit_code(),
            3
        );
    }
}
