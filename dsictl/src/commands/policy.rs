// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy`: from the administrator's XML to what every kernel of the cluster enforces.

mod addresses;
mod apply;
mod confirm;
mod delivery;
mod diff;
mod foresight;
mod housekeeping;
mod infer;
mod learn;
mod lifeline;
mod logins;
mod rollback;
mod sign;
mod traffic;

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use dsi_proto::{
    files,
    policy::{self, PolicyFault, VerifiedPolicy},
    profile::Profile,
    signature,
    signers::Signers,
    v1,
};
use dsp_schema::{CompileInput, Dsp, Faults, MAX_SOURCE_LEN, files::File};
use serde::Serialize;
use uuid::Uuid;

pub use self::{
    apply::apply,
    confirm::confirm,
    delivery::Client,
    diff::diff,
    foresight::{Asked, RuleReport, can, test},
    infer::infer,
    learn::learn,
    rollback::{abandon, rollback},
    sign::sign,
};
use crate::{
    cli::{PolicyCompile, PolicyShow, PolicyValidate},
    event::printable,
    failure::Failure,
    input,
    output::{self, Output, Report, moment_ms},
    session::{self, Session},
};

/// What the file of a policy is called that had only one: the server keeps its bytes, not its name.
const ALONE: &str = "policy.xml";

/// Reads and checks a policy.
pub fn parse_file(file: &Path) -> Result<Dsp, Failure> {
    parse(file, &read(file)?)
}

/// A policy with the files that it includes, as one. A file that is not there is left out: the parser says where it is
/// included. `-` is standard input, and its includes are relative to the current directory.
fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    // One byte more than is ever parsed, so that the parser is the one to say that it is too large.
    let mut left = MAX_SOURCE_LEN as u64 + 1;
    let main = input::read(file, left)?;
    let includes = dsp_schema::files::includes(&main);
    if includes.is_empty() {
        return Ok(main);
    }
    left -= main.len() as u64;
    let name = file.file_name().map(|name| name.to_string_lossy());
    let mut parts = vec![File {
        name: name
            .filter(|name| !name.contains('\n') && !input::is_stdin(file))
            .map_or_else(|| ALONE.to_owned(), |name| name.into_owned()),
        bytes: main,
    }];
    for href in includes {
        let path = file.with_file_name(&href);
        let bytes = match files::read(&path, left) {
            Err(error) if error.is_not_found() => continue,
            read => read?,
        };
        within(file, &path)?;
        left -= bytes.len() as u64;
        parts.push(File { name: href, bytes });
    }
    Ok(dsp_schema::files::pack(&parts))
}

/// Refuses a file that a symbolic link puts elsewhere than below the directory of the document that includes it.
fn within(main: &Path, path: &Path) -> Result<(), Failure> {
    let real = |path: &Path| {
        path.canonicalize().map_err(|source| Failure::System {
            action: "finding an included file",
            source,
        })
    };
    let directory = match main.parent() {
        Some(directory) if directory != Path::new("") => real(directory)?,
        _ => real(Path::new("."))?,
    };
    if real(path)?.starts_with(directory) {
        Ok(())
    } else {
        Err(Failure::IncludeOutside {
            path: path.to_owned(),
        })
    }
}

fn parse(file: &Path, source: &[u8]) -> Result<Dsp, Failure> {
    dsp_schema::parse(&input::name(file), source)
        .map_err(|faults| Failure::Faults(Box::new(faults)))
}

/// Tells people what a policy is to be warned of, and returns it for machines.
fn warn(file: &Path, source: &[u8], document: &Dsp, output: &Output) -> Option<Box<Faults>> {
    let name = input::name(file);
    let found = dsp_schema::warnings(&name, source, document, output::now())?;
    output.warnings(&found);
    Some(Box::new(found))
}

fn image(file: &Path, document: &Dsp, version: u64, cluster: Uuid) -> Result<Vec<u8>, Failure> {
    let input = CompileInput {
        cluster_uuid: cluster.into_bytes(),
        version,
    };
    dsp_schema::compile(document, &input).map_err(|source| Failure::Compile {
        file: file.to_owned(),
        source,
    })
}

fn mode_name(document: &Dsp) -> String {
    document.mode.name().to_owned()
}

#[derive(Serialize)]
struct Valid {
    file: String,
    valid: bool,
    mode: String,
    default: &'static str,
    version_label: Option<String>,
    contexts: usize,
    nodes: usize,
    rules: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    warnings: Option<Box<Faults>>,
}

impl Report for Valid {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "{}: valid, {}, {} rules, what no rule names is {}",
            printable(&self.file),
            self.mode,
            self.rules,
            if self.default == "allow" {
                "allowed"
            } else {
                "denied"
            }
        )
    }
}

