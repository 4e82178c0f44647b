//! The configurations with a peer outside, under a policy that may deny a long list of other networks.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::net::Ipv4Addr;
use std::process::Command;

use dsi_netlink::Netlink;

use crate::full::Full;
use crate::twin::{Failure, expect, is_allowed};
use crate::{number, run_program, veth};

/// The zones to which the list is denied, including the workload's.
pub const ZONES: u32 = 500;

/// The server of the rows `outside_*`, in the second namespace of [`veth::OUTSIDE`]. Its client has the address before it.
const FAR_SERVER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
/// The ends of the rows `neighbour_*`. Only a search of the list tells them from the next two.
const CLIENT: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
const SERVER: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 2);
/// Their neighbours in the same namespaces, which are on the list.
const LISTED_CLIENT: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 3);
const LISTED_SERVER: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 4);

/// The number of networks that the policy denies.
pub fn len() -> Result<u32, Failure> {
    Ok(number("dsi_bench_networks")?.unwrap_or(0))
}

/// So many different networks, separated by spaces. They are the same in every run.
pub fn networks(count: u32) -> String {
    let mut networks = BTreeSet::from([(LISTED_CLIENT, 32), (LISTED_SERVER, 32)]);
    let mut index = 0u32;
    while networks.len() < count as usize {
        index += 1;
        let length = prefix_length(index);
        let mask = Ipv4Addr::from_bits(u32::MAX << (32 - length));
        // Multiples of 2^32 divided by the golden ratio spread evenly.
        let network = Ipv4Addr::from_bits(index.wrapping_mul(0x9E37_79B9)) & mask;
        let is_public = !matches!(network.octets(), [0 | 10 | 127 | 224.., ..]);
        // A network that overlaps the /24 of a measured peer is left out.
        let wide = mask & Ipv4Addr::new(255, 255, 255, 0);
        let is_near = |peer: Ipv4Addr| peer & wide == network & wide;
        if is_public && !is_near(FAR_SERVER) && !is_near(SERVER) {
            networks.insert((network, length));
        }
    }
    networks
        .iter()
        .map(|(network, length)| format!("{network}/{length} "))
        .collect()
}

/// Nine in ten are /24 or /32, as in public lists. Wide networks are rare, or they would cover most of the others.
fn prefix_length(index: u32) -> u32 {
    match index {
        ..=24 => 8 + index % 8,
        _ if index.is_multiple_of(10) => 16 + index / 10 % 16,
        _ if index.is_multiple_of(2) => 24,
        _ => 32,
    }
}

/// Measures new flows with both peers, and checks that exactly the listed addresses are denied.
pub fn run(answer: &mut File, full: Option<&mut Full>) -> Result<(), Failure> {
    veth::make_outside()?;
    let [near, far] = veth::OUTSIDE;
    veth::ip(&[
        &format!("-n {near} address add {CLIENT}/24 dev eth0"),
        &format!("-n {near} address add {LISTED_CLIENT}/24 dev eth0"),
        &format!("-n {far} address add {SERVER}/24 dev eth0"),
        &format!("-n {far} address add {LISTED_SERVER}/24 dev eth0"),
    ])?;
    for (prefix, server) in [("outside_", FAR_SERVER), ("neighbour_", SERVER)] {
        let server = server.to_string();
        run_program(answer, "/workload", &["new_outside", prefix, &server])?;
        if full.is_some() {
            // As a manager would, or the second run would find the table of ports full.
            Netlink::open()?.records_take()?;
        }
    }
    let Some(full) = full else {
        return Ok(());
    };
    full.prove_unlabelled(answer, "new_outside")?;
    expect(is_delivered(CLIENT, SERVER)?, || {
        "a datagram between unlisted addresses was not delivered".into()
    })?;
    for (name, from, to) in [
        ("to_listed", CLIENT, LISTED_SERVER),
        ("from_listed", LISTED_CLIENT, SERVER),
    ] {
        let must_arrive = len()? == 0;
        full.reset_baseline()?;
        let verdict = if must_arrive { "delivered" } else { "denied" };
        expect(is_delivered(from, to)? == must_arrive, || {
            format!("a datagram from {from} to {to} was not {verdict}")
        })?;
        if !must_arrive {
            full.risen()?.expect_at_least("refused-denied-by-rule", 1)?;
        }
        writeln!(answer, "fact {name} from {from} to {to}: {verdict}")?;
    }
    Ok(())
}

/// Whether the workload's zone receives a datagram that it sends between these addresses.
fn is_delivered(from: Ipv4Addr, to: Ipv4Addr) -> Result<bool, Failure> {
    let ends = [from, to].map(|address| address.to_string());
    is_allowed(Command::new("/workload").arg("reach_outside").args(ends))
}
