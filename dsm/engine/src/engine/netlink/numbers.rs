// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
// Generated from proto/netlink/dsi.yaml by `make reference`. Do not edit.

pub mod operation {
    pub const STATUS_GET: u8 = 1;
    pub const CONFIG_SET: u8 = 2;
    pub const POLICY_BEGIN: u8 = 3;
    pub const POLICY_DATA: u8 = 4;
    pub const POLICY_COMMIT: u8 = 5;
    pub const POLICY_ABORT: u8 = 6;
    pub const NODE_SET: u8 = 7;
    pub const NODE_DEL: u8 = 8;
    pub const NODE_GET: u8 = 9;
    pub const KEY_SET: u8 = 10;
    pub const TASK_GET: u8 = 11;
    pub const TASK_SET: u8 = 12;
    pub const DENIAL: u8 = 13;
    pub const POLICY_CHANGED: u8 = 14;
    pub const SIGNERS_SET: u8 = 15;
    pub const NETWORKS_SET: u8 = 16;
    pub const TRANSPORT_SET: u8 = 17;
    pub const RECORDS_TAKE: u8 = 18;
    pub const SOCKET_GET: u8 = 19;
    pub const LEVELS_SET: u8 = 20;
    pub const CAPTURE_START: u8 = 21;
    pub const PACKET: u8 = 22;
    pub const CONTAINER_QUESTION: u8 = 23;
    pub const CONTAINER_ANSWER: u8 = 24;
    pub const KEYS_WANTED: u8 = 25;
    pub const NODE_RELEASE: u8 = 26;
    pub const BATCH_BEGIN: u8 = 27;
    pub const BATCH_END: u8 = 28;
    pub const DNS_REPLY: u8 = 29;
    pub const HOST_QUESTION: u8 = 30;
    pub const HOST_ANSWER: u8 = 31;
    pub const HOSTS_SET: u8 = 32;
    pub const HOSTS_GET: u8 = 33;
    pub const DNS_RESET: u8 = 34;
    pub const PODS_SET: u8 = 35;
    pub const BLOCKED_SET: u8 = 36;
    pub const DENIALS_WAITING: u8 = 37;
    pub const QUARANTINE_SET: u8 = 38;

    pub const NAMES: &[(&str, u8)] = &[
        ("status-get", 1),
        ("config-set", 2),
        ("policy-begin", 3),
        ("policy-data", 4),
        ("policy-commit", 5),
        ("policy-abort", 6),
        ("node-set", 7),
        ("node-del", 8),
        ("node-get", 9),
        ("key-set", 10),
        ("task-get", 11),
        ("task-set", 12),
        ("denial", 13),
        ("policy-changed", 14),
        ("signers-set", 15),
        ("networks-set", 16),
        ("transport-set", 17),
        ("records-take", 18),
        ("socket-get", 19),
        ("levels-set", 20),
        ("capture-start", 21),
        ("packet", 22),
        ("container-question", 23),
        ("container-answer", 24),
        ("keys-wanted", 25),
        ("node-release", 26),
        ("batch-begin", 27),
        ("batch-end", 28),
        ("dns-reply", 29),
        ("host-question", 30),
        ("host-answer", 31),
        ("hosts-set", 32),
        ("hosts-get", 33),
        ("dns-reset", 34),
        ("pods-set", 35),
        ("blocked-set", 36),
        ("denials-waiting", 37),
        ("quarantine-set", 38),
    ];
}

pub mod status {
    pub const MODULE_VERSION: u16 = 1;
    pub const MODE: u16 = 2;
    pub const POLICY_VERSION: u16 = 3;
    pub const POLICY_EPOCH: u16 = 4;
    pub const SNID: u16 = 5;
    pub const CLUSTER: u16 = 6;
    pub const KEY_EPOCH: u16 = 7;
    pub const NODES: u16 = 8;
    pub const TASKS: u16 = 9;
    pub const SOCKETS: u16 = 10;
    pub const ANCHOR: u16 = 11;
    pub const HOOKS: u16 = 12;
    pub const COUNTER: u16 = 13;
    pub const INSTANCE: u16 = 14;
    pub const PHASE: u16 = 15;
    pub const SIGNERS_VERSION: u16 = 16;
    pub const IMAGE_FORMAT: u16 = 17;
    pub const LAPSES: u16 = 18;
}

