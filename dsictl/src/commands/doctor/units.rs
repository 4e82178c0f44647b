// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Looks for the zones' units that have failed on this node, which is how a denial often shows.

use std::{io, process::Command};

use dsi_engine::{
    Image, ScId, SnId,
    instance::{ANY_USER, Instance},
};
use dsi_node::files::NodeFiles;

use super::findings::Subject;
use crate::commands::shared::unconfined::fix;

/// Checks the units that the stored policy selects.
pub fn check(directory: &NodeFiles, this: &mut Subject<'_>) {
    let Ok(Some(bundle)) = directory.policy() else {
        return;
    };
    let Ok(image) = Image::validate(&bundle.image) else {
        return;
    };
    let node = directory
        .identity()
        .ok()
        .and_then(|it| SnId::node(it.node.snid));
    let image = image.on(node.unwrap_or(SnId::NONE));
    let shown = Command::new("systemctl")
        .args([
            "show",
            "--state=failed",
            "--property=Id,Slice,ActiveState",
            "*.service",
            "*.socket",
        ])
        .output();
    let error = match shown {
        Ok(shown) if shown.status.success() => {
            return report(&image, &String::from_utf8_lossy(&shown.stdout), this);
        }
        // A machine without systemd has no units.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return,
        Err(error) => error.to_string(),
        Ok(shown) => String::from_utf8_lossy(&shown.stderr).trim().to_owned(),
    };
    this.warning(
        "units-unchecked",
        format!("cannot list the failed units: {error}"),
        "run `systemctl --failed`",
    );
}

/// Reports the failed units of zones in the output of `systemctl show`.
fn report(image: &Image<'_>, shown: &str, this: &mut Subject<'_>) {
    for properties in shown.split("\n\n") {
        let value = |name: &str| {
            let mut lines = properties.lines();
            lines
                .find_map(|it| it.strip_prefix(name))
                .unwrap_or_default()
        };
        let (unit, slice) = (value("Id="), value("Slice="));
        // `a-b.slice` lies in `a.slice`.
        let outer = slice
            .match_indices('-')
            .map(|(at, _)| format!("/{}.slice", &slice[..at]));
        let outer: String = outer.collect();
        let cgroup = match slice {
            "" | "-.slice" => format!("/{unit}"),
            _ => format!("{outer}/{slice}/{unit}"),
        };
        let who = Instance {
            cgroup: cgroup.as_bytes(),
            user: ANY_USER,
        };
        let selected = image.policy().workload_below(&who, &[], u32::MAX);
        let zone = selected.map_or(ScId::DEFAULT, |it| it.zone);
        if zone != ScId::DEFAULT && value("ActiveState=") == "failed" {
            this.problem(
                "unit-failed",
                format!("{unit}, which the policy confines in ScID {}, has failed", zone.0),
                format!(
                    "look for a denial in `dsictl policy learn --enforced --since 1d --zone {}` and in the unit's journal, then {}",
                    zone.0,
                    fix(unit)
                ),
            );
        }
    }
}
