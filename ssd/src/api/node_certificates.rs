//! Checks the certificate with which a manager calls, renews it, and handles its expiry.
//!
//! Every call of a manager passes [`NodeCertificates::admit`] first. The state decides which certificate is valid
//! ([`crate::state::certificates`]). This module stores no key, and no certificate that it issues.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use dsi_api::journal::Act;
use dsi_pki::{Identity, PkiError, Role};
use parking_lot::Mutex;
use tonic::Status;

use super::alarms::Alarms;
use super::status::status_of_rejection;
use crate::clock::Clock;
use crate::context::Context;
use crate::controllers::network::store_last_addresses;
use crate::identity::ca;
use crate::metrics::{Cause, Metrics};
use crate::session;
use crate::state::certificates::{Certificate, Shown};
use crate::state::quarantine::Quarantine;
use crate::state::{Command, Node, Rejection, SnId, State};
use crate::store::ProposeError;

/// How often to look for expired certificates. This polls the wall clock, because timers stop while the machine sleeps.
const EXPIRY_POLL: Duration = Duration::from_secs(5);

/// The maximum number of certificates that a node gets per [`WINDOW`], and likewise for its secondary CA. It bounds the
/// cost of a node that keeps asking.
const MAX_CERTIFICATES: u32 = 10;

/// The period to which [`MAX_CERTIFICATES`] applies, unless the lifetime of node certificates is shorter.
const WINDOW: Duration = Duration::from_secs(60 * 60);

/// For how many seconds after a node's certificate renewal the use of the replaced certificate raises no alarm. A
/// connection attempt may have started before the renewal.
const GRACE_SECONDS: u64 = 60;

/// The minimum interval between attempts to quarantine a node, because each attempt adds a journal entry.
const QUARANTINE_RETRY: Duration = Duration::from_secs(30);

/// How far this server's clock may lag behind that of the server that issued a node's certificate. Within this limit
/// the next certificate, which must be dated later, is already valid by this server's clock.
const MAX_CLOCK_LAG: Duration = dsi_pki::BACKDATE.saturating_sub(Duration::from_secs(30 * 60));

/// The calling manager, according to the certificate that the TLS handshake has verified. Set by the interceptor.
#[derive(Clone, Debug)]
pub struct CallingNode {
    /// The SnID of the manager's node.
    pub snid: SnId,
    /// The name in its certificate.
    pub name: String,
    /// The certificate that the manager presented.
    pub certificate: Certificate,
    /// The source IP address of the call.
    pub from: String,
}

impl CallingNode {
    /// Whether its SnID has been given to another machine.
    pub fn is_former(&self, state: &State) -> bool {
        (state.pools()).is_former(self.snid, &self.name, self.certificate.made)
    }
}

/// Checks and renews the certificates of the nodes' managers.
pub struct NodeCertificates {
    context: Context,
    metrics: Arc<Metrics>,
    ca: ca::Current,
    valid_for: Duration,
    alarms: Alarms,
    recent: Mutex<HashMap<SnId, Recent>>,
}

/// A node's recent certificate requests and quarantine attempts. Kept only for members, which bounds the memory.
#[derive(Default)]
struct Recent {
    /// When the member joined, which tells it from an earlier one with the same SnID.
    joined_unix_ms: i64,
    renewals: Quota,
    /// Separate from `renewals`, so that a node that requests too many secondary CA certificates can still renew.
    secondaries: Quota,
    /// The node's quota of requests for its zones' CAs. Requests that a change of policy or root made necessary do not
    /// count.
    zone_cas: Quota,
    /// Held during a node's request for its zones' CAs, so that simultaneous requests cannot all be exempt from the
    /// quota.
    zone_turn: Arc<tokio::sync::Mutex<()>>,
    /// When the server last tried to quarantine the node.
    held: Option<Instant>,
}

/// How many certificates a node has requested in a [`WINDOW`].
#[derive(Default)]
struct Quota {
    /// When the window began, in seconds since 1970.
    since: Option<i64>,
    made: u32,
}

fn not_issued(error: PkiError) -> Status {
    match error {
        PkiError::Request(_) | PkiError::RequestKey => Status::invalid_argument(error.to_string()),
        other => Status::internal(other.to_string()),
    }
}

