//! Checks the certificate with which a manager calls, renews it, and handles its expiry.
//!
//! Every call of a manager passes [`NodeCertificates::admit`] first. The state decides which certificate is valid
//! ([`crate::state::certificates`]). This module stores no key, and no certificate that it issues.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use dsi_pki::{Identity, PkiError, Role};
use parking_lot::Mutex;
use tonic::Status;

use super::alarms::Alarms;
use super::status::{status_of, status_of_rejection};
use crate::clock::Clock;
use crate::distribution::context::Context;
use crate::distribution::session;
use crate::identity::ca;
use crate::metrics::{Cause, Metrics};
use crate::state::certificates::{Certificate, Shown};
use crate::state::journal::{Act, hex};
use crate::state::quarantine::Quarantine;
use crate::state::{Command, Node, Rejection, SnId};
use crate::store::ProposeError;

/// How often it is looked which certificates have ended. By the time of day: a timer stands still while the machine sleeps.
const LOOK: Duration = Duration::from_secs(5);

/// So many certificates a node gets in each [`WINDOW`], and as many for its secondary CA: one that asks without end costs nobody anything.
const MOST: u32 = 10;

/// See [`MOST`]; shorter if certificates live shorter.
const WINDOW: Duration = Duration::from_secs(60 * 60);

/// For so long, in seconds, a node may still come by the certificate that it has just replaced: an attempt to connect can be
/// older than the renewal.
const LATE: u64 = 60;

/// So long nobody tries again to put a node in quarantine: each attempt is an entry in the journal.
const HOLD: Duration = Duration::from_secs(30);

/// By so much a server's clock may be behind that of the one that made a certificate: by this server's clock the next one, which
/// has to be newer, holds already.
const BEHIND: Duration = dsi_pki::BACKDATE.saturating_sub(Duration::from_secs(30 * 60));

/// The manager that calls, as the certificate says that the handshake has verified. Set by the interceptor.
#[derive(Clone, Debug)]
pub struct CallingNode {
    /// Its node.
    pub snid: SnId,
    /// The certificate.
    pub certificate: Certificate,
    /// Where it calls from.
    pub from: String,
}

/// Checks and renews the certificates of the nodes' managers.
pub struct NodeCertificates {
    context: Context,
    metrics: Arc<Metrics>,
    ca: ca::Current,
    valid_for: Duration,
    alarms: Alarms,
    lately: Mutex<HashMap<SnId, Lately>>,
}

/// What a node has had, or was told of it. Kept for members only, so there are not more than those.
#[derive(Default)]
struct Lately {
    renewals: Quota,
    /// Apart from those: who asks for too many can still renew.
    secondaries: Quota,
    /// Requests for zones' CAs that no change made necessary.
    zone_cas: Quota,
    /// Held during such a request, so that simultaneous ones cannot all count as necessary.
    zone_turn: Arc<tokio::sync::Mutex<()>>,
    /// When it was put in quarantine last.
    held: Option<Instant>,
}

/// How many certificates were asked for in a [`WINDOW`].
#[derive(Default)]
struct Quota {
    since: Option<Instant>,
    made: u32,
}

fn not_issued(error: PkiError) -> Status {
    match error {
        PkiError::Request(_) | PkiError::RequestKey => Status::invalid_argument(error.to_string()),
        other => Status::internal(other.to_string()),
    }
}

impl NodeCertificates {
    /// Made by `ca`, and good for so long.
    pub fn new(
        context: Context,
        metrics: Arc<Metrics>,
        ca: ca::Current,
        valid_for: Duration,
    ) -> Self {
        Self {
            alarms: Alarms::new(&context),
            context,
            metrics,
            ca,
            valid_for,
            lately: Mutex::default(),
        }
    }

    /// Lets a manager in, if it comes by the newest certificate that its node has used, or by a newer one, which counts from
    /// here on.
    ///
    /// # Errors
    /// It is no member, is in quarantine, calls from elsewhere, or its certificate is worthless.
    pub async fn admit(&self, caller: &CallingNode) -> Result<(), Status> {
        let CallingNode {
            snid, certificate, ..
        } = *caller;
        let name = session::member(&self.context, snid)?;
        self.check_source(&name, caller)?;
        // A connection may be older than the end of the certificate that it was made with.
        if certificate.has_ended(self.now()) {
            self.count("ended");
            let ended = certificate.ended(&name);
            return Err(status_of_rejection(&ended));
        }
        let shown = self
            .context
            .store
            .state()
            .check_certificate(snid, &certificate);
        let used = match shown {
            Ok(Shown::Current) => return Ok(()),
            Ok(Shown::New) => {
                let _turn = self.context.turns.store.acquire().await;
                let command = Command::UseCertificate { snid, certificate };
                self.context.store.propose(command, None).await
            }
            Err(rejection) => Err(ProposeError::Rejected(rejection)),
        };
        match used {
            Ok(_) => {
                tracing::info!(node = name, snid, "node switched to a new certificate");
                Ok(())
            }
            Err(error) => {
                if let ProposeError::Rejected(Rejection::CertificateReplaced { .. }) = &error {
                    self.count("replaced");
                    if !self.is_late(snid) {
                        self.alarms
                            .raise("replaced-certificate", (&name, snid), &caller.from);
                        self.hold_off(name, caller);
                    }
                }
                Err(status_of(&error))
            }
        }
    }

