// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! From the bytes of a document to its model, or to all of its faults. Never stops at the first fault, except where
//! the text is no XML at all; accepts nothing that `dsp.xsd` refuses.
//!
//! Nesting needs no bound of its own: neither the XML parser nor this reader recurses, and an element deeper than a
//! rule's values is an unknown element that is not entered.

pub(crate) mod document;
mod groups;
mod instances;
mod parts;
mod questions;
mod reading;
mod rules;
mod short;
mod values;
mod xml;

use crate::fault::{Fault, FaultKind, Faults, Found, Id};
use crate::files::{self, File};
use crate::members::{Nodes, Zones};
use crate::model::{Context, Dsp, Group, Node as NamedNode};
use crate::source::{Position, Source};
use crate::text::is_no_break_space;
use crate::{MAX_SOURCE_LEN, NAMESPACE, check, encoding};
use document::{MAX_NODES, Unread};
use dsi_engine::{Mode, ScId, SnId};
use groups::Written;
use parts::Include;
use roxmltree::{Document, Node};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::OnceLock;
use values::{Numeral, numeral};
use xml::Value;

pub(crate) use questions::{expectations, questions};
pub use reading::Reading;
pub(crate) use values::shown;

/// The children of `<DSP>`: the sections, which occur once, and then the short form.
const CHILDREN: &[&str] = &[
    "includes", "contexts", "nodes", "rules", "zone", "allow", "deny",
];
/// The same of `<part>`.
const PART_CHILDREN: &[&str] = &["contexts", "rules", "zone", "allow", "deny"];

/// Reads and checks a document, or the files of one as [`files::pack`] makes one of them. `name` is what errors call it:
/// usually the file's name. Included files are called by their place beside it.
pub fn parse(name: &str, bytes: &[u8]) -> Result<Dsp, Faults> {
    let (mut dsp, _) = checked(name, bytes)?;
    dsp.source_sha256 = Sha256::digest(bytes).into();
    Ok(dsp)
}

/// The model of a document without faults, but for its hash.
fn checked(name: &str, bytes: &[u8]) -> Result<(Dsp, Setting), Faults> {
    if bytes.len() > MAX_SOURCE_LEN {
        return Err(refuse(
            name,
            "",
            FaultKind::TooLarge { len: bytes.len() },
            0..0,
        ));
    }
    let Ok(files) = files::unpack(name, bytes) else {
        return Err(refuse(name, "", FaultKind::BadFiles, 0..0));
    };
    let mut draft = draft(name, &files)?;
    if let Some(dsp) = draft.dsp {
        check::policy(&dsp, &mut draft.faults);
        if draft.faults.is_empty() {
            return Ok((dsp, draft.setting));
        }
    }
    Err(Faults::new(draft.source, draft.faults))
}

fn refuse(name: &str, text: &str, kind: FaultKind, span: Range<usize>) -> Faults {
    Faults::new(Source::new(name, text), vec![Fault::new(kind, span)])
}

/// A document of which each rule has been read, and none held against another.
struct Draft {
    source: Source,
    dsp: Option<Dsp>,
    setting: Setting,
    faults: Found,
}

/// All that the meaning of a rule depends on, beside its own text. [`Reading`] relies on there being nothing else.
#[derive(Debug)]
struct Setting {
    declared: Declared,
    /// Of each file the namespaces that hold in its section of rules.
    namespaces: Vec<Namespaces>,
}

/// Prefixes, and what they stand for.
type Namespaces = Vec<(Option<String>, String)>;

