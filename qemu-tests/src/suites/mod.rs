//! The suites, by subject. `dsi-qemu-tests --list` prints what each one checks.

pub mod adversarial;
pub mod control_plane;
pub mod enforcement;
pub mod system;

#[cfg(test)]
mod claims;

use dsi_harness::Suite;

pub use adversarial::*;
pub use control_plane::*;
pub use enforcement::*;
pub use system::*;

/// All suites, in the order in which they run: the harness first, then those that take longest, so that none is left alone
/// at the end. Suites with heavy traffic are kept apart.
pub const ALL: &[Suite] = &[
    harness::SUITE,
    installed::SUITE,
    administration::SUITE,
    identity::SUITE,
    trust::SUITE,
    mesh::SUITE,
    mesh::on_demand::SUITE,
    nat::SUITE,
    devices::SUITE,
    files::SUITE,
    sockets::SUITE,
    revoke::SUITE,
    calls::SUITE,
    module::SUITE,
    replacement::SUITE,
    twins::SUITE,
    rotation::SUITE,
    audit::SUITE,
    addresses::SUITE,
    handshake::SUITE,
    memory::SUITE,
    two_operators::SUITE,
    perimeter::SUITE,
    names::SUITE,
    leaving::SUITE,
    forgery::SUITE,
    ordinary::SUITE,
    conditions::SUITE,
    escape::SUITE,
    flows::SUITE,
    routes::SUITE,
    attack::SUITE,
    workloads::SUITE,
    ipv6::SUITE,
    outside::SUITE,
    label::SUITE,
    unix::SUITE,
    verified::SUITE,
    verified::WITHOUT_IMA,
    contained::SUITE,
    comparison::SUITE,
    policy_load::SUITE,
];

/// Slow tests of [`ALL`], which `make check` leaves to `make check-all`.
pub const SLOW: &[&str] = &[
    "files/set-id-program-in-a-deep-directory-denied-plain-ok",
    "installed/nginx-serves-through-the-token-after-reloads-and-a-crash-of-smd-ok",
    "installed/upgrade-loses-no-request-ok",
    "installed/server-that-is-killed-comes-back-ok",
    "installed/node-that-starts-without-a-server-enforces-before-its-services-begin-ok",
    "installed/node-whose-policy-is-damaged-starts-no-zone-until-a-server-gives-it-anew-ok",
    "installed/node-without-its-manager-enforces-denied",
    "addresses/devices-and-temporary-addresses-app-ok-other-denied",
    "addresses/reloaded-module-gets-networks-back-app-ok-other-denied",
    "addresses/renumbering-by-dhcp-app-ok-other-denied",
    "attack/flood-through-a-tunnel-denied-copies-ok",
    "attack/flood-through-nat-denied-copies-ok",
    "attack/ipv6-flood-of-a-members-root-denied",
    "attack/sctp-forged-and-replayed-denied-copy-ok",
    "audit/sctp-is-captured-explained-and-learned-ok-and-denied",
    "devices/ipsec-in-udp-other-denied-app-ok",
    "forgery/made-up-code-by-scapy-denied",
    "forgery/right-label-made-by-scapy-ok",
    "label/scapy-finds-option-where-it-is-described-ok",
    "twins/ipv6-flow-under-a-policy-that-forbids-it-denied-at-once",
    "identity/flooding-zone-is-limited-another-ok",
    "identity/cryptography-and-pyjwt-with-own-bundle-ok-another-denied",
    "identity/token-under-a-deny-rule-denied-before-it-ok",
    "identity/mutual-tls-through-a-new-cluster-root-ok",
    "identity/uri-constraints-in-a-merged-store-another-zone-denied-own-ok",
    "leaving/joining-another-cluster-ok",
    "memory/keys-of-expelled-nodes-wiped-those-of-others-found-ok",
    "memory/keys-of-a-retired-epoch-wiped-those-in-use-found-ok",
    "mesh/blocked-tunnel-cuts-nothing-off-and-repaired-link-is-direct-again-ok",
    "mesh/container-traffic-is-forwarded-into-the-tunnel-ok",
    "mesh/encryption-required-by-a-rule-ok",
    "mesh/ten-thousand-peers-ok",
    "workloads/udp-replies-to-fifty-thousand-sockets-ok",
    "workloads/udp-reply-during-a-flood-of-requests-that-evicts-flows-ok",
    "mesh/container-of-a-node-with-unmapped-addresses-ok",
    "mesh/card-that-drops-labelled-ipv6-tcp-gets-the-tunnel-ok",
    "mesh/card-that-drops-ipv4-headers-with-sack-gets-the-tunnel-ok",
    "mesh/strict-ipv6-rpfilter-without-marks-denied-with-them-ok",
    "mesh/later-wg-quick-ok-earlier-rule-is-reported",
    "mesh/family-that-tailscale-drops-in-the-tunnel-stays-direct-ok",
    "mesh/required-encryption-survives-restart-and-key-rotation-ok",
    "mesh/nothing-in-the-clear-while-a-node-starts-ok",
    "mesh/quarantined-key-denied-new-key-ok",
    "module/ten-rounds-under-load-lose-nothing-ok",
    "names/connections-held-across-a-replacement-unknown-denied-known-ok",
    "names/address-unused-for-a-week-denied-used-ok",
    "names/ten-thousand-connections-right-after-their-lookups-ok",
    "on-demand/cluster-shrinks-below-the-limit-and-grows-past-it-ok",
    "on-demand/overflow-and-unload-send-nothing-denied-with-a-key-ok",
    "on-demand/first-packet-of-a-container-through-nat-ok",
    "on-demand/first-packet-from-behind-nat-and-to-there-ok",
    "on-demand/without-a-server-new-peer-denied-stored-key-ok",
    "on-demand/key-rotation-loses-no-datagram-ok",
    "on-demand/first-packet-under-required-encryption-ok",
    "perimeter/sctp-without-a-rule-denied-with-a-rule-ok",
    "replacement/beside-a-busy-sqpoll-thread-gives-up-other-denied-app-ok",
    "replacement/hundred-under-load-other-denied-app-ok",
    "replacement/thousands-of-sockets-other-denied-own-ok",
    "replacement/through-nat-other-denied-app-ok",
    "replacement/under-load-other-denied-app-ok",
    "rotation/server-killed-during-a-change-goes-on-ok",
    "trust/server-of-another-cluster-denied",
    "trust/root-changed-under-traffic-loses-no-request-and-no-stream-ok",
    "trust/quarantine-reaches-all-nodes-ok",
];

