//! Generates the messages of the OTLP exporter from OpenTelemetry's `.proto` files in `proto/opentelemetry/`.

use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Read at run time, because the target directory may come from another checkout.
    let root = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join("../proto");
    let vendored = root.join("opentelemetry");
    println!("cargo::rerun-if-changed={}", vendored.display());
    let service = "opentelemetry/proto/collector/logs/v1/logs_service.proto";
    tonic_prost_build::configure()
        .build_client(false)
        .build_server(false)
        .disable_comments(["."])
        .include_file("otlp.rs")
        .compile_fds(protox::compile([service], [&root])?)?;
    Ok(())
}