    /// A certificate for a manager's new key. It is known to nobody until it is used.
    ///
    /// # Errors
    /// See [`NodeCertificates::admit`]; or the key cannot be certified, or the node has had too many.
    pub async fn renew(&self, caller: &CallingNode, request_der: &[u8]) -> Result<Vec<u8>, Status> {
        self.admit(caller).await?;
        let (snid, former) = (caller.snid, &caller.certificate);
        self.spend(snid, |lately| &mut lately.renewals)?;
        let made = moment(&self.context.clock, Some(former))?;
        let (name, cluster) = {
            let state = self.context.store.state();
            let name = state.nodes().get(&snid).map(|node| node.name.clone());
            (name.unwrap_or_default(), state.cluster().uuid)
        };
        let identity = Identity {
            cluster,
            role: Role::Manager { snid },
        };
        let issued = self.ca.borrow().issuer().issue_client_by_request(
            &identity,
            &name,
            request_der,
            made,
            self.valid_for,
        );
        let certificate_der = issued.map_err(not_issued)?;
        let new = Certificate::of(&certificate_der);
        if new.is_ok_and(|new| new.key == former.key) {
            return Err(Status::invalid_argument(
                "a certificate renewal requires a new key, but the request has the current one",
            ));
        }
        self.metrics.certificates_renewed.inc();
        tracing::info!(node = name, snid, "node certificate renewed");
        Ok(certificate_der)
    }

    /// The certificate of a manager's secondary CA.
    ///
    /// # Errors
    /// See [`NodeCertificates::admit`]; or the key cannot be certified, or the node has had too many.
    pub async fn secondary(
        &self,
        caller: &CallingNode,
        request_der: &[u8],
    ) -> Result<Vec<u8>, Status> {
        self.admit(caller).await?;
        self.spend(caller.snid, |lately| &mut lately.secondaries)?;
        let node = (self.context.store.state().cluster().uuid, caller.snid);
        let (ca, now) = (self.ca.borrow().clone(), self.context.clock.now());
        let issued = ca
            .issuer()
            .issue_secondary(node, request_der, now, self.valid_for);
        let issued = issued.map_err(not_issued)?;
        tracing::info!(
            snid = caller.snid,
            from = caller.from,
            "secondary CA certificate issued"
        );
        Ok(issued)
    }

    /// Waits until the node has no other request for its zones' CAs in progress.
    pub(super) async fn zone_turn(&self, snid: SnId) -> tokio::sync::OwnedMutexGuard<()> {
        let turn = Arc::clone(&self.lately.lock().entry(snid).or_default().zone_turn);
        turn.lock_owned().await
    }

    /// Counts a request for the zones' CAs against the node's quota, or refuses it.
    pub(super) fn spend_zone_cas(&self, snid: SnId) -> Result<(), Status> {
        self.spend(snid, |lately| &mut lately.zone_cas)
    }

    fn check_source(&self, name: &str, caller: &CallingNode) -> Result<(), Status> {
        let allows = |node: &Node| node.demands.allow_from(&caller.from);
        if self
            .context
            .store
            .state()
            .nodes()
            .get(&caller.snid)
            .is_none_or(allows)
        {
            return Ok(());
        }
        self.count("other-source");
        self.alarms
            .raise("other-source", (name, caller.snid), &caller.from);
        Err(status_of_rejection(&Rejection::OtherSource {
            name: name.to_owned(),
            from: caller.from.clone(),
        }))
    }

    fn now(&self) -> i64 {
        self.context.clock.unix_ms() / 1000
    }

    fn count(&self, cause: &'static str) {
        let refused = &self.metrics.certificates_refused;
        refused.get_or_create(&Cause { cause }).inc();
    }

