//! Restarts units, each on a thread of its own, because a unit can take minutes to stop.

use std::collections::BTreeMap;
use std::thread::{self, JoinHandle};

use dsi_api::v1::RestartResult;

use crate::zones::scan::worker::OpenProcesses;

enum Restart {
    Running(JoinHandle<Result<(), String>>),
    Finished(Result<(), String>),
}

/// The restarts under one policy. No unit is restarted twice.
#[derive(Default)]
pub(super) struct Restarts(BTreeMap<String, Restart>);

impl Restarts {
    pub(crate) fn begin(&mut self, unit: &str, open: &OpenProcesses) {
        if self.0.contains_key(unit) {
            return;
        }
        tracing::warn!(
            unit,
            "restarting a unit that the policy has left in the wrong ScID"
        );
        let name = unit.to_owned();
        let spawn = || {
            let system = open().map_err(|error| error.to_string())?;
            let system = system.ok_or("the processes are not accessible")?;
            let thread = thread::Builder::new().name("restart".into());
            let thread = thread.spawn(move || system.restart(&name));
            thread.map_err(|error| error.to_string())
        };
        let restart = spawn().map_or_else(|error| finished(unit, Err(error)), Restart::Running);
        self.0.insert(unit.to_owned(), restart);
    }

    pub(crate) fn refuse(&mut self, unit: &str, why: &str) {
        let restart = self.0.entry(unit.to_owned());
        restart.or_insert_with(|| finished(unit, Err(why.to_owned())));
    }

    /// Takes the results of the restarts that have ended.
    pub(crate) fn collect(&mut self) {
        let all = std::mem::take(&mut self.0).into_iter();
        self.0.extend(all.map(|(unit, restart)| match restart {
            Restart::Running(thread) if thread.is_finished() => {
                let result = thread.join().unwrap_or_else(|_| Err("smd crashed".into()));
                let restart = finished(&unit, result);
                (unit, restart)
            }
            other => (unit, other),
        }));
    }

    pub(crate) fn is_running(&self, unit: &str) -> bool {
        matches!(self.0.get(unit), Some(Restart::Running(_)))
    }

    pub(crate) fn results(&self) -> impl Iterator<Item = RestartResult> {
        self.0.iter().map(|(unit, restart)| {
            let mut result = RestartResult::default();
            result.unit.clone_from(unit);
            if let Restart::Finished(outcome) = restart {
                result.finished = true;
                result.error = outcome.clone().err().unwrap_or_default();
            }
            result
        })
    }
}

fn finished(unit: &str, result: Result<(), String>) -> Restart {
    if let Err(error) = &result {
        tracing::error!(unit, error, "cannot restart a unit");
    }
    Restart::Finished(result)
}
