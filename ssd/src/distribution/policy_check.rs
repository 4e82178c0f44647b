//! Verifies a policy before the server accepts it: it is signed, it is for this cluster, and its image matches its
//! source.
//!
//! The source is compiled again and must give the same bytes, so that nobody, not even the signer, can show one text
//! and enforce another. The same holds for a policy that arrives as a delta. A stored image has passed this check, so a
//! rollback to it is accepted even if today's compiler gives other bytes.

use std::sync::Arc;

use dsi_api::v1::{PolicyBundle, PolicyDelta};
use dsi_bundle::delta;
use dsi_bundle::policy::{self, VerifiedPolicy};
use dsi_bundle::signers::Signers;
use dsi_engine::image::{Image, header};
use dsp_schema::analysis::{AnalysisError, Compiled, CutOff, cut_off};
use dsp_schema::compile::with_version;
use dsp_schema::{CompileError, CompileInput, Defaults, Diagnostics, IncrementalPolicy, Policy};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::state::{PolicyRecord, Standing};
use crate::store::{PolicyFiles, Store};

/// The name of the policy's source in messages. The server has no file name for it.
const SOURCE_NAME: &str = "policy.xml";

/// The maximum length of the XML error report that is sent to the client.
const MAX_REPORT: usize = 4096;

/// How far a policy's version may be above the newest one. `dsictl` uses the next version; the margin is for policies
/// that were signed at the same time and never applied.
const MAX_AHEAD: u64 = 16;

fn listed(found: &[CutOff]) -> String {
    let found: Vec<String> = found.iter().map(ToString::to_string).collect();
    found.join("; ")
}

/// Why the server rejects a policy.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// The policy bundle fails verification.
    #[error(transparent)]
    Fault(#[from] policy::PolicyError),
    /// The delta does not yield a policy that passes verification. The whole policy may still be valid.
    #[error("cannot use the policy delta: {0}; send the full policy")]
    Delta(String),
    /// The source is not a valid policy document.
    #[error("invalid policy source:\n{0}")]
    Source(String),
    /// The source cannot be compiled to an image.
    #[error("cannot compile the policy source: {0}")]
    Compile(#[from] CompileError),
    /// The policy would block a fail-safe port.
    #[error(
        "the policy would block a fail-safe port of the cluster: {}; allow the port, or use `dsictl policy apply \
         --force`",
        listed(.0)
    )]
    CutsOff(Vec<CutOff>),
    /// The policy's version skips too many numbers. No policy could follow one with the highest possible version.
    #[error(
        "policy version {offered} is more than {MAX_AHEAD} above the cluster's newest version ({newest}); sign it as \
         version {}",
        .newest.saturating_add(1)
    )]
    LeavesOut {
        /// The version of the submitted policy.
        offered: u64,
        /// The cluster's newest policy version.
        newest: u64,
    },
    /// Nodes have newer policies than the server, and would reject this one.
    #[error(
        "nodes already have policy {nodes} and would reject policy {offered}: this server's data is out of date; \
         restore a newer backup, or sign the policy as version {} with `dsictl policy apply --force`",
        .nodes.saturating_add(1)
    )]
    Passed {
        /// The version of the submitted policy.
        offered: u64,
        /// The newest policy version that a node has.
        nodes: u64,
    },
    /// The policy's image differs from the result of compiling the source.
    #[error(
        "the policy image does not match its compiled source (first difference at byte {at}); sign an image compiled \
         by the `dsictl` of this server's release"
    )]
    OtherImage {
        /// The offset of the first byte at which the submitted image differs from the compiled one.
        at: usize,
    },
}

/// A verified policy. The server stores it if its version is higher than all earlier ones.
#[derive(Debug)]
pub struct AcceptedPolicy {
    verified: VerifiedPolicy,
    label: String,
    quarantine: bool,
    read_in_part: bool,
}

impl AcceptedPolicy {
    /// Whether only the changed parts of the policy's source had to be parsed.
    pub fn was_read_in_part(&self) -> bool {
        self.read_in_part
    }

