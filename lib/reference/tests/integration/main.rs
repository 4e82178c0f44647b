// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks that span the workspace: the interfaces of earlier releases, and the links of the manual.

mod grpc;
mod links;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
