// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Released gRPC routes, fields and enum values keep their names, numbers and types.
//!
//! To add those of a release, run this test with `DSI_RECORD_PROTO` set to that release's `proto` directory.

use std::collections::BTreeSet;
use std::{env, fs};

use protox::Compiler;

use crate::REPOSITORY;

const FILES: [&str; 4] = [
    "dsi/v1/admin.proto",
    "dsi/v1/enrolment.proto",
    "dsi/v1/manager.proto",
    "dsi/peers/v1/peers.proto",
];

/// A line for each route, field and enum value of the `.proto` files in a directory.
fn contract(directory: &str) -> BTreeSet<String> {
    let mut compiler = Compiler::new([directory]).unwrap();
    let pool = compiler.open_files(FILES).unwrap().descriptor_pool();
    let stream = |is_stream| if is_stream { "stream " } else { "" };
    let mut lines = BTreeSet::new();
    for service in pool.services() {
        lines.extend(service.methods().map(|method| {
            format!(
                "/{}/{}({}{}) {}{}",
                service.full_name(),
                method.name(),
                stream(method.is_client_streaming()),
                method.input().name(),
                stream(method.is_server_streaming()),
                method.output().name()
            )
        }));
    }
    for message in pool.all_messages() {
        lines.extend(message.fields().map(|field| {
            let repeated = if field.is_list() { "repeated " } else { "" };
            format!(
                "{} = {}: {repeated}{:?}",
                field.full_name(),
                field.number(),
                field.kind()
            )
        }));
    }
    for values in pool.all_enums() {
        lines.extend(
            values
                .values()
                .map(|value| format!("{} = {}", value.full_name(), value.number())),
        );
    }
    lines
}

#[test]
fn released_routes_and_fields_are_unchanged() {
    let path = format!("{REPOSITORY}/lib/reference/released/grpc.txt");
    let read = || -> BTreeSet<String> {
        fs::read_to_string(&path)
            .unwrap()
            .lines()
            .map(str::to_owned)
            .collect()
    };
    if let Ok(directory) = env::var("DSI_RECORD_PROTO") {
        let lines: Vec<String> = (&read() | &contract(&directory)).into_iter().collect();
        fs::write(&path, lines.join("\n") + "\n").unwrap();
    }
    let released = read();
    assert!(released.iter().any(|line| line.starts_with("/dsi.v1.")));
    let missing = &released - &contract(&format!("{REPOSITORY}/proto"));
    assert!(missing.is_empty(), "changed or removed: {missing:#?}");
}
