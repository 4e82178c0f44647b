//! Reads programs' file labels.

use std::path::Path;

use dsi_engine::{ScId, xattr};

/// The file label of a program.
pub(crate) fn label_of(program: &Path) -> Option<ScId> {
    let mut value = [0; xattr::MAX_LEN];
    let len = rustix::fs::getxattr(program, xattr::NAME, &mut value).ok()?;
    xattr::parse(value.get(..len)?).ok()
}
