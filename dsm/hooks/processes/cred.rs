// SPDX-License-Identifier: GPL-2.0

//! Tracks which zone a set of credentials belongs to. Corresponds to `security_prepare_creds()`,
//! `security_transfer_creds()`, `security_cred_free()` and `security_uring_override_creds()`.
//!
//! The kernel sometimes overrides a process's credentials: with the mounter's while overlayfs
//! accesses its layers, or with credentials registered with an io_uring. Credentials belong to the
//! zone that created them, and a copy belongs to the same zone as its original. Process context;
//! creating credentials may sleep.

use crate::engine::{Class, Reason, ScId};
use crate::hooks::{allows_all, enforce, refuse, AuditContext, Object, Verdict};
use crate::state::owners::CREDS;
use crate::state::{self, policy, tasks};
use crate::sys::net::Sleeper;
use crate::sys::sync::ptrmap::{self, Context, Held};
use crate::sys::task::{self, CredRef};
use kernel::prelude::*;

/// Returns the zone that owns these credentials. If that is unknown, returns the running zone.
fn owner(cred: CredRef<'_>, held: &Held<'_>) -> ScId {
    let current = tasks::current(held);
    if cred.is_own() {
        current
    } else {
        CREDS.get(cred.key(), held).unwrap_or(current)
    }
}

/// Returns the zone whose rules apply when the kernel checks a capability of `cred`. If the running
/// process acts with `cred` through `override_creds()`, that is the zone that owns `cred`. In all
/// other cases, such as a check of a file opener's credentials, it is the running process's zone.
pub(in crate::hooks) fn actor(cred: CredRef<'_>, held: &Held<'_>) -> ScId {
    let current = tasks::current(held);
    if !current.is_exempt() && cred.is_lent() {
        owner(cred, held)
    } else {
        current
    }
}

/// Records the owner of credentials that the running process has copied from `old`.
pub(crate) fn prepared(new: CredRef<'_>, old: CredRef<'_>) -> Result {
    let Some(owner) = ptrmap::read(|held| maker(old, held)) else {
        return Ok(());
    };
    // Keep the module from being unloaded while the allocation below sleeps.
    let _inside = ptrmap::read(|_| Sleeper::enter());
    CREDS.try_set(new.key(), owner, Context::Process)
}

/// Records the owner of copied credentials like [`prepared`], for a hook that cannot fail.
pub(crate) fn transferred(new: CredRef<'_>, old: CredRef<'_>) {
    if let Some(owner) = ptrmap::read(|held| maker(old, held)) {
        CREDS.set(new.key(), owner);
    }
}

/// Returns the zone to record as the owner of a copy of the credentials `old`. Returns `None` for a
/// kernel thread and for the default zone, whose credentials are not tracked.
fn maker(old: CredRef<'_>, held: &Held<'_>) -> Option<ScId> {
    task::current()?;
    Some(owner(old, held)).filter(|owner| *owner != ScId::DEFAULT)
}

/// Forgets the owning zone of credentials that are being freed. Any context.
#[inline]
pub(crate) fn ended(cred: CredRef<'_>) {
    CREDS.forget(cred.key());
}

/// Decides whether the process may act with credentials that are registered with its io_uring.
/// Credentials that belong to another zone are denied.
pub(crate) fn borrow(cred: CredRef<'_>) -> Verdict {
    if allows_all(state::generation()) {
        return Ok(());
    }
    let (current, owner) = ptrmap::read(|held| (tasks::current(held), owner(cred, held)));
    if current.is_exempt() || owner == current {
        return Ok(());
    }
    let context = AuditContext::local(
        Class::Process,
        "use_credentials",
        "uring_override_creds",
        [current, owner],
        Object::None,
    );
    enforce(
        policy::with(|policy, _| refuse(policy, Reason::NoPermission)),
        &context,
    )
}
