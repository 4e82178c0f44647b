// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The spelling of host names.

use dsi_engine::host::is_pattern;

/// A name or wildcard as DNS spells it: in ASCII and in lower case, without a final dot. `None` if it is neither.
pub(crate) fn host_pattern(text: &str) -> Option<String> {
    // No longer text is a name, and the conversion takes quadratic time.
    let text = Some(text).filter(|it| it.len() <= 1024)?;
    let ascii = idna::domain_to_ascii(text).ok()?;
    let pattern = ascii.strip_suffix('.').unwrap_or(&ascii);
    let is_numeric = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
    let is_address = pattern.rsplit('.').next().is_some_and(is_numeric);
    (is_pattern(pattern.as_bytes()) && !is_address).then(|| pattern.to_owned())
}
