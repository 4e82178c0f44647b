// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the ports and AF_UNIX sockets that services listen on, from the tables in the root's own /proc. An image that is
//! not running has none, and this machine's tables are never used for another root. Ephemeral ports are left out, because
//! they change.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    path::{Path, PathBuf},
};

use dsi_engine::protocols::SCTP;
use dsp_schema::policy::is_socket_path;
use procfs::{
    FromRead, FromReadSI, ProcessCGroups, current_system_info,
    net::{TcpNetEntries, TcpState, UdpNetEntries, UnixNetEntries},
    process::FDTarget,
};

use super::{root::Root, sctp};

const TCP: u8 = 6;
const UDP: u8 = 17;

/// A port that a service listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub struct Port {
    /// `tcp`, `udp` or `sctp`.
    pub protocol: &'static str,
    /// The port number.
    pub number: u16,
}

impl Port {
    /// The TCP port with this number.
    pub(crate) fn tcp(number: u16) -> Self {
        Self {
            protocol: "tcp",
            number,
        }
    }

    /// The UDP port with this number.
    pub(crate) fn udp(number: u16) -> Self {
        Self {
            protocol: "udp",
            number,
        }
    }

    /// The SCTP port with this number.
    pub(crate) fn sctp(number: u16) -> Self {
        Self {
            protocol: "sctp",
            number,
        }
    }

    /// Whether this port is a TCP port.
    pub(crate) fn is_tcp(self) -> bool {
        self.protocol == "tcp"
    }

    /// The port's IP protocol number.
    pub(crate) fn ip_protocol(self) -> u8 {
        match self.protocol {
            "tcp" => TCP,
            "sctp" => SCTP,
            _ => UDP,
        }
    }
}

/// What a service listens on.
#[derive(Clone, Debug, Default)]
pub struct Listeners {
    /// The ports, each with whether it is bound to loopback addresses only.
    pub ports: BTreeMap<Port, bool>,
    /// The names of the AF_UNIX sockets.
    pub unix: BTreeSet<String>,
    /// The servers to which a running service has opened SCTP associations.
    pub sctp_servers: BTreeSet<sctp::Server>,
}

impl Listeners {
    /// Adds a port, which may be there already with another address.
    pub(crate) fn add_port(&mut self, port: Port, loopback: bool) {
        *self.ports.entry(port).or_insert(loopback) &= loopback;
    }

    /// Adds an AF_UNIX socket, unless a rule could not name it.
    pub(crate) fn add_unix(&mut self, path: &str) {
        let plain = |c: char| c.is_ascii_alphanumeric() || "/@._-+:".contains(c);
        let name = path.strip_suffix("/*").unwrap_or(path);
        if is_socket_path(path) && name.chars().all(plain) {
            self.unix.insert(match path.strip_prefix("/var/run/") {
                Some(rest) => format!("/run/{rest}"),
                None => path.to_owned(),
            });
        }
    }

    /// Adds all ports and sockets of `other`.
    pub(crate) fn extend(&mut self, other: &Self) {
        for (port, loopback) in &other.ports {
            self.add_port(*port, *loopback);
        }
        self.unix.extend(other.unix.iter().cloned());
    }
}

/// Whether the root directory belongs to another system, but its /proc shows this machine's processes and network.
pub(crate) fn is_foreign(root: &Root) -> bool {
    root.path() != Path::new("/") && root.is_procfs(Path::new("/proc"))
}

/// What each running unit listens on. A template has the sockets of all its instances.
pub(crate) fn listening(root: &Root) -> BTreeMap<String, Listeners> {
    let mut units: BTreeMap<String, Listeners> = BTreeMap::new();
    let proc = Path::new("/proc");
    if is_foreign(root) {
        return units;
    }
    let (sockets, unix) = (sockets(root, proc), unix_sockets(root, proc));
    let servers = sctp::servers(root, proc);
    // Ignore errors: a process that exits during the scan has no ports, and those of an unreadable process are unknown.
    for process in root.names(proc).unwrap_or_default() {
        if !process.bytes().all(|byte| byte.is_ascii_digit()) {
            continue;
        }
        let process = proc.join(process);
        let Some(unit) = unit_of(root, &process) else {
            continue;
        };
        for inode in socket_inodes(root, &process) {
            let listeners = units.entry(unit.clone()).or_default();
            let opened = servers.get(&inode).into_iter().flatten();
            listeners.sctp_servers.extend(opened.cloned());
            if let Some((port, loopback)) = sockets.get(&inode) {
                listeners.add_port(*port, *loopback);
            } else if let Some(path) = unix
                .get(&inode)
                .and_then(|it| stable_name(root, &process, it))
            {
                listeners.add_unix(&path);
            }
        }
    }
    for (unit, listeners) in units.clone() {
        let all = units.entry(template(&unit)).or_default();
        all.extend(&listeners);
        all.sctp_servers.extend(listeners.sctp_servers);
    }
    units
}

