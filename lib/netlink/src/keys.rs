//! Keys on demand: the module's requests for the keys of nodes that packets are waiting for.

use netlink_packet_core::DecodeError;

use crate::{
    client::Netlink,
    error::NetlinkError,
    events::Repeated,
    message::{Attributes, Payload},
    reply::required,
    spec::{operation, transport},
};

/// A subscription to the module's key requests, each a list of SnIDs. The module repeats a request every second until
/// it has the keys.
pub type KeyRequests = Repeated<Vec<u32>>;

impl KeyRequests {
    /// Subscribes to the module's key requests.
    ///
    /// # Errors
    /// The module is not loaded, or the caller lacks `CAP_SYS_ADMIN`.
    pub fn open() -> Result<Self, NetlinkError> {
        Self::subscribe(&[operation::KEYS_WANTED], |family| family.keys, read)
    }
}

fn read(attributes: Attributes<'_>) -> Result<Vec<u32>, DecodeError> {
    let (snids, _) = required(attributes.bytes(transport::WANTED), "wanted")?.as_chunks();
    Ok(snids
        .iter()
        .map(|it| u16::from_ne_bytes(*it).into())
        .collect())
}

impl Netlink {
    /// Sets whether the module holds packets to a node without a key and [requests](KeyRequests) it, or sends them unlabelled.
    ///
    /// # Errors
    /// See [`NetlinkError`].
    pub fn fetching_set(&mut self, fetching: bool) -> Result<(), NetlinkError> {
        self.order(Payload::new(operation::TRANSPORT_SET).u32(transport::FETCHING, fetching.into()))
    }
}
