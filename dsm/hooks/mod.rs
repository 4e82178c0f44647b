// SPDX-License-Identifier: GPL-2.0

//! The checks behind the kernel's hooks, for packets, sockets, processes and files. A check looks
//! up the subject and the object, gets a decision from the policy engine, and enforces that
//! decision. This code is safe Rust: `sys` reads kernel structures for it, and `entry` turns a
//! denial into an errno.
#![forbid(unsafe_code)]

mod activity;
pub(crate) mod files;
pub(crate) mod packets;
pub(crate) mod processes;
pub(crate) mod sockets;

use crate::audit::{self, Comm, Denial};
use crate::counters;
use crate::engine::{
    decide, AuditClass, Class, Decision, Flow, Mode, Peer, Policy, Reason, ScId, SocketPermission,
    Told,
};
use crate::state::{self, nodes, policy, records, tasks};
use crate::sys::{params, sync::ptrmap, task};
use core::net::{IpAddr, Ipv4Addr};
use core::sync::atomic::{AtomicU64, Ordering};
use processes::contexts;

/// The error of a hook that denies an operation.
pub(crate) struct Refused;

/// A hook's result: the operation is allowed or denied.
pub(crate) type Verdict = core::result::Result<(), Refused>;

/// Describes a checked operation for the audit log: who did what to whom, and in which hook.
struct AuditContext<'a> {
    class: Class,
    permission: &'static str,
    hook: &'static str,
    source: Peer,
    target: Peer,
    object: Object<'a>,
}

impl<'a> AuditContext<'a> {
    /// Builds the audit description of an operation whose source and target are both on this node.
    /// `ends` holds the source's and the target's ScID.
    fn local(
        class: Class,
        permission: &'static str,
        hook: &'static str,
        ends: [ScId; 2],
        object: Object<'a>,
    ) -> Self {
        let [source, target] = ends.map(nodes::local);
        Self {
            class,
            permission,
            hook,
            source,
            target,
            object,
        }
    }

    /// Builds the audit log's description of a packet that `source` sends to `target`.
    fn of_packet(
        hook: &'static str,
        [source, target]: [Peer; 2],
        flow: &'a Flow,
        is_connection: bool,
        to_group: bool,
    ) -> Self {
        let permission = if is_connection {
            "connect"
        } else if to_group {
            "multicast"
        } else {
            "send"
        };
        Self {
            class: Class::Network,
            permission,
            hook,
            source,
            target,
            object: Object::Flow(flow),
        }
    }

    /// Builds the audit log's description of a system call on a socket. `ends` holds the ScIDs of
    /// the calling process and of the socket.
    fn of_call(
        hook: &'static str,
        ends: [ScId; 2],
        permission: SocketPermission,
        flow: Option<&'a Flow>,
    ) -> Self {
        Self::local(
            Class::Socket,
            permission.name(),
            hook,
            ends,
            flow.map_or(Object::None, Object::Flow),
        )
    }
}

