// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl ca`: the cluster's root. `create` and `sign`, which have its key, need neither a profile nor a network.

use std::{
    io::{self, Write},
    path::Path,
    time::SystemTime,
};

use dsi_proto::{
    files,
    pki::{self, Authority, PkiError, PrivateKey, RootId},
    v1,
};
use serde::Serialize;
use ssd::config::MAX_FILE;
use zeroize::Zeroizing;

use crate::{
    cli::Ca,
    failure::Failure,
    output::{self, Output, Report, moment_ms},
    session::{self, Session},
};

/// The files of a root's directory.
const KEY: &str = "root.key";
const CERTIFICATE: &str = "root.pem";

/// So many nodes are named in a table; more are counted.
const NAMED: usize = 8;

/// `dsictl ca`
pub fn run(command: Ca, profile: &Path, output: &Output) -> Result<(), Failure> {
    match command {
        Ca::Create { directory } => output.report(&create(&directory)?),
        Ca::Sign { root, request, out } => output.report(&sign(&root, &request, &out)?),
        Ca::Ls => output.report(&list(profile)?),
        Ca::Add { file } => {
            let request = v1::AddRootRequest {
                root_der: session::certificates(&file)?,
            };
            Session::open(profile)?.talk(async |mut client| {
                client
                    .add_root(request)
                    .await
                    .map_err(Failure::server("adding the root"))
            })?;
            output
                .note("next `dsictl server backup`, and then on each server `ssd issuer request`");
            output.report(&list(profile)?)
        }
        Ca::Retire { id, force } => {
            // Renews the administrator's own certificate in passing.
            Session::open(profile)?.talk(async |_| Ok(()))?;
            Session::open(profile)?.talk(async |mut client| {
                let answer = client
                    .retire_root(v1::RetireRootRequest { id, force })
                    .await;
                answer.map_err(Failure::server("retiring the root"))
            })?;
            output.note(
                "`dsictl server backup` now: an earlier backup would bring the retired root back",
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
    files::write_public(file, pki::certificate_pem(der).as_bytes())?;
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
    let pem = Zeroizing::new(files::read_private(&key, MAX_FILE)?);
    let key = PrivateKey::from_pem(&pem).map_err(at(&key))?;
    let root =
        Authority::load(session::certificates(&certificate)?, key).map_err(at(&certificate))?;
    let issued = root.issue_issuer(&files::read(request, MAX_FILE)?, SystemTime::now());
    write(out, &issued.map_err(at(request))?)
}

#[derive(Serialize)]
struct Roots {
    roots: Vec<Root>,
}

#[derive(Serialize)]
struct Root {
    id: String,
    /// `current` or `next`.
    slot: &'static str,
    /// RFC 3339.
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
            &["ROOT", "SLOT", "KEY", "ENDS", "SERVERS", "NODES"],
            &rows,
        )
    }
}

fn list(profile: &Path) -> Result<Roots, Failure> {
    let answer = Session::open(profile)?.talk(async |mut client| {
        client
            .list_roots(v1::ListRootsRequest {})
            .await
            .map_err(Failure::server("listing the roots"))
    })?;
    let roots = answer
        .into_inner()
        .roots
        .into_iter()
        .zip(["current", "next"]);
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
