// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Lists of more nodes than fit in one page.

#[path = "../../../ssd/benches/scale/load/synthetic.rs"]
mod synthetic;

use dsi_api::v1::{ListNodesRequest, admin_client::AdminClient};
use dsi_transport::profile::Profile;

use crate::common::world::World;

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[test]
fn lists_have_each_node_of_a_large_cluster_once() {
    let world = World::start_with(|cluster| {
        synthetic::fill(&cluster.first.directory, 2001, |_| Ok(None)).unwrap();
    });
    for command in [&["--json", "status"][..], &["--json", "node", "list"]] {
        let json = world.dsictl(command).json();
        let nodes = json["nodes"].as_array().unwrap().iter();
        let snids = nodes.map(|node| node["snid"].as_u64().unwrap());
        assert!(snids.eq(1..=2001), "{command:?}");
    }
    let profile = Profile::load(world.cluster.file("cluster.json").parent().unwrap()).unwrap();
    let mut admin = AdminClient::new(world.runtime.block_on(profile.connect()).unwrap());
    // The first case is the request of an older client, which sets no page limit.
    for (after, limit, expected) in [
        (0, 0, (2001, false)),
        (1990, 10, (10, true)),
        (1991, 10, (10, false)),
        (u32::MAX, 10, (0, false)),
    ] {
        let page = admin.list_nodes(ListNodesRequest { after, limit });
        let page = world.runtime.block_on(page).unwrap().into_inner();
        assert_eq!((page.nodes.len(), page.more), expected);
    }
}
