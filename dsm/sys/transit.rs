// SPDX-License-Identifier: GPL-2.0

//! The hooks that see a packet after NAT and routing. They are registered only on a node that needs them.

use super::bindings;
use super::net::LabelWords;
use crate::engine::{Flow, SnId};
use core::net::IpAddr;
use core::sync::atomic::{AtomicBool, Ordering};
use kernel::{error::to_result, prelude::*};

/// Set by `transit.c`, and never cleared.
#[export_name = "dsm_nat_loaded"]
static NAT_LOADED: AtomicBool = AtomicBool::new(false);

/// Read by `transit.c`.
#[export_name = "dsm_encrypting"]
static ENCRYPTING: AtomicBool = AtomicBool::new(false);

static FETCHING: AtomicBool = AtomicBool::new(false);

/// Read by `transit.c`, and never cleared.
#[export_name = "dsm_has_fetched"]
static HAS_FETCHED: AtomicBool = AtomicBool::new(false);

/// Whether this node may translate addresses: the kernel's NAT or IPVS has been loaded.
#[inline(always)]
pub(crate) fn has_nat() -> bool {
    NAT_LOADED.load(Ordering::Relaxed)
}

/// Registers the hooks, before a policy that requires encryption is installed. Process context; sleeps.
pub(crate) fn prepare_encryption() -> Result {
    // SAFETY: process context.
    to_result(unsafe { bindings::dsm_transit_enable() })
}

/// Sets whether the policy requires encryption.
pub(crate) fn set_encrypting(encrypting: bool) {
    ENCRYPTING.store(encrypting, Ordering::Relaxed);
}

/// Whether the policy requires encryption.
pub(crate) fn is_encrypting() -> bool {
    ENCRYPTING.load(Ordering::Relaxed)
}

/// Sets whether the manager fetches keys on demand. Process context; sleeps.
pub(crate) fn set_fetching(fetching: bool) -> Result {
    if fetching {
        // SAFETY: process context.
        to_result(unsafe { bindings::dsm_transit_enable() })?;
        HAS_FETCHED.store(true, Ordering::Relaxed);
    }
    FETCHING.store(fetching, Ordering::Relaxed);
    Ok(())
}

/// Whether the manager fetches keys on demand.
#[inline(always)]
pub(crate) fn is_fetching() -> bool {
    FETCHING.load(Ordering::Relaxed)
}

/// Whether it ever has, so that packets may have provisional labels.
#[inline(always)]
pub(crate) fn has_fetched() -> bool {
    HAS_FETCHED.load(Ordering::Relaxed)
}

/// Whether a packet waits for its receiver's key.
pub(crate) enum Wait {
    /// It does not.
    No,
    /// It is held until this node is ready.
    For(SnId),
    /// It has a provisional label, which is replaced now.
    Over,
}

/// What becomes of a packet and its label.
pub(crate) enum Fate {
    /// It passes unchanged.
    Keep,
    /// It passes with this label instead.
    Seal(LabelWords),
    /// It passes with padding in place of its label.
    Blank,
    /// It passes without its label's bytes.
    Remove,
    /// It does not pass.
    Drop,
}

/// How a packet passes through this node.
pub(crate) struct Transit<'a> {
    raw: &'a bindings::dsm_transit,
    flow: Flow,
}

impl<'a> Transit<'a> {
    /// `flow` is the packet's present one.
    pub(crate) fn new(raw: &'a bindings::dsm_transit, flow: Flow) -> Self {
        Self { raw, flow }
    }

    /// The addresses and ports for which its label was made.
    #[inline]
    pub(crate) fn before(&self) -> Flow {
        let before = &self.raw.before;
        let address = |bytes: [u8; 16]| match (self.flow.saddr, bytes) {
            (IpAddr::V4(_), [a, b, c, d, ..]) => IpAddr::from([a, b, c, d]),
            _ => IpAddr::from(bytes),
        };
        Flow {
            protocol: self.flow.protocol,
            saddr: address(before.saddr),
            daddr: address(before.daddr),
            sport: u16::from_be(before.sport),
            dport: u16::from_be(before.dport),
        }
    }

    /// The same as words for comparison: the ports, then the addresses.
    #[inline(always)]
    pub(crate) fn before_words(&self) -> (u32, [u64; 4]) {
        let before = &self.raw.before;
        let [s, d] = [before.saddr, before.daddr].map(u128::from_ne_bytes);
        let ports = u32::from(before.sport) << 16 | u32::from(before.dport);
        (ports, [s as u64, (s >> 64) as u64, d as u64, (d >> 64) as u64])
    }

    /// Whether it is about to be delivered in this network namespace.
    pub(crate) fn is_delivered(&self) -> bool {
        self.raw.delivered
    }

    /// Whether it has arrived on a device, and was not sent in this network namespace.
    pub(crate) fn is_forwarded(&self) -> bool {
        self.raw.forwarded
    }

    /// Whether it has no label, has arrived on a device, and belongs to a flow that has had no reply yet.
    pub(crate) fn opens_unlabelled(&self) -> bool {
        self.raw.opens_unlabelled
    }

    /// Whether it goes from the server of a translated flow to the client.
    pub(crate) fn is_reply(&self) -> bool {
        self.raw.reply
    }

    /// Whether it was sent here, or has arrived on a device that connects containers.
    pub(crate) fn is_from_inside(&self) -> bool {
        self.raw.from_inside
    }

    /// Whether it has entered the node outside the tunnel. Set only if the policy requires encryption.
    pub(crate) fn entered_in_plaintext(&self) -> bool {
        self.raw.plain_in
    }

    /// Whether it is leaving the node outside the tunnel. Set only if the policy requires encryption.
    pub(crate) fn leaves_in_plaintext(&self) -> bool {
        self.raw.plain_out
    }
}
