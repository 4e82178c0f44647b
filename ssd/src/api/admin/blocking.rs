//! What a quarantined or removed node can still reach as `outside`, although the other nodes reject its labels.

use dsi_api::network::is_host;
use dsi_api::v1;
use dsi_engine::image::MAGIC_SAFE_DEFAULTS;

use crate::context::Context;
use crate::state::network::Refusal;

/// The gaps in the blocking of a node. Without `can_store`, the servers cannot keep any of its addresses.
pub(super) fn gaps(context: &Context, name: &str, can_store: bool) -> v1::BlockingGaps {
    let mut gaps = v1::BlockingGaps::default();
    let state = context.store.state();
    let Some(node) = state.node_named(name) else {
        return gaps;
    };
    // The module that reads this image version is the first that blocks addresses.
    let [.., first_format] = MAGIC_SAFE_DEFAULTS;
    for other in state.admitted().filter(|other| other.snid != node.snid) {
        let format = context.managers.image_format(other.snid);
        if format.is_some_and(|format| format < first_format.into()) {
            gaps.old_nodes.push(other.name.clone());
        }
    }
    if !can_store {
        let unstored = |address| format!("{address} (a server is too old or offline)");
        gaps.addresses.extend(node.addresses.iter().map(unstored));
    }
    // Blocking these would let a node cut the others off from a name server, by reporting its address.
    let record = state.node_networks().get(&node.snid);
    for (net, refusal) in record.into_iter().flat_map(|record| &record.refused) {
        if is_host(*net) && *refusal == Refusal::Named(*net) {
            let address = net.addr();
            gaps.addresses.push(format!("{address} (a rule names it)"));
        }
    }
    gaps
}
