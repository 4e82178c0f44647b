// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Fetches the nodes in pages, so that no message grows with the cluster.

use dsi_api::v1;

use super::session::Client;
use crate::failure::Failure;

/// The number of nodes in one page of the server's node list.
const PAGE: u32 = 1000;

/// Fetches the cluster's nodes, and the machines that await approval.
pub async fn list(client: &mut Client) -> Result<v1::ListNodesResponse, Failure> {
    let mut all = page(client, None).await?;
    complete(client, &mut all.nodes, all.more).await?;
    Ok(all)
}

/// The cluster's status, with all nodes. `doing` names the step in an error.
pub async fn status(
    client: &mut Client,
    doing: &'static str,
) -> Result<v1::GetStatusResponse, Failure> {
    let status = client.get_status(v1::GetStatusRequest { node_limit: PAGE });
    let mut status = status.await.map_err(Failure::server(doing))?.into_inner();
    complete(client, &mut status.nodes, status.more_nodes).await?;
    Ok(status)
}

/// Fetches and appends the remaining pages of the node list, if there are `more`.
async fn complete(
    client: &mut Client,
    nodes: &mut Vec<v1::Node>,
    mut more: bool,
) -> Result<(), Failure> {
    while more {
        let next = page(client, nodes.last()).await?;
        more = next.more && !next.nodes.is_empty();
        nodes.extend(next.nodes);
    }
    Ok(())
}

async fn page(
    client: &mut Client,
    after: Option<&v1::Node>,
) -> Result<v1::ListNodesResponse, Failure> {
    let request = v1::ListNodesRequest {
        after: after.map_or(0, |node| node.snid),
        limit: PAGE,
    };
    let page = client.list_nodes(request).await;
    let page = page.map_err(Failure::server("listing the nodes"))?;
    Ok(page.into_inner())
}
