// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks that the commands, flags and metrics of earlier releases still exist. The lists are in `released/`.

use clap::Command;

/// One line for each released command: its words, then its flags.
const COMMANDS: &str = include_str!("../released/commands.txt");
const METRICS: &str = include_str!("../released/metrics.txt");

/// Checks a program's commands and flags. An alias counts.
///
/// # Panics
/// If a released command or flag is missing.
pub fn check_commands(program: &Command) {
    let mut program = program.clone();
    program.build();
    let mut checked = 0;
    for line in COMMANDS.lines() {
        let mut words = line.split(' ');
        if words.next() != Some(program.get_name()) {
            continue;
        }
        let mut command = &program;
        for word in words {
            if word.starts_with('-') {
                assert!(has_flag(command, word), "{word} is missing from: {line}");
            } else {
                let found = command.find_subcommand(word);
                command = found.unwrap_or_else(|| panic!("{word} is missing from: {line}"));
            }
        }
        checked += 1;
    }
    assert!(checked > 0, "no released command of {}", program.get_name());
}

fn has_flag(command: &Command, flag: &str) -> bool {
    command.get_arguments().any(|arg| {
        let long = arg
            .get_long()
            .into_iter()
            .chain(arg.get_all_aliases().into_iter().flatten());
        let short = arg
            .get_short()
            .into_iter()
            .chain(arg.get_all_short_aliases().into_iter().flatten());
        let mut names = long
            .map(|name| format!("--{name}"))
            .chain(short.map(|name| format!("-{name}")));
        names.any(|name| name == flag)
    })
}

/// Checks a daemon's metrics, given as the table of [`crate::metrics`].
pub(crate) fn check_metrics(daemon: &str, table: &str) {
    let prefix = format!("dsi_{daemon}_");
    let released: Vec<&str> = METRICS
        .lines()
        .filter(|name| name.starts_with(&prefix))
        .collect();
    assert!(!released.is_empty(), "no released metric of {daemon}");
    for name in released {
        assert!(
            table.contains(&format!("| `{name}` |")),
            "the metric {name} is missing"
        );
    }
}