impl NodeCertificates {
    /// Creates an instance that issues certificates from `ca` with the lifetime `valid_for`.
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
            recent: Mutex::default(),
        }
    }

    /// Admits a manager that presents the newest certificate that its node has used, or a newer one, which then
    /// supersedes the earlier certificates.
    ///
    /// # Errors
    /// The node is not a member, is quarantined or calls from a disallowed address, or its certificate has expired or
    /// is superseded.
    pub async fn admit(&self, caller: &CallingNode) -> Result<(), Status> {
        let CallingNode {
            snid, certificate, ..
        } = *caller;
        // This raises no alarm, and cannot quarantine the node that has the SnID now.
        if caller.is_former(&self.context.store.state()) {
            let message = format!(
                "node `{}` is not a member of this cluster any more",
                caller.name
            );
            return Err(Status::permission_denied(message));
        }
        let name = session::member(&self.context, snid)?;
        self.check_source(&name, caller)?;
        // A connection can outlive the certificate with which it was opened.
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
                let _permit = self.context.limits.store.acquire().await;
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
                        self.quarantine_if_copied(name, caller);
                    }
                }
                Err(error.into())
            }
        }
    }

    /// Refuses a second stream of a node whose first one is alive.
    ///
    /// # Errors
    /// `ALREADY_EXISTS`, after which a manager pauses for long.
    pub async fn refuse_copy(&self, caller: &CallingNode) -> Result<(), Status> {
        if !self.context.presence.answers(caller.snid).await {
            return Ok(());
        }
        self.count("copied");
        (self.alarms).raise(
            "copied-certificate",
            (&caller.name, caller.snid),
            &caller.from,
        );
        Err(Status::already_exists(format!(
            "node `{}` is connected, so this machine is a copy of it; run `smd reset --force` here, and join as a new node",
            caller.name
        )))
    }

    /// Issues a certificate for a manager's new key. The state records the certificate only when it is first used.
    ///
    /// # Errors
    /// See [`NodeCertificates::admit`]; or the key cannot be certified, or the node has had too many.
    pub async fn renew(&self, caller: &CallingNode, request_der: &[u8]) -> Result<Vec<u8>, Status> {
        self.admit(caller).await?;
        let (snid, former) = (caller.snid, &caller.certificate);
        self.spend(snid, |recent| &mut recent.renewals)?;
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
    /// See [`NodeCertificates::admit`]; or the key cannot be certified, or the node has had too many or is in a pool.
    pub async fn secondary(
        &self,
        caller: &CallingNode,
        request_der: &[u8],
    ) -> Result<Vec<u8>, Status> {
        self.admit(caller).await?;
        if self.context.store.state().pools().of(caller.snid).is_some() {
            return Err(Status::failed_precondition(
                "a pool's member gets no CA for its programs, because their names would also fit the next holder of its \
                 SnID; use the zones' SPIFFE identities",
            ));
        }
        self.spend(caller.snid, |recent| &mut recent.secondaries)?;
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
        let turn = Arc::clone(&self.recent.lock().entry(snid).or_default().zone_turn);
        turn.lock_owned().await
    }

    /// Counts a request for the zones' CAs against the node's quota, or refuses it.
    pub(super) fn spend_zone_cas(&self, snid: SnId) -> Result<(), Status> {
        self.spend(snid, |recent| &mut recent.zone_cas)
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

    /// Counts a request against one of a node's quotas, or refuses it if the quota is used up.
    fn spend(&self, snid: SnId, of: fn(&mut Recent) -> &mut Quota) -> Result<(), Status> {
        let window = WINDOW.min(self.valid_for);
        let joined = self
            .context
            .store
            .state()
            .nodes()
            .get(&snid)
            .map(|it| it.joined_unix_ms);
        let mut all = self.recent.lock();
        let recent = all.entry(snid).or_default();
        if let Some(joined_unix_ms) = joined.filter(|it| *it != recent.joined_unix_ms) {
            let zone_turn = recent.zone_turn.clone();
            *recent = Recent {
                joined_unix_ms,
                zone_turn,
                ..Recent::default()
            };
        }
        let quota = of(recent);
        // The wall clock also decides when certificates are due.
        let now = self.now();
        if (quota.since).is_none_or(|since| since.abs_diff(now) >= window.as_secs()) {
            quota.since = Some(now);
            quota.made = 0;
        }
        if quota.made == MAX_CERTIFICATES {
            self.count("too-many");
            return Err(Status::resource_exhausted(format!(
                "rate limit reached: this node was issued {MAX_CERTIFICATES} certificates recently"
            )));
        }
        quota.made += 1;
        Ok(())
    }

    /// Whether the node's certificate was renewed so recently that a client with the former certificate may be the node
    /// itself.
    fn is_late(&self, snid: SnId) -> bool {
        let state = self.context.store.state();
        let newest = state
            .nodes()
            .get(&snid)
            .and_then(|node| node.certificate.as_ref());
        newest.is_some_and(|newest| newest.made.abs_diff(self.now()) < GRACE_SECONDS)
    }

    /// Quarantines a node whose key was copied, if the active policy asks for that. Two handshakes are the evidence:
    /// the caller has proved that it has an earlier key, and the node itself is connected. If the node is not
    /// connected, the caller may be the node, restored from an earlier state of its disk.
    fn quarantine_if_copied(&self, name: String, caller: &CallingNode) {
        let snid = caller.snid;
        let policy = {
            let state = self.context.store.state();
            let policy = state.policies().get(&state.newest_policy());
            match policy {
                Some(policy) if policy.quarantine => policy.version,
                _ => return,
            }
        };
        if !self.context.managers.is_connected(snid) {
            return;
        }
        {
            let mut all = self.recent.lock();
            let recent = all.entry(snid).or_default();
            if recent
                .held
                .is_some_and(|at| at.elapsed() < QUARANTINE_RETRY)
            {
                return;
            }
            recent.held = Some(Instant::now());
        }
        let (command, from) = (
            self.quarantine_command(&name, caller, policy),
            caller.from.clone(),
        );
        let context = self.context.clone();
        // Use a separate task, so that the caller cannot cancel the quarantine by disconnecting.
        tokio::spawn(async move {
            let quarantined = async {
                store_last_addresses(&context, &name).await?;
                context.store.propose(command, None).await
            };
            match quarantined.await {
                Ok(_) => {
                    context.managers.disconnect(snid);
                    tracing::error!(
                        node = name,
                        snid,
                        policy,
                        from,
                        "node quarantined: another client has its previous key"
                    );
                }
                // The caller is refused in any case, and its next attempt retries the quarantine.
                Err(error) => {
                    tracing::error!(node = name, snid, %error, "failed to quarantine the node");
                }
            }
        });
    }

    /// The command that quarantines the node and writes the journal entry.
    fn quarantine_command(&self, name: &str, caller: &CallingNode, policy: u64) -> Command {
        let (unix_ms, by) = (self.context.clock.unix_ms(), format!("policy {policy}"));
        let reason = format!(
            "a client at {} used one of the node's earlier keys",
            caller.from
        );
        let act = Act {
            unix_ms,
            by: by.clone(),
            key: hex::encode(caller.certificate.key),
            from: caller.from.clone(),
            does: "SetQuarantine".to_owned(),
            ..Act::default()
        };
        let act = act
            .with_argument("name", name)
            .with_argument("held", "yes")
            .with_argument("reason", &reason);
        let quarantine = Quarantine {
            since_unix_ms: unix_ms,
            by,
            reason,
            joined_again: false,
            key_epoch: 0,
        };
        Command::act(
            act,
            None,
            Command::SetQuarantine {
                name: name.to_owned(),
                quarantine: Some(quarantine),
            },
        )
    }
}

/// The issue time of a node's next certificate, which must be later than that of its former certificate: now, or one
/// second after that time if a clock was set back.
pub fn moment(clock: &Clock, former: Option<&Certificate>) -> Result<SystemTime, Status> {
    let now = clock.now();
    let next = former.map_or(0, |former| former.made.saturating_add(1));
    let made = now.max(dsi_time::from_seconds(next));
    match made > now + MAX_CLOCK_LAG {
        true => Err(Status::unavailable(
            "this server's clock is behind that of the server that issued the node's certificate; synchronise the \
             clocks",
        )),
        false => Ok(made),
    }
}

/// Closes the streams of nodes whose certificates have expired, and counts the certificates whose renewal is overdue.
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
        ended
            .iter()
            .for_each(|snid| context.managers.disconnect(*snid));
        tokio::time::sleep(EXPIRY_POLL).await;
    }
}
