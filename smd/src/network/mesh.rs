//! The transport between nodes (docs/operate/network.md): probes each path, and maintains the WireGuard tunnel where it is needed.
//!
//! `paths`, `path`, `measurement` and `endpoint` decide and do no I/O. `service` connects them to `sockets`, to the
//! server, to `tcp_probe`, to `marks`, and to `tunnel`, which configures the kernel through `wireguard`, `addresses`,
//! `routing` and `rules`.

mod addresses;
mod endpoint;
mod error;
mod keys;
mod labelling;
mod marks;
mod measurement;
mod message;
mod path;
mod paths;
mod removal;
mod routing;
mod rules;
mod service;
mod settings;
mod sockets;
mod tcp_probe;
mod tunnel;
pub(crate) mod vrf;
mod wireguard;

pub(crate) use self::removal::remove_tunnel;
pub(crate) use self::service::Mesh;
