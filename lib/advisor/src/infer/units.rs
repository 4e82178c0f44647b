// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the services of the installed packages from their unit files, as systemd does: the administrator's units override
//! a package's, and drop-ins apply. What a unit does at run time is not examined.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::{Path, PathBuf},
};

use dsp_schema::policy::cgroup_of_slice;

use super::{
    error::InferError,
    package::Package,
    packages::Packages,
    ports::{Listeners, Port, is_loopback, own_unit, template},
    recipe::Match,
    root::Root,
};
use crate::system_units::{DHCP_CLIENTS, is_login_unit, stem};

/// The unit directories, in order of precedence. /run is left out, because units made at run time are not installed.
const DIRECTORIES: [&str; 4] = [
    "/etc/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];
/// Where a program without a path is looked for.
const PATH: [&str; 4] = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin"];

/// Packages whose services serve the whole system, or start other people's programs, which would inherit their zone.
/// Zones reach the services that look up users and hosts only in `default`.
const INFRASTRUCTURE: &[&str] = &[
    "audit",
    "containerd",
    "containerd.io",
    "containernetworking-plugins",
    "cri-o",
    "dbus",
    "dbus-broker",
    "dbus-daemon",
    "docker-ce",
    "docker.io",
    "gssproxy",
    "kubelet",
    "netavark",
    "nfs-common",
    "nfs-kernel-server",
    "nfs-utils",
    "nscd",
    "nslcd",
    "nss-pam-ldapd",
    "podman",
    "rhc",
    "rpcbind",
    "snapd",
    "subscription-manager",
];

/// How the names of further such packages begin.
const INFRASTRUCTURE_PREFIXES: [&str; 3] = ["libvirt-daemon", "sssd", "systemd"];

/// Programs that start containers. Only a runtime in `default` can put a container into its own zone.
const CONTAINER_PROGRAMS: &str = "containerd ctr docker docker-compose dockerd k0s k3s kubelet nerdctl podman podman-compose rke2";

const ONE_SHOT: &str = "it is a one-shot service; name it with --unit to give it a zone";

const IDLE: &str = "it is neither running nor enabled; name it with --unit, or pass --all";

const UMBRELLA: &str = "it is a one-shot service that only starts the instances of its template";

/// Why a login service, a guest agent or a configuration agent stays in `default`.
pub(crate) const LOGIN: &str =
    "it is a login service or an agent: administrators' commands would inherit its zone";

/// Why the unit that runs the inference stays in `default`.
pub(crate) const OWN_UNIT: &str =
    "this command runs in it, and so would the commands that apply the policy";

/// A unit file's settings, in order, as (section, name, value).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unit(Vec<(String, String, String)>);

impl Unit {
    /// Parses a unit file according to systemd.syntax(7). Like systemd, this skips lines that are not settings.
    pub(crate) fn parse(text: &str) -> Self {
        let mut unit = Self::default();
        let mut section = String::new();
        let mut begun: Option<String> = None;
        for line in text.lines() {
            let trimmed = line.trim();
            // Comments may appear between the continuation lines of a setting.
            if trimmed.starts_with(['#', ';']) {
                continue;
            }
            let whole = match begun.take() {
                Some(begin) => begin + " " + trimmed,
                None => trimmed.to_owned(),
            };
            if let Some(begin) = whole.strip_suffix('\\') {
                begun = Some(begin.trim_end().to_owned());
                continue;
            }
            unit.line(&mut section, &whole);
        }
        if let Some(begin) = begun {
            unit.line(&mut section, &begin);
        }
        unit
    }

    fn line(&mut self, section: &mut String, line: &str) {
        if let Some(name) = line
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'))
        {
            name.clone_into(section);
        } else if let Some((name, value)) = line.split_once('=') {
            self.0.push((
                section.clone(),
                name.trim_end().to_owned(),
                value.trim_start().to_owned(),
            ));
        }
    }

    /// The values of a list setting. An empty value resets the list.
    pub(crate) fn list(&self, section: &str, name: &str) -> Vec<&str> {
        let mut values = Vec::new();
        for (of, setting, value) in &self.0 {
            if (of.as_str(), setting.as_str()) == (section, name) {
                if value.is_empty() {
                    values.clear();
                } else {
                    values.push(value.as_str());
                }
            }
        }
        values
    }

    /// The value of a setting whose last assignment wins.
    pub(crate) fn last(&self, section: &str, name: &str) -> Option<&str> {
        self.list(section, name).last().copied()
    }

    /// Whether a boolean setting is true.
    pub(crate) fn on(&self, section: &str, name: &str) -> bool {
        let value = self.last(section, name).map(str::to_ascii_lowercase);
        matches!(
            value.as_deref(),
            Some("1" | "yes" | "y" | "true" | "t" | "on")
        )
    }
}

/// A service that is installed.
#[derive(Debug)]
pub struct Service {
    /// The name of the service's unit file, or of one instance of a template.
    pub unit: String,
    /// The package that installs the service; `None` if the administrator wrote the unit.
    pub package: Option<String>,
    /// The program that the service executes; the unit's literal text if the path is only known at run time.
    pub program: PathBuf,
    /// The path of the cgroup that the service runs in.
    pub cgroup: String,
    /// The uid that the service starts with; `None` if it is only known at run time.
    pub user: Option<u32>,
    /// Why the service stays in the default zone, if it does.
    pub stays: Option<String>,
    /// The socket units that start the service.
    pub socket_units: Vec<String>,
    /// The ports and sockets that the socket units listen on.
    pub listeners: Listeners,
    /// The names of the capabilities that the unit requests.
    pub capabilities: BTreeSet<String>,
    /// All settings of the unit.
    pub settings: Unit,
    /// The service's recipe, if it has one.
    pub recipe: Option<Match>,
}

impl Service {
    /// Whether neither a package nor a recipe says what kind of service it is.
    pub(crate) fn is_unknown(&self) -> bool {
        self.package.is_none() && self.recipe.is_none()
    }
}

/// A service's name with its suffix.
pub(crate) fn full_name(name: &str) -> String {
    format!("{}.service", name.trim_end_matches(".service"))
}

/// The instance in the name of a service: `b` of `a@b.service`. A template and a pattern have none.
pub(crate) fn instance_of(unit: &str) -> Option<&str> {
    let (_, instance) = unit.strip_suffix(".service")?.split_once('@')?;
    (!instance.is_empty() && !instance.contains(['*', '/'])).then_some(instance)
}

/// Whether a name, with or without its suffix, is that of a service. The name of a template covers its instances.
pub(crate) fn is_called(unit: &str, name: &str) -> bool {
    let name = full_name(name).replace("@*.", "@.");
    // `postgresql.service` only starts the instances of `postgresql@.service`.
    name == unit || name == template(unit) || name == full_name(stem(unit))
}

/// All services, by the name of their units, with those of the `instances` whose templates are installed. A one-shot
/// service can have a zone only if it is among the `chosen`.
pub(crate) fn services(
    root: &Root,
    packages: &Packages,
    chosen: &[String],
    instances: &BTreeSet<String>,
) -> Result<Vec<Service>, InferError> {
    let mut named: BTreeMap<String, Option<&Package>> = BTreeMap::new();
    for package in packages.iter() {
        for file in &package.files {
            if let (Some(directory), Some(name)) = (file.parent(), file.file_name())
                && DIRECTORIES[1..].iter().any(|d| Path::new(d) == directory)
            {
                named.insert(name.to_string_lossy().into_owned(), Some(package));
            }
        }
    }
    for name in root.names(Path::new(DIRECTORIES[0]))? {
        let path = Path::new(DIRECTORIES[0]).join(&name);
        // Skip symbolic links: a link only aliases or enables a unit.
        if root.link(&path)?.is_none() && root.head(&path, 1)?.is_some() {
            named.entry(name).or_insert(None);
        }
    }
    for instance in instances {
        if let Some(&package) = named.get(&template(instance)) {
            named.entry(instance.clone()).or_insert(package);
        }
    }
    let sockets = sockets(root, named.keys().filter(|name| name.ends_with(".socket")))?;

    let passwd = root.read(Path::new("/etc/passwd"))?.unwrap_or_default();
    let own = own_unit(root);
    let mut services = Vec::new();
    for (name, &package) in &named {
        if !name.ends_with(".service") {
            continue;
        }
        let Some(unit) = effective(root, name)? else {
            continue;
        };
        let (socket_units, listeners) = sockets.get(name).cloned().unwrap_or_default();
        let program = program(root, &unit)?;
        let reason = match &program {
            Ok(path) if CONTAINER_PROGRAMS.split(' ').any(|it| path.ends_with(it)) => {
                Some("it starts containers, which get their own zones".to_owned())
            }
            other => other.clone().err(),
        };
        let reason = reason.or_else(|| (own == Some(template(name))).then(|| OWN_UNIT.to_owned()));
        let recipe = Match::of(&template(name), packages.database);
        let has_template = named.contains_key(&format!("{}@.service", stem(name)));
        let one_shot = match is_one_shot(&unit, package.is_some()) {
            true if has_template && !name.contains('@') && does_nothing(&unit) => Some(UMBRELLA),
            true if !chosen.iter().any(|it| is_called(name, it)) => Some(ONE_SHOT),
            _ => None,
        };
        let reason = reason.or(one_shot.map(str::to_owned));
        services.push(Service {
            stays: stays(root, name, &unit, package, recipe.is_some())?.or(reason),
            recipe,
            program: program.unwrap_or_default(),
            cgroup: cgroup(name, &unit),
            user: user(&unit, &passwd),
            capabilities: capabilities(&unit),
            package: package.map(|package| package.name.clone()),
            socket_units,
            listeners,
            unit: name.clone(),
            settings: unit,
        });
    }
    Ok(services)
}

/// The names of the units that the administrator has enabled, which include the instances of templates.
pub(crate) fn enabled(root: &Root) -> Result<Vec<String>, InferError> {
    wanted(root, Path::new(DIRECTORIES[0]))
}

/// The names of the units that the links in a unit directory start.
fn wanted(root: &Root, directory: &Path) -> Result<Vec<String>, InferError> {
    let mut units = Vec::new();
    for name in root.names(directory)? {
        if name.ends_with(".wants") || name.ends_with(".requires") {
            units.extend(root.names(&directory.join(name))?);
        }
    }
    Ok(units)
}

/// Leaves the services in `default` that neither run nor are enabled, by themselves or through a socket, timer or path.
pub(crate) fn leave_idle(root: &Root, services: &mut [Service]) -> Result<(), InferError> {
    let mut used = enabled(root)?;
    for directory in &DIRECTORIES[1..] {
        used.extend(wanted(root, Path::new(directory))?);
    }
    used.extend(
        super::in_use::processes(root)
            .into_iter()
            .map(|(unit, _)| unit),
    );
    // systemd has such a link for each active unit that has started a process, which few socket units do.
    let active = root.names(Path::new("/run/systemd/units"))?;
    used.extend(
        active
            .iter()
            .filter_map(|it| Some(it.strip_prefix("invocation:")?.to_owned())),
    );
    let name = |unit: &str| {
        unit.rsplit_once('.')
            .map_or(unit, |it| it.0)
            .split('@')
            .next()
            .unwrap_or_default()
            .to_owned()
    };
    let used = BTreeSet::from_iter(used.iter().map(|it| name(it)));
    let open = super::ports::of_systemd(root);
    for service in services.iter_mut().filter(|it| it.stays.is_none()) {
        let mut units = service.socket_units.iter().chain([&service.unit]);
        let own = &service.listeners;
        let is_used = units.any(|it| used.contains(&name(it)))
            || !own.unix.is_disjoint(&open.unix)
            || own.ports.keys().any(|port| open.ports.contains_key(port));
        service.stays = (!is_used).then(|| IDLE.to_owned());
    }
    Ok(())
}

/// The cgroup of a service. systemd puts the instances of a template in a slice of its name.
fn cgroup(name: &str, unit: &Unit) -> String {
    let own = unit.last("Service", "Slice").and_then(cgroup_of_slice);
    let slice = own.unwrap_or_else(|| match name.split_once('@') {
        Some((stem, _)) => format!("/system.slice/system-{}.slice", stem.replace('-', "\\x2d")),
        None => "/system.slice".to_owned(),
    });
    format!("{slice}/{name}")
}

/// The uid that a service starts with.
fn user(unit: &Unit, passwd: &str) -> Option<u32> {
    let Some(user) = unit.last("Service", "User") else {
        return (!unit.on("Service", "DynamicUser")).then_some(0);
    };
    let entry = || passwd.lines().find(|it| it.split(':').next() == Some(user));
    let by_name = || entry()?.split(':').nth(2)?.parse().ok();
    user.parse().ok().or_else(by_name)
}

/// A unit with its drop-ins applied; `None` if the unit is masked, an alias of another unit, or missing.
fn effective(root: &Root, name: &str) -> Result<Option<Unit>, InferError> {
    // An instance is made from its template, unless it has a file of its own.
    let mut names = vec![name.to_owned(), template(name)];
    names.dedup();
    let paths = names
        .iter()
        .flat_map(|name| DIRECTORIES.map(|directory| Path::new(directory).join(name)));
    let mut found = None;
    for path in paths {
        // A link to a different name is an alias, and a link to /dev/null masks the unit.
        if let Some(target) = root.link(&path)?
            && !names.iter().any(|name| target.ends_with(name))
        {
            return Ok(None);
        }
        if let Some(text) = root.read(&path)? {
            if text.trim().is_empty() {
                return Ok(None);
            }
            found = Some(Unit::parse(&text));
            break;
        }
    }
    let Some(mut unit) = found else {
        return Ok(None);
    };
    let kind = name.rsplit_once('.').map_or("", |(_, kind)| kind);
    let mut dropped: BTreeMap<String, PathBuf> = BTreeMap::new();
    // The unit's own drop-ins take precedence over those for its whole type, and earlier directories over later ones.
    for of in names.iter().map(String::as_str).chain([kind]) {
        for directory in DIRECTORIES {
            let path = Path::new(directory).join(format!("{of}.d"));
            for file in root.names(&path)? {
                if file.ends_with(".conf") {
                    dropped
                        .entry(file.clone())
                        .or_insert_with(|| path.join(file));
                }
            }
        }
    }
    for path in dropped.values() {
        if let Some(text) = root.read(path)? {
            unit.0.extend(Unit::parse(&text).0);
        }
    }
    Ok(Some(unit))
}

/// The socket units and what they listen on, by the service that they start.
fn sockets<'n>(
    root: &Root,
    names: impl Iterator<Item = &'n String>,
) -> Result<BTreeMap<String, (Vec<String>, Listeners)>, InferError> {
    let mut sockets: BTreeMap<String, (Vec<String>, Listeners)> = BTreeMap::new();
    for name in names {
        let Some(unit) = effective(root, name)? else {
            continue;
        };
        let stem = name.trim_end_matches(".socket");
        let service = match unit.last("Socket", "Service") {
            Some(service) => template(service),
            None if unit.on("Socket", "Accept") => format!("{stem}@.service"),
            None => format!("{stem}.service"),
        };
        let (units, listeners) = sockets.entry(service).or_default();
        units.push(name.clone());
        for setting in ["ListenStream", "ListenDatagram", "ListenSequentialPacket"] {
            let port = match (setting, unit.last("Socket", "SocketProtocol")) {
                ("ListenStream" | "ListenSequentialPacket", Some("sctp")) => Port::sctp,
                ("ListenStream", _) => Port::tcp,
                _ => Port::udp,
            };
            for value in unit.list("Socket", setting) {
                match listens(value) {
                    Some((number, loopback)) => listeners.add_port(port(number), loopback),
                    None => listeners.add_unix(&value.replace("%t", "/run")),
                }
            }
        }
    }
    Ok(sockets)
}

