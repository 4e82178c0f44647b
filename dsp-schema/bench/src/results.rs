// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The measurements of each policy, as a text table and as JSON.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use serde_json::{Value, json};

use crate::child::{CHANGES, QUESTIONS, Stage, Structure};
use crate::failure::Failure;
use crate::measure::{Runs, instructions, len, number, output, took};
use crate::policies::Pairs;

/// The other systems' programs that compile or load a policy of the same pairs.
const PEERS: [&str; 3] = ["checkpolicy", "secilc", "nft"];
/// The numbers of lookups in a short and a long run. The difference between the runs gives the instructions of one
/// lookup.
const ASKED: (usize, usize) = (1 << 16, 1 << 18);

/// The results of a run.
pub struct Results {
    /// Revision of the sources.
    pub revision: String,
    /// The machine that ran the benchmark.
    pub machine: Machine,
    /// The number of runs for each timing.
    pub runs: u32,
    /// The policies, by number of rules.
    pub policies: Vec<Policy>,
}

/// The machine and the versions of the other programs.
pub struct Machine {
    /// The processor's name, as the kernel reports it.
    processor: String,
    /// The number of processors.
    processors: usize,
    kernel: String,
    /// The first line of each other program's version output.
    versions: BTreeMap<&'static str, String>,
}

impl Machine {
    /// Describes this machine.
    pub fn this() -> Result<Self, Failure> {
        let read =
            |path: &str| std::fs::read_to_string(path).map_err(Failure::file(Path::new(path)));
        let processor = read("/proc/cpuinfo")?
            .lines()
            .find_map(|line| line.strip_prefix("model name")?.split_once(':'))
            .map_or_else(|| "unknown".into(), |(_, name)| name.trim().to_owned());
        let mut versions = BTreeMap::new();
        for (name, package) in [
            ("checkpolicy", "checkpolicy"),
            ("secilc", "secilc"),
            ("nft", "nftables"),
            ("valgrind", "valgrind"),
        ] {
            versions.insert(
                name,
                output(&["dpkg-query", "-W", "-f", "${Version}", package])?,
            );
        }
        Ok(Self {
            processor,
            processors: std::thread::available_parallelism()?.get(),
            kernel: read("/proc/sys/kernel/osrelease")?.trim().to_owned(),
            versions,
        })
    }
}

/// The measurements of one stage of compiling a policy.
#[derive(Default)]
struct Step {
    seconds: Runs,
    /// The peak memory of the process up to the end of the stage.
    peak_kib: Runs,
    instructions: f64,
}

/// The measurements of a whole process that compiles or loads a policy.
#[derive(Default)]
struct Whole {
    seconds: Runs,
    peak_kib: Runs,
    instructions: f64,
    bytes: Option<u64>,
}

/// The measurements of the delta from a policy to the next one.
#[derive(Default)]
struct Delta {
    make: Runs,
    apply: Runs,
    bytes: f64,
    /// The size of the next policy, if it is sent whole.
    whole: f64,
    /// The seconds to parse the change incrementally, in the long form and in the short form.
    reparse: [Runs; 2],
}

/// The measurements of a policy with a given number of rules.
pub struct Policy {
    rules: u32,
    /// The size of the document in bytes, if it is within the size limit.
    document: Option<u64>,
    image: u64,
    steps: BTreeMap<&'static str, Step>,
    delta: Delta,
    /// For each structure, the nanoseconds and the instructions of one lookup.
    questions: BTreeMap<&'static str, (Runs, f64)>,
    /// The measurements of whole processes: DSI's from the document to the image, and those of the other systems.
    wholes: BTreeMap<&'static str, Whole>,
}

