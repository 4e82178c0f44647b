// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the paths that a service writes, and its configuration, from what is installed: its unit, its packages, its user and tmpfiles.d.

use std::{
    collections::{BTreeMap, BTreeSet},
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

use dsi_engine::image::FileRole::{self, Private, Write};
use dsp_schema::policy::FilePath;

use super::{error::InferError, package::Package, packages::Packages, root::Root, units::Service};
use crate::{
    paths::directories::{file_name, is_shared, own_directory},
    paths::{
        idioms::IDIOMS,
        places::{Need, Places, Usage},
    },
    system_units::stem,
};

/// The settings for which systemd creates directories, and where.
const DIRECTORIES: [(&str, &str); 4] = [
    ("StateDirectory", "/var/lib"),
    ("CacheDirectory", "/var/cache"),
    ("LogsDirectory", "/var/log"),
    ("RuntimeDirectory", "/run"),
];

/// The settings whose words may name a PID file, a socket or a directory that a helper creates.
pub(crate) const COMMANDS: &str =
    "Environment ExecReload ExecStart ExecStartPost ExecStartPre ExecStop ExecStopPost";

/// The endings of package names that mark the parts of one piece of software.
const PARTS: &str = "base bin common core daemon data filesystem server tools utils";

/// The maximum number of users whose directories a recipe lists. A policy has room for 65,536 paths.
const MAX_HOMES: usize = 1000;

/// The entry of /etc, /var/lib, /run and the like that a package's file is in.
fn entry_of(file: &Path) -> Option<FilePath> {
    let file = file.as_os_str().as_bytes();
    match file.strip_prefix(b"/etc/") {
        Some(rest) => {
            FilePath::new(&file[..5 + rest.split(|byte| *byte == b'/').next()?.len()]).ok()
        }
        None if file.starts_with(b"/var/") || file.starts_with(b"/run/") => {
            own_directory(&FilePath::new(file).ok()?)
        }
        None => None,
    }
}

/// What the packages and the user database say about directories.
pub struct Installed<'a> {
    root: &'a Root,
    /// The packages of each family.
    families: BTreeMap<&'a str, Vec<&'a Package>>,
    passwd: String,
    /// The families of packages that have each entry of /etc, /var/lib, /run and the like.
    owners: BTreeMap<FilePath, BTreeSet<&'a str>>,
}

impl<'a> Installed<'a> {
    /// Reads what all services need.
    pub(crate) fn read(root: &'a Root, packages: &'a Packages) -> Result<Self, InferError> {
        let mut owners: BTreeMap<FilePath, BTreeSet<&str>> = BTreeMap::new();
        let mut families: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for package in packages.iter() {
            let family = family(&package.name);
            families.entry(family).or_default().push(package);
            for own in package.files.iter().filter_map(|file| entry_of(file)) {
                owners.entry(own).or_default().insert(family);
            }
        }
        let passwd = root.read(Path::new("/etc/passwd"))?.unwrap_or_default();
        Ok(Self {
            root,
            families,
            passwd,
            owners,
        })
    }

    /// The files of the family of packages that installs a service.
    fn files_of(&self, service: &Service) -> impl Iterator<Item = &PathBuf> {
        let packages = service
            .package
            .as_deref()
            .and_then(|name| self.families.get(family(name)));
        packages
            .into_iter()
            .flatten()
            .flat_map(|package| &package.files)
    }

    /// The paths that a service writes. `instances` are those of a template.
    pub(crate) fn paths(
        &self,
        service: &Service,
        instances: &[&str],
    ) -> Result<Vec<(FilePath, FileRole)>, InferError> {
        let packaged =
            BTreeSet::from_iter(self.files_of(service).filter_map(|file| entry_of(file)));
        let mut own = Vec::from_iter(packaged);
        own.extend(self.homes(service));
        own.extend(self.temporary_files(service)?);
        let commands = COMMANDS
            .split(' ')
            .flat_map(|it| service.settings.list("Service", it));
        let words = commands.flat_map(|it| it.split([' ', '\t', '=', '"', '\'']));
        let named = words.flat_map(|it| expanded(it, service, instances));
        // A command also names what it only reads or connects to.
        own.extend(
            named
                .filter_map(|it| own_directory(&it))
                .filter(|it| is_named_after(it, service)),
        );
        own.retain(|path| self.is_own(path, service));
        let own = own.into_iter().map(|path| (path.clone(), role(&path)));
        Ok(own.chain(declared(service, instances)).collect())
    }

    /// The entries of /etc that only the service's packages have, or that have its name. They need not exist.
    pub(crate) fn configuration(&self, service: &Service) -> BTreeSet<FilePath> {
        let kin = service.package.as_deref().map(family);
        let entries = self.owners.iter().filter(|(path, of)| {
            path.is_within("/etc")
                && (of.iter().all(|it| Some(*it) == kin) || is_named_after(path, service))
        });
        let declared = words(service, "ConfigurationDirectory");
        let named = names(service).chain(declared.iter().map(String::as_str));
        let named = named.flat_map(|it| expanded(&format!("/etc/{it}"), service, &[]));
        entries.map(|(path, _)| path.clone()).chain(named).collect()
    }

