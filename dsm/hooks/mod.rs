// SPDX-License-Identifier: GPL-2.0

//! What the module says to each question of the kernel's: one file per family of hooks. A hook
//! looks up who asks and about what, has the engine decide, and carries the decision out here;
//! it never reads kernel memory itself and knows no errno.
#![forbid(unsafe_code)]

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

/// It does not go ahead.
pub(crate) struct Refused;

/// What a hook answers.
pub(crate) type Verdict = core::result::Result<(), Refused>;

/// A question, for the audit.
struct AuditContext<'a> {
    class: Class,
    permission: &'static str,
    hook: &'static str,
    source: Peer,
    target: Peer,
    object: Object<'a>,
}

impl<'a> AuditContext<'a> {
    /// May one ScID of this node do this to another, or to itself?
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

    /// May a packet pass from one end to the other?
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

    /// May a process of one ScID do this with a socket of another or the same?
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

/// What a question is about, beside its two zones.
#[derive(Clone, Copy)]
enum Object<'a> {
    None,
    /// A packet, or a call on a TCP or UDP socket.
    Flow(&'a Flow),
    /// The name of an AF_UNIX socket.
    Path(&'a [u8]),
    /// The path of a file. The audit has a class of its own for it.
    File(&'a [u8]),
}

/// Carries a decision out: counts and logs a refusal, and says whether it goes ahead.
fn enforce(decision: Decision, context: &AuditContext<'_>) -> Verdict {
    enforce_with(decision, context, true)
}

/// The same. Where locks are held that waking a listener for events needs (`!heard`), it only goes to the kernel's log.
fn enforce_with(decision: Decision, context: &AuditContext<'_>, may_notify: bool) -> Verdict {
    if decision.audit {
        report_denial(decision, context, may_notify);
    }
    decision.permit.then_some(()).ok_or(Refused)
}

/// The flow of a denial that has none.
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

#[cold]
fn report_denial(decision: Decision, context: &AuditContext<'_>, may_notify: bool) {
    counters::add_refusal(decision.reason, !decision.permit);
    // The process of a packet was recorded at its call.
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
    audit::denial(&Denial {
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

/// Seconds after which the same refusal is told again.
const PERIOD: u64 = 600;

/// A refusal of a kind that comes again and again in the course of calls that nobody means ill by: it is
/// counted each time, but told to nobody if the same one has been told lately. In another policy it is
/// told anew.
#[inline]
fn suppress_repeats<const SLOTS: usize>(
    mut decision: Decision,
    reported: &Told<SLOTS>,
    (subject, what): (ScId, u32),
) -> Decision {
    if decision.audit {
        let period = (audit::seconds() / PERIOD) << 8 | policy::epoch() & 0xFF;
        if !reported.is_due(subject, what, task::system_call(), period as u16) {
            decision.audit = false;
            counters::add_refusal(decision.reason, !decision.permit);
            audit::withhold();
        }
    }
    decision
}

/// Has the policy decide; without one, all goes ahead, or on an enrolled node nothing but the
/// management's.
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

/// Records the rule of a decision as used.
#[inline(always)]
fn record_rule_use(policy: &Policy<'_>, decision: Decision) -> Decision {
    if decision.rule != 0 {
        records::add_rule(policy.meta().version(), decision.rule);
    }
    decision
}

/// A refusal that no rule decided on.
fn refuse(policy: Option<&Policy<'_>>, reason: Reason) -> Decision {
    match policy {
        Some(policy) => policy.refuse(reason),
        None if params::enrolled() => Decision::refused(reason, 0),
        None => Decision::PERMIT,
    }
}

/// What is known of a generation: its number twice, plus one if nothing is refused in it, because
/// there is no policy and none is due.
static ALLOWS_ALL: AtomicU64 = AtomicU64::new(0);

/// Whether nothing is refused now. One comparison or two, once the generation is known.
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
    // Only if nothing has changed since the generation was read is the mode that generation's.
    if state::generation() == generation {
        ALLOWS_ALL.store(generation << 1 | u64::from(open), Ordering::Relaxed);
    }
    open
}
