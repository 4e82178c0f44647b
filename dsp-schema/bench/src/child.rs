// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The measurements that run in a child process, so that its memory and instructions belong to one task: the stages
//! from a document to an image, and lookups in one policy with one data structure.

use std::fs;
use std::hint::black_box;
use std::path::Path;
use std::time::Instant;

use dsi_bundle::delta::{Parts, apply, make};
use dsi_engine::image::{Image, NetworkEntry};
use dsi_engine::outside::Address;
use dsi_engine::{NetworkPermission, Peer, Remote, ScId, SnId};
use dsp_schema::{CompileInput, IncrementalPolicy, Policy, policy::Body};
use prost::Message as _;

use crate::failure::Failure;
use crate::policies::Pairs;

/// The number of queries that are generated, however many are run, so that two runs differ only in the lookups.
pub const QUESTIONS: usize = 1 << 21;

/// The number of rules that the delta benchmark changes between a policy and the next one.
pub const CHANGES: u32 = 10;

/// A stage on the way from a policy document to a validated image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Stage {
    /// The document is in memory; or, without a document, the model.
    Read,
    /// Parsed and checked.
    Parse,
    /// Compiled to an image.
    Compile,
    /// The image validated, as the kernel does.
    Validate,
}

impl Stage {
    /// Each stage but the first, paired with the stage before it.
    pub const STEPS: [(Self, Self); 3] = [
        (Self::Read, Self::Parse),
        (Self::Parse, Self::Compile),
        (Self::Compile, Self::Validate),
    ];

    /// The stage's name on the command line and in the child's output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Parse => "parse",
            Self::Compile => "compile",
            Self::Validate => "validate",
        }
    }
}

/// The data structure in which the benchmark looks up permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Structure {
    /// The image, with the engine of the kernel: a decision, its reason and its rule.
    Engine,
    /// `std::collections::HashMap`.
    Std,
    /// `hashbrown::HashMap` with the hash function that it comes with.
    Hashbrown,
}

impl Structure {
    /// All lookup structures.
    pub const ALL: [Self; 3] = [Self::Engine, Self::Std, Self::Hashbrown];

    /// The structure's name on the command line and in the results.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Engine => "engine",
            Self::Std => "std",
            Self::Hashbrown => "hashbrown",
        }
    }
}

/// Runs the stages up to `until`, and prints a line for each with its seconds and the peak memory so far in KiB.
pub fn stages(
    document: Option<&Path>,
    rules: u32,
    until: Stage,
    image: Option<&Path>,
) -> Result<(), Failure> {
    let bytes = match document {
        Some(path) => fs::read(path).map_err(Failure::file(path))?,
        None => {
            let mut one = Vec::new();
            Pairs(1).dsp(&mut one)?;
            one
        }
    };
    let mut model = match document {
        Some(_) => None,
        None => Some(Pairs(rules).model(Policy::parse("one.xml", &bytes)?)),
    };
    print_stage(Stage::Read, 0.0)?;
    if until >= Stage::Parse && document.is_some() {
        model = Some(timed(Stage::Parse, || {
            Policy::parse("policy.xml", &bytes)
        })??);
    }
    let Some(policy) = model.filter(|_| until >= Stage::Compile) else {
        return Ok(());
    };
    let compiled = timed(Stage::Compile, || compiled(&policy))??;
    if until >= Stage::Validate {
        let rules = timed(Stage::Validate, || {
            Image::validate(&compiled).map(|image| image.meta().rules())
        })?
        .map_err(|error| Failure::Image(error.to_string()))?;
        if rules as usize != policy.rules.len() {
            return Err(Failure::Image(format!(
                "it has {rules} rules, which differs from the document"
            )));
        }
    }
    match image {
        Some(path) => fs::write(path, &compiled).map_err(Failure::file(path)),
        None => Ok(()),
    }
}

fn compiled(policy: &Policy) -> Result<Vec<u8>, dsp_schema::CompileError> {
    let input = CompileInput {
        cluster_uuid: [7; 16],
        version: 1,
    };
    policy.compile(&input)
}

fn timed<T>(stage: Stage, work: impl FnOnce() -> T) -> Result<T, Failure> {
    let begin = Instant::now();
    let made = black_box(work());
    print_stage(stage, begin.elapsed().as_secs_f64())?;
    Ok(made)
}

fn print_stage(stage: Stage, seconds: f64) -> Result<(), Failure> {
    let path = Path::new("/proc/self/status");
    let status = fs::read_to_string(path).map_err(Failure::file(path))?;
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next())
        .ok_or_else(|| Failure::Answer("/proc/self/status has no VmHWM".into()))?;
    println!("{} {seconds} {peak}", stage.name());
    Ok(())
}

