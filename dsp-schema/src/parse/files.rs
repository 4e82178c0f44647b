// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads `files="..."`, `<files>`, and the `paths` of an `<include>`.

use super::elements::Value;
use super::reader::Reader;
use crate::check::files::separator_report;
use crate::diagnostics::{Report, shown};
use crate::policy::files::{FOREIGN_SEPARATORS, is_foreign_separator};
use crate::policy::{Body, FilePath, ListedPath, Rule};
use dsi_engine::ScId;
use dsi_engine::files::FileMode;
use dsi_engine::image::FileRole;
use roxmltree::Node;
use std::collections::HashMap;
use std::ops::Range;

const ATTRIBUTES: &[&str] = &[
    "private", "read", "write", "id", "comment", "stage", "until", "phase",
];

impl Reader<'_> {
    /// The attribute `files` of `<DSP>` or of a `<zone>`.
    pub(super) fn file_mode(&mut self, node: Node<'_, '_>) -> Option<FileMode> {
        let modes = [FileMode::Confined, FileMode::Audit, FileMode::Open];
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
            let help = "remove the attribute, and list the zone's paths in <files>";
            let report = Report::new("not-delegated", message, help, span);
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
        let lists =
            FileRole::OF_PATHS.map(|(role, name)| Some((role, name, self.attribute(node, name)?)));
        if lists.iter().all(Option::is_none) {
            let help = "add private, write or read, such as private=\"/var/lib/shop\"";
            self.faults.push(Report::new(
                "empty",
                "<files> lists no path",
                help,
                span.clone(),
            ));
        }
        let mut paths = Vec::new();
        for (role, name, list) in lists.into_iter().flatten() {
            let items = self.items(name, &list, |reader, item| {
                let (path, span) = (reader.file_path(item)?, item.span.clone());
                let bytes = item.text.as_bytes();
                let at = (0..bytes.len()).find(|at| is_foreign_separator(bytes, *at));
                let separator = at.map(|at| character(item, at));
                Some(ListedPath {
                    role,
                    path,
                    span,
                    separator,
                })
            });
            paths.extend(items.into_iter().flatten());
        }
        Some(Rule {
            xml_id,
            condition: condition?,
            ..self.located(node, Body::Files { zone: zone?, paths })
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
            self.faults.push(Report::new(
                "bad-path",
                message,
                error.help(),
                value.span.clone(),
            ));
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
