// SPDX-License-Identifier: GPL-2.0

//! The registration of the netlink family, and the numbers of its attributes.

use super::bindings;
use kernel::{error::to_result, prelude::*};

/// Addresses that one node may have.
pub(crate) const MOST_ADDRESSES: usize = bindings::DSM_NL_ADDRESSES as usize;

/// The numbers of attributes that a refusal can name.
pub(crate) mod attribute {
    use super::bindings as b;

    pub(crate) const CONFIG_SNID: u16 = b::DSI_A_CONFIG_SNID as u16;
    pub(crate) const CONFIG_CLUSTER: u16 = b::DSI_A_CONFIG_CLUSTER as u16;
    pub(crate) const CONFIG_ANCHOR: u16 = b::DSI_A_CONFIG_ANCHOR as u16;
    pub(crate) const CONFIG_PHASE: u16 = b::DSI_A_CONFIG_PHASE as u16;
    pub(crate) const POLICY_SIZE: u16 = b::DSI_A_POLICY_SIZE as u16;
    pub(crate) const POLICY_OFFSET: u16 = b::DSI_A_POLICY_OFFSET as u16;
    pub(crate) const POLICY_DATA: u16 = b::DSI_A_POLICY_DATA as u16;
    pub(crate) const POLICY_SIGNATURE: u16 = b::DSI_A_POLICY_SIGNATURE as u16;
    pub(crate) const NODE_SNID: u16 = b::DSI_A_NODE_SNID as u16;
    pub(crate) const NODE_ADDRESS: u16 = b::DSI_A_NODE_ADDRESS as u16;
    pub(crate) const NODE_KEY_EPOCH: u16 = b::DSI_A_NODE_KEY_EPOCH as u16;
    pub(crate) const NODE_TX_KEY: u16 = b::DSI_A_NODE_TX_KEY as u16;
    pub(crate) const NETWORKS_SNID: u16 = b::DSI_A_NETWORKS_SNID as u16;
    pub(crate) const NETWORKS_NETWORKS: u16 = b::DSI_A_NETWORKS_NETWORKS as u16;
    pub(crate) const NETWORKS_UNLISTED: u16 = b::DSI_A_NETWORKS_UNLISTED as u16;
    pub(crate) const TRANSPORT_LABEL_OPTION: u16 = b::DSI_A_TRANSPORT_LABEL_OPTION as u16;
    pub(crate) const KEY_EPOCH: u16 = b::DSI_A_KEY_EPOCH as u16;
    pub(crate) const KEY_SECRET: u16 = b::DSI_A_KEY_SECRET as u16;
}

/// The family, while it is registered.
pub(crate) struct Registration(());

impl Registration {
    /// Registers it: from here on commands come in.
    pub(crate) fn new() -> Result<Self> {
        // SAFETY: process context; what the commands use has been set up before.
        to_result(unsafe { bindings::dsm_nl_register() })?;
        Ok(Self(()))
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        // SAFETY: `new` registered it. Process context, no locks.
        unsafe { bindings::dsm_nl_unregister() };
    }
}
