//! What the parts of DSI say to each other, and how they come to believe it.
//!
//! The messages (`v1`), the certificates and roles behind the connections ([`pki`], [`tls`]), the join token
//! ([`token`]), the signature over a policy ([`signature`]), whose it has to be ([`signers`]), a policy as what changes it
//! from another one ([`delta`]), what is kept by who must not read it ([`seal`]) and the client of the kernel's netlink family ([`netlink`]). No daemon's behaviour lives
//! here, and no policy is interpreted here.

#![forbid(unsafe_code)]

pub mod address;
pub mod attestation;
pub mod audit;
pub mod delta;
pub mod files;
pub mod held;
pub mod netlink;
mod nodes;
pub mod pki;
pub mod policy;
pub mod profile;
pub mod resolve;
pub mod revocation;
mod scan;
pub mod seal;
pub mod secrets;
pub mod servers;
pub mod signature;
pub mod signers;
pub mod tls;
pub mod token;

/// The gRPC messages and services, as generated from `dsi/v1/*.proto`.
#[expect(
    missing_docs,
    reason = "generated; the .proto files carry the documentation"
)]
#[expect(clippy::allow_attributes_without_reason, reason = "generated")]
pub mod v1 {
    tonic::include_proto!("dsi.v1");
}

/// What the servers of a cluster say to each other, as generated from `dsi/peers/v1/peers.proto`.
#[expect(
    missing_docs,
    reason = "generated; the .proto file carries the documentation"
)]
#[expect(clippy::allow_attributes_without_reason, reason = "generated")]
pub mod peers {
    tonic::include_proto!("dsi.peers.v1");
}

/// Version of the manager protocol spoken by this build (`Hello.protocol`).
pub const PROTOCOL: u32 = 4;

/// Newest policy image version of a module, manager or server that does not report one.
pub const UNREPORTED_IMAGE_FORMAT: u32 = 5;

/// Batches of audit events that a manager may have sent and no server answered.
pub const AUDIT_WINDOW: usize = 4;

/// Events in one batch.
pub const AUDIT_BATCH: usize = 256;

/// Units that one process scan lists.
pub const MAX_UNCONFINED_UNITS: usize = 32;

/// Port on which a server answers all its services unless configured otherwise.
pub const DEFAULT_PORT: u16 = 7430;
