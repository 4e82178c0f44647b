//! Has the module verify a release, and unloads it.

use std::ffi::CString;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use dsi_bundle::release::SignedRelease;
use dsi_netlink::{Mode, Netlink, NetlinkError, Status};
use rustix::io::Errno;

use crate::membership::leave::LeaveError;

/// How long a command or a hook may keep the module in use.
const BUSY_TIMEOUT: Duration = Duration::from_secs(30);

/// The running module of a node.
pub(super) struct Module {
    netlink: Netlink,
    status: Status,
}

impl Module {
    /// `None` if no module is loaded, or if it enforces no policy and knows no node.
    pub(super) fn of_a_node() -> Result<Option<Self>, LeaveError> {
        let mut netlink = match Netlink::open() {
            Err(NetlinkError::ModuleNotLoaded) => return Ok(None),
            other => other?,
        };
        let status = netlink.status()?;
        if !status.is_whole {
            return Err(LeaveError::NotRoot);
        }
        let is_node = status.mode == Mode::Enforcing || status.anchor && status.snid != 0;
        Ok(is_node.then_some(Self { netlink, status }))
    }

    /// Passes the release to the module, which then allows unloading.
    pub(super) fn release(mut self, signed: Option<&SignedRelease>) -> Result<(), LeaveError> {
        crate::kernel::check_release(&mut self.netlink)?;
        let signed = signed.ok_or(LeaveError::NoRelease {
            snid: self.status.snid,
            policy_version: self.status.policy_version,
        })?;
        self.submit(signed)
            .map_err(|error| match error.kernel_message() {
                Some(message) => LeaveError::Refused(message.to_owned()),
                None => error.into(),
            })
    }

    fn submit(&mut self, signed: &SignedRelease) -> Result<(), NetlinkError> {
        let release = signed.release.encode();
        match self.netlink.node_release(&release, &signed.signature) {
            // The release is this node's, but its signers may have changed since it was removed.
            Err(error) if is(&error, Errno::NOKEY) => {
                let known = usize::try_from(self.status.signers_version).unwrap_or(usize::MAX);
                let Some(missed @ [_, ..]) = signed.changes.get(known..) else {
                    return Err(error);
                };
                for change in missed {
                    self.netlink.signers_set(&change.set, &change.signature)?;
                }
                self.netlink.node_release(&release, &signed.signature)
            }
            other => other,
        }
    }
}

fn is(error: &NetlinkError, errno: Errno) -> bool {
    error.errno() == Some(errno.raw_os_error())
}

/// Unloads the module under both of its names, and returns whether it was loaded. This process does so itself, because
/// `rmmod` may run in `default`, which the policy can deny `load_module`.
pub(super) fn unload() -> Result<bool, LeaveError> {
    let deadline = Instant::now() + BUSY_TIMEOUT;
    let mut was_loaded = false;
    for name in ["dsm_next", "dsm"] {
        while Path::new("/sys/module").join(name).exists() {
            match rustix::system::delete_module(&CString::new(name).unwrap_or_default(), 0) {
                Ok(()) => was_loaded = true,
                Err(Errno::NOENT) => break,
                Err(Errno::AGAIN | Errno::BUSY) if Instant::now() < deadline => {
                    sleep(Duration::from_millis(100));
                }
                Err(errno) => return Err(LeaveError::step("unload the module")(errno.into())),
            }
        }
    }
    Ok(was_loaded)
}