/// `dsictl policy validate`
pub fn validate(arguments: &PolicyValidate, output: &Output) -> Result<(), Failure> {
    let source = read(&arguments.file)?;
    let document = parse(&arguments.file, &source)?;
    // A document can be valid and still give no image; better said here than at apply.
    image(&arguments.file, &document, 1, Uuid::nil())?;
    let warnings = warn(&arguments.file, &source, &document, output);
    output.report(&Valid {
        file: input::name(&arguments.file),
        valid: true,
        mode: mode_name(&document),
        default: if document.default_allow {
            "allow"
        } else {
            "deny"
        },
        version_label: document.version_label.clone(),
        contexts: document.contexts.len(),
        nodes: document.nodes.len(),
        rules: document.rules.len(),
        warnings,
    })
}

#[derive(Serialize)]
struct Compiled {
    image: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    signature: Option<String>,
    version: u64,
    cluster: String,
    bytes: usize,
    rules: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    warnings: Option<Box<Faults>>,
}

impl Report for Compiled {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "{}: {} bytes, {} rules, version {}",
            self.image, self.bytes, self.rules, self.version
        )?;
        match &self.signature {
            Some(signature) => writeln!(out, "{signature}: detached CMS signature"),
            None => Ok(()),
        }
    }
}

/// `dsictl policy compile`
pub fn compile(arguments: &PolicyCompile, profile: &Path, output: &Output) -> Result<(), Failure> {
    let source = read(&arguments.file)?;
    let document = parse(&arguments.file, &source)?;
    let cluster = match arguments.cluster {
        Some(uuid) => uuid,
        None => {
            let load = |source| Failure::Profile {
                directory: profile.to_owned(),
                source,
            };
            Profile::load(profile).map_err(load)?.cluster.uuid
        }
    };
    let image = image(
        &arguments.file,
        &document,
        arguments.policy_version,
        cluster,
    )?;
    let signature = match arguments.unsigned {
        true => None,
        false => Some(
            signature::sign_detached(&session::signer(profile)?, &image)
                .map_err(Failure::Signing)?,
        ),
    };
    files::write_public(&arguments.out, &image)?;
    let signature_file = signature.as_deref().map(|signature| {
        let mut path = arguments.out.clone().into_os_string();
        path.push(".sig");
        let path = PathBuf::from(path);
        files::write_public(&path, signature).map(|()| path.display().to_string())
    });
    output.report(&Compiled {
        image: arguments.out.display().to_string(),
        signature: signature_file.transpose()?,
        version: arguments.policy_version,
        cluster: cluster.to_string(),
        bytes: image.len(),
        rules: document.rules.len(),
        warnings: warn(&arguments.file, &source, &document, output),
    })
}

/// A policy in the server's store.
#[derive(Serialize)]
struct Stored {
    version: u64,
    mode: String,
    version_label: String,
    comment: String,
    applied_by: String,
    /// RFC 3339.
    applied: String,
    rules: u32,
    image_bytes: u64,
    source_sha256: String,
    /// What it is beside being a policy, and what became of it.
    #[serde(skip_serializing_if = "String::is_empty")]
    state: String,
    /// So many seconds it waits for its confirmation yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    confirm_within_seconds: Option<u64>,
}

/// What a policy is beside being one, and what became of it; nothing of most.
fn state_of(info: &v1::PolicyInfo) -> String {
    match info {
        v1::PolicyInfo {
            unconfirmed_ms: left @ 1..,
            ..
        } => format!("unconfirmed, {} left", left_in_words(*left)),
        v1::PolicyInfo {
            taken_back_by: by @ 1..,
            ..
        } => format!("taken back by {by}"),
        v1::PolicyInfo {
            confirmed_by: by @ 1..,
            ..
        } => format!("confirmed by {by}"),
        v1::PolicyInfo {
            confirms: of @ 1.., ..
        } => format!("confirms {of}"),
        v1::PolicyInfo {
            way_back_of: of @ 1..,
            unused: true,
            ..
        } => format!("way back from {of}, not used"),
        v1::PolicyInfo {
            way_back_of: of @ 1..,
            ..
        } => format!("way back from {of}"),
        _ => String::new(),
    }
}

/// Seconds that are left, the last one whole.
pub fn seconds(left_ms: u64) -> u64 {
    left_ms.div_ceil(1000)
}

/// A time that is left.
pub fn left_in_words(left_ms: u64) -> String {
    let left = std::time::Duration::from_secs(seconds(left_ms));
    humantime::format_duration(left).to_string()
}

