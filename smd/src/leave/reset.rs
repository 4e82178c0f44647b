//! `smd reset`: prepares a machine to be copied.

use std::fs;
use std::path::Path;

use super::{LeaveError, SERVER, files, manager};
use crate::store::directory::Directory;
use crate::systemctl::systemctl;

/// An administrator's profile.
const PROFILE: &str = "/etc/dsi/admin";
/// With these, the network starts after `sysinit.target`, which waits for the join.
const LATE_NETWORK: [&str; 2] = ["NetworkManager.service", "firewalld.service"];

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
    // Asking fails for a unit that is disabled or missing.
    let is_enabled =
        |unit: &&str| systemctl(&["is-enabled", unit]).is_ok_and(|it| it.trim() == "enabled");
    if let Some(unit) = LATE_NETWORK.into_iter().find(is_enabled) {
        return Err(LeaveError::LateNetwork(unit));
    }
    if directory.has_joined() && !force {
        return Err(LeaveError::Member);
    }
    // First, so that no interruption leaves a machine that boots without waiting for a policy.
    systemctl(&["enable", "dsi-join.service"])
        .map_err(LeaveError::step("enable dsi-join.service"))?;
    files::mark_leaving(directory.path())?;
    manager::stop(directory.path())?;
    files::delete_node(directory.path())?;
    // A join that has failed leaves its key, which all copies would share.
    match fs::remove_file(directory.path().join("joining.key")) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(LeaveError::step("delete the key of an earlier join")(error))
        }
        _ => Ok(()),
    }
}