/// Reads files. `Err` if one of them is no XML.
fn draft(name: &str, files: &[File]) -> Result<Draft, Faults> {
    let mut texts = Vec::new();
    for (label, file) in files::labels(name, files).zip(files) {
        let text = encoding::decode(&label, &file.bytes)?;
        texts.push((label, text));
    }
    let source = Source::of(texts.iter().map(|(label, text)| (label.clone(), &**text)));
    drop(texts);
    let mut documents = Vec::new();
    let mut faults = Vec::new();
    let mut nodes_limit = MAX_NODES;
    for n in 0..files.len() {
        let (base, text) = source.part(n);
        match document::read(text, nodes_limit) {
            Ok(document) => {
                // The bound holds over the sum.
                let used = document.descendants().count() as u32;
                nodes_limit = nodes_limit.saturating_sub(used).max(1);
                documents.push(document);
            }
            Err(Unread::Xml(error)) => faults.push(syntax_fault(&source, n, &error)),
            Err(Unread::Fault(mut fault)) => {
                fault.span = base + fault.span.start..base + fault.span.end;
                faults.push(*fault);
            }
        }
    }
    if !faults.is_empty() {
        return Err(Faults::new(source, faults));
    }
    let mut reader = Reader {
        source: &source,
        base: 0,
        part: 0,
        faults: Found::default(),
        declared: Declared::default(),
        names: HashMap::new(),
        numbers: HashMap::new(),
        meant: Vec::new(),
    };
    let (dsp, namespaces) = reader.dsp(&documents, files).unzip();
    let setting = Setting {
        declared: reader.declared,
        namespaces: namespaces.unwrap_or_default(),
    };
    Ok(Draft {
        dsp,
        setting,
        faults: reader.faults,
        source,
    })
}

fn syntax_fault(source: &Source, file: usize, error: &roxmltree::Error) -> Fault {
    let at = error.pos();
    let start = source.offset(
        file,
        Position {
            line: at.row as usize,
            column: at.col as usize,
        },
    );
    let end = source.text()[start..]
        .chars()
        .next()
        .map_or(start, |c| start + c.len_utf8());
    if source.text()[start..].starts_with(is_no_break_space) {
        return Fault::new(FaultKind::NoBreakSpace, start..end);
    }
    let message = document::message(error);
    Fault::new(FaultKind::Syntax { message }, start..end)
}

/// The names and numbers that the document declares.
#[derive(Debug, Default)]
struct Declared {
    /// What each name of zones comes to, groups included.
    zones_of: HashMap<String, Zones>,
    /// By the first ScID of each context the last one, and its name.
    scids: BTreeMap<u32, (u32, String)>,
    /// What each name of nodes comes to, groups included.
    nodes_of: HashMap<String, Nodes>,
    /// Names that something names, each with the ids of the rules that do; 0 is a group or an include.
    used: HashMap<(Id, String), Vec<u32>>,
    /// The id of the rule that is being read; 0 before the first.
    user: u32,
    /// Cache of [`Self::all`].
    all: OnceLock<Zones>,
    /// Ranges that lists of the short form have copied out of groups.
    copied: usize,
}

impl Declared {
    /// What a document declared.
    fn by(dsp: &Dsp) -> Self {
        let contexts = dsp.contexts.iter().map(|c| (c.name.clone(), c.zones()));
        let groups = dsp
            .groups
            .iter()
            .map(|g| (g.name.clone(), g.members.clone()));
        let nodes = dsp
            .nodes
            .iter()
            .map(|n| (n.name.clone(), Nodes::one(n.snid)));
        let of_nodes = dsp
            .node_groups
            .iter()
            .map(|g| (g.name.clone(), g.members.clone()));
        Self {
            zones_of: contexts.chain(groups).collect(),
            scids: dsp
                .contexts
                .iter()
                .map(|c| (c.scid.0, (c.last.0, c.name.clone())))
                .collect(),
            nodes_of: nodes.chain(of_nodes).collect(),
            ..Self::default()
        }
    }

    /// Notes that what is being read has a name in it.
    fn note_use(&mut self, id: Id, name: &str) {
        let users = self.used.entry((id, name.to_owned())).or_default();
        if users.last() != Some(&self.user) {
            users.push(self.user);
        }
    }

    /// Marks the groups that something names.
    fn mark_used(&self, dsp: &mut Dsp) {
        let used = |id, name: &String| self.used.contains_key(&(id, name.clone()));
        for group in &mut dsp.groups {
            group.used |= used(Id::ScId, &group.name);
        }
        for group in &mut dsp.node_groups {
            group.used |= used(Id::SnId, &group.name);
        }
    }

