// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads `files="..."`, `<files>`, `<program path>`, and the `paths` of an `<include>`.

use super::elements::Value;
use super::reader::Reader;
use super::rules::PROGRAM_ATTRIBUTES;
use crate::check::files::separator_report;
use crate::diagnostics::{Problem, shown};
use crate::policy::files::{FOREIGN_SEPARATORS, is_foreign_separator};
use crate::policy::{Body, FilePath, ListedPath, Rule};
use dsi_engine::ScId;
use dsi_engine::files::FileMode;
use dsi_engine::image::FileRole;
use roxmltree::Node;
use std::collections::HashMap;
use std::ops::Range;

const ATTRIBUTES: &[&str] = &[
    "private", "read", "write", "execute", "own", "id", "comment", "accept", "stage", "until",
    "phase",
];

impl Reader<'_> {
    /// The attribute `files` of `<DSP>` or of a `<zone>`.
    pub(super) fn file_mode(&mut self, node: Node<'_, '_>) -> Option<FileMode> {
        let modes = [
            FileMode::Strict,
            FileMode::StrictAudit,
            FileMode::Confined,
            FileMode::Audit,
            FileMode::Open,
        ];
        let word = self.keyword_attribute(node, "files", &modes.map(FileMode::name))?;
        modes.into_iter().find(|mode| mode.name() == word)
    }

    /// Reads the attribute `files` of a `<zone>`. A part cannot free its zones from the main document's mode.
    pub(super) fn zone_file_mode(&mut self, node: Node<'_, '_>) -> Option<FileMode> {
        let (mode, (general, root)) = (self.file_mode(node)?, self.general_file_mode.clone());
        if self.part != 0 && mode < general {
            let span = self.attribute(node, "files")?.span;
            let message = format!(
                "an included file cannot loosen files=\"{}\"",
                general.name()
            );
            let help =
                "remove the attribute and list the zone's paths in <files>, or set files on <DSP>";
            let report = Problem::new("not-delegated", message, help).at(span);
            self.faults
                .push(report.with(root, "the main document's setting"));
        }
        Some(mode)
    }

    /// Reads a `<files>`. `zone` is `None` if the zone's declaration was invalid. The rule gets its number later.
    pub(super) fn file_rule(
        &mut self,
        node: Node<'_, '_>,
        ids: &mut HashMap<String, Range<usize>>,
        zone: Option<ScId>,
    ) -> Option<Rule> {
        self.attributes(node, ATTRIBUTES);
        self.children::<0>(node, &[], []);
        let (xml_id, condition, span) = (
            self.rule_id(node, ids),
            self.condition(node),
            self.tag(node),
        );
        let lists = FileRole::ATTRIBUTES.iter();
        let lists =
            lists.filter_map(|&(role, name)| Some((role, name, self.attribute(node, name)?)));
        let lists: Vec<_> = lists.collect();
        if lists.is_empty() {
            let help = "add private, write, read or execute, such as private=\"/var/lib/shop\"";
            self.fault(
                Problem::new("empty", "<files> lists no path", help),
                span.clone(),
            );
        }
        let mut paths = Vec::new();
        for (role, name, list) in lists {
            let items = self.items(name, &list, |reader, item| reader.listed_path(role, item));
            paths.extend(items.into_iter().flatten());
        }
        Some(Rule {
            xml_id,
            condition: condition?,
            ..self.located(node, Body::Files { zone: zone?, paths })
        })
    }

    /// Reads a `<program>` that has a `path`. Like a `<files>`, it gets its number later.
    pub(super) fn program_path(
        &mut self,
        node: Node<'_, '_>,
        ids: &mut HashMap<String, Range<usize>>,
        zone: Option<ScId>,
    ) -> Option<Rule> {
        self.attributes(node, PROGRAM_ATTRIBUTES);
        self.children::<0>(node, &[], []);
        let (xml_id, list) = (self.rule_id(node, ids), self.attribute(node, "path")?);
        if let Some(digest) = self.attribute(node, "sha256") {
            let message = "<program> has both a path and a digest";
            let help =
                "keep one of them: a path survives upgrades, and a digest fixes the contents";
            self.fault(Problem::new("path-and-digest", message, help), digest.span);
        }
        let paths = self.items("path", &list, |reader, item| {
            reader.listed_path(FileRole::Program, item)
        })?;
        if let Some(second) = paths.get(1) {
            let help = "write one <program> for each path, and a space in a name as \\x20";
            self.fault(
                Problem::new("bad-path", "<program> has several paths", help),
                second.span.clone(),
            );
        }
        Some(Rule {
            xml_id,
            ..self.located(node, Body::Files { zone: zone?, paths })
        })
    }

    fn listed_path(&mut self, role: FileRole, item: &Value) -> Option<ListedPath> {
        let bytes = item.text.as_bytes();
        let at = (0..bytes.len()).find(|at| is_foreign_separator(bytes, *at));
        Some(ListedPath {
            role,
            path: self.file_path(item)?,
            span: item.span.clone(),
            separator: at.map(|at| character(item, at)),
        })
    }

    /// The paths that an `<include>` delegates.
    pub(super) fn delegated_paths(&mut self, node: Node<'_, '_>) -> Vec<FilePath> {
        let list = self.attribute(node, "paths");
        list.and_then(|list| self.items("paths", &list, Self::file_path))
            .unwrap_or_default()
    }

    /// Reads one path, and reports what is wrong with it.
    pub(crate) fn file_path(&mut self, value: &Value) -> Option<FilePath> {
        if value.text.starts_with(FOREIGN_SEPARATORS) {
            self.faults
                .push(separator_report("bad-path", character(value, 0)));
            return None;
        }
        let path = FilePath::parse(&value.text);
        if let Err(error) = path {
            let message = format!("invalid path '{}': {error}", shown(&value.text));
            self.fault(
                Problem::new("bad-path", message, error.help()),
                value.span.clone(),
            );
        }
        path.ok()
    }
}

/// The ASCII character at an offset of a value, and its location. That is the whole value if it has character references.
fn character(value: &Value, at: usize) -> (char, Range<usize>) {
    let span = match value.span.len() == value.text.len() {
        true => value.span.start + at..value.span.start + at + 1,
        false => value.span.clone(),
    };
    (value.text.as_bytes()[at].into(), span)
}
