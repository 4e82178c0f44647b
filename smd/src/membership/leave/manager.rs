//! Stops the manager, whether or not systemd has started it, and undoes the boot guard's work.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::process::{FlockType, Signal, fcntl_getlk, kill_process};

use crate::membership::leave::{LeaveError, files};
use crate::system::systemctl::systemctl;

/// The file in the node's directory that a running manager locks.
const LOCK: &str = "manager.lock";
/// Exists if systemd runs, and holds the boot guard's drop-ins.
const RUNTIME_UNITS: &str = "/run/systemd/system";
const STOP_TIMEOUT: Duration = Duration::from_secs(90);

/// Lets `smd leave` find this process, for as long as the value lives.
#[derive(Debug)]
pub struct ManagerLock {
    _file: File,
}

impl ManagerLock {
    /// Takes a shared lock in the node's directory.
    ///
    /// # Errors
    /// The file cannot be created or locked.
    pub fn take(directory: &Path) -> io::Result<Self> {
        let mut options = File::options();
        let options = options.read(true).append(true).create(true).mode(0o600);
        let file = options.open(directory.join(LOCK))?;
        fcntl_lock(&file, FlockOperation::NonBlockingLockShared)?;
        Ok(Self { _file: file })
    }
}

/// Returns once no manager runs.
pub(super) fn stop(directory: &Path) -> Result<(), LeaveError> {
    let stop = || {
        if Path::new(RUNTIME_UNITS).exists()
            && let Err(error) = systemctl(&["stop", "smd.service"])
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
        terminate(&directory.join(LOCK))
    };
    stop().map_err(LeaveError::step("stop the manager"))
}

/// Terminates the processes that hold the lock.
fn terminate(lock: &Path) -> io::Result<()> {
    let file = match File::open(lock) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    let deadline = Instant::now() + STOP_TIMEOUT;
    let mut signalled = None;
    while let Some(holder) = fcntl_getlk(&file, &FlockType::WriteLock.into())? {
        if Instant::now() > deadline {
            return Err(io::Error::other("`smd run` is still running"));
        }
        if let Some(pid) = holder.pid.filter(|pid| signalled != Some(*pid)) {
            // It may just have exited. Any other failure ends in the timeout.
            let _ = kill_process(pid, Signal::TERM);
            signalled = Some(pid);
        }
        sleep(Duration::from_millis(50));
    }
    Ok(())
}

/// Removes the boot guard's drop-ins, and returns their units.
pub(super) fn unblock_units() -> Result<Vec<String>, LeaveError> {
    let unblock = || {
        if !fs::exists(RUNTIME_UNITS)? {
            return Ok(Vec::new());
        }
        let units = files::delete_drop_ins(Path::new(RUNTIME_UNITS))?;
        // Even without drop-ins, because an interrupted run may have deleted them.
        systemctl(&["daemon-reload"])?;
        // Otherwise the next boot would wait for a join. It fails if no package has installed the unit.
        let _ = systemctl(&["disable", "dsi-join.service"]);
        // This fails if the unit is not loaded, and then it has not failed either.
        let _ = systemctl(&["reset-failed", "dsi-guard.service", "smd.service"]);
        Ok(units)
    };
    unblock().map_err(LeaveError::step("unblock the zones' services"))
}
