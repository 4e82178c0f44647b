// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Lists of networks, and the set operations on them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::{
    error::{Budget, ImportError},
    yaml::{Field, quoted},
};

/// All IPv4 addresses, and all IPv6 addresses.
pub(super) const EVERYTHING: [IpNet; 2] = [
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0),
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 0),
];

/// The ranges in which clusters usually have their nodes, pods and Services.
const PRIVATE: [&str; 5] = [
    "10.0.0.0/8",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "100.64.0.0/10",
    "fc00::/7",
];

pub(super) fn private() -> Vec<IpNet> {
    PRIVATE.iter().filter_map(|it| it.parse().ok()).collect()
}

/// An `ipBlock` without its exceptions.
pub(super) fn block(
    whole: IpNet,
    except: &[Field<'_>],
    budget: &mut Budget,
) -> Result<Vec<IpNet>, ImportError> {
    let mut exceptions = Vec::new();
    for &item in except {
        let exception = network(item)?;
        if exception == whole || !whole.contains(&exception) {
            return Err(item.error(format!(
                "the exception {exception} must be a smaller network within {whole}"
            )));
        }
        exceptions.push(exception);
    }
    without(&[whole], &exceptions, budget)
}

pub(super) fn without(
    networks: &[IpNet],
    exceptions: &[IpNet],
    budget: &mut Budget,
) -> Result<Vec<IpNet>, ImportError> {
    budget.spend(networks.len() * (1 + 2 * exceptions.len()))?;
    let mut rest = Vec::new();
    for network in networks {
        let within = exceptions.iter().filter(|it| network.contains(*it)).count();
        budget.spend(within * usize::from(network.max_prefix_len()) * Budget::ALLOCATION)?;
        subtract(*network, exceptions, &mut rest);
    }
    Ok(rest)
}

/// Whether every address of `inner` is in `outer`.
pub(super) fn cover(
    outer: &[IpNet],
    inner: &[IpNet],
    budget: &mut Budget,
) -> Result<bool, ImportError> {
    budget.spend(outer.len() * Budget::ALLOCATION)?;
    let outer = IpNet::aggregate(&outer.to_vec());
    Ok(inner
        .iter()
        .all(|it| outer.iter().any(|other| other.contains(it))))
}

pub(super) fn intersection(
    first: &[IpNet],
    second: &[IpNet],
    budget: &mut Budget,
) -> Result<Vec<IpNet>, ImportError> {
    budget.spend(first.len() * second.len() * 5)?;
    Ok(common(first, second).collect())
}

pub(super) fn overlap(first: &[IpNet], second: &[IpNet]) -> bool {
    common(first, second).next().is_some()
}

/// Two networks overlap only if one contains the other.
fn common(first: &[IpNet], second: &[IpNet]) -> impl Iterator<Item = IpNet> {
    first.iter().flat_map(move |a| {
        let smaller = move |b: &IpNet| a.contains(b).then_some(*b).or(b.contains(a).then_some(*a));
        second.iter().filter_map(smaller)
    })
}

fn subtract(network: IpNet, exceptions: &[IpNet], rest: &mut Vec<IpNet>) {
    if exceptions
        .iter()
        .any(|exception| exception.contains(&network))
    {
        return;
    }
    let within = |exception: &&IpNet| network.contains(*exception);
    let within: Vec<IpNet> = exceptions.iter().filter(within).copied().collect();
    match network.subnets(network.prefix_len() + 1) {
        Ok(halves) if !within.is_empty() => halves.for_each(|half| subtract(half, &within, rest)),
        _ if is_ipv4_mapped(network) => {}
        _ => rest.push(network),
    }
}

fn is_ipv4_mapped(network: IpNet) -> bool {
    matches!(network, IpNet::V6(v6) if v6.addr().to_ipv4_mapped().is_some())
}

/// A field that lists networks and single addresses.
pub(super) fn list(parent: Field<'_>, name: &str) -> Result<Vec<IpNet>, ImportError> {
    parent
        .list(name)?
        .into_iter()
        .map(network_or_address)
        .collect()
}

pub(super) fn network_or_address(field: Field<'_>) -> Result<IpNet, ImportError> {
    match field.text()?.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_canonical().into()),
        Err(_) => network(field),
    }
}

pub(super) fn network(field: Field<'_>) -> Result<IpNet, ImportError> {
    let text = field.text()?;
    // The standard library rejects leading zeros, which some programs read as octal.
    let is_plain = |(address, _): (&str, &str)| address.parse::<IpAddr>().is_ok();
    match text.parse::<IpNet>() {
        // Kubernetes ignores the host bits of a CIDR, so clear them.
        Ok(network) if text.split_once('/').is_some_and(is_plain) && !is_ipv4_mapped(network) => {
            Ok(network.trunc())
        }
        _ => Err(field.error(format!(
            "{} is not a network such as 192.0.2.0/24 or 2001:db8::/32",
            quoted(text)
        ))),
    }
}
