//! The Prometheus metrics of the zones' identities.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct LimitLabels {
    pub(crate) scid: u32,
    pub(crate) limit: &'static str,
}

#[derive(Debug, Default)]
pub(crate) struct IdentityMetrics {
    pub(crate) connections: Gauge,
    pub(crate) certificates: Counter,
    pub(crate) tokens: Counter,
    pub(crate) denied: Counter,
    pub(crate) unavailable: Counter,
    pub(crate) limited: Family<LimitLabels, Counter>,
    pub(crate) ca_expires: Gauge,
    pub(crate) zones_without_ca: Gauge,
    pub(crate) crls_left_out: Gauge,
    pub(crate) ca_requests_failed: Counter,
    pub(crate) pkcs11_keys: Gauge,
    pub(crate) pkcs11_signatures: Counter,
}

impl IdentityMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "identity_connections",
            "Open connections to the workload socket",
            self.connections.clone(),
        );
        registry.register(
            "identity_certificates",
            "X509-SVIDs issued by the Workload API, including renewals",
            self.certificates.clone(),
        );
        registry.register(
            "identity_tokens",
            "JWT-SVIDs issued by the Workload API",
            self.tokens.clone(),
        );
        registry.register(
            "identity_denied",
            "Calls of the Workload API that ended with `PERMISSION_DENIED`",
            self.denied.clone(),
        );
        registry.register(
            "identity_unavailable",
            "Calls of the Workload API that ended with `UNAVAILABLE`",
            self.unavailable.clone(),
        );
        registry.register(
            "identity_limited",
            "Times that a zone exceeded a limit of the workload socket, by `scid` and `limit`: `connections`, `calls` or `rate`",
            self.limited.clone(),
        );
        registry.register(
            "identity_ca_expires",
            "Earliest expiry of this node's valid CAs for its zones, in seconds since 1970; 0 without one",
            self.ca_expires.clone(),
        );
        registry.register(
            "identity_zones_without_ca",
            "Hosted zones for which this node has no valid CA, and so issues no certificates",
            self.zones_without_ca.clone(),
        );
        registry.register(
            "identity_crls_left_out",
            "Zones whose CRLs the Workload API leaves out, because a response would exceed 4 MiB",
            self.crls_left_out.clone(),
        );
        registry.register(
            "identity_ca_requests_failed",
            "Failed requests for this node's CAs for its zones",
            self.ca_requests_failed.clone(),
        );
        registry.register(
            "identity_pkcs11_keys",
            "Zones whose PKCS #11 token has a key",
            self.pkcs11_keys.clone(),
        );
        registry.register(
            "identity_pkcs11_signatures",
            "Signatures made by the zones' PKCS #11 tokens",
            self.pkcs11_signatures.clone(),
        );
    }
}
