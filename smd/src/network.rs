//! The node's network: its addresses, its pods, the paths and the tunnel to other nodes, its perimeter, and host names.

pub(crate) mod hosts;
pub(crate) mod interfaces;
pub(crate) mod mesh;
pub(crate) mod nft;
pub(crate) mod perimeter;
pub(crate) mod pods;
