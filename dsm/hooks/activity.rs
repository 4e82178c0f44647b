// SPDX-License-Identifier: GPL-2.0

//! Records the programs that a zone runs and the files that it changes, at the audit level
//! `activity`. Makes no access decision. Process context; does not sleep.

use super::{describe, AuditContext, Object};
use crate::audit;
use crate::engine::instance::Name;
use crate::engine::records::Level;
use crate::engine::{Class, Decision, Reason, ScId, Told};
use crate::state::{levels, policy};
use crate::sys::sync::ptrmap::Held;

const RECORDED: Decision = Decision {
    reason: Reason::Activity,
    ..Decision::PERMIT
};

/// Whether the activity of a zone is recorded. That of `default` never is.
#[inline(always)]
pub(super) fn is_recorded(zone: ScId, held: &Held<'_>) -> bool {
    levels::has_activity() && has_level(zone, held)
}

#[cold]
fn has_level(zone: ScId, held: &Held<'_>) -> bool {
    let class = policy::get(held).map_or(zone, |policy| policy.class_of(zone));
    zone.0 > ScId::DEFAULT.0 && levels::of([zone, class]) == Level::Activity
}

/// Records that the running process executes a program. `ends` holds its zones before and after.
#[cold]
pub(super) fn record_exec(ends: [ScId; 2], path: &[u8], hook: &'static str) {
    let context = AuditContext::local(Class::Transition, "execute", hook, ends, Object::Path(path));
    describe(RECORDED, &context, true, audit::activity);
}

/// Records that the running process changes a file, unless it has recently done so in this hook.
#[cold]
pub(super) fn record_change(zone: ScId, path: &[u8], hook: &'static str) {
    static SEEN: Told<4096> = Told::new();
    let what = Name::whole(path).hash() ^ Name::whole(hook.as_bytes()).hash().rotate_left(1);
    let (pid, _) = audit::current();
    if SEEN.is_due(
        zone,
        (what >> 32) as u32 ^ what as u32,
        pid,
        audit::period(),
    ) {
        let ends = [zone, ScId::KERNEL];
        let context = AuditContext::local(Class::System, "write", hook, ends, Object::File(path));
        describe(RECORDED, &context, true, audit::activity);
    }
}