/// The port of `80`, `192.0.2.1:80` or `[::1]:80`, and whether only this machine reaches it.
fn listens(value: &str) -> Option<(u16, bool)> {
    if let Ok(number) = value.parse() {
        return Some((number, false));
    }
    let at: SocketAddr = value.parse().ok()?;
    Some((at.port(), is_loopback(at.ip())))
}

/// The file that a service executes first, or why the service cannot start.
fn program(root: &Root, unit: &Unit) -> Result<Result<PathBuf, String>, InferError> {
    let Some(command) = unit.list("Service", "ExecStart").first().copied() else {
        return Ok(Err("it has no ExecStart command".into()));
    };
    let Some(word) = first_word(command) else {
        return Ok(Ok(command.into()));
    };
    if unit.last("Service", "RootDirectory").is_some()
        || unit.last("Service", "RootImage").is_some()
    {
        return Ok(Ok(word.into()));
    }
    let candidates: Vec<PathBuf> = if word.starts_with('/') {
        vec![word.clone().into()]
    } else {
        PATH.iter()
            .map(|directory| Path::new(directory).join(&word))
            .collect()
    };
    for path in candidates {
        if let Some(real) = root.real(&path)? {
            return Ok(Ok(real));
        }
    }
    Ok(Err(format!("{word} does not exist")))
}

