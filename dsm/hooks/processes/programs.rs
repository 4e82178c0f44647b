// SPDX-License-Identifier: GPL-2.0

//! Decides which programs may run in the zone of DSI's own programs, and in zones that require
//! signed or pinned programs (docs/integrations/programs.md).
//!
//! IMA measures a program, and the kernel's PKCS #7 code verifies the signature. Process context;
//! sleeps.

use crate::engine::{Decision, Policy, Reason, ScId};
use crate::hooks::record_rule_use;
use crate::refusal::Refusal;
use crate::state::{policy, program_signer, tasks};
use crate::sys::measure::{self, Digest};
use crate::sys::sync::ptrmap;
use crate::sys::task::{Image, TaskRef};
use crate::sys::{cms, params};
use crate::text::Text;
use core::fmt;
use kernel::prelude::*;

/// The directories with program signatures, under PID 1's root: one for packages, and one for
/// operators.
const DIRECTORIES: [&str; 2] = ["/usr/lib/dsi/signatures", "/etc/dsi/signatures"];

/// A program's signature covers one of these prefixes, followed by the program's digest. DSI's own
/// programs use a separate prefix, so that a program signed for a zone is never accepted as the
/// manager.
const ZONE: &str = "dsi-program";
const MANAGEMENT: &str = "dsi-management";

struct Hex<'a>(&'a Digest);

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

#[inline(never)] // Keeps the text buffers out of the caller's stack frame.
fn is_signed(purpose: &str, digest: &Digest) -> bool {
    if params::program_signer().is_none() {
        return false;
    }
    let statement = Text::<96>::of(&format_args!("{purpose}:sha256:{}", Hex(digest)));
    DIRECTORIES.iter().any(|directory| {
        let path = Text::<96>::of(&format_args!("{directory}/{}.p7s\0", Hex(digest)));
        let Ok(path) = CStr::from_bytes_with_nul(path.as_bytes()) else {
            return false;
        };
        let verify = |signature: &[u8]| program_signer::verify(statement.as_bytes(), signature);
        matches!(cms::read_in_init(path, verify), Ok(Ok(())))
    })
}

/// Decides whether a zone may run a program, by the digest that `measure` returns. `measure` is not
/// called if the zone may run any program.
fn check(zone: ScId, measure: impl FnOnce() -> Result<Digest>) -> Decision {
    let rule = || policy::with(|policy, _| policy?.programs(zone));
    let Some(signed) = rule().map(|rule| rule.signed) else {
        return Decision::PERMIT;
    };
    let is_pinned = |digest| {
        policy::with(|policy, _| policy.is_some_and(|policy| policy.is_pinned(zone, digest)))
    };
    let digest = measure();
    if digest
        .as_ref()
        .is_ok_and(|digest| is_pinned(digest) || signed && is_signed(ZONE, digest))
    {
        return Decision::PERMIT;
    }
    // Read the policy again, because it may have been replaced while this task slept to hash the
    // program.
    policy::with(|policy, _| {
        let refusal = |policy: &Policy<'_>| {
            let rule = policy.programs(zone)?.rule;
            Some(record_rule_use(
                policy,
                Decision {
                    rule,
                    ..policy.refuse(Reason::UnverifiedProgram)
                },
            ))
        };
        policy.and_then(refusal).unwrap_or(Decision::PERMIT)
    })
}

/// Whether a zone requires signed or pinned programs.
pub(super) fn are_verified(zone: ScId) -> bool {
    policy::with(|policy, _| policy.is_some_and(|policy| policy.programs(zone).is_some()))
}

/// Decides whether a zone may execute this file, if the zone requires signed or pinned programs.
pub(super) fn may_execute(zone: ScId, image: &Image<'_>) -> Decision {
    check(zone, || measure::of_image(image))
}

/// Whether a process may run in the zone of DSI's own programs after it executes this file. If a
/// program signing key is configured, the file must be signed as one of those programs.
pub(super) fn keeps_management(image: &Image<'_>) -> bool {
    params::program_signer().is_none()
        || measure::of_image(image).is_ok_and(|digest| is_signed(MANAGEMENT, &digest))
}

/// Decides whether a running process may be moved into `zone`, which may require signed or pinned
/// programs. With `adopt`, the process's current program is verified now; otherwise only its next
/// exec is verified. If a program signing key is configured, entering the zone of DSI's own
/// programs always needs a signed program.
pub(crate) fn may_move(task: TaskRef<'_>, zone: ScId, adopt: bool) -> Result<(), Refusal> {
    if zone == ScId::MANAGEMENT && params::program_signer().is_some() {
        let digest = measure::of_task(task).map_err(|error| Refusal::Unmeasured {
            error: -error.to_errno(),
        })?;
        if !is_signed(MANAGEMENT, &digest) {
            pr_err!(
                "no valid management signature for the program with SHA-256 {}\n",
                Text::<64>::of(&Hex(&digest)).as_str()
            );
            return Err(Refusal::UnsignedManager);
        }
    }
    if adopt && !check(zone, || measure::of_task(task)).permit {
        return Err(Refusal::UnverifiedProgram);
    }
    Ok(())
}

/// Whether the running process, which is already known to be privileged, may change the module's
/// policy, keys and configuration. If a program signing key is configured, only a process in the
/// zone of DSI's own programs may.
pub(crate) fn may_manage() -> bool {
    params::program_signer().is_none() || ptrmap::read(tasks::current) == ScId::MANAGEMENT
}
