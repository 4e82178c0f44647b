// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads `lib/advisor/idioms.xml`, and matches paths against it.

use std::sync::LazyLock;

use dsi_engine::files::components;
use dsp_schema::policy::FilePath;
use roxmltree::Document;

/// The items of one attribute, over all elements that have it.
pub(crate) struct Names(Vec<String>);

/// The lists of the file, each named after its element.
pub(crate) struct Idioms {
    whole_paths: Names,
    whole_names: Names,
    pub(super) code: Names,
    pub(super) virtualenv: Names,
    pub(super) virtualenv_marker: Names,
    virtualenv_holds: Names,
    pub(super) virtualenv_parts: Names,
    pub(super) application_marker: Names,
    pub(super) source: Names,
    pub(super) deployment: Names,
    pub(super) checkout_marker: Names,
    pub(super) data: Names,
    has_companions: Names,
    companions: Names,
    pub(super) optional: Names,
    pub(crate) process_check: Names,
}

pub(crate) static IDIOMS: LazyLock<Idioms> = LazyLock::new(|| {
    // A test rules out that the file is invalid, or lacks a list.
    let document = Document::parse(include_str!("../../idioms.xml")).ok();
    let list = |element: &str, attribute: &str| {
        let nodes = document.iter().flat_map(Document::descendants);
        let values = nodes
            .filter(|it| it.has_tag_name(element))
            .filter_map(|it| it.attribute(attribute));
        Names(
            values
                .flat_map(str::split_whitespace)
                .map(str::to_owned)
                .collect(),
        )
    };
    Idioms {
        whole_paths: list("whole", "path"),
        whole_names: list("whole", "name"),
        code: list("code", "name"),
        virtualenv: list("virtualenv", "name"),
        virtualenv_marker: list("virtualenv", "marker"),
        virtualenv_holds: list("virtualenv", "holds"),
        virtualenv_parts: list("virtualenv", "parts"),
        application_marker: list("application", "marker"),
        source: list("application", "source"),
        deployment: list("deployment", "program"),
        checkout_marker: list("deployment", "marker"),
        data: list("data", "name"),
        has_companions: list("companions", "of"),
        companions: list("companions", "ending"),
        optional: list("optional", "name"),
        process_check: list("process_check", "program"),
    }
});

/// Whether a name matches a pattern that has at most one `*`.
fn matches(pattern: &[u8], name: &[u8]) -> bool {
    // Most patterns fail at the first byte.
    if pattern.first() != name.first() && pattern.first() != Some(&b'*') {
        return false;
    }
    let mut parts = pattern.splitn(2, |it| *it == b'*');
    match parts.next().zip(parts.next()) {
        Some((start, end)) => name.strip_prefix(start).is_some_and(|it| it.ends_with(end)),
        None => pattern == name,
    }
}

/// Whether some names begin with those of a pattern's path.
fn begins_with(names: &[&[u8]], pattern: &str) -> bool {
    let mut names = names.iter();
    components(pattern.as_bytes()).all(|it| names.next().is_some_and(|name| matches(it, name)))
}

/// The directory that the first names of a path lead to.
fn first(path: &FilePath, count: usize) -> Option<FilePath> {
    let below = components(path.as_bytes()).count().checked_sub(count)?;
    path.ancestors().nth(below)
}

impl Names {
    pub(crate) fn has(&self, name: impl AsRef<[u8]>) -> bool {
        self.iter().any(|it| matches(it.as_bytes(), name.as_ref()))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    /// The directories on a path that have one of these names, the outermost first. The path itself counts.
    pub(super) fn on(&self, path: &FilePath) -> impl Iterator<Item = FilePath> {
        let names = (1..).zip(components(path.as_bytes()));
        names
            .filter(|(_, name)| self.has(name))
            .filter_map(|(count, _)| first(path, count))
    }
}

impl Idioms {
    /// The directory to list whole for a path in it.
    pub(crate) fn whole(&self, path: &FilePath) -> Option<FilePath> {
        let names = Vec::from_iter(components(path.as_bytes()));
        let pattern = self.whole_paths.iter().find(|it| begins_with(&names, it));
        let by_path = pattern.and_then(|it| first(path, components(it.as_bytes()).count()));
        by_path.or_else(|| self.whole_names.on(path).next())
    }

    /// The virtualenv that a path shows by itself. `~/.local` has the same layout, and holds much else.
    pub(super) fn virtualenv_of(&self, path: &FilePath) -> Option<FilePath> {
        let names = Vec::from_iter(components(path.as_bytes()));
        let is_top = |count: &usize| {
            let (above, below) = names.split_at(*count);
            above.last().is_some_and(|it| self.virtualenv.has(it))
                || below
                    .first()
                    .is_some_and(|it| self.virtualenv_marker.has(it))
                || (above.last().is_some_and(|it| !it.starts_with(b"."))
                    && self
                        .virtualenv_holds
                        .iter()
                        .any(|it| begins_with(below, it)))
        };
        first(path, (2..=names.len()).find(is_top)?)
    }

    /// The files that a program will make beside this one.
    pub(crate) fn companions_of(&self, path: &FilePath) -> impl Iterator<Item = FilePath> {
        let has_any = self.has_companions.has(path);
        let endings = self.companions.iter().filter(move |_| has_any);
        endings.filter_map(|it| FilePath::new(&[path.as_bytes(), it.as_bytes()].concat()).ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_list_is_in_the_file() {
        let Idioms {
            whole_paths: a,
            whole_names: b,
            code: c,
            virtualenv: d,
            virtualenv_marker: e,
            virtualenv_holds: f,
            virtualenv_parts: g,
            application_marker: h,
            deployment: i,
            data: j,
            has_companions: k,
            companions: l,
            optional: m,
            process_check: n,
            source: o,
            checkout_marker: p,
        } = &*IDIOMS;
        assert!(
            [a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p]
                .iter()
                .all(|it| !it.0.is_empty())
        );
    }
}