    /// Takes one from a node's quota, or refuses.
    fn spend(&self, snid: SnId, of: fn(&mut Lately) -> &mut Quota) -> Result<(), Status> {
        let window = WINDOW.min(self.valid_for);
        let mut all = self.lately.lock();
        let quota = of(all.entry(snid).or_default());
        if quota.since.is_none_or(|since| since.elapsed() >= window) {
            quota.since = Some(Instant::now());
            quota.made = 0;
        }
        if quota.made == MOST {
            self.count("too-many");
            return Err(Status::resource_exhausted(format!(
                "rate limit reached: this node was issued {MOST} certificates recently"
            )));
        }
        quota.made += 1;
        Ok(())
    }

    /// Whether who comes by the former certificate of a node may well be the node itself, which has just got another one.
    fn is_late(&self, snid: SnId) -> bool {
        let state = self.context.store.state();
        let newest = state
            .nodes()
            .get(&snid)
            .and_then(|node| node.certificate.as_ref());
        newest.is_some_and(|newest| newest.made.abs_diff(self.now()) < LATE)
    }

    /// Puts a node in quarantine if the policy in force says so of a copied key. The evidence is in two handshakes: the caller has
    /// proved to have the key, and the node itself is connected. Without it this may be the node, with an earlier state of its disk.
    fn hold_off(&self, name: String, caller: &CallingNode) {
        let snid = caller.snid;
        let policy = {
            let state = self.context.store.state();
            let policy = state.policies().get(&state.newest_policy());
            match policy {
                Some(policy) if policy.quarantine => policy.version,
                _ => return,
            }
        };
        if !self.context.hub.is_connected(snid) {
            return;
        }
        {
            let mut all = self.lately.lock();
            let lately = all.entry(snid).or_default();
            if lately.held.is_some_and(|at| at.elapsed() < HOLD) {
                return;
            }
            lately.held = Some(Instant::now());
        }
        let (command, from) = (self.holding(&name, caller, policy), caller.from.clone());
        let Context { store, hub, .. } = self.context.clone();
        // By itself: who calls cannot stop it by hanging up.
        tokio::spawn(async move {
            match store.propose(command, None).await {
                Ok(_) => {
                    hub.disconnect(snid);
                    tracing::error!(
                        node = name,
                        snid,
                        policy,
                        from,
                        "node quarantined: another client has its previous key"
                    );
                }
                // He is refused in any case, and will come again.
                Err(error) => {
                    tracing::error!(node = name, snid, %error, "failed to quarantine the node");
                }
            }
        });
    }

    /// The command that does so, and says so in the journal.
    fn holding(&self, name: &str, caller: &CallingNode, policy: u64) -> Command {
        let (unix_ms, by) = (self.context.clock.unix_ms(), format!("policy {policy}"));
        let reason = format!(
            "a client at {} used one of the node's earlier keys",
            caller.from
        );
        let act = Act {
            unix_ms,
            by: by.clone(),
            key: hex(&caller.certificate.key),
            from: caller.from.clone(),
            does: "SetQuarantine".to_owned(),
            ..Act::default()
        };
        let act = act
            .saying("name", name)
            .saying("held", "yes")
            .saying("reason", &reason);
        let quarantine = Quarantine {
            since_unix_ms: unix_ms,
            by,
            reason,
            joined_again: false,
            key_epoch: 0,
        };
        act.command(
            None,
            Command::SetQuarantine {
                name: name.to_owned(),
                quarantine: Some(quarantine),
            },
        )
    }
}

/// When the next certificate of a node is made: now, or right after the one before it, if a clock was set back. It has to be
/// newer.
pub fn moment(clock: &Clock, former: Option<&Certificate>) -> Result<SystemTime, Status> {
    let now = clock.now();
    let next = former.map_or(0, |former| former.made.saturating_add(1));
    let next = Duration::from_secs(u64::try_from(next).unwrap_or_default());
    let made = now.max(SystemTime::UNIX_EPOCH + next);
    match made > now + BEHIND {
        true => Err(Status::unavailable(
            "this server's clock is behind that of the server that issued the node's certificate; synchronise the \
             clocks",
        )),
        false => Ok(made),
    }
}

/// Ends the streams of the nodes whose certificates have ended, and counts those that should have been renewed by now.
pub async fn watch(context: Context, metrics: Arc<Metrics>) {
    loop {
        let now = context.clock.unix_ms() / 1000;
        let (mut ended, mut overdue) = (Vec::new(), 0);
        for node in context.store.state().nodes().values() {
            match &node.certificate {
                Some(certificate) if certificate.has_ended(now) => ended.push(node.snid),
                Some(certificate) if certificate.overdue() <= now => overdue += 1,
                _ => {}
            }
        }
        metrics.certificates_overdue.set(overdue);
        let count = i64::try_from(ended.len()).unwrap_or(i64::MAX);
        metrics.certificates_ended.set(count);
        ended.iter().for_each(|snid| context.hub.disconnect(*snid));
        tokio::time::sleep(LOOK).await;
    }
}
