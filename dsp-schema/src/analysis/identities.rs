// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Which zones a policy gives an identity, and on which nodes. Every answer comes from [`Policy::identity`].

use std::collections::BTreeSet;

use dsi_engine::image::{NodeLimit, ProcessEntry, SystemEntry, UnixEntry};
use dsi_engine::{Image, Moment, Phase, Policy, Reason, ScId, SnId};

/// The most zones that have an identity. Every manager gets the roots of all of them.
pub const MAX_ZONES: usize = 1024;

/// The [named zones](crate::Policy::named_zones) that may ask for an identity on some node and in some phase, at `time` in seconds since 1970.
/// `named` is called only if the image permits this to any zone.
///
/// # Errors
/// The error that `named` returns.
pub fn eligible<E>(
    image: &Image<'_>,
    time: u64,
    named: impl FnOnce() -> Result<Vec<(u32, String)>, E>,
) -> Result<Vec<(u32, String)>, E> {
    let policy = image.policy();
    let may_ask = |&(zone, node): &(ScId, SnId)| {
        Phase::ALL.iter().any(|&phase| {
            let decision = policy.at(Moment { phase, time }).identity(zone, node);
            !decision.is_refusal() || decision.reason == Reason::NotHosted
        })
    };
    // Collect the zones that have a relevant rule. For the others, only the policy's default can permit an identity.
    let processes = image.entries::<ProcessEntry>();
    let processes = processes.filter(|it| it.target == ScId::DEFAULT);
    let paths = image.entries::<UnixEntry>();
    let paths = paths.filter(|it| it.target == ScId::DEFAULT);
    let mentioned: BTreeSet<_> = (image.entries::<SystemEntry>())
        .map(|it| (it.subject, it.node))
        .chain(processes.map(|it| (it.subject, it.node)))
        .chain(paths.flat_map(|it| {
            let ends = [NodeLimit::SOURCE, NodeLimit::TARGET].into_iter();
            let limits = ends.flat_map(move |end| policy.node_limits(it.rule, end));
            let nodes = limits.map(|limit| SnId::from_u16(limit.first));
            nodes
                .chain([SnId::NONE])
                .map(move |node| (it.subject, node))
        }))
        .collect();
    let granted = mentioned.into_iter().filter(may_ask);
    let granted: BTreeSet<u32> = granted.map(|(zone, _)| zone.0).collect();
    if granted.is_empty() && !policy.meta().default_allow() {
        return Ok(Vec::new());
    }
    let mut zones = named()?;
    zones.retain(|(scid, _)| granted.contains(scid) || may_ask(&(ScId(*scid), SnId::NONE)));
    Ok(zones)
}

/// The zones among `scids` whose identities a node may issue, in the phase and at the time for which `policy` is set.
pub fn hosted(policy: &Policy<'_>, scids: impl Iterator<Item = u32>, snid: u32) -> Vec<u32> {
    let Some(node) = SnId::node(snid) else {
        return Vec::new();
    };
    let hosts = |scid: &u32| !policy.identity(ScId(*scid), node).is_refusal();
    scids.filter(hosts).collect()
}
