//! The cache lines that several CPUs write: the output of `profile/writes.c` and the module's symbols become a table
//! by workload and symbol, and a list of hot lines.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use serde_json::{Value, json};

use crate::boot::place;
use crate::demangle::demangle;
use crate::outcome::{Config, Fault, Outcome};

/// CPUs of the guest.
pub const CPUS: u32 = 4;

/// The guest's workloads.
const WORKLOADS: &[&str] = &[
    "udp_conn",
    "udp_2k_peers",
    "udp_10k_peers",
    "udp_stub",
    "tcp_pp",
    "tcp_crc",
    "unix_pp",
    "fork_exit",
    "fork_execve",
    "udp_denied",
    "udp_closed_port",
    "udp_filtered",
    "tcp_near_limit",
];

/// A line is hot if every CPU writes it, and its writer changes at least this often in 1,000 operations. Two CPUs that
/// meet in a hashed table miss the first condition, and a large table that all CPUs fill misses the second.
const HOT: f64 = 10.0;

/// Where modules are, as in the plugin.
const MODULES: Range<u64> = 0xffff_ffff_c000_0000..0xffff_ffff_ff00_0000;

/// The guest marks the symbols of other modules than dsm.ko with this suffix.
const OTHER: &str = "[other]";

type Symbols = BTreeMap<u64, String>;

/// The workloads of a configuration. Only `ports` denies the datagrams of `udp_denied`.
pub fn names(config: Config) -> Vec<&'static str> {
    let runs = |name: &&str| *name != "udp_denied" || config == Config::Ports;
    WORKLOADS.iter().copied().filter(runs).collect()
}

/// What one guest's workloads share.
pub struct Report {
    config: String,
    workloads: Vec<Workload>,
}

struct Workload {
    name: String,
    operations: u32,
    /// The hottest first.
    symbols: Vec<Symbol>,
}

/// The lines of one symbol that several CPUs wrote.
struct Symbol {
    name: String,
    lines: usize,
    hot_lines: usize,
    /// Changes of writer in 1,000 operations, in all lines.
    rate: f64,
    /// The line with the most changes; a hot one, if there is any.
    hottest: Line,
    /// Where the first byte written in that line lies in its symbol; for a heap line, where the instruction lies.
    offset: u64,
}

#[derive(Clone, Copy)]
struct Line {
    address: u64,
    /// Mask of the bytes written.
    bytes: u64,
    cpus: u32,
    /// Changes of writer in 1,000 operations.
    rate: f64,
    /// The instruction that last changed the writer.
    pc: u64,
}

impl Report {
    /// Reads what the plugin has left in `out` for this guest.
    pub fn read(outcome: &Outcome, out: &Path) -> Result<Self, Fault> {
        let path = place(out, outcome.config, "counts");
        let counts =
            std::fs::read_to_string(&path).map_err(|source| Fault::File { path, source })?;
        let workloads = demangled(&outcome.symbols)
            .and_then(|symbols| workloads(&counts, &outcome.windows, &symbols))
            .map_err(|what| Fault::Guest {
                config: outcome.config,
                what,
                console: place(out, outcome.config, "console"),
            })?;
        Ok(Self {
            config: outcome.config.name(),
            workloads,
        })
    }

    /// The table for a terminal.
    pub fn text(&self) -> String {
        let mut text = format!(
            "{}: cache lines that several of {CPUS} CPUs write, and changes of writer per 1,000 operations\n\
             A line is hot if all CPUs write it and its writer changes at least {HOT} times.\n\n\
             {:>7}{:>5}{:>11}{:>14}{:>10}{:>11}  symbol\n",
            self.config, "lines", "hot", "all lines", "hottest line", "its CPUs", "offset"
        );
        for workload in &self.workloads {
            text += &format!("{} ({} operations)\n", workload.name, workload.operations);
            if workload.symbols.is_empty() {
                text += &format!("{:>7}\n", "none");
            }
            for s in &workload.symbols {
                text += &format!(
                    "{:>7}{:>5}{:>11.1}{:>14.1}{:>10}{:>#11x}  {}\n",
                    s.lines, s.hot_lines, s.rate, s.hottest.rate, s.hottest.cpus, s.offset, s.name
                );
            }
        }
        text
    }

