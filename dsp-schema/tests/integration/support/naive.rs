// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A naive evaluator, which reads a policy rule by rule, without tables, image or shortcuts. It is the oracle for the
//! engine, so it must never use the engine.

use dsi_engine::{NetworkPermission, ScId, SnId, SystemPermission};
use dsp_schema::analysis::{AccessRequest, Operation, Outcome, Point};
use dsp_schema::policy::{Class, Permission, Permissions};
use dsp_schema::{Nodes, Policy, Zones, policy::Body};
use std::net::IpAddr;

/// The outcome of a request. It is `Told` if the request is allowed now, but would be denied with staged denies
/// enforced and staged grants removed.
pub fn outcome(dsp: &Policy, access: &AccessRequest, at: &Point) -> Outcome {
    match (
        allows(dsp, access, at, false),
        allows(dsp, access, at, true),
    ) {
        (false, _) => Outcome::Denied,
        (true, false) => Outcome::Told,
        (true, true) => Outcome::Allowed,
    }
}

/// Evaluates the rules one by one: a deny overrides a grant, which overrides the default. With `meant`, staged denies
/// are enforced and staged grants are ignored.
fn allows(dsp: &Policy, access: &AccessRequest, at: &Point, meant: bool) -> bool {
    let fits = |nodes: &Nodes, asked: SnId| nodes.is_any() || nodes.iter().any(|n| n == asked);
    let is = |zones: &Zones, asked: ScId| zones.iter().any(|zone| zone == asked);
    let placed = |rule: &Permission, port: u16| {
        let has_port = |&(first, last): &(u16, u16)| (first..=last).contains(&port);
        let number = |address: IpAddr| match address {
            IpAddr::V4(v4) => (u128::from(v4.to_bits()), 32_u32),
            IpAddr::V6(v6) => (v6.to_bits(), 128),
        };
        let asked = if at.address.is_ipv4() {
            (u128::from(at.address.1) & 0xFFFF_FFFF, 32)
        } else {
            (
                u128::from(at.address.0) << 64 | u128::from(at.address.1),
                128,
            )
        };
        let has_address = |&(address, bits): &(IpAddr, u8)| {
            let (first, width) = number(address);
            let below = width - u32::from(bits);
            asked.1 == width
                && asked.0.checked_shr(below).unwrap_or(0) == first.checked_shr(below).unwrap_or(0)
        };
        (rule.ports.is_empty() || rule.ports.iter().any(has_port))
            && (rule.networks.is_empty() || rule.networks.iter().any(has_address))
    };
    let (mut grant, mut deny) = (false, false);
    // Tracks `sys_admin`, which decides who may set the clock if no rule names `set_time`.
    let (mut administers, mut never) = (false, false);
    for rule in &dsp.rules {
        let condition = rule.condition;
        let phase = 1 << at.moment.phase.number();
        if condition.phases & phase == 0 || at.moment.time >= condition.until {
            continue;
        }
        let mut note = |permissions: &Permissions, bit: u16| {
            grant |= permissions.grant & bit != 0 && !(condition.staged && meant);
            deny |= permissions.deny & bit != 0 && (!condition.staged || meant);
        };
        let Body::Permission(body) = &rule.body else {
            continue;
        };
        let Permission {
            ends, permissions, ..
        } = body;
        let is_subject =
            is(&ends.source, access.source) && fits(&ends.source_nodes, at.source_node);
        let is_between = is_subject && is(&ends.target, access.target);
        match (body.class, access.deed) {
            (Class::Socket, Operation::Socket(permission)) if is_between => {
                note(permissions, permission.bit());
            }
            (Class::Process, Operation::Process(permission)) if is_between => {
                note(permissions, permission.bit());
            }
            (Class::System, Operation::System(permission)) if is_subject => {
                note(permissions, permission.bit());
                if permission == SystemPermission::SetTime {
                    let bit = SystemPermission::SysAdmin.bit();
                    administers |= permissions.grant & bit != 0 && !(condition.staged && meant);
                    never |= permissions.deny & bit != 0 && (!condition.staged || meant);
                }
            }
            (Class::Network, deed) => {
                let port = if is(&ends.target, ScId::OUTSIDE) {
                    at.remote_port
                } else {
                    at.own_port
                };
                let forth = is(&ends.source, access.source)
                    && is(&ends.target, access.target)
                    && fits(&ends.source_nodes, at.source_node)
                    && fits(&ends.target_nodes, at.target_node);
                let back = is(&ends.target, access.source)
                    && is(&ends.source, access.target)
                    && fits(&ends.target_nodes, at.source_node)
                    && fits(&ends.source_nodes, at.target_node);
                let bits = match deed {
                    Operation::Datagram => (
                        NetworkPermission::Send.bit(),
                        NetworkPermission::Receive.bit(),
                    ),
                    Operation::Connection => (NetworkPermission::Connect.bit(), 0),
                    Operation::Multicast => (NetworkPermission::Multicast.bit(), 0),
                    _ => (0, 0),
                };
                if placed(body, port) {
                    note(permissions, if forth { bits.0 } else { 0 });
                    note(permissions, if back { bits.1 } else { 0 });
                }
            }
            _ => {}
        }
    }
    if !grant && !deny {
        (grant, deny) = (administers, never);
    }
    let own = match access.deed {
        Operation::Socket(_) => (access.source, access.target) == (ScId::DEFAULT, ScId::DEFAULT),
        Operation::Process(_) => access.source == access.target,
        Operation::System(_) => access.source == ScId::DEFAULT,
        _ => false,
    };
    !deny && (grant || own || dsp.default_allow)
}

