//! The node's identity: enrolment, attestation and certificates.

pub(crate) mod addresses;
mod cloud;
pub mod join;
pub mod membership;
pub mod renewal;
pub mod secondary;
mod status;
pub mod token_file;
pub mod tpm;