impl Policy {
    /// Measures a policy. The runs are interleaved, so that other load on the machine affects all programs alike.
    pub fn measured(
        rules: u32,
        runs: u32,
        program: &Path,
        scratch: &Path,
    ) -> Result<Self, Failure> {
        let program = text(program);
        let pairs = Pairs(rules);
        let file = |name: &str| scratch.join(format!("{name}-{rules}"));
        let write = |name: &str, what: &dyn Fn(&mut dyn Write) -> io::Result<()>| {
            let path = file(name);
            let mut to = BufWriter::new(File::create(&path).map_err(Failure::file(&path))?);
            what(&mut to)?;
            to.flush()?;
            Ok::<_, Failure>(text(&path))
        };
        let document = write("dsp", &|to| pairs.dsp(to))?;
        let image = text(&file("image"));
        let sources = [
            write("checkpolicy", &|to| pairs.checkpolicy(to))?,
            write("secilc", &|to| pairs.secilc(to))?,
            write("nft", &|to| pairs.nft(to))?,
        ];
        let binary = text(&file("binary"));

        let document_len = len(Path::new(&document))?;
        let fits = document_len <= dsp_schema::MAX_SOURCE_LEN as u64;
        let number_of_rules = rules.to_string();
        let from: [&str; 2] = if fits {
            ["--document", &document]
        } else {
            ["--rules", &number_of_rules]
        };
        let until = |stage: Stage| {
            [
                &[program.as_str(), "stages"],
                &from[..],
                &["--until", stage.name()],
            ]
            .concat()
        };
        let whole = [&until(Stage::Validate)[..], &["--image", &image]].concat();
        let peers = [
            (&[][..], vec!["checkpolicy", "-o", &binary, &sources[0]]),
            (
                &[][..],
                vec!["secilc", "-o", &binary, "-f", "/dev/null", &sources[1]],
            ),
            // nft runs in its own network namespace, so that this machine's traffic is not filtered.
            (&["unshare", "--net"][..], vec!["nft", "-f", &sources[2]]),
        ];

        let mut policy = Self {
            rules,
            document: fits.then_some(document_len),
            image: 0,
            steps: BTreeMap::new(),
            delta: Delta::default(),
            questions: BTreeMap::new(),
            wholes: BTreeMap::new(),
        };
        for _ in 0..runs {
            for line in output(&whole)?.lines() {
                policy.note(line)?;
            }
            if fits {
                policy.whole("dsi", &[], &whole)?;
            }
            for (name, (prefix, command)) in PEERS.into_iter().zip(&peers) {
                policy.whole(name, prefix, command)?;
                // nft leaves no file behind.
                policy.wholes.entry(name).or_default().bytes = match name {
                    "nft" => None,
                    _ => Some(len(Path::new(&binary))?),
                };
            }
            policy.ask(&program, &image)?;
            policy.change(&program)?;
        }
        policy.image = len(Path::new(&image))?;
        if let Some(dsi) = policy.wholes.get_mut("dsi") {
            dsi.bytes = Some(policy.image);
        }

        for (before, after) in Stage::STEPS {
            if let Some(step) = policy.steps.get_mut(after.name()) {
                // Without a document nothing is parsed, so the read and parse stages are then the same.
                step.instructions =
                    instructions(&[], &until(after))? - instructions(&[], &until(before))?;
            }
        }
        policy.count_lookups(&program, &image)?;
        if fits {
            policy.wholes.entry("dsi").or_default().instructions = instructions(&[], &whole)?;
        }
        for (name, (prefix, command)) in PEERS.into_iter().zip(&peers) {
            policy.wholes.entry(name).or_default().instructions = instructions(prefix, command)?;
        }
        // Removes the generated policy files, because those of a million rules take several hundred megabytes.
        for path in sources.iter().chain([&document, &image, &binary]) {
            std::fs::remove_file(path).map_err(Failure::file(Path::new(path)))?;
        }
        Ok(policy)
    }

    /// Counts the instructions of one lookup in each structure.
    fn count_lookups(&mut self, program: &str, image: &str) -> Result<(), Failure> {
        for structure in Structure::ALL {
            let asked = |number: usize| {
                let number = number.to_string();
                instructions(&[], &[program, "ask", image, structure.name(), &number])
            };
            let more = (ASKED.1 - ASKED.0) as f64;
            let each = (asked(ASKED.1)? - asked(ASKED.0)?) / more;
            self.questions.entry(structure.name()).or_default().1 = each;
        }
        Ok(())
    }

    fn whole(
        &mut self,
        name: &'static str,
        prefix: &[&str],
        command: &[&str],
    ) -> Result<(), Failure> {
        let took = took(prefix, command)?;
        let whole = self.wholes.entry(name).or_default();
        whole.seconds.add(took.seconds);
        whole.peak_kib.add(took.peak_kib);
        Ok(())
    }

