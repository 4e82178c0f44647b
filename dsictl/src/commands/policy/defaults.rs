// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Moves a cluster from the former defaults to the safe ones: only when all of it is upgraded, and only with consent.

use std::io::{self, Write};

use dsi_advisor::{lockout::Warning, policy::NamedPolicy};
use dsi_api::v1;
use dsi_engine::{ScId, files::FileMode};
use dsp_schema::{Defaults, Policy};
use serde::Serialize;

use super::{
    delivery::{Content, agrees, first_few},
    diff::{DiffReport, differs},
};
use crate::{
    client::{
        policies::fetch_former,
        session::{Client, Session},
    },
    failure::Failure,
    output::{Output, Report},
};

/// How far a cluster is on its way to the safe defaults.
pub enum Transition {
    /// The active policy has them, or there is no policy.
    Done,
    /// The active policy has the former defaults, and these machines cannot take another yet.
    Blocked(String),
    /// The active policy has the former defaults, and all machines are upgraded.
    Ready,
}

impl Transition {
    /// What the server reports.
    pub fn reported(status: &v1::GetStatusResponse) -> Self {
        match &status.defaults {
            _ if status.policy_version == 0 => Self::Done,
            None => Self::Blocked("the servers".to_owned()),
            Some(defaults) if !defaults.former => Self::Done,
            Some(defaults) if defaults.not_upgraded.is_empty() => Self::Ready,
            Some(defaults) => Self::Blocked(defaults.not_upgraded.clone()),
        }
    }

    /// The same, but the server's word alone cannot get a policy signed with the former defaults.
    pub async fn verified(
        session: &Session,
        client: &mut Client,
        status: &v1::GetStatusResponse,
    ) -> Result<Self, Failure> {
        let reported = Self::reported(status);
        if let Self::Blocked(_) = reported {
            let (_, active) = fetch_former(session, client, Some(status.policy_version)).await?;
            if active.meta().has_safe_defaults() {
                return Ok(Self::Done);
            }
        }
        Ok(reported)
    }

    /// The defaults of the next policy. With `is_accepted`, the server refuses it if a machine cannot take it.
    pub fn defaults(&self, is_accepted: bool) -> Defaults {
        match self {
            Self::Blocked(_) if !is_accepted => Defaults::Former,
            _ => Defaults::Safe,
        }
    }

    /// The warning for a cluster that stays on the former defaults.
    pub fn warning(&self) -> Option<Warning> {
        let help = match self {
            Self::Done => return None,
            Self::Blocked(machines) => format!(
                "first upgrade {machines}; then see the changes with `dsictl policy apply FILE --dry-run`"
            ),
            Self::Ready => {
                "see the changes with `dsictl policy apply FILE --dry-run`, and apply them with \
                            --accept-new-defaults --confirm-within 5m"
                    .to_owned()
            }
        };
        Some(Warning {
            code: "former-defaults",
            message: "the cluster's policy keeps the weaker defaults of releases before 2.0.0"
                .to_owned(),
            help,
        })
    }
}

/// One effect of the safe defaults.
#[derive(Serialize)]
struct Change {
    code: &'static str,
    message: String,
    /// The attribute of `<DSP>` that keeps the old behaviour, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    keep: Option<&'static str>,
}

/// What the safe defaults change in a policy, as one JSON line.
#[derive(Serialize)]
pub struct NewDefaults {
    step: &'static str,
    changes: Vec<Change>,
    /// The decisions in which the two readings of the text differ. Absent if it is not valid under the former defaults.
    #[serde(skip_serializing_if = "Option::is_none")]
    decisions: Option<DiffReport>,
}

impl NewDefaults {
    /// Compares a policy with the same text under the former defaults.
    pub fn of(content: &Content, safe: &NamedPolicy, status: &v1::GetStatusResponse) -> Self {
        let name = format!("{} with the former defaults", content.name);
        let former = Policy::parse_with(&name, &content.source, Defaults::Former).ok();
        let former =
            former.and_then(|model| NamedPolicy::of(&name, content.source.clone(), model).ok());
        Self {
            step: "new_defaults",
            changes: changes(safe, former.as_ref(), status),
            decisions: former.map(|former| differs(&former, safe)),
        }
    }
}