/// Suites whose tests build on each other, so that a failure skips the rest. Other suites continue on fresh nodes.
pub const SEQUENCES: &[&str] = &[
    "ansible",
    "applications",
    "boot",
    "containers",
    "dkms",
    "dkms-amd64",
    "docker",
    "failover",
    "fleet",
    "images",
    "installed",
    "kubernetes",
    "leaving",
    "resolvers",
    "rollouts",
    "rpm",
    "runtimes",
    "services",
    "surprises",
    "two-operators",
    "upgrade",
];

/// Suites that take long: they run only if the filter begins with their name.
pub const LONG: &[Suite] = &[
    ansible::SUITE,
    applications::SUITE,
    boot::SUITE,
    confinement::SUITE,
    containers::SUITE,
    containers::starts::SUITE,
    dkms::SUITE,
    dkms::AMD64,
    dkms::rpm::SUITE,
    docker::SUITE,
    failover::SUITE,
    failover::UPGRADE,
    images::SUITE,
    join_burst::SUITE,
    kubernetes::SUITE,
    kubernetes::rollouts::SUITE,
    large_map::SUITE,
    files::handover::SUITE,
    files::posix::SUITE,
    fleet::SUITE,
    full_disk::SUITE,
    pod_networks::SUITE,
    pod_starts::SUITE,
    programs::SUITE,
    resolvers::SUITE,
    runtimes::SUITE,
    sctp::SUITE,
    confinement::selinux::SUITE,
    selftests::SUITE,
    services::SUITE,
    soak::SUITE,
    surprises::SUITE,
    tutorial::SUITE,
    wire::SUITE,
    year::SUITE,
];

/// Those of [`LONG`] that measure, and so need an idle host. `make check-all` leaves them out.
pub const BENCHMARKS: &[&str] = &[
    "container-starts",
    "join-burst",
    "large-map",
    "pod-starts",
    "wire",
];

/// The suites that a filter may choose from.
pub fn choice(filter: Option<&str>) -> &'static [Suite] {
    let named = |suite: &Suite| filter.is_some_and(|filter| filter.starts_with(suite.name));
    if LONG.iter().any(named) { LONG } else { ALL }
}
