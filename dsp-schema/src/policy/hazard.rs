// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The grants with which a zone could be left, or could read what belongs to others. Warnings and proposals use this one
//! list. No such list is complete, which is why a confined zone writes nothing that is not listed.

use super::files::FilePath;
use super::rule::Body;
use super::whole::Policy;
use dsi_engine::files::{AREAS, Area, components, is_within};
use dsi_engine::host::DNS_PORT;
use dsi_engine::image::FileRole;
use dsi_engine::outside::Address;
use dsi_engine::{ScId, SystemPermission};
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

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
    ("/etc/letsencrypt/renewal*", ROOT),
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

/// How the names in /dev of disks and of memory begin.
const RAW_DEVICES: &str = "dm- kmem loop md mem mmcblk nbd nvme port sd sg vd xvd";

/// The directories that hold the mail of all users.
const MAIL: &str = "/var/mail /var/spool/exim /var/spool/exim4/input /var/spool/mail /var/spool/mqueue \
    /var/spool/postfix/active /var/spool/postfix/deferred /var/spool/postfix/hold /var/spool/postfix/incoming";

/// How the names of the units begin whose job it is to handle that mail.
const MAIL_SERVERS: &str = "courier cyrus dovecot exim opensmtpd postfix sendmail";

/// The sockets that start programs on request: systemd's, D-Bus's and those of container runtimes.
const COMMANDING: [&str; 8] = [
    "/run/containerd/containerd.sock",
    "/run/crio/crio.sock",
    "/run/dbus/system_bus_socket",
    "/run/docker.sock",
    "/run/podman/podman.sock",
    "/run/systemd/io.systemd.Manager",
    "/run/systemd/private",
    "/run/user/0/bus",
];

/// Why a grant is dangerous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hazard {
    /// The zone could be left.
    WayOut(&'static str),
    /// The zone could read what belongs to others.
    ForeignData(&'static str),
}

impl Hazard {
    /// That of a grant of every AF_UNIX socket of `default`.
    pub const ALL_SOCKETS: Self = Self::WayOut(
        "this opens every AF_UNIX socket of default, so the zone can ask systemd to start programs outside the zone",
    );
    /// That of `trace` on another zone.
    pub const TRACE: Self = Self::WayOut(
        "with trace the zone can read the memory of the other zone's processes, and make them run its code",
    );

    /// The code of its warning.
    pub const fn code(self) -> &'static str {
        match self {
            Self::WayOut(_) => "way-out",
            Self::ForeignData(_) => "foreign-data",
        }
    }

    /// The consequence of the grant.
    pub const fn reason(self) -> &'static str {
        let (Self::WayOut(reason) | Self::ForeignData(reason)) = self;
        reason
    }

    /// That of an item of a `unix` list. The sockets of users' managers and of rootless runtimes have the same last names.
    pub fn of_socket(item: &str) -> Option<Self> {
        let commands = |socket: &&str| match item.strip_suffix('*') {
            Some(directory) => socket.starts_with(directory),
            None => match socket.rsplit_once('/') {
                Some((_, "private")) => item.ends_with("/systemd/private"),
                Some((_, name)) => item.rsplit('/').next() == Some(name),
                None => false,
            },
        };
        COMMANDING.iter().any(commands).then_some(Self::WayOut(
            "through this socket the zone can ask systemd or a container runtime to start programs outside the zone",
        ))
    }

    /// That of a system permission.
    pub fn of_permission(permission: SystemPermission) -> Option<Self> {
        use SystemPermission::{Boot, Bpf, Label, LoadModule, RawIo, SysAdmin};
        matches!(permission, Boot | Bpf | Label | LoadModule | RawIo | SysAdmin).then_some(Self::WayOut(
            "with this permission root can leave the zone, and many programs that ask for it work without it",
        ))
    }

    /// That of connections to an address outside, at these TCP ports or at all.
    pub fn of_address(address: IpAddr, ports: Option<(u16, u16)>) -> Option<Self> {
        let is_dns = ports == Some((DNS_PORT, DNS_PORT));
        (Address::of(address).is_metadata() && !is_dns).then_some(Self::ForeignData(
            "this is a cloud's metadata service, which gives the zone the machine's credentials and user data",
        ))
    }
}

/// What a policy says about whose a path is.
pub struct Owners<'p> {
    /// The zones to which each path is private.
    private: HashMap<&'p FilePath, Vec<ScId>>,
    /// The zones that logins enter.
    of_users: HashSet<ScId>,
    mail_servers: HashSet<ScId>,
}

impl<'p> Owners<'p> {
    /// Those of a policy.
    pub fn of(policy: &'p Policy) -> Self {
        let mut private: HashMap<_, Vec<_>> = HashMap::new();
        for (_, zone, listed) in policy.paths().filter(|(.., it)| it.role.closes()) {
            private.entry(&listed.path).or_default().push(zone);
        }
        let (mut of_users, mut mail_servers) = (HashSet::new(), HashSet::new());
        for rule in &policy.rules {
            if let Body::Workload { zone, selector, .. } = &rule.body {
                of_users.extend(selector.selects_a_user().then_some(*zone));
                let mut servers = MAIL_SERVERS.split(' ');
                let handles_mail = servers.any(|it| selector.whose.name.starts_with(it));
                mail_servers.extend(handles_mail.then_some(*zone));
            }
        }
        Self {
            private,
            of_users,
            mail_servers,
        }
    }

    /// Why it is dangerous for a zone to have a path in this role.
    pub fn hazard(&self, zone: ScId, path: &FilePath, role: FileRole) -> Option<Hazard> {
        let names = Vec::from_iter(components(path.as_bytes()));
        // Logins enter the zone of their user, so only that zone runs what lies in its home.
        let is_own_home = matches!(names[..], [b"home", _]) && self.of_users.contains(&zone);
        if is_own_home && role == FileRole::Private {
            return None;
        }
        if let Some(reason) = path.hazard(role) {
            return Some(Hazard::WayOut(reason));
        }
        if role == FileRole::Own {
            return None;
        }
        let owners = path.ancestors().find_map(|it| self.private.get(&it));
        let is_home = matches!(names[..], [] | [b"home" | b"root"] | [b"home", _]);
        let is_mail = MAIL.split(' ').any(|it| {
            // A single mailbox is some user's, but not everybody's.
            is_within(it.as_bytes(), path.as_bytes())
                || (path.is_within(it) && !it.ends_with("/mail"))
        });
        let reason = match owners {
            Some(owners) if owners.contains(&zone) && !is_mail => return None,
            _ if is_home && !is_own_home => {
                "it holds whole home directories, with their users' keys"
            }
            _ if matches!(names[..], [b"root", b".ssh", ..]) => "it holds root's keys",
            _ if matches!(names[..], [b"home", _, b".ssh", ..])
                && !self.of_users.contains(&zone) =>
            {
                "it holds a user's keys"
            }
            _ if is_mail && !self.mail_servers.contains(&zone) => "it holds everybody's mail",
            Some(owners) if !owners.contains(&zone) => "it is private to another zone",
            _ => return None,
        };
        Some(Hazard::ForeignData(reason))
    }
}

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
        let device = self.as_bytes().strip_prefix(b"/dev/").unwrap_or_default();
        if (RAW_DEVICES.split(' ')).any(|it| device.starts_with(it.as_bytes())) {
            return Some("it is a disk or memory, where no file rule applies");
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
            [b"root", b".config", b"systemd", ..] | [b"home", _, b".config", b"systemd", ..] => {
                Some(UNITS)
            }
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
