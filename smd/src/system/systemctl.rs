//! Commands to systemd.

use std::io;
use std::process::Command;

/// The exit code of `systemctl` for a unit that is not installed.
const NO_UNIT: i32 = 5;

/// Runs `systemctl`, and returns its output. The error is `NotFound` if the unit or `systemctl` is not installed.
pub(crate) fn systemctl(arguments: &[&str]) -> io::Result<String> {
    // On a busy machine, systemd can take longer than the default of 25 seconds.
    let output = Command::new("systemctl")
        .env("SYSTEMD_BUS_TIMEOUT", "90s")
        .args(arguments)
        .output()?;
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    match (output.status.code(), text(&output.stderr)) {
        (Some(0), _) => Ok(text(&output.stdout)),
        (Some(NO_UNIT), why) => Err(io::Error::new(io::ErrorKind::NotFound, why)),
        (_, why) if why.is_empty() => Err(io::Error::other(output.status.to_string())),
        (_, why) => Err(io::Error::other(why)),
    }
}
