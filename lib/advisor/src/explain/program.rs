// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The fix for a program that its zone may not execute. The event has no digest, so no rule can be proposed.

use dsi_engine::{Reason, ScId};
use dsp_schema::analysis::Programs;

use super::report::element;
use crate::{event::denial::Denial, policy::NamedPolicy};

/// What to do so that `policy` lets the program run; `None` for any other denial.
pub(super) fn fix(denial: &Denial, policy: Option<&NamedPolicy>) -> Option<String> {
    if denial.cause() != Some(Reason::UnverifiedProgram) {
        return None;
    }
    let zone = ScId(denial.tscid);
    // The process chose the path, so it goes into no command that an administrator might paste.
    let pin = "run `dsictl program pin FILE` on a trusted copy of the program, and add the line to";
    let sign =
        "run `dsictl program sign FILE`, and copy the signature to /etc/dsi/signatures on the node";
    let Some(NamedPolicy { name, policy, .. }) = policy else {
        return Some(format!(
            "{pin} the <zone>; or, if that has programs=\"signed\", {sign}"
        ));
    };
    let (names, ScId(class)) = (policy.names(), policy.policy().class_of(zone));
    let element = format!(
        "<{} name=\"{}\">",
        element(names, class),
        names.spell_context(class)
    );
    Some(match Programs::of(policy.policy().programs(zone)) {
        Programs::Any => format!("{name} does not restrict this zone's programs"),
        Programs::Pinned => format!("{pin} {element}"),
        Programs::Signed => format!("{pin} {element}; or {sign}"),
    })
}
