//! The addresses of the tunnel device.
//!
//! The device has a copy of one of the node's addresses in each family. MASQUERADE ignores a route's source address, and
//! would otherwise choose one of any device, which the peer's WireGuard may not accept. The reverse path filter is also
//! always strict on a device without an IPv4 address.

use std::collections::HashSet;
use std::io;
use std::net::IpAddr;

use dsi_node::routes::{Channel, family};
use ipnet::IpNet;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::RouteNetlinkMessage as Rtnl;
use netlink_packet_route::address::{
    AddressAttribute, AddressFlags, AddressHeaderFlags, AddressMessage,
};

/// This machine's usable addresses.
pub(super) struct Addresses {
    device: u32,
    on_tunnel: Vec<IpNet>,
    elsewhere: HashSet<IpAddr>,
}

impl Addresses {
    /// `device` is the index of the tunnel device.
    pub(super) fn read(channel: &mut Channel, device: u32) -> io::Result<Self> {
        let (mut on_tunnel, mut elsewhere) = (Vec::new(), HashSet::new());
        channel.dump(Rtnl::GetAddress(AddressMessage::default()), |reply| {
            let Rtnl::NewAddress(message) = reply else {
                return;
            };
            let header = &message.header;
            match local_address(&message) {
                Some(address) if header.index == device => {
                    on_tunnel.extend(IpNet::new(address, header.prefix_len));
                }
                _ if header.flags.contains(AddressHeaderFlags::Tentative) => {}
                address => elsewhere.extend(address),
            }
        })?;
        Ok(Self {
            device,
            on_tunnel,
            elsewhere,
        })
    }

    /// Chooses the tunnel device's address in one family. It must lie in the node's `own` prefixes, and another device
    /// must have it. The current one is kept if possible, because a change ends masqueraded connections.
    pub(super) fn choose(
        &self,
        ipv4: bool,
        own: &[IpNet],
        preferred: impl Iterator<Item = IpAddr>,
    ) -> Option<IpAddr> {
        let current = self.on_tunnel.iter().map(IpNet::addr);
        let mut candidates = current.chain(preferred).chain(own.iter().map(IpNet::addr));
        candidates.find(|it| {
            it.is_ipv4() == ipv4
                && self.elsewhere.contains(it)
                && own.iter().any(|own| own.contains(it))
        })
    }

    /// Gives the tunnel device exactly these addresses. It adds first, because a device loses its IPv4 routes with its
    /// last address.
    pub(super) fn set(&self, channel: &mut Channel, wanted: &[IpAddr]) -> io::Result<()> {
        let wanted: Vec<IpNet> = wanted.iter().copied().map(IpNet::from).collect();
        let mut result = Ok(());
        for address in wanted.iter().filter(|it| !self.on_tunnel.contains(it)) {
            let request = Rtnl::NewAddress(self.message(*address));
            result = result.and(channel.change(request, NLM_F_CREATE | NLM_F_EXCL));
        }
        for address in self.on_tunnel.iter().filter(|it| !wanted.contains(it)) {
            result = result.and(channel.change(Rtnl::DelAddress(self.message(*address)), 0));
        }
        result
    }

    fn message(&self, address: IpNet) -> AddressMessage {
        let mut message = AddressMessage::default();
        message.header.family = family(address.addr().is_ipv4());
        (message.header.index, message.header.prefix_len) = (self.device, address.prefix_len());
        message.attributes = vec![
            AddressAttribute::Local(address.addr()),
            AddressAttribute::Flags(AddressFlags::Noprefixroute),
        ];
        message
    }
}

/// On a point-to-point link, `Address` is the other end. Elsewhere, IPv6 has no `Local`.
pub(super) fn local_address(message: &AddressMessage) -> Option<IpAddr> {
    let mut found = None;
    for attribute in &message.attributes {
        match attribute {
            AddressAttribute::Local(address) => return Some(*address),
            AddressAttribute::Address(address) => found = Some(*address),
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_kept_only_while_the_map_and_another_device_have_it() {
        let [first, second, unmapped]: [IpAddr; 3] =
            ["10.0.0.1", "10.0.0.2", "198.51.100.1"].map(|it| it.parse().unwrap());
        let own = [first, second].map(IpNet::from);
        let mut addresses = Addresses {
            device: 7,
            on_tunnel: vec![second.into()],
            elsewhere: [first, second, unmapped].into(),
        };
        let preferred = || [unmapped, first].into_iter();
        assert_eq!(addresses.choose(true, &own, preferred()), Some(second));
        assert_eq!(addresses.choose(true, &own[..1], preferred()), Some(first));
        assert_eq!(addresses.choose(false, &own, preferred()), None);
        addresses.elsewhere.remove(&second);
        assert_eq!(addresses.choose(true, &own, preferred()), Some(first));
    }
}
