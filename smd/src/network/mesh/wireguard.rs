//! Creates, reads and configures WireGuard devices over netlink.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::time::SystemTime;
use std::{fs, io};

use dsi_engine::network::MARK_DIRECT;
use dsi_node::routes::{Channel, DEVICE, ignore};
use ipnet::IpNet;
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_generic::GenlMessage;
use netlink_packet_generic::ctrl::nlas::GenlCtrlAttrs;
use netlink_packet_generic::ctrl::{GenlCtrl, GenlCtrlCmd};
use netlink_packet_route::RouteNetlinkMessage as Rtnl;
use netlink_packet_route::link::{
    AfSpecInet, AfSpecUnspec, InetDevConf, InfoKind, LinkAttribute, LinkFlags, LinkInfo,
    LinkMessage,
};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr as IpAttribute,
    WireguardAttribute as Attribute, WireguardCmd, WireguardMessage, WireguardPeer,
    WireguardPeerAttribute as PeerAttribute, WireguardPeerFlags,
};
use netlink_sys::protocols::NETLINK_GENERIC;
use rustix::io::Errno;
use zeroize::Zeroize as _;

use crate::network::mesh::rules::rp_filter;

/// A device that exists only while the kernel derives a public key.
const KEY_DEVICE: &str = "dsikey";
const LOOSE: u8 = 2;
/// The most WireGuard peers in one netlink request, and the most prefixes of each. They stay below the 64 KiB of an attribute.
const BATCH: usize = 16;
const PREFIXES: usize = 64;
/// The key of a peer that takes unwanted prefixes and is then removed. Before Linux 6.16, the only other way to remove one is
/// to replace all of its peer's, which loses packets.
pub(super) const SINK: Key = [0x51; 32];
/// Up to this many WireGuard peers, each may have a kernel thread of its own for receiving.
const THREADED_PEERS: usize = 128;

pub(super) type Key = [u8; 32];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Peer {
    /// In a change, the prefixes to add. Each moves from the peer that has it.
    pub(super) prefixes: BTreeSet<IpNet>,
    /// The peer's endpoint. In a change, `None` keeps the current one.
    pub(super) endpoint: Option<SocketAddr>,
    /// The keepalive interval in seconds; 0 disables it.
    pub(super) keepalive: u16,
    pub(super) last_handshake: Option<SystemTime>,
}

/// A WireGuard device's configuration, as read from the kernel.
#[derive(Debug, Default)]
pub(super) struct Device {
    pub(super) index: u32,
    pub(super) public_key: Key,
    pub(super) port: u16,
    pub(super) mark: u32,
    pub(super) peers: HashMap<Key, Peer>,
}

fn link(name: &str) -> LinkMessage {
    let mut message = LinkMessage::default();
    message
        .attributes
        .push(LinkAttribute::IfName(name.to_owned()));
    message
}

/// Creates a device unless it exists. This loads the kernel's WireGuard module.
pub(super) fn create(routing: &mut Channel, name: &str) -> io::Result<()> {
    let mut message = link(name);
    let kind = vec![LinkInfo::Kind(InfoKind::Wireguard)];
    message.attributes.push(LinkAttribute::LinkInfo(kind));
    ignore(
        Errno::EXIST,
        routing.change(Rtnl::NewLink(message), NLM_F_CREATE | NLM_F_EXCL),
    )
}

/// Deletes a device with its routes, if it exists.
pub(super) fn delete(routing: &mut Channel, name: &str) -> io::Result<()> {
    ignore(Errno::NODEV, routing.change(Rtnl::DelLink(link(name)), 0))
}

