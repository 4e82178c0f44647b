//! The requests that user space can send to the module, one method each.

use std::net::IpAddr;
use std::os::fd::{AsRawFd as _, BorrowedFd};

use dsi_engine::Phase;
use ipnet::IpNet;
use netlink_packet_core::{DecodeError, NLM_F_DUMP};
use netlink_packet_generic::GenlMessage;
use rustix::io::Errno;

use crate::{
    audit::AuditSubscription,
    capture::Capture,
    channel::{Channel, Family, across_replacement},
    error::NetlinkError,
    lapses::{Lapse, read_lapses},
    message::{Attributes, Payload},
    records::{Level, Records, SocketEntry, read_records, read_sockets},
    reply::{NodeEntry, Status, TaskEntry, read_node, read_status, read_task, required},
    spec::{
        config, key, levels, networks, node, operation, operation_name, pods, policy, quarantine,
        records, status, task, transport,
    },
};

/// An IPv6 or IPv4-mapped address.
fn mapped(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// Encodes networks for `networks-set`.
fn encode_networks(networks: &[IpNet]) -> Result<Vec<u8>, NetlinkError> {
    let mut bytes = Vec::with_capacity(17 * networks.len());
    for network in networks {
        bytes.extend(mapped(network.network()));
        bytes.push(128 - network.max_prefix_len() + network.prefix_len());
    }
    if !bytes.is_empty() {
        fits(operation::NETWORKS_SET, "list of networks", &bytes)?;
    }
    Ok(bytes)
}

/// The number of image bytes in one message. An attribute's length has 16 bits.
const CHUNK: usize = 32 << 10;
/// Longest value of an attribute.
const LONGEST_VALUE: usize = 0xFFFF - 4;

/// The pair key with which this node labels packets to another node.
#[derive(Clone, Copy)]
pub struct TxKey<'a> {
    /// The key epoch that the pair key belongs to.
    pub epoch: u32,
    /// The pair key for packets from this node to the other: K(self → node).
    pub key: &'a [u8; 16],
}

/// A connection to the module.
pub struct Netlink {
    channel: Channel,
    family: Family,
}

impl Netlink {
    /// Opens a socket and looks the family up.
    ///
    /// # Errors
    /// [`NetlinkError::ModuleNotLoaded`] if there is no such family.
    pub fn open() -> Result<Self, NetlinkError> {
        let mut channel = Channel::open()?;
        let family = channel.resolve()?;
        Ok(Self { channel, family })
    }

    /// Subscribes to audit events, on a separate socket.
    ///
    /// # Errors
    /// The module is not loaded, or the caller may not listen.
    pub fn subscribe_audit() -> Result<AuditSubscription, NetlinkError> {
        AuditSubscription::open()
    }

    /// The module's state and counters. Any caller may ask, but the full status ([`Status::is_whole`]) needs a capability.
    ///
    /// # Errors
    /// See [`NetlinkError`].
    pub fn status(&mut self) -> Result<Status, NetlinkError> {
        self.one(Payload::new(operation::STATUS_GET), read_status)
    }

    /// The newest policy image version that the module reads. Needs `CAP_MAC_ADMIN`.
    ///
    /// # Errors
    /// See [`NetlinkError`].
    pub fn image_format(&mut self) -> Result<u32, NetlinkError> {
        self.one(Payload::new(operation::STATUS_GET), |a| {
            Ok(a.u32(status::IMAGE_FORMAT)?.unwrap_or_default())
        })
    }

    /// The listed paths that the module cannot follow to their files. Needs `CAP_MAC_ADMIN`.
    ///
    /// # Errors
    /// See [`NetlinkError`].
    pub fn lapses(&mut self) -> Result<Vec<Lapse>, NetlinkError> {
        self.one(Payload::new(operation::STATUS_GET), |a| {
            Ok(read_lapses(a.bytes(status::LAPSES).unwrap_or_default()))
        })
    }

