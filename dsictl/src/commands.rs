// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The commands, one module for each noun. A module holds its clap arguments, their handlers and their reports.
//!
//! The doc comments of clap types and fields are the help text.

pub mod admin;
pub mod alarms;
pub mod audit;
pub mod bench;
pub mod boot;
pub mod ca;
pub mod capture;
pub mod cluster;
pub mod doctor;
pub mod explain;
pub mod flows;
pub mod identity;
pub mod journal;
pub mod key;
pub mod label;
pub mod login;
pub mod logins;
pub mod net;
pub mod node;
pub mod phase;
pub mod policy;
pub mod pool;
pub mod program;
pub mod provider;
pub mod ps;
pub mod recovery;
pub mod report;
pub mod run;
pub mod server;
mod shared;
pub mod signer;
pub mod sockets;
pub mod status;
pub mod ui;
pub mod zone;
