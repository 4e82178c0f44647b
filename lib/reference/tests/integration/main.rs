// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks that span the workspace: the interfaces of earlier releases, and the links of the manual.

mod grpc;
mod links;

/// Fails to compile if a public Rust path of an earlier release is gone.
#[expect(unused_imports, reason = "the imports are the test")]
mod paths {
    include!("../../released/paths.rs");
}

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