    /// The same as JSON.
    pub fn json(&self) -> Value {
        let symbol = |s: &Symbol| {
            json!({
                "symbol": s.name,
                "lines": s.lines,
                "hot_lines": s.hot_lines,
                "changes_per_1000": s.rate,
                "hottest_line": {"changes_per_1000": s.hottest.rate, "cpus": s.hottest.cpus, "offset": s.offset},
            })
        };
        let workload = |w: &Workload| {
            let symbols: Vec<_> = w.symbols.iter().map(symbol).collect();
            json!({"name": w.name, "operations": w.operations, "symbols": symbols})
        };
        let workloads: Vec<_> = self.workloads.iter().map(workload).collect();
        json!({"config": self.config, "cpus": CPUS, "threshold": HOT, "workloads": workloads})
    }

    /// Each symbol that has a hot line, with the workloads in which it is hot.
    pub fn defects(&self) -> Vec<String> {
        let mut hot: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for workload in &self.workloads {
            for symbol in workload.symbols.iter().filter(|s| s.hot_lines > 0) {
                hot.entry(&symbol.name).or_default().push(&workload.name);
            }
        }
        hot.into_iter()
            .map(|(symbol, names)| format!("{symbol} ({}: {})", self.config, names.join(", ")))
            .collect()
    }
}

impl Line {
    fn parse(text: &str, operations: u32) -> Option<Self> {
        let mut words = text.strip_prefix("line ")?.split(' ');
        let mut number = || u64::from_str_radix(words.next()?, 16).ok();
        Some(Self {
            address: number()?,
            bytes: number()?,
            cpus: number()?.count_ones(),
            rate: number()? as f64 * 1000.0 / f64::from(operations),
            pc: number()?,
        })
    }

    fn is_hot(&self) -> bool {
        self.cpus == CPUS && self.rate >= HOT
    }

    /// The first byte written in a module's data; for a heap line, the instruction.
    fn origin(&self) -> u64 {
        match MODULES.contains(&self.address) {
            true => self.address + u64::from(self.bytes.trailing_zeros()),
            false => self.pc,
        }
    }

    /// Whether the line is another module's, or that module's code made its last change of writer.
    fn is_of_another_module(&self, symbols: &Symbols) -> bool {
        let symbol = symbols.range(..=self.origin()).next_back();
        symbol.is_some_and(|(_, name)| name.ends_with(OTHER))
    }

    fn offset(&self, symbols: &Symbols) -> u64 {
        let address = self.origin();
        let symbol = symbols.range(..=address).next_back();
        symbol.map_or(0, |(start, _)| address - start)
    }

    /// The symbols that were written in the line. Outside the module's data, the function that wrote it.
    fn name(&self, symbols: &Symbols) -> String {
        let at = |address| {
            let symbol = symbols.range(..=address).next_back();
            symbol.map_or("(unknown)", |(_, name)| name.as_str())
        };
        if !MODULES.contains(&self.address) {
            return format!("(heap, written by {})", at(self.pc));
        }
        let written = (0..64).filter(|byte| self.bytes >> byte & 1 == 1);
        let mut names: Vec<_> = written.map(|byte| at(self.address + byte)).collect();
        names.dedup();
        names.join(" + ")
    }
}

/// Pairs the plugin's windows with the guest's, which are names and numbers of operations.
fn workloads(
    counts: &str,
    windows: &[(String, u32)],
    symbols: &Symbols,
) -> Result<Vec<Workload>, String> {
    let recorded: Vec<_> = counts.split("window ").skip(1).collect();
    if windows.is_empty() || recorded.len() != windows.len() {
        return Err(format!(
            "the guest ran {} workloads, and the plugin recorded {}",
            windows.len(),
            recorded.len()
        ));
    }
    let workload = |(text, (name, operations)): (&str, &(String, u32))| {
        let mut lines = text.lines();
        let cpus = lines.next().and_then(|l| u32::from_str_radix(l, 16).ok());
        if cpus.map(u32::count_ones) != Some(CPUS) {
            return Err(format!(
                "{name}: the plugin did not see the module's stores on all {CPUS} CPUs"
            ));
        }
        let lines = lines
            .map(|l| Line::parse(l, *operations).ok_or_else(|| format!("cannot read '{l}'")))
            .collect::<Result<Vec<_>, _>>()?;
        Ok(Workload {
            name: name.clone(),
            operations: *operations,
            symbols: by_symbol(&lines, symbols),
        })
    };
    recorded.into_iter().zip(windows).map(workload).collect()
}

