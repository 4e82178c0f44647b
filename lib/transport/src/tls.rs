//! TLS 1.3 with the cluster's certificates, for both ends of every connection.
//!
//! A server offers all its services on one port. It requests a client certificate but does not require one, because an
//! enrolling node has none yet. Each service authorizes its callers with [`require_manager`], [`require_administrator`]
//! or [`require_peer`], using only the certificate that the handshake verified. There is no fallback to an older TLS
//! version, another CA or plain text.

mod authz;
pub mod callers;
mod client;
mod config;
mod credentials;
mod root_selection;
mod server;

pub use dsi_pki::OwnCredentials;
pub use rustls::{ClientConfig, ServerConfig};

pub use authz::{caller, require_administrator, require_manager, require_peer};
pub use callers::AcceptObserver;
pub(crate) use client::connect_one;
pub use client::{ConnectError, connect, connect_as, is_arbiter_there, keep_connected};
pub use config::{caller_config, client_config, server_config};
pub use credentials::{ClientCredentials, CredentialError};
pub use server::{accept, server_builder};
