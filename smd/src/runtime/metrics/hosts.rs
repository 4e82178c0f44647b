//! The Prometheus metrics of rules by host name.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use crate::runtime::metrics::containers::ResultLabel;

dsi_daemon::define_metrics! {
    #[derive(Clone, Debug)]
    pub(crate) struct HostMetrics {
        #[metric("dns_answers", "DNS answers, by `result`: `matched` a rule, `unmatched`, matched but `untrusted`, `empty` (no address, or malformed), `missed` (on a TCP connection that was not seen whole), or `dropped` (too many for one zone)")]
        answers: Family<ResultLabel, Counter>,
        #[metric("host_waits", "Processes that waited for the address of a host name, by `result`: `known` or `unknown`")]
        waits: Family<ResultLabel, Counter>,
        #[metric("host_addresses", "Addresses of host names in the module, counted for each zone")]
        pub(crate) addresses: Gauge,
        #[metric("host_addresses_evicted", "Addresses of host names that were removed early to make room")]
        pub(crate) evicted: Counter,
    }
}

impl Default for HostMetrics {
    fn default() -> Self {
        // Export each series at zero, so that Prometheus sees the first count as an increase.
        let family = |results: &[&'static str]| {
            let family = Family::<ResultLabel, Counter>::default();
            for &result in results {
                family.get_or_create(&ResultLabel { result }).inc_by(0);
            }
            family
        };
        Self {
            answers: family(&[
                "matched",
                "unmatched",
                "untrusted",
                "empty",
                "missed",
                "dropped",
            ]),
            waits: family(&["known", "unknown"]),
            addresses: Gauge::default(),
            evicted: Counter::default(),
        }
    }
}

impl HostMetrics {
    pub(crate) fn count_answer(&self, result: &'static str) {
        self.answers.get_or_create(&ResultLabel { result }).inc();
    }

    pub(crate) fn count_wait(&self, is_known: bool) {
        let result = if is_known { "known" } else { "unknown" };
        self.waits.get_or_create(&ResultLabel { result }).inc();
    }
}
