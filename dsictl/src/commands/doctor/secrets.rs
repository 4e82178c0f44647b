// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Looks for secrets among the system's public files, which every strict zone may read.

use std::{collections::BTreeSet, path::PathBuf};

use dsi_advisor::file_scan::{FileScan, path_of};
use dsi_engine::Image;
use dsi_node::files::NodeFiles;

use super::findings::Findings;
use crate::commands::shared::secrets;

/// The system paths where administrators and applications keep their own files.
const PLACES: [&str; 3] = ["/etc", "/opt", "/usr/local/etc"];

/// Checks the node's files, if the policy that its manager has stored has a strict zone.
pub fn check(directory: &NodeFiles, found: &mut Findings) {
    let Ok(Some(bundle)) = directory.policy() else {
        return;
    };
    let Ok(image) = Image::validate(&bundle.image) else {
        return;
    };
    let entries = image.policy().files();
    if entries
        .clone()
        .filter_map(|it| it.role.mode())
        .any(|it| it.is_strict())
    {
        let private = entries.filter(|it| it.role.closes());
        report(
            &PLACES.map(PathBuf::from),
            private.map(|it| path_of(it.path)),
            found,
        );
    }
}

fn report(places: &[PathBuf], private: impl Iterator<Item = PathBuf>, found: &mut Findings) {
    let scan = FileScan::new("/".as_ref());
    let private: BTreeSet<PathBuf> = private.filter_map(|it| scan.resolve(&it)).collect();
    for top in places.iter().filter_map(|it| scan.resolve(it)) {
        let mut this = found.about("this node");
        let walked = scan.walk(&top, |path, data| {
            if data.is_file()
                && !path.ancestors().any(|it| private.contains(it))
                && let Some(kind) = secrets::kind(path, data.len())
                && !scan.is_restricted(path)
            {
                let path = path.display();
                this.warning(
                    "public-secret",
                    format!("{path} seems to hold {kind}, and every user and every strict zone may read it"),
                    format!("list {path} under private in the zone that needs it"),
                );
            }
        });
        if let Err(error) = walked {
            found.skip(
                "secrets",
                format!(
                    "the scan of {} stopped early: {error}; use dsictl policy exposure",
                    top.display()
                ),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;
    use crate::output::Report as _;

    #[test]
    fn only_a_secret_that_every_user_and_zone_may_read_is_reported() {
        let top = tempfile::tempdir().unwrap();
        let path = |name: &str| top.path().join(name);
        for (name, mode) in [
            ("open.env", 0o644),
            ("closed.env", 0o640),
            ("private.env", 0o644),
        ] {
            fs::write(path(name), "PASSWORD=hunter22\n").unwrap();
            fs::set_permissions(path(name), fs::Permissions::from_mode(mode)).unwrap();
        }
        fs::set_permissions(top.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let (mut found, mut text) = (Findings::default(), Vec::new());
        report(
            &[top.path().into()],
            [path("private.env")].into_iter(),
            &mut found,
        );
        found.text(&mut text).unwrap();
        let text = String::from_utf8(text).unwrap();
        assert!(
            text.contains("/open.env seems to hold a password") && text.contains("warnings: 1\n"),
            "{text}"
        );
        assert!(!text.contains("hunter22"), "{text}");
    }
}