/// Brings the tunnel device up, and lets it accept a peer's packets before that peer is routed into it.
pub(super) fn bring_up(routing: &mut Channel, mtu: u32) -> io::Result<()> {
    let mut message = link(DEVICE);
    (message.header.flags, message.header.change_mask) = (LinkFlags::Up, LinkFlags::Up);
    message.attributes.push(LinkAttribute::Mtu(mtu));
    // Check `rp_filter` every time, because udev may overwrite it with the system's setting after the device is
    // created.
    if rp_filter(DEVICE) != Some(LOOSE) {
        let mut settings = InetDevConf::default();
        settings.rp_filter = LOOSE.into();
        let settings = AfSpecUnspec::Inet(vec![AfSpecInet::DevConfRequest(settings)]);
        message
            .attributes
            .push(LinkAttribute::AfSpecUnspec(vec![settings]));
    }
    routing.change(Rtnl::SetLink(message), 0)
}

/// Makes the kernel derive a public key.
pub(super) fn public_key(routing: &mut Channel, private: &Key) -> io::Result<Key> {
    create(routing, KEY_DEVICE)?;
    let derived = Wireguard::open(KEY_DEVICE).and_then(|mut wireguard| {
        wireguard.set(vec![Attribute::PrivateKey(*private)])?;
        wireguard.read()
    });
    delete(routing, KEY_DEVICE)?;
    Ok(derived?.public_key)
}

/// A netlink connection to one WireGuard device.
pub(super) struct Wireguard {
    channel: Channel,
    family: u16,
    name: &'static str,
}

impl Wireguard {
    pub(super) fn open(name: &'static str) -> io::Result<Self> {
        let (mut channel, mut family) = (Channel::open(NETLINK_GENERIC)?, 0);
        let request = GenlMessage::from_payload(GenlCtrl {
            cmd: GenlCtrlCmd::GetFamily,
            nlas: vec![GenlCtrlAttrs::FamilyName("wireguard".to_owned())],
        });
        channel.request(request, NLM_F_ACK, |reply| {
            for attribute in reply.payload.nlas {
                if let GenlCtrlAttrs::FamilyId(id) = attribute {
                    family = id;
                }
            }
        })?;
        Ok(Self {
            channel,
            family,
            name,
        })
    }

    fn message(
        &self,
        cmd: WireguardCmd,
        mut attributes: Vec<Attribute>,
    ) -> GenlMessage<WireguardMessage> {
        attributes.push(Attribute::IfName(self.name.to_owned()));
        let mut message = GenlMessage::from_payload(WireguardMessage { cmd, attributes });
        message.set_resolved_family_id(self.family);
        message
    }

    fn set(&mut self, attributes: Vec<Attribute>) -> io::Result<()> {
        let request = self.message(WireguardCmd::SetDevice, attributes);
        self.channel.change(request, 0)
    }

    pub(super) fn read(&mut self) -> io::Result<Device> {
        let mut device = Device::default();
        let request = self.message(WireguardCmd::GetDevice, Vec::new());
        self.channel.dump(request, |mut reply| {
            for attribute in &mut reply.payload.attributes {
                match attribute {
                    Attribute::IfIndex(index) => device.index = *index,
                    Attribute::PrivateKey(key) => key.zeroize(),
                    Attribute::PublicKey(key) => device.public_key = *key,
                    Attribute::ListenPort(port) => device.port = *port,
                    Attribute::Fwmark(mark) => device.mark = *mark,
                    Attribute::Peers(peers) => {
                        peers
                            .iter()
                            .for_each(|peer| read_peer(peer, &mut device.peers));
                    }
                    _ => {}
                }
            }
        })?;
        Ok(device)
    }

    /// Sets the WireGuard device's private key, UDP port and firewall mark. A new key ends all sessions.
    pub(super) fn configure(&mut self, private: &Key, port: u16) -> io::Result<()> {
        self.set(vec![
            Attribute::PrivateKey(*private),
            Attribute::ListenPort(port),
            Attribute::Fwmark(MARK_DIRECT),
        ])
    }

