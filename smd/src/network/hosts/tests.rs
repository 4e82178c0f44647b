//! Tests of everything between a DNS reply and the module's table. The QEMU suite `names` covers the rest.

mod messages;
mod table;
mod trust;

use std::net::IpAddr;

use proptest::test_runner::{Config, RngSeed};

fn seeded(cases: u32) -> Config {
    Config {
        cases: dsi_testing::effort(cases, 50 * cases),
        rng_seed: RngSeed::Fixed(57),
        ..Config::default()
    }
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}
