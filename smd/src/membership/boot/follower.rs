//! The manager's part of a trusted boot: it discards stored policies that are too old, records the stored version in the
//! TPM, and reports what failed in the initramfs.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::watch;
use uuid::Uuid;

use crate::membership::boot::{DIRECTORY, log_to_console, record};
use crate::membership::identity::tpm;
use crate::runtime::service_link::ServerLink;
use crate::store::Stored;
use crate::store::rollback::StoredRollback;

/// The boot script writes this file on a node with a TPM: the recorded version, or `unknown`.
const MIN_VERSION: &str = "min-version";
/// The boot script writes this file if it could not install the boot policy.
const ERROR: &str = "error";
/// A file in the boot policy's directory: the operator wants no version recorded in the TPM.
const NO_TPM: &str = "no-tpm";
/// A file in the node's directory: the TPM has had a record, so the initramfs hook expects one.
const RECORDED: &str = "tpm-record";

/// Polling intervals between two attempts to write to a TPM that fails.
const RETRY: u32 = 6;

/// Where a manager finds the state of a trusted boot.
#[derive(Clone, Debug)]
pub struct TrustedBoot {
    /// The boot policy's directory.
    pub policy: PathBuf,
    /// The directory in which the boot script leaves its results.
    pub results: PathBuf,
    /// The TPM, in the TCTI syntax of tpm2-tools.
    pub tpm: String,
    /// Whether errors also go to the kernel log.
    pub console: bool,
}

impl Default for TrustedBoot {
    fn default() -> Self {
        Self {
            policy: DIRECTORY.into(),
            results: "/run/dsi/boot".into(),
            tpm: tpm::DEVICE.to_owned(),
            console: true,
        }
    }
}

impl TrustedBoot {
    /// Removes the stored policies that may be superseded, so that no service acts on one, and reports why.
    pub(crate) fn discard_old(&self, stored: &mut Stored, server: &ServerLink) {
        let Ok(text) = fs::read_to_string(self.results.join(MIN_VERSION)) else {
            return;
        };
        let least = text.trim().parse::<u64>().ok();
        let is_old = |version| least.is_none_or(|least| version < least);
        let rollback = |trial: &mut StoredRollback| {
            trial.way_back.as_ref().is_some_and(|it| is_old(it.version))
        };
        stored.trial.take_if(rollback);
        let Some(policy) = stored.policy.take_if(|it| is_old(it.version)) else {
            return;
        };
        let cause = match least {
            Some(least) => format!("is older than policy {least}, which this node has had"),
            None => "may be outdated, because the TPM had no readable version at boot".to_owned(),
        };
        let message = format!(
            "the stored policy {} {cause}. To recover, let the node reach a server, which replaces it; see docs/integrations/trusted-boot.md",
            policy.version
        );
        tracing::error!("{message}");
        if self.console {
            log_to_console(&message);
        }
        server.set_error(message);
    }

    fn uses_tpm(&self) -> bool {
        let device = self.tpm.strip_prefix("device:");
        let is_enabled = self.policy.is_dir() && !self.policy.join(NO_TPM).exists();
        self.results.join(MIN_VERSION).exists()
            || is_enabled && device.is_none_or(|device| Path::new(device).exists())
    }
}

/// The service that records the stored policy's version in the TPM.
#[derive(Clone)]
pub(crate) struct Follower {
    pub(crate) boot: TrustedBoot,
    pub(crate) cluster: Uuid,
    pub(crate) node_directory: PathBuf,
    /// The version of the policy that the kernel has accepted and the disk holds; 0 for none. That policy's rollback
    /// policy has a higher version.
    pub(crate) stored: watch::Receiver<u64>,
    /// The link that carries the error of [`TrustedBoot::discard_old`].
    pub(crate) policy_link: ServerLink,
    pub(crate) initramfs_link: ServerLink,
    pub(crate) poll: Duration,
}

impl Follower {
    pub(crate) async fn run(mut self) {
        if let Ok(error) = fs::read_to_string(self.boot.results.join(ERROR)) {
            tracing::error!("{}", error.trim());
            self.initramfs_link.set_error(error.trim());
        }
        let mut recorded = 0;
        loop {
            let version = *self.stored.borrow_and_update();
            let mut pause = self.poll;
            // Whether the TPM is used is checked at each poll, because the operator can enable trusted boot at any
            // time.
            if version > recorded && self.boot.uses_tpm() {
                match self.record(version).await {
                    Ok(()) => {
                        recorded = version;
                        self.policy_link.set_error("");
                    }
                    Err(error) => {
                        let message = format!("cannot record policy {version} in the TPM: {error}");
                        tracing::error!("{message}");
                        self.policy_link.set_error(message);
                        pause *= RETRY;
                    }
                }
            }
            if let Ok(Err(_)) = tokio::time::timeout(pause, self.stored.changed()).await {
                return;
            }
        }
    }

    async fn record(&self, version: u64) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        // Update the minimum version that the boot script left, so that a restarted manager accepts the stored policy.
        let least = self.boot.results.join(MIN_VERSION);
        if least.exists() {
            dsi_storage::files::write_public(&least, format!("{version}\n").as_bytes())?;
        }
        let (tpm, cluster) = (self.boot.tpm.clone(), self.cluster);
        if tokio::task::spawn_blocking(move || record::raise(&tpm, cluster, version)).await?? {
            tracing::info!(version, "recorded the policy version in the TPM");
        }
        Ok(fs::write(self.node_directory.join(RECORDED), "")?)
    }
}
