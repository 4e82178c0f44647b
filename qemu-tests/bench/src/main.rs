//! `dsi-bench`, the host's side of `make bench-kernel`: boots the same guest once for each configuration,
//! reads how many instructions each operation took, prints one table and writes it as JSON.
//!
//! It must never report a figure of a run that was not complete and checked: whatever is missing or strange
//! in a guest's answer ends the whole run with a message and exit code 2. Exit code 1 means that the search for
//! shared writes has found a hot cache line.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

mod boot;
mod cpio;
mod demangle;
mod kernel_symbols;
mod outcome;
mod profile;
mod programs;
mod shared_writes;
mod table;

use boot::{Guest, Mode, Plugin};
use outcome::{Config, Fault, Outcome};
use serde_json::{Value, json};
use shared_writes::Report;

const USAGE: &str = "usage: dsi-bench --kernel VMLINUZ --module DSM.KO --init PROGRAM --workload PROGRAM \
[--peers DIRECTORY] --out DIRECTORY --release RELEASE --revision REVISION \
[--config bare,ports,permissive,hooks,dsm,nft_map,bpf_lsm,cipso,nat,wireguard,names,networks,scale,memory,pods,files,mounts,nginx,accounts] \
[--only OPERATION,... | --profile OPERATION,...] [--mode shared-writes|programs] [--plugin SHARED-OBJECT --marks BEGIN,END]";

/// What is measured where nothing is asked for.
const EVERYTHING: &str = "bare,ports,permissive,hooks,dsm,nft_map,bpf_lsm,cipso,nat,wireguard,names,networks,scale,memory";

/// With `--only` or `--profile`, those of these that measure one of the operations.
const FOR_SELECTION: &str = "bare,ports,bare_nat,dsm_nat,bare_wg,dsm_wg,encrypted";

/// What the command line asks for.
struct Arguments {
    guest: Guest,
    out: PathBuf,
    release: String,
    revision: String,
    configs: Vec<Config>,
}

fn main() -> ExitCode {
    match arguments().and_then(|a| run(&a)) {
        Ok(code) => code,
        Err(fault) => {
            eprintln!("error: {fault}");
            ExitCode::from(2)
        }
    }
}

