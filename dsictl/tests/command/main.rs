// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of the built command: alone, and against a server.

mod admin;
mod alarms;
mod analysis;
mod apply;
mod audit;
mod boot;
mod checks;
mod cli;
mod cluster;
mod common;
mod containers;
mod doctor;
mod files;
mod flows;
mod foreign;
mod hostile;
mod identity;
mod import;
mod infer;
mod inspection;
mod journal;
mod live_flows;
mod lockout;
mod net;
mod nodes;
mod paging;
mod pkcs11;
mod program;
mod queries;
mod released;
mod retry;
mod rollback;
mod signer;
mod text;
mod ui;
