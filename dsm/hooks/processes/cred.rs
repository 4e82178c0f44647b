// SPDX-License-Identifier: GPL-2.0

//! Tracks which zone a set of credentials belongs to. Corresponds to `security_prepare_creds()`,
//! `security_transfer_creds()`, `security_cred_free()` and `security_uring_override_creds()`.
//!
//! The kernel sometimes lends a process other credentials: the mounter's while an overlay accesses
//! its layers, or those registered with an io_uring. Credentials belong to the zone that created
//! them, and copies of lent ones to the lending zone. Process context; creating credentials may
//! sleep.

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

/// Returns the zone whose rules apply when the kernel checks a capability of these credentials.
/// That is their owner only if they are lent to the running process. Other credentials, such as
/// those of a file's opener, are checked as the running zone.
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
    // The allocation below may sleep.
    let _inside = ptrmap::read(|_| Sleeper::enter());
    CREDS.try_set(new.key(), owner, Context::Process)
}

/// Records the owner of copied credentials like [`prepared`], for a hook that cannot fail.
pub(crate) fn transferred(new: CredRef<'_>, old: CredRef<'_>) {
    if let Some(owner) = ptrmap::read(|held| maker(old, held)) {
        CREDS.set(new.key(), owner);
    }
}

/// Returns the owner for a copy of these credentials. `None` for the kernel and the default zone,
/// which need no entry.
fn maker(old: CredRef<'_>, held: &Held<'_>) -> Option<ScId> {
    task::current()?;
    Some(owner(old, held)).filter(|owner| *owner != ScId::DEFAULT)
}

/// Removes the entry of credentials that are being freed. Any context.
#[inline]
pub(crate) fn ended(cred: CredRef<'_>) {
    CREDS.forget(cred.key());
}

/// Decides whether the process may act with credentials that are registered with its io_uring.
/// Another zone's are denied.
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
