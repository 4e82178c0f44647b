// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads container selectors, and gives each condition its canonical spelling. It follows the naming rules of Docker
//! and Kubernetes closely enough to reject what could never match.

use super::elements::Value;
use super::reader::Reader;
use crate::check::exclude_each_other;
use crate::diagnostics::{Problem, shown};
use crate::policy::ContainerSelector;
use crate::text::is_blank;
use dsi_engine::container::{Reference, Requirement, normalise_image_pattern};
use dsi_engine::image::ContainerEntry;
use roxmltree::Node;
use std::collections::BTreeSet;

/// Most bytes of a namespace, of a label's value, and of a label's key without its prefix.
const MAX_LABEL: usize = 63;
/// Most bytes of the prefix of a label's key.
const MAX_PREFIX: usize = 253;
/// Most bytes of an image's tag.
const MAX_TAG: usize = 128;

/// Returns the canonical spelling of a text, or the rule that it breaks.
type Syntax = fn(&str) -> Result<String, &'static str>;

impl Reader<'_> {
    /// The selector of a `<workload>` that has the attribute `first` of [`ContainerSelector::ATTRIBUTES`].
    pub(super) fn container_selector(
        &mut self,
        node: Node<'_, '_>,
        first: &'static str,
    ) -> Option<ContainerSelector> {
        let name = self.optional(node, "container", Self::container_name);
        let image = self.optional(node, "image", Self::image);
        let namespace = self.optional(node, "k8s_namespace", Self::namespace);
        let labels = self.optional(node, "k8s_labels", Self::labels);
        for process in ["unit", "cgroup", "user", "path"] {
            if let Some(attribute) = node.attribute_node(process) {
                let message = format!("{first} cannot be combined with {process}");
                let help = format!(
                    "remove {process}, because all processes of a container share its zone; or write a second \
                     <workload>"
                );
                let error = Problem::new("mixed-workload", message, help);
                return self.none(error, self.place(attribute.range_qname()));
            }
        }
        if let Some(attribute) = node.attribute_node("k8s_labels")
            && !node.has_attribute("k8s_namespace")
        {
            let span = self.place(attribute.range_qname());
            let message = "k8s_labels needs k8s_namespace";
            let help = "add the pods' namespace; with k8s_namespace=\"*\", anyone who can create a pod can choose \
                        this zone";
            let problem = Problem::new("labels-without-namespace", message, help);
            return self.none(problem, span);
        }
        Some(ContainerSelector {
            name: name?,
            image: image?,
            namespace: namespace?,
            labels: labels?,
        })
    }

    /// Reads an attribute; the result is empty if it is absent. An empty value is an error, because a template that
    /// lost its variable would select more than its author meant.
    fn optional(
        &mut self,
        node: Node<'_, '_>,
        attribute: &'static str,
        read: fn(&mut Self, &Value) -> Option<String>,
    ) -> Option<String> {
        match self.attribute(node, attribute) {
            None => Some(String::new()),
            Some(value) if value.text.is_empty() => {
                let message = format!("{attribute} is empty");
                let help = if attribute == "k8s_labels" {
                    "list requirements like app=web, or remove the attribute"
                } else {
                    "write a name, or * for any"
                };
                self.none(Problem::new("empty", message, help), value.span)
            }
            Some(value) => read(self, &value),
        }
    }

    pub(super) fn container_name(&mut self, value: &Value) -> Option<String> {
        let instead = value.text.trim_start_matches('/');
        self.canonical("container name", value, name, instead)
    }

    pub(super) fn namespace(&mut self, value: &Value) -> Option<String> {
        self.canonical("namespace", value, namespace, &value.text.to_lowercase())
    }

    fn image(&mut self, value: &Value) -> Option<String> {
        let text = value.text.rsplit("://").next().unwrap_or_default();
        let parts = Reference::split(text);
        let instead = match is_hex(text) {
            true => format!("sha256:{text}"),
            false => Reference {
                name: &parts.name.to_lowercase(),
                tag: parts.tag,
                digest: &parts.digest.to_lowercase(),
            }
            .to_string(),
        };
        self.canonical("image", value, image, &instead)
    }

    fn labels(&mut self, list: &Value) -> Option<String> {
        if list.text.len() > ContainerEntry::MAX_LABELS as usize {
            let too_long: Syntax = |_| Err("k8s_labels has at most 4096 bytes");
            return self.canonical("list of labels", list, too_long, "");
        }
        // With character references, offsets in the value are not those in the file.
        let is_verbatim = list.span.len() == list.text.len();
        let (mut start, mut all) = (list.span.start, Vec::new());
        for item in list.text.split(',') {
            let span = match is_verbatim && !item.is_empty() {
                true => self.trim(start..start + item.len()),
                false => list.span.clone(),
            };
            start += item.len() + 1;
            let text = item.trim_matches(is_blank).to_owned();
            let words: Vec<&str> = text.split(['=', ':']).map(str::trim).collect();
            let instead = words.join("=").replace("==", "=").replace(" !=", "!=");
            let value = Value { text, span };
            all.push(self.canonical("label requirement", &value, requirement, &instead));
        }
        let all: BTreeSet<String> = all.into_iter().collect::<Option<_>>()?;
        let all: Vec<&str> = all.iter().map(String::as_str).collect();
        let split: Vec<_> = all.iter().map(|text| Requirement::split(text)).collect();
        for (n, a) in split.iter().enumerate() {
            if let Some(other) = split[..n].iter().position(|b| exclude_each_other(a, b)) {
                let [first, second] = [all[other], all[n]].map(shown);
                let message = format!("no pod matches both {first} and {second}");
                let help = "all requirements must hold; write a <workload> for each alternative";
                let error = Problem::new("contradictory-labels", message, help);
                return self.none(error, list.span.clone());
            }
        }
        Some(all.join(","))
    }

    /// The canonical spelling of a value. An error suggests `instead` if that is valid.
    fn canonical(
        &mut self,
        what: &'static str,
        value: &Value,
        syntax: Syntax,
        instead: &str,
    ) -> Option<String> {
        match syntax(&value.text) {
            Ok(text) => Some(text),
            Err(expected) => {
                let message = format!("invalid {what} \"{}\"", shown(&value.text));
                let help = if syntax(instead).is_ok() {
                    format!("write {instead}; {expected}")
                } else {
                    expected.to_owned()
                };
                let error = Problem::new("bad-selector", message, help);
                self.none(error, value.span.clone())
            }
        }
    }
}