/// A process's cgroup, level by level, and its user.
#[derive(Clone, Debug)]
pub struct Job {
    pub levels: Vec<String>,
    pub user: u32,
}

impl Job {
    pub const NOBODYS: Self = Self {
        levels: Vec::new(),
        user: u32::MAX,
    };

    /// How specifically a name matches: the number of cgroup levels that it covers, and whether it names a cgroup, a
    /// unit or a template.
    fn fits(&self, name: &str) -> Option<(usize, u8)> {
        if name.is_empty() {
            return Some((0, 0));
        }
        if let Some(path) = name.strip_prefix('/') {
            let path: Vec<&str> = path.split('/').collect();
            let within = self.levels.len() >= path.len();
            return (within && path.iter().zip(&self.levels).all(|(a, b)| a == b))
                .then_some((path.len(), 3));
        }
        let at = self
            .levels
            .iter()
            .position(|level| !level.ends_with(".slice"))?;
        let unit = &self.levels[at];
        match name.split_once('*') {
            None => (unit == name).then_some((at + 1, 2)),
            Some((begin, end)) => {
                let instance = unit.strip_prefix(begin)?.strip_suffix(end)?;
                (!instance.is_empty()).then_some((at + 1, 1))
            }
        }
    }
}

/// The zone that a process enters by executing a binary; `None` if it may not execute it.
pub fn becomes(dsp: &Policy, process: ScId, program: ScId) -> Option<ScId> {
    becomes_of(dsp, &Job::NOBODYS, process, program)
}

/// Like [`becomes`], for a process with a cgroup and user. The most specific rule wins.
pub fn becomes_of(dsp: &Policy, job: &Job, process: ScId, program: ScId) -> Option<ScId> {
    if program == ScId::KERNEL || program == process {
        return Some(process);
    }
    let is = |zones: &Zones, asked: ScId| zones.iter().any(|zone| zone == asked);
    let mut best = None;
    for rule in &dsp.rules {
        let Body::Transition {
            parent,
            binary,
            new,
            whose,
        } = &rule.body
        else {
            continue;
        };
        if !is(parent, process) || !is(binary, program) {
            continue;
        }
        let any = whose.user == u32::MAX;
        if let Some(fit) = job
            .fits(&whose.name)
            .filter(|_| any || whose.user == job.user)
        {
            let fit = (fit, !any);
            if best.is_none_or(|(best, _)| best < fit) {
                best = Some((fit, *new));
            }
        }
    }
    best.map(|(_, new)| new)
        .or(dsp.default_allow.then_some(process))
}

/// The ScID that a label gives to a socket.
pub fn socket(dsp: &Policy, asked: u8, port: u16) -> Option<ScId> {
    dsp.rules.iter().find_map(|rule| match &rule.body {
        Body::SocketLabel {
            protocol,
            ports,
            new,
        } if *protocol == asked
            && ports
                .iter()
                .any(|&(first, last)| (first..=last).contains(&port)) =>
        {
            Some(*new)
        }
        _ => None,
    })
}

/// Whether a node may host a zone.
pub fn hosts(dsp: &Policy, asked: SnId, zone: ScId) -> bool {
    let mut hosts = dsp.rules.iter().filter_map(|rule| match &rule.body {
        Body::Hosting { nodes, zones } if zones.iter().any(|one| one == zone) => Some(nodes),
        _ => None,
    });
    let is = |nodes: &Nodes| nodes.is_any() || nodes.iter().any(|node| node == asked);
    match hosts.next() {
        None => true,
        Some(first) => is(first) || hosts.any(is),
    }
}