    /// The record that the store keeps of the policy once it is applied.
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
            quarantine: self.quarantine,
        }
    }

    /// The policy with its signed image.
    pub fn verified(&self) -> &VerifiedPolicy {
        &self.verified
    }

    /// The defaults with which the policy was compiled.
    pub fn defaults(&self) -> Defaults {
        Defaults::of_image(&self.verified.bundle().image)
    }

    /// Whether the policy may be applied only to a cluster that knows its pod networks.
    pub fn needs_pod_networks(&self) -> bool {
        Image::from_validated(&self.verified.bundle().image, *self.verified.meta())
            .needs_pod_networks()
    }

    /// The format version of the policy's image.
    pub fn image_format(&self) -> u32 {
        self.verified.meta().format()
    }

    /// Whether the policy requires encryption of any traffic.
    pub fn encrypts(&self) -> bool {
        self.verified.meta().encrypts()
    }

    /// Whether a stored policy's image has the same format as this policy's image.
    pub fn has_format_of(&self, other: &PolicyFiles) -> bool {
        let magic = ..header::TOTAL_LEN;
        self.verified.bundle().image.get(magic) == other.image.get(magic)
    }

    /// The cluster UUID in the image's header.
    pub fn cluster(&self) -> Uuid {
        Uuid::from_bytes(*self.verified.meta().cluster())
    }

    /// Converts the policy into the files that are stored.
    pub fn into_files(self) -> PolicyFiles {
        self.verified.into_bundle().into()
    }
}

/// Whether a stored policy requires encryption of any traffic.
pub fn encrypts(files: &PolicyFiles) -> bool {
    has_flag(
        files,
        header::flags::ENCRYPT_ALL | header::flags::ENCRYPT_ZONES,
    )
}

/// Whether a stored policy requires encryption of all traffic between nodes.
pub fn encrypts_all(files: &PolicyFiles) -> bool {
    has_flag(files, header::flags::ENCRYPT_ALL)
}

fn has_flag(files: &PolicyFiles, mask: u32) -> bool {
    let flags = files
        .image
        .get(header::FLAGS..)
        .and_then(<[u8]>::first_chunk);
    flags.is_some_and(|flags| u32::from_le_bytes(*flags) & mask != 0)
}

/// Whether a policy's image is that of a stored policy, under another version.
pub async fn is_stored(store: &dyn Store, policy: &VerifiedPolicy) -> bool {
    let image = &policy.bundle().image;
    let versions: Vec<u64> = {
        let state = store.state();
        let alike = state.policies().values().rev().filter(|record| {
            record.source_sha256 == *policy.meta().source_sha256()
                && record.image_bytes == image.len() as u64
        });
        alike.map(|record| record.version).collect()
    };
    for version in versions {
        if let Ok(Some(stored)) = store.policy_files(version).await
            && with_version(&stored.image, policy.version()) == *image
        {
            return true;
        }
    }
    false
}

/// Refuses a policy version that skips too many numbers, or that nodes with newer policies than the server (`lost`)
/// have passed. Call it before proposing to the store: a committed command must stay valid, whatever a later release
/// checks.
///
/// # Errors
/// [`PolicyError::LeavesOut`], [`PolicyError::Passed`].
pub fn follows(offered: u64, newest: u64, lost: Option<u64>) -> Result<(), PolicyError> {
    if let Some(nodes) = lost
        && offered > newest
        && offered <= nodes
    {
        return Err(PolicyError::Passed { offered, nodes });
    }
    let newest = lost.unwrap_or(newest);
    if offered.saturating_sub(newest) > MAX_AHEAD {
        return Err(PolicyError::LeavesOut { offered, newest });
    }
    Ok(())
}

/// A policy as an administrator submitted it.
#[derive(Debug)]
pub enum SubmittedPolicy {
    /// The whole policy.
    Whole(PolicyBundle),
    /// A delta from a stored policy, and the files of that base policy.
    Delta(PolicyDelta, Arc<PolicyFiles>),
}

