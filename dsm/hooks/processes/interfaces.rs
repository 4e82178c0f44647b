// SPDX-License-Identifier: GPL-2.0

//! Checks which of the kernel's interfaces a process may use, such as io_uring or a socket family.
//!
//! Any context; locks may be held, so nothing here sleeps. Without a policy, all are open.

use super::cred;
use crate::engine::interface::{is_checked_module, Interface};
use crate::engine::records::process;
use crate::engine::{Class, Decision, ScId, Told};
use crate::hooks::{enforce, record_rule_use, suppress_repeats, AuditContext, Object, Verdict};
use crate::state::{launch, nodes, policy, tasks};
use crate::sys::records;
use crate::sys::sync::ptrmap;
use crate::sys::task::{self, CredRef};

/// Decides whether the running process may use an interface.
#[inline(never)]
pub(crate) fn open(interface: Interface, hook: &'static str) -> Verdict {
    if policy::with(|policy, _| policy.is_none_or(|it| it.is_open_to_all(interface))) {
        return Ok(());
    }
    let zone = ptrmap::read(tasks::current);
    check(zone, interface, false, hook, Object::None)
}

/// Decides whether the running process may make the kernel load the module with this alias.
pub(crate) fn autoload(alias: &[u8]) -> Verdict {
    const HOOK: &str = "kernel_module_request";
    // `keyctl` can name a hash before any key is checked.
    let is_implied = is_checked_module(alias) && !task::is_key_call();
    let zone = ptrmap::read(tasks::current);
    let object = Object::Path(alias);
    check(zone, Interface::Autoload, is_implied, HOOK, object)
}

/// Decides whether credentials may use a capability that reaches deep into the kernel, in a user
/// namespace. That closes the namespaces that exist already, and those of kernels that have no hook
/// for their creation.
pub(crate) fn capability_in_namespace(cred: CredRef<'_>) -> Verdict {
    let zone = ptrmap::read(|held| cred::actor(cred, held));
    let interface = Interface::UserNamespaces;
    check(zone, interface, false, "capable", Object::None)
}

fn check(
    zone: ScId,
    interface: Interface,
    is_implied: bool,
    hook: &'static str,
    object: Object<'_>,
) -> Verdict {
    let mut decision = policy::with(|policy, _| {
        policy.map_or(Decision::PERMIT, |policy| {
            let found = policy.interface_unless_implied(zone, nodes::own(), interface, is_implied);
            record_rule_use(policy, found)
        })
    });
    if decision.is_by_right() || zone == ScId::DEFAULT && is_exempt(interface) {
        return Ok(());
    }
    // A probe is neither logged nor counted. A staged rule is there to show who uses the interface,
    // so it reports them too.
    decision.audit &= decision.is_staged() || !is_probe(interface);
    static REPORTED: Told<256> = Told::new();
    let ends = [zone, ScId::KERNEL];
    enforce(
        suppress_repeats(decision, &REPORTED, (zone, interface as u32)),
        &AuditContext::local(Class::System, interface.name(), hook, ends, object),
    )
}

/// Whether no deny applies to the running process of `default`. systemd builds every unit's sandbox
/// there. The manager starts there too, and needs generic netlink to install the next policy.
fn is_exempt(interface: Interface) -> bool {
    launch::is_service_manager() || interface == Interface::NetlinkGeneric && task::is_root()
}

/// Whether the running program is known to go on without the interface.
#[cold]
#[inline(never)] // Keeps the process record out of the caller's stack frame.
fn is_probe(interface: Interface) -> bool {
    interface.is_probed_by(b"") || {
        let mut words = [0; process::WORDS];
        records::describe_process(&mut words);
        let words = words.map(u64::to_ne_bytes);
        // Container runtimes execute a copy of themselves, so only their process's name shows what they are.
        [process::PROGRAM, process::COMM].into_iter().any(|field| {
            let text = words.get(field).unwrap_or_default().as_flattened();
            interface.is_probed_by(text.split(|byte| *byte == 0).next().unwrap_or_default())
        })
    }
}