impl From<v1::PolicyInfo> for Stored {
    fn from(info: v1::PolicyInfo) -> Self {
        Self {
            state: state_of(&info),
            confirm_within_seconds: Some(seconds(info.unconfirmed_ms)).filter(|left| *left > 0),
            version: info.version,
            mode: info.mode,
            version_label: info.label,
            comment: info.comment,
            applied_by: info.applied_by,
            applied: moment_ms(info.applied_unix_ms),
            rules: info.rules,
            image_bytes: info.image_bytes,
            source_sha256: info
                .source_sha256
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect(),
        }
    }
}

#[derive(Serialize)]
struct History {
    policies: Vec<Stored>,
}

impl Report for History {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let rows: Vec<_> = self
            .policies
            .iter()
            .map(|policy| {
                vec![
                    policy.version.to_string(),
                    policy.mode.clone(),
                    policy.rules.to_string(),
                    policy.applied.clone(),
                    policy.applied_by.clone(),
                    policy.state.clone(),
                    policy.version_label.clone(),
                    policy.comment.clone(),
                ]
            })
            .collect();
        output::table(
            out,
            &[
                "VERSION", "MODE", "RULES", "APPLIED", "BY", "STATE", "LABEL", "COMMENT",
            ],
            &rows,
        )
    }
}

/// `dsictl policy history`
pub fn history(profile: &Path, output: &Output) -> Result<(), Failure> {
    let policies = Session::open(profile)?.talk(async |mut client| {
        let answer = client.list_policies(v1::ListPoliciesRequest {}).await;
        Ok(answer
            .map_err(Failure::server("listing the policies"))?
            .into_inner()
            .policies)
    })?;
    output.report(&History {
        policies: policies.into_iter().map(Stored::from).collect(),
    })
}

#[derive(Serialize)]
struct Shown {
    #[serde(flatten)]
    policy: Stored,
    signed_by: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<String>,
    /// Of a policy of several files all of them, the main document first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    files: Vec<SourceFile>,
}

#[derive(Serialize)]
struct SourceFile {
    name: String,
    text: String,
}

impl Report for Shown {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let policy = &self.policy;
        writeln!(out, "version    {}", policy.version)?;
        writeln!(out, "label      {}", printable(&policy.version_label))?;
        writeln!(out, "mode       {}", policy.mode)?;
        writeln!(out, "rules      {}", policy.rules)?;
        writeln!(out, "image      {} bytes", policy.image_bytes)?;
        writeln!(out, "source     SHA-256 {}", policy.source_sha256)?;
        writeln!(out, "signed by  {} (verified)", printable(&self.signed_by))?;
        writeln!(
            out,
            "applied    {} by {}",
            policy.applied, policy.applied_by
        )?;
        writeln!(out, "comment    {}", printable(&policy.comment))?;
        match policy.state.as_str() {
            "" => Ok(()),
            state => writeln!(out, "state      {state}"),
        }
    }
}

/// A policy from the server, the newest if no version is given, and what the server says of it.
fn fetch(
    profile: &Path,
    version: Option<u64>,
) -> Result<(v1::PolicyInfo, VerifiedPolicy), Failure> {
    let session = Session::open(profile)?;
    session.talk(async |mut client| match version {
        Some(_) => fetch_former(&session, &mut client, version).await,
        None => fetch_from(&session, &mut client, None).await,
    })
}

/// When a policy is believed.
type Check = fn(v1::PolicyBundle, &Signers, Uuid) -> Result<VerifiedPolicy, PolicyFault>;

/// The same in a conversation that goes on, for what is in force or is to be signed again: only the signers of today are
/// believed, and what their set has kept.
async fn fetch_from(
    session: &Session,
    client: &mut delivery::Client,
    version: Option<u64>,
) -> Result<(v1::PolicyInfo, VerifiedPolicy), Failure> {
    fetch_as(session, client, version, policy::verify).await
}

/// The same for what is shown before anything comes of it: it may be by somebody who is no signer any more.
async fn fetch_former(
    session: &Session,
    client: &mut delivery::Client,
    version: Option<u64>,
) -> Result<(v1::PolicyInfo, VerifiedPolicy), Failure> {
    fetch_as(session, client, version, policy::verify_former).await
}

