// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Released gRPC routes, fields and enum values keep their names, numbers and types.

use std::collections::BTreeSet;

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
    if let Ok(d) = std::env::var("WRITE_FROM") {
        std::fs::write(
            format!("{REPOSITORY}/lib/reference/released/grpc.txt"),
            contract(&d)
                .into_iter()
                .map(|l| l + "\n")
                .collect::<String>(),
        )
        .unwrap();
        return;
    } // TEMP
    let current = contract(&format!("{REPOSITORY}/proto"));
    let released = include_str!("../../released/grpc.txt");
    assert!(released.contains("/dsi.v1."));
    let missing: Vec<&str> = released
        .lines()
        .filter(|line| !current.contains(*line))
        .collect();
    assert!(missing.is_empty(), "changed or removed: {missing:#?}");
}
