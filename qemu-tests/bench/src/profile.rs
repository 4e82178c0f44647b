//! Where the instructions of one operation go: the plugin's counts by address and the guest's own symbols
//! become instructions by function, side by side for two configurations.

use std::collections::BTreeMap;
use std::path::Path;

use crate::boot::place;
use crate::demangle::demangle;
use crate::outcome::{Fault, Outcome};

/// Functions below this many instructions in every configuration are summed up in one line.
const SMALL: f64 = 4.0;

/// Instructions of one operation by function.
type ByFunction = BTreeMap<String, f64>;

/// One table for each of `operations`, with a column for each configuration that measures it.
pub fn text(outcomes: &[Outcome], operations: &[String], out: &Path) -> Result<String, Fault> {
    let mut profiles = Vec::new();
    for outcome in outcomes {
        let path = place(out, outcome.config, "counts");
        let counts =
            std::fs::read_to_string(&path).map_err(|source| Fault::File { path, source })?;
        profiles.push(by_operation(outcome, &counts).map_err(|what| Fault::Guest {
            config: outcome.config,
            what,
            console: place(out, outcome.config, "console"),
        })?);
    }
    let table = |operation: &String| {
        let (names, columns): (Vec<_>, Vec<_>) = outcomes
            .iter()
            .zip(&profiles)
            .filter_map(|(outcome, profile)| Some((outcome.config.name(), profile.get(operation)?)))
            .unzip();
        table(operation, &names, &columns)
    };
    Ok(operations.iter().map(table).collect::<Vec<_>>().join("\n"))
}

/// The functions that differ most between the first and the last column come first.
fn table(operation: &str, names: &[String], columns: &[&ByFunction]) -> String {
    let mut rows: BTreeMap<&str, Vec<f64>> = BTreeMap::new();
    for (index, column) in columns.iter().enumerate() {
        for (function, instructions) in *column {
            let kept = columns
                .iter()
                .any(|c| c.get(function).is_some_and(|n| *n >= SMALL));
            let row = if kept { function } else { "(small ones)" };
            rows.entry(row).or_insert_with(|| vec![0.0; columns.len()])[index] += instructions;
        }
    }
    let added = |row: &[f64]| row.last().unwrap_or(&0.0) - row.first().unwrap_or(&0.0);
    let mut rows: Vec<_> = rows.into_iter().collect();
    rows.sort_by(|(_, a), (_, b)| {
        let key = |row: &[f64]| (added(row), row.iter().sum::<f64>());
        key(b)
            .partial_cmp(&key(a))
            .unwrap_or(std::cmp::Ordering::Equal)
    });
    rows.push(("all", columns.iter().map(|c| c.values().sum()).collect()));

    let mut text = format!("Instructions of one {operation} by function\n\n");
    for name in names {
        text += &format!(" {name:>9}");
    }
    text += "     added  function\n";
    for (function, row) in rows {
        for instructions in &row {
            text += &format!("{instructions:>10.1}");
        }
        text += &format!("{:>10.1}  {function}\n", added(&row));
    }
    text
}

/// Pairs the plugin's windows with the guest's operations.
fn by_operation(outcome: &Outcome, counts: &str) -> Result<BTreeMap<String, ByFunction>, String> {
    let windows: Vec<_> = counts.split("window\n").skip(1).collect();
    if windows.len() != outcome.order.len() {
        return Err(format!(
            "the guest measured {} operations, and the plugin recorded {}",
            outcome.order.len(),
            windows.len()
        ));
    }
    let profile =
        |(name, counts): (&String, &str)| Ok((name.clone(), by_function(outcome, name, counts)?));
    outcome.order.iter().zip(windows).map(profile).collect()
}

fn by_function(outcome: &Outcome, operation: &str, counts: &str) -> Result<ByFunction, String> {
    let times = outcome.costs[operation].times;
    let mut sums = ByFunction::new();
    for line in counts.lines() {
        let mut words = line.split(' ');
        let address = words.next().and_then(|w| u64::from_str_radix(w, 16).ok());
        let instructions = words.next().and_then(|w| w.parse::<f64>().ok());
        if let (Some(address), Some(instructions)) = (address, instructions) {
            *sums
                .entry(function(outcome, address).to_owned())
                .or_default() += instructions / times;
        }
    }
    // Instances of a generic function may have the same name.
    let mut demangled = ByFunction::new();
    for (name, instructions) in demangle(sums.keys())?.into_iter().zip(sums.values()) {
        *demangled.entry(name).or_default() += instructions;
    }
    Ok(demangled)
}

/// The function that an address lies in; user space is one line of its own.
fn function(outcome: &Outcome, address: u64) -> &str {
    const KERNEL: u64 = 1 << 63;
    if address < KERNEL {
        return "(the workload itself)";
    }
    outcome
        .symbols
        .range(..=address)
        .next_back()
        .map_or("(unknown)", |(_, name)| name.as_str())
}

#[cfg(test)]
mod tests {
    use super::by_operation;
    use crate::outcome::{Config, Outcome};

    #[test]
    fn each_operation_gets_its_own_window() {
        let answer = "op udp 1 1 1 10\nop tcp 1 1 1 2\nsymbol ffffffff81000000 kfree\ndone\n";
        let outcome = Outcome::read(Config::Bare, answer).unwrap();
        let window = |instructions| format!("window\nffffffff81000010 {instructions} 1\n");
        let profile = by_operation(&outcome, &(window(50) + &window(40))).unwrap();
        assert_eq!(
            (profile["udp"]["kfree"], profile["tcp"]["kfree"]),
            (5.0, 20.0)
        );
        assert!(by_operation(&outcome, &window(50)).is_err());
    }
}
