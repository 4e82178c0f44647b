//! The module's replies as typed values: its status, node map entries and task entries.

use std::net::IpAddr;

use dsi_engine::Phase;
use netlink_packet_core::DecodeError;

use crate::{
    message::Attributes,
    spec::{Mode, counter, node, status, task},
};

/// The module's state. A caller without `CAP_MAC_ADMIN`, or in a zone without the permission `label`, gets only the
/// version and mode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Whether the module reported more than its version and mode. If not, all other fields are zero, empty or `None`.
    pub is_whole: bool,
    /// Release of the module.
    pub module_version: String,
    /// Whether the module enforces denials or only audits them.
    pub mode: Mode,
    /// Version of the policy in force; 0 is none.
    pub policy_version: u64,
    /// A counter that increases by one with each policy installation.
    pub policy_epoch: u64,
    /// This node's id; 0 if it is not enrolled.
    pub snid: u32,
    /// The UUID of the node's cluster, if the node is enrolled.
    pub cluster: Option<[u8; 16]>,
    /// The key epoch with which outgoing packets are labelled.
    pub key_epoch: u32,
    /// The number of entries in the node map.
    pub nodes: u32,
    /// The number of tasks with a ScID of their own.
    pub tasks: u64,
    /// The number of sockets that the module tracks.
    pub sockets: u64,
    /// Whether the module has the policy signers' anchor certificate.
    pub anchor: bool,
    /// Each claimed LSM hook and its slot, as `hook:slot`.
    pub hooks: Vec<String>,
    /// Counters, in the module's order.
    pub counters: Vec<Counter>,
    /// The node's phase; `None` if this program does not know it.
    pub phase: Option<Phase>,
    /// The number of changes to the policy signers since the anchor.
    pub signers_version: u64,
    /// A random number chosen when the module was loaded.
    pub instance: u64,
}

/// One counter of the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counter {
    /// The counter's name, which says what it counts.
    pub name: String,
    /// The counter's current value.
    pub value: u64,
}

/// A node of the module's map. Keys are never shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEntry {
    /// The node's SnID.
    pub snid: u32,
    /// The node's IP addresses.
    pub addresses: Vec<IpAddr>,
    /// The newest epoch for which the module has the node's key; 0 if none.
    pub key_epoch: u32,
}

/// The ScID of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskEntry {
    /// The PID in the caller's PID namespace.
    pub pid: u32,
    /// The ScID of the process's zone.
    pub scid: u32,
}

pub(crate) fn required<T>(value: Option<T>, name: &str) -> Result<T, DecodeError> {
    value.ok_or_else(|| DecodeError::from(format!("attribute {name} is missing")))
}

pub(crate) fn read_node(a: Attributes<'_>) -> Result<NodeEntry, DecodeError> {
    Ok(NodeEntry {
        snid: required(a.u32(node::SNID)?, "snid")?,
        addresses: a.addresses(node::ADDRESS)?,
        key_epoch: a.u32(node::KEY_EPOCH)?.unwrap_or_default(),
    })
}

pub(crate) fn read_task(a: Attributes<'_>) -> Result<TaskEntry, DecodeError> {
    Ok(TaskEntry {
        pid: required(a.u32(task::PID)?, "pid")?,
        scid: required(a.u32(task::SCID)?, "scid")?,
    })
}

pub(crate) fn read_status(a: Attributes<'_>) -> Result<Status, DecodeError> {
    Ok(Status {
        is_whole: a.u64(status::POLICY_VERSION)?.is_some(),
        module_version: required(a.string(status::MODULE_VERSION)?, "module-version")?,
        mode: Mode::from_number(required(a.u32(status::MODE)?, "mode")?),
        policy_version: a.u64(status::POLICY_VERSION)?.unwrap_or_default(),
        policy_epoch: a.u64(status::POLICY_EPOCH)?.unwrap_or_default(),
        snid: a.u32(status::SNID)?.unwrap_or_default(),
        cluster: a.array(status::CLUSTER)?.filter(|uuid| *uuid != [0; 16]),
        key_epoch: a.u32(status::KEY_EPOCH)?.unwrap_or_default(),
        nodes: a.u32(status::NODES)?.unwrap_or_default(),
        tasks: a.u64(status::TASKS)?.unwrap_or_default(),
        sockets: a.u64(status::SOCKETS)?.unwrap_or_default(),
        anchor: a.u8(status::ANCHOR)?.unwrap_or_default() != 0,
        hooks: a.strings(status::HOOKS)?,
        counters: a.nested(status::COUNTER, |inner| {
            Ok(Counter {
                name: inner.string(counter::NAME)?.unwrap_or_default(),
                value: inner.u64(counter::VALUE)?.unwrap_or_default(),
            })
        })?,
        signers_version: a.u64(status::SIGNERS_VERSION)?.unwrap_or_default(),
        instance: a.u64(status::INSTANCE)?.unwrap_or_default(),
        phase: a.u32(status::PHASE)?.and_then(Phase::from_number),
    })
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::{message::Payload, spec::operation};

    #[test]
    fn status_is_read_and_absent_attributes_are_tolerated() {
        let payload = Payload::new(operation::STATUS_GET)
            .bytes(status::MODULE_VERSION, b"0.1.0\0")
            .u32(status::MODE, 2)
            .bytes(status::POLICY_VERSION, &7u64.to_ne_bytes())
            .bytes(status::CLUSTER, &[0; 16])
            .bytes(status::HOOKS, b"socket_sendmsg:5\0")
            .bytes(status::HOOKS, b"socket_bind:4\0");
        let status = read_status(payload.attributes()).unwrap();
        assert_eq!(
            (status.mode, status.policy_version, status.snid),
            (Mode::Enforcing, 7, 0)
        );
        assert_eq!(status.hooks, ["socket_sendmsg:5", "socket_bind:4"]);
        assert_eq!(status.cluster, None, "an all-zero UUID is no cluster");
        assert!(status.is_whole);
        assert!(
            read_status(Payload::new(1).attributes()).is_err(),
            "an empty status is not a status"
        );
    }

    proptest! {
        #[test]
        fn no_attributes_make_the_reader_panic(kind in 0u16..32, value in vec(any::<u8>(), 0..64)) {
            let payload = Payload::new(1).bytes(kind, &value);
            let _ = read_status(payload.attributes());
            let _ = crate::audit::notice(&Payload::new(13).bytes(kind, &value));
        }
    }
}