pub mod counter {
    pub const NAME: u16 = 1;
    pub const VALUE: u16 = 2;
}

pub mod config {
    pub const SNID: u16 = 1;
    pub const CLUSTER: u16 = 2;
    pub const ANCHOR: u16 = 3;
    pub const PHASE: u16 = 4;
    pub const GUARD_METADATA: u16 = 5;
}

pub mod policy {
    pub const SIZE: u16 = 1;
    pub const OFFSET: u16 = 2;
    pub const DATA: u16 = 3;
    pub const SIGNATURE: u16 = 4;
    pub const VERSION: u16 = 5;
}

pub mod node {
    pub const SNID: u16 = 1;
    pub const ADDRESS: u16 = 2;
    pub const KEY_EPOCH: u16 = 3;
    pub const TX_KEY: u16 = 4;
}

pub mod networks {
    pub const SNID: u16 = 1;
    pub const NETWORKS: u16 = 2;
    pub const UNLISTED: u16 = 3;
}

pub mod pods {
    pub const ENTRIES: u16 = 1;
    pub const STAMP: u16 = 2;
    pub const PRUNE: u16 = 3;
}

pub mod transport {
    pub const LABEL_OPTION: u16 = 1;
    pub const PROBING: u16 = 2;
    pub const VERIFIED: u16 = 3;
    pub const UNVERIFIED: u16 = 4;
    pub const FETCHING: u16 = 5;
    pub const WANTED: u16 = 6;
}

pub mod key {
    pub const EPOCH: u16 = 1;
    pub const SECRET: u16 = 2;
    pub const ACTIVE: u16 = 3;
}

pub mod task {
    pub const PID: u16 = 1;
    pub const SCID: u16 = 2;
    pub const ADOPT: u16 = 3;
    pub const PEER_OF: u16 = 4;
    pub const PORT: u16 = 5;
}

pub mod records {
    pub const DATA: u16 = 1;
}

pub mod levels {
    pub const LEVEL: u16 = 1;
    pub const ZONES: u16 = 2;
}

pub mod capture {
    pub const SCID: u16 = 1;
    pub const SNAP_LENGTH: u16 = 2;
    pub const PORT: u16 = 3;
    pub const TIME_NS: u16 = 4;
    pub const OUTGOING: u16 = 5;
    pub const LENGTH: u16 = 6;
    pub const DATA: u16 = 7;
}

pub mod container {
    pub const ID: u16 = 1;
    pub const PID: u16 = 2;
    pub const CGROUP: u16 = 3;
    pub const POLICY_VERSION: u16 = 4;
    pub const SCID: u16 = 5;
}

pub mod event {
    pub const ID: u16 = 1;
    pub const TIME_NS: u16 = 2;
    pub const ENFORCED: u16 = 3;
    pub const REASON: u16 = 4;
    pub const CLASS: u16 = 5;
    pub const PERMISSION: u16 = 6;
    pub const SSCID: u16 = 7;
    pub const SSNID: u16 = 8;
    pub const TSCID: u16 = 9;
    pub const TSNID: u16 = 10;
    pub const PROTOCOL: u16 = 11;
    pub const SADDR: u16 = 12;
    pub const DADDR: u16 = 13;
    pub const SPORT: u16 = 14;
    pub const DPORT: u16 = 15;
    pub const PID: u16 = 16;
    pub const COMM: u16 = 17;
    pub const RULE: u16 = 18;
    pub const POLICY_VERSION: u16 = 19;
    pub const SUPPRESSED: u16 = 20;
    pub const HOOK: u16 = 21;
    pub const MODE: u16 = 22;
    pub const INSTANCE: u16 = 23;
    pub const PHASE: u16 = 24;
    pub const PATH: u16 = 25;
}

pub mod hosts {
    pub const ENTRIES: u16 = 1;
    pub const ID: u16 = 2;
    pub const SCID: u16 = 3;
    pub const ADDRESS: u16 = 4;
    pub const SSCID: u16 = 5;
    pub const SSNID: u16 = 6;
    pub const CONTAINED: u16 = 7;
    pub const STREAM: u16 = 8;
    pub const SEQUENCE: u16 = 9;
    pub const OPENS: u16 = 10;
    pub const DATA: u16 = 11;
}

pub mod quarantine {
    pub const ZONES: u16 = 1;
}
