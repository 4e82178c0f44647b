// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of the built command: alone, and against a server.

mod admin;
mod analysis;
mod checks;
mod cli;
mod common;
mod foreign;
mod foresight;
mod hostile;
mod infer;
mod journal;
mod server;
mod signer;
mod text;
mod token;
