//! Removes the perimeter of a node that leaves its cluster.

use std::io;
use std::path::Path;

use crate::network::nft::Table;
use crate::network::perimeter::fallback;
use crate::network::perimeter::ruleset::TABLE;
use crate::network::pods::filter;

/// Removes the nftables tables of the perimeter, the boot guard and the pods' filter, each if its file in the `runtime`
/// directory exists. No manager may be running.
pub(crate) async fn remove(runtime: &Path) -> io::Result<()> {
    for (name, marker) in [
        (TABLE, "perimeter"),
        (fallback::TABLE, fallback::FILE),
        (filter::TABLE, filter::MARKER),
    ] {
        let mut table = Table::new("nft", name, Some(runtime.join(marker)));
        table.remove().await.map_err(io::Error::other)?;
    }
    Ok(())
}
