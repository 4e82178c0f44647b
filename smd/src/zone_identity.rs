//! The zones' identities (docs/integrations/spiffe.md): the SPIFFE Workload API and the PKCS #11 token, on one socket.
//!
//! ```text
//!  server ──▶ keeper ──material──▶ Issuer ◀──policy── driver
//!                                    ▲
//!  client ──▶ listener ──▶ its zone's thread ──▶ Workload API or token
//! ```

mod api;
mod authority_filter;
mod grpc;
mod issuer;
mod keeper;
mod limits;
mod listener;
mod material;
mod refusal;
mod service;
mod token;
mod zone;

pub(crate) use self::issuer::Conditions;
pub(crate) use self::issuer::{Issuer, Svid};
pub(crate) use self::refusal::Refusal;
pub(crate) use self::service::{Dependencies, Workload};