/// Creates and applies a delta that changes [`CHANGES`] rules. Prints the seconds of both steps, and the sizes of the
/// delta and of the whole policy. The sources are left out if they exceed a document's size limit.
pub fn delta(rules: u32) -> Result<(), Failure> {
    let pairs = Pairs(rules);
    let mut one = Vec::new();
    Pairs(1).dsp(&mut one)?;
    let mut model = pairs.model(Policy::parse("one.xml", &one)?);
    let mut source = Vec::new();
    pairs.dsp(&mut source)?;
    if source.len() > dsp_schema::MAX_SOURCE_LEN {
        source.clear();
    }
    let image = compiled(&model)?;
    let every = (rules / CHANGES).max(1) as usize;
    for rule in model.rules.iter_mut().step_by(every) {
        if let Body::Permission(permission) = &mut rule.body {
            permission.permissions.grant = NetworkPermission::Send.bit();
        }
    }
    let next = (compiled(&model)?, pairs.with_changes(&source, every));
    let parts = |version, image, source| Parts {
        version,
        image,
        source,
        signature: &[],
    };
    let (base, next) = (parts(1, &image, &source), parts(2, &next.0, &next.1));
    let begin = Instant::now();
    let delta =
        make(base, next).ok_or_else(|| Failure::Image("no delta can be made from it".into()))?;
    let made = begin.elapsed().as_secs_f64();
    let begin = Instant::now();
    let policy = apply(base, &delta).map_err(|fault| Failure::Image(fault.to_string()))?;
    let applied = begin.elapsed().as_secs_f64();
    if policy.image != next.image || policy.source != next.source {
        return Err(Failure::Image(
            "applying the delta gives a different policy".into(),
        ));
    }
    let whole = next.image.len() + next.source.len();
    println!("{made} {applied} {} {whole}", delta.encoded_len());
    Ok(())
}

/// Parses a change of [`CHANGES`] rules incrementally, in the long form and in the short form, and prints the seconds of
/// each. Like a server, the parser has seen earlier changes.
pub fn reparse(rules: u32) -> Result<(), Failure> {
    let (pairs, mut sources) = (Pairs(rules), [Vec::new(), Vec::new()]);
    pairs.dsp(&mut sources[0])?;
    pairs.short_form(&mut sources[1])?;
    for old in sources {
        let new = pairs.with_changes(&old, (rules / CHANGES).max(1) as usize);
        let mut parser = IncrementalPolicy::parse("policy.xml", &old, dsp_schema::Defaults::Safe)?;
        let mut seconds = 0.0;
        for [from, to] in [[&old, &new], [&new, &old], [&old, &new]] {
            let (edits, begin) = (line_edits(from, to), Instant::now());
            parser = parser.change("policy.xml", from, to, &edits, [0; 32])?;
            seconds = begin.elapsed().as_secs_f64();
        }
        if rules > 4 * CHANGES && !parser.was_partial() {
            return Err(Failure::Answer("the change was parsed whole".into()));
        }
        print!("{seconds} ");
    }
    Ok(())
}

/// The edits between two texts with the same number of lines.
fn line_edits(from: &[u8], to: &[u8]) -> Vec<[u32; 3]> {
    let [from, to] = [from, to].map(|text| text.split_inclusive(|byte| *byte == b'\n'));
    let (mut edits, mut kept) = (Vec::new(), 0);
    for (old, new) in from.zip(to) {
        match old == new {
            true => kept += old.len(),
            false => {
                edits.push([std::mem::take(&mut kept), old.len(), new.len()].map(|it| it as u32))
            }
        }
    }
    edits
}

/// Runs `number` lookups in one structure, and prints the seconds and how many pairs were allowed.
pub fn ask(image: &Path, structure: Structure, number: usize) -> Result<(), Failure> {
    const BIT: u16 = NetworkPermission::Connect.bit();
    let bytes = fs::read(image).map_err(Failure::file(image))?;
    let image = Image::validate(&bytes).map_err(|error| Failure::Image(error.to_string()))?;
    let drawn = Pairs(image.meta().rules()).questions(QUESTIONS);
    let questions = &drawn[..number.min(QUESTIONS)];
    let entries = || {
        image.entries::<NetworkEntry>().map(|entry| {
            (
                (entry.source, entry.target),
                (entry.allow, entry.deny, entry.rule),
            )
        })
    };
    // Reads the permission and the rule from a map's value, as the engine does from an entry.
    let granted = |found: Option<&(u16, u16, u32)>| {
        found.is_some_and(|(allow, deny, rule)| {
            black_box(*rule);
            allow & BIT != 0 && deny & BIT == 0
        })
    };
    let (seconds, permitted) = match structure {
        Structure::Engine => {
            let policy = image.policy();
            let snid = SnId::node(1).ok_or_else(|| Failure::Answer("node 1".into()))?;
            let peer = |scid| Peer { scid, snid };
            let remote = Remote {
                address: Address(0, 1),
                port: 1,
                own_port: 1,
            };
            count(questions, |(source, target)| {
                let decision = policy.network_connect(peer(source), peer(target), &remote);
                black_box(decision.rule);
                decision.permit
            })
        }
        Structure::Std => {
            let map: std::collections::HashMap<_, _> = entries().collect();
            count(questions, |pair| granted(map.get(&pair)))
        }
        Structure::Hashbrown => {
            let map: hashbrown::HashMap<_, _> = entries().collect();
            count(questions, |pair| granted(map.get(&pair)))
        }
    };
    println!("{seconds} {permitted}");
    Ok(())
}

fn count(questions: &[(ScId, ScId)], mut ask: impl FnMut((ScId, ScId)) -> bool) -> (f64, usize) {
    let begin = Instant::now();
    let permitted = questions
        .iter()
        .filter(|pair| ask(black_box(**pair)))
        .count();
    (begin.elapsed().as_secs_f64(), permitted)
}
