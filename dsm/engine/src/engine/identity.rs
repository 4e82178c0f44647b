// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Which zones may ask their node's manager for their identity (docs/integrations/spiffe.md).

/// The only socket of the management zone that other zones may connect to.
pub const WORKLOAD_SOCKET: &[u8] = b"/run/dsi/workload.sock";
