// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The paths through which a zone could be left. The list serves warnings only; no such list is complete, which is why a
//! confined zone writes nothing that is not listed.

use super::files::FilePath;
use dsi_engine::files::{AREAS, Area, components, is_within};
use dsi_engine::image::FileRole;

const JOBS: &str = "cron and at run commands from it";
const UNITS: &str = "systemd takes instructions from it";
const PROGRAMS: &str = "other zones execute programs or libraries from it";
const SHELLS: &str = "login shells execute files in it";
const ACCOUNTS: &str = "it decides who may log in, or become root";
const ROOT: &str = "programs that run as root take commands from it";

/// Paths whose contents are executed outside the zone. One that ends in `*` stands for all names that begin so.
const EXECUTED: &[(&str, &str)] = &[
    ("/etc/cron*", JOBS),
    ("/etc/anacrontab", JOBS),
    ("/var/spool/cron", JOBS),
    ("/var/spool/at", JOBS),
    ("/etc/systemd", UNITS),
    ("/etc/init.d", UNITS),
    ("/etc/rc.*", UNITS),
    ("/etc/default", UNITS),
    ("/etc/sysconfig", UNITS),
    ("/etc/containers", UNITS),
    ("/etc/tmpfiles.d", UNITS),
    ("/run/systemd", UNITS),
    ("/run/tmpfiles.d", UNITS),
    ("/bin", PROGRAMS),
    ("/sbin", PROGRAMS),
    ("/lib", PROGRAMS),
    ("/lib64", PROGRAMS),
    ("/usr/bin", PROGRAMS),
    ("/usr/sbin", PROGRAMS),
    ("/usr/lib*", PROGRAMS),
    ("/usr/local/bin", PROGRAMS),
    ("/usr/local/sbin", PROGRAMS),
    ("/usr/local/lib*", PROGRAMS),
    ("/boot", PROGRAMS),
    ("/snap", PROGRAMS),
    ("/var/lib/snapd", PROGRAMS),
    ("/etc/alternatives", PROGRAMS),
    ("/var/lib/alternatives", PROGRAMS),
    ("/etc/ld.so.*", PROGRAMS),
    ("/etc/profile*", SHELLS),
    ("/etc/bash*", SHELLS),
    ("/etc/environment*", SHELLS),
    ("/etc/update-motd.d", SHELLS),
    ("/etc/passwd", ACCOUNTS),
    ("/etc/shadow", ACCOUNTS),
    ("/etc/group", ACCOUNTS),
    ("/etc/sudoers*", ACCOUNTS),
    ("/etc/pam.d", ACCOUNTS),
    ("/etc/authselect", ACCOUNTS),
    ("/etc/polkit-1", ACCOUNTS),
    ("/etc/sssd", ACCOUNTS),
    ("/var/lib/sss", ACCOUNTS),
    ("/etc/ssh", ACCOUNTS),
    ("/etc/apt", ROOT),
    ("/etc/crypto-policies", ROOT),
    ("/etc/dbus-1", ROOT),
    ("/etc/dkms", ROOT),
    ("/etc/dnf", ROOT),
    ("/etc/dracut.*", ROOT),
    ("/etc/grub.d", ROOT),
    ("/etc/initramfs-tools", ROOT),
    ("/etc/kernel", ROOT),
    ("/etc/logrotate.*", ROOT),
    ("/etc/modprobe.d", ROOT),
    ("/etc/netplan", ROOT),
    ("/etc/network", ROOT),
    ("/etc/networkd-dispatcher", ROOT),
    ("/etc/NetworkManager", ROOT),
    ("/etc/pki/rpm-gpg", ROOT),
    ("/etc/rpm", ROOT),
    ("/etc/selinux", ROOT),
    ("/etc/yum*", ROOT),
    ("/etc/udev", ROOT),
    ("/run/udev", ROOT),
    ("/var/lib/dkms", ROOT),
    ("/var/lib/dpkg", ROOT),
    ("/var/lib/rpm", ROOT),
    ("/var/lib/selinux", ROOT),
];

/// The names in a home directory that a login executes.
const START_UP_FILES: &[&[u8]] = &[
    b".bash_login",
    b".bash_logout",
    b".bash_profile",
    b".bashrc",
    b".bashrc.d",
    b".config",
    b".profile",
    b".zshenv",
    b".zshrc",
];

impl FilePath {
    /// Why a zone that has this path in this role could leave its confinement, or take the machine's secrets.
    pub fn hazard(&self, role: FileRole) -> Option<&'static str> {
        // A grant opens a built-in path only from within.
        let built_in = AREAS.iter().find(|(path, _)| self.is_within(path));
        let depth = components(self.as_bytes()).count();
        match built_in.map(|(path, area)| (area, depth - components(path.as_bytes()).count())) {
            // That lets the zone run only what it may read there anyway.
            Some((_, 0)) if role == FileRole::Execute => return None,
            Some((Area::Dsi, _)) => return Some("it holds DSI's own keys and configuration"),
            // An account gets only what its uid owns, and whatever runs as that uid enters the account.
            _ if role == FileRole::Own => return None,
            Some((Area::Secret, _)) => return Some("it is one of the machine's secrets"),
            Some((Area::Engine, 0 | 1)) => return Some("it holds the data of all containers"),
            _ => {}
        }
        if !role.grants_write() {
            return None;
        }
        let executed = EXECUTED.iter().find(|(pattern, _)| self.overlaps(pattern));
        let names: Vec<&[u8]> = components(self.as_bytes()).collect();
        executed.map(|(_, reason)| *reason).or(match names[..] {
            _ if names.contains(&&b".ssh"[..]) => Some(ACCOUNTS),
            [b"root" | b"home"] | [b"home", _] => Some(SHELLS),
            [.., b".bashrc.d", _] => Some(SHELLS),
            [b"root", name] | [b"home", _, name] if START_UP_FILES.contains(&name) => Some(SHELLS),
            [b"dev"] => Some("it holds the machine's devices"),
            _ => None,
        })
    }

    /// Whether it is within a pattern's path, or covers it.
    fn overlaps(&self, pattern: &str) -> bool {
        match pattern.strip_suffix('*') {
            Some(start) if self.as_bytes().starts_with(start.as_bytes()) => true,
            _ => self.is_within(pattern) || is_within(pattern.as_bytes(), self.as_bytes()),
        }
    }
}
