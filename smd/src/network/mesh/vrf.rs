//! Finds VRFs. The kernel consults a VRF's routing table before DSI's rules, so its traffic bypasses the tunnel.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::{fs, io};

use dsi_node::routes::Channel;
use ipnet::IpNet;
use netlink_packet_route::RouteNetlinkMessage as Rtnl;
use netlink_packet_route::address::AddressMessage;
use rustix::net::netdevice::index_to_name;

use crate::network::mesh::addresses::local_address;

/// `IFF_MASTER | IFF_NOARP`. sysfs shows no type for a VRF, but the only other device with both flags is a bond, which has one.
const VRF_FLAGS: u32 = 0x480;

/// The name of the VRF that a device is, or belongs to. `device` is its directory in `/sys/class/net`.
pub(crate) fn of_device(device: &Path) -> Option<String> {
    name_if_vrf(device).or_else(|| name_if_vrf(&device.join("master")))
}

fn name_if_vrf(device: &Path) -> Option<String> {
    let flags = fs::read_to_string(device.join("flags")).ok()?;
    let flags = u32::from_str_radix(flags.trim().strip_prefix("0x")?, 16).ok()?;
    if flags & VRF_FLAGS != VRF_FLAGS {
        return None;
    }
    let uevent = fs::read_to_string(device.join("uevent")).ok()?;
    let name = uevent
        .lines()
        .find_map(|line| line.strip_prefix("INTERFACE="))?;
    (!uevent.contains("DEVTYPE=")).then(|| name.to_owned())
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
