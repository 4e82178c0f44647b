//! A guest's TPM 2.0, emulated by swtpm. Its state survives a power cut, and its process exits with the harness.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::fault::Fault;

/// Written when it listens.
const READY: &str = "swtpm.pid";

/// A running swtpm.
#[derive(Debug)]
pub struct Tpm(Child);

impl Tpm {
    /// Starts it in a guest's directory, and waits until it listens or has ended.
    pub fn start(node_dir: &Path) -> Result<Self, Fault> {
        // Of the guest's life before, if it had one.
        let _ = std::fs::remove_file(node_dir.join(READY));
        let words = format!(
            "--pdeathsig KILL -- swtpm socket --tpm2 --tpmstate dir=. --ctrl type=unixio,path=tpm --log file=swtpm.log --pid file={READY}"
        );
        let child = Command::new("setpriv")
            .args(words.split(' '))
            .current_dir(node_dir)
            .stdin(Stdio::null())
            .spawn();
        let mut tpm = Self(child.map_err(Fault::host("start swtpm in", node_dir))?);
        while !node_dir.join(READY).exists() {
            if !matches!(tpm.0.try_wait(), Ok(None)) {
                return Err(Fault::Prepare {
                    what: "a guest's TPM".into(),
                    detail: "swtpm has ended; `make setup` installs it".into(),
                });
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(tpm)
    }

    /// What gives it to the guest of this name.
    pub fn qemu_args(name: &str) -> Vec<String> {
        let words = format!(
            "-chardev socket,id=swtpm,path={name}/tpm -tpmdev emulator,id=tpm,chardev=swtpm -device tpm-tis,tpmdev=tpm"
        );
        words.split(' ').map(String::from).collect()
    }
}

impl Drop for Tpm {
    fn drop(&mut self) {
        // It may have ended with its guest.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
