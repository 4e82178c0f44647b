// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Lockout checks: whether a policy would cut administrators or nodes off.
//!
//! The check of fail-safe ports is [`dsp_schema::analysis::cut_off`], because the server runs it too.

pub mod addresses;
pub mod applier;
pub mod dhcp_ntp;
pub mod kernel;
pub mod logins;
pub mod pods;
pub mod ssh;
pub mod stranding;

use serde::Serialize;

/// A warning about what a policy would do to this cluster.
#[derive(Debug, Serialize)]
pub struct Warning {
    /// A code for the kind of warning, for scripts.
    pub code: &'static str,
    /// What would happen under the policy.
    pub message: String,
    /// How to avoid the problem.
    pub help: String,
}