fn by_symbol(lines: &[Line], symbols: &Symbols) -> Vec<Symbol> {
    let heat = |line: &Line| (line.is_hot(), line.rate);
    let mut found = BTreeMap::new();
    for line in lines.iter().filter(|it| !it.is_of_another_module(symbols)) {
        let symbol = found
            .entry(line.name(symbols))
            .or_insert_with_key(|name| Symbol {
                name: name.clone(),
                lines: 0,
                hot_lines: 0,
                rate: 0.0,
                hottest: *line,
                offset: line.offset(symbols),
            });
        symbol.lines += 1;
        symbol.hot_lines += usize::from(line.is_hot());
        symbol.rate += line.rate;
        if heat(line) > heat(&symbol.hottest) {
            symbol.hottest = *line;
            symbol.offset = line.offset(symbols);
        }
    }
    let mut found: Vec<Symbol> = found.into_values().collect();
    found.sort_by(|a, b| b.hottest.rate.total_cmp(&a.hottest.rate));
    found
}

fn demangled(symbols: &Symbols) -> Result<Symbols, String> {
    if !symbols.keys().any(|address| MODULES.contains(address)) {
        return Err("the module is not at the addresses that the plugin watches".into());
    }
    let names = demangle(symbols.values())?;
    Ok(symbols.keys().copied().zip(names).collect())
}

#[cfg(test)]
mod tests {
    use super::{Report, Symbols, demangled, workloads};

    /// The report on one workload of 2,000 operations.
    fn report(counts: &str) -> Result<Report, String> {
        let symbols = Symbols::from([
            (0xffff_ffff_c000_0000, "function".into()),
            (0xffff_ffff_c000_1000, "COUNT".into()),
            (0xffff_ffff_c000_1008, "TABLE".into()),
            (0xffff_ffff_c000_2000, "nft_counters[other]".into()),
        ]);
        Ok(Report {
            config: "dsm".into(),
            workloads: workloads(counts, &[("udp".into(), 2000)], &symbols)?,
        })
    }

    fn defects(line: &str) -> Vec<String> {
        let counts = format!("window f\nline {line} ffffffffc0000010\n");
        report(&counts).unwrap().defects()
    }

    #[test]
    fn a_line_that_all_cpus_write_is_a_defect_from_the_threshold_on() {
        assert_eq!(defects("ffffffffc0001000 ff f 14"), ["COUNT (dsm: udp)"]);
        assert!(defects("ffffffffc0001000 ff f 13").is_empty());
    }

    #[test]
    fn a_line_in_which_two_cpus_meet_is_only_reported() {
        let report = report("window f\nline ffffffffc0001040 ff 3 3e8 0\n").unwrap();
        assert!(report.defects().is_empty());
        assert!(report.text().contains("500.0         2       0x38  TABLE"));
    }

    #[test]
    fn a_line_is_named_by_all_symbols_written_in_it() {
        assert_eq!(
            defects("ffffffffc0001000 f0f f 7d0"),
            ["COUNT + TABLE (dsm: udp)"]
        );
    }

    #[test]
    fn a_heap_line_is_named_by_its_writer() {
        assert_eq!(
            defects("ffff888000001000 ff f 7d0"),
            ["(heap, written by function) (dsm: udp)"]
        );
    }

    #[test]
    fn a_line_of_another_module_is_left_out() {
        assert!(defects("ffffffffc0002000 ff f 7d0").is_empty());
    }

    #[test]
    fn an_incomplete_recording_is_an_error() {
        for counts in ["", "window 0\n", "window 7\n", "window f\nline ffff\n"] {
            assert!(report(counts).is_err(), "{counts}");
        }
    }

    #[test]
    fn rust_names_are_demangled() {
        let name = "_RNvNtCsb5MLIFMWygY_6kernel5error9to_result";
        let symbols = Symbols::from([(0xffff_ffff_c000_0000, name.into())]);
        let names: Vec<_> = demangled(&symbols).unwrap().into_values().collect();
        assert_eq!(names, ["kernel::error::to_result"]);
    }
}
