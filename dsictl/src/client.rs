// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The client of the server's gRPC API.

pub mod connection;
pub mod login;
pub mod management;
pub mod names;
pub mod nodes;
pub mod policies;
pub mod progress;
pub mod session;
