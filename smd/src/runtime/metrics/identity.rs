//! The Prometheus metrics of the zones' identities.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct LimitLabels {
    pub(crate) scid: u32,
    pub(crate) limit: &'static str,
}

dsi_daemon::define_metrics! {
    #[derive(Debug, Default)]
    pub(crate) struct IdentityMetrics {
        #[metric("identity_connections", "Open connections to the workload socket")]
        pub(crate) connections: Gauge,
        #[metric("identity_certificates", "X509-SVIDs issued by the Workload API, including renewals")]
        pub(crate) certificates: Counter,
        #[metric("identity_tokens", "JWT-SVIDs issued by the Workload API")]
        pub(crate) tokens: Counter,
        #[metric("identity_denied", "Calls of the Workload API that ended with `PERMISSION_DENIED`")]
        pub(crate) denied: Counter,
        #[metric("identity_unavailable", "Calls of the Workload API that ended with `UNAVAILABLE`")]
        pub(crate) unavailable: Counter,
        #[metric("identity_limited", "Times that a zone exceeded a limit of the workload socket, by `scid` and `limit`: `connections`, `calls` or `rate`")]
        pub(crate) limited: Family<LimitLabels, Counter>,
        #[metric("identity_ca_expires", "Earliest expiry of this node's valid CAs for its zones, in seconds since 1970; 0 without one")]
        pub(crate) ca_expires: Gauge,
        #[metric("identity_zones_without_ca", "Hosted zones for which this node has no valid CA, and so issues no certificates")]
        pub(crate) zones_without_ca: Gauge,
        #[metric("identity_crls_left_out", "Zones whose CRLs the Workload API leaves out, because a response would exceed 4 MiB")]
        pub(crate) crls_left_out: Gauge,
        #[metric("identity_ca_requests_failed", "Failed requests for this node's CAs for its zones")]
        pub(crate) ca_requests_failed: Counter,
        #[metric("identity_pkcs11_keys", "Zones whose PKCS #11 token has a key")]
        pub(crate) pkcs11_keys: Gauge,
        #[metric("identity_pkcs11_signatures", "Signatures made by the zones' PKCS #11 tokens")]
        pub(crate) pkcs11_signatures: Counter,
    }
}
