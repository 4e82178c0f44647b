//! Typed client of the `dsi` generic netlink family, the interface between user space and dsm.ko.
//!
//! The client blocks and sends one request at a time, so a daemon runs it on its own thread. The rust-netlink crates
//! encode the messages, and the numbers come from `proto/netlink/dsi.yaml` (see [`spec`]). It interprets no policy, and
//! its only state is the family's id.

mod audit;
mod capture;
mod channel;
mod client;
mod containers;
mod error;
mod events;
mod hosts;
mod keys;
mod lapses;
mod message;
mod records;
mod reply;
pub mod spec;
mod testing;

pub use dsi_engine::Phase;

pub use self::{
    audit::{AuditSubscription, Event, Notice},
    capture::{Capture, CapturedPacket, MAX_SNAP_LENGTH},
    client::{Netlink, TxKey},
    containers::{ContainerQuestion, ContainerQuestions},
    error::NetlinkError,
    hosts::{DnsReply, HostEvent, HostEvents, Segment},
    keys::KeyRequests,
    lapses::Lapse,
    records::{
        FlowRecord, Level, MAX_ZONE_LEVELS, PortRecord, ProcessRecord, Records, SocketEntry,
        Verdict,
    },
    reply::{Counter, NodeEntry, Status, TaskEntry},
    spec::{Class, Mode, Reason},
    testing::read_any,
};