/// The program in a systemd.service(5) command line, without special prefixes such as `-`; `None` if it is only known
/// at run time.
fn first_word(command: &str) -> Option<String> {
    let command = command.trim_start_matches(['@', '-', ':', '+', '!', '|']);
    let word = match command.chars().next()? {
        quote @ ('"' | '\'') => command[1..].split(quote).next()?,
        _ => command.split_whitespace().next()?,
    };
    (!word.is_empty() && !word.contains(['%', '$', '\\'])).then(|| word.to_owned())
}

/// Why a service must stay in the default zone; `None` if it can have its own.
fn stays(
    root: &Root,
    name: &str,
    unit: &Unit,
    package: Option<&Package>,
    has_recipe: bool,
) -> Result<Option<String>, InferError> {
    if ["smd.service", "ssd.service"].contains(&name) {
        return Ok(Some(
            "it is one of DSI's own daemons, which run as management".into(),
        ));
    }
    if is_login_unit(name) || unit.last("Service", "PAMName").is_some() {
        return Ok(Some(LOGIN.into()));
    }
    if DHCP_CLIENTS.contains(&name) {
        return Ok(Some("it configures the network".into()));
    }
    if unit.last("Service", "BusName").is_some() {
        return Ok(Some(
            "it serves on the system bus, through which a zone could command systemd".into(),
        ));
    }
    if !name
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || ":_.-@\\".contains(c))
    {
        return Ok(Some("systemd does not accept its name".into()));
    }
    let Some(package) = package else {
        return Ok(None);
    };
    if package.base
        || INFRASTRUCTURE.contains(&package.name.as_str())
        || INFRASTRUCTURE_PREFIXES
            .iter()
            .any(|it| package.name.starts_with(it))
    {
        let name = &package.name;
        return Ok(Some(format!(
            "the package {name} is part of the operating system"
        )));
    }
    // Dovecot, for one, has a PAM configuration with sessions, but only checks passwords.
    if has_recipe {
        return Ok(None);
    }
    // A service's PAM configuration may come with another package, as Samba's does.
    let namesake = Path::new("/etc/pam.d").join(&package.name);
    for file in package.files.iter().chain([&namesake]) {
        if file.parent() == Some(Path::new("/etc/pam.d"))
            && root.read(file)?.is_some_and(|text| opens_sessions(&text))
        {
            return Ok(Some(format!(
                "the package {} opens PAM sessions ({}), which would inherit its zone",
                package.name,
                file.display()
            )));
        }
    }
    Ok(None)
}

