//! The suites. Each file's first lines tell what it proves.

pub mod administration;
pub mod attack;
pub mod calls;
pub mod conditions;
pub mod escape;
pub mod failover;
pub mod forgery;
pub mod handshake;
pub mod harness;
pub mod installed;
pub mod ipv6;
pub mod label;
pub mod memory;
pub mod module;
pub mod nat;
pub mod ordinary;
pub mod outside;
pub mod policy_load;
pub mod programs;
pub mod revoke;
pub mod rotation;
pub mod routes;
pub mod selftests;
pub mod services;
pub mod soak;
pub mod sockets;
pub mod trust;
pub mod twins;
pub mod two_operators;
pub mod unix;
pub mod wire;
pub mod workloads;

#[cfg(test)]
mod claims;

use crate::suite::Suite;

/// All suites, in the order in which they run: the harness first, then those that take longest, so that none is left alone
/// at the end.
pub const ALL: &[Suite] = &[
    harness::SUITE,
    administration::SUITE,
    installed::SUITE,
    trust::SUITE,
    sockets::SUITE,
    revoke::SUITE,
    calls::SUITE,
    module::SUITE,
    handshake::SUITE,
    twins::SUITE,
    outside::SUITE,
    memory::SUITE,
    ordinary::SUITE,
    escape::SUITE,
    nat::SUITE,
    workloads::SUITE,
    unix::SUITE,
    forgery::SUITE,
    ipv6::SUITE,
    two_operators::SUITE,
    rotation::SUITE,
    conditions::SUITE,
    routes::SUITE,
    attack::SUITE,
    policy_load::SUITE,
    label::SUITE,
];

/// Suites that take long: they run only if the filter begins with their name.
pub const LONG: &[Suite] = &[
    failover::SUITE,
    failover::UPGRADE,
    programs::SUITE,
    selftests::SUITE,
    services::SUITE,
    soak::SUITE,
    wire::SUITE,
];

/// The suites that a filter may choose from.
pub fn choice(filter: Option<&str>) -> &'static [Suite] {
    let named = |suite: &Suite| filter.is_some_and(|filter| filter.starts_with(suite.name));
    if LONG.iter().any(named) { LONG } else { ALL }
}
