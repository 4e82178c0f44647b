// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The checks of this machine's manager, module and server. They need no profile and no leader.

use std::{
    fs, io,
    net::{SocketAddr, TcpStream, ToSocketAddrs as _, UdpSocket},
    path::Path,
    time::Duration,
};

use dsi_api::v1::{Concern, PathLapse};
use dsi_bootstrap::directory as server_directory;
use dsi_netlink::{Mode, Netlink, NetlinkError};
use dsi_node::{files::NodeFiles, preflight};
use dsi_storage::files;
use dsi_transport::address::ServerAddress;
use zeroize::Zeroizing;

use super::{
    expiry,
    findings::{Findings, Subject},
    links, units,
};
use crate::commands::shared::ssd;
use crate::{client::login::SYSTEM_PROFILE, pkcs11::is_token, signing_key::SIGNER_KEY};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The directories that are closed to zones. Each may be a symbolic link.
const CLOSED: [&str; 4] = [
    "/etc/dsi",
    "/var/lib/dsi",
    dsi_node::config::DEFAULT_DIRECTORY,
    server_directory::DEFAULT_DIRECTORY,
];

const AS_ROOT: &str = "run `dsictl doctor` as root";

/// Whether this machine is a node or a server, as shown by the existence of a file in that daemon's directory.
fn has_role(scope: &'static str, file: &Path, found: &mut Findings) -> bool {
    match file.try_exists() {
        Ok(true) => {
            found.checked.push(scope);
            return true;
        }
        Ok(false) => found.skip(scope, format!("{} does not exist", file.display())),
        Err(error) => found.skip(scope, format!("{}: {error}; {AS_ROOT}", file.display())),
    }
    false
}

/// Reports what SELinux denies to DSI's programs.
pub fn check_selinux(found: &mut Findings) {
    let mut this = found.about("this machine");
    for it in preflight::check_selinux(Path::new("/")).findings {
        match it.severity {
            preflight::Severity::Obstacle => this.problem(it.code, it.message, it.fix),
            _ => this.warning(it.code, it.message, it.fix),
        }
    }
}

/// Checks the manager and the module, if this machine has joined a cluster. Returns the manager's servers.
pub fn check_node(directory: &Path, profile: &Path, found: &mut Findings) -> Vec<ServerAddress> {
    if !has_role("node", &directory.join("node.json"), found) {
        return Vec::new();
    }
    links::check(&NodeFiles::new(directory), found);
    super::accounts::check(&NodeFiles::new(directory), found);
    super::secrets::check(&NodeFiles::new(directory), found);
    let mut this = found.about("this node");
    units::check(&NodeFiles::new(directory), &mut this);
    check_signing_key(profile, &mut this);
    if profile != Path::new(SYSTEM_PROFILE) {
        check_signing_key(Path::new(SYSTEM_PROFILE), &mut this);
    }
    let node = match NodeFiles::new(directory).identity() {
        Ok(identity) => identity.node,
        Err(error) => {
            this.problem(
                "node-directory",
                error,
                format!("{AS_ROOT}; if the file is damaged, re-enrol the node"),
            );
            return Vec::new();
        }
    };
    expiry::check(&NodeFiles::new(directory), &node.name, &mut this);
    let is_up = is_running("smd", directory, dsi_node::config::DEFAULT_DIRECTORY);
    if is_up {
        check_closed(directory, &CLOSED, &mut this);
    } else {
        this.problem(
            "manager-stopped",
            "smd is not running",
            "run `systemctl start smd`; if it fails, see `journalctl -u smd`",
        );
    }
    match Netlink::open().and_then(|mut module| Ok((module.status()?, module.lapses()?))) {
        Ok((status, lapses)) => {
            let is_foreign = status.cluster.is_some_and(|it| (&it, status.snid) != (node.cluster.as_bytes(), node.snid));
            check_module(status.mode, is_foreign, &mut this);
            for lapse in lapses.iter().map(PathLapse::from) {
                this.problem(PathLapse::CODE, lapse.message(), lapse.fix());
            }
        }
        Err(NetlinkError::ModuleNotLoaded) => this.problem(
            "module-missing",
            "the kernel module is not loaded, so no policy is enforced",
            "run `modprobe dsm`; if it fails, see `journalctl -k`, and install the module for this kernel",
        ),
        Err(error) => this.problem("module-error", error, format!("{AS_ROOT}, and see `journalctl -k`")),
    }
    let configured = match dsi_node::config::Config::load(directory, None, None) {
        Ok(config) => config.servers,
        Err(error) => {
            let verb = if is_up { "reload" } else { "start" };
            this.problem(
                "manager-configuration",
                error.to_string().trim_end(),
                format!("correct the file, then run `systemctl {verb} smd`"),
            );
            None
        }
    };
    let servers = configured.unwrap_or(node.servers);
    let error_of = |server| Some(format!("{server} ({})", connect(server).err()?));
    if let Some(errors) = servers.iter().map(error_of).collect::<Option<Vec<_>>>() {
        this.problem(
            "servers-unreachable",
            format!(
                "no server accepts a connection; tried {}",
                errors.join(", ")
            ),
            "check that ssd runs there, then DNS, firewalls, and `servers` in smd.toml",
        );
    }
    servers
}