fn changes(
    safe: &NamedPolicy,
    former: Option<&NamedPolicy>,
    status: &v1::GetStatusResponse,
) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut add = |code, message: &str, keep| {
        changes.push(Change {
            code,
            message: message.to_owned(),
            keep,
        });
    };
    let policy = safe.policy.policy();
    let new = policy.meta();
    let old = former.map(|former| *former.policy.policy().meta());
    let model = safe.policy.model();
    let zones = newly_strict(model);
    if !zones.is_empty() {
        let message = format!(
            "these zones may use only their listed files and the system's public ones: {zones}"
        );
        add("files", &message, Some("files=\"open\""));
    }
    if new.encrypts_all() && !old.is_some_and(|old| old.encrypts_all()) {
        let message = "all traffic between nodes must use the WireGuard tunnel";
        add("encryption", message, Some("encryption=\"optional\""));
    }
    if new.kernel_as_default() && !old.is_some_and(|old| old.kernel_as_default()) {
        let message = "the kernel's own sockets, such as those of NFS, need the rules of default";
        add("kernel-sockets", message, Some("kernel_sockets=\"exempt\""));
    }
    if model.closes_zones() {
        let message = "a <deny> with only two ends also covers AF_UNIX sockets, processes and other IP protocols";
        add("deny", message, None);
    }
    if status.nodes.len() > 1 {
        let message =
            "rules for outside no longer cover any address of a node, such as a link-local one";
        add("node-addresses", message, None);
        let unlisted = unlisted_addresses(&status.nodes);
        if !unlisted.is_empty() {
            let message = format!(
                "nodes can no longer reach each other at these addresses, until `dsictl net accept` accepts their \
                 networks: {unlisted}"
            );
            add("unaccepted-addresses", &message, None);
        }
    }
    if model
        .contexts
        .iter()
        .any(|context| context.last != ScId::DEFAULT)
    {
        let message =
            "a zone reaches a cloud's metadata service only by a rule that names its address";
        add("metadata-service", message, None);
    }
    let names = safe.policy.names();
    let of_users = safe.policy.zones_of_users().into_iter();
    let of_users = first_few(of_users.map(|it| names.spell_context(it.0)).collect()).join(", ");
    if !of_users.is_empty() {
        let message = format!(
            "a process enters its user's zone when it gives up root, as SSH forwarding, SFTP and a daemon's workers do, and \
             may go on using the sockets that it had in default; they now need the rules of these zones: {of_users}"
        );
        add("users", &message, None);
    }
    let confined = model
        .contexts
        .iter()
        .filter(|it| it.last != ScId::DEFAULT && model.file_mode_of(it.scid) != FileMode::Open);
    let confined = first_few(confined.map(|it| it.name.clone()).collect()).join(", ");
    if !confined.is_empty() {
        let message = format!(
            "these zones follow another zone's symbolic link only to a file that is open to that zone too: {confined}"
        );
        add("links", &message, None);
        let message = format!(
            "these zones need a rule for io_uring, user namespaces, keyrings, and the socket families and netlink \
             protocols that ordinary services do not use: {confined}"
        );
        add("kernel-interfaces", &message, None);
    }
    if new.has_containers() {
        let message = "a container that no zone selects loses the rights of default when it restarts; `dsictl status` \
                       lists such containers, so give each a zone first";
        add("containers", message, None);
    }
    changes
}

/// The addresses that nodes report outside the accepted networks.
fn unlisted_addresses(nodes: &[v1::Node]) -> String {
    let mut addresses = Vec::new();
    for node in nodes {
        let with_node = |address| format!("{address} of {}", node.name);
        addresses.extend(node.unlisted.iter().map(with_node));
    }
    first_few(addresses).join(", ")
}

/// The names of the zones whose `files` no attribute sets.
fn newly_strict(model: &Policy) -> String {
    if model.file_mode.is_some() {
        return String::new();
    }
    let zones = model.contexts.iter().filter(|context| {
        let is_set = context.scid == ScId::DEFAULT || model.file_modes.contains_key(&context.scid);
        context.scid != context.last || !is_set
    });
    first_few(zones.map(|context| context.name.clone()).collect()).join(", ")
}

impl Report for NewDefaults {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "this policy moves the cluster to the defaults of 2.0.0:"
        )?;
        for change in &self.changes {
            writeln!(out, "  - {}", change.message)?;
            if let Some(attribute) = change.keep {
                writeln!(
                    out,
                    "    (to keep the old behaviour, add {attribute} to <DSP>)"
                )?;
            }
        }
        match &self.decisions {
            Some(decisions) => decisions.text(out),
            None => Ok(()),
        }
    }
}

/// Fails unless the administrator accepts the listed changes on a terminal.
pub async fn ask_consent(output: &Output) -> Result<(), Failure> {
    if agrees("Apply the policy with the new defaults?", output).await {
        return Ok(());
    }
    Err(Failure::NewDefaultsNotAccepted)
}
