// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! An `ipBlock` as a list of networks. Its exceptions are subtracted, because a `<deny>` would override other rules.

use ipnet::IpNet;

use super::{
    error::{Budget, ImportError},
    yaml::{Field, quoted},
};

/// The ranges in which clusters usually have their nodes, pods and Services.
const PRIVATE: [&str; 5] = [
    "10.0.0.0/8",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "100.64.0.0/10",
    "fc00::/7",
];

pub(super) fn block(field: Field<'_>, budget: &mut Budget) -> Result<Vec<IpNet>, ImportError> {
    field.only(&["cidr", "except"])?;
    let whole = network(field.require("cidr")?)?;
    let mut exceptions = Vec::new();
    for item in field.list("except")? {
        let exception = network(item)?;
        if exception == whole || !whole.contains(&exception) {
            return Err(item.error(format!(
                "the exception {exception} must be a smaller network within {whole}"
            )));
        }
        exceptions.push(exception);
    }
    budget.spend(exceptions.len() * usize::from(whole.max_prefix_len()) * Budget::ALLOCATION)?;
    let mut rest = Vec::new();
    subtract(whole, &exceptions, &mut rest);
    Ok(rest)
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

fn network(field: Field<'_>) -> Result<IpNet, ImportError> {
    let text = field.text()?;
    // The standard library rejects leading zeros, which some programs read as octal.
    let is_plain = |(address, _): (&str, &str)| address.parse::<std::net::IpAddr>().is_ok();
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

/// Whether any of the networks has private addresses.
pub(super) fn has_private(networks: &[IpNet]) -> bool {
    let mut private = PRIVATE.iter().filter_map(|text| text.parse::<IpNet>().ok());
    private.any(|a| networks.iter().any(|b| a.contains(b) || b.contains(&a)))
}
