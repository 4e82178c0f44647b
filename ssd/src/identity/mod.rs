//! The server's own credentials, the CA that issues all other certificates, and the zones' identities.

pub mod ca;
pub mod credentials;
pub(crate) mod zone_roots;
