// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The table of netlink commands: who may send each, and which attributes it accepts.

use super::numbers::{
    capture, config, container, hosts, key, levels, networks, node, operation, pods, policy,
    quarantine, task, transport,
};

/// The payload that an attribute must have. The module passes it to the kernel as an `nla_policy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Format {
    /// The bytes of an unsigned integer, or 0 for a binary attribute.
    pub width: u8,
    /// The least and the greatest value of an integer, or length of a binary attribute.
    pub range: Option<(u8, u8)>,
}

impl Format {
    const fn of_width(width: u8) -> Self {
        Self { width, range: None }
    }

    const fn within(mut self, least: u8, greatest: u8) -> Self {
        self.range = Some((least, greatest));
        self
    }
}

/// The attributes that a command accepts, by number.
pub type Schema = &'static [(u16, Format)];

/// Who may send a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Any process.
    Anyone,
    /// A process with `CAP_MAC_ADMIN` in the initial user namespace.
    Admin,
    /// As `Admin`. If programs are signed, the process must also be in the management zone.
    Manager,
}

/// The conditions under which a command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Command {
    /// Who may send it.
    pub access: Access,
    /// The attributes that it accepts.
    pub schema: Schema,
    /// Whether it is refused while a replacement of the module copies the state.
    pub is_freezable: bool,
    /// Whether it may remove addresses from the node map, so that connections must be checked again afterwards.
    pub needs_sweep: bool,
    /// The attribute that holds a key, which must be wiped from the request.
    pub secret: Option<u16>,
}

impl Command {
    /// The command for a request without `NLM_F_DUMP`. `None` if the operation has none.
    pub const fn of_request(operation: u8) -> Option<Self> {
        use operation::*;
        Some(match operation {
            STATUS_GET => Self::new(Access::Anyone, &[]).unfreezable(),
            TASK_GET | TASK_SET => Self::new(Access::Admin, TASK),
            POLICY_ABORT => Self::new(Access::Admin, &[]),
            POLICY_BEGIN | POLICY_DATA | POLICY_COMMIT => Self::manager(POLICY),
            SIGNERS_SET | NODE_RELEASE => Self::manager(POLICY),
            CONFIG_SET => Self::manager(CONFIG),
            KEY_SET => Self::manager(KEY).with_secret(key::SECRET),
            TRANSPORT_SET => Self::manager(TRANSPORT),
            QUARANTINE_SET => Self::manager(QUARANTINE),
            LEVELS_SET => Self::manager(LEVELS),
            CAPTURE_START => Self::manager(CAPTURE),
            HOSTS_SET | DNS_RESET => Self::manager(HOSTS),
            NODE_SET => Self::manager(NODE).with_sweep().with_secret(node::TX_KEY),
            NODE_DEL => Self::manager(NODE).with_sweep(),
            NETWORKS_SET | BLOCKED_SET => Self::manager(NETWORKS).with_sweep(),
            PODS_SET => Self::manager(PODS).with_sweep(),
            BATCH_BEGIN => Self::manager(&[]),
            BATCH_END => Self::manager(&[]).with_sweep(),
            // A replacement waits for the hooks that wait for these answers.
            CONTAINER_ANSWER => Self::manager(CONTAINER).unfreezable(),
            HOST_ANSWER => Self::manager(HOSTS).unfreezable(),
            _ => return None,
        })
    }

    /// The command for a request with `NLM_F_DUMP`. `None` if the operation has none.
    pub const fn of_dump(operation: u8) -> Option<Self> {
        use operation::*;
        Some(match operation {
            NODE_GET | TASK_GET => Self::new(Access::Admin, &[]).unfreezable(),
            SOCKET_GET | HOSTS_GET => Self::new(Access::Admin, &[]),
            RECORDS_TAKE => Self::manager(&[]),
            _ => return None,
        })
    }

    const fn new(access: Access, schema: Schema) -> Self {
        Self {
            access,
            schema,
            is_freezable: true,
            needs_sweep: false,
            secret: None,
        }
    }

    const fn manager(schema: Schema) -> Self {
        Self::new(Access::Manager, schema)
    }

    const fn unfreezable(mut self) -> Self {
        self.is_freezable = false;
        self
    }

    const fn with_sweep(mut self) -> Self {
        self.needs_sweep = true;
        self
    }

    const fn with_secret(mut self, attribute: u16) -> Self {
        self.secret = Some(attribute);
        self
    }
}

const BINARY: Format = Format::of_width(0);
const U8: Format = Format::of_width(1);
const U16: Format = Format::of_width(2);
const U32: Format = Format::of_width(4);
const U64: Format = Format::of_width(8);

const CAPTURE: Schema = &[
    (capture::SCID, U32),
    (capture::SNAP_LENGTH, U32),
    (capture::PORT, U32),
];
const CONFIG: Schema = &[
    (config::SNID, U32),
    (config::CLUSTER, BINARY.within(16, 16)),
    (config::ANCHOR, BINARY),
    (config::PHASE, U32),
    (config::GUARD_METADATA, U32.within(1, 1)),
];
const CONTAINER: Schema = &[
    (container::ID, U64),
    (container::POLICY_VERSION, U64),
    (container::SCID, U32),
];
const HOSTS: Schema = &[(hosts::ENTRIES, BINARY), (hosts::ID, U64)];
const KEY: Schema = &[
    (key::EPOCH, U32),
    (key::SECRET, BINARY.within(16, 16)),
    (key::ACTIVE, U8.within(0, 1)),
];
const LEVELS: Schema = &[(levels::LEVEL, U32), (levels::ZONES, BINARY)];
const NETWORKS: Schema = &[
    (networks::SNID, U32),
    (networks::NETWORKS, BINARY),
    (networks::UNLISTED, BINARY),
];
const NODE: Schema = &[
    (node::SNID, U32),
    (node::ADDRESS, BINARY),
    (node::KEY_EPOCH, U32),
    (node::TX_KEY, BINARY.within(16, 16)),
];
const PODS: Schema = &[
    (pods::ENTRIES, BINARY),
    (pods::STAMP, U32),
    (pods::PRUNE, U32.within(0, 1)),
];
const POLICY: Schema = &[
    (policy::SIZE, U32),
    (policy::OFFSET, U32),
    (policy::DATA, BINARY),
    (policy::SIGNATURE, BINARY),
];
const QUARANTINE: Schema = &[(quarantine::ZONES, BINARY)];
const TASK: Schema = &[
    (task::PID, U32),
    (task::SCID, U32),
    (task::ADOPT, U8.within(0, 1)),
    (task::PEER_OF, U32),
    (task::PORT, U16),
];
const TRANSPORT: Schema = &[
    (transport::LABEL_OPTION, U32),
    (transport::PROBING, U32.within(0, 1)),
    (transport::VERIFIED, BINARY),
    (transport::UNVERIFIED, BINARY),
    (transport::FETCHING, U32.within(0, 1)),
];
