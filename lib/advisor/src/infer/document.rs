// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A proposal as text: a new document, or additions to an existing one whose bytes stay as they are.

use std::{collections::BTreeMap, fmt::Write, ops::Range, path::Path};

use dsi_engine::{SystemPermission, files::FileMode};
use dsp_schema::{NAMESPACE, analysis::with_files, policy::Hazard};
use roxmltree::{Document, Node};

use super::{
    Inference,
    error::InferError,
    propose::{Allow, Proposal, Zone, selector},
    recipe_rules::Extras,
};
use crate::text::xml_comment;

/// A document, and what it adds to the existing one.
#[derive(Debug)]
pub struct Written {
    /// The whole document, as XML.
    pub text: String,
    /// The number of zones that were added.
    pub zones: usize,
    /// The number of rules that were added.
    pub rules: usize,
}

const HEADER: &str = "\
<?xml version=\"1.0\" encoding=\"UTF-8\"?>
<!-- Proposed by `dsictl policy infer` from the installed services. Review it and apply it: permissive mode denies
     nothing. Add what `dsictl policy learn` proposes, then set mode=\"enforcing\". -->
";

const DEFAULT_ZONE: &str = "  <!-- Everything else stays in `default` and works as before, including SSH, DHCP and NTP. -->
  <allow from=\"default\" to=\"default outside\"/>
  <allow from=\"outside\" to=\"default\"/>
";

impl Inference {
    /// Writes the proposal as a document. `existing` is the name and text of the document to extend.
    pub fn written(&mut self, existing: Option<(&Path, &str)>) -> Result<Written, InferError> {
        let files = if self.mode == FileMode::Strict {
            String::new()
        } else {
            format!(" files=\"{}\"", self.mode.name())
        };
        let mut written = write(
            &self.proposal,
            &self.extras,
            &self.accounts,
            existing,
            &files,
        )?;
        written.rules += self.files.keep_zones_of(&written.text);
        written.text = with_files(&written.text, &self.files.additions).unwrap_or(written.text);
        Ok(written)
    }
}

/// `more` is the last attribute of a new document.
fn write(
    proposal: &Proposal,
    extras: &BTreeMap<String, Extras>,
    accounts: &str,
    existing: Option<(&Path, &str)>,
    more: &str,
) -> Result<Written, InferError> {
    let mut short = String::new();
    let (mut zones, mut rules) = (0, 0);
    let none = Extras::default();
    for zone in &proposal.zones {
        let extras = extras.get(&zone.name).unwrap_or(&none);
        if !zone.known {
            short += &declaration(zone, extras);
            zones += 1;
        }
        short.extend(zone.allows.iter().map(allow));
        short += &extras.rules.concat();
        rules += zone.allows.len() + extras.rules.len();
        if !zone.system.is_empty() {
            let mut items = Vec::from_iter(zone.system.iter().copied());
            // iptables opens a raw socket for sets of addresses, which kube-proxy and Calico use.
            if zone.workload.is_some() && zone.system.contains("net_admin") {
                items.push("create_unmediated");
            }
            let (name, items) = (&zone.name, items.join(" "));
            let is_way_out = |it: &&str| {
                SystemPermission::from_name(it)
                    .and_then(Hazard::of_permission)
                    .is_some()
            };
            // Only Kubernetes' own pods get such a permission.
            let accept = match zone.system.iter().any(is_way_out) {
                true => " accept=\"way-out: these pods configure the node\"",
                false => "",
            };
            let _ = writeln!(
                short,
                "  <allow from=\"{name}\" kernel=\"{items}\"{accept}/>"
            );
            rules += 1;
        }
    }
    short += accounts;
    zones += usize::from(!accounts.is_empty());
    let text = match existing {
        Some((file, text)) => added(file, text, &short)?,
        None => format!(
            "{HEADER}<DSP xmlns=\"{NAMESPACE}\" mode=\"permissive\" default=\"deny\"{more}>\n\
             {DEFAULT_ZONE}{short}</DSP>\n"
        ),
    };
    Ok(Written { text, zones, rules })
}

/// Puts elements at the end of a document.
fn added(file: &Path, text: &str, elements: &str) -> Result<String, InferError> {
    let damaged = |detail: String| InferError::Damaged {
        path: file.to_owned(),
        detail,
    };
    let document = Document::parse(text).map_err(|error| damaged(error.to_string()))?;
    let root = document.root_element();
    let tag = &text[root.range().start + 1..];
    let name = tag
        .split(|c: char| !(c.is_alphanumeric() || ":_.-".contains(c)))
        .next();
    if let Some((prefix, _)) = name.and_then(|name| name.split_once(':')) {
        return Err(InferError::Prefixed {
            file: file.to_owned(),
            prefix: prefix.to_owned(),
        });
    }
    let mut whole = text.to_owned();
    if !elements.is_empty() {
        let (range, more) = end_of(text, root, elements);
        whole.replace_range(range, &more);
    }
    Ok(whole)
}

