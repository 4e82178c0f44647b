// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Recipes: what a well-known service needs, and what inspecting the machine cannot show.
//!
//! Each is a file in `lib/advisor/recipes`, in the policy's short form without ScIDs:
//!
//! - The first `<zone>` has the recipe's name. Its workloads say which units the recipe is for, and `VERSION` in a
//!   unit's name matches a version number, which then replaces that word in the paths.
//! - A path in `/home/USER` stands for that path in each user's home.
//! - Any other zone name is that of another recipe, and counts only if that service has a zone too. A further `<zone>`
//!   gives such a service paths to write.
//! - A path in `read` or `execute` is proposed only for a strict zone, and only if it exists.
//! - An element with `only="dpkg"` or `only="rpm"` counts only on systems with that package database. It has no children.
//! - A `<note>` becomes a comment above the proposed zone.
//!
//! A recipe never lists a way out of the zone. If the service may need one, a note says so.

use std::sync::LazyLock;

use dsi_engine::image::FileRole;
use dsp_schema::policy::{FilePath, KernelRight};
use roxmltree::{Document, Node};

use super::{ports::Port, propose::selector};

macro_rules! recipes {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("../../recipes/", $name, ".xml")))),*]
    };
}

/// The name and the text of each recipe.
pub const RECIPES: &[(&str, &str)] = recipes![
    "beanstalkd" "chrony" "dovecot" "etcd" "fcgiwrap" "haproxy" "keepalived" "mariadb" "memcached" "micro-httpd"
    "mosquitto" "nginx" "ntp" "php-fpm" "postfix" "postgresql" "prometheus-node-exporter" "radicale" "redis-server"
    "rsync" "samba" "unbound" "uuidd" "vsftpd"
];

const VERSION: &str = "VERSION";
const HOME: &str = "/home/USER";

/// Each recipe, once for each package database.
static PARSED: LazyLock<Vec<Recipe>> = LazyLock::new(|| {
    let all = RECIPES.iter();
    all.flat_map(|(name, text)| ["dpkg", "rpm"].map(|it| Recipe::parse(name, text, it)))
        .flatten()
        .collect()
});

/// A parsed recipe.
#[derive(Debug, Default)]
pub struct Recipe {
    /// Its name, by which other recipes refer to its zone.
    pub name: &'static str,
    /// What the administrator has to know or do.
    pub notes: Vec<String>,
    /// Its `<allow>` elements.
    pub rules: Vec<Rule>,
    /// The items of `kernel` for its zone.
    pub system: Vec<&'static str>,
    /// The package database of the systems that it is for.
    database: &'static str,
    /// The `unit` and the `path` of each workload. One of them may be empty.
    workloads: Vec<(String, String)>,
    /// Each path, with the name of the recipe whose zone gets it.
    paths: Vec<(String, String, FileRole)>,
}

/// An `<allow>` of a recipe.
#[derive(Debug)]
pub struct Rule {
    /// The clients: names of recipes, `default` and `outside`.
    pub from: Vec<String>,
    /// The servers, likewise.
    pub to: Vec<String>,
    /// The servers' ports.
    pub ports: Vec<Port>,
    /// The servers' AF_UNIX sockets.
    pub unix: Vec<String>,
    /// IP protocols other than TCP and UDP. A rule with these has neither ports nor sockets.
    pub protocols: Vec<String>,
}

fn words(node: Node<'_, '_>, attribute: &str) -> Vec<String> {
    let list = node.attribute(attribute).unwrap_or_default();
    list.split_whitespace().map(str::to_owned).collect()
}

impl Recipe {
    /// `None` if the text is not a recipe. A test rules that out.
    fn parse(name: &'static str, text: &str, database: &'static str) -> Option<Self> {
        let mut recipe = Self {
            name,
            database,
            ..Self::default()
        };
        let document = Document::parse(text).ok()?;
        for node in document.descendants().filter(Node::is_element) {
            if node.attribute("only").is_some_and(|it| it != database) {
                continue;
            }
            let text = |attribute| node.attribute(attribute).unwrap_or_default().to_owned();
            match node.tag_name().name() {
                "recipe" | "zone" => {}
                "note" => recipe.notes.push(node.text()?.to_owned()),
                "workload" => recipe.workloads.push((text("unit"), text("path"))),
                "allow" if node.has_attribute("kernel") => {
                    for word in words(node, "kernel") {
                        let right = KernelRight::all().find(|it| it.name() == word)?;
                        recipe.system.push(right.name());
                    }
                }
                "allow" => recipe.rules.push(Rule::parse(node)?),
                "files" => {
                    let zone = node.parent()?.attribute("name")?;
                    for &(role, attribute) in FileRole::ATTRIBUTES {
                        let paths = words(node, attribute).into_iter();
                        let paths = paths.map(|path| (zone.to_owned(), path, role));
                        recipe.paths.extend(paths);
                    }
                }
                _ => return None,
            }
        }
        Some(recipe)
    }
}

impl Rule {
    fn parse(node: Node<'_, '_>) -> Option<Self> {
        let mut ports = Vec::new();
        for number in words(node, "tcp") {
            ports.push(Port::tcp(number.parse().ok()?));
        }
        for number in words(node, "udp") {
            ports.push(Port::udp(number.parse().ok()?));
        }
        Some(Self {
            from: words(node, "from"),
            to: words(node, "to"),
            ports,
            unix: words(node, "unix"),
            protocols: words(node, "protocols"),
        })
    }
}

