//! Finds and reads the running kernel's build configuration.

use std::fs;

use dsi_node::preflight::Host;
use miniz_oxide::inflate::decompress_to_vec_with_limit;

/// The kernel compresses its configuration with `gzip -n`, so the header has no optional fields.
const GZIP_HEADER: usize = 10;
const MAX_SIZE: usize = 16 << 20;

/// The text of a `.config`. Options are named without `CONFIG_`.
pub(super) struct KernelConfig(String);

impl KernelConfig {
    /// Prefers the kernel's own copy, because a package upgrade can replace the others.
    pub(super) fn find(host: &Host<'_>, release: &str) -> Option<Self> {
        let embedded = || {
            let file = fs::read(host.path("proc/config.gz")).ok()?;
            let text = decompress_to_vec_with_limit(file.get(GZIP_HEADER..)?, MAX_SIZE).ok()?;
            String::from_utf8(text).ok()
        };
        let files = [
            format!("boot/config-{release}"),
            format!("lib/modules/{release}/build/.config"),
        ];
        let files = files.iter().filter_map(|file| host.read(file).ok());
        let mut texts = embedded().into_iter().chain(files);
        texts.find(|text| text.contains("CONFIG_")).map(Self)
    }

    pub(super) fn value(&self, option: &str) -> Option<&str> {
        let prefix = format!("CONFIG_{option}=");
        let value = self.0.lines().find_map(|line| line.strip_prefix(&prefix))?;
        Some(value.trim_matches('"'))
    }

    /// Whether the option is built in or a module.
    pub(super) fn has(&self, option: &str) -> bool {
        matches!(self.value(option), Some("y" | "m"))
    }
}
