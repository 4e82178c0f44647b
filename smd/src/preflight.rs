//! `smd preflight`: checks whether a machine can be a node, and names each obstacle with its fix. It changes nothing.
//!
//! Only what is certain is an obstacle. A check that cannot read what it needs is reported as unchecked.

mod boot;
mod cgroup;
mod config;
mod module;
mod options;
mod slots;
mod tunnel;

use std::path::Path;

use dsi_node::preflight::{Host, Report, check_selinux};

pub(crate) use self::boot::held_kernels;
pub use self::cgroup::{MissingFeature, check_policy};
use self::config::KernelConfig;
use self::module::Module;

/// The first mainline kernel whose LSM hooks are static calls.
const OLDEST_KERNEL: (u32, u32) = (6, 12);

/// Checks the machine whose root directory is `root`.
pub fn check(root: &Path) -> Report {
    let mut report = check_selinux(root);
    let host = Host::new(root);
    match host.read("proc/sys/kernel/osrelease") {
        Ok(release) => check_kernel(&host, &release, &mut report),
        Err(error) => report.unchecked("kernel", error, "mount /proc"),
    }
    cgroup::check(&host, &mut report);
    boot::check(&host, &mut report);
    report
}

fn check_kernel(host: &Host<'_>, release: &str, report: &mut Report) {
    let module = Module::find(host, release);
    // Skip the other kernel checks on an unsupported kernel, because none of their fixes would help.
    if !module.is_loaded() && !is_supported(host, release, report) {
        return;
    }
    let config = KernelConfig::find(host, release);
    match &config {
        Some(config) => {
            options::check(host, config, &module, report);
            if !module.is_loaded() {
                slots::check(host, config, report);
            }
        }
        None => report.unchecked(
            "kernel-config",
            format!(
                "cannot check the kernel's options and LSM slots: found no readable /proc/config.gz, \
                 /boot/config-{release} or /lib/modules/{release}/build/.config"
            ),
            "run `smd preflight` as root, or install the kernel's headers",
        ),
    }
    module.check(host, release, report);
    tunnel::check(host, release, config.as_ref(), report);
}

fn is_supported(host: &Host<'_>, release: &str, report: &mut Report) -> bool {
    let architecture = host.read("proc/sys/kernel/arch");
    // Kernels before 6.1 lack `/proc/sys/kernel/arch`.
    let architecture = architecture.as_deref().unwrap_or(std::env::consts::ARCH);
    if !matches!(architecture, "x86_64" | "aarch64") {
        report.obstacle(
            "architecture",
            format!("the module does not support the architecture {architecture}"),
            "use an x86_64 or arm64 machine",
        );
        return false;
    }
    let (major, minor) = OLDEST_KERNEL;
    let fix = format!("boot Linux {major}.{minor} or later, or Enterprise Linux 9.6 or later");
    match has_static_calls(host) {
        Some(true) => return true,
        Some(false) => {
            let message = format!("Linux {release} is too old: its LSM hooks are not static calls");
            report.obstacle("kernel-version", message, fix);
            return false;
        }
        // Only the version is left to judge by.
        None => {}
    }
    let mut numbers = release.split(|it: char| !it.is_ascii_digit());
    let mut number = || numbers.next()?.parse::<u32>().ok();
    match number().zip(number()) {
        Some(version) if version < OLDEST_KERNEL => {
            report.obstacle("kernel-version", format!("Linux {release} is too old"), fix);
            return false;
        }
        Some(_) => {}
        None => report.unchecked(
            "kernel-version",
            format!("cannot parse the kernel release {release:?}"),
            fix,
        ),
    }
    true
}

/// Whether the kernel's LSM hooks are static calls, which vendors have also added to older kernels. `None` if the kernel
/// shows no symbols of data.
fn has_static_calls(host: &Host<'_>) -> Option<bool> {
    let symbols = host.read("proc/kallsyms").ok()?;
    let has = |name| symbols.split_ascii_whitespace().any(|it| it == name);
    has("init_task").then(|| has("static_calls_table"))
}
