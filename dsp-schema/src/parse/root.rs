// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the root elements, `<DSP>` and `<part>`, and assembles the model from their sections.

use super::declarations::Read;
use super::groups::Written;
use super::includes::Include;
use super::reader::Reader;
use crate::diagnostics::{Problem, namespace_help, shown};
use crate::input::files::File;
use crate::language::NAMESPACE;
use crate::policy::{Defaults, Policy};
use dsi_engine::Mode;
use roxmltree::{Document, Node};

/// The children of `<DSP>`: the sections, which occur once, and then the short form.
const CHILDREN: &[&str] = &[
    "includes",
    "contexts",
    "nodes",
    "rules",
    "zone",
    "accounts",
    "allow",
    "deny",
    "addresses",
    "ports",
];
/// The children of `<part>`.
const PART_CHILDREN: &[&str] = &[
    "contexts",
    "rules",
    "zone",
    "allow",
    "deny",
    "addresses",
    "ports",
];

/// XML namespace prefixes, each with its namespace.
type Namespaces = Vec<(Option<String>, String)>;

/// What surrounds the rules of a document.
#[derive(Debug, Default)]
pub(super) struct Outline {
    /// For each file, the namespaces that are in scope in its root and in its `<rules>`.
    pub(super) namespaces: Vec<[Namespaces; 2]>,
    /// The offsets at which each child of a root begins and ends, in ascending order, except for the `<allow>` and `<deny>`
    /// of traffic. So the rules between two borders are adjacent.
    pub(super) borders: Vec<usize>,
}

fn namespaces(node: Option<Node<'_, '_>>) -> Namespaces {
    let all = node.iter().flat_map(Node::namespaces);
    all.map(|one| (one.name().map(str::to_owned), one.uri().to_owned()))
        .collect()
}

