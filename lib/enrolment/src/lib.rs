//! Credentials for joining a cluster: the one-time join token ([`token`]) and the proof of a machine's identity
//! ([`attestation`]).

pub mod attestation;
pub mod token;
