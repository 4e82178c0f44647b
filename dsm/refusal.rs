// SPDX-License-Identifier: GPL-2.0

//! Why a command was refused: each fault with its fields, its errno, the attribute at fault, and
//! a message that names the fault and the fix in the 79 bytes that netlink has for it.
#![forbid(unsafe_code)]

use crate::engine::netlink::numbers::{
    config, container, hosts, key, node, policy, task, transport,
};
use crate::engine::release::ReleaseError;
use crate::sys::errors;
use core::{fmt, net::IpAddr};
use kernel::prelude::*;

/// Defines [`Refusal`] from rows of `fault => errno, attribute, message;`. These may use the fault's fields.
/// A row that starts with `@quiet` is not logged.
macro_rules! refusals {
    ($($(#[$doc:meta])* $(@$quiet:ident)? $name:ident $({ $($field:ident: $type:ty),+ })?
        => $errno:expr, $attr:expr, $text:literal $(, $argument:expr)?;)+) => {
        /// A command that was not carried out. Nothing has changed.
        #[derive(Clone, Copy)]
        pub(crate) enum Refusal {
            $($(#[$doc])* $name $({ $($field: $type),+ })?,)+
        }

        impl Refusal {
            /// The errno that says it best.
            #[allow(unused_variables, reason = "few rows take it from a field")]
            pub(crate) fn errno(&self) -> Error {
                match *self { $(Self::$name $({ $($field),+ })? => $errno,)+ }
            }

            /// Whether it goes to the kernel log too. It does not if any process can cause it, or if clients expect it.
            pub(crate) fn is_logged(&self) -> bool {
                match self { $(Self::$name { .. } => stringify!($($quiet)?).is_empty(),)+ }
            }

            /// The attribute at fault, 0 if none is.
            #[allow(unused_variables, reason = "few rows take it from a field")]
            pub(crate) fn attribute(&self) -> u16 {
                match *self { $(Self::$name $({ $($field),+ })? => $attr,)+ }
            }
        }

        impl fmt::Display for Refusal {
            #[allow(unused_variables, reason = "no message shows the attribute")]
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match *self { $(Self::$name $({ $($field),+ })? => write!(f, $text $(, $argument)?),)+ }
            }
        }
    };
}

refusals! {
    /// An error of the kernel, which has no message.
    @quiet Errno { error: Error } => error, 0, "";
    @quiet NotAdmin => EPERM, 0, "needs CAP_MAC_ADMIN in the initial user namespace: run as root";
    @quiet NotManager => EPERM, 0, "only a signed smd may manage this node: reinstall the signed package dsi";
    @quiet Frozen => EAGAIN, 0, "the module is being replaced: try again";

    Missing { attr: u16, name: &'static str } => EINVAL, attr, "missing required attribute {name}";
    NoMemory => ENOMEM, 0, "the kernel is out of memory: try again";
    SnidRange { attr: u16, found: u32 } => EINVAL, attr, "invalid SnID {found}: use 1 to 65535";
    ClusterInForce => EBUSY, config::CLUSTER, "cluster differs from the active policy's: reload dsm to change it";
    AnchorTaken => EBUSY, config::ANCHOR, "a different anchor is already loaded: reload dsm to change it";
    NoEcdsa => EINVAL, config::ANCHOR, "the kernel lacks ECDSA P-256: run modprobe ecdsa_generic";
    AnchorUnusable { error: i32 } => EINVAL, config::ANCHOR,
        "anchor is not a usable X.509 certificate (error {error}): send it in DER";
    /// The policy needs measurements of programs, and the kernel cannot make them.
    NoIma => errors::not_supported(), 0, "signed or pinned programs need IMA: boot with CONFIG_IMA and ima_hash=sha256";
    UnknownPhase { found: u32 } => EINVAL, config::PHASE, "unknown phase {found}: use 0 to 3, or load a newer dsm";

    ImageSize { found: u32, most: usize } => EFBIG, policy::SIZE, "invalid image size {found}: use 1 to {most} bytes";
    Transfers { most: usize } => ENOSPC, 0, "{most} policy transactions are already open: wait or close their sockets";
    NoTransfer => ENOENT, 0, "no policy transaction is open on this socket: send policy-begin first";
    ChunkOffset { found: u32, next: usize } => EINVAL, policy::OFFSET,
        "chunk at offset {found}, expected {next}: send chunks in order";
    ChunkBeyond { end: usize, size: usize } => EINVAL, policy::DATA,
        "chunk ends at {end}, image size is {size}: fix policy-begin's size";
    Incomplete { have: usize, size: usize } => EINVAL, 0, "incomplete image, {have} of {size} bytes: send the rest before commit";
    NoAnchor => of(ENOKEY), 0, "no policy anchor is loaded: use insmod anchor= or config-set anchor";
    NoCluster => EINVAL, 0, "the node has no cluster: set it with config-set first";
    SignatureWrong => of(EKEYREJECTED), policy::SIGNATURE,
        "signature does not match the image: sign these exact bytes with -noattr";
    SignatureForeign => of(ENOKEY), policy::SIGNATURE, "signer is not trusted by this node: sign with a current signer's key";
    SignatureUnreadable { error: i32 } => errors::bad_message(), policy::SIGNATURE,
        "signature is not usable CMS in DER (error {error}): sign detached, binary";
    SignatureBrings => errors::bad_message(), policy::SIGNATURE,
        "signature contains certificates, which are not trusted: sign with -nocerts";
    SignaturesFew { count: usize, needed: usize } => of(ENOKEY), policy::SIGNATURE,
        "only {count} of {needed} required signatures: have more signers sign it";
    Signers { offset: usize, expected: &'static str } => errors::bad_message(), policy::DATA,
        "signer set, byte {offset}: expected {expected}";
    SignersNotNext { found: u64, in_force: u64 } => of(ESTALE), policy::DATA,
        "signer set version {found} does not follow current version {in_force}: send the next one";
    /// The image is no valid one. The fix comes first: what does not fit may then be cut off.
    Image { offset: usize, expected: &'static str, found: u64 } => errors::bad_message(), 0,
        "recompile; image byte {offset}: expected {expected}, found {found}";
    OtherCluster { found: [u8; 16] } => of(EKEYREJECTED), 0,
        "policy is for another cluster ({:08x}-...): compile it for this cluster",
        u32::from_be_bytes([found[0], found[1], found[2], found[3]]);
    VersionNotRising { found: u64, in_force: u64 } => of(ESTALE), 0,
        "policy version {found} is not above active version {in_force}: increase it";
    /// The policy is older than the parameter `min_version`.
    Superseded { found: u64, least: u64 } => of(ESTALE), 0,
        "policy {found} is older than {least}, which this node has had: get it from a server";

    Release { error: ReleaseError } => of(EKEYREJECTED), 0, "{error}";
    ReleaseChanged => of(EKEYREJECTED), 0, "signature does not match the release: copy the file again, or get a new one";
    NoSnid => EINVAL, 0, "the module has no SnID: start smd first";
    /// The SnID comes from a predecessor that did not record whether it has changed.
    SnidUnpinned => EINVAL, 0, "this module has replaced one that knew no releases: reboot first";

    Unmeasured { error: i32 } => of(EKEYREJECTED), 0, "IMA cannot measure the program (error {error}): boot with ima_hash=sha256";
    UnsignedManager => of(EKEYREJECTED), 0, "the program is changed or not signed: reinstall the signed package dsi";
    UnverifiedProgram => of(EKEYREJECTED), 0, "the program is neither signed nor pinned for this zone: sign or pin it";
    OtherPolicy { found: u64, active: u64 } => of(ESTALE), 0, "the answer follows policy {found}, but {active} is active";
    NoContainerZone { found: u32 } => EINVAL, 0, "the policy selects no container for ScID {found}";
    @quiet NoQuestion => ENOENT, container::ID, "no process waits for this answer";

    @quiet NoProcess { pid: u32 } => ESRCH, task::PID, "no process has pid {pid} in your pid namespace";
    @quiet NoPeer => of(ENOTCONN), task::PEER_OF, "peer-of is not a connected AF_UNIX stream socket";
    @quiet ProcessScid { found: u32 } => EINVAL, task::SCID, "invalid process ScID {found}: use 1 to 4294967294";
    @quiet KernelThread => EINVAL, task::PID, "a kernel thread always has ScID 0: specify the pid of a process";
    @quiet NoTaskMemory => ENOMEM, 0, "out of memory for the task's entry: try again";
    @quiet SharedMemory => EBUSY, 0, "another process shares its memory (vfork): terminate that process first";
    @quiet NotAdoptable => EBUSY, 0, "only a process in the default zone without MPTCP sockets can be adopted";
    @quiet Traced => EBUSY, 0, "the process is being traced or profiled: detach strace, gdb or perf first";

    @quiet Levels => EINVAL, 0, "send a level from 0 to 4, and at most 64 pairs of a ScID and a level";
    Quarantine => EINVAL, 0, "send at most 4096 pairs of a ScID above 2 and a SnID, or 0 for all nodes";
    @quiet CaptureTarget => EINVAL, 0, "specify a ScID from 2 on, and the port of a netlink socket";
    @quiet CaptureRunning => EBUSY, 0, "another capture is running on this node: wait for its end";

    Hosts { most: usize } => ENOSPC, hosts::ENTRIES, "the table of host names is full ({most} addresses): remove some first";
    HostsLength { found: usize, each: usize } => EINVAL, hosts::ENTRIES, "invalid length {found}: an entry has {each} bytes";

    Nodes { most: usize } => ENOSPC, 0, "the node map is full ({most} nodes): remove one with node-del";
    Addresses { found: u32, most: usize } => ENOSPC, node::ADDRESS, "too many addresses ({found}): a node can have at most {most}";
    AddressLength { found: usize } => of(EAFNOSUPPORT), node::ADDRESS,
        "invalid address length {found}: use 4 bytes for IPv4, 16 for IPv6";
    AddressUnusable { address: IpAddr } => EINVAL, node::ADDRESS, "invalid node address {address}: use a unicast address";
    AddressTwice { address: IpAddr } => EINVAL, node::ADDRESS, "duplicate address {address}: send it once";
    AddressTaken { address: IpAddr, snid: u32 } => EEXIST, node::ADDRESS,
        "address {address} belongs to node {snid}: remove it there first";
    Networks { attr: u16, found: usize, most: usize } => ENOSPC, attr, "too many networks ({found}): the limit is {most}";
    NetworkInvalid { attr: u16, index: usize } => EINVAL, attr,
        "network {index} is invalid: send a prefix without host bits, and its length";
    LabelOption { found: u32 } => EINVAL, transport::LABEL_OPTION,
        "labels cannot use option {found}: choose a number from 153 to 255";
    UnknownNode { snid: u32 } => ENOENT, node::SNID, "node {snid} is not in the node map: list nodes with node-get";
    NewNodeWithoutAddress { snid: u32 } => EINVAL, node::ADDRESS, "node {snid} is new: send its addresses too";
    KeyWithoutEpoch => EINVAL, node::KEY_EPOCH, "tx-key without key-epoch: send both";
    EpochWithoutKey => EINVAL, node::TX_KEY, "key-epoch without tx-key: send both";
    OwnKey => EINVAL, node::TX_KEY, "the key for this node itself is derived: omit tx-key";

    EpochZero { attr: u16 } => EINVAL, attr, "invalid key epoch 0: epochs start at 1";
    EpochOld { attr: u16, found: u32, oldest: u32 } => of(ESTALE), attr,
        "key epoch {found} is older than the oldest kept, {oldest}: use a later one";
    EpochClash { attr: u16, found: u32, other: u32 } => EEXIST, attr,
        "key epoch {found} collides with {other} in labels: use the next one";
    EpochUnknown { found: u32 } => ENOENT, key::EPOCH, "key epoch {found} has no secret: send the secret with active";
    KeyWithoutEffect => EINVAL, key::SECRET, "neither secret nor active=1 is set: send at least one";
}

impl From<kernel::alloc::AllocError> for Refusal {
    fn from(_: kernel::alloc::AllocError) -> Self {
        Self::NoMemory
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::Errno { error }
    }
}

fn of(number: i32) -> Error {
    Error::from_errno(-number)
}

const ENOKEY: i32 = 126;
const EKEYREJECTED: i32 = 129;
const ESTALE: i32 = 116;
const ENOTCONN: i32 = 107;
const EAFNOSUPPORT: i32 = 97;

/// The positive errnos of the kernel's key code that a refusal tells apart.
pub(crate) mod errno {
    /// No key in the keyring matches.
    pub(crate) const NO_KEY: i32 = super::ENOKEY;
    /// The signature does not verify.
    pub(crate) const KEY_REJECTED: i32 = super::EKEYREJECTED;
    /// It is not what it should be.
    pub(crate) const BAD_MESSAGE: i32 = 74;
    /// The kernel lacks an algorithm.
    pub(crate) const NO_ALGORITHM: i32 = 2;
    /// Memory could not be had.
    pub(crate) const NO_MEMORY: i32 = 12;
}
