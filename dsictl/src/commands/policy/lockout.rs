// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Runs the [lockout checks](dsi_advisor::lockout) before a policy is signed. A policy must not put a login service in a
//! zone, cut off a fail-safe port, or cut off the process or the SSH session that applies it.

use dsi_advisor::{
    lockout::{
        Warning, addresses,
        applier::{Applier, Effect},
        dhcp_ntp, kernel, logins, pods,
        ssh::{Connection, SshSession},
    },
    policy::NamedPolicy,
    time::now,
};
use dsi_api::v1;
use dsi_engine::{ScId, SnId, text::escape_unprintable};
use dsp_schema::analysis::{Compiled, cut_off};

use crate::{
    client::{
        policies::{fetch_from, status},
        session::{Client, Session},
    },
    commands::{identity, net::kubernetes},
    failure::Failure,
    load_policy,
    output::Output,
};

/// Refuses a policy, or only warns if the administrator has overridden the check.
fn refuse(
    code: &'static str,
    failure: Failure,
    is_overridden: bool,
    output: &Output,
) -> Result<(), Failure> {
    if !is_overridden {
        return Err(failure);
    }
    output.warn(Warning {
        code,
        message: failure.to_string(),
        help: "`dsictl policy rollback` restores the previous policy".to_owned(),
    });
    Ok(())
}

fn named(asked: &NamedPolicy) -> (&Compiled, &str) {
    (&asked.policy, &asked.name)
}

/// Runs all lockout checks. `force` turns every refusal into a warning; `has_to_be_confirmed` does so only for the SSH
/// session and for a stranded applier. `asked` is the new policy, and `in_force` is the active version, 0 for none.
pub async fn check(
    session: &Session,
    client: &mut Client,
    (asked, in_force): (&NamedPolicy, u64),
    force: bool,
    has_to_be_confirmed: bool,
    output: &Output,
) -> Result<(), Failure> {
    let workloads = logins::confined(asked);
    if !workloads.is_empty() {
        let policy = asked.name.clone();
        // A rollback does not move processes out of a zone, so requiring confirmation does not override the check of
        // login services.
        refuse(
            "confines-login",
            Failure::ConfinesLogin { policy, workloads },
            force,
            output,
        )?;
    }
    for kernel::Breakage { locks_out, what } in kernel::breakages(asked) {
        let (code, failure) = ("closes-kernel", Failure::ClosesKernel { what });
        match locks_out {
            // The damage may show only at the next boot, so requiring confirmation does not override this check.
            true => refuse(code, failure, force, output)?,
            false => output.warn(Warning {
                code,
                message: failure.to_string(),
                help: "apply the rule with stage=\"audit\" first, to see who uses it".to_owned(),
            }),
        }
    }
    let now = now();
    let ports = status(client).await?.fail_safe_ports.into_iter();
    let ports: Vec<u16> = ports.filter_map(|port| port.try_into().ok()).collect();
    let nodes = crate::client::nodes::list(client).await?.nodes;
    let (connection, place) = (Connection::found(), session.place());
    let ssh_session = connection.and_then(|it| SshSession::of(it, &nodes, place.scid, place.snid));
    let ssh_session = ssh_session.map(|it| it.with_fail_safe_ports(&ports));
    let ssh_session = ssh_session.filter(|it| it.is_denied_by(asked));
    for warning in addresses::warnings(asked, &nodes) {
        output.warn(warning);
    }
    if let Some(warning) = pods::unknown_networks(asked)
        && kubernetes::services(session).await?.is_empty()
    {
        if asked.policy.needs_pod_networks() {
            let policy = asked.name.clone();
            return Err(Failure::PodNetworkUnknown { policy });
        }
        output.warn(warning);
    }
    if let Some(warning) = identity::limit_warning(&asked.policy) {
        output.warn(warning);
    }
    let applier = place
        .snid
        .zip(place.scid)
        .map(|(node, zone)| Applier::found(ScId(zone), SnId::node(node).unwrap_or(SnId::NONE)));
    let check_applier = |in_force: Option<&NamedPolicy>| match applier
        .as_ref()
        .and_then(|it| it.effect(asked, in_force))
    {
        Some(effect) => refuse_effect(effect, asked, force, has_to_be_confirmed, output),
        None => Ok(()),
    };
    // The active policy is fetched only if the new one denies something that the lockout checks cover.
    if ssh_session.is_none()
        && !applier.as_ref().is_some_and(Applier::is_in_zone)
        && cut_off(named(asked), None, &ports, now).is_empty()
        && dhcp_ntp::warnings(asked, None, &nodes).is_empty()
    {
        return check_applier(None);
    }
    // An active policy that cannot be fetched or read counts as absent. That must neither let a dangerous policy pass
    // nor block a policy that fixes the problem.
    let in_force = match in_force {
        0 => None,
        version => fetch_from(session, client, Some(version))
            .await
            .and_then(|(_, policy)| load_policy::signed(policy))
            .ok(),
    };
    check_applier(in_force.as_ref())?;
    for warning in dhcp_ntp::warnings(asked, in_force.as_ref(), &nodes) {
        output.warn(warning);
    }
    // The server checks the fail-safe ports too, but only after the policy is signed.
    let found = cut_off(named(asked), in_force.as_ref().map(named), &ports, now);
    if !found.is_empty() {
        let policy = asked.name.clone();
        refuse(
            "cuts-off-port",
            Failure::CutsOffPorts { policy, found },
            force,
            output,
        )?;
    }
    match ssh_session {
        Some(ssh_session) => {
            let is_overridden = force || has_to_be_confirmed;
            check_ssh(
                &ssh_session,
                asked,
                in_force.as_ref(),
                &nodes,
                is_overridden,
                output,
            )
        }
        None => Ok(()),
    }
}

