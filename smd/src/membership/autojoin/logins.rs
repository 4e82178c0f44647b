//! Lets administrators log in while all other services wait for the join.

use crate::membership::boot::log_to_console;
use crate::system::systemctl::systemctl;

/// The units that a login needs, in their order. Those that the boot does not start stay stopped.
const UNITS: [&str; 8] = [
    "systemd-user-sessions.service",
    "sshd-keygen*.service",
    "ssh.socket",
    "ssh.service",
    "sshd.service",
    "getty@*.service",
    "serial-getty@*.service",
    "console-getty.service",
];

/// Starts them out of turn. The rest of the boot keeps its order.
pub(super) fn open() {
    // While this directory exists, each login waits for logind, which must not start: it would start users' services. It
    // creates the directory again.
    let _ = std::fs::remove_dir("/run/systemd/seats");
    let mut started = Vec::new();
    for pattern in UNITS {
        let jobs = systemctl(&["list-jobs", "--no-legend", "--full", pattern]).unwrap_or_default();
        let mut units = Vec::from_iter(jobs.lines().filter_map(|it| it.split_whitespace().nth(1)));
        // The socket would start its service in turn.
        if units == ["ssh.socket"] {
            units.push("ssh.service");
        }
        for unit in units {
            match systemctl(&["start", "--job-mode=ignore-dependencies", unit]) {
                Ok(_) => started.push(unit.to_owned()),
                Err(error) => tracing::warn!(%error, "cannot start {unit}"),
            }
        }
    }
    log_to_console(&format!(
        "services still wait; log in and see `journalctl -u dsi-join`. Started for that: {}",
        started.join(" ")
    ));
}