fn is_one_shot(unit: &Unit, is_packaged: bool) -> bool {
    match unit.last("Service", "Type") {
        Some(kind) => kind == "oneshot",
        None => is_packaged && unit.on("Service", "RemainAfterExit"),
    }
}

/// Whether all of a service's commands are `true`.
fn does_nothing(unit: &Unit) -> bool {
    let mut programs = unit
        .list("Service", "ExecStart")
        .into_iter()
        .map(first_word);
    programs.all(|it| it.is_some_and(|it| Path::new(&it).ends_with("true")))
}

/// Whether a PAM configuration sets up sessions.
fn opens_sessions(text: &str) -> bool {
    text.lines().map(str::trim_start).any(|line| {
        line.trim_start_matches('-').starts_with("session")
            || line.starts_with("@include common-session")
    })
}

/// The capabilities that a unit requests or is limited to. An inverted list (`~`) only takes some away.
fn capabilities(unit: &Unit) -> BTreeSet<String> {
    let lists = ["AmbientCapabilities", "CapabilityBoundingSet"]
        .map(|setting| unit.list("Service", setting));
    let mut all = BTreeSet::new();
    for list in lists.concat() {
        for name in list.trim_start_matches('~').split_whitespace() {
            let name = name.to_ascii_uppercase();
            match list.starts_with('~') {
                true => all.remove(&name),
                false => all.insert(name),
            };
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_read_as_systemd_reads_it() {
        let unit = Unit::parse(
            "; a comment\n[Unit]\nDescription=a=b\n[Service]\nExecStart=/bin/a \\\n  # within\n  --long \\\n--more\n  \
             Type = notify \nno setting\nExecStartPre=/bin/x\nExecStartPre=\nExecStartPre=/bin/y\nPrivateUsers=Yes\n\
             [Socket]\nType=other\n[Service]\nUser=last\\",
        );
        assert_eq!(unit.last("Unit", "Description"), Some("a=b"));
        assert_eq!(unit.list("Service", "ExecStart"), ["/bin/a --long --more"]);
        assert_eq!(unit.last("Service", "Type"), Some("notify"));
        assert_eq!(unit.list("Service", "ExecStartPre"), ["/bin/y"]);
        assert!(unit.on("Service", "PrivateUsers"));
        assert!(!unit.on("Service", "Type"));
        assert_eq!(unit.last("Service", "User"), Some("last"));
    }

    #[test]
    fn the_program_is_the_first_word_without_prefixes() {
        assert_eq!(first_word("-/usr/bin/a -x").as_deref(), Some("/usr/bin/a"));
        assert_eq!(first_word("@+/usr/bin/a b").as_deref(), Some("/usr/bin/a"));
        assert_eq!(
            first_word("\"/opt/my app/a\" -x").as_deref(),
            Some("/opt/my app/a")
        );
        assert_eq!(
            first_word("redis-server /etc/x").as_deref(),
            Some("redis-server")
        );
        for unknown in ["", "-", "/opt/%i/bin/a", "$DAEMON -f", "/a\\x20b"] {
            assert_eq!(first_word(unknown), None, "{unknown}");
        }
    }

    #[test]
    fn a_socket_unit_names_ports_and_addresses() {
        assert_eq!(listens("80"), Some((80, false)));
        assert_eq!(listens("127.0.0.1:80"), Some((80, true)));
        assert_eq!(listens("[::]:80"), Some((80, false)));
        for none in ["/run/x", "@x", "%t/x", "vsock::7", "65536", ""] {
            assert_eq!(listens(none), None, "{none}");
        }
    }

    #[test]
    fn inverted_capability_list_only_takes_capabilities_away() {
        let of = |text: &str| capabilities(&Unit::parse(&format!("[Service]\n{text}\n")));
        assert!(of("CapabilityBoundingSet=CAP_NET_ADMIN cap_net_raw").contains("CAP_NET_RAW"));
        assert!(of("CapabilityBoundingSet=~CAP_SYS_ADMIN").is_empty());
        assert!(of("CapabilityBoundingSet=CAP_SYS_ADMIN\nCapabilityBoundingSet=").is_empty());
        let ambient = of(
            "CapabilityBoundingSet=~CAP_BPF CAP_SYS_ADMIN\nAmbientCapabilities=CAP_BPF CAP_NET_ADMIN",
        );
        assert_eq!(Vec::from_iter(ambient), ["CAP_NET_ADMIN"]);
    }

    #[test]
    fn pam_sessions_are_detected() {
        assert!(opens_sessions("auth required x\nsession required y\n"));
        assert!(opens_sessions("@include common-session-noninteractive\n"));
        assert!(!opens_sessions("# session\n@include common-auth\n"));
    }
}
