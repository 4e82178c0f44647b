//! The SPIFFE IDs of zones.

use crate::roots::short;

/// The longest DNS label.
const MAX_LABEL: usize = 63;

/// The SPIFFE ID of a zone: `spiffe://ZONE.CLUSTER.dsi.internal/ZONE`. The path is the zone's name unchanged.
pub fn spiffe_id(cluster: &str, zone: &str) -> String {
    let (zone_label, cluster_label) = (label(zone), label(cluster));
    format!("spiffe://{zone_label}.{cluster_label}.dsi.internal/{zone}")
}

/// The trust domain in a SPIFFE ID.
pub fn trust_domain_of(spiffe_id: &str) -> Option<&str> {
    let domain = spiffe_id.strip_prefix("spiffe://")?.split('/').next();
    domain.filter(|domain| !domain.is_empty())
}

/// Converts a zone's name to one DNS label, so that no zone's domain is below another's. A name of lower-case words
/// joined by single hyphens is kept. Any other is rewritten to that form and followed by `--` and a hash, so it
/// collides with no other name.
fn label(name: &str) -> String {
    let words = name.split(|c: char| !c.is_ascii_alphanumeric());
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    let plain = words.join("-").to_ascii_lowercase();
    if plain == name && (1..=MAX_LABEL).contains(&name.len()) {
        return plain;
    }
    let stem = plain[..plain.len().min(MAX_LABEL - 18)].trim_end_matches('-');
    // Hyphens in the third and fourth place are reserved for international names.
    let prefix = if matches!(stem.len(), 0 | 2) { "x" } else { "" };
    let hash = u64::from_be_bytes(short(name.as_bytes()));
    format!("{prefix}{stem}--{hash:016x}")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rustls_pki_types::DnsName;

    use super::*;

    #[test]
    fn different_names_get_different_valid_domains() {
        let plain = spiffe_id("telecom", "web-1");
        assert_eq!(plain, "spiffe://web-1.telecom.dsi.internal/web-1");
        let (long, mapped) = ("a".repeat(64), label("Web"));
        let names = [
            "web", "Web", "WEB", "a.web", "a_web", "a-web", "web-", "_", "Xn", &long, &mapped,
        ];
        let mut seen = BTreeSet::new();
        for name in names {
            let id = spiffe_id("My_Cluster.eu", name);
            let domain = trust_domain_of(&id).unwrap();
            DnsName::try_from(domain).unwrap();
            assert_eq!(domain, domain.to_lowercase());
            assert_eq!(domain.split('.').count(), 4, "{domain}");
            assert!(!domain.contains('_') && &domain[2..4] != "--", "{domain}");
            assert!(seen.insert(domain.to_owned()), "{domain}");
        }
    }
}
