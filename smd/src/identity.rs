//! The node's identity: enrolment, attestation and certificates.

pub mod addresses;
pub mod join;
pub mod renewal;
pub mod secondary;
pub mod tpm;
