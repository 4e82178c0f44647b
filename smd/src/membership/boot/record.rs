//! The TPM's record of the newest stored policy: an NV index with the cluster's UUID and the version, big-endian.
//!
//! The index has its own empty password, so only defining it needs the owner hierarchy.

use std::fs;

use uuid::Uuid;

use crate::membership::identity::tpm::{TpmError, run};

/// The NV index, in the range that is reserved for the TPM's owner.
pub const INDEX: &str = "0x01845349";

const LEN: usize = 24;

/// Why the TPM has no version for this cluster.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The index is missing, or the TPM is unavailable.
    #[error(transparent)]
    Tpm(#[from] TpmError),
    /// The node was in another cluster, or another program uses the index.
    #[error("NV index {INDEX} holds no version of cluster {0}")]
    Foreign(Uuid),
}

/// The policy version that the TPM has recorded. Blocks.
///
/// # Errors
/// See [`RecordError`].
pub fn read(device: &str, cluster: Uuid) -> Result<u64, RecordError> {
    let scratch = tempfile::tempdir().map_err(TpmError::Files)?;
    let words = format!("nvread {INDEX} -C {INDEX} -s {LEN} -o record");
    run(device, scratch.path(), &words).map_err(brief)?;
    let record = fs::read(scratch.path().join("record")).map_err(TpmError::Files)?;
    let version = record.strip_prefix(cluster.as_bytes());
    let version = version.and_then(|bytes| bytes.try_into().ok());
    version
        .map(u64::from_be_bytes)
        .ok_or(RecordError::Foreign(cluster))
}

/// Records a policy version in the TPM, unless the TPM has that or a higher one. Returns whether it wrote. Blocks.
///
/// # Errors
/// The index cannot be defined or written.
pub fn raise(device: &str, cluster: Uuid, version: u64) -> Result<bool, TpmError> {
    let recorded = read(device, cluster);
    if recorded.as_ref().is_ok_and(|recorded| *recorded >= version) {
        return Ok(false);
    }
    let scratch = tempfile::tempdir()?;
    let scratch = scratch.path();
    let record = [&cluster.as_bytes()[..], &version.to_be_bytes()].concat();
    fs::write(scratch.join("record"), record)?;
    let write = || {
        run(
            device,
            scratch,
            &format!("nvwrite {INDEX} -C {INDEX} -i record"),
        )
    };
    let define = format!("nvdefine {INDEX} -C o -s {LEN} -a authread|authwrite|no_da");
    let written = match write() {
        Err(_) if recorded.is_err() => run(device, scratch, &define).and_then(|()| write()),
        written => written,
    };
    written.map(|()| true).map_err(brief)
}

/// Reduces the many lines of tpm2-tools to the first one that is not its library's trace.
fn brief(error: TpmError) -> TpmError {
    let TpmError::Refused { device, said } = error else {
        return error;
    };
    let line = said.lines().find_map(|line| line.strip_prefix("ERROR: "));
    let said = line.or(said.lines().next()).unwrap_or_default().to_owned();
    TpmError::Refused { device, said }
}
