// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Man pages and shell completions, from a program's clap definition. Each program has the hidden command `manual`, which
//! `scripts/packaging/package` runs.

use std::path::PathBuf;
use std::{fs, io};

use clap::{Args, CommandFactory};
use clap_complete::Shell;

/// The directories in which Debian's shells look for completions.
const SHELLS: [(Shell, &str); 3] = [
    (Shell::Bash, "bash-completion/completions"),
    (Shell::Fish, "fish/vendor_completions.d"),
    (Shell::Zsh, "zsh/vendor-completions"),
];

/// Write the man pages and shell completions
#[derive(Debug, Args)]
#[command(
    hide = true,
    after_help = "Examples:\n  dsictl manual /usr/local/share"
)]
pub struct Manual {
    /// Directory with the layout of /usr/share
    #[arg(value_name = "DIR")]
    share: PathBuf,
}

impl Manual {
    /// Writes the man pages and completions for the program that is installed under this name.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write<Program: CommandFactory>(&self, name: &'static str) -> io::Result<()> {
        let directory = |path| {
            let path = self.share.join(path);
            fs::create_dir_all(&path).map(|()| path)
        };
        let mut program = Program::command().name(name);
        clap_mangen::generate_to(program.clone(), directory("man/man1")?)?;
        for (shell, path) in SHELLS {
            clap_complete::generate_to(shell, &mut program, name, directory(path)?)?;
        }
        Ok(())
    }
}