    /// Makes the device receive in softirqs. Recent kernels otherwise start a thread for each peer, and thousands of
    /// them exhaust the machine's limit. The setting exists only while the device has a peer.
    fn disable_threads(&self) -> io::Result<()> {
        let path = format!("/sys/class/net/{}/threaded", self.name);
        match fs::read_to_string(&path) {
            Ok(setting) if setting.trim() != "0" => ignore(Errno::OPNOTSUPP, fs::write(path, "0")),
            _ => Ok(()),
        }
    }

    /// Adds or changes peers, and removes those given as none. The device then has `total` peers.
    pub(super) fn change_peers(
        &mut self,
        changes: &[(Key, Option<Peer>)],
        total: usize,
    ) -> io::Result<()> {
        let mut result = Ok(());
        let parts = changes
            .iter()
            .flat_map(|(key, peer)| write_peer(key, peer.as_ref()));
        for batch in Vec::from_iter(parts).chunks(BATCH) {
            if total > THREADED_PEERS {
                self.disable_threads()?;
            }
            result = result.and(self.set(vec![Attribute::Peers(batch.into())]));
        }
        result
    }
}

/// A peer with many prefixes continues in the next message.
fn read_peer(part: &WireguardPeer, peers: &mut HashMap<Key, Peer>) {
    let Some(PeerAttribute::PublicKey(key)) = part.0.first() else {
        return;
    };
    let peer = peers.entry(*key).or_default();
    for attribute in &part.0 {
        match attribute {
            PeerAttribute::Endpoint(endpoint) => peer.endpoint = Some(*endpoint),
            PeerAttribute::PersistentKeepalive(seconds) => peer.keepalive = *seconds,
            PeerAttribute::LastHandshake(time) if time.seconds > 0 => {
                peer.last_handshake = Some(dsi_time::from_seconds(time.seconds));
            }
            PeerAttribute::AllowedIps(all) => {
                peer.prefixes.extend(all.iter().filter_map(read_prefix))
            }
            _ => {}
        }
    }
}

fn read_prefix(prefix: &WireguardAllowedIp) -> Option<IpNet> {
    let (mut address, mut length) = (None, None);
    for attribute in &prefix.0 {
        match attribute {
            IpAttribute::IpAddr(it) => address = Some(*it),
            IpAttribute::Cidr(it) => length = Some(*it),
            _ => {}
        }
    }
    IpNet::new(address?, length?).ok()
}

fn write_peer(key: &Key, peer: Option<&Peer>) -> Vec<WireguardPeer> {
    let mut attributes = vec![PeerAttribute::PublicKey(*key)];
    let Some(peer) = peer else {
        attributes.push(PeerAttribute::Flags(WireguardPeerFlags::RemoveMe));
        return vec![WireguardPeer(attributes)];
    };
    let prefixes = peer.prefixes.iter().map(|prefix| {
        WireguardAllowedIp(vec![
            IpAttribute::Family(match prefix.addr() {
                IpAddr::V4(_) => WireguardAddressFamily::Ipv4,
                IpAddr::V6(_) => WireguardAddressFamily::Ipv6,
            }),
            IpAttribute::IpAddr(prefix.addr()),
            IpAttribute::Cidr(prefix.prefix_len()),
        ])
    });
    attributes.extend(peer.endpoint.map(PeerAttribute::Endpoint));
    attributes.push(PeerAttribute::PersistentKeepalive(peer.keepalive));
    let prefixes = Vec::from_iter(prefixes);
    let mut chunks = prefixes
        .chunks(PREFIXES)
        .map(|it| PeerAttribute::AllowedIps(it.into()));
    attributes.extend(chunks.next());
    let rest = chunks.map(|it| vec![PeerAttribute::PublicKey(*key), it]);
    [attributes]
        .into_iter()
        .chain(rest)
        .map(WireguardPeer)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_managers_configuration_names_both_devices() {
        let line = format!("\nmatch-device=interface-name:{DEVICE},interface-name:{KEY_DEVICE}\n");
        assert!(include_str!("../../../dsi-networkmanager.conf").contains(&line));
    }
}