/// What systemd listens on for the active socket units.
pub(crate) fn of_systemd(root: &Root) -> Listeners {
    let mut listeners = Listeners::default();
    if is_foreign(root) {
        return listeners;
    }
    let (proc, process) = (Path::new("/proc"), Path::new("/proc/1"));
    let (sockets, unix) = (sockets(root, proc), unix_sockets(root, proc));
    for inode in socket_inodes(root, process) {
        listeners.ports.extend(sockets.get(&inode).copied());
        let path = unix
            .get(&inode)
            .and_then(|name| stable_name(root, process, name));
        if let Some(path) = path {
            listeners.add_unix(&path);
        }
    }
    listeners
}

/// The inodes of a process's sockets.
pub(crate) fn socket_inodes(root: &Root, process: &Path) -> Vec<u64> {
    let descriptors = process.join("fd");
    let inode = |descriptor| {
        let target = root.link(&descriptors.join(descriptor)).ok()??;
        match target.to_str()?.parse() {
            Ok(FDTarget::Socket(inode)) => Some(inode),
            _ => None,
        }
    };
    let names = root.names(&descriptors).unwrap_or_default();
    names.into_iter().filter_map(inode).collect()
}

/// The listening sockets by inode, each with whether it is bound to loopback. `proc` is /proc, or /proc/PID for that
/// process's network namespace.
pub(crate) fn sockets(root: &Root, proc: &Path) -> HashMap<u64, (Port, bool)> {
    let ephemeral = ephemeral(root, Path::new("/proc"));
    let table = |name: &str| {
        root.read(&proc.join(name))
            .ok()
            .flatten()
            .unwrap_or_default()
    };
    let mut sockets = HashMap::from_iter(sctp::listeners(root, proc));
    let mut add = |inode: u64, port: fn(u16) -> Port, at: SocketAddr| {
        if at.port() != 0 && !ephemeral.contains(&at.port()) {
            sockets.insert(inode, (port(at.port()), is_loopback(at.ip())));
        }
    };
    // `/proc/net` links to the reader's own network namespace; in a plain file tree it is a directory.
    for name in ["net/tcp", "net/tcp6"] {
        if let Ok(TcpNetEntries(entries)) =
            TcpNetEntries::from_read(table(name).as_bytes(), current_system_info())
        {
            for entry in entries
                .into_iter()
                .filter(|entry| entry.state == TcpState::Listen)
            {
                add(entry.inode, Port::tcp, entry.local_address);
            }
        }
    }
    for name in ["net/udp", "net/udp6"] {
        if let Ok(UdpNetEntries(entries)) =
            UdpNetEntries::from_read(table(name).as_bytes(), current_system_info())
        {
            // A UDP socket with a peer belongs to a client.
            for entry in entries
                .into_iter()
                .filter(|entry| entry.remote_address.port() == 0)
            {
                add(entry.inode, Port::udp, entry.local_address);
            }
        }
    }
    sockets
}

/// The names that AF_UNIX sockets were bound to, by inode.
fn unix_sockets(root: &Root, proc: &Path) -> HashMap<u64, PathBuf> {
    let table = root.read(&proc.join("net/unix")).ok().flatten();
    let entries = UnixNetEntries::from_read(table.unwrap_or_default().as_bytes());
    let entries = entries.map_or_else(|_| Vec::new(), |UnixNetEntries(entries)| entries);
    let named = entries.into_iter();
    named.filter_map(|it| Some((it.inode, it.path?))).collect()
}