/// Verifies policies. It caches the last parsed document, so that only the changed parts of the next one are parsed.
#[derive(Debug, Default)]
pub struct PolicyChecker(Mutex<Option<IncrementalPolicy>>);

impl PolicyChecker {
    /// Checks everything about a policy that one server can check alone. Takes a while for a large one. `is_stored` is
    /// called only for an image that differs from its compiled source.
    ///
    /// # Errors
    /// See [`PolicyError`].
    pub fn check(
        &self,
        offer: SubmittedPolicy,
        signers: &Signers,
        cluster: Uuid,
        is_stored: impl FnOnce(&VerifiedPolicy) -> bool,
    ) -> Result<AcceptedPolicy, PolicyError> {
        // Verify the signature before parsing any XML: a few lines of XML can cost seconds, and hundreds of megabytes.
        let (verified, reading) = match offer {
            SubmittedPolicy::Whole(bundle) => {
                let verified = policy::verify(bundle, signers, cluster)?;
                // Drop the cached document first, so that only one is in memory.
                drop(self.0.lock().take());
                let bundle = verified.bundle();
                let reading = IncrementalPolicy::parse(
                    SOURCE_NAME,
                    &bundle.source,
                    Defaults::of_image(&bundle.image),
                );
                (verified, reading)
            }
            SubmittedPolicy::Delta(delta, base) => {
                let unusable = |fault: &dyn ToString| PolicyError::Delta(fault.to_string());
                let bundle = delta::apply(base.parts(delta.base_version), &delta);
                let verified =
                    policy::verify(bundle.map_err(|it| unusable(&it))?, signers, cluster);
                let verified = verified.map_err(|it| unusable(&it))?;
                let edits = delta::edits(&delta.source).map_err(|it| unusable(&it))?;
                let reading = self.read(&base, edits, &verified);
                (verified, reading)
            }
        };
        let reading = reading.map_err(|faults| invalid(&faults))?;
        let input = CompileInput {
            cluster_uuid: *cluster.as_bytes(),
            version: verified.version(),
        };
        let compiled = reading.policy().compile(&input)?;
        let image = &verified.bundle().image;
        if compiled != *image && !is_stored(&verified) {
            let same = compiled
                .iter()
                .zip(image)
                .take_while(|(ours, theirs)| ours == theirs)
                .count();
            return Err(PolicyError::OtherImage { at: same });
        }
        let accepted = AcceptedPolicy {
            verified,
            label: reading
                .policy()
                .version_label
                .as_deref()
                .unwrap_or_default()
                .to_owned(),
            quarantine: reading.policy().quarantine,
            read_in_part: reading.was_partial(),
        };
        *self.0.lock() = Some(reading);
        Ok(accepted)
    }

    /// Calls `look` on a stored policy's document, which is parsed unless it is cached. `None` if parsing fails.
    pub(crate) fn inspect<T>(&self, files: &PolicyFiles, look: impl Fn(&Policy) -> T) -> Option<T> {
        let source = files.image.get(header::SOURCE..)?.first_chunk()?;
        let defaults = Defaults::of_image(&files.image);
        if let Some(last) = &*self.0.lock()
            && &last.policy().source_sha256 == source
            && last.policy().defaults == defaults
        {
            return Some(look(last.policy()));
        }
        let parsed = IncrementalPolicy::parse(SOURCE_NAME, &files.source, defaults).ok()?;
        let found = look(parsed.policy());
        // A new leader has checked no policy yet. Keep this one, so that the next quarantine does not parse it again.
        self.0.lock().get_or_insert(parsed);
        Some(found)
    }

