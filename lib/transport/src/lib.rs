//! Connections to a cluster's servers: addresses ([`address`]), name resolution ([`resolve`]), mutual TLS ([`tls`]),
//! leader discovery ([`servers`]) and an administrator's connection settings ([`profile`]).

pub mod address;
pub mod profile;
pub mod resolve;
pub mod servers;
pub mod tls;
