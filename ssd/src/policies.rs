//! When a server takes a policy: it is signed, it is for this cluster, and its image is what its source says.
//!
//! The source is compiled again here and must give the same bytes: nobody, the signer included, can show one text
//! and enforce another.

use std::sync::Arc;

use dsi_proto::policy::{self, PolicyFault, VerifiedPolicy};
use dsi_proto::signers::Signers;
use dsi_proto::v1::PolicyBundle;
use dsp_schema::foresight::{Compiled, CutOff, ForesightError, cut_off};
use dsp_schema::{CompileError, CompileInput, Dsp};
use uuid::Uuid;

use crate::state::{PolicyRecord, Standing};
use crate::store::PolicyFiles;

/// Name of the source in messages; the server has no file of it.
const SOURCE_NAME: &str = "policy.xml";

/// Longest text of faults in the XML that is sent back.
const MAX_REPORT: usize = 4096;

/// How far the version of a policy may be above the newest. `dsictl` takes the next one; some room is for policies that were
/// signed at the same time and never came.
const MOST_AHEAD: u64 = 16;

/// How many versions nodes can have that the server has lost, as by an old backup. What a node says beyond that counts for
/// nothing: one that lies could have the versions used up.
const MOST_LOST: u64 = 1 << 16;

fn listed(found: &[CutOff]) -> String {
    let found: Vec<String> = found.iter().map(ToString::to_string).collect();
    found.join("; ")
}

/// Why a server does not take a policy.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// It is not believed.
    #[error(transparent)]
    Fault(#[from] PolicyFault),
    /// The source is no policy.
    #[error("the policy's source is not valid:\n{0}")]
    Source(String),
    /// The source gives no image.
    #[error("the policy's source cannot be compiled: {0}")]
    Compile(#[from] CompileError),
    /// It cuts off ports that none may.
    #[error(
        "the policy would cut off a fail-safe port of the cluster: {}; let it through, or force the policy \
         (`dsictl policy apply --force`)",
        listed(.0)
    )]
    CutsOff(Vec<CutOff>),
    /// Its version leaves out many, and no policy could follow the highest one that there is.
    #[error(
        "policy version {offered} is more than {MOST_AHEAD} above {newest}, the newest of this cluster; sign it as version {}",
        .newest.saturating_add(1)
    )]
    LeavesOut {
        /// Its version.
        offered: u64,
        /// Newest version.
        newest: u64,
    },
    /// Nodes have newer ones than the server, and would keep them.
    #[error(
        "nodes have policy {nodes}, and would not take policy {offered}: this server's data are older than theirs. Restore a \
         newer backup, or sign it as version {}, above theirs (`dsictl policy apply --force`)",
        .nodes.saturating_add(1)
    )]
    Passed {
        /// Its version.
        offered: u64,
        /// The newest of the nodes.
        nodes: u64,
    },
    /// The image is another one.
    #[error(
        "the image is not what its source compiles to (first difference at byte {at}); sign the image that the `dsictl` of this release makes"
    )]
    OtherImage {
        /// Offset of the first byte that differs.
        at: usize,
    },
}

/// A policy that the server takes if its version rises.
#[derive(Debug)]
pub struct AcceptedPolicy {
    verified: VerifiedPolicy,
    label: String,
    document: Dsp,
}

impl AcceptedPolicy {
    /// What is known about it, once it is applied.
    pub fn record(&self, comment: &str, applied_by: &str, applied_unix_ms: i64) -> PolicyRecord {
        let meta = self.verified.meta();
        PolicyRecord {
            version: meta.version(),
            enforcing: meta.enforcing(),
            label: self.label.clone(),
            comment: comment.to_owned(),
            applied_by: applied_by.to_owned(),
            applied_unix_ms,
            rules: meta.rules(),
            image_bytes: self.verified.bundle().image.len() as u64,
            source_sha256: *meta.source_sha256(),
            signers_version: self.verified.signers_version(),
            standing: Standing::Plain,
            quarantine: self.document.quarantine,
        }
    }

    /// The cluster in its header.
    pub fn cluster(&self) -> Uuid {
        Uuid::from_bytes(*self.verified.meta().cluster())
    }

    /// Its files.
    pub fn into_files(self) -> PolicyFiles {
        let PolicyBundle {
            image,
            source,
            signature,
            ..
        } = self.verified.into_bundle();
        PolicyFiles {
            image,
            source,
            signature,
        }
    }
}

/// The newest of these policies of nodes that can be one of the cluster's, where that is newer than the server's.
pub fn lost(newest: u64, of_nodes: impl Iterator<Item = u64>) -> Option<u64> {
    of_nodes
        .filter(|its| *its > newest && its - newest <= MOST_LOST)
        .max()
}

