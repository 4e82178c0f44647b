// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Cuts the imported section out of a policy. Two comments mark it; everything else belongs to the operator.

use std::ops::Range;

use dsp_schema::{NAMESPACE, Policy, input};
use roxmltree::{Document, Node};

use crate::{
    import::{
        ImportError, Location,
        document::{BY_WORKLOADS, SECTION_END, SECTION_START},
        earlier::Earlier,
    },
    policy::NamedPolicy,
};

/// The zones, pod selectors and network rules of a policy's imported section.
#[derive(Clone)]
pub(super) struct Section<'a> {
    name: &'a str,
    /// The items of the policy's `resolvers`.
    pub resolvers: Vec<String>,
    /// The elements, each in its original line, so that reports point into the policy.
    pub body: String,
    /// The zones, for the next import.
    pub zones: Earlier,
}

impl<'a> Section<'a> {
    /// `source` must be a valid policy, whose size and depth are therefore bounded.
    pub(crate) fn of(name: &'a str, source: &[u8]) -> Result<Self, ImportError> {
        let invalid = |message: String| error(name, 1, message);
        let files = input::files::unpack(name, source).map_err(|it| invalid(it.to_string()))?;
        let main = files.first().map_or(&[][..], |it| &it.bytes);
        let text = input::encoding::decode(name, main).map_err(|it| invalid(it.to_string()))?;
        let tree = Document::parse(&text).map_err(|it| invalid(it.to_string()))?;
        let root = tree.root_element();
        let nodes: Vec<_> = root.children().collect();
        let marks = |mark: &str| -> Vec<usize> {
            let is_mark = |it: &usize| {
                nodes[*it].is_comment()
                    && nodes[*it]
                        .text()
                        .is_some_and(|it| it.trim_start().starts_with(mark))
            };
            (0..nodes.len()).filter(is_mark).collect()
        };
        let section = match (&marks(SECTION_START)[..], &marks(SECTION_END)[..]) {
            (&[start], &[end]) if start < end => &nodes[start..end],
            _ => {
                return Err(invalid(format!(
                    "the policy needs one imported section; import again, or put <!-- {SECTION_START} --> and \
                     <!-- {SECTION_END} --> around the imported zones and rules"
                )));
            }
        };
        let mut copy = Excerpt {
            source: &text,
            position: 0,
            text: String::new(),
            zones: Earlier::default(),
        };
        copy.zones.is_by_workloads =
            (section[0].text()).is_some_and(|text| text.contains(BY_WORKLOADS));
        section.iter().for_each(|node| copy.element(*node));
        let resolvers = root.attribute("resolvers").unwrap_or_default();
        Ok(Self {
            name,
            resolvers: resolvers.split_whitespace().map(str::to_owned).collect(),
            body: copy.text,
            zones: copy.zones,
        })
    }

    pub(crate) fn compile(&self) -> Result<NamedPolicy, ImportError> {
        let resolvers = match self.resolvers.is_empty() {
            true => String::new(),
            false => format!(" resolvers=\"{}\"", self.resolvers.join(" ")),
        };
        let source = format!(
            "<DSP xmlns=\"{NAMESPACE}\" mode=\"enforcing\"{resolvers}>{}</DSP>",
            self.body
        );
        let model = Policy::parse(self.name, source.as_bytes()).map_err(|errors| {
            let first = errors.reports().next();
            let (offset, problem) = first.map_or((0, String::new()), |it| (it.span.start, it.message));
            let line = 1 + source.bytes().take(offset).filter(|it| *it == b'\n').count();
            let message = format!("the imported section is not valid by itself: {problem}; move your own rules out of it");
            error(self.name, line as u64, message)
        })?;
        NamedPolicy::of(self.name, source.into_bytes(), model)
            .map_err(|it| ImportError::DoesNotCompile(it.to_string()))
    }
}

fn error(file: &str, line: u64, message: String) -> ImportError {
    let file = file.to_owned();
    let location = Location { file, line };
    ImportError::Invalid { location, message }
}

/// Parts of a text, with only the line breaks of the rest.
struct Excerpt<'a> {
    source: &'a str,
    position: usize,
    text: String,
    zones: Earlier,
}

impl Excerpt<'_> {
    /// Copies what the import writes. A zone's other attributes and children, such as `<files>`, are the operator's.
    fn element(&mut self, node: Node<'_, '_>) {
        match node.tag_name().name() {
            "allow" | "deny" | "contexts" => self.copy(node.range()),
            "zone" => {
                let [name, scid] =
                    ["name", "ScID"].map(|it| node.attribute(it).unwrap_or_default());
                self.copy(node.range().start..node.range().start);
                self.text += &format!("<zone name=\"{name}\" ScID=\"{scid}\">");
                (self.zones.names).extend(scid.parse().map(|scid| (scid, name.to_owned())));
                for workload in node
                    .children()
                    .filter(|it| it.has_attribute("k8s_namespace"))
                {
                    self.copy(workload.range());
                    if let Some(namespace) = workload.attribute("k8s_namespace")
                        && let Some(labels) = workload.attribute("k8s_labels")
                    {
                        self.zones.add_pod(namespace, labels);
                    }
                }
                self.text += "</zone>";
            }
            _ => {}
        }
    }

    fn copy(&mut self, range: Range<usize>) {
        (self.text).extend(self.source[self.position..range.start].matches('\n'));
        self.position = range.end;
        self.text += &self.source[range];
    }
}