    /// [`Self::numbered`], for use after the last declaration.
    fn all(&self) -> &Zones {
        self.all.get_or_init(|| self.numbered())
    }

    /// Zones that may be named by number.
    fn numbered(&self) -> Zones {
        let scids = self.scids.iter();
        let mut runs: Vec<_> = scids.map(|(first, (last, _))| (*first, *last)).collect();
        runs.push((ScId::DEFAULT.0, ScId::DEFAULT.0));
        Zones::of(runs)
    }
}

/// What a file declares.
#[derive(Default)]
struct Read {
    contexts: Vec<Context>,
    groups: Vec<Written>,
}

struct Reader<'s> {
    source: &'s Source,
    /// Where the file that is read begins in the source.
    base: usize,
    /// Its number: 0 is the main document.
    part: usize,
    faults: Found,
    declared: Declared,
    /// Where each name of zones, and each ScID as it was written, was declared first, in whichever file.
    names: HashMap<String, Range<usize>>,
    numbers: HashMap<String, Range<usize>>,
    /// Known elements that unknown ones were probably meant to be; they are not also reported as missing.
    meant: Vec<&'static str>,
}

impl<'s> Reader<'s> {
    /// Turns to the file of a part.
    fn turn_to(&mut self, part: usize, file: usize) {
        self.part = part;
        self.base = self.source.part(file).0;
    }

    fn dsp(
        &mut self,
        documents: &[Document<'_>],
        files: &[File],
    ) -> Option<(Dsp, Vec<Namespaces>)> {
        let root = documents.first()?.root_element();
        if root.has_tag_name((NAMESPACE, "part")) {
            let kind = FaultKind::WrongPart {
                found: "part".to_owned(),
                alone: true,
            };
            return self.none(kind, self.tag(root));
        }
        if root.tag_name().name() != "DSP" || root.tag_name().namespace() != Some(NAMESPACE) {
            let kind = FaultKind::WrongRoot {
                found: shown(root.tag_name().name()),
                namespace: root.tag_name().namespace().map(shown),
            };
            self.fault(kind, self.tag(root));
            return None;
        }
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
            ],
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
        let kernel_as_default =
            self.keyword_attribute(root, "kernel_sockets", &["exempt", "default"])
                == Some("default");

        let children = self.elements(root, CHILDREN);
        let [includes, _, nodes, rules] = self.slots(root, &children, CHILDREN);
        let includes = includes.map_or_else(Vec::new, |section| self.includes(section));
        let main = self.declarations(&children);
        let (nodes, node_groups) =
            nodes.map_or_else(Default::default, |section| self.nodes(section));
        let node_groups = self.node_groups(node_groups);
        let parts = self.part_files(&includes, documents, files);

        // All names are known before the first is looked up: what they stand for may be declared in another file.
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
        let counts: Vec<usize> = read.iter().map(|read| read.groups.len()).collect();
        let written: Vec<Written> = read
            .iter_mut()
            .flat_map(|read| std::mem::take(&mut read.groups))
            .collect();
        let (main_groups, groups) = (counts[0], self.zone_groups(&written));
        let mut written = written.into_iter();
        read[0].groups = written.by_ref().take(main_groups).collect();
        let (parts, called) = self.parts(includes, &read[0]);
        let mut first = main_groups;
        for (n, part) in parts.iter().enumerate() {
            let own = &groups[first..first + counts[n + 1]];
            first += counts[n + 1];
            self.declared_within(part, &read[n + 1].contexts, own);
        }
        let mut rules = Vec::new();
        let mut namespaces = Vec::new();
        for (n, (file, section, children)) in rules_of.into_iter().enumerate() {
            self.turn_to(n, file);
            let holding = section.iter().flat_map(Node::namespaces);
            let holding = holding.map(|one| (one.name().map(str::to_owned), one.uri().to_owned()));
            namespaces.push(holding.collect());
            self.rules(&children, section, &mut rules);
        }
        self.turn_to(0, 0);
        let contexts = read.into_iter().flat_map(|read| read.contexts).collect();
        let mut dsp = Dsp {
            version_label,
            mode: mode.unwrap_or(Mode::Enforcing),
            default_allow,
            reject,
            unload,
            every_packet,
            quarantine,
            kernel_as_default,
            contexts,
            groups,
            nodes,
            node_groups,
            rules,
            parts,
            source_sha256: [0; 32],
        };
        self.declared.mark_used(&mut dsp);
        dsp.groups.extend(called);
        Some((dsp, namespaces))
    }

