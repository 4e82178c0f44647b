//! Checks for cgroup v2, in whose hierarchy the module finds a process's unit and cgroup.

use std::path::Path;

use dsi_engine::Image;
use dsi_node::preflight::{Host, Report};

use crate::store::selectors::Selector;

const FIX: &str = "boot with systemd.unified_cgroup_hierarchy=1";

/// A feature that a policy needs, and that this machine lacks.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MissingFeature {
    /// Every process is in the root of the unified hierarchy, so the selected ones would run in `default`.
    #[error(
        "selecting units, cgroups or containers needs cgroup v2, but this node uses only cgroup v1; {FIX}"
    )]
    CgroupV2,
}

#[derive(PartialEq, Eq)]
enum Layout {
    Unified,
    /// systemd tracks units in cgroup v2, and the controllers are in cgroup v1.
    Hybrid,
    /// systemd tracks units in cgroup v1.
    Legacy,
    Unknown,
}

fn layout(host: &Host<'_>) -> Layout {
    if host.has("sys/fs/cgroup/cgroup.controllers") {
        Layout::Unified
    } else if host.has("sys/fs/cgroup/unified/cgroup.controllers") {
        Layout::Hybrid
    } else if host.has("sys/fs/cgroup/systemd") {
        Layout::Legacy
    } else {
        Layout::Unknown
    }
}

pub(super) fn check(host: &Host<'_>, report: &mut Report) {
    const CODE: &str = "cgroup-version";
    match layout(host) {
        Layout::Unified => {}
        Layout::Hybrid => report.warning(
            CODE,
            "the cgroup controllers use v1, so pods do not start under a policy that selects containers",
            FIX,
        ),
        Layout::Legacy => report.obstacle(CODE, "systemd uses only cgroup v1, so no unit can be put into a zone", FIX),
        Layout::Unknown => report.warning(
            CODE,
            "cgroup v2 is not mounted, so no unit can be put into a zone",
            "boot with systemd, or run `mount -t cgroup2 cgroup2 /sys/fs/cgroup`",
        ),
    }
}

/// Checks that the machine whose root directory is `root` has what a policy needs outside the module.
///
/// # Errors
/// The missing feature. A permissive policy needs none, so that a cluster can always go permissive. An invalid image is
/// left for the module to refuse.
pub fn check_policy(root: &Path, image: &[u8]) -> Result<(), MissingFeature> {
    let needs_cgroups = |image: Image<'_>| {
        image.meta().enforcing() && Selector::all(&image).iter().any(|it| !it.name.is_empty())
    };
    match layout(&Host::new(root)) == Layout::Legacy
        && Image::validate(image).is_ok_and(needs_cgroups)
    {
        true => Err(MissingFeature::CgroupV2),
        false => Ok(()),
    }
}