/// Warns if a profile holds a signing key itself, and not only the URI of one in a token.
fn check_signing_key(profile: &Path, this: &mut Subject<'_>) {
    let key = profile.join(SIGNER_KEY);
    let text = files::read(&key, 64 << 10).map(Zeroizing::new);
    if text.is_ok_and(|it| !str::from_utf8(&it).is_ok_and(is_token)) {
        this.warning(
            "signing-key-on-node",
            format!("{} signs policies, so an attacker with root on this node controls all nodes", key.display()),
            "move the profile to a machine that runs no services, or keep the key in a PKCS #11 token",
        );
    }
}

/// Warns if a daemon's directory is in none of the `closed` ones.
fn check_closed(directory: &Path, closed: &[&str], this: &mut Subject<'_>) {
    let mut closed = closed.iter().flat_map(fs::canonicalize);
    if directory
        .canonicalize()
        .is_ok_and(|real| !closed.any(|it| real.starts_with(it)))
    {
        this.warning(
            "directory-not-closed",
            format!("{} is outside /var/lib/dsi, so root in a zone can read the keys in it", directory.display()),
            "stop the daemon and move its directory to /var/lib/dsi, where `node` and `server` may be symbolic links to another disk",
        );
    }
}

fn check_module(mode: Mode, is_foreign: bool, this: &mut Subject<'_>) {
    const GET_POLICY: &str =
        "if the cluster has a policy, see `journalctl -u smd`; otherwise run `dsictl policy apply`";
    if is_foreign {
        this.problem(
            "module-foreign",
            "the module was configured for another cluster or SnID",
            "reboot this node",
        );
    }
    match mode {
        Mode::Closed => this.problem(
            "module-closed",
            "the module has no policy, and denies everything but management",
            GET_POLICY,
        ),
        Mode::NoPolicy => this.warning(
            "module-open",
            "the module has no policy, and allows everything",
            GET_POLICY,
        ),
        _ => {}
    }
}

/// Checks the server or arbiter, if this machine has one, or should have one because it is among the `servers`.
pub fn check_server(directory: &Path, servers: &[ServerAddress], found: &mut Findings) {
    let files =
        [server_directory::SERVER, server_directory::STORE].map(|name| directory.join(name));
    if let Some(missing) = files
        .iter()
        .find(|it| it.try_exists().is_ok_and(|exists| !exists))
    {
        let is_down_here = |server: &&ServerAddress| is_local(server) && connect(server).is_err();
        let message = match files.iter().any(|it| it.exists()) {
            true => Some(format!("{} is missing", missing.display())),
            false => servers.iter().find(is_down_here).map(|server| {
                let directory = directory.display();
                format!("{server} is this machine, but {directory} has no server's data")
            }),
        };
        if let Some(message) = message {
            found.checked.push("server");
            return found.about("this server").problem(
                "server-data-missing",
                message,
                "mount its disk; if the data is lost, replace the server with `dsictl server add`, or run `ssd restore`",
            );
        }
    }
    if !has_role("server", &files[0], found) {
        return;
    }
    let (concerns, configuration_error) = ask_ssd(directory).unwrap_or_else(|error| {
        found.about("this server").problem(
            "server-files",
            format!("`ssd` could not check its files: {error}"),
            "install ssd and dsictl of the same release",
        );
        Default::default()
    });
    for concern in concerns {
        found.concern(&concern.into());
    }
    let mut this = found.about("this server");
    if is_running("ssd", directory, server_directory::DEFAULT_DIRECTORY) {
        check_closed(directory, &CLOSED, &mut this);
    } else {
        this.problem(
            "server-stopped",
            "ssd is not running",
            "run `systemctl start ssd`; if it fails, see `journalctl -u ssd`",
        );
    }
    if let Some(error) = configuration_error {
        this.problem(
            "server-configuration",
            error.trim_end(),
            "correct the file, or ssd will not start again",
        );
    }
}

