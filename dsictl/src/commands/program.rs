// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl program`: pins and signs the programs of zones (docs/integrations/programs.md). It needs no server and no profile.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use clap::{Args, Subcommand};
use dsi_engine::text::escape_unprintable;
use dsi_storage::files::{self, FileError};
use dsp_schema::policy::ProgramDigest;
use serde::Serialize;

use crate::{
    failure::Failure,
    output::{Output, Report},
};

/// `dsictl program`
#[derive(Debug, Subcommand)]
pub enum ProgramCommand {
    /// Print the <program> elements that pin these programs in a <zone>
    #[command(after_help = "Examples:\n  dsictl program pin /usr/sbin/nginx /bin/sh")]
    Pin {
        /// The programs
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// Sign programs for zones that have programs="signed"
    ///
    /// Each signature is a file that is named after the program's SHA-256. A node finds it in /etc/dsi/signatures. The
    /// program is not changed. This command runs openssl.
    #[command(
        after_help = "Examples:\n  dsictl program sign /usr/sbin/nginx --key key.pem --certificate cert.pem\n  dsictl program sign build/shop --key key.pem --certificate cert.pem --out signatures"
    )]
    Sign(ProgramSign),
}

/// `dsictl program sign`
#[derive(Debug, Args)]
pub struct ProgramSign {
    /// The programs
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// The private key, RSA or P-256
    #[arg(long, value_name = "FILE")]
    pub key: PathBuf,
    /// The key's certificate, which nodes have as the module parameter program_signer
    #[arg(long, value_name = "FILE")]
    pub certificate: PathBuf,
    /// Directory for the signatures
    #[arg(long, value_name = "DIR", default_value = "/etc/dsi/signatures")]
    pub out: PathBuf,
}

#[derive(Serialize)]
struct Program {
    file: String,
    sha256: String,
    /// The `<program>` element that pins the program.
    element: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    signature: Option<String>,
}

#[derive(Serialize)]
struct Programs {
    programs: Vec<Program>,
}

impl Report for Programs {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut pinned = BTreeSet::new();
        for it in &self.programs {
            match &it.signature {
                Some(path) => writeln!(
                    out,
                    "{}: {}",
                    escape_unprintable(&it.file),
                    escape_unprintable(path)
                )?,
                // A zone may pin a program's digest only once, so duplicates are not printed.
                None if pinned.insert(&it.sha256) => writeln!(out, "{}", it.element)?,
                None => {}
            }
        }
        Ok(())
    }
}

/// Runs a verb of `dsictl program`.
pub fn run(command: ProgramCommand, output: &Output) -> Result<(), Failure> {
    let measure_all = |files: &[PathBuf]| -> Result<Vec<_>, _> {
        files.iter().map(|file| measure(file, output)).collect()
    };
    let programs = match command {
        ProgramCommand::Pin { files } => measure_all(&files)?,
        ProgramCommand::Sign(arguments) => sign(measure_all(&arguments.files)?, &arguments)?,
    };
    output.report(&Programs { programs })
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileError {
    let path = path.to_owned();
    move |source| FileError::Io {
        action,
        path,
        source,
    }
}

fn measure(path: &Path, output: &Output) -> Result<Program, FileError> {
    let read = || {
        // Opening a FIFO would block, and a device may have no end.
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        let mut file = BufReader::new(File::open(path)?);
        let is_script = file.fill_buf()?.starts_with(b"#!");
        Ok((ProgramDigest::of(file)?, is_script))
    };
    let (digest, is_script) = read().map_err(failed("reading", path))?;
    let file = path.display().to_string();
    if is_script {
        output.note(&format!(
            "{} is a script: nodes check only its interpreter, so pin or sign that",
            escape_unprintable(&file)
        ));
    }
    Ok(Program {
        sha256: digest.to_string(),
        element: digest.xml(&file),
        file,
        signature: None,
    })
}

/// Signs the programs, and writes the signature files only once all signatures are made.
fn sign(mut programs: Vec<Program>, arguments: &ProgramSign) -> Result<Vec<Program>, Failure> {
    let signatures = programs.iter().map(|it| signature(&it.sha256, arguments));
    let signatures = signatures.collect::<Result<Vec<_>, _>>()?;
    fs::create_dir_all(&arguments.out).map_err(failed("creating", &arguments.out))?;
    for (program, signature) in programs.iter_mut().zip(signatures) {
        let path = arguments.out.join(format!("{}.p7s", program.sha256));
        files::write_public(&path, &signature)?;
        program.signature = Some(path.display().to_string());
    }
    Ok(programs)
}

/// The detached CMS signature that the module expects for a program's digest.
fn signature(sha256: &str, arguments: &ProgramSign) -> Result<Vec<u8>, Failure> {
    // openssl's messages for a missing file are long and do not say that it is missing.
    for path in [&arguments.key, &arguments.certificate] {
        fs::metadata(path).map_err(failed("reading", path))?;
    }
    let openssl = || {
        // The statement to sign is far smaller than a pipe's buffer, so writing it cannot block.
        let (statement, mut writer) = io::pipe()?;
        write!(writer, "dsi-program:sha256:{sha256}")?;
        drop(writer);
        Command::new("openssl")
            .args("cms -sign -binary -noattr -nocerts -md sha256 -outform DER".split(' '))
            .arg("-inkey")
            .arg(&arguments.key)
            .arg("-signer")
            .arg(&arguments.certificate)
            .stdin(Stdio::from(statement))
            .output()
    };
    let done = openssl().map_err(|source| Failure::System {
        action: "running openssl, which must be installed to sign programs",
        source,
    })?;
    if done.status.success() {
        return Ok(done.stdout);
    }
    let said = String::from_utf8_lossy(&done.stderr);
    let error = io::Error::other(format!(
        "the key must be RSA or P-256 and belong to the certificate {}; openssl: {}",
        arguments.certificate.display(),
        said.lines().next().unwrap_or("no message")
    ));
    Err(failed("signing with", &arguments.key)(error).into())
}
