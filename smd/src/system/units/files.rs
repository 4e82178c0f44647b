//! The installed units, read from their files. Unlike `systemctl`, this works while systemd is busy or still starting.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use crate::system::units::template_of;

/// The directories of units, in order of precedence.
const DIRECTORIES: [&str; 9] = [
    "run/systemd/transient",
    "run/systemd/generator.early",
    "etc/systemd/system",
    "run/systemd/system",
    "run/systemd/generator",
    "usr/local/lib/systemd/system",
    "usr/lib/systemd/system",
    "lib/systemd/system",
    "run/systemd/generator.late",
];

/// Where systemd looks for a program that has no path.
pub(crate) const PROGRAM_DIRECTORIES: [&str; 4] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin"];

/// The units of a machine.
#[derive(Default)]
pub(crate) struct UnitFiles {
    root: PathBuf,
    files: BTreeMap<String, PathBuf>,
    aliases: BTreeMap<String, String>,
    /// The units that another unit wants or requires through a link.
    enabled: BTreeSet<String>,
}

/// Some settings of a service.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// `Type=oneshot`: it runs a job, and no daemon.
    pub(crate) is_oneshot: bool,
    /// `User=`; empty for root.
    pub(crate) user: String,
    /// `Slice=`; empty for the default.
    pub(crate) slice: String,
    /// The absolute paths of the programs in `ExecStart=`.
    pub(crate) programs: Vec<String>,
    /// `PartOf=`: the units that stop and restart this one.
    pub(crate) part_of: Vec<String>,
}

fn entries(directory: &Path) -> impl Iterator<Item = (String, PathBuf)> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|it| Some((it.file_name().into_string().ok()?, it.path())))
}

impl UnitFiles {
    /// Lists the units of the machine whose root directory this is.
    pub(crate) fn read(root: &Path) -> Self {
        let mut units = Self {
            root: root.to_owned(),
            ..Self::default()
        };
        for (name, path) in DIRECTORIES.iter().flat_map(|it| entries(&root.join(it))) {
            let Some((_, kind)) = name.rsplit_once('.') else {
                continue;
            };
            if matches!(kind, "wants" | "requires") {
                units.enabled.extend(entries(&path).map(|(name, _)| name));
            } else if kind != "d" && !units.has(&name) && !units.aliases.contains_key(&name) {
                let link = fs::read_link(&path).unwrap_or_default();
                let target = link.file_name().and_then(|it| it.to_str());
                let is_other = |target: &&str| {
                    target.ends_with(kind)
                        && *target != name
                        && template_of(&name).as_deref() != Some(*target)
                };
                match target.filter(is_other) {
                    Some(target) => drop(units.aliases.insert(name, target.to_owned())),
                    None => drop(units.files.insert(name, path)),
                }
            }
        }
        units
    }

    /// Whether a unit or template has a file under this name, which is then no alias.
    pub(crate) fn has(&self, unit: &str) -> bool {
        self.files.contains_key(unit)
    }

    /// Whether a unit has a file of its own, or is an instance of an installed template.
    pub(crate) fn can_start(&self, unit: &str) -> bool {
        self.has(unit) || template_of(unit).is_some_and(|it| self.has(&it))
    }

