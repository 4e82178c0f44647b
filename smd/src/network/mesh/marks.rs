//! The nftables tables that mark packets, so that other software's route lookups agree with the tunnel's routing rules.
//!
//! `dsi.postrm` repeats the names of the tables and of their marker files.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use dsi_engine::network::MARK_DIRECT;
use dsi_node::routes::DEVICE;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::network::mesh::rules::{MARK_FROM_TUNNEL, MARK_KUBE_MASQUERADE};
use crate::network::nft::Table;

/// The kernel module of nftables' IPv6 route lookups.
const FIB_MODULE: &str = "/sys/module/nft_fib_ipv6";
/// The conntrack label of a flow that kube-proxy has sent into the tunnel. Other software routes by the conntrack mark.
const LABEL: u8 = 105;
const POLL: Duration = Duration::from_secs(5);

/// A table, which only the nodes with that software get.
pub(super) struct Marks {
    name: &'static str,
    /// The name of its marker file, as in [`Table::new`].
    marker: &'static str,
    needed_by: &'static str,
    chains: fn() -> String,
}

/// firewalld's IPv6 reverse path filter looks a route up without ports, so it expects all of a tunnelled peer's packets on
/// the tunnel device, including WireGuard's own. It expects none there before the peer is routed. The lookup does use the
/// packet's mark, so this sets one directly before firewalld's chain at `filter + 10`, and clears it directly after.
pub(super) const FIREWALLD: Marks = Marks {
    name: "ip6 dsi-tunnel",
    marker: "tunnel",
    needed_by: "firewalld's IPv6_rpfilter=strict",
    chains: || {
        format!(
            "chain set-mark {{\n\
             type filter hook prerouting priority filter + 5; policy accept;\n\
             meta mark != 0 accept\n\
             iifname \"{DEVICE}\" meta mark set {MARK_FROM_TUNNEL} accept\n\
             fib saddr oifname \"{DEVICE}\" meta mark set {MARK_DIRECT}\n\
             }}\n\
             chain clear-mark {{\n\
             type filter hook prerouting priority filter + 15; policy accept;\n\
             meta mark {{ {MARK_DIRECT}, {MARK_FROM_TUNNEL} }} meta mark set 0\n\
             }}\n"
        )
    },
};

/// kube-proxy marks only the first packet of a flow, and MASQUERADE ends a flow whose later packets leave by another
/// device. So this labels a marked flow that enters the tunnel, and repeats the mark before each packet is routed.
pub(super) const KUBE_PROXY: Marks = Marks {
    name: "inet dsi-kube-proxy",
    marker: "kube-proxy",
    needed_by: "a NodePort",
    chains: || {
        let bit = MARK_KUBE_MASQUERADE;
        format!(
            "chain record-mark {{\n\
             type filter hook forward priority filter + 5; policy accept;\n\
             meta mark & {bit} != 0 oifname \"{DEVICE}\" ct label set {LABEL}\n\
             }}\n\
             chain repeat-mark {{\n\
             type filter hook prerouting priority filter + 20; policy accept;\n\
             ct label {LABEL} ct direction original meta mark set meta mark | {bit}\n\
             }}\n"
        )
    },
};

/// Whether this node may have firewalld's filter.
pub(super) fn has_ipv6_filter() -> bool {
    Path::new(FIB_MODULE).exists()
}

impl Marks {
    /// `runtime` is the directory of the marker files.
    pub(super) fn table(&self, runtime: Option<&Path>) -> Table {
        Table::new("nft", self.name, runtime.map(|it| it.join(self.marker)))
    }

    /// Loads the table when it is needed, and removes it with the tunnel device; `None` means that it is not known yet
    /// whether there is one. The table stays when this future is dropped.
    pub(super) async fn keep(
        &self,
        mut has_device: watch::Receiver<Option<bool>>,
        runtime: Option<&Path>,
        is_needed: impl Fn() -> bool,
    ) -> Infallible {
        let mut table = self.table(runtime);
        let definition = format!("table {} {{\n{}}}\n", self.name, (self.chains)());
        let mut reported = None;
        loop {
            let wanted = *has_device.borrow_and_update();
            let result = match wanted {
                Some(true) if is_needed() => table.ensure(&definition).await,
                Some(false) => table.remove().await,
                _ => Ok(()),
            };
            let error = result.err().map(|error| error.to_string());
            if let Some(error) = error.as_ref().filter(|_| error != reported) {
                tracing::error!(
                    "cannot update the nftables table {}, which {} needs: {error}",
                    self.name,
                    self.needed_by
                );
            }
            reported = error;
            if let Ok(Err(_)) = timeout(POLL, has_device.changed()).await {
                std::future::pending::<()>().await;
            }
        }
    }
}
