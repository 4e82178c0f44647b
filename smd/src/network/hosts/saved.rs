//! Keeps the names of addresses in a file, so that they outlast the manager. The addresses themselves stay in the module.

use std::error::Error;
use std::path::Path;
use std::time::{Duration, Instant};

use dsi_storage::files;

use crate::network::hosts::knowledge::Knowledge;

const FILE: &str = "/run/dsi/host-names.json";
const MAX_BYTES: u64 = 256 << 20;
/// The pause after saving is this many times as long as that took, within a second and a minute.
const PAUSE_FACTOR: u32 = 200;

pub(super) struct Saved {
    next: Instant,
    /// The last attempt has failed, and was logged.
    is_failing: bool,
}

impl Saved {
    pub(super) fn restore(knowledge: &mut Knowledge) -> Self {
        let mut restore = || match files::read_private(Path::new(FILE), MAX_BYTES) {
            Err(error) if error.is_not_found() => Ok::<_, Box<dyn Error>>(()),
            bytes => Ok(knowledge.import(&bytes?)?),
        };
        if let Err(error) = restore() {
            tracing::warn!(%error, "cannot read {FILE}; known addresses have no names until their next lookup");
        }
        Self {
            next: Instant::now(),
            is_failing: false,
        }
    }

    pub(super) fn save_if_due(&mut self, knowledge: &mut Knowledge) {
        let began = Instant::now();
        if !knowledge.has_news || began < self.next {
            return;
        }
        let mut save = || {
            let bytes = knowledge.export()?;
            Ok::<_, Box<dyn Error>>(files::write_private(Path::new(FILE), &bytes)?)
        };
        let saved = save();
        if let (Err(error), false) = (&saved, self.is_failing) {
            tracing::warn!(%error, "cannot save the names of addresses, so a restart forgets them");
        }
        self.is_failing = saved.is_err();
        let pause =
            (began.elapsed() * PAUSE_FACTOR).clamp(Duration::from_secs(1), Duration::from_secs(60));
        self.next = Instant::now() + pause;
    }
}
