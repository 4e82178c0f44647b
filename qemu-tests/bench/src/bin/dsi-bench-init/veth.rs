//! A pair of veth devices into a second name space, by the names and addresses that the workload knows.

use std::net::{IpAddr, Ipv4Addr};

use crate::peers::{LOADER, load, tool};
use crate::twin::Failure;

/// Of the clients' end and of the servers'. Both are this node's.
pub const ADDRESSES: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(10, 9, 0, 1)),
    IpAddr::V4(Ipv4Addr::new(10, 9, 0, 2)),
];

/// Makes it, before anything is in force that could refuse that.
pub fn make() -> Result<(), Failure> {
    load("veth")?;
    std::fs::create_dir_all("/run")?;
    let [near, far] = ADDRESSES;
    ip(&[
        "netns add far",
        "link add near up type veth peer name far netns far",
        &format!("address add {near}/24 dev near"),
        &format!("-n far address add {far}/24 dev far"),
        "-n far link set far up",
    ])
}

/// Runs `ip` once for each line of arguments.
pub fn ip(lines: &[&str]) -> Result<(), Failure> {
    lines
        .iter()
        .try_for_each(|line| tool("ip", &line.split(' ').collect::<Vec<_>>()))
}

/// The namespaces of this file that the run has made.
pub fn namespaces() -> impl Iterator<Item = &'static str> {
    let exists = |name: &&str| std::path::Path::new("/run/netns").join(name).exists();
    ["far"].into_iter().filter(exists)
}

/// As [`tool`], in a network namespace.
pub fn tool_in(namespace: &str, name: &str, arguments: &[&str]) -> Result<(), Failure> {
    let program = format!("/peers/{name}");
    let words = [
        &["netns", "exec", namespace][..],
        &LOADER,
        &[&program],
        arguments,
    ];
    tool("ip", &words.concat())
}