fn run(arguments: &Arguments) -> Result<ExitCode, Fault> {
    let outcomes = outcomes(arguments)?;
    let Arguments {
        out,
        release,
        revision,
        ..
    } = arguments;
    match &arguments.guest.mode {
        Mode::Operations => {
            let table = table::Table::new(&outcomes);
            print!("{}", table.text(release, revision));
            let of_files = arguments.configs.iter().all(|it| it.is_of_files());
            let name = if of_files {
                "files.json"
            } else {
                "kernel.json"
            };
            if arguments.guest.only.is_empty() {
                write(out.join(name), &table.json(release, revision))?;
            }
        }
        Mode::Profile(_) | Mode::ProgramProfile(_) => {
            print!("{}", profile::text(&outcomes, &arguments.guest.only, out)?);
        }
        Mode::SharedWrites(_) => return report_shared_writes(arguments, &outcomes),
        Mode::Programs => {
            print!("{}", programs::text(&outcomes));
            if arguments.guest.only.is_empty() {
                write_json(arguments, "programs.json", &programs::json(&outcomes))?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn report_shared_writes(arguments: &Arguments, outcomes: &[Outcome]) -> Result<ExitCode, Fault> {
    let (mut configs, mut defects) = (Vec::new(), Vec::new());
    for outcome in outcomes {
        let report = Report::read(outcome, &arguments.out)?;
        println!("{}", report.text());
        configs.push(report.json());
        defects.extend(report.defects());
    }
    if arguments.guest.only.is_empty() {
        write_json(arguments, "shared-writes.json", &configs)?;
    }
    for defect in &defects {
        eprintln!("error: hot cache line in {defect}");
    }
    Ok(ExitCode::from(u8::from(!defects.is_empty())))
}

fn write_json(arguments: &Arguments, name: &str, configs: &[Value]) -> Result<(), Fault> {
    let json =
        json!({"kernel": arguments.release, "revision": arguments.revision, "configs": configs});
    write(arguments.out.join(name), &format!("{json:#}\n"))
}

fn write(path: PathBuf, text: &str) -> Result<(), Fault> {
    std::fs::write(&path, text).map_err(|source| Fault::File { path, source })
}

/// One guest for each configuration, as many at a time as there are processors; memory for more may be missing.
fn outcomes(arguments: &Arguments) -> Result<Vec<Outcome>, Fault> {
    let at_a_time = std::thread::available_parallelism().map_or(1, usize::from);
    let mut outcomes = Vec::new();
    for configs in arguments.configs.chunks(at_a_time) {
        outcomes.extend(std::thread::scope(|scope| {
            let guests: Vec<_> = configs
                .iter()
                .map(|&config| scope.spawn(move || arguments.guest.run(config, &arguments.out)))
                .collect();
            guests
                .into_iter()
                .map(|guest| guest.join().expect("the thread of a guest does not panic"))
                .collect::<Result<Vec<Outcome>, Fault>>()
        })?);
    }
    Ok(outcomes)
}

fn arguments() -> Result<Arguments, Fault> {
    let mut values = std::collections::BTreeMap::new();
    let mut given = std::env::args().skip(1);
    while let Some(name) = given.next() {
        let value = given.next().ok_or_else(|| Fault::Usage(USAGE.into()))?;
        values.insert(name, value);
    }
    let mut take = |name: &str| {
        values
            .remove(name)
            .ok_or_else(|| Fault::Usage(USAGE.into()))
    };
    let named = take("--config").ok();
    let (profile, mode) = (take("--profile").ok(), take("--mode").ok());
    let is_profile = profile.is_some();
    let only: Vec<String> = match (profile, take("--only").ok()) {
        (Some(_), Some(_)) => {
            return Err(Fault::Usage(
                "--profile already selects operations; leave out --only".into(),
            ));
        }
        (Some(list), None) | (None, Some(list)) => list.split(',').map(String::from).collect(),
        (None, None) => Vec::new(),
    };
    let default = if only.is_empty() {
        EVERYTHING
    } else {
        FOR_SELECTION
    };
    let mut plugin = || {
        Ok::<_, Fault>(Plugin {
            path: take("--plugin")?.into(),
            marks: marks(&take("--marks")?)?,
        })
    };
    let mode = match (is_profile, mode.as_deref()) {
        (false, None) => Mode::Operations,
        (true, None) => Mode::Profile(plugin()?),
        (true, Some("programs")) => Mode::ProgramProfile(plugin()?),
        (false, Some("shared-writes")) => Mode::SharedWrites(plugin()?),
        (false, Some("programs")) => Mode::Programs,
        _ => return Err(Fault::Usage(USAGE.into())),
    };
    let mut arguments = Arguments {
        guest: Guest {
            kernel: take("--kernel")?.into(),
            module: take("--module")?.into(),
            init: take("--init")?.into(),
            workload: take("--workload")?.into(),
            peers: take("--peers").ok().map(PathBuf::from),
            mode,
            only,
        },
        out: take("--out")?.into(),
        release: take("--release")?,
        revision: take("--revision")?,
        configs: named
            .as_deref()
            .unwrap_or(default)
            .split(',')
            .map(outcome::configs)
            .collect::<Result<Vec<_>, _>>()?
            .concat(),
    };
    check_cipso(&mut arguments, named.is_some())?;
    check_selection(&mut arguments)?;
    match values.keys().next() {
        None => Ok(arguments),
        Some(unknown) => Err(Fault::Usage(format!("{unknown} is unknown; {USAGE}"))),
    }
}

/// `scripts/bench/peers` cannot make an SELinux policy for every kernel. Without one, `cipso` is an error if the command
/// line names it, and is left out otherwise.
fn check_cipso(arguments: &mut Arguments, is_named: bool) -> Result<(), Fault> {
    let peers = arguments.guest.peers.as_ref();
    let has_policy = peers.is_some_and(|it| it.join("policy.selinux").exists());
    if has_policy || !arguments.configs.contains(&Config::Cipso) {
        return Ok(());
    }
    let why = format!(
        "its SELinux policy is made from a kernel's prepared source, which {} lacks; set KERNEL=newest",
        arguments.release
    );
    if is_named {
        return Err(Fault::Usage(format!("cipso cannot run: {why}")));
    }
    eprintln!("note: cipso is left out: {why}");
    arguments.configs.retain(|it| *it != Config::Cipso);
    Ok(())
}

/// Checks that each selected operation is measured, and leaves out the configurations that measure none of them.
fn check_selection(arguments: &mut Arguments) -> Result<(), Fault> {
    let Guest { mode, only, .. } = &arguments.guest;
    let names = |config: &Config| match mode {
        Mode::Operations | Mode::Profile(_) => config.operations(),
        Mode::Programs | Mode::ProgramProfile(_) => programs::names().collect(),
        Mode::SharedWrites(_) => shared_writes::names(*config),
    };
    let known: BTreeSet<_> = arguments.configs.iter().flat_map(names).collect();
    if let Some(unknown) = only.iter().find(|it| !known.contains(it.as_str())) {
        return Err(Fault::Usage(format!(
            "these configurations do not measure '{unknown}', but: {}",
            Vec::from_iter(known).join(", ")
        )));
    }
    let is_needed = |config: &Config| only.iter().any(|it| names(config).contains(&it.as_str()));
    arguments
        .configs
        .retain(|it| only.is_empty() || is_needed(it));
    Ok(())
}

/// "BEGIN,END" in hexadecimal, as nm prints them.
fn marks(text: &str) -> Result<(u64, u64), Fault> {
    let hex = |word| u64::from_str_radix(word, 16).ok();
    text.split_once(',')
        .and_then(|(begin, end)| Some((hex(begin)?, hex(end)?)))
        .ok_or_else(|| Fault::Usage(format!("--marks '{text}' is not BEGIN,END in hexadecimal")))
}
