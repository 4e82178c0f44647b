//! The server's own credentials, and the CA that issues everybody else's.

pub mod ca;
pub mod credentials;
