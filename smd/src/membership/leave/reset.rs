//! `smd reset`: prepares a machine to be copied.

use std::path::Path;
use std::process::{Command, Output};
use std::{fs, io};

use crate::membership::leave::{LeaveError, SERVER, files, manager};
use crate::store::directory::Directory;
use crate::system::systemctl::systemctl;

/// An administrator's profile.
const PROFILE: &str = "/etc/dsi/admin";
const GENERATOR: &str = "/usr/lib/systemd/system-generators/dsi-join-generator";

/// Has systemd plan a boot. It cannot run generators in a chroot, so this runs DSI's own.
fn plan_boot() -> io::Result<Output> {
    let generated = tempfile::tempdir()?;
    if !Command::new(GENERATOR)
        .arg(generated.path())
        .status()?
        .success()
    {
        return Err(io::Error::other(format!("{GENERATOR} has failed")));
    }
    Command::new("systemd-analyze")
        .args(["verify", "--man=no", "default.target"])
        .env(
            "SYSTEMD_UNIT_PATH",
            format!("{}:", generated.path().display()),
        )
        .output()
}

/// Fails if the join is part of an ordering cycle, which systemd could break by skipping it.
fn check_order() -> Result<(), LeaveError> {
    let failed = |error| LeaveError::step("check the order of the boot")(error);
    let verified = plan_boot().map_err(failed)?;
    let report = String::from_utf8_lossy(&verified.stderr);
    let is_cycle = |it: &&str| it.contains("ordering cycle") || it.contains("Found dependency on");
    let cycles = Vec::from_iter(report.lines().filter(is_cycle)).join("\n");
    match cycles.contains("dsi-join.service") {
        true => Err(LeaveError::LateNetwork(cycles)),
        false if verified.status.success() => Ok(()),
        false => Err(failed(io::Error::other(report.trim().to_owned()))),
    }
}

/// Deletes the node's files, and has the machine join at its next boot. The module keeps its policy until then.
///
/// # Errors
/// The machine is unfit as an image, or is a node and `force` is not set, or a step fails.
pub fn reset(directory: &Directory, force: bool) -> Result<(), LeaveError> {
    if !rustix::process::geteuid().is_root() {
        return Err(LeaveError::NotRoot);
    }
    if let Some(path) = [SERVER, PROFILE]
        .into_iter()
        .find(|it| Path::new(it).exists())
    {
        return Err(LeaveError::Secrets(path));
    }
    if directory.has_joined() && !force {
        return Err(LeaveError::Member);
    }
    // Asking fails for a unit that is disabled.
    let was_enabled = systemctl(&["is-enabled", "dsi-join.service"]).is_ok();
    // First, so that no interruption leaves a machine that boots without waiting for a policy.
    systemctl(&["enable", "dsi-join.service"])
        .map_err(LeaveError::step("enable dsi-join.service"))?;
    let checked = check_order();
    if checked.is_err() && !was_enabled {
        systemctl(&["disable", "dsi-join.service"])
            .map_err(LeaveError::step("disable dsi-join.service"))?;
    }
    checked?;
    files::mark_leaving(directory.path())?;
    manager::stop(directory.path())?;
    files::delete_node(directory.path())?;
    // A join that has failed leaves its key, which all copies would share.
    match fs::remove_file(directory.path().join("joining.key")) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(LeaveError::step("delete the key of an earlier join")(error))
        }
        _ => Ok(()),
    }
}
