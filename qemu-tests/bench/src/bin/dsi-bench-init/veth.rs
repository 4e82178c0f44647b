//! Pairs of veth devices between namespaces, by the names and addresses that the workload knows.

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
    prepare()?;
    let [near, far] = ADDRESSES;
    ip(&[
        "netns add far",
        "link add near up type veth peer name far netns far",
        &format!("address add {near}/24 dev near"),
        &format!("-n far address add {far}/24 dev far"),
        "-n far link set far up",
    ])
}

/// Two namespaces whose addresses are no node's, so that a socket in one sees its peer in the other as `outside`.
pub const OUTSIDE: [&str; 2] = ["outside1", "outside2"];

/// Makes the namespaces of [`OUTSIDE`] and joins them.
pub fn make_outside() -> Result<(), Failure> {
    prepare()?;
    let [one, two] = OUTSIDE;
    ip(&[
        &format!("netns add {one}"),
        &format!("netns add {two}"),
        &format!("-n {one} link add eth0 type veth peer name eth0 netns {two}"),
        &format!("-n {one} address add 192.0.2.1/24 dev eth0"),
        &format!("-n {two} address add 192.0.2.2/24 dev eth0"),
        &format!("-n {one} link set eth0 up"),
        &format!("-n {two} link set eth0 up"),
    ])
}

fn prepare() -> Result<(), Failure> {
    if !std::fs::exists("/sys/module/veth")? {
        load("veth")?;
    }
    Ok(std::fs::create_dir_all("/run")?)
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
    ["far"].into_iter().chain(OUTSIDE).filter(exists)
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
