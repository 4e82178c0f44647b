//! The transport between nodes (docs/operate/network.md): probes each path, and maintains the WireGuard tunnel where it is needed.
//!
//! `paths`, `path`, `measurement` and `endpoint` decide and do no I/O. `service` connects them to `sockets`, to the
//! server, and to `tunnel`, which configures the kernel through `wireguard` and `routing`.

mod endpoint;
mod error;
mod keys;
mod labelling;
mod measurement;
mod message;
mod netlink;
mod path;
mod paths;
mod routing;
mod service;
mod settings;
mod sockets;
mod tunnel;
mod wireguard;

pub(crate) use self::service::Mesh;
