// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The JSON of released commands keeps its keys and their types.
//!
//! `released_json.txt` has a line for each key. To add a release's keys, run this test with `DSI_RECORD_DSICTL` set to the path
//! of that release's `dsictl`.

use std::{collections::BTreeSet, env, fs, process::Command};

use serde_json::{Deserializer, Value};

use crate::common::{
    Run, example,
    world::{Temper, World, refusal},
};

const RELEASED: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/command/released_json.txt"
);

/// An administrator's session: the exit code and the arguments of each command. `EXAMPLES/` holds the example policies.
const SESSION: &[(i32, &str)] = &[
    (
        0,
        "cluster init other --server 127.0.0.1 --data-dir other --profile other-admin",
    ),
    (0, "policy validate EXAMPLES/two-operators.xml"),
    (
        0,
        "policy compile EXAMPLES/two-operators.xml --unsigned --policy-version 1 --out policy.bin",
    ),
    (0, "policy apply EXAMPLES/two-operators.xml"),
    (
        0,
        "policy apply EXAMPLES/two-operators-changed.xml --confirm-within 10m",
    ),
    (0, "policy confirm"),
    (0, "policy rollback 1"),
    (0, "policy show"),
    (0, "policy history"),
    (0, "policy can 10@1 network:send 10@2"),
    (
        1,
        "policy diff EXAMPLES/two-operators.xml EXAMPLES/two-operators-changed.xml",
    ),
    (0, "audit tail --replay 1 --count 1"),
    (0, "explain 2-0badcafe-1"),
    (0, "policy learn --enforced"),
    (0, "status"),
    (0, "phase show"),
    (0, "key rotate"),
    (0, "node join-token brie"),
    (0, "node list"),
    (0, "node quarantine colby"),
    (0, "node restore colby"),
    (0, "node remove colby"),
    (1, "node remove unknown"),
    (0, "server add second"),
    (0, "server ls"),
    (0, "server backup backup.bin"),
    (0, "admin add alice --role read"),
    (0, "admin ls"),
    (0, "ca ls"),
    (0, "signer list"),
    (0, "journal ls"),
    (0, "journal verify"),
];

/// Adds the path and the type of every value that is not null.
fn flatten(path: &str, value: &Value, keys: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(items) => {
            items
                .iter()
                .for_each(|item| flatten(&format!("{path}[]"), item, keys));
            "array"
        }
        Value::Object(fields) => {
            fields
                .iter()
                .for_each(|(key, field)| flatten(&format!("{path}.{key}"), field, keys));
            "object"
        }
    };
    keys.insert(format!("{path} {kind}"));
}

fn keys_of(dsictl: &str) -> BTreeSet<String> {
    let (world, directory) = (World::start(), tempfile::tempdir().unwrap());
    let _munster = world.join("munster", 1, Temper::Willing);
    let colby = world.join("colby", 2, Temper::Willing);
    let mut keys = BTreeSet::new();
    for (code, line) in SESSION {
        if line.starts_with("audit") {
            colby.refused(&world, refusal(1));
        }
        let mut command = Command::new(dsictl);
        command
            .arg("--json")
            .args(
                line.split(' ')
                    .map(|word| word.replace("EXAMPLES/", &example(""))),
            )
            .current_dir(&directory)
            .env("DSI_PROFILE", &world.cluster.profile_directory);
        let run = Run::from(command.output().unwrap()).ends(*code);
        let name: Vec<&str> = line.split(' ').take(2).collect();
        let printed = if run.stdout.is_empty() {
            &run.stderr
        } else {
            &run.stdout
        };
        for value in Deserializer::from_str(printed).into_iter() {
            flatten(
                &format!("{}: $", name.join(" ")),
                &value.unwrap(),
                &mut keys,
            );
        }
    }
    keys
}

#[test]
fn released_json_keys_exist() {
    let read = || -> BTreeSet<String> {
        fs::read_to_string(RELEASED)
            .unwrap()
            .lines()
            .map(str::to_owned)
            .collect()
    };
    if let Ok(dsictl) = env::var("DSI_RECORD_DSICTL") {
        let lines: Vec<String> = (&read() | &keys_of(&dsictl)).into_iter().collect();
        fs::write(RELEASED, lines.join("\n") + "\n").unwrap();
    }
    let released = read();
    assert!(released.len() > SESSION.len());
    let missing = &released - &keys_of(env!("CARGO_BIN_EXE_dsictl"));
    assert!(missing.is_empty(), "missing: {missing:#?}");
}
