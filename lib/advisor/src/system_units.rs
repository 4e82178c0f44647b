// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Well-known systemd units that a node depends on: those that give logins, renew its addresses, and set its clock.

/// Units that start login sessions, and guest and configuration agents, which run administrators' commands too. The names
/// lack their instance and suffix.
const LOGIN_UNITS: [&str; 58] = [
    "aliyun",
    "amazon-ssm-agent",
    "autovt",
    "cf-execd",
    "cf-serverd",
    "cfengine3",
    "chef-client",
    "cinc-client",
    "cloud-config",
    "cloud-final",
    "cloud-init",
    "cloud-init-hotplugd",
    "cloud-init-local",
    "cloud-init-main",
    "cloud-init-network",
    "cockpit",
    "codedeploy-agent",
    "console-getty",
    "container-getty",
    "debug-shell",
    "display-manager",
    "dropbear",
    "emergency",
    "gdm",
    "getty",
    "google-guest-agent",
    "google-guest-agent-manager",
    "google-osconfig-agent",
    "google-shutdown-scripts",
    "google-startup-scripts",
    "incus-agent",
    "landscape-client",
    "lightdm",
    "lxd-agent",
    "open-vm-tools",
    "oracle-cloud-agent",
    "puppet",
    "puppet-agent",
    "pxp-agent",
    "qemu-guest-agent",
    "rescue",
    "rudder-agent",
    "salt-minion",
    "sddm",
    "serial-getty",
    "snap.amazon-ssm-agent.amazon-ssm-agent",
    "ssh",
    "sshd",
    "sshd-unix-local",
    "systemd-logind",
    "teleport",
    "vboxadd-service",
    "venv-salt-minion",
    "virtualbox-guest-utils",
    "vmtoolsd",
    "waagent",
    "walinuxagent",
    "xrdp",
];

/// File names of the programs that a login goes through.
const LOGIN_PROGRAMS: [&str; 29] = [
    "agetty",
    "amazon-ssm-agent",
    "bash",
    "cf-agent",
    "cf-execd",
    "chef-client",
    "cloud-init",
    "dash",
    "dropbear",
    "getty",
    "google_guest_agent",
    "google_osconfig_agent",
    "login",
    "puppet",
    "qemu-ga",
    "salt-minion",
    "sh",
    "sshd",
    "sshd-auth",
    "sshd-session",
    "ssm-agent-worker",
    "ssm-session-worker",
    "su",
    "sudo",
    "sulogin",
    "systemd-logind",
    "vmtoolsd",
    "waagent",
    "zsh",
];

/// Services that run a DHCP client.
pub(crate) const DHCP_CLIENTS: [&str; 4] = [
    "dhcpcd.service",
    "networking.service",
    "NetworkManager.service",
    "systemd-networkd.service",
];

/// Services that run an NTP client.
pub(crate) const NTP_CLIENTS: [&str; 8] = [
    "chrony.service",
    "chronyd-restricted.service",
    "chronyd.service",
    "ntp.service",
    "ntpd.service",
    "ntpsec.service",
    "openntpd.service",
    "systemd-timesyncd.service",
];

/// The name of a unit without its instance and suffix: `getty` of `getty@tty1.service`.
pub(crate) fn stem(unit: &str) -> &str {
    let parts = unit.split_once('@').or_else(|| unit.rsplit_once('.'));
    parts.map_or(unit, |(stem, _)| stem)
}

/// Whether a unit starts login sessions, or is one.
pub(crate) fn is_login_unit(unit: &str) -> bool {
    LOGIN_UNITS.contains(&stem(unit))
        || unit.starts_with("user@")
        || (unit.starts_with("session-") && unit.ends_with(".scope"))
}

/// Whether a cgroup is that of a login unit, or encloses one.
pub(crate) fn is_login_cgroup(path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    match parts[..] {
        [] | ["system.slice" | "user.slice"] => true,
        ["user.slice", slice] => slice.starts_with("user-"),
        // systemd puts the instances of a template in a slice of its name.
        ["system.slice", slice] if slice.ends_with(".slice") => stem(slice)
            .strip_prefix("system-")
            .is_some_and(|name| LOGIN_UNITS.contains(&name.replace("\\x2d", "-").as_str())),
        [.., unit] => unit.contains('.') && !unit.ends_with(".slice") && is_login_unit(unit),
    }
}

/// Whether logins go through the program at this path.
pub(crate) fn is_login_program(path: &str) -> bool {
    let name = path.rsplit('/').next();
    name.is_some_and(|name| LOGIN_PROGRAMS.contains(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_units_are_known_by_their_whole_name() {
        for unit in [
            "ssh.service",
            "ssh.socket",
            "sshd@*.service",
            "getty@tty3.service",
            "user@1000.service",
            "session-4.scope",
        ] {
            assert!(is_login_unit(unit), "{unit}");
        }
        for unit in ["sshguard.service", "user.service", "session-store.service"] {
            assert!(!is_login_unit(unit), "{unit}");
        }
    }

    #[test]
    fn a_cgroup_counts_if_it_encloses_a_login() {
        for path in [
            "/",
            "/system.slice",
            "/system.slice/ssh.service",
            "/system.slice/system-serial\\x2dgetty.slice",
            "/user.slice",
            "/user.slice/user-1000.slice",
            "/user.slice/user-0.slice/user@0.service",
        ] {
            assert!(is_login_cgroup(path), "{path}");
        }
        for path in [
            "/shop.slice",
            "/jobs/ssh",
            "/system.slice/nginx.service",
            "/system.slice/system-postgresql.slice",
            "/user.slice/user-1000.slice/user@1000.service/app.slice",
        ] {
            assert!(!is_login_cgroup(path), "{path}");
        }
    }
}
