//! Decides whether a zone gets its identity, and issues it. The Workload API and the PKCS #11 token share this.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dsi_bundle::policy::VerifiedPolicy;
use dsi_engine::{Moment, Phase, ScId, SnId};
use dsi_node::config::IdentitySettings;
use dsi_pki::{PkiError, SubjectKey};
use tokio::sync::watch;

use crate::runtime::time::Clock;
use crate::zone_identity::material::{Domain, Material, NodeCa};
use crate::zone_identity::refusal::Refusal;

/// A certificate is never renewed sooner than this, even if its CA is about to expire.
const SHORTEST_RENEWAL: Duration = Duration::from_millis(500);

/// An X509-SVID without its key.
#[derive(Clone, Debug)]
pub(crate) struct Svid {
    /// The zone's SPIFFE ID.
    pub(crate) spiffe_id: String,
    /// The leaf, followed by this node's CA.
    pub(crate) chain_der: Vec<Vec<u8>>,
    /// The roots of the zone's trust domain.
    pub(crate) roots_der: Vec<Vec<u8>>,
    /// When to replace the SVID: at about half of its lifetime.
    pub(crate) renew_at: SystemTime,
    /// When the certificate expires.
    pub(crate) expires: SystemTime,
}

/// The part of the manager's state that decides who gets an identity.
#[derive(Clone, Debug)]
pub(crate) struct Conditions {
    /// The policy that the module enforces; none without a module.
    pub(crate) policy: Option<Arc<VerifiedPolicy>>,
    pub(crate) phase: Phase,
    pub(crate) connected: bool,
    pub(crate) settings: IdentitySettings,
}

impl PartialEq for Conditions {
    /// Compares the policy by identity, because it is large.
    fn eq(&self, other: &Self) -> bool {
        let key = |it: &Self| (it.policy.as_ref().map(Arc::as_ptr), it.phase, it.connected);
        key(self) == key(other) && self.settings == other.settings
    }
}

/// Issues the identities of this node's zones, without a server.
#[derive(Clone)]
pub(crate) struct Issuer {
    node: SnId,
    clock: Clock,
    conditions: watch::Sender<Conditions>,
    material: watch::Sender<Arc<Material>>,
    changes: watch::Sender<()>,
}

impl Issuer {
    /// An issuer that refuses everything until it has a policy and material.
    pub(super) fn new(snid: u32, clock: Clock) -> Self {
        Self {
            node: SnId::node(snid).unwrap_or(SnId::NONE),
            clock,
            conditions: watch::Sender::new(Conditions {
                policy: None,
                phase: Phase::Execution,
                connected: false,
                settings: IdentitySettings::default(),
            }),
            material: watch::Sender::default(),
            changes: watch::Sender::default(),
        }
    }

    /// Whether the zone may have its identity on this node now.
    ///
    /// # Errors
    /// The reason for the refusal. See [`Refusal::is_denial`].
    pub(crate) fn check(&self, scid: u32) -> Result<(), Refusal> {
        self.admit(scid).map(drop)
    }

    /// Issues the zone's certificate for a key.
    ///
    /// # Errors
    /// As [`Self::check`], or this node has no valid CA for the zone.
    pub(crate) fn certify(&self, scid: u32, key: &impl SubjectKey) -> Result<Svid, Refusal> {
        self.issue(&self.admit(scid)?.1, key)
    }

    /// Like [`Self::certify`], for a zone that [`Self::admit`] has just admitted.
    pub(super) fn issue(&self, domain: &Domain, key: &impl SubjectKey) -> Result<Svid, Refusal> {
        let now = self.now();
        let ca = domain.ca_at(now)?;
        let lifetime = self.settings().certificate_lifetime;
        let issue = || -> Result<_, PkiError> {
            let authority = &ca.authority;
            dsi_pki::split(&authority.issue_svid(&domain.spiffe_id, key, now, lifetime)?)
        };
        let chain = issue().map_err(|error| Refusal::Failed(error.to_string()))?;
        Ok(describe(domain, ca, &chain, now, lifetime))
    }

    /// Signals every change that may alter a result of [`Self::check`] or [`Self::certify`].
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// The current material and the zone's part of it, if the zone may have its identity.
    pub(super) fn admit(&self, scid: u32) -> Result<(Arc<Material>, Arc<Domain>), Refusal> {
        let zone = ScId(scid);
        if zone == ScId::DEFAULT || zone.is_exempt() {
            return Err(Refusal::NoZone);
        }
        let (policy, phase, connected) = {
            let conditions = self.conditions.borrow();
            let policy = conditions.policy.clone().ok_or(Refusal::NoPolicy)?;
            (policy, conditions.phase, conditions.connected)
        };
        let (image, time) = (policy.image(), self.seconds());
        let rules = image.policy().at(Moment { phase, time });
        if rules.identity(zone, self.node).is_refusal() {
            return Err(Refusal::Policy(scid));
        }
        let material = self.material();
        let domain = match material.domain(scid) {
            Some(domain) if domain.hosted => domain.clone(),
            Some(_) => return Err(Refusal::NotHosted(scid)),
            None if material.is_received() => return Err(Refusal::NoTrustDomain(scid)),
            None if connected => return Err(Refusal::NotReceived),
            None => return Err(Refusal::NoServer),
        };
        Ok((material, domain))
    }