    /// The home directories that are directly in /home.
    pub(crate) fn users_homes(&self) -> Vec<&str> {
        let homes = self.passwd.lines().filter_map(|it| it.split(':').nth(5));
        let is_plain = |name: &str| !name.is_empty() && !name.contains(['/', '\\']);
        let homes = homes.filter(|it| it.strip_prefix("/home/").is_some_and(is_plain));
        homes.take(MAX_HOMES).collect()
    }

    /// The paths to list for a file that a service has open.
    pub(crate) fn widened(
        &self,
        service: &Service,
        path: FilePath,
        places: &Places<'_>,
    ) -> Vec<(FilePath, FileRole)> {
        let own = own_directory(&path);
        if let Some(own) = own
            .as_ref()
            .filter(|it| self.is_own(it, service) && is_named_after(it, service))
        {
            return vec![(own.clone(), role(own))];
        }
        let is_foreign = own.is_some_and(|it| self.is_foreign(&it, service));
        let mut wider = places.written(&path, Usage::default()).into_iter();
        match wider.find(|(_, need)| !is_foreign || *need == Need::Lasting) {
            Some((directory, _)) if directory != path => vec![(directory, Write)],
            _ => IDIOMS
                .companions_of(&path)
                .chain([path.clone()])
                .map(|it| (it, Write))
                .collect(),
        }
    }

    /// Whether a path is in /var/lib, /run or the like, and there in no other package's directory.
    fn is_own(&self, path: &FilePath, service: &Service) -> bool {
        (path.is_within("/var") || path.is_within("/run"))
            && own_directory(path).is_some_and(|own| !self.is_foreign(&own, service))
    }

    /// Whether an entry of /var/lib, /run or the like is another package's.
    pub(crate) fn is_foreign(&self, own: &FilePath, service: &Service) -> bool {
        let kin = service.package.as_deref().map(family);
        self.owners
            .get(own)
            .is_some_and(|of| of.iter().any(|it| Some(*it) != kin))
    }

    /// The home directory of the unit's user, or of the user with the service's name, to which a daemon changes itself.
    fn homes(&self, service: &Service) -> Vec<FilePath> {
        let user = service.settings.last("Service", "User");
        let home = |line: &str| {
            let fields: Vec<&str> = line.split(':').collect();
            let [name, _, uid, _, _, home, ..] = fields[..] else {
                return None;
            };
            let is_its = user.map_or_else(
                || names(service).any(|it| it == name.trim_start_matches('_')),
                |user| user == name || user == uid,
            );
            // Many services share the users below 100, such as www-data.
            (is_its && (100..1000).contains(&uid.parse::<u32>().ok()?))
                .then(|| FilePath::parse(home).ok())?
        };
        self.passwd.lines().filter_map(home).collect()
    }

    /// The directories and files that systemd-tmpfiles creates for the service's packages, or under its name.
    fn temporary_files(&self, service: &Service) -> Result<Vec<FilePath>, InferError> {
        let files = self.files_of(service);
        let files = files.filter(|it| it.parent().is_some_and(|it| it.ends_with("lib/tmpfiles.d")));
        let namesake =
            Path::new("/usr/lib/tmpfiles.d").join(format!("{}.conf", stem(&service.unit)));
        let mut paths = Vec::new();
        for file in files.chain([&namesake]) {
            let replacement =
                Path::new("/etc/tmpfiles.d").join(file.file_name().unwrap_or_default());
            let text = match self.root.read(&replacement)? {
                Some(text) => text,
                None => self.root.read(file)?.unwrap_or_default(),
            };
            let lines = text.lines().map(str::trim_start);
            let created =
                lines.filter(|line| line.starts_with(['d', 'D', 'f', 'F', 'p', 'q', 'Q', 'v']));
            let created = created.filter_map(|line| line.split_whitespace().nth(1));
            paths.extend(created.flat_map(|path| expanded(path, service, &[])));
        }
        Ok(paths)
    }
}

/// A package's name without its part and its version: `nginx` for `nginx-common`, and `postgresql` for `postgresql-17`.
fn family(package: &str) -> &str {
    let is_part = |end: &str| {
        PARTS.split(' ').any(|it| it == end) || end.starts_with(|c: char| c.is_ascii_digit())
    };
    match package.rsplit_once('-') {
        Some((rest, end)) if is_part(end) => family(rest),
        _ => package,
    }
}

/// The names under which a service keeps its files.
fn names(service: &Service) -> impl Iterator<Item = &str> {
    let all = [Some(stem(&service.unit)), service.package.as_deref()];
    all.into_iter().flatten().map(family)
}

