// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Events about accounts: their classes, and the ports that they may not bind.

use dsi_engine::{
    Reason, ScId,
    packet::{TCP, UDP},
};
use dsp_schema::analysis::Compiled;

use super::{denial::Denial, reasons::Meaning};

/// What the denial of a [reserved port](reserving_rule) means.
pub(crate) const RESERVED_PORT: Meaning = Meaning {
    says: "an account may not bind a port that a rule gives another zone, whose clients it would get",
    check: Some(
        "have the account's service use another port, or an AF_UNIX socket in its own path",
    ),
};

/// If an account was denied a port, the rule of `policy` that gives the port to another zone.
pub(crate) fn reserving_rule(denial: &Denial, policy: &Compiled) -> Option<u32> {
    let protocol = match (&*denial.class, &*denial.permission, &*denial.protocol) {
        _ if denial.cause() != Some(Reason::DeniedByRule) => return None,
        ("socket", "bind", "tcp") => TCP,
        ("socket", "bind", "udp") => UDP,
        _ => return None,
    };
    let port = denial.target_port.try_into().ok()?;
    let decision = policy
        .policy()
        .bind_port(ScId(denial.sscid), protocol, port);
    (decision.reason == Reason::DeniedByRule).then_some(decision.rule)
}

/// The event with the classes of its accounts, so that all accounts need one rule. Two different accounts stay, because a
/// class at both ends stands for one account.
pub(crate) fn about_classes(denial: &Denial, policy: &Compiled) -> Option<Denial> {
    let ends = (ScId(denial.sscid), ScId(denial.tscid));
    let (source, target) = policy
        .policy()
        .meta()
        .accounts()
        .classes(ends.0, ends.1)
        .ok()?;
    ((source, target) != ends).then(|| Denial {
        sscid: source.0,
        tscid: target.0,
        ..denial.clone()
    })
}
