//! A smoke run of the fuzz targets in `proto/fuzz` without a fuzzer: the committed corpus as it is, and a bounded number of seeded changes
//! to it. `make fuzz` looks further, with coverage.

#[path = "../../../proto/fuzz/delta.rs"]
mod delta;

use std::fs;
use std::path::{Path, PathBuf};

use prost::Message as _;

/// Changed inputs that each target is shown.
const CHANGED: usize = 20_000;

/// Shows a target its corpus, these seeds, and changes to both; how many of the unchanged ones it says yes to.
fn smoke(target: &str, seeds: &[Vec<u8>], check: impl Fn(&[u8]) -> bool) -> usize {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../proto/fuzz/corpus")
        .join(target);
    let mut paths: Vec<PathBuf> = fs::read_dir(&dir)
        .unwrap_or_else(|error| panic!("{}: {error}", dir.display()))
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.sort();
    let mut inputs: Vec<Vec<u8>> = paths.iter().map(|path| fs::read(path).unwrap()).collect();
    inputs.extend_from_slice(seeds);
    let reached = inputs.iter().filter(|input| check(input)).count();
    let mut state = 0x2545_F491_4F6C_DD1D_u64;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 16) as usize
    };
    for _ in 0..CHANGED {
        let mut bytes = inputs[next() % inputs.len()].clone();
        for _ in 0..1 + next() % 4 {
            let at = next() % (bytes.len() + 1);
            match next() % 4 {
                0 => bytes.truncate(at),
                1 => bytes.insert(at, next() as u8),
                2 if at < bytes.len() => bytes[at] ^= 1 << (next() % 8),
                _ if at < bytes.len() => bytes[at] = [0, 1, 4, 0x7f, 0x80, 0xff][next() % 6],
                _ => {}
            }
        }
        check(&bytes);
    }
    reached
}

#[test]
fn any_datagram_is_read_or_refused() {
    let reached = smoke("netlink", &[], |datagram| {
        let (messages, notices) = dsi_netlink::read_any(datagram);
        assert!(messages <= datagram.len() / 16 + 1, "{datagram:02x?}");
        assert!(notices <= messages, "{datagram:02x?}");
        notices > 0
    });
    assert!(
        reached > 0,
        "nothing of the corpus comes as far as a notice"
    );
}

/// With `DSI_FUZZ_SEEDS=<dir>` it also leaves deltas there, for a fuzzer to begin with.
#[test]
fn any_delta_gives_a_bounded_policy_or_none() {
    let seeds = [
        include_str!("../../../dsp-schema/examples/two-operators.xml"),
        include_str!("../../../dsp-schema/examples/two-operators-changed.xml"),
        include_str!("../../../dsp-schema/examples/two-operators-permissive.xml"),
        include_str!("../../../dsp-schema/examples/conditions.xml"),
    ]
    .map(|source| {
        let next = delta::policy(2, source);
        let made = dsi_bundle::delta::make((&*delta::BASE).into(), (&next).into());
        made.expect("there is a delta").encode_to_vec()
    });
    let reached = smoke("delta", &seeds, delta::check);
    assert!(reached >= seeds.len(), "each seed gives a policy");
    if let Some(dir) = std::env::var_os("DSI_FUZZ_SEEDS").map(PathBuf::from) {
        for (number, delta) in seeds.iter().enumerate() {
            fs::write(dir.join(format!("seed-{number}")), delta).unwrap();
        }
    }
}
