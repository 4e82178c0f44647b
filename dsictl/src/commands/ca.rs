// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl ca`: manages the cluster's root CA. `create` and `sign`, which use its key, need neither a profile nor a network.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
    time::SystemTime,
};

use clap::Subcommand;
use dsi_advisor::time::moment_ms;
use dsi_api::v1;
use dsi_pki::{Authority, PkiError, PrivateKey, RootId};
use dsi_storage::files;
use serde::Serialize;
use zeroize::Zeroizing;

use crate::{
    client::session::Session,
    failure::Failure,
    input,
    output::{self, Output, Report},
};

/// `dsictl ca`
#[derive(Debug, Subcommand)]
pub enum CaCommand {
    /// Create a root CA; works offline
    #[command(after_help = "Examples:\n  dsictl ca create /media/safe/root")]
    Create {
        /// Directory for root.key, which stays there, and root.pem
        directory: PathBuf,
    },
    /// Make the cluster trust a second root CA in addition to its current one
    #[command(after_help = "Examples:\n  dsictl ca add root.pem")]
    Add {
        /// The root's certificate
        file: PathBuf,
    },
    /// Sign a server's issuing CA; run this on the machine that has the root key
    #[command(after_help = "Examples:\n  dsictl ca sign a.csr --root /media/safe/root --out a.pem")]
    Sign {
        /// The certificate request printed by `ssd issuer request`
        request: PathBuf,
        /// The directory created by `dsictl ca create`
        #[arg(long, value_name = "DIR")]
        root: PathBuf,
        /// Output file for the certificate, to be installed with `ssd issuer install`
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// List the root CAs, and the servers and nodes certified under each
    #[command(
        after_help = "Examples:\n  dsictl ca ls\n  dsictl --json ca ls | jq '.roots[0].nodes'"
    )]
    #[command(visible_alias = "list")]
    Ls,
    /// Stop trusting one of the two root CAs
    ///
    /// This locks out administrators who have not used dsictl since the servers got their issuing CAs. Remove those
    /// administrators and add them again. People who use `dsictl login` must log in again.
    #[command(after_help = "Examples:\n  dsictl ca retire 5be1c07a9d3f2264")]
    Retire {
        /// ID of the root, as shown by `ca ls`
        id: String,
        /// Retire the root even if nodes or servers still use it, which cuts them off
        #[arg(long)]
        force: bool,
    },
}

/// The names of the files in a root CA's directory.
const KEY: &str = "root.key";
const CERTIFICATE: &str = "root.pem";

/// The most nodes that a table lists by name; further nodes are only counted.
const NAMED: usize = 8;

/// `dsictl ca`
pub fn run(command: CaCommand, profile: &Path, output: &Output) -> Result<(), Failure> {
    match command {
        CaCommand::Create { directory } => output.report(&create(&directory)?),
        CaCommand::Sign { root, request, out } => output.report(&sign(&root, &request, &out)?),
        CaCommand::Ls => output.report(&list(profile)?),
        CaCommand::Add { file } => {
            let request = v1::AddRootRequest {
                root_der: input::certificates(&file)?,
            };
            Session::open(profile)?.call("adding the root", async |mut client| {
                client.add_root(request).await
            })?;
            output.note(
                "earlier pool tokens and files from `dsictl cluster describe` lack this root; replace them before the \
                 servers get their new issuing CAs",
            );
            output
                .note("next, run `dsictl server backup`, then `ssd issuer request` on each server");
            output.report(&list(profile)?)
        }
        CaCommand::Retire { id, force } => {
            // Opening a session renews the administrator's own certificate as a side effect.
            Session::open(profile)?.with_leader(async |_| Ok(()))?;
            Session::open(profile)?.call("retiring the root", async |mut client| {
                client
                    .retire_root(v1::RetireRootRequest { id, force })
                    .await
            })?;
            output.note(
                "run `dsictl server backup` now: restoring an earlier backup would bring back the retired root",
            );
            output.report(&list(profile)?)
        }
    }
}

fn at(path: &Path) -> impl Fn(PkiError) -> Failure {
    |source| Failure::Certificate {
        path: path.to_owned(),
        source,
    }
}

#[derive(Serialize)]
struct Written {
    file: String,
    root: String,
}

impl Report for Written {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}: signed by root {}", self.file, self.root)
    }
}

fn write(file: &Path, der: &[u8]) -> Result<Written, Failure> {
    files::write_public(file, dsi_pki::certificate_pem(der).as_bytes())?;
    Ok(Written {
        file: file.display().to_string(),
        root: RootId::of(der).map_err(at(file))?.to_string(),
    })
}

fn create(directory: &Path) -> Result<Written, Failure> {
    let key = directory.join(KEY);
    if key.exists() {
        return Err(Failure::RootExists { path: key });
    }
    let root = Authority::create_root(SystemTime::now()).map_err(at(directory))?;
    files::create_private_directory(directory)?;
    files::write_private(&key, root.key().to_pem().as_bytes())?;
    write(&directory.join(CERTIFICATE), root.certificate_der())
}

fn sign(directory: &Path, request: &Path, out: &Path) -> Result<Written, Failure> {
    let [key, certificate] = [KEY, CERTIFICATE].map(|name| directory.join(name));
    let pem = Zeroizing::new(files::read_private(&key, files::MAX_FILE)?);
    let key = PrivateKey::from_pem(&pem).map_err(at(&key))?;
    let root =
        Authority::load(input::certificates(&certificate)?, key).map_err(at(&certificate))?;
    let issued = root.issue_issuer(&files::read(request, files::MAX_FILE)?, SystemTime::now());
    write(out, &issued.map_err(at(request))?)
}

#[derive(Serialize)]
struct Roots {
    roots: Vec<Root>,
}

#[derive(Serialize)]
struct Root {
    id: String,
    /// Whether the root certificate is the `current` or the `next` one.
    slot: &'static str,
    /// When the root certificate expires, in RFC 3339.
    ends: String,
    key_on_servers: bool,
    servers: Vec<String>,
    nodes: Vec<String>,
}

impl Report for Roots {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let some = |names: &[String]| match names.len() {
            0 => "-".to_owned(),
            1..=NAMED => names.join(","),
            count => count.to_string(),
        };
        let row = |root: &Root| {
            let key = if root.key_on_servers {
                "servers"
            } else {
                "offline"
            };
            vec![
                root.id.clone(),
                root.slot.to_owned(),
                key.to_owned(),
                root.ends.clone(),
                some(&root.servers),
                some(&root.nodes),
            ]
        };
        let rows: Vec<_> = self.roots.iter().map(row).collect();
        output::table(
            out,
            &["ROOT", "SLOT", "KEY", "EXPIRES", "SERVERS", "NODES"],
            &rows,
        )
    }
}

fn list(profile: &Path) -> Result<Roots, Failure> {
    let answer = Session::open(profile)?.call("listing the roots", async |mut client| {
        client.list_roots(v1::ListRootsRequest {}).await
    })?;
    let roots = answer.roots.into_iter().zip(["current", "next"]);
    let roots = roots.map(|(root, slot)| Root {
        id: root.id,
        slot,
        ends: moment_ms(root.ends_unix_ms),
        key_on_servers: root.on_servers,
        servers: root.servers,
        nodes: root.nodes,
    });
    Ok(Roots {
        roots: roots.collect(),
    })
}
