//! The Prometheus metrics of the manager's answers to the module about containers' zones.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct ResultLabel {
    pub(crate) result: &'static str,
}

dsi_daemon::define_metrics! {
    #[derive(Clone, Debug)]
    pub(crate) struct ContainerMetrics {
        #[metric("container_answers", "Container starts, exec sessions and health checks that were classified, by `result`: `zone`, `unselected`, `default` or `refused`")]
        pub(crate) answers: Family<ResultLabel, Counter>,
        #[metric("container_answer_seconds", "Time from the module's question about a container to the answer")]
        pub(crate) seconds: Histogram,
        #[metric("containers_cached", "Containers in the manager's cache")]
        pub(crate) cached: Gauge,
    }
}

impl Default for ContainerMetrics {
    fn default() -> Self {
        let answers = Family::<ResultLabel, Counter>::default();
        // Export each series at zero, so that Prometheus sees the first refusal as an increase.
        for result in ["zone", "unselected", "default", "refused"] {
            answers.get_or_create(&ResultLabel { result }).inc_by(0);
        }
        Self {
            answers,
            seconds: Histogram::new(exponential_buckets(0.001, 4.0, 8)),
            cached: Gauge::default(),
        }
    }
}