/// What a denied operation was applied to, as shown in the audit log: a network flow, an AF_UNIX
/// socket or a file.
#[derive(Clone, Copy)]
enum Object<'a> {
    None,
    /// The addresses and ports of a packet, or of a call on a TCP or UDP socket.
    Flow(&'a Flow),
    /// The name of an AF_UNIX socket.
    Path(&'a [u8]),
    /// The path of a file. The denial is logged with the class `file`.
    File(&'a [u8]),
}

/// Enforces a decision: counts and logs a denial, and returns whether the operation may proceed.
fn enforce(decision: Decision, context: &AuditContext<'_>) -> Verdict {
    enforce_with(decision, context, true)
}

/// Enforces a decision like [`enforce`]. With `may_notify` false, a denial goes only to the kernel
/// log, because the caller holds locks that waking a netlink listener would take.
fn enforce_with(decision: Decision, context: &AuditContext<'_>, may_notify: bool) -> Verdict {
    if decision.audit {
        report_denial(decision, context, may_notify);
    }
    decision.permit.then_some(()).ok_or(Refused)
}

/// All-zero addresses and ports, for a denial that involves no network flow.
const NO_FLOW: Flow = {
    let nowhere = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
    Flow {
        protocol: 0,
        saddr: nowhere,
        daddr: nowhere,
        sport: 0,
        dport: 0,
    }
};

/// Counts a denial and sends it to the audit log, with the PID and name of the running process.
#[cold]
fn report_denial(decision: Decision, context: &AuditContext<'_>, may_notify: bool) {
    counters::add_refusal(decision.reason, !decision.permit);
    describe(decision, context, may_notify, audit::denial);
}

/// Describes a decision and the running process to `report`.
#[inline(always)]
fn describe(
    decision: Decision,
    context: &AuditContext<'_>,
    may_notify: bool,
    report: fn(&Denial<'_>),
) {
    // Record the details of the running process for the manager's reports. A denied packet does not
    // need this, because its process was recorded when it made the socket call.
    if may_notify && context.class != Class::Network {
        ptrmap::read(|held| contexts::process(tasks::current(held), held));
    }
    let (pid, comm) = if task::in_task() {
        audit::current()
    } else {
        (0, Comm::default())
    };
    let (flow, path) = match context.object {
        Object::None => (NO_FLOW, &[][..]),
        Object::Flow(flow) => (*flow, &[][..]),
        Object::Path(path) | Object::File(path) => (NO_FLOW, path),
    };
    report(&Denial {
        enforced: !decision.permit,
        reason: decision.reason,
        class: match context.object {
            Object::File(_) => AuditClass::File,
            _ => context.class.into(),
        },
        permission: context.permission,
        source: context.source,
        target: context.target,
        protocol: flow.protocol,
        saddr: flow.saddr,
        daddr: flow.daddr,
        sport: flow.sport,
        dport: flow.dport,
        pid,
        comm,
        rule: decision.rule,
        hook: context.hook,
        path,
        call: if context.class == Class::System {
            task::system_call()
        } else {
            0
        },
        heard: may_notify,
    });
}

/// Turns off logging for a denial that was already logged recently, but still counts the denial.
/// This is for denials that harmless programs cause all the time. After a policy change, each
/// denial is logged again.
#[inline]
fn suppress_repeats<const SLOTS: usize>(
    mut decision: Decision,
    reported: &Told<SLOTS>,
    (subject, what): (ScId, u32),
) -> Decision {
    if decision.audit {
        if !reported.is_due(subject, what, task::system_call(), audit::period()) {
            decision.audit = false;
            counters::add_refusal(decision.reason, !decision.permit);
            audit::withhold();
        }
    }
    decision
}

/// Calls `ask` to get the active policy's decision, and records which rule decided. Without a
/// policy everything is allowed, except that an enrolled node allows only DSI's own programs.
fn decide(
    policy: Option<&Policy<'_>>,
    subject: ScId,
    ask: impl FnOnce(&Policy<'_>) -> Decision,
) -> Decision {
    match policy {
        Some(policy) => record_rule_use(policy, ask(policy)),
        None => decide::without_policy(params::enrolled(), subject),
    }
}

/// Records that the rule behind a decision was used, and returns the decision.
#[inline(always)]
fn record_rule_use(policy: &Policy<'_>, decision: Decision) -> Decision {
    if decision.rule != 0 {
        records::add_rule(policy.meta().version(), decision.rule);
    }
    decision
}

/// Returns the decision for an operation that has failed a built-in check, which no rule can
/// override. The operation is denied, except in permissive mode, where it is only logged, and on a
/// node that is not enrolled and has no policy.
fn refuse(policy: Option<&Policy<'_>>, reason: Reason) -> Decision {
    match policy {
        Some(policy) => policy.refuse(reason),
        None if params::enrolled() => Decision::refused(reason, 0),
        None => Decision::PERMIT,
    }
}

/// Returns the refusal for a zone that is in quarantine on this node, and otherwise a permit.
#[inline(always)]
fn unless_quarantined(policy: Option<&Policy<'_>>, zone: ScId) -> Decision {
    if policy.is_some_and(|policy| policy.is_quarantined(zone, nodes::own())) {
        crate::engine::quarantine::REFUSAL
    } else {
        Decision::PERMIT
    }
}

/// The cached result of [`allows_all`], in the lowest bit. The other bits hold a copy of the
/// counter that invalidates cached decisions; the result is valid while the copy equals the
/// counter.
static ALLOWS_ALL: AtomicU64 = AtomicU64::new(0);

/// Whether everything is allowed, because the node has no policy and is not enrolled. The answer is
/// cached for as long as `generation`, the counter that invalidates cached decisions, stays the
/// same.
#[inline(always)]
fn allows_all(generation: u64) -> bool {
    let known = ALLOWS_ALL.load(Ordering::Relaxed);
    if known >> 1 == generation {
        known & 1 != 0
    } else {
        refresh_allows_all(generation)
    }
}

#[cold]
fn refresh_allows_all(generation: u64) -> bool {
    let open = policy::mode() == Mode::NoPolicy;
    // Cache the answer only if cached decisions have not been invalidated since the caller read
    // `generation`. Otherwise an answer for a newer policy could be stored under the old
    // `generation`.
    if state::generation() == generation {
        ALLOWS_ALL.store(generation << 1 | u64::from(open), Ordering::Relaxed);
    }
    open
}
