// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The script of `--labels`. Proposed zones need no label, so it has commands only for zones that an existing policy
//! enters by a transition. Its comments list the services that stay in the default zone.

use std::{fmt::Write, path::Path};

use super::propose::Proposal;
use dsi_engine::text::escape_unprintable;

const HEADER: &str = "\
#!/bin/sh
# Written by `dsictl policy infer`. A zone with a <workload> needs no label. For the others, apply the policy first:
# a labelled program without a transition does not start.
# usage: sh SCRIPT [ROOT-DIRECTORY]
set -eu
root=${1:-}
";

/// The shell script that labels the programs of a proposal.
pub fn labels(proposal: &Proposal) -> String {
    let mut script = HEADER.to_owned();
    for zone in &proposal.zones {
        if let Some(reason) = &zone.held_back {
            let _ = writeln!(script, "\n# not labelled: {}", escape_unprintable(reason));
        } else if zone.labelled {
            let _ = writeln!(
                script,
                "\n# {}: {}\ndsictl label set \"$root\"{} --scid {}",
                zone.name,
                escape_unprintable(&zone.units.join(", ")),
                quoted(&zone.program),
                zone.scid
            );
        }
    }
    if !proposal.left.is_empty() {
        script += "\n# These stay in the default zone:\n";
    }
    for left in &proposal.left {
        let line = format!("{}: {}", left.unit, left.reason);
        let _ = writeln!(script, "# {}", escape_unprintable(&line));
    }
    script
}

fn quoted(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_cannot_end_its_quotes() {
        assert_eq!(quoted(Path::new("/a'b")), "'/a'\\''b'");
    }
}
