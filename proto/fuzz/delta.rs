//! What must hold for any bytes as a policy's delta: a policy or an error, never a panic, and nothing that is larger than the
//! bounds. The fuzz target calls it, and `lib/bundle/tests/fuzz.rs` does with the committed corpus.

use std::sync::LazyLock;

use dsi_api::v1::{PolicyBundle, PolicyDelta};
use dsi_bundle::delta::apply;
use dsi_bundle::policy::MAX_IMAGE;
use dsp_schema::{CompileInput, Policy};
use prost::Message as _;

/// A policy of the examples.
pub fn policy(version: u64, source: &str) -> PolicyBundle {
    let input = CompileInput {
        cluster_uuid: [1; 16],
        version,
    };
    let document = Policy::parse("policy.xml", source.as_bytes()).expect("an example parses");
    PolicyBundle {
        version,
        image: document.compile(&input).expect("and compiles"),
        source: source.into(),
        signature: vec![],
    }
}

/// What all deltas are applied to.
pub static BASE: LazyLock<PolicyBundle> = LazyLock::new(|| {
    policy(
        1,
        include_str!("../../dsp-schema/examples/two-operators.xml"),
    )
});

/// Applies any bytes; whether a policy came of them.
pub fn check(bytes: &[u8]) -> bool {
    let Ok(delta) = PolicyDelta::decode(bytes) else {
        return false;
    };
    let Ok(policy) = apply((&*BASE).into(), &delta) else {
        return false;
    };
    assert!(policy.image.len() <= MAX_IMAGE);
    assert!(policy.source.len() <= BASE.source.len() + bytes.len());
    true
}