/// How a rule names a socket of a process; `None` for abstract names and those in /tmp, which are often random.
fn stable_name(root: &Root, process: &Path, name: &Path) -> Option<String> {
    let mut path = name.to_owned();
    if name.is_relative() && !name.to_str()?.starts_with('@') {
        // Postfix binds `public/showq` in its working directory. Rules match the absolute path.
        let directory = root.link(&process.join("cwd")).ok()??;
        path = root.real(&directory.join(name)).ok()??;
    }
    if !path.starts_with("/run") && !path.starts_with("/var") {
        return None;
    }
    // Rules match the name that was bound. HAProxy, for one, binds a name with its pid and then renames it.
    if matches!(root.real(&path), Ok(None)) {
        path.set_file_name("*");
    }
    path.to_str().map(str::to_owned)
}

/// Whether an address is a loopback address, also in IPv4-mapped form.
pub(crate) fn is_loopback(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}

fn ephemeral(root: &Root, proc: &Path) -> RangeInclusive<u16> {
    let text = root.read(&proc.join("sys/net/ipv4/ip_local_port_range"));
    let bounds: Vec<u16> = text
        .ok()
        .flatten()
        .unwrap_or_default()
        .split_whitespace()
        .filter_map(|word| word.parse().ok())
        .collect();
    match bounds[..] {
        [first, last] => first..=last,
        _ => 32768..=60999,
    }
}

/// The service that a process belongs to, according to its cgroup.
pub(crate) fn unit_of(root: &Root, process: &Path) -> Option<String> {
    let text = root.read(&process.join("cgroup")).ok().flatten()?;
    let ProcessCGroups(groups) = ProcessCGroups::from_read(text.as_bytes()).ok()?;
    groups.iter().find_map(|group| {
        // Services below user@.service belong to a user's own service manager, not to the system.
        let mut below_user = false;
        let mut unit = None;
        for part in PathBuf::from(&group.pathname).components() {
            let part = part.as_os_str().to_string_lossy();
            below_user |= part.starts_with("user@") || part == "user.slice";
            if part.ends_with(".service") {
                unit = Some(part.into_owned());
            }
        }
        unit.filter(|_| !below_user)
    })
}

/// The unit file of the service that this process runs in, if the root is the running system's.
pub(crate) fn own_unit(root: &Root) -> Option<String> {
    let unit = unit_of(root, Path::new("/proc/self")).filter(|_| !is_foreign(root));
    unit.map(|it| template(&it))
}

/// The unit file of an instance: `a@b.service` is made from `a@.service`.
pub(crate) fn template(unit: &str) -> String {
    match (unit.split_once('@'), unit.rsplit_once('.')) {
        (Some((name, _)), Some((_, kind))) => format!("{name}@.{kind}"),
        _ => unit.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instance_maps_to_its_template() {
        assert_eq!(
            template("postgresql@15-main.service"),
            "postgresql@.service"
        );
        assert_eq!(template("nginx.service"), "nginx.service");
    }

    #[test]
    fn this_machines_proc_is_not_read_through_another_root() {
        // Open a socket and check that the real /proc lists it, so that its absence under another root is meaningful.
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let directory = tempfile::tempdir().unwrap();
        let of_this_machine = Root::open(Path::new("/")).unwrap();
        let proc = Path::new("/proc");
        let port = format!(":{:04X} ", socket.local_addr().unwrap().port());
        let own = of_this_machine.read(&proc.join("net/tcp")).unwrap();
        assert!(own.unwrap().contains(&port));
        assert!(of_this_machine.is_procfs(proc));
        std::os::unix::fs::symlink("/proc", directory.path().join("proc")).unwrap();
        let image = Root::open(directory.path()).unwrap();
        assert_eq!(image.read(&proc.join("net/tcp")).unwrap(), None);
        assert!(!image.is_procfs(proc));
        // A procfs that is really mounted inside a root is detected.
        assert!(Root::open(proc).unwrap().is_procfs(Path::new("/")));
    }

    #[test]
    fn a_port_is_local_only_if_each_of_its_sockets_is() {
        let mut listeners = Listeners::default();
        listeners.add_port(Port::tcp(80), true);
        assert!(listeners.ports[&Port::tcp(80)]);
        listeners.add_port(Port::tcp(80), false);
        assert!(!listeners.ports[&Port::tcp(80)]);
        assert!(is_loopback("::ffff:127.0.0.1".parse().unwrap()));
        assert!(!is_loopback("::".parse().unwrap()));
    }
}
