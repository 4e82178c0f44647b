//! Commands to systemd.

use std::io;
use std::process::Command;

/// The exit code of `systemctl` for a unit that is not installed.
const NO_UNIT: i32 = 5;

/// Runs `systemctl`, and returns its output. A unit that is not installed is no error.
pub(crate) fn systemctl(arguments: &[&str]) -> io::Result<String> {
    // On a busy machine, systemd can take longer than the default of 25 seconds.
    let output = Command::new("systemctl")
        .env("SYSTEMD_BUS_TIMEOUT", "90s")
        .args(arguments)
        .output()?;
    if output.status.success() || output.status.code() == Some(NO_UNIT) {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("systemctl: {}", message.trim())))
}