impl Reader<'_> {
    pub(super) fn policy(
        &mut self,
        documents: &[Document<'_>],
        files: &[File],
    ) -> Option<(Policy, Outline)> {
        let root = documents.first()?.root_element();
        self.check_root(root)?;
        let settings = self.settings(root);

        let children = self.elements(root, CHILDREN);
        let [includes, _, nodes, rules] = self.slots(root, &children, CHILDREN);
        let includes = includes.map_or_else(Vec::new, |section| self.includes(section));
        let main = self.declarations(&children);
        let (nodes, node_groups) =
            nodes.map_or_else(Default::default, |section| self.nodes(section));
        let node_groups = self.node_groups(node_groups);
        let parts = self.part_files(&includes, documents, files);

        // Collects all names before the first lookup, because a name may be declared in another file.
        let mut read = vec![main];
        let mut rules_of = vec![(0, rules, children)];
        for (n, part) in parts.iter().enumerate() {
            let Some((file, root)) = part else {
                read.push(Read::default());
                rules_of.push((0, None, Vec::new()));
                continue;
            };
            self.turn_to(n + 1, *file);
            self.attributes(*root, &[]);
            let children = self.elements(*root, PART_CHILDREN);
            let [_, rules] = self.slots(*root, &children, PART_CHILDREN);
            read.push(self.declarations(&children));
            rules_of.push((*file, rules, children));
        }
        self.turn_to(0, 0);
        let children = rules_of.iter().flat_map(|(.., children)| children).copied();
        read[0]
            .contexts
            .extend(self.unselected_zone(root, children, &includes));
        let counts: Vec<usize> = read.iter().map(|read| read.groups.len()).collect();
        let written: Vec<Written> = read
            .iter_mut()
            .flat_map(|read| std::mem::take(&mut read.groups))
            .collect();
        let (main_groups, groups) = (counts[0], self.zone_groups(&written, &counts));
        let mut written = written.into_iter();
        read[0].groups = written.by_ref().take(main_groups).collect();
        let (parts, called) = self.parts(includes, &read[0]);
        let mut first = main_groups;
        for (n, part) in parts.iter().enumerate() {
            let own = &groups[first..first + counts[n + 1]];
            first += counts[n + 1];
            self.declared_within(part, &read[n + 1].contexts, own);
        }
        self.turn_to(0, 0);
        let resolvers = self.resolvers(root);
        let (mut rules, mut file_rules, mut outline) = (Vec::new(), Vec::new(), Outline::default());
        for (n, (file, section, children)) in rules_of.into_iter().enumerate() {
            self.turn_to(n, file);
            let root = documents.get(file).map(Document::root_element);
            outline.namespaces.push([root, section].map(namespaces));
            let others = children.iter().filter(|it| {
                !["allow", "deny"].contains(&it.tag_name().name()) || it.has_attribute("kernel")
            });
            let ranges = others.map(|it| self.place(it.range()));
            outline
                .borders
                .extend(ranges.flat_map(|it| [it.start, it.end]));
            self.rules(&children, section, &mut rules, &mut file_rules);
        }
        self.turn_to(0, 0);
        for (id, rule) in (self.declared.user + 1..).zip(&mut file_rules) {
            rule.id = id;
        }
        rules.append(&mut file_rules);
        let contexts = read.into_iter().flat_map(|read| read.contexts).collect();
        let mut policy = Policy {
            resolvers,
            file_modes: std::mem::take(&mut self.file_modes),
            contexts,
            groups,
            nodes,
            node_groups,
            rules,
            parts,
            ..settings
        };
        self.declared.mark_used(&mut policy);
        policy.groups.extend(called);
        Some((policy, outline))
    }

    /// Reports a main document whose root is not `<DSP>`.
    fn check_root(&mut self, root: Node<'_, '_>) -> Option<()> {
        if root.has_tag_name((NAMESPACE, "part")) {
            let message = "this file is a part, not a complete policy";
            let help = "use the main document that includes it";
            return self.none(Problem::new("part-alone", message, help), self.tag(root));
        }
        if root.tag_name().name() != "DSP" || root.tag_name().namespace() != Some(NAMESPACE) {
            let found = shown(root.tag_name().name());
            let place = match root.tag_name().namespace() {
                Some(namespace) => format!("in namespace {}", shown(namespace)),
                None => "without a namespace".to_owned(),
            };
            let message = format!("the root element is <{found}> {place}, not a DSP");
            let problem = Problem::new("wrong-root", message, namespace_help());
            self.fault(problem, self.tag(root));
            return None;
        }
        Some(())
    }

    /// An empty policy with the settings that the attributes of `<DSP>` give.
    fn settings(&mut self, root: Node<'_, '_>) -> Policy {
        self.attributes(
            root,
            &[
                "version_label",
                "mode",
                "default",
                "refusal",
                "unload",
                "tcp_labels",
                "copied_key",
                "kernel_sockets",
                "encryption",
                "perimeter",
                "files",
                "resolvers",
            ],
        );
        let file_mode = self.file_mode(root);
        self.general_file_mode = (
            file_mode.unwrap_or(self.defaults.file_mode()),
            self.tag(root),
        );
        let version_label = root.attribute("version_label").map(str::to_owned);
        let mode = match self.keyword_attribute(root, "mode", &["enforcing", "permissive"]) {
            Some("enforcing") => Some(Mode::Enforcing),
            Some(_) => Some(Mode::Permissive),
            None => {
                if root.attribute("mode").is_none() {
                    self.missing_attribute(root, "mode");
                }
                None
            }
        };
        let default_allow =
            self.keyword_attribute(root, "default", &["deny", "allow"]) == Some("allow");
        let reject = self.keyword_attribute(root, "refusal", &["drop", "reject"]) == Some("reject");
        let unload =
            self.keyword_attribute(root, "unload", &["refuse", "permit"]) == Some("permit");
        let every_packet =
            self.keyword_attribute(root, "tcp_labels", &["handshake", "every-packet"])
                == Some("every-packet");
        let quarantine = self.keyword_attribute(root, "copied_key", &["alarm", "quarantine"])
            == Some("quarantine");
        let is_safe = self.defaults == Defaults::Safe;
        let kernel_as_default = self
            .keyword_attribute(root, "kernel_sockets", &["exempt", "default"])
            .map_or(is_safe, |value| value == "default");
        let encrypt_all = self.requires_encryption(root).unwrap_or(is_safe);
        Policy {
            defaults: self.defaults,
            version_label,
            mode: mode.unwrap_or(Mode::Enforcing),
            default_allow,
            reject,
            unload,
            every_packet,
            quarantine,
            kernel_as_default,
            encrypt_all,
            perimeter: self.keyword_attribute(root, "perimeter", &["open", "closed"])
                == Some("closed"),
            file_mode,
            root: self.tag(root),
            ..Policy::empty()
        }
    }

    /// The number of each included file, and its root element if that is a `<part>`.
    fn part_files<'d, 'i>(
        &mut self,
        includes: &[Include],
        documents: &'d [Document<'i>],
        files: &[File],
    ) -> Vec<Option<(usize, Node<'d, 'i>)>> {
        let mut roots = Vec::new();
        let mut next = 1;
        for (n, include) in includes.iter().enumerate() {
            let href = &include.href.text;
            let there = files.get(next).is_some_and(|file| file.name == *href);
            let Some(document) = documents.get(next).filter(|_| there) else {
                let message = format!("included file {href} not found");
                let help = "includes are relative to the main document's directory; check that the file exists";
                let problem = Problem::new("no-file", message, help);
                self.fault(problem, include.href.span.clone());
                roots.push(None);
                continue;
            };
            let root = document.root_element();
            if root.has_tag_name((NAMESPACE, "part")) {
                roots.push(Some((next, root)));
            } else {
                self.turn_to(n + 1, next);
                let message = format!(
                    "the root of an included file must be <part>, not <{}>",
                    shown(root.tag_name().name())
                );
                let help = format!(
                    "write <part xmlns=\"{NAMESPACE}\"> with zones and rules; a part cannot include other files"
                );
                self.fault(Problem::new("wrong-part", message, help), self.tag(root));
                self.turn_to(0, 0);
                roots.push(None);
            }
            next += 1;
        }
        if next < files.len() && self.faults.is_empty() {
            self.fault(Problem::bad_files(), 0..0);
        }
        roots
    }
}
