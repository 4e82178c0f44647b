//! Key files, encrypted for their machine if their directory has a seal.
//!
//! The seal is a random key that systemd-creds(1) has encrypted with the machine's secret, and with its TPM if there is
//! one. A process decrypts it once. If that fails, writes fail too: they never fall back to plain text.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};

use zeroize::Zeroizing;

use crate::files::{self, FileError};
use crate::seal::Seal;

/// The name of the seal's file in a directory.
const SEAL: &str = "seal.cred";

/// The maximum size of a seal's file.
const MAX_SEAL: u64 = 64 << 10;

/// The prefix of a sealed file. Neither PEM nor protobuf begins with a zero.
const MAGIC: &[u8] = b"\0DSI sealed 1\n";

/// A cache of decrypted seals, by their encrypted bytes, because a TPM is slow.
static OPENED: Mutex<BTreeMap<Vec<u8>, Arc<Seal>>> = Mutex::new(BTreeMap::new());

type Secret = Zeroizing<Vec<u8>>;

fn fault(path: &Path, why: impl ToString) -> FileError {
    FileError::Sealed {
        path: path.to_owned(),
        why: why.to_string(),
    }
}

/// Runs systemd-creds to encrypt or decrypt `input`, which must fit into a pipe's buffer.
fn creds(words: &[&str], input: &[u8]) -> Result<Secret, String> {
    let run = || -> io::Result<_> {
        let mut child = Command::new("systemd-creds")
            .args(words)
            .args(["--name=dsi-seal", "--newline=no", "-", "-"])
            // systemd-creds must not send notifications to systemd in the service's name.
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        // If the child exits without reading, its own error message explains why.
        let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input));
        child.wait_with_output()
    };
    let output = run().map_err(|error| format!("cannot start systemd-creds: {error}"))?;
    match output.status.success() {
        true => Ok(Zeroizing::new(output.stdout)),
        false => Err(format!(
            "systemd-creds: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        )),
    }
}

/// Creates a seal for a directory, and returns a description of what protects it. The seal is bound to no PCR of the
/// TPM, so no update locks a machine out.
///
/// # Errors
/// The directory already has a seal, or a new seal cannot be created and decrypted again.
pub fn make_seal(directory: &Path) -> Result<&'static str, FileError> {
    let path = directory.join(SEAL);
    if path.exists() {
        return Err(fault(&path, "a seal already exists"));
    }
    let (with, by) = match Path::new("/dev/tpmrm0").exists() {
        true => ("--with-key=host+tpm2", "this machine's TPM"),
        false => (
            "--with-key=host",
            "/var/lib/systemd/credential.secret only: there is no TPM, so anyone with the whole disk can read the keys",
        ),
    };
    let mut key = Zeroizing::new(vec![0; 32]);
    getrandom::fill(&mut key).map_err(|error| fault(&path, error))?;
    let seal = creds(&["encrypt", with, "--tpm2-pcrs="], &key).map_err(|why| fault(&path, why))?;
    if creds(&["decrypt"], &seal).map_err(|why| fault(&path, why))? != key {
        return Err(fault(
            &path,
            "systemd-creds decrypted a different key than it encrypted",
        ));
    }
    files::create_private_directory(directory)?;
    files::write_private(&path, &seal)?;
    Ok(by)
}

/// The seal of a file's directory.
fn seal_of(file: &Path) -> Result<Option<Arc<Seal>>, FileError> {
    let path = file.with_file_name(SEAL);
    let bytes = match files::read_private(&path, MAX_SEAL) {
        Err(error) if error.is_not_found() => return Ok(None),
        bytes => bytes?,
    };
    let mut opened = OPENED.lock().unwrap_or_else(PoisonError::into_inner);
    if !opened.contains_key(&bytes) {
        let key = creds(&["decrypt"], &bytes).map_err(|why| fault(&path, why))?;
        opened.insert(bytes.clone(), Arc::new(Seal::of_machine(&key)));
    }
    Ok(opened.get(&bytes).cloned())
}

fn place(path: &Path) -> &[u8] {
    path.file_name().unwrap_or_default().as_encoded_bytes()
}

/// As [`files::write_private`], and sealed if the directory has a seal.
pub fn write(path: &Path, content: &[u8]) -> Result<(), FileError> {
    match seal_of(path)? {
        Some(seal) => {
            files::write_private(path, &[MAGIC, &seal.close(place(path), content)].concat())
        }
        None => files::write_private(path, content),
    }
}

/// As [`files::read_private`], whether the file is sealed or not.
pub fn read(path: &Path, limit: u64) -> Result<Secret, FileError> {
    let bytes = Zeroizing::new(files::read_private(path, limit)?);
    let Some(sealed) = bytes.strip_prefix(MAGIC) else {
        return Ok(bytes);
    };
    let seal = seal_of(path)?.ok_or_else(|| fault(path, format!("{SEAL} is missing")))?;
    let opened = seal.open(place(path), sealed.to_vec());
    opened.map(Zeroizing::new).map_err(|_| {
        fault(
            path,
            "the file is damaged, or was encrypted with a different seal",
        )
    })
}

/// Seals those of these files that are still plain text, if their directory has a seal. The daemon that writes the
/// files calls this before its first write. Also removes the temporary files that a crash has left in the directory.
pub fn seal_up(directory: &Path, names: &[&str], limit: u64) -> Result<(), FileError> {
    files::remove_abandoned(directory, None);
    let paths = names.iter().map(|name| directory.join(name));
    for path in paths.filter(|path| path.exists() && directory.join(SEAL).exists()) {
        let bytes = Zeroizing::new(files::read_private(&path, limit)?);
        if !bytes.starts_with(MAGIC) {
            write(&path, &bytes)?;
        }
    }
    Ok(())
}