    /// The names of all units and templates.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.files.keys().map(String::as_str)
    }

    /// The unit that an alias stands for.
    pub(crate) fn behind(&self, alias: &str) -> Option<&str> {
        self.aliases.get(alias).map(String::as_str)
    }

    /// Whether a unit is enabled whose name begins like this.
    pub(crate) fn enables(&self, prefix: &str) -> bool {
        self.enabled.iter().any(|it| it.starts_with(prefix))
    }

    /// The settings of a service, with those of its template and its drop-ins.
    pub(crate) fn settings(&self, unit: &str) -> Settings {
        let template = template_of(unit);
        let names: Vec<&str> = [unit].into_iter().chain(template.as_deref()).collect();
        let mut drop_ins = BTreeMap::new();
        for directory in DIRECTORIES {
            for name in &names {
                let found = entries(&self.root.join(directory).join(format!("{name}.d")));
                for (name, path) in found.filter(|(name, _)| name.ends_with(".conf")) {
                    drop_ins.entry(name).or_insert(path);
                }
            }
        }
        let main = names.iter().find_map(|name| self.files.get(*name));
        let mut settings = Settings::default();
        for path in main.into_iter().chain(drop_ins.values()) {
            // A masked unit has no settings.
            let text = fs::read(path).unwrap_or_default();
            let text = String::from_utf8_lossy(&text).replace("\\\n", " ");
            for (key, value) in text.lines().filter_map(|line| line.split_once('=')) {
                let value = value.trim();
                match key.trim() {
                    "Type" => settings.is_oneshot = value == "oneshot",
                    "User" => value.clone_into(&mut settings.user),
                    "Slice" => value.clone_into(&mut settings.slice),
                    "PartOf" => settings
                        .part_of
                        .extend(value.split_whitespace().map(str::to_owned)),
                    "ExecStart" if value.is_empty() => settings.programs.clear(),
                    "ExecStart" => settings.programs.extend(self.program(value)),
                    _ => {}
                }
            }
        }
        settings
    }

    /// The path of the program that a command line runs.
    fn program(&self, command: &str) -> Option<String> {
        let command = command.trim_start_matches(['@', '-', ':', '+', '!', '"', '\'']);
        let program = command.split([' ', '\t', '"', '\'']).next()?;
        if program.starts_with('/') {
            return Some(program.to_owned());
        }
        let paths = PROGRAM_DIRECTORIES.map(|it| format!("{it}/{program}"));
        let mut paths = paths.into_iter();
        paths.find(|path| self.root.join(path.trim_start_matches('/')).is_file())
    }
}

/// Creates a root directory with these files. A content of `-> TARGET` makes a link.
#[cfg(test)]
pub(crate) fn machine(files: &[(&str, &str)]) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for (name, content) in files {
        let path = match name.strip_prefix('/') {
            Some(path) => root.path().join(path),
            None => root.path().join("usr/lib/systemd/system").join(name),
        };
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        match content.strip_prefix("-> ") {
            Some(target) => std::os::unix::fs::symlink(target, path).unwrap(),
            None => fs::write(path, content).unwrap(),
        }
    }
    root
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_come_from_the_template_and_the_drop_ins() {
        let root = machine(&[
            ("db@.service", "Type=oneshot\nUser=db\nExecStart=/old"),
            ("db@.service.d/a.conf", "Type = notify\n#User=other"),
            (
                "/etc/systemd/system/db@main.service.d/b.conf",
                "ExecStart=\nExecStart=-+server \\\n  Slice=no\nExecStart=\"/opt/a\" \"b\"",
            ),
            ("/usr/sbin/server", ""),
        ]);
        let expected = Settings {
            is_oneshot: false,
            user: "db".to_owned(),
            slice: String::new(),
            programs: vec!["/usr/sbin/server".to_owned(), "/opt/a".to_owned()],
            part_of: Vec::new(),
        };
        let units = UnitFiles::read(root.path());
        assert_eq!(units.settings("db@main.service"), expected);
        assert_eq!(units.settings("db@other.service").programs, ["/old"]);
    }

    #[test]
    fn masked_units_and_linked_instances_are_no_aliases() {
        let root = machine(&[
            ("redis.service", "-> redis-server.service"),
            ("masked.service", "-> /dev/null"),
            ("db@main.service", "-> db@.service"),
        ]);
        let units = UnitFiles::read(root.path());
        assert_eq!(units.behind("redis.service"), Some("redis-server.service"));
        assert_eq!(
            Vec::from_iter(units.names()),
            ["db@main.service", "masked.service"]
        );
    }
}
