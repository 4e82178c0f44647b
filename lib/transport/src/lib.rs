//! Connections to a cluster's servers: addresses ([`address`]), name resolution ([`resolve`]), mutual TLS ([`tls`]),
//! leader discovery ([`servers`]) and an administrator's connection settings ([`profile`]). [`http`] has the client
//! for other services.

pub mod address;
pub mod http;
pub mod profile;
pub mod resolve;
pub mod servers;
pub mod tls;
