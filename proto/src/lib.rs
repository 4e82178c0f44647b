//! The released paths of DSI's shared libraries, kept for compatibility.
//!
//! This crate only re-exports. New code depends directly on the crates in `lib/`: `dsi-api`, `dsi-bundle`,
//! `dsi-enrolment`, `dsi-netlink`, `dsi-pki`, `dsi-storage` and `dsi-transport`.

pub use dsi_api::{
    AUDIT_BATCH, AUDIT_WINDOW, DEFAULT_PORT, MAX_UNCONFINED_UNITS, PROTOCOL,
    UNREPORTED_IMAGE_FORMAT, audit, peers, revocation, v1,
};
pub use dsi_bundle::{delta, policy, signature, signers};
pub use dsi_enrolment::{attestation, token};
pub use dsi_netlink as netlink;
pub use dsi_pki as pki;
pub use dsi_storage::{files, seal, secrets};
pub use dsi_transport::{address, profile, resolve, servers, tls};

/// [`dsi_bundle::signature::HeldKey`] under its released path.
pub mod held {
    pub use dsi_bundle::signature::HeldKey;
}