    /// Gives the node its id, its cluster and, once, the anchor of the policy signers (DER).
    ///
    /// # Errors
    /// Refused if the anchor differs from the one that the module holds.
    pub fn config_set(
        &mut self,
        snid: Option<u32>,
        cluster: Option<&[u8; 16]>,
        anchor: Option<&[u8]>,
    ) -> Result<(), NetlinkError> {
        let mut request = Payload::new(operation::CONFIG_SET);
        if let Some(snid) = snid {
            request = request.u32(config::SNID, snid);
        }
        if let Some(cluster) = cluster {
            request = request.bytes(config::CLUSTER, cluster);
        }
        if let Some(anchor) = anchor {
            request = request.bytes(
                config::ANCHOR,
                fits(operation::CONFIG_SET, "anchor certificate", anchor)?,
            );
        }
        self.order(request)
    }

    /// From now on, a zone reaches a cloud's metadata service only by a rule for its single address, even under a policy
    /// with the former defaults.
    ///
    /// # Errors
    /// See [`NetlinkError`].
    pub fn guard_metadata(&mut self) -> Result<(), NetlinkError> {
        self.order(Payload::new(operation::CONFIG_SET).u32(config::GUARD_METADATA, 1))
    }

    /// Sets the node's phase. Accesses that the new phase does not allow have ended by the time the module replies.
    ///
    /// # Errors
    /// See [`NetlinkError`].
    pub fn phase_set(&mut self, phase: Phase) -> Result<(), NetlinkError> {
        self.order(Payload::new(operation::CONFIG_SET).u32(config::PHASE, phase.number()))
    }

    /// Installs the next set of policy signers, with the signatures of the module's current signers and of the new ones.
    ///
    /// # Errors
    /// Refused, with the module's reason; the module keeps its current signers.
    pub fn signers_set(&mut self, set: &[u8], signature: &[u8]) -> Result<(), NetlinkError> {
        let set = fits(operation::SIGNERS_SET, "set of signers", set)?;
        let signature = fits(operation::SIGNERS_SET, "signature", signature)?;
        let request = Payload::new(operation::SIGNERS_SET)
            .bytes(policy::DATA, set)
            .bytes(policy::SIGNATURE, signature);
        self.order(request)
    }

    /// Has the module verify this node's release. It can then be unloaded, until it gets another policy or is replaced.
    ///
    /// # Errors
    /// Refused, with the module's reason: `ENOKEY` if too few of its signers have signed.
    pub fn node_release(&mut self, release: &[u8], signature: &[u8]) -> Result<(), NetlinkError> {
        let release = fits(operation::NODE_RELEASE, "release", release)?;
        let signature = fits(operation::NODE_RELEASE, "signature", signature)?;
        let request = Payload::new(operation::NODE_RELEASE)
            .bytes(policy::DATA, release)
            .bytes(policy::SIGNATURE, signature);
        self.order(request)
    }

    /// Hands a policy image and its detached signature (CMS, DER) to the module, which verifies both before
    /// anything changes. Returns the version now in force.
    ///
    /// # Errors
    /// Refused, with the module's reason; the policy in force stays in force.
    pub fn policy_install(&mut self, image: &[u8], signature: &[u8]) -> Result<u64, NetlinkError> {
        let signature = fits(operation::POLICY_COMMIT, "signature", signature)?;
        let size = u32::try_from(image.len()).map_err(|_| NetlinkError::Argument {
            operation: operation_name(operation::POLICY_BEGIN),
            detail: format!(
                "the image has {} bytes, which exceeds the 32-bit size field",
                image.len()
            ),
        })?;
        self.order(Payload::new(operation::POLICY_BEGIN).u32(policy::SIZE, size))?;
        if let Err(error) = self.send_image(image) {
            // Report the error from sending the image, not one from the abort. The module drops an open policy
            // transaction when the socket closes.
            let _ = self.order(Payload::new(operation::POLICY_ABORT));
            return Err(error);
        }
        // The commit ends the policy transaction, whether or not it succeeds.
        let commit = Payload::new(operation::POLICY_COMMIT).bytes(policy::SIGNATURE, signature);
        self.one(commit, |a| required(a.u64(policy::VERSION)?, "version"))
    }

    fn send_image(&mut self, image: &[u8]) -> Result<(), NetlinkError> {
        let mut offset = 0u32;
        for chunk in image.chunks(CHUNK) {
            let request = Payload::new(operation::POLICY_DATA)
                .u32(policy::OFFSET, offset)
                .bytes(policy::DATA, chunk);
            self.order(request)?;
            offset = offset.saturating_add(chunk.len() as u32);
        }
        Ok(())
    }

