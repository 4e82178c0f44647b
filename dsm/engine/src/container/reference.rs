// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Image references and their patterns: `[REGISTRY/]PATH[:TAG][@DIGEST]`, or a digest alone.

use alloc::format;
use alloc::string::String;
use core::fmt;

use super::pattern;

/// The parts of an image reference or pattern. An empty one is absent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reference<'a> {
    /// The registry and the path.
    pub name: &'a str,
    /// The tag.
    pub tag: &'a str,
    /// The digest, with its algorithm.
    pub digest: &'a str,
}

impl<'a> Reference<'a> {
    /// Splits a reference into its parts, without checking them.
    pub fn split(text: &'a str) -> Self {
        let (rest, digest) = match text.split_once('@') {
            Some(parts) => parts,
            None if text.starts_with("sha256:") => ("", text),
            None => (text, ""),
        };
        // A colon before a slash belongs to the registry's port.
        let tagged = rest.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
        let (name, tag) = tagged.unwrap_or((rest, ""));
        Self { name, tag, digest }
    }

    /// The registry, if the name has one, and the path.
    pub fn registry_and_path(&self) -> (Option<&'a str>, &'a str) {
        let is_registry = |first: &str| {
            matches!(first, "localhost" | "*")
                || first.contains(|c: char| c == '.' || c == ':' || c.is_ascii_uppercase())
        };
        match self.name.split_once('/') {
            Some((first, path)) if is_registry(first) => (Some(first), path),
            _ => (None, self.name),
        }
    }

    /// The name with the registry and the directory that Docker implies.
    fn full_name(&self) -> String {
        match self.registry_and_path() {
            (None, "" | "*") => self.name.into(),
            (None | Some("docker.io" | "index.docker.io"), path) => {
                let is_official = !path.contains('/') && path != "*";
                let directory = if is_official { "library/" } else { "" };
                format!("docker.io/{directory}{path}")
            }
            _ => self.name.into(),
        }
    }

    /// Whether this normalised pattern matches a normalised reference with these digests.
    pub(super) fn matches(&self, image: &str, digests: &[&str]) -> bool {
        let image = Reference::split(image);
        let fits = |own: &str, text| own.is_empty() || pattern::matches(own, text);
        // Otherwise `*.example/app` would match `evil.test/x.example/app`.
        let registry = self.registry_and_path().0.unwrap_or_default();
        fits(registry, image.registry_and_path().0.unwrap_or_default())
            && fits(self.name, image.name)
            && fits(self.tag, image.tag)
            && (self.digest.is_empty() || digests.contains(&self.digest))
    }
}

impl fmt::Display for Reference<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, tag, digest } = self;
        let colon = if tag.is_empty() { "" } else { ":" };
        let needs_at = !name.is_empty() && !digest.is_empty();
        let at = if needs_at { "@" } else { "" };
        write!(f, "{name}{colon}{tag}{at}{digest}")
    }
}

/// A container's image reference in full, as Docker reads it: `nginx` is `docker.io/library/nginx:latest`. An image ID
/// becomes `sha256:HEX`, and an empty reference stays empty.
pub fn normalise_image(reference: &str) -> String {
    if reference.len() == 64 && reference.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return format!("sha256:{reference}");
    }
    let parts = Reference::split(reference);
    let name = &parts.full_name();
    let is_latest = !name.is_empty() && parts.tag.is_empty() && parts.digest.is_empty();
    let tag = if is_latest { "latest" } else { parts.tag };
    format!("{}", Reference { name, tag, ..parts })
}

/// A selector's image in full. Without a tag it matches every tag. A tag beside a digest is dropped, because runtimes
/// ignore it too.
pub fn normalise_image_pattern(pattern: &str) -> String {
    let parts = Reference::split(pattern);
    let has_digest = !parts.digest.is_empty();
    let name = &match parts.name {
        "*" if has_digest => String::new(),
        _ => parts.full_name(),
    };
    let is_any_tag = has_digest || parts.tag == "*";
    let tag = if is_any_tag { "" } else { parts.tag };
    format!("{}", Reference { name, tag, ..parts })
}
