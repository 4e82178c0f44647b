// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The command line of a program, from its clap definition.

use clap::{Arg, Command};

use crate::row;

/// A section for a program and for each of its commands.
pub fn commands(mut program: Command) -> String {
    program = program.disable_help_subcommand(true);
    program.build();
    let mut page = String::new();
    describe(&mut program, true, &mut page);
    page
}

fn describe(command: &mut Command, is_program: bool, page: &mut String) {
    let name = command.get_bin_name().unwrap_or(command.get_name());
    *page += &format!("### {name}\n\n");
    if let Some(about) = command.get_long_about().or(command.get_about()) {
        *page += &format!("{}\n\n", text(&about.to_string()));
    }
    for alias in command.get_visible_aliases() {
        *page += &format!("Alias: `{alias}`.\n\n");
    }
    *page += &format!("```text\n{}\n", command.render_usage());
    if let Some(more) = command.get_after_long_help().or(command.get_after_help()) {
        *page += &format!("\n{more}\n");
    }
    *page += "```\n\n";
    // Global options are listed once, for the program.
    let is_listed = |arg: &&Arg| {
        !arg.is_hide_set() && arg.get_id() != "help" && (is_program || !arg.is_global_set())
    };
    let rows: String = command
        .get_arguments()
        .filter(is_listed)
        .map(argument)
        .collect();
    if !rows.is_empty() {
        *page += &format!("| argument | meaning |\n|---|---|\n{rows}\n");
    }
    for command in command.get_subcommands_mut().filter(|it| !it.is_hide_set()) {
        describe(command, false, page);
    }
}

fn argument(arg: &Arg) -> String {
    let help = arg.get_long_help().or(arg.get_help());
    let help = text(&help.map(ToString::to_string).unwrap_or_default());
    let mut meaning = help.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut add = |what: &str, values: Vec<String>| {
        if !values.is_empty() && arg.get_action().takes_values() {
            meaning = format!(
                "{}. {what}: `{}`",
                meaning.trim_end_matches('.'),
                values.join("`, `")
            );
        }
    };
    let values = arg.get_possible_values();
    add(
        "Values",
        values.iter().map(|it| it.get_name().to_owned()).collect(),
    );
    let defaults = arg.get_default_values().iter();
    add(
        "Default",
        defaults.map(|it| it.display().to_string()).collect(),
    );
    add(
        "Environment",
        Vec::from_iter(arg.get_env().map(|it| it.display().to_string())),
    );
    row(&[&format!("`{arg}`"), &meaning])
}

/// Help text as Markdown: outside of backticks, `<` would begin a tag.
fn text(help: &str) -> String {
    let parts = help.split('`').enumerate();
    let parts = parts.map(|(n, part)| match n % 2 {
        0 => part.replace('<', "\\<"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}