    /// Adds a node to the map, or changes it. Addresses, if given, replace all of the node's addresses; a key is added to those
    /// of other epochs. The local node gets no key, because the module derives that key from its own secret.
    ///
    /// # Errors
    /// Refused if an address belongs to another node, or is not a unicast address with more than link-local scope.
    pub fn node_set(
        &mut self,
        snid: u32,
        addresses: Option<&[IpAddr]>,
        key: Option<TxKey<'_>>,
    ) -> Result<(), NetlinkError> {
        let mut request = Payload::new(operation::NODE_SET).u32(node::SNID, snid);
        for address in addresses.unwrap_or_default() {
            request = request.address(node::ADDRESS, *address);
        }
        if let Some(key) = key {
            request = request
                .u32(node::KEY_EPOCH, key.epoch)
                .bytes(node::TX_KEY, key.key);
        }
        self.order(request)
    }

    /// Replaces a node's networks, which include the addresses that its entry has no room for, and its unlisted
    /// addresses. A network that another node has moves to this one.
    ///
    /// # Errors
    /// Refused if the node is not in the map, or a limit of [`dsi_engine::network`] is exceeded.
    pub fn networks_set(
        &mut self,
        snid: u32,
        networks: &[IpNet],
        unlisted: &[IpAddr],
    ) -> Result<(), NetlinkError> {
        let unlisted: Vec<IpNet> = unlisted.iter().copied().map(IpNet::from).collect();
        let request = Payload::new(operation::NETWORKS_SET)
            .u32(networks::SNID, snid)
            .bytes(networks::NETWORKS, &encode_networks(networks)?)
            .bytes(networks::UNLISTED, &encode_networks(&unlisted)?);
        self.order(request)
    }

    /// Replaces this node's private networks: those that exist only inside it, such as its containers'.
    ///
    /// # Errors
    /// Refused if there are too many.
    pub fn private_networks_set(&mut self, networks: &[IpNet]) -> Result<(), NetlinkError> {
        let request = Payload::new(operation::NETWORKS_SET);
        self.order(request.bytes(networks::NETWORKS, &encode_networks(networks)?))
    }

    /// Replaces the addresses and networks of quarantined and removed nodes.
    ///
    /// # Errors
    /// Refused if there are too many. The module of release 1.1.0 answers `EOPNOTSUPP`.
    pub fn blocked_set(&mut self, networks: &[IpNet]) -> Result<(), NetlinkError> {
        let request = Payload::new(operation::BLOCKED_SET);
        self.order(request.bytes(networks::NETWORKS, &encode_networks(networks)?))
    }

    /// Replaces the zones in quarantine. Each is a ScID with the SnID of a node, or with 0 for all nodes.
    ///
    /// # Errors
    /// Refused if there are too many. The module of release 1.1.0 answers `EOPNOTSUPP`.
    pub fn quarantine_set(&mut self, zones: &[(u32, u32)]) -> Result<(), NetlinkError> {
        let numbers = zones.iter().flat_map(|&(scid, snid)| [scid, snid]);
        let bytes: Vec<u8> = numbers.flat_map(u32::to_ne_bytes).collect();
        self.order(Payload::new(operation::QUARANTINE_SET).bytes(quarantine::ZONES, &bytes))
    }

    /// Gives each pod's address to a node, or removes it if the SnID is 0. The module keeps `stamp` with it.
    ///
    /// # Errors
    /// Refused if there are too many. Some of the addresses may then be set.
    pub fn pods_set(&mut self, entries: &[(IpAddr, u16)], stamp: u32) -> Result<(), NetlinkError> {
        entries.chunks(CHUNK / 18).try_for_each(|entries| {
            let mut bytes = Vec::new();
            for (address, snid) in entries {
                bytes.extend(mapped(*address));
                bytes.extend(snid.to_ne_bytes());
            }
            let request = Payload::new(operation::PODS_SET).u32(pods::STAMP, stamp);
            self.order(request.bytes(pods::ENTRIES, &bytes))
        })
    }