/// Refuses a policy that locks out the process that applies it, and warns of a milder effect on that process.
fn refuse_effect(
    effect: Effect,
    asked: &NamedPolicy,
    force: bool,
    has_to_be_confirmed: bool,
    output: &Output,
) -> Result<(), Failure> {
    // A rollback gives a stranded process its zone back, but takes no process out of a zone that it keeps.
    let recovers = has_to_be_confirmed && effect.code == "strands-applier";
    let failure = Failure::LocksOutApplier {
        policy: asked.name.clone(),
        what: escape_unprintable(&effect.what),
    };
    if effect.locks_out {
        return refuse(effect.code, failure, force || recovers, output);
    }
    output.warn(Warning {
        code: effect.code,
        message: failure.to_string(),
        help: "leave the service that runs your commands in `default`, and restart it if it is in a zone".to_owned(),
    });
    Ok(())
}

/// Refuses a policy that denies the SSH session an access that the active policy allows.
fn check_ssh(
    ssh_session: &SshSession,
    asked: &NamedPolicy,
    in_force: Option<&NamedPolicy>,
    nodes: &[v1::Node],
    is_overridden: bool,
    output: &Output,
) -> Result<(), Failure> {
    let connection = ssh_session.connection;
    let (taken, never) = ssh_session.lacks(asked, in_force);
    let node = nodes
        .iter()
        .find(|node| node.snid == ssh_session.node.get())
        .map_or_else(
            || ssh_session.node.get().to_string(),
            |node| node.name.clone(),
        );
    let server = format!("port {} of {node}", connection.port);
    if !never.is_empty() {
        let reasons: Vec<_> = never.into_iter().map(|(reason, _)| reason).collect();
        output.note(&format!(
            "{} does not allow this SSH session, from {} to {server}, but neither does the active policy; the lockout \
             check's assumptions do not fit this session, so it ignores:\n  {}",
            asked.name,
            connection.client,
            reasons.join("\n  ")
        ));
    }
    if taken.is_empty() {
        return Ok(());
    }
    let (reasons, rules): (Vec<_>, Vec<_>) = taken.into_iter().unzip();
    let failure = Failure::CutsOff {
        policy: asked.name.clone(),
        client: connection.client,
        server,
        reasons,
        rules: rules.into_iter().flatten().collect(),
    };
    refuse("cuts-off-ssh", failure, is_overridden, output)
}
