//! Keys on demand: the module's requests for the keys of nodes that packets are waiting for.

use std::time::Duration;

use netlink_packet_core::DecodeError;

use crate::{
    client::Netlink,
    error::NetlinkError,
    events::Repeated,
    message::{Attributes, Payload},
    reply::required,
    spec::{operation, transport},
};

/// A subscription to the module's key requests.
pub struct KeyRequests(Repeated<Vec<u32>>);

impl KeyRequests {
    /// Subscribes to the module's key requests.
    ///
    /// # Errors
    /// The module is not loaded, or the caller lacks `CAP_SYS_ADMIN`.
    pub fn open() -> Result<Self, NetlinkError> {
        Repeated::open(&[operation::KEYS_WANTED], |family| family.keys, read).map(Self)
    }

    /// The SnIDs of the next request; `None` if there was none within `timeout`. The module repeats a request every second
    /// until it has the keys.
    ///
    /// # Errors
    /// The socket failed, or a message is malformed. The subscription stays usable.
    pub fn next(&mut self, timeout: Duration) -> Result<Option<Vec<u32>>, NetlinkError> {
        self.0.next(timeout)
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