    /// Removes the pods' addresses that were set with another stamp.
    ///
    /// # Errors
    /// See [`NetlinkError`].
    pub fn pods_prune(&mut self, stamp: u32) -> Result<(), NetlinkError> {
        let request = Payload::new(operation::PODS_SET).u32(pods::STAMP, stamp);
        self.order(request.u32(pods::PRUNE, 1))
    }

    /// Sets the IPv4 option number of outgoing labels. With `probing`, only [verified](Self::paths_set) nodes get
    /// labels unless the policy is enforcing.
    ///
    /// # Errors
    /// Refused if labels cannot use the number.
    pub fn transport_set(&mut self, label_option: u8, probing: bool) -> Result<(), NetlinkError> {
        let request = Payload::new(operation::TRANSPORT_SET)
            .u32(transport::LABEL_OPTION, label_option.into())
            .u32(transport::PROBING, probing.into());
        self.order(request)
    }

    /// Records whether labelled packets reach these nodes, directly or through the tunnel.
    ///
    /// # Errors
    /// See [`NetlinkError`].
    pub fn paths_set(&mut self, snids: &[u16], verified: bool) -> Result<(), NetlinkError> {
        let attribute = if verified {
            transport::VERIFIED
        } else {
            transport::UNVERIFIED
        };
        snids.chunks(8192).try_for_each(|snids| {
            let bytes: Vec<u8> = snids.iter().flat_map(|snid| snid.to_ne_bytes()).collect();
            self.order(Payload::new(operation::TRANSPORT_SET).bytes(attribute, &bytes))
        })
    }

    /// Removes a node and its keys from the map.
    ///
    /// # Errors
    /// Refused if the node is not in the map.
    pub fn node_del(&mut self, snid: u32) -> Result<(), NetlinkError> {
        self.order(Payload::new(operation::NODE_DEL).u32(node::SNID, snid))
    }

    /// Lets this connection's changes of the node map share one sweep of the sockets, at [`Self::batch_end`]. Each change
    /// applies to packets at once. The module also sweeps if the connection closes, or makes no change for 5 seconds.
    ///
    /// # Errors
    /// See [`NetlinkError`].
    pub fn batch_begin(&mut self) -> Result<(), NetlinkError> {
        self.order(Payload::new(operation::BATCH_BEGIN))
    }

    /// Ends the batch. The connections that its changes forbid have been aborted by the time the module replies.
    ///
    /// # Errors
    /// As for [`Self::batch_begin`].
    pub fn batch_end(&mut self) -> Result<(), NetlinkError> {
        self.order(Payload::new(operation::BATCH_END))
    }

    /// Lists the entries of the module's node map.
    ///
    /// # Errors
    /// See [`NetlinkError`].
    pub fn node_list(&mut self) -> Result<Vec<NodeEntry>, NetlinkError> {
        self.many(Payload::new(operation::NODE_GET), read_node)
    }

    /// Sets this node's receive secret for an epoch. With `active`, packets are labelled with that epoch from now on.
    ///
    /// # Errors
    /// See [`NetlinkError`].
    pub fn key_set(
        &mut self,
        epoch: u32,
        secret: Option<&[u8; 16]>,
        active: bool,
    ) -> Result<(), NetlinkError> {
        let mut request = Payload::new(operation::KEY_SET).u32(key::EPOCH, epoch);
        if let Some(secret) = secret {
            request = request.bytes(key::SECRET, secret);
        }
        self.order(request.u8(key::ACTIVE, u8::from(active)))
    }

    /// The ScID of a process, or of the caller.
    ///
    /// # Errors
    /// Refused if there is no such process.
    pub fn task_get(&mut self, pid: Option<u32>) -> Result<TaskEntry, NetlinkError> {
        let request = Payload::new(operation::TASK_GET);
        let request = match pid {
            Some(pid) => request.u32(task::PID, pid),
            None => request,
        };
        self.one(request, read_task)
    }

    /// The zone that made the other end of an AF_UNIX stream connection. No process ID is involved, so the answer also
    /// holds after the client has exited.
    ///
    /// # Errors
    /// `ENOTCONN` for any other descriptor.
    pub fn peer_scid(&mut self, connection: BorrowedFd<'_>) -> Result<u32, NetlinkError> {
        let descriptor = connection.as_raw_fd().cast_unsigned();
        let request = Payload::new(operation::TASK_GET).u32(task::PEER_OF, descriptor);
        Ok(self.one(request, read_task)?.scid)
    }

