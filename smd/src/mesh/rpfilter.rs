//! Lets the peers' packets pass firewalld's IPv6 reverse path filter.
//!
//! The filter looks a route up without ports, so it expects all of a tunnelled peer's packets on the tunnel device,
//! including WireGuard's own. It expects none there before the peer is routed. The lookup does use the packet's mark, so
//! an nftables table sets one directly before firewalld's chain, and clears it directly after.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dsi_engine::network::MARK_DIRECT;
use tokio::sync::watch;
use tokio::time::timeout;

use super::rules::MARK_FROM_TUNNEL;
use super::wireguard::DEVICE;
use crate::nft::Table;

/// `dsi.postrm` repeats the name.
pub(super) const TABLE: &str = "ip6 dsi-tunnel";
/// The kernel module of nftables' IPv6 route lookups. A node without it has no such filter, and does not run `nft`.
const FIB_MODULE: &str = "/sys/module/nft_fib_ipv6";
const POLL: Duration = Duration::from_secs(5);

/// firewalld's chain has the priority `filter + 10`.
fn definition() -> String {
    format!(
        "table {TABLE} {{\n\
         chain set-mark {{\n\
         type filter hook prerouting priority filter + 5; policy accept;\n\
         meta mark != 0 accept\n\
         iifname \"{DEVICE}\" meta mark set {MARK_FROM_TUNNEL} accept\n\
         fib saddr oifname \"{DEVICE}\" meta mark set {MARK_DIRECT}\n\
         }}\n\
         chain clear-mark {{\n\
         type filter hook prerouting priority filter + 15; policy accept;\n\
         meta mark {{ {MARK_DIRECT}, {MARK_FROM_TUNNEL} }} meta mark set 0\n\
         }}\n\
         }}\n"
    )
}

/// Keeps the table while the node has a tunnel device; `None` means that this is not known yet. The table stays when
/// this future is dropped. `marker` is as in [`Table::new`].
pub(super) async fn keep(
    mut has_device: watch::Receiver<Option<bool>>,
    marker: Option<PathBuf>,
) -> Infallible {
    let mut table = Table::new("nft", TABLE, marker);
    let (definition, mut reported) = (definition(), None);
    loop {
        let wanted = *has_device.borrow_and_update();
        let result = match wanted {
            Some(true) if Path::new(FIB_MODULE).exists() => table.ensure(&definition).await,
            Some(_) => table.remove().await,
            None => Ok(()),
        };
        let error = result.err().map(|error| error.to_string());
        if let Some(error) = error.as_ref().filter(|_| error != reported) {
            tracing::error!(
                "cannot update the nftables table {TABLE}, which firewalld's IPv6_rpfilter=strict needs: {error}"
            );
        }
        reported = error;
        if let Ok(Err(_)) = timeout(POLL, has_device.changed()).await {
            std::future::pending::<()>().await;
        }
    }
}