    /// Records one line of output from a child that ran the stages.
    fn note(&mut self, line: &str) -> Result<(), Failure> {
        let not_understood = || Failure::Answer(line.to_owned());
        let mut words = line.split_whitespace();
        let mut word = || words.next().ok_or_else(not_understood);
        let name = word()?;
        let (seconds, peak) = (number(word()?)?, number(word()?)?);
        let stages = Stage::STEPS.map(|(_, stage)| stage);
        if let Some(stage) = stages.into_iter().find(|stage| stage.name() == name) {
            let step = self.steps.entry(stage.name()).or_default();
            step.seconds.add(seconds);
            step.peak_kib.add(peak);
        }
        Ok(())
    }

    /// Measures the delta from this policy to one with a few changed rules.
    fn change(&mut self, program: &str) -> Result<(), Failure> {
        let said = output(&[program, "delta", "--rules", &self.rules.to_string()])?;
        let figures: Vec<f64> = said
            .split_whitespace()
            .map(number)
            .collect::<Result<_, _>>()?;
        let [make, apply, bytes, whole] = figures[..] else {
            return Err(Failure::Answer(said));
        };
        self.delta.make.add(make);
        self.delta.apply.add(apply);
        (self.delta.bytes, self.delta.whole) = (bytes, whole);
        if self.document.is_some() {
            let said = output(&[program, "reparse", "--rules", &self.rules.to_string()])?;
            for (runs, seconds) in self.delta.reparse.iter_mut().zip(said.split_whitespace()) {
                runs.add(number(seconds)?);
            }
        }
        Ok(())
    }