    /// The number of each file that is included, and its outermost element if it is one of a part.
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
                let href = href.clone();
                self.fault(FaultKind::NoFile { href }, include.href.span.clone());
                roots.push(None);
                continue;
            };
            let root = document.root_element();
            if root.has_tag_name((NAMESPACE, "part")) {
                roots.push(Some((next, root)));
            } else {
                self.turn_to(n + 1, next);
                let kind = FaultKind::WrongPart {
                    found: shown(root.tag_name().name()),
                    alone: false,
                };
                self.fault(kind, self.tag(root));
                self.turn_to(0, 0);
                roots.push(None);
            }
            next += 1;
        }
        if next < files.len() && self.faults.is_empty() {
            self.fault(FaultKind::BadFiles, 0..0);
        }
        roots
    }

    /// The contexts and groups that the children of a file's root declare, in their order.
    fn declarations(&mut self, children: &[Node<'_, '_>]) -> Read {
        let mut read = Read::default();
        // A second one has been reported.
        let section = children
            .iter()
            .find(|node| node.tag_name().name() == "contexts");
        for node in children {
            if node.tag_name().name() == "zone" {
                read.contexts.extend(self.zone_context(*node));
            } else if Some(node) == section {
                self.contexts(*node, &mut read);
            }
        }
        read
    }

    fn contexts(&mut self, section: Node<'_, '_>, read: &mut Read) {
        self.attributes(section, &[]);
        for node in self.elements(section, &["context", "group"]) {
            if node.tag_name().name() == "context" {
                let (name, number) = self.declaration(node, &["ScID", "name"]);
                read.contexts.extend(self.context(node, name, number));
            } else if let Some(group) = self.group(Id::ScId, node) {
                self.zone_name(&group.name);
                read.groups.push(group);
            }
        }
    }

    /// Declares the context of a `<context>` or a `<zone>`.
    fn context(
        &mut self,
        node: Node<'_, '_>,
        name: Option<Value>,
        number: Option<Value>,
    ) -> Option<Context> {
        let mut numbers = std::mem::take(&mut self.numbers);
        let scids = number.and_then(|value| self.scids(&value, &mut numbers, self.tag(node)));
        self.numbers = numbers;
        let name = name.filter(|name| self.not_reserved(Id::ScId, name).is_some())?;
        let (first, last) = scids?;
        self.zone_name(&name);
        let context = Context {
            scid: ScId(first),
            last: ScId(last),
            name: name.text,
            span: name.span,
        };
        self.declared
            .zones_of
            .entry(context.name.clone())
            .or_insert_with(|| context.zones());
        self.declared
            .scids
            .insert(first, (last, context.name.clone()));
        Some(context)
    }

    /// Takes a name in the space that all files share for zones and their groups.
    fn zone_name(&mut self, name: &Value) {
        let mut names = std::mem::take(&mut self.names);
        self.once(&mut names, name.text.clone(), "name", name.span.clone());
        self.names = names;
    }

    /// The ScID of a context, or the first and the last one; each is declared once.
    fn scids(
        &mut self,
        value: &Value,
        numbers: &mut HashMap<String, Range<usize>>,
        span: Range<usize>,
    ) -> Option<(u32, u32)> {
        let (first, last) = match groups::range_of(&value.text) {
            Some((first, last)) => self.bounds(Id::ScId, first, last, value)?,
            None => match numeral(&value.text) {
                Numeral::Number(found @ 0..=1) => {
                    return self.none(FaultKind::Reserved { found }, value.span.clone());
                }
                other => {
                    let scid = self.in_range(Id::ScId, other, value)?;
                    (scid, scid)
                }
            },
        };
        let twice = numbers.contains_key(&value.text);
        self.once(numbers, value.text.clone(), "ScID", span);
        if twice {
            return Some((first, last));
        }
        let before = self.declared.scids.range(..=last).next_back();
        if let Some((start, (end, name))) = before
            && *end >= first
        {
            let kind = FaultKind::Overlap {
                found: first.max(*start),
                name: name.clone(),
            };
            return self.none(kind, value.span.clone());
        }
        if first != last && (first..=last).contains(&ScId::DEFAULT.0) {
            let kind = FaultKind::Overlap {
                found: ScId::DEFAULT.0,
                name: "default".to_owned(),
            };
            return self.none(kind, value.span.clone());
        }
        Some((first, last))
    }

    fn nodes(&mut self, section: Node<'_, '_>) -> (Vec<NamedNode>, Vec<Written>) {
        self.attributes(section, &[]);
        let (mut nodes, mut groups) = (Vec::new(), Vec::new());
        let mut names: HashMap<String, Range<usize>> = HashMap::new();
        let mut numbers: HashMap<u32, Range<usize>> = HashMap::new();
        for node in self.elements(section, &["node", "group"]) {
            if node.tag_name().name() == "group" {
                if let Some(group) = self.group(Id::SnId, node) {
                    let span = group.name.span.clone();
                    self.once(&mut names, group.name.text.clone(), "name", span);
                    groups.push(group);
                }
                continue;
            }
            let (name, number) = self.declaration(node, &["SnID", "name"]);
            let snid = number
                .and_then(|value| self.in_range(Id::SnId, numeral(&value.text), &value))
                .and_then(SnId::node);
            if let Some(snid) = snid {
                self.once(&mut numbers, snid.get(), "SnID", self.tag(node));
            }
            if let (Some(name), Some(snid)) = (name, snid) {
                self.once(&mut names, name.text.clone(), "name", name.span.clone());
                self.declared
                    .nodes_of
                    .insert(name.text.clone(), Nodes::one(snid));
                nodes.push(NamedNode {
                    snid,
                    name: name.text,
                });
            }
        }
        (nodes, groups)
    }

    /// The name and number attributes of a declaration.
    fn declaration(
        &mut self,
        node: Node<'_, '_>,
        attributes: &'static [&'static str; 2],
    ) -> (Option<Value>, Option<Value>) {
        self.attributes(node, attributes);
        self.children::<0>(node, &[], []);
        let number = self.required_attribute(node, attributes[0]);
        let name = self
            .required_attribute(node, "name")
            .and_then(|name| self.name(name));
        (name, number)
    }

    /// `None` for a name of zones that the language has given already.
    fn not_reserved(&mut self, id: Id, name: &Value) -> Option<()> {
        if id == Id::ScId && ["default", "outside"].contains(&name.text.as_str()) {
            let found = name.text.clone();
            return self.none(FaultKind::ReservedName { found }, name.span.clone());
        }
        Some(())
    }

    fn zone_groups(&mut self, written: &[Written]) -> Vec<Group<Zones>> {
        let opened = self.open_zones(written);
        let mut groups = Vec::new();
        for (group, members) in written.iter().zip(opened) {
            // A faulty one is known all the same, so that rules that name it are not faulted too.
            let members = members.unwrap_or_else(|| Zones::one(ScId::DEFAULT));
            let (name, span) = (group.name.text.clone(), group.name.span.clone());
            self.declared
                .zones_of
                .entry(name.clone())
                .or_insert(members.clone());
            groups.push(Group {
                name,
                members,
                span,
                used: false,
            });
        }
        groups
    }

    fn node_groups(&mut self, written: Vec<Written>) -> Vec<Group<Nodes>> {
        let opened = self.open_nodes(&written);
        let mut groups = Vec::new();
        for (group, members) in written.into_iter().zip(opened) {
            let members = members.unwrap_or_else(Nodes::any);
            let (name, span) = (group.name.text, group.name.span);
            self.declared
                .nodes_of
                .entry(name.clone())
                .or_insert(members.clone());
            groups.push(Group {
                name,
                members,
                span,
                used: false,
            });
        }
        groups
    }
}