/// Whether a path's last name is the service's, alone or with an ending such as `.pid` or `-master.sock`.
fn is_named_after(path: &FilePath, service: &Service) -> bool {
    let name = file_name(path);
    let mut endings = names(service).filter_map(|it| name.strip_prefix(it));
    endings.any(|it| it.is_empty() || it.starts_with(['.', '-', '_']))
}

/// Data is private. Other services read logs and PID files.
fn role(path: &FilePath) -> FileRole {
    match path.is_within("/var/lib") || path.is_within("/var/cache") {
        true => Private,
        false => Write,
    }
}

/// The words of a list setting, without their quotes.
pub(crate) fn words(service: &Service, setting: &str) -> Vec<String> {
    let mut words = Vec::new();
    for value in service.settings.list("Service", setting) {
        let mut quote = None;
        words.push(String::new());
        for c in value.chars() {
            match (c, quote) {
                ('"' | '\'', None) => quote = Some(c),
                _ if quote == Some(c) => quote = None,
                (' ' | '\t', None) => words.push(String::new()),
                _ => words.last_mut().into_iter().for_each(|word| word.push(c)),
            }
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

/// The paths that a unit declares writable.
fn declared(service: &Service, instances: &[&str]) -> Vec<(FilePath, FileRole)> {
    let unit = &service.settings;
    let first = |word: &str| word.split(':').next().unwrap_or_default().to_owned();
    let mut paths = Vec::new();
    for (setting, home) in DIRECTORIES {
        let lasts = home != "/run"
            || unit
                .last("Service", "RuntimeDirectoryPreserve")
                .is_some_and(|it| !["no", "false", "off", "0"].contains(&it));
        // A dynamic user's directory is in `private`. The link to it does not exist before the first start.
        let below = if lasts && unit.on("Service", "DynamicUser") {
            "/private"
        } else {
            ""
        };
        for word in words(service, setting) {
            let found = expanded(
                &format!("{home}{below}/{}", first(&word)),
                service,
                instances,
            );
            paths.extend(found.into_iter().map(|path| (path.clone(), role(&path))));
        }
    }
    let mut written: Vec<String> = words(service, "BindPaths")
        .iter()
        .map(|it| first(it.trim_start_matches('-')))
        .collect();
    for word in ["ReadWritePaths", "ReadWriteDirectories"]
        .iter()
        .flat_map(|it| words(service, it))
    {
        let path = word.trim_start_matches('-');
        written.push(match path.strip_prefix('+') {
            Some(inner) => {
                unit.last("Service", "RootDirectory")
                    .unwrap_or_default()
                    .to_owned()
                    + inner
            }
            None => path.to_owned(),
        });
    }
    paths.extend(
        written
            .iter()
            .flat_map(|it| expanded(it, service, instances))
            .map(|it| (it, Write)),
    );
    if let Some(file) = unit.last("Service", "PIDFile") {
        let file = if file.starts_with(['/', '%']) {
            file.to_owned()
        } else {
            format!("/run/{file}")
        };
        for file in expanded(&file, service, instances) {
            let own = own_directory(&file).filter(|it| it.is_within("/run"));
            paths.push((own.unwrap_or(file), Write));
        }
    }
    paths
}

/// The paths that a text with systemd's specifiers stands for. One that depends on the instance becomes the directory
/// that all instances have in common, or if the system shares that, one path for each known instance.
pub(crate) fn expanded(text: &str, service: &Service, instances: &[&str]) -> Vec<FilePath> {
    let prefix = stem(&service.unit);
    let full = if service.unit.contains('@') {
        format!("{prefix}@%i")
    } else {
        prefix.to_owned()
    };
    let fixed = [
        ("%t", "/run"),
        ("%S", "/var/lib"),
        ("%C", "/var/cache"),
        ("%L", "/var/log"),
        ("%E", "/etc"),
        ("%n", "%N.service"),
        ("%N", full.as_str()),
        ("%p", prefix),
        ("%j", prefix.rsplit('-').next().unwrap_or_default()),
    ];
    let text = fixed
        .iter()
        .fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
    let Some((start, _)) = text.split_once(['%', '$']) else {
        return FilePath::parse(&text).into_iter().collect();
    };
    let common = start
        .rsplit_once('/')
        .and_then(|(it, _)| FilePath::parse(it).ok());
    if let Some(common) = common.filter(|it| !is_shared(it)) {
        return vec![common];
    }
    let each = instances.iter().filter(|it| !it.is_empty());
    let each = each.map(|it| {
        text.replace("%i", &it.replace('\\', "\\x5c"))
            .replace("%I", &it.replace('-', "/"))
    });
    each.filter(|it| !it.contains(['%', '$']))
        .filter_map(|it| FilePath::parse(&it).ok())
        .collect()
}
