//! Queries this machine's TPM 2.0 through tpm2-tools, without storing or changing anything in it.
//!
//! The attestation key is a primary key of the endorsement hierarchy, so the TPM derives the same key each time. It is restricted,
//! so root cannot make it sign a forged quote.

use std::path::Path;
use std::process::Command;
use std::{fs, io};

use dsi_api::v1::Evidence;
use dsi_enrolment::attestation::{AttestationError, Tpm, pcr_list};

/// The kernel's resource manager of the first TPM, as tpm2-tools name it.
pub const DEVICE: &str = "device:/dev/tpmrm0";

/// The command that creates the attestation key. Any change to its template gives a different key, which no cluster knows.
const CREATE: &str = "createprimary -C e -g sha256 -G ecc256:ecdsa-sha256:null -c context -f der -o key \
                      -a fixedtpm|fixedparent|sensitivedataorigin|userwithauth|noda|restricted|sign";

/// Why the TPM could not be queried.
#[derive(Debug, thiserror::Error)]
pub enum TpmError {
    /// The `tpm2` program cannot be run.
    #[error("cannot query the TPM: cannot run `tpm2` ({0}); install the package tpm2-tools")]
    Tools(io::Error),
    /// The `tpm2` program has failed.
    #[error("cannot query the TPM at {device}: {said}")]
    Refused {
        /// The TPM, in the TCTI syntax of tpm2-tools.
        device: String,
        /// The program's error output.
        said: String,
    },
    /// The temporary files for the program's input and output cannot be used.
    #[error("cannot query the TPM: temporary files: {0}")]
    Files(#[from] io::Error),
    /// The TPM's output is invalid.
    #[error(transparent)]
    Answer(#[from] AttestationError),
}

/// Reads the TPM's attestation key and the current state of these PCRs.
///
/// # Errors
/// See [`TpmError`].
pub fn identify(device: &str, pcrs: &[u32]) -> Result<Tpm, TpmError> {
    let (key_der, quote) = ask(device, pcrs, &[0; 32])?;
    Ok(Tpm::new(&key_der, &quote.statement)?)
}

/// Gets a TPM quote over these PCRs and a challenge's digest. Blocks.
///
/// # Errors
/// See [`TpmError`].
pub fn quote(device: &str, pcrs: &[u32], qualifying: &[u8; 32]) -> Result<Evidence, TpmError> {
    Ok(ask(device, pcrs, qualifying)?.1)
}

/// The public attestation key, and a quote signed with it.
fn ask(device: &str, pcrs: &[u32], qualifying: &[u8; 32]) -> Result<(Vec<u8>, Evidence), TpmError> {
    let scratch = tempfile::tempdir()?;
    let scratch = scratch.path();
    fs::write(scratch.join("qualifying"), qualifying)?;
    run(device, scratch, CREATE)?;
    let pcrs = pcr_list(pcrs);
    let quote = format!(
        "quote -c context -l sha256:{pcrs} -q qualifying -g sha256 -f plain -m quote -s signature"
    );
    run(device, scratch, &quote)?;
    let evidence = Evidence {
        statement: fs::read(scratch.join("quote"))?,
        signature: fs::read(scratch.join("signature"))?,
    };
    Ok((fs::read(scratch.join("key"))?, evidence))
}

/// Runs a command of tpm2-tools in a directory.
pub(crate) fn run(device: &str, directory: &Path, words: &str) -> Result<(), TpmError> {
    let output = Command::new("tpm2")
        .args(words.split(' '))
        .args(["--quiet", "--tcti", device])
        .current_dir(directory)
        .output()
        .map_err(TpmError::Tools)?;
    if output.status.success() {
        return Ok(());
    }
    Err(TpmError::Refused {
        device: device.to_owned(),
        said: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
    })
}