    /// Sets the ScID of all threads of a process, or of the caller.
    ///
    /// # Errors
    /// Refused if there is no such process, or another process traces it, profiles it, or shares its memory.
    pub fn task_set(&mut self, pid: Option<u32>, scid: u32) -> Result<(), NetlinkError> {
        let mut request = Payload::new(operation::TASK_SET);
        if let Some(pid) = pid {
            request = request.u32(task::PID, pid);
        }
        self.order(request.u32(task::SCID, scid))
    }

    /// Moves a running process from `default` into a zone, together with its sockets that are not established TCP
    /// connections.
    ///
    /// # Errors
    /// As for [`Self::task_set`], and `EBUSY` if the process is not in `default`.
    pub fn task_adopt(&mut self, pid: u32, scid: u32) -> Result<(), NetlinkError> {
        let request = Payload::new(operation::TASK_SET)
            .u32(task::PID, pid)
            .u32(task::SCID, scid);
        self.order(request.u8(task::ADOPT, 1))
    }

    /// Like [`Self::task_adopt`], for a process that forwards to a port of the zone: rules see its listening sockets
    /// under `port`.
    ///
    /// # Errors
    /// As for [`Self::task_adopt`].
    pub fn move_proxy(&mut self, pid: u32, scid: u32, port: u16) -> Result<(), NetlinkError> {
        let request = Payload::new(operation::TASK_SET)
            .u32(task::PID, pid)
            .u32(task::SCID, scid)
            .bytes(task::PORT, &port.to_ne_bytes());
        self.order(request.u8(task::ADOPT, 1))
    }

    /// Lists the processes that have a ScID of their own, with their ScIDs.
    ///
    /// # Errors
    /// See [`NetlinkError`].
    pub fn task_list(&mut self) -> Result<Vec<TaskEntry>, NetlinkError> {
        self.many(Payload::new(operation::TASK_GET), read_task)
    }

    /// Returns and clears what the module has recorded. Call it about once a second, from one program on a node.
    ///
    /// # Errors
    /// See [`NetlinkError`].
    pub fn records_take(&mut self) -> Result<Records, NetlinkError> {
        self.words(operation::RECORDS_TAKE, read_records)
    }

    /// The TCP, UDP and SCTP sockets of all namespaces, except those that are older than the module and have not been used,
    /// and the default zone's SCTP sockets that have never had an association.
    ///
    /// # Errors
    /// As for [`Self::records_take`].
    pub fn socket_list(&mut self) -> Result<Vec<SocketEntry>, NetlinkError> {
        self.words(operation::SOCKET_GET, read_sockets)
    }

    /// Sets the audit levels, which decide what flows are recorded. A flow gets the highest level that `zones` gives
    /// the ScID of either end, or `level` if `zones` names neither.
    ///
    /// # Errors
    /// As for [`Self::records_take`]; refused if there are more than [`crate::MAX_ZONE_LEVELS`] zones.
    pub fn levels_set(&mut self, level: Level, zones: &[(u32, Level)]) -> Result<(), NetlinkError> {
        let numbers = zones
            .iter()
            .flat_map(|(scid, level)| [*scid, *level as u32]);
        let zones: Vec<u8> = numbers.flat_map(u32::to_ne_bytes).collect();
        let mut request = Payload::new(operation::LEVELS_SET).u32(levels::LEVEL, level as u32);
        if !zones.is_empty() {
            let zones = fits(operation::LEVELS_SET, "list of zones", &zones)?;
            request = request.bytes(levels::ZONES, zones);
        }
        self.order(request)
    }

    /// Starts to capture a zone's packets, each up to `snap_length` bytes; 0 means [`crate::MAX_SNAP_LENGTH`].
    ///
    /// # Errors
    /// As for [`Self::records_take`]; refused with `EBUSY` while another capture runs on this node.
    pub fn capture(scid: u32, snap_length: u32) -> Result<Capture, NetlinkError> {
        Capture::start(scid, snap_length)
    }