/// Runs `ssd check`, and returns the concerns about the server's disk and certificate, and the error in its configuration.
fn ask_ssd(directory: &Path) -> io::Result<(Vec<Concern>, Option<String>)> {
    let output = ssd::command()?
        .args(["check", "--dir"])
        .arg(directory)
        .output()?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        let message = message.lines().next().unwrap_or_default();
        return Err(io::Error::other(format!("{}: {message}", output.status)));
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Connects to any address of a server, or returns the last error.
fn connect(server: &ServerAddress) -> io::Result<()> {
    let mut result = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in (server.host(), server.port()).to_socket_addrs()? {
        result =
            result.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).map(drop));
    }
    result
}

/// Whether a server's address is one of this machine's. Connecting a UDP socket only looks up the route.
fn is_local(server: &ServerAddress) -> bool {
    let is_source = |address: SocketAddr| {
        let socket = UdpSocket::bind(if address.is_ipv4() {
            "0.0.0.0:0"
        } else {
            "[::]:0"
        })?;
        socket.connect(address)?;
        io::Result::Ok(address.ip().is_loopback() || socket.local_addr()?.ip() == address.ip())
    };
    let addresses = (server.host(), server.port()).to_socket_addrs();
    addresses
        .into_iter()
        .flatten()
        .any(|it| is_source(it).unwrap_or(false))
}

/// Whether the daemon `program` is running with the state directory `directory`, under any service manager or none.
fn is_running(program: &str, directory: &Path, default: &str) -> bool {
    let wanted = directory.canonicalize().ok();
    let mut processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes.any(|process| {
        let command = fs::read_to_string(process.path().join("cmdline")).unwrap_or_default();
        directory_of(&command, program, default)
            .is_some_and(|it| process.path().join("cwd").join(it).canonicalize().ok() == wanted)
    })
}

/// The state directory that a process's command line selects, if the process runs `program`.
fn directory_of<'a>(command: &'a str, program: &str, default: &'a str) -> Option<&'a str> {
    let mut words = command.split('\0').flat_map(|word| word.splitn(2, '='));
    if Path::new(words.next()?).file_name()? != program {
        return None;
    }
    let mut rest = words.skip_while(|word| !["--dir", "--data-dir"].contains(word));
    Some(rest.nth(1).unwrap_or(default))
}

#[cfg(test)]
mod tests {
    use super::{super::findings::Severity::*, *};

    #[test]
    fn command_line_names_the_daemon_and_its_directory() {
        for (command, directory) in [
            ("/usr/sbin/smd\0run\0", Some("/default")),
            ("smd\0run\0--dir\0/a\0", Some("/a")),
            ("smd\0run\0--dir=/a\0", Some("/a")),
            ("man\0smd\0", None),
            ("", None),
        ] {
            assert_eq!(directory_of(command, "smd", "/default"), directory);
        }
    }

    #[test]
    fn daemon_directory_must_be_in_a_closed_one_or_be_linked_from_it() {
        let top = tempfile::tempdir().unwrap();
        let path = |name: &str| top.path().join(name).display().to_string();
        for name in ["dsi/second", "disk", "elsewhere"] {
            fs::create_dir_all(path(name)).unwrap();
        }
        std::os::unix::fs::symlink(path("disk"), path("dsi/node")).unwrap();
        let codes = |name: &str| {
            let mut found = Findings::default();
            check_closed(
                path(name).as_ref(),
                &[&path("dsi"), &path("dsi/node")],
                &mut found.about("node"),
            );
            found.codes()
        };
        assert_eq!(codes("dsi/second"), []);
        assert_eq!(codes("disk"), []);
        assert_eq!(codes("elsewhere"), [(Warning, "directory-not-closed")]);
    }

    #[test]
    fn module_needs_a_policy_and_the_identity_of_this_node() {
        let codes = |mode, is_foreign| {
            let mut found = Findings::default();
            check_module(mode, is_foreign, &mut found.about("node"));
            found.codes()
        };
        assert_eq!(codes(Mode::Enforcing, false), []);
        assert_eq!(codes(Mode::Enforcing, true), [(Problem, "module-foreign")]);
        assert_eq!(codes(Mode::Closed, false), [(Problem, "module-closed")]);
        assert_eq!(codes(Mode::NoPolicy, false), [(Warning, "module-open")]);
    }
}