async fn fetch_as(
    session: &Session,
    client: &mut delivery::Client,
    version: Option<u64>,
    check: Check,
) -> Result<(v1::PolicyInfo, VerifiedPolicy), Failure> {
    let request = v1::GetPolicyRequest {
        version: version.unwrap_or_default(),
    };
    let answer = client
        .get_policy(request)
        .await
        .map_err(Failure::server("fetching the policy"))?
        .into_inner();
    let (Some(info), Some(bundle)) = (answer.info, answer.policy) else {
        return Err(Failure::Protocol {
            detail: "it holds no policy".to_owned(),
        });
    };
    let given = bundle.version;
    // The server is trusted to keep policies, not to make them, nor to give another one for the one that was asked for.
    let signers = session.signers(client).await?;
    let policy = check(bundle, signers, session.profile.cluster.uuid).map_err(|source| {
        Failure::Untrusted {
            version: given,
            source,
        }
    })?;
    let claimed = version.unwrap_or(info.version);
    if policy.version() != claimed || info.version != claimed {
        return Err(Failure::Protocol {
            detail: format!("policy {claimed} was asked for, it gives policy {given}"),
        });
    }
    Ok((info, policy))
}

/// The policy in force, if there is one.
pub async fn in_force(
    session: &Session,
    client: &mut Client,
) -> Result<Option<VerifiedPolicy>, Failure> {
    match delivery::status(client).await?.policy_version {
        0 => Ok(None),
        version => Ok(Some(fetch_from(session, client, Some(version)).await?.1)),
    }
}

/// `dsictl policy show`
pub fn show(arguments: &PolicyShow, profile: &Path, output: &Output) -> Result<(), Failure> {
    let (info, policy) = fetch(profile, arguments.version)?;
    let signed_by: Vec<_> = policy
        .signed_by()
        .iter()
        .map(|by| by.subject.as_str())
        .collect();
    let signed_by = signed_by.join(" and ");
    if let Some(path) = &arguments.image {
        return write_image(policy.bundle(), path, output);
    }
    let source = policy.into_bundle().source;
    let parts = dsp_schema::files::unpack(ALONE, &source).map_err(|error| Failure::Protocol {
        detail: error.to_string(),
    })?;
    if let Some(directory) = &arguments.out {
        return write_files(&parts, directory, output);
    }
    let text = |part: &File| {
        let decoded = dsp_schema::encoding::decode(&part.name, &part.bytes);
        decoded
            .unwrap_or_else(|_| String::from_utf8_lossy(&part.bytes))
            .into_owned()
    };
    if arguments.xml && !output.is_json() {
        if let [_, others @ ..] = parts.as_slice()
            && !others.is_empty()
        {
            let names: Vec<&str> = others.iter().map(|part| part.name.as_str()).collect();
            output.note(&format!(
                "this is {}, which includes {}; --out DIR writes all of them",
                parts[0].name,
                names.join(", ")
            ));
        }
        return output.raw(&parts[0].bytes);
    }
    output.report(&Shown {
        policy: info.into(),
        signed_by,
        source: arguments.xml.then(|| text(&parts[0])),
        files: if arguments.xml && parts.len() > 1 {
            parts
                .iter()
                .map(|part| SourceFile {
                    name: part.name.clone(),
                    text: text(part),
                })
                .collect()
        } else {
            Vec::new()
        },
    })
}

#[derive(Serialize)]
struct Written {
    files: Vec<String>,
}

impl Report for Written {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.files
            .iter()
            .try_for_each(|file| writeln!(out, "{file}"))
    }
}

/// Writes what is signed and each signature, as openssl takes them.
fn write_image(bundle: &v1::PolicyBundle, path: &Path, output: &Output) -> Result<(), Failure> {
    let signatures = dsi_engine::signers::signatures(&bundle.signature);
    let mut files = vec![(path.to_owned(), bundle.image.as_slice())];
    files.extend((1..).zip(signatures).map(|(number, signature)| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".{number}.sig"));
        (PathBuf::from(name), signature)
    }));
    for (path, bytes) in &files {
        files::write_public(path, bytes)?;
    }
    output.report(&Written {
        files: files
            .iter()
            .map(|(path, _)| path.display().to_string())
            .collect(),
    })
}

/// Writes the files of a policy below a directory, byte for byte. What is there is not overwritten.
fn write_files(parts: &[File], directory: &Path, output: &Output) -> Result<(), Failure> {
    let failed = |action| move |source| Failure::System { action, source };
    let paths: Vec<PathBuf> = parts
        .iter()
        .map(|part| directory.join(&part.name))
        .collect();
    if let Some(path) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        return Err(Failure::InTheWay { path: path.clone() });
    }
    for (part, path) in parts.iter().zip(&paths) {
        std::fs::create_dir_all(path.parent().unwrap_or(directory))
            .map_err(failed("making a directory for the policy"))?;
        files::write_public(path, &part.bytes)?;
    }
    output.report(&Written {
        files: paths
            .iter()
            .map(|path| path.display().to_string())
            .collect(),
    })
}
