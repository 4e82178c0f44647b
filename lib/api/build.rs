//! Generates the gRPC code from the `.proto` files in `proto/`. It is pure Rust and needs no `protoc`.

use std::path::Path;

const FILES: [&str; 15] = [
    "dsi/v1/network.proto",
    "dsi/v1/types.proto",
    "dsi/v1/flows.proto",
    "dsi/v1/audit.proto",
    "dsi/v1/identity.proto",
    "dsi/v1/enrolment.proto",
    "dsi/v1/manager.proto",
    "dsi/v1/recovery.proto",
    "dsi/v1/admin.proto",
    "dsi/v1/zones.proto",
    "dsi/v1/pools.proto",
    "dsi/v1/pods.proto",
    "dsi/v1/signin.proto",
    "dsi/peers/v1/peers.proto",
    "spiffe/workload.proto",
];

const SERDE: &str = "#[derive(serde::Serialize, serde::Deserialize)]";
const UNLESS_EMPTY: &str = r#"#[serde(default, skip_serializing_if = "String::is_empty")]"#;
const UNLESS_NONE: &str = r#"#[serde(default, skip_serializing_if = "Option::is_none")]"#;
const STORED: &str =
    "#[derive(serde::Serialize, serde::Deserialize)] #[serde(default, deny_unknown_fields)]";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Read `CARGO_MANIFEST_DIR` when the build script runs, because the target directory may have come from another
    // checkout.
    let root = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join("../../proto");
    for file in FILES {
        println!("cargo::rerun-if-changed={}", root.join(file).display());
    }
    let mut compiler = protox::Compiler::new([&root])?;
    compiler
        .include_source_info(true)
        .include_imports(true)
        .open_files(FILES)?;
    let encoded = Path::new(&std::env::var("OUT_DIR")?).join("descriptors.bin");
    std::fs::write(encoded, compiler.encode_file_descriptor_set())?;
    tonic_prost_build::configure()
        .codec_path("crate::codec::SmallBuffers")
        // Servers store `SignerChange` unchanged, so it needs serde.
        .type_attribute("dsi.v1.SignerChange", SERDE)
        // A line of `audit.jsonl`. Those of earlier releases may lack `phase`.
        .type_attribute("dsi.v1.AuditEvent", SERDE)
        .field_attribute(
            ".dsi.v1.AuditEvent.node_name",
            r#"#[serde(rename = "node")]"#,
        )
        .field_attribute(".dsi.v1.AuditEvent.phase", "#[serde(default)]")
        .field_attribute(".dsi.v1.AuditEvent.path", UNLESS_EMPTY)
        .field_attribute(".dsi.v1.AuditEvent.source_process", UNLESS_NONE)
        .field_attribute(".dsi.v1.AuditEvent.target_process", UNLESS_NONE)
        .type_attribute("dsi.v1.ProcessContext", SERDE)
        .field_attribute(".dsi.v1.ProcessContext.command", "#[serde(skip)]")
        .field_attribute(".dsi.v1.ProcessContext.container", UNLESS_NONE)
        // `dsictl` prints it as JSON.
        .type_attribute("dsi.v1.NodeAddress", SERDE)
        .field_attribute(".dsi.v1.NodeAddress.reason", UNLESS_EMPTY)
        .type_attribute("dsi.v1.BackupContents", SERDE)
        // `ssd check` prints these for `dsictl doctor`.
        .type_attribute("dsi.v1.Concern", STORED)
        // `Container` is written to the audit file and to JSON output, under its field names.
        .type_attribute("dsi.v1.Container", format!("{SERDE} #[serde(default)]"))
        // Servers store these unchanged, and a provider's file has their field names.
        .type_attribute("dsi.v1.CloudIdentity", STORED)
        .type_attribute("dsi.v1.Provider", format!("#[derive(Eq)] {STORED}"))
        .type_attribute("dsi.v1.Grant", format!("#[derive(Eq)] {STORED}"))
        .field_attribute(
            ".dsi.v1.Grant.zones",
            r#"#[serde(skip_serializing_if = "Vec::is_empty")]"#,
        )
        .type_attribute("dsi.v1.RecoveryKey", STORED)
        .btree_map(".dsi.v1.ZoneQuarantineProgress")
        .skip_debug([".dsi.v1.RecoveryKey"])
        .btree_map(".dsi.v1.Grant")
        .btree_map(".dsi.v1.ListProvidersResponse")
        .btree_map(".dsi.v1.ListPoolsResponse.blocked")
        // Policy deltas and node maps go to thousands of managers. With `Bytes`, the copies share their large fields.
        .bytes(".dsi.v1.PolicyDelta")
        .bytes(".dsi.v1.SectionDelta")
        .bytes(".dsi.v1.Peers.nodes")
        .bytes(".dsi.v1.Peers.deflated_nodes")
        .bytes(".dsi.v1.SnapshotPart.bytes")
        .boxed(".dsi.v1.HistoryRecord.body.event")
        .boxed(".dsi.v1.ProcessContext.container")
        .boxed(".dsi.v1.UnconfinedUnit.container")
        .compile_fds(compiler.file_descriptor_set())?;
    Ok(())
}
