//! Finds the addresses with which a node joins.

use std::io;
use std::net::{IpAddr, SocketAddr};

use dsi_engine::network::ENTRY_ADDRESSES;
use dsi_enrolment::token::JoinToken;
use netlink_packet_route::address::AddressHeaderFlags;

use crate::network::interfaces::rtnetlink;

/// An address of this machine that is neither link-local nor temporary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LocalAddress {
    /// The index of the address's interface.
    pub(crate) interface: u32,
    /// The IPv4 or IPv6 address, without a prefix length.
    pub(crate) address: IpAddr,
}

/// This machine's stable addresses.
///
/// # Errors
/// The kernel cannot be queried.
pub(crate) fn here() -> io::Result<Vec<LocalAddress>> {
    let passing = AddressHeaderFlags::Deprecated | AddressHeaderFlags::Tentative;
    let all = rtnetlink::addresses()?.into_iter();
    let stable = all.filter(|it| !it.is_temporary() && !it.flags.intersects(passing));
    let local = |it: rtnetlink::Address| LocalAddress {
        interface: it.interface,
        address: it.address.addr(),
    };
    Ok(stable.map(local).collect())
}

/// The addresses in `own` whose IP version is missing from `named`, and whose interface has an address in `named`.
pub(crate) fn left_out(own: &[LocalAddress], named: &[IpAddr]) -> Vec<IpAddr> {
    let is_missing = |address: &IpAddr| {
        named
            .iter()
            .all(|other| other.is_ipv4() != address.is_ipv4())
    };
    let is_beside = |interface| {
        own.iter()
            .any(|other| other.interface == interface && named.contains(&other.address))
    };
    own.iter()
        .filter(|own| is_missing(&own.address) && is_beside(own.interface))
        .map(|own| own.address)
        .collect()
}

/// The given addresses and, if they are all IPv4 or all IPv6, their interfaces' addresses of the other IP version.
pub(super) fn with_both_families(addresses: &[IpAddr]) -> io::Result<Vec<IpAddr>> {
    let other = left_out(&here()?, addresses);
    let all = addresses.iter().copied().chain(other);
    Ok(all.take(ENTRY_ADDRESSES).collect())
}

/// This node's source addresses for the first server that it has a route to: one IPv4 and one IPv6 address, if both
/// have a route. IPv6 link-local addresses do not count. No packet is sent.
pub(super) async fn own_addresses(token: &JoinToken) -> io::Result<Vec<IpAddr>> {
    let mut last = io::Error::other("the join token lists no server");
    for server in &token.servers {
        let targets = match tokio::net::lookup_host((server.host(), server.port())).await {
            Ok(targets) => targets,
            Err(error) => {
                last = error;
                continue;
            }
        };
        let mut own: Vec<IpAddr> = Vec::new();
        for target in targets {
            match toward(target).await {
                Ok(IpAddr::V6(address)) if address.is_unicast_link_local() => {}
                Ok(address) if own.iter().all(|a| a.is_ipv4() != address.is_ipv4()) => {
                    own.push(address);
                }
                Ok(_) => {}
                Err(error) => last = error,
            }
        }
        if !own.is_empty() {
            return Ok(own);
        }
    }
    Err(last)
}

async fn toward(target: SocketAddr) -> io::Result<IpAddr> {
    let any: SocketAddr = if target.is_ipv4() {
        ([0; 4], 0).into()
    } else {
        ([0; 16], 0).into()
    };
    let socket = tokio::net::UdpSocket::bind(any).await?;
    socket.connect(target).await?;
    Ok(socket.local_addr()?.ip().to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    // The first interface is dual-stack, the second has containers, and the third has only IPv4.
    const HOST: [(u32, &str); 6] = [
        (1, "10.77.0.1"),
        (1, "fd77::1"),
        (2, "172.17.0.1"),
        (2, "fd99::1"),
        (3, "10.128.0.7"),
        (3, "10.128.0.8"),
    ];

    fn address(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    fn left_out_of(named: &[&str]) -> Vec<String> {
        let own = HOST.map(|(interface, text)| LocalAddress {
            interface,
            address: address(text),
        });
        let named: Vec<IpAddr> = named.iter().map(|text| address(text)).collect();
        let left_out = left_out(&own, &named);
        left_out.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn addresses_of_the_other_family_on_the_same_interface_are_left_out() {
        assert_eq!(left_out_of(&["10.77.0.1"]), ["fd77::1"]);
        assert_eq!(left_out_of(&["fd77::1"]), ["10.77.0.1"]);
        assert_eq!(left_out_of(&["172.17.0.1"]), ["fd99::1"]);
        assert!(left_out_of(&["10.77.0.1", "fd77::1"]).is_empty());
        // An interface without addresses of the other family, and an address behind NAT.
        assert!(left_out_of(&["10.128.0.7"]).is_empty());
        assert!(left_out_of(&["2001:db8::1"]).is_empty());
        assert!(left_out_of(&[]).is_empty());
    }
}