    /// Runs the same lookups in each structure, and requires the same answers from all.
    fn ask(&mut self, program: &str, image: &str) -> Result<(), Failure> {
        let mut first: Option<(&'static str, f64)> = None;
        for structure in Structure::ALL {
            let asked = QUESTIONS.to_string();
            let said = output(&[program, "ask", image, structure.name(), &asked])?;
            let (seconds, permitted) = said
                .trim()
                .split_once(' ')
                .ok_or_else(|| Failure::Answer(said.clone()))?;
            let permitted = number(permitted)?;
            let (other, to_other) = *first.get_or_insert((structure.name(), permitted));
            if permitted != to_other {
                return Err(Failure::Disagree {
                    one: structure.name(),
                    to_one: permitted as u64,
                    other,
                    to_other: to_other as u64,
                });
            }
            let nanoseconds = number(seconds)? * 1e9 / QUESTIONS as f64;
            let figures = self.questions.entry(structure.name()).or_default();
            figures.0.add(nanoseconds);
        }
        Ok(())
    }

    /// The cost of a lookup in DSI's engine relative to a hash map, in time and in instructions.
    fn ratio(&self, structure: Structure) -> (f64, f64) {
        let of = |structure: Structure| {
            self.questions
                .get(structure.name())
                .map_or((f64::NAN, f64::NAN), |(runs, count)| {
                    (runs.median(), *count)
                })
        };
        let (engine, map) = (of(Structure::Engine), of(structure));
        (engine.0 / map.0, engine.1 / map.1)
    }

    fn json(&self) -> Value {
        let runs = |runs: &Runs| {
            let (min, max) = runs.spread();
            json!({"median": runs.median(), "min": min, "max": max})
        };
        let steps: serde_json::Map<_, _> = self
            .steps
            .iter()
            .map(|(name, step)| {
                let value = json!({
                    "seconds": runs(&step.seconds),
                    "peak_kib": runs(&step.peak_kib),
                    "instructions": step.instructions,
                });
                ((*name).to_owned(), value)
            })
            .collect();
        let questions: serde_json::Map<_, _> = Structure::ALL
            .into_iter()
            .filter_map(|structure| {
                let (nanoseconds, instructions) = self.questions.get(structure.name())?;
                let (time, count) = self.ratio(structure);
                let value = json!({
                    "nanoseconds": runs(nanoseconds),
                    "instructions": instructions,
                    "engine_to_this": {"time": time, "instructions": count},
                });
                Some((structure.name().to_owned(), value))
            })
            .collect();
        let wholes: serde_json::Map<_, _> = self
            .wholes
            .iter()
            .map(|(name, whole)| {
                let value = json!({
                    "seconds": runs(&whole.seconds),
                    "peak_kib": runs(&whole.peak_kib),
                    "instructions": whole.instructions,
                    "bytes": whole.bytes,
                });
                ((*name).to_owned(), value)
            })
            .collect();
        json!({
            "rules": self.rules,
            "document_bytes": self.document,
            "image_bytes": self.image,
            "stages": steps,
            "delta": {
                "changed_rules": CHANGES,
                "make_seconds": runs(&self.delta.make),
                "apply_seconds": runs(&self.delta.apply),
                "parse_seconds": {
                    "long_form": runs(&self.delta.reparse[0]),
                    "short_form": runs(&self.delta.reparse[1]),
                },
                "bytes": self.delta.bytes,
                "whole_bytes": self.delta.whole,
            },
            "look_ups": questions,
            "processes": wholes,
        })
    }
}

impl Policy {
    /// The tables of this policy.
    fn text(&self) -> String {
        let rules = f64::from(self.rules);
        let mut text = format!(
            "\n{} rules: {}, image of {} bytes, {:.1} per rule\n",
            self.rules,
            self.document.map_or_else(
                || "too many for a document, built as a model".to_owned(),
                |bytes| format!("document of {bytes} bytes")
            ),
            self.image,
            self.image as f64 / rules,
        );
        let header = |what: &str| {
            format!(
                "  {what:<28}{:>34}{:>12}{:>18}{:>14}\n",
                "seconds", "peak MiB", "instructions", "per rule"
            )
        };
        let line = |name: &str, seconds: &Runs, peak: &Runs, count: f64| {
            let (min, max) = seconds.spread();
            format!(
                "  {name:<28}{:>34}{:>12.1}{count:>18.0}{:>14.0}\n",
                format!("{:.4} [{min:.4}, {max:.4}]", seconds.median()),
                peak.median() / 1024.0,
                count / rules,
            )
        };
        text += &header("stage");
        for (_, stage) in Stage::STEPS {
            if let Some(step) = self.steps.get(stage.name()) {
                text += &line(
                    stage.name(),
                    &step.seconds,
                    &step.peak_kib,
                    step.instructions,
                );
            }
        }
        let delta = &self.delta;
        text += &format!(
            "  {CHANGES} changed rules: {} bytes instead of {}, made in {:.4} s, applied in {:.4} s\n",
            delta.bytes,
            delta.whole,
            delta.make.median(),
            delta.apply.median()
        );
        if self.document.is_some() {
            let [long, short] = delta.reparse.each_ref().map(Runs::median);
            text += &format!(
                "  parsed in {long:.4} s; in the short form in {short:.4} s, {:.2} times as long\n",
                short / long
            );
        }
        text += &header("process");
        for name in ["dsi"].into_iter().chain(PEERS) {
            if let Some(whole) = self.wholes.get(name) {
                let bytes = whole
                    .bytes
                    .map_or_else(String::new, |bytes| format!(", {bytes} bytes"));
                text += &line(
                    &format!("{name}{bytes}"),
                    &whole.seconds,
                    &whole.peak_kib,
                    whole.instructions,
                );
            }
        }
        text += &format!(
            "  {:<28}{:>34}{:>18}{:>28}\n",
            "lookup", "nanoseconds", "instructions", "engine / this"
        );
        for structure in Structure::ALL {
            if let Some((nanoseconds, count)) = self.questions.get(structure.name()) {
                let (min, max) = nanoseconds.spread();
                let (time, instructions) = self.ratio(structure);
                text += &format!(
                    "  {:<28}{:>34}{count:>18.1}{:>28}\n",
                    structure.name(),
                    format!("{:.1} [{min:.1}, {max:.1}]", nanoseconds.median()),
                    format!("time {time:.2}, instr. {instructions:.2}"),
                );
            }
        }
        text
    }
}

impl Results {
    /// The tables as they are shown on a terminal.
    pub fn text(&self) -> String {
        let machine = &self.machine;
        let mut text = format!(
            "Policies with one rule per pair of zones, revision {}\n{}, {} processors, Linux {}\nTime: median of {} \
             runs [min, max]. Instructions: user space only, from one run.\n",
            self.revision, machine.processor, machine.processors, machine.kernel, self.runs
        );
        for (name, version) in &machine.versions {
            text += &format!("{name} {version}\n");
        }
        for policy in &self.policies {
            text += &policy.text();
        }
        text
    }

    /// The results as JSON.
    pub fn json(&self) -> String {
        let machine = &self.machine;
        let value = json!({
            "revision": self.revision,
            "machine": {
                "processor": machine.processor,
                "processors": machine.processors,
                "kernel": machine.kernel,
                "versions": machine.versions,
            },
            "runs": self.runs,
            "policies": self.policies.iter().map(Policy::json).collect::<Vec<_>>(),
        });
        format!("{value:#}\n")
    }
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