/// The recipe of one unit.
#[derive(Debug)]
pub struct Match {
    /// The recipe.
    pub recipe: &'static Recipe,
    /// The version number in the unit's name; empty if there is none.
    pub version: String,
    /// The program that alone enters the zone, if the unit's other commands have to stay in `default`.
    pub program: Option<String>,
}

impl Match {
    /// Finds the recipe for a unit file, on a system with this package database.
    pub(crate) fn of(unit: &str, database: &str) -> Option<Self> {
        let unit = selector(unit);
        let mut recipes = PARSED.iter().filter(|it| it.database == database);
        recipes.find_map(|recipe| {
            recipe.workloads.iter().find_map(|(pattern, path)| {
                let version = match pattern.split_once(VERSION) {
                    Some((start, end)) => unit.strip_prefix(start)?.strip_suffix(end)?,
                    None => (*pattern == unit).then_some("")?,
                };
                let is_number = version.chars().all(|c| c.is_ascii_digit() || c == '.');
                is_number.then(|| Self {
                    recipe,
                    version: version.to_owned(),
                    program: (!path.is_empty()).then(|| path.replace(VERSION, version)),
                })
            })
        })
    }

    /// The programs that enter the zone wherever root starts them.
    pub(crate) fn daemons(&self) -> impl Iterator<Item = &'static str> + use<> {
        let workloads = self.recipe.workloads.iter();
        workloads.filter_map(|(unit, path)| unit.is_empty().then_some(path.as_str()))
    }

    /// The paths that the recipe gives to the zone of the recipe `zone`.
    pub(crate) fn paths(&self, zone: &str, homes: &[&str]) -> Vec<(FilePath, FileRole)> {
        let mut paths = Vec::new();
        for (_, path, role) in self.recipe.paths.iter().filter(|(of, ..)| of == zone) {
            let texts = match path.strip_prefix(HOME) {
                Some(rest) => homes.iter().map(|home| format!("{home}{rest}")).collect(),
                None => vec![path.replace(VERSION, &self.version)],
            };
            let parsed = texts.iter().filter_map(|it| FilePath::parse(it).ok());
            paths.extend(parsed.map(|it| (it, *role)));
        }
        paths
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::system_units::NTP_CLIENTS;

    #[test]
    fn every_file_is_a_recipe() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/recipes");
        let files = std::fs::read_dir(directory).unwrap();
        let files = files.map(|it| it.unwrap().file_name().into_string().unwrap());
        let parsed = PARSED.iter().map(|it| format!("{}.xml", it.name));
        assert_eq!(PARSED.len(), 2 * RECIPES.len());
        assert_eq!(BTreeSet::from_iter(parsed), BTreeSet::from_iter(files));
    }

    #[test]
    fn recipes_name_each_other_and_no_way_out() {
        let is_recipe = |name: &str| RECIPES.iter().any(|it| it.0 == name);
        for recipe in PARSED.iter() {
            let name = recipe.name;
            for (zone, path, role) in &recipe.paths {
                assert!(is_recipe(zone), "{name}: {zone}");
                assert!(zone == name || *role == FileRole::Write, "{name}: {path}");
                let reason = FilePath::parse(path).unwrap().hazard(*role);
                assert_eq!(reason, None, "{name}: {path}");
            }
            for rule in &recipe.rules {
                assert!(rule.from == [name] || rule.to == [name], "{rule:?}");
                for peer in rule.from.iter().chain(&rule.to) {
                    let is_built_in = peer == "default" || peer == "outside";
                    assert!(is_built_in || is_recipe(peer), "{name}: {peer}");
                }
                // A rule that names no service would allow all of them.
                let is_empty = rule.ports.is_empty() && rule.unix.is_empty();
                assert_ne!(is_empty, rule.protocols.is_empty(), "{rule:?}");
            }
            for permission in &recipe.system {
                assert!(["net_admin", "set_time"].contains(permission), "{name}");
            }
        }
    }

    #[test]
    fn recipes_show_that_only_root_enters_a_zone_by_a_path() {
        for (name, text) in RECIPES {
            let lines = text.lines().filter(|it| it.contains("<workload"));
            for line in lines.filter(|it| !it.contains(" unit=")) {
                assert!(line.contains(" user=\"0\""), "{name}: {line}");
            }
        }
    }

    #[test]
    fn units_find_their_recipe_and_version() {
        let of = |unit: &str| Match::of(unit, "dpkg").map(|it| (it.recipe.name, it.version));
        assert_eq!(of("php8.4-fpm.service"), Some(("php-fpm", "8.4".into())));
        assert_eq!(of("php-fpm.service"), Some(("php-fpm", String::new())));
        assert_eq!(of("postfix@.service"), Some(("postfix", String::new())));
        for none in ["phpshop-fpm.service", "postfix-resolvconf.service"] {
            assert_eq!(of(none), None, "{none}");
        }
        // systemd's own client stays in `default`.
        for unit in NTP_CLIENTS.iter().filter(|it| !it.starts_with("systemd")) {
            assert_eq!(Match::of(unit, "dpkg").unwrap().recipe.system, ["set_time"]);
        }
    }
}
