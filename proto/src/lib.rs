//! The released paths of DSI's shared libraries, kept for compatibility.
//!
//! This crate only re-exports. New code depends directly on the crates in `lib/`: `dsi-api`, `dsi-bundle`,
//! `dsi-enrolment`, `dsi-netlink`, `dsi-pki`, `dsi-storage` and `dsi-transport`.

pub use dsi_api::{
    AUDIT_BATCH, AUDIT_WINDOW, DEFAULT_PORT, MAX_UNCONFINED_UNITS, PROTOCOL,
    UNREPORTED_IMAGE_FORMAT, audit, peers, revocation, v1,
};
pub use dsi_bundle::signature;
pub use dsi_enrolment::{attestation, token};
pub use dsi_netlink as netlink;
pub use dsi_storage::secrets;
pub use dsi_transport::{address, profile, resolve, servers, tls};

/// [`dsi_bundle::signature::HeldKey`] under its released path.
pub mod held {
    pub use dsi_bundle::signature::HeldKey;
}

/// [`dsi_bundle::delta`] with its released type names.
pub mod delta {
    pub use dsi_bundle::delta::{DeltaError as DeltaFault, *};
}

/// [`dsi_storage::files`] with its released type names.
pub mod files {
    pub use dsi_storage::files::{AtomicFile as Unfinished, *};
}

/// [`dsi_pki`] with its released type names.
pub mod pki {
    pub use dsi_pki::{Lifetime as Life, *};
}

/// [`dsi_bundle::policy`] with its released type names.
pub mod policy {
    pub use dsi_bundle::policy::{PolicyError as PolicyFault, *};
}

/// [`dsi_storage::seal`] with its released type names.
pub mod seal {
    pub use dsi_storage::seal::{UnsealError as Unsealed, *};
}

/// [`dsi_bundle::signers`] with its released type names.
pub mod signers {
    pub use dsi_bundle::signers::{
        NamedSigner as Named, SignersError as SignersFault, Verification as Belief, *,
    };
}