/// Refuses a version that leaves out many, or that nodes have passed which have newer policies than the server (`lost`). To be
/// asked before anything is proposed to the store: what it has taken once holds, whatever a later release says.
///
/// # Errors
/// [`Refusal::LeavesOut`], [`Refusal::Passed`].
pub fn follows(offered: u64, newest: u64, lost: Option<u64>) -> Result<(), Refusal> {
    if let Some(nodes) = lost
        && offered > newest
        && offered <= nodes
    {
        return Err(Refusal::Passed { offered, nodes });
    }
    let newest = lost.unwrap_or(newest);
    if offered.saturating_sub(newest) > MOST_AHEAD {
        return Err(Refusal::LeavesOut { offered, newest });
    }
    Ok(())
}

/// Checks everything about a policy that one server can check alone. Takes a while for a large one.
///
/// # Errors
/// See [`Refusal`].
pub fn check(
    bundle: PolicyBundle,
    signers: &Signers,
    cluster: Uuid,
) -> Result<AcceptedPolicy, Refusal> {
    let verified = policy::verify(bundle, signers, cluster)?;
    let document = dsp_schema::parse(SOURCE_NAME, &verified.bundle().source).map_err(|faults| {
        let mut report = dsp_schema::report::render(&faults, false);
        if report.len() > MAX_REPORT {
            report.truncate(
                (0..=MAX_REPORT)
                    .rev()
                    .find(|&end| report.is_char_boundary(end))
                    .unwrap_or(0),
            );
            report.push_str("\n…");
        }
        Refusal::Source(report)
    })?;
    let input = CompileInput {
        cluster_uuid: *cluster.as_bytes(),
        version: verified.version(),
    };
    let compiled = dsp_schema::compile(&document, &input)?;
    let image = &verified.bundle().image;
    if compiled != *image {
        let same = compiled
            .iter()
            .zip(image)
            .take_while(|(ours, theirs)| ours == theirs)
            .count();
        return Err(Refusal::OtherImage { at: same });
    }
    Ok(AcceptedPolicy {
        verified,
        label: document.version_label.clone().unwrap_or_default(),
        document,
    })
}

/// What a policy would cut off of ports that none may, compared with the one in force, which is given with its version. `now`:
/// seconds since 1970. Takes a while for large ones.
///
/// # Errors
/// [`Refusal::CutsOff`] with the rules that are to blame.
pub fn hold_open(
    accepted: &AcceptedPolicy,
    in_force: Option<(u64, Arc<PolicyFiles>)>,
    ports: &[u16],
    now: u64,
) -> Result<(), Refusal> {
    let unreadable = |error: ForesightError| Refusal::Source(error.to_string());
    let image = &accepted.verified.bundle().image;
    // The images say whether there is anything to refuse. The documents, which take far longer to read, say it in words.
    let decides = Compiled::of_image(image.clone(), ports).map_err(unreadable)?;
    let before = in_force
        .as_ref()
        .and_then(|(_, files)| Compiled::of_image(files.image.clone(), ports).ok());
    let before = before.as_ref().map(|policy| (policy, SOURCE_NAME));
    if cut_off((&decides, SOURCE_NAME), before, ports, now).is_empty() {
        return Ok(());
    }
    let policy = Compiled::with_image(accepted.document.clone(), image.clone());
    let policy = policy.map_err(unreadable)?;
    // Without the one in force, or with one that is not read any more, all is held open.
    let before = in_force.and_then(|(version, files)| {
        let name = format!("policy {version}");
        let document = dsp_schema::parse(&name, &files.source).ok()?;
        Some((
            Compiled::with_image(document, files.image.clone()).ok()?,
            name,
        ))
    });
    let before = before
        .as_ref()
        .map(|(policy, name)| (policy, name.as_str()));
    match cut_off((&policy, SOURCE_NAME), before, ports, now) {
        found if found.is_empty() => Ok(()),
        found => Err(Refusal::CutsOff(found)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_follows_the_newest_that_the_server_or_a_node_has() {
        let is = |offered, of_nodes: &[u64]| {
            let lost = lost(5, of_nodes.iter().copied());
            match follows(offered, 5, lost) {
                Ok(()) => "taken",
                Err(Refusal::Passed { .. }) => "passed",
                Err(Refusal::LeavesOut { .. }) => "leaves out",
                Err(other) => panic!("{other}"),
            }
        };
        for (of_nodes, offered, expected) in [
            (&[][..], 6, "taken"),
            (&[0, 5], 21, "taken"),
            (&[0, 5], 22, "leaves out"),
            (&[40, 5, 30], 6, "passed"),
            (&[40, 5, 30], 40, "passed"),
            (&[40, 5, 30], 41, "taken"),
            (&[40, 5, 30], 56, "taken"),
            (&[40, 5, 30], 57, "leaves out"),
            // What does not rise is for the store to say.
            (&[40], 5, "taken"),
            // Nobody believes these.
            (&[u64::MAX, 6 + MOST_LOST], 6, "taken"),
            (&[u64::MAX, 6 + MOST_LOST], 22, "leaves out"),
        ] {
            assert_eq!(is(offered, of_nodes), expected, "{offered} {of_nodes:?}");
        }
    }
}