fn require(ok: bool, expected: &'static str) -> Result<(), &'static str> {
    ok.then_some(()).ok_or(expected)
}

/// Whether a text has 1 to `most` bytes, each an ASCII letter, a digit or one of `others`.
fn is_word(text: &str, most: usize, others: &str) -> bool {
    let is_known = |c: char| c.is_ascii_alphanumeric() || others.contains(c);
    (1..=most).contains(&text.len()) && text.chars().all(is_known)
}

fn is_lowercase(text: &str) -> bool {
    !text.contains(|c: char| c.is_ascii_uppercase())
}

/// Whether a text is the hexadecimal part of a SHA-256 digest.
fn is_hex(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

/// A pattern with each run of `*` reduced to one.
fn single_stars(pattern: &str) -> String {
    let mut chars: Vec<char> = pattern.chars().collect();
    chars.dedup_by(|a, b| *a == '*' && *b == '*');
    chars.into_iter().collect()
}

fn name(text: &str) -> Result<String, &'static str> {
    require(
        is_word(text, ContainerEntry::MAX_NAME as usize, "_.-*"),
        "a container name has up to 255 letters, digits and _ . - *, and a <workload> has one name",
    )?;
    Ok(single_stars(text))
}

fn namespace(text: &str) -> Result<String, &'static str> {
    require(
        is_word(text, MAX_LABEL, "-*") && is_lowercase(text),
        "a namespace has up to 63 lowercase letters, digits and - *, and a <workload> has one namespace",
    )?;
    Ok(single_stars(text))
}

fn image(text: &str) -> Result<String, &'static str> {
    const FORM: &str = "an image is [REGISTRY/]NAME[:TAG][@sha256:HEX] or sha256:HEX, and a <workload> has one image";
    const DIGEST: &str = "a digest is sha256: and all 64 lowercase hexadecimal digits, without *";
    const LENGTH: &str = "an image has at most 512 bytes, including its registry";
    let most = ContainerEntry::MAX_IMAGE as usize;
    require(text.len() <= most, LENGTH)?;
    let text = &single_stars(text);
    let parts = Reference::split(text);
    let Reference { name, tag, digest } = parts;
    // A separator with nothing after it, as in `nginx:`, is lost when the image name is printed again, so the
    // comparison rejects it.
    require(!text.is_empty() && parts.to_string() == *text, FORM)?;
    let is_digest = digest.strip_prefix("sha256:").is_some_and(is_hex);
    require((digest.is_empty() || is_digest) && !is_hex(text), DIGEST)?;
    if text != digest {
        let (registry, path) = parts.registry_and_path();
        let is_name = registry.is_none_or(|host| is_word(host, most, ".-:[]*"))
            && path.split('/').all(|level| is_word(level, most, "_.-*"));
        require(is_name, FORM)?;
        require(is_lowercase(name), "image names are lowercase")?;
    }
    require(
        tag.is_empty() || is_word(tag, MAX_TAG, "_.-*"),
        "a tag has up to 128 letters, digits and _ . - *",
    )?;
    let full = normalise_image_pattern(text);
    require(full.len() <= most, LENGTH)?;
    Ok(full)
}

fn requirement(text: &str) -> Result<String, &'static str> {
    let Requirement {
        key,
        value,
        negated,
    } = Requirement::split(text);
    let is_shaped = |part: &str| !part.contains(|c| is_blank(c) || "=!():".contains(c));
    require(
        !key.is_empty() && is_shaped(key) && value.is_none_or(is_shaped),
        "a requirement is key=value, key!=value, key or !key, and commas separate them",
    )?;
    let is_key = match key.split_once('/') {
        Some((prefix, name)) => {
            is_word(prefix, MAX_PREFIX, ".-")
                && is_lowercase(prefix)
                && is_word(name, MAX_LABEL, "_.-")
        }
        None => is_word(key, MAX_LABEL, "_.-"),
    };
    require(
        is_key,
        "a key has up to 63 letters, digits and _ . -, after an optional prefix like example.com/, and no *",
    )?;
    require(
        value.is_none_or(|value| value.is_empty() || is_word(value, MAX_LABEL, "_.-*")),
        "a value has up to 63 letters, digits and _ . - *",
    )?;
    let not = if negated { "!" } else { "" };
    Ok(match value.map(single_stars).filter(|value| value != "*") {
        Some(value) => format!("{key}{not}={value}"),
        None => format!("{not}{key}"),
    })
}