/// The edit that inserts `more` into a section: right before the end tag, on separate lines.
fn end_of(text: &str, node: Node<'_, '_>, more: &str) -> (Range<usize>, String) {
    let range = node.range();
    match text[range.clone()].rfind("</") {
        Some(at) => {
            let end = range.start + at;
            // Insert before the end tag's indentation, so that the tag stays indented.
            let line = text[..end].trim_end_matches([' ', '\t']).len();
            match text[..line].ends_with('\n') {
                true => (line..line, more.to_owned()),
                false => (end..end, format!("\n{more}")),
            }
        }
        None => {
            let name = node.tag_name().name();
            (
                range.end - "/>".len()..range.end,
                format!(">\n{more}</{name}>"),
            )
        }
    }
}

/// A `<zone>` element, preceded by a comment that says where the zone comes from.
fn declaration(zone: &Zone, extras: &Extras) -> String {
    let images: Vec<&str> = zone.images.iter().map(String::as_str).collect();
    let program = zone.program.display();
    let mut about = match &zone.packages[..] {
        _ if !images.is_empty() => format!("Containers of {}", images.join(", ")),
        _ if zone.workload.is_some() => "Containers".to_owned(),
        [] => format!("No package: {program}"),
        packages => format!("Package {}: {program}", packages.join(", ")),
    };
    for remark in &zone.remarks {
        let _ = write!(about, "; {remark}");
    }
    let comments = [&about].into_iter().chain(&extras.notes);
    let comments: String = comments.map(|it| xml_comment(it)).collect();
    let units = zone.units.iter().chain(&zone.socket_units).map(|unit| {
        let path = extras
            .programs
            .get(unit)
            .map(|it| format!(" path=\"{it}\""));
        format!(
            "<workload unit=\"{}\"{}/>",
            selector(unit),
            path.unwrap_or_default()
        )
    });
    // Without the user, anyone could enter the zone by running the program with a configuration of their own.
    let daemons = extras
        .daemons
        .iter()
        .map(|it| format!("<workload path=\"{it}\" user=\"0\"/>"));
    let workloads: String = units.chain(daemons).chain(zone.workload.clone()).collect();
    format!(
        "\n{comments}  <zone name=\"{}\" ScID=\"{}\">{workloads}</zone>\n",
        zone.name, zone.scid
    )
}

/// A rule as a line of the document.
pub(super) fn allow(rule: &Allow) -> String {
    let ports = |protocol: &str| -> Vec<String> {
        let ports = rule.ports.iter().filter(|port| port.protocol == protocol);
        ports.map(|port| port.number.to_string()).collect()
    };
    let mut xml = format!("  <allow from=\"{}\" to=\"{}\"", rule.from, rule.to);
    for (name, list) in [
        ("tcp", &ports("tcp")),
        ("udp", &ports("udp")),
        ("sctp", &ports("sctp")),
        ("unix", &rule.unix),
    ] {
        if !list.is_empty() {
            let _ = write!(xml, " {name}=\"{}\"", list.join(" "));
        }
    }
    xml + "/>\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn more(text: &str) -> String {
        added(Path::new("policy.xml"), text, "  <zone/>\n").unwrap()
    }

    #[test]
    fn additions_go_to_the_end_and_nothing_else_changes() {
        let text = "<DSP>\n  <!-- </rules> -->\n  <rules>\n    <a/>\n  </rules>\n  <b/>\n</DSP>";
        assert_eq!(
            more(text),
            "<DSP>\n  <!-- </rules> -->\n  <rules>\n    <a/>\n  </rules>\n  <b/>\n  <zone/>\n</DSP>"
        );
        assert_eq!(more("<DSP mode='x'/>"), "<DSP mode='x'>\n  <zone/>\n</DSP>");
        assert_eq!(added(Path::new("x"), text, "").unwrap(), text);
    }

    #[test]
    fn a_prefix_is_refused_by_name() {
        let error = added(
            Path::new("x"),
            "<d:DSP xmlns:d=\"u\"><d:rules/></d:DSP>",
            "x",
        )
        .unwrap_err();
        assert!(matches!(error, InferError::Prefixed { prefix, .. } if prefix == "d"));
    }

    #[test]
    fn a_path_cannot_end_its_comment() {
        assert_eq!(xml_comment("a--->b\u{202e}\n"), "  <!-- a- - ->b?? -->\n");
    }
}