    pub(super) fn material(&self) -> Arc<Material> {
        self.material.borrow().clone()
    }

    pub(super) fn settings(&self) -> IdentitySettings {
        self.conditions.borrow().settings.clone()
    }

    pub(super) fn is_connected(&self) -> bool {
        self.conditions.borrow().connected
    }

    pub(super) fn now(&self) -> SystemTime {
        (self.clock)()
    }

    /// The time in seconds since 1970.
    pub(super) fn seconds(&self) -> u64 {
        dsi_time::since_epoch(self.now()).as_secs()
    }

    /// When the next rule expires after `time`. Both are in seconds since 1970.
    pub(super) fn next_rule_expiry(&self, time: u64) -> Option<u64> {
        let policy = self.conditions.borrow().policy.clone()?;
        policy.image().policy().next_end(time)
    }

    pub(super) fn set_conditions(&self, conditions: Conditions) {
        if *self.conditions.borrow() != conditions {
            self.conditions.send_replace(conditions);
            self.notify();
        }
    }

    pub(super) fn set_material(&self, material: Arc<Material>) {
        self.material.send_replace(material);
        self.notify();
    }

    pub(super) fn notify(&self) {
        self.changes.send_replace(());
    }
}

fn describe(
    domain: &Domain,
    ca: &NodeCa,
    chain: &[impl AsRef<[u8]>],
    now: SystemTime,
    lifetime: Duration,
) -> Svid {
    let lifetime = lifetime.min(ca.expires.duration_since(now).unwrap_or_default());
    // Jitter keeps programs that start together from reloading together.
    let half = lifetime.mul_f64(0.45 + fastrand::f64() * 0.05);
    Svid {
        spiffe_id: domain.spiffe_id.clone(),
        chain_der: chain.iter().map(|der| der.as_ref().to_vec()).collect(),
        roots_der: domain.roots_der.clone(),
        renew_at: now + half.max(SHORTEST_RENEWAL),
        expires: now + lifetime,
    }
}

#[cfg(test)]
mod tests {
    use dsi_api::v1::{PolicyBundle, TrustDomain, TrustDomains};
    use dsi_bundle::signature;
    use dsi_bundle::signers::Signers;
    use uuid::Uuid;

    use super::*;

    fn policy() -> VerifiedPolicy {
        let source = r#"<DSP xmlns="urn:dsi:dsp:1" mode="permissive">
            <zone name="web" ScID="10"><workload unit="web.service"/></zone></DSP>"#;
        let (cluster, version) = (Uuid::from_u128(7), 1);
        let input = dsp_schema::CompileInput {
            cluster_uuid: *cluster.as_bytes(),
            version,
        };
        let document = dsp_schema::Policy::parse("t.xml", source.as_bytes()).unwrap();
        let image = document.compile(&input).unwrap();
        let signer = signature::generate_signer("signer").unwrap();
        let bundle = PolicyBundle {
            version,
            signature: signature::sign_detached(&signer, &image).unwrap(),
            image,
            source: source.into(),
        };
        let signers = Signers::new(signer.certificate_der().to_vec());
        dsi_bundle::policy::verify(bundle, &signers, cluster).unwrap()
    }

    #[test]
    fn refusal_names_the_first_thing_that_is_missing() {
        let issuer = Issuer::new(1, Arc::new(SystemTime::now));
        assert_eq!(issuer.check(10), Err(Refusal::NoPolicy));
        let conditions = &issuer.conditions;
        conditions.send_modify(|it| it.policy = Some(Arc::new(policy())));
        assert_eq!(issuer.check(11), Err(Refusal::Policy(11)));
        assert_eq!(issuer.check(10), Err(Refusal::NoServer));
        conditions.send_modify(|it| it.connected = true);
        assert_eq!(issuer.check(10), Err(Refusal::NotReceived));
        for (scid, hosted, expected) in [
            (11, true, Err(Refusal::NoTrustDomain(10))),
            (10, false, Err(Refusal::NotHosted(10))),
            (10, true, Ok(())),
        ] {
            let domains = vec![TrustDomain {
                scid,
                hosted,
                spiffe_id: dsi_pki::zone::spiffe_id("test", "web"),
                ..TrustDomain::default()
            }];
            issuer.set_material(Arc::new(Material::new(&TrustDomains { domains }, &[])));
            assert_eq!(issuer.check(10), expected);
        }
        let key = dsi_pki::PrivateKey::generate().unwrap();
        assert_eq!(issuer.certify(10, &key).unwrap_err(), Refusal::NoCa(10));
    }
}
