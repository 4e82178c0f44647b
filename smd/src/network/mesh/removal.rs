//! Removes the tunnel of a node that leaves its cluster.

use std::io;
use std::path::Path;

use dsi_node::routes::{Channel, DEVICE};
use netlink_sys::protocols::NETLINK_ROUTE;

use crate::network::mesh::routing::{self, Routes, TABLE};
use crate::network::mesh::{marks, rules, wireguard};

/// Removes the routing rules, the device and the routes, if there are any, and the nftables tables that have a marker
/// in `runtime`. No manager may be running.
pub(crate) async fn remove_tunnel(runtime: &Path) -> io::Result<()> {
    let mut channel = Channel::open(NETLINK_ROUTE)?;
    rules::set_rules(&mut channel, &[])?;
    wireguard::delete(&mut channel, DEVICE)?;
    routing::set_routes(&mut channel, TABLE, &Routes::new())?;
    for marks in [marks::FIREWALLD, marks::KUBE_PROXY] {
        let mut table = marks.table(Some(runtime));
        table.remove().await.map_err(io::Error::other)?;
    }
    Ok(())
}
