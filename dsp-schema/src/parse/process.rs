// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the unit, cgroup and user that select processes. It follows systemd's naming rules and never queries the local
//! machine, which may not be a node of the cluster.

use super::elements::Value;
use super::reader::Reader;
use super::values::{Numeral, numeral};
use crate::diagnostics::{Problem, shown};
use crate::policy::cgroup_of_slice;
use crate::policy::{ProcessFilter, is_of_init};
use dsi_engine::instance::{ANY_USER, MAX_LEVELS, MAX_NAME};
use roxmltree::Node;

/// Most bytes of a unit's name.
const MAX_UNIT: usize = 255;
/// The types of units that have processes. A slice's processes belong to other units.
const KINDS: [&str; 5] = ["service", "scope", "socket", "mount", "swap"];

impl Reader<'_> {
    /// Reads the unit, cgroup and user attributes of a rule.
    pub(super) fn whose(&mut self, node: Node<'_, '_>) -> Option<ProcessFilter> {
        let [unit, cgroup, user] =
            ["unit", "cgroup", "user"].map(|name| self.attribute(node, name));
        if let (Some(_), Some(cgroup)) = (&unit, &cgroup) {
            let message = "unit and cgroup cannot be used together";
            let help = "keep one; select a unit within a slice by its cgroup, like /shops.slice/shop.service";
            let problem = Problem::new("unit-and-cgroup", message, help);
            return self.none(problem, cgroup.span.clone());
        }
        let name = match (unit, cgroup) {
            (Some(unit), _) => self.unit(&unit).and_then(|_| self.reject_init(&unit)),
            (None, Some(cgroup)) => self.cgroup(&cgroup).and_then(|_| self.reject_init(&cgroup)),
            (None, None) => Some(String::new()),
        };
        let user = match user {
            Some(user) => self.user(&user),
            None => Some(ANY_USER),
        };
        Some(ProcessFilter {
            name: name?,
            user: user?,
        })
    }

    /// Reads the name of a unit, or of all instances of a template.
    pub(crate) fn unit(&mut self, value: &Value) -> Option<String> {
        if !is_unit(&value.text) {
            return self.bad_instance("unit", value, unit_instead(&value.text));
        }
        Some(value.text.clone())
    }

    /// Reads the path of a cgroup, which includes the cgroups below it.
    pub(crate) fn cgroup(&mut self, value: &Value) -> Option<String> {
        let text = &value.text;
        let levels = text.strip_prefix('/').map(|rest| rest.split('/'));
        let whole = levels.is_some_and(|mut levels| levels.all(is_level));
        if !whole || text.len() > MAX_NAME || text.matches('/').count() > MAX_LEVELS {
            let bare = text.trim_matches('/').trim_end_matches("/*");
            let instead = Some(format!("/{bare}"))
                .filter(|path| path != text && bare.split('/').all(is_level));
            return self.bad_instance("cgroup", value, instead);
        }
        Some(value.text.clone())
    }

    /// Rejects a cgroup path that no process can be in: one that begins with `/sys/fs/cgroup`, or with a slice that is
    /// nested in another slice.
    pub(super) fn possible_cgroup(&mut self, value: &Value) -> Option<()> {
        let path = value.text.strip_prefix("/sys/fs/cgroup");
        let path = path.filter(|rest| rest.starts_with('/'));
        let path = path.unwrap_or(&value.text).trim_start_matches('/');
        let (first, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
        let real = cgroup_of_slice(first).unwrap_or_else(|| format!("/{first}")) + rest;
        if real == value.text {
            return Some(());
        }
        self.bad_instance("cgroup", value, Some(real))
    }

    /// Reads a numeric uid. User names are not accepted, because they differ between nodes.
    pub(crate) fn user(&mut self, value: &Value) -> Option<u32> {
        if let Numeral::Number(user) = numeral(&value.text)
            && let Some(user) = u32::try_from(user).ok().filter(|user| *user != ANY_USER)
        {
            return Some(user);
        }
        let instead = (value.text == "root").then(|| "0".to_owned());
        self.bad_instance("user", value, instead)
    }

    /// Rejects the unit or cgroup of the node's init process, which would enter the zone when it re-executes itself.
    fn reject_init(&mut self, value: &Value) -> Option<String> {
        if is_of_init(&value.text) {
            let message = format!("{} contains the node's init process", value.text);
            let help = "name the service's own unit: otherwise systemd would enter the zone when it re-executes itself";
            let problem = Problem::new("unit-of-init", message, help);
            return self.none(problem, value.span.clone());
        }
        Some(value.text.clone())
    }

    fn bad_instance<T>(
        &mut self,
        what: &'static str,
        value: &Value,
        instead: Option<String>,
    ) -> Option<T> {
        let found = shown(&value.text);
        let (expected, usual) = match what {
            "unit" => (
                "the name of a unit that runs processes",
                "write a unit like shop.service, shop@north.service, or shop@*.service for all instances",
            ),
            "cgroup" => (
                "a cgroup path",
                "write a path like /system.slice/shop.service; it also matches the cgroups below it",
            ),
            _ => (
                "a numeric user ID",
                "use the number that `id -u NAME` prints: a user name can have a different ID on each node",
            ),
        };
        let message = format!("{found} is not {expected}");
        let help = instead.map_or(usual.to_owned(), |instead| format!("write {instead}"));
        let problem = Problem::new("bad-instance", message, help);
        self.none(problem, value.span.clone())
    }
}

/// Whether a text can be a component of a cgroup's path.
fn is_level(level: &str) -> bool {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b":_.,=+%\\@-".contains(&b);
    !level.is_empty() && level.bytes().all(plain)
}

fn is_unit(text: &str) -> bool {
    let plain = |text: &str| {
        let known = |b: u8| b.is_ascii_alphanumeric() || b":_.\\-".contains(&b);
        !text.is_empty() && text.bytes().all(known)
    };
    let Some((stem, kind)) = text.rsplit_once('.') else {
        return false;
    };
    let named = match stem.split_once('@') {
        Some((name, "*")) => plain(name),
        // A second @ belongs to the instance's name.
        Some((name, instance)) => plain(name) && plain(&instance.replace('@', "_")),
        None => plain(stem),
    };
    named && KINDS.contains(&kind) && text.len() <= MAX_UNIT
}

/// The unit name that the author probably meant by an invalid one.
fn unit_instead(text: &str) -> Option<String> {
    if text.ends_with(".slice") {
        return cgroup_of_slice(text).map(|path| format!("cgroup=\"{path}\""));
    }
    if let Some((name, kind)) = text.split_once("@.") {
        return Some(format!("{name}@*.{kind}")).filter(|unit| is_unit(unit));
    }
    Some(format!("{text}.service")).filter(|unit| is_unit(unit))
}
