//! Decoding of the node map that a server sends to managers.

use prost::{DecodeError, Message as _};

use crate::v1::{NodeMap, Peers};

impl Peers {
    /// The nodes in it, with what is the receiver's own.
    ///
    /// # Errors
    /// A server has sent something else.
    pub fn map(&self) -> Result<NodeMap, DecodeError> {
        let mut map = NodeMap::decode(self.nodes.clone())?;
        map.self_snid = self.self_snid;
        let own = map.nodes.iter_mut();
        for node in own.filter(|node| node.snid == self.self_snid) {
            node.phase.clone_from(&self.phase);
        }
        Ok(map)
    }
}