    /// Parses a source that results from applying `edits` to a stored policy's source, incrementally if that is cached.
    fn read(
        &self,
        base: &PolicyFiles,
        edits: &[[u32; 3]],
        new: &VerifiedPolicy,
    ) -> Result<IncrementalPolicy, Diagnostics> {
        let (source, sha256) = (&new.bundle().source, *new.meta().source_sha256());
        // A stored image's header has the hash of its source.
        let of_base = base
            .image
            .get(header::SOURCE..)
            .and_then(<[u8]>::first_chunk);
        let last = self.0.lock().take();
        let defaults = Defaults::of_image(&new.bundle().image);
        let is_base =
            |last: &Policy| Some(&last.source_sha256) == of_base && last.defaults == defaults;
        match last.filter(|last| is_base(last.policy())) {
            Some(last) => last.change(SOURCE_NAME, &base.source, source, edits, sha256),
            None => IncrementalPolicy::parse(SOURCE_NAME, source, defaults),
        }
    }
}

fn invalid(faults: &Diagnostics) -> PolicyError {
    let mut report = dsp_schema::diagnostics::render(faults, false);
    if report.len() > MAX_REPORT {
        report.truncate(
            (0..=MAX_REPORT)
                .rev()
                .find(|&end| report.is_char_boundary(end))
                .unwrap_or(0),
        );
        report.push_str("\n…");
    }
    PolicyError::Source(report)
}

/// The lockout check: fails if a policy would block fail-safe `ports`, compared with the active policy `in_force`,
/// which is given with its version. `now` is in seconds since 1970. Slow for large policies.
///
/// # Errors
/// [`PolicyError::CutsOff`] with the responsible rules.
pub fn hold_open(
    accepted: &AcceptedPolicy,
    in_force: Option<(u64, Arc<PolicyFiles>)>,
    ports: &[u16],
    now: u64,
) -> Result<(), PolicyError> {
    let unreadable = |error: AnalysisError| PolicyError::Source(error.to_string());
    let image = &accepted.verified.bundle().image;
    // The compiled images suffice for the lockout check. The XML documents take far longer to parse, and are needed
    // only for the error message.
    let decides = Compiled::of_image(image.clone(), ports).map_err(unreadable)?;
    let before = in_force
        .as_ref()
        .and_then(|(_, files)| Compiled::of_image(files.image.clone(), ports).ok());
    let before = before.as_ref().map(|policy| (policy, SOURCE_NAME));
    if cut_off((&decides, SOURCE_NAME), before, ports, now).is_empty() {
        return Ok(());
    }
    let document = Policy::parse_stored(SOURCE_NAME, &accepted.verified.bundle().source, image);
    let document = document.map_err(|faults| invalid(&faults))?;
    let policy = Compiled::of_signed(document, image.clone());
    let policy = policy.map_err(unreadable)?;
    // Without an active policy, or with one that no longer parses, all fail-safe ports must stay open.
    let before = in_force.and_then(|(version, files)| {
        let name = format!("policy {version}");
        let document = Policy::parse_stored(&name, &files.source, &files.image).ok()?;
        Some((
            Compiled::of_signed(document, files.image.clone()).ok()?,
            name,
        ))
    });
    let before = before
        .as_ref()
        .map(|(policy, name)| (policy, name.as_str()));
    match cut_off((&policy, SOURCE_NAME), before, ports, now) {
        found if found.is_empty() => Ok(()),
        found => Err(PolicyError::CutsOff(found)),
    }
}

#[cfg(test)]
mod tests {
    use dsi_bundle::policy::MAX_LOST;

    use super::*;

    #[test]
    fn a_version_follows_the_newest_that_the_server_or_a_node_has() {
        let is = |offered, of_nodes: &[u64]| {
            let lost = dsi_bundle::policy::lost(5, of_nodes.iter().copied());
            match follows(offered, 5, lost) {
                Ok(()) => "taken",
                Err(PolicyError::Passed { .. }) => "passed",
                Err(PolicyError::LeavesOut { .. }) => "leaves out",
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
            // The store, not this check, rejects a policy version that does not rise.
            (&[40], 5, "taken"),
            // Policy versions that nodes report this far ahead of the server are implausible, and are ignored.
            (&[u64::MAX, 6 + MAX_LOST], 6, "taken"),
            (&[u64::MAX, 6 + MAX_LOST], 22, "leaves out"),
        ] {
            assert_eq!(is(offered, of_nodes), expected, "{offered} {of_nodes:?}");
        }
    }
}
