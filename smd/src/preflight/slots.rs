//! Checks that each of the module's LSM hooks has a vacant slot (dsm/sys/shim/slots.c).
//!
//! A hook has one slot for each LSM that is built into the kernel. It is therefore full only if all of them are active
//! and all implement it.

use dsi_node::preflight::{Host, Report};

use super::config::KernelConfig;

/// The options that `MAX_LSM_COUNT` counts in linux/lsm_count.h. `SECURITY` stands for `capability`.
const COUNTED: [&str; 14] = [
    "SECURITY",
    "SECURITY_SELINUX",
    "SECURITY_SMACK",
    "SECURITY_APPARMOR",
    "SECURITY_TOMOYO",
    "SECURITY_YAMA",
    "SECURITY_LOADPIN",
    "SECURITY_LOCKDOWN_LSM",
    "SECURITY_SAFESETID",
    "BPF_LSM",
    "SECURITY_LANDLOCK",
    "IMA",
    "EVM",
    "SECURITY_IPE",
];

/// The hooks that can be full, with the LSMs that implement them. `capability` is always active, so only its hooks
/// qualify. Its other hooks are full only if one of these is.
const CONTESTED: [(&str, &[&str]); 3] = [
    (
        "ptrace_access_check",
        &[
            "capability",
            "selinux",
            "smack",
            "apparmor",
            "yama",
            "landlock",
            "bpf",
        ],
    ),
    (
        "mmap_file",
        &[
            "capability",
            "selinux",
            "smack",
            "apparmor",
            "ima",
            "ipe",
            "bpf",
        ],
    ),
    (
        "capable",
        &["capability", "selinux", "apparmor", "safesetid", "bpf"],
    ),
];

pub(super) fn check(host: &Host<'_>, config: &KernelConfig, report: &mut Report) {
    // The check of the kernel options already reports a missing `CONFIG_SECURITY` as an obstacle.
    if !config.has("SECURITY") {
        return;
    }
    let active = match host.read("sys/kernel/security/lsm") {
        Ok(active) => active,
        Err(error) => {
            return report.unchecked(
                "lsm-slots",
                format!("cannot check for vacant LSM slots: {error}"),
                "run `mount -t securityfs securityfs /sys/kernel/security`",
            );
        }
    };
    let slots = COUNTED.iter().filter(|it| config.has(it)).count();
    let taken = |users: &[&str]| active.split(',').filter(|it| users.contains(it)).count();
    if let Some((hook, _)) = CONTESTED.iter().find(|(_, users)| taken(users) >= slots) {
        report.obstacle(
            "lsm-slots",
            format!("the LSM hook {hook} has no vacant slot: all are taken by {active}"),
            "leave one security module out of `lsm=` on the kernel's command line, or boot a kernel that has more built in",
        );
    }
}
