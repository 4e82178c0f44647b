//! Finds VRFs. The kernel consults a VRF's routing table before DSI's rules, so its traffic bypasses the tunnel.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::{fs, io};

use ipnet::IpNet;
use netlink_packet_route::RouteNetlinkMessage as Rtnl;
use netlink_packet_route::address::AddressMessage;
use rustix::net::netdevice::index_to_name;

use super::addresses::local_address;
use super::netlink::Channel;

/// The name of the VRF that a device is, or belongs to. `device` is its directory in `/sys/class/net`.
pub(crate) fn of_device(device: &Path) -> Option<String> {
    ["uevent", "master/uevent"].into_iter().find_map(|file| {
        let text = fs::read_to_string(device.join(file)).ok()?;
        let name = text
            .lines()
            .find_map(|line| line.strip_prefix("INTERFACE="))?;
        text.lines()
            .any(|line| line == "DEVTYPE=vrf")
            .then(|| name.to_owned())
    })
}

/// The name of a VRF that has an address in these prefixes.
pub(super) fn of_addresses(
    channel: &mut Channel,
    prefixes: &[IpNet],
) -> io::Result<Option<String>> {
    let mut indexes = Vec::new();
    channel.dump(Rtnl::GetAddress(AddressMessage::default()), |reply| {
        if let Rtnl::NewAddress(message) = reply
            && let Some(address) = local_address(&message)
            && prefixes.iter().any(|prefix| prefix.contains(&address))
        {
            indexes.push(message.header.index);
        }
    })?;
    let socket = UnixDatagram::unbound()?;
    // A device without a name has just been deleted.
    let mut names = indexes
        .into_iter()
        .filter_map(|index| index_to_name(&socket, index).ok());
    Ok(names.find_map(|name| of_device(&Path::new("/sys/class/net").join(name))))
}