    /// Sends a request for records, which the module returns in several replies.
    pub(crate) fn words<R>(
        &mut self,
        command: u8,
        read: fn(&[u8]) -> Result<R, String>,
    ) -> Result<R, NetlinkError> {
        let pieces = self.many(Payload::new(command), |a| {
            Ok(required(a.bytes(records::DATA), "data")?.to_vec())
        })?;
        read(&pieces.concat()).map_err(|detail| NetlinkError::Protocol {
            operation: operation_name(command),
            detail,
        })
    }

    /// Sends a request whose only reply is an acknowledgement.
    pub(crate) fn order(&mut self, request: Payload) -> Result<(), NetlinkError> {
        self.send(request, 0).map(|_| ())
    }

    /// Sends a request that has exactly one reply.
    fn one<R>(
        &mut self,
        request: Payload,
        read: impl FnOnce(Attributes<'_>) -> Result<R, DecodeError>,
    ) -> Result<R, NetlinkError> {
        let operation = operation_name(request.command);
        let answers = self.send(request, 0)?;
        let answer = answers.first().ok_or_else(|| NetlinkError::Protocol {
            operation,
            detail: "acknowledged without a reply".to_owned(),
        })?;
        read(answer.attributes()).map_err(|e| NetlinkError::Protocol {
            operation,
            detail: e.to_string(),
        })
    }

    /// Sends a dump request, which has one reply for each entry of a table.
    fn many<R>(
        &mut self,
        request: Payload,
        read: impl Fn(Attributes<'_>) -> Result<R, DecodeError>,
    ) -> Result<Vec<R>, NetlinkError> {
        let operation = operation_name(request.command);
        self.send(request, NLM_F_DUMP)?
            .iter()
            .map(|answer| {
                read(answer.attributes()).map_err(|e| NetlinkError::Protocol {
                    operation,
                    detail: e.to_string(),
                })
            })
            .collect()
    }

    fn send(&mut self, request: Payload, flags: u16) -> Result<Vec<Payload>, NetlinkError> {
        across_replacement(|| self.send_once(request.clone(), flags))
    }

    fn send_once(&mut self, request: Payload, flags: u16) -> Result<Vec<Payload>, NetlinkError> {
        let operation = operation_name(request.command);
        let known = self.family;
        let message = |payload, family: Family| {
            let mut message = GenlMessage::from_payload(payload);
            message.set_resolved_family_id(family.id);
            message
        };
        match self
            .channel
            .request(operation, message(request.clone(), known), flags)
        {
            // ENOENT without a message means that the family's number is stale. The module's own errors carry a message.
            Err(NetlinkError::Refused {
                errno,
                message: None,
                ..
            }) if errno == Errno::NOENT.raw_os_error() => {
                self.family = self.channel.resolve()?;
                self.channel
                    .request(operation, message(request, self.family), flags)
            }
            other => other,
        }
    }
}

fn fits<'a>(command: u8, what: &str, value: &'a [u8]) -> Result<&'a [u8], NetlinkError> {
    if value.is_empty() || value.len() > LONGEST_VALUE {
        return Err(NetlinkError::Argument {
            operation: operation_name(command),
            detail: format!(
                "the {what} has {} bytes; it must have 1 to {LONGEST_VALUE}",
                value.len()
            ),
        });
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_the_module_the_error_says_how_to_load_it() {
        match Netlink::open() {
            Ok(mut module) => assert!(!module.status().unwrap().module_version.is_empty()),
            Err(NetlinkError::ModuleNotLoaded) => {
                assert!(
                    NetlinkError::ModuleNotLoaded
                        .to_string()
                        .contains("insmod dsm.ko")
                );
            }
            Err(other) => panic!("neither loaded nor absent: {other}"),
        }
    }

    #[test]
    fn values_that_no_attribute_can_carry_are_refused_here() {
        assert!(fits(operation::POLICY_COMMIT, "signature", &[]).is_err());
        assert!(fits(operation::POLICY_COMMIT, "signature", &[0; LONGEST_VALUE]).is_ok());
        assert!(
            fits(
                operation::POLICY_COMMIT,
                "signature",
                &[0; LONGEST_VALUE + 1]
            )
            .is_err()
        );
    }
}
