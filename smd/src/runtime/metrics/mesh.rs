//! The Prometheus metrics of the paths between nodes and of the WireGuard tunnel.

use dsi_api::v1::TransportReport;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabel {
    state: &'static str,
}

dsi_daemon::define_metrics! {
    #[derive(Debug, Default)]
    pub(crate) struct MeshMetrics {
        #[metric("paths", "Paths to other nodes, by `state`: `direct`, `tunnelled`, `failed` or `pending`")]
        paths: Family<StateLabel, Gauge>,
        #[metric("tunnel_error", "1 while the tunnel or the probes cannot be set up")]
        error: Gauge,
        #[metric("tunnel_key_generation", "Generation of the node's newest tunnel key, 0 without one")]
        key_generation: Gauge,
    }
}

impl MeshMetrics {
    pub(crate) fn show(&self, report: &TransportReport) {
        for (state, count) in [
            ("direct", report.direct),
            ("tunnelled", report.tunnelled),
            ("failed", report.failed),
            ("pending", report.pending),
        ] {
            self.paths
                .get_or_create(&StateLabel { state })
                .set(count.into());
        }
        self.error.set((!report.error.is_empty()).into());
        let generation = report.tunnel.as_ref().map_or(0, |it| it.generation);
        self.key_generation.set(generation.into());
    }
}
