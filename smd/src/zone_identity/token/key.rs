//! One zone's key: when it is created, certified and wiped.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use cryptoki_sys::{CK_RV, CKR_DATA_LEN_RANGE, CKR_FUNCTION_REJECTED, CKR_KEY_HANDLE_INVALID};
use dsi_pki::DigestKey;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use crate::runtime::metrics::Metrics;
use crate::zone_identity::token::objects::Objects;
use crate::zone_identity::{Issuer, Refusal, Svid};

/// How long a key that has never signed outlasts its zone's last connection. A service exports the certificate with
/// one program and then starts another, which must get the same key.
pub(super) const LINGER: Duration = Duration::from_secs(60);

/// What a token needs of the [`Issuer`].
pub(super) trait Certifier: Send + Sync {
    fn check(&self, scid: u32) -> Result<(), Refusal>;
    fn certify(&self, scid: u32, key: &DigestKey) -> Result<Svid, Refusal>;
    fn changes(&self) -> watch::Receiver<()>;
    fn now(&self) -> SystemTime;
}

impl Certifier for Issuer {
    fn check(&self, scid: u32) -> Result<(), Refusal> {
        self.check(scid)
    }

    fn certify(&self, scid: u32, key: &DigestKey) -> Result<Svid, Refusal> {
        self.certify(scid, key)
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.changes()
    }

    fn now(&self) -> SystemTime {
        self.now()
    }
}

/// A key with its newest certificate.
struct Contents {
    key: DigestKey,
    has_signed: bool,
    certified: Certified,
}

struct Certified {
    objects: Arc<Objects>,
    renew_at: SystemTime,
    /// Signals that the roots or this node's CA may have changed since the certificate was issued.
    changes: watch::Receiver<()>,
}

#[derive(Default)]
struct State {
    leases: usize,
    contents: Option<Contents>,
    /// The task that wipes a lingering key.
    wiper: Option<AbortHandle>,
}

/// One zone's token. It has no key until a client searches it.
pub(in crate::zone_identity) struct Token {
    scid: u32,
    certifier: Arc<dyn Certifier>,
    metrics: Arc<Metrics>,
    state: Mutex<State>,
    /// The number of certificates issued.
    generation: AtomicU64,
    /// The last refusal that was logged.
    refusal: Mutex<Option<Refusal>>,
}

impl Token {
    pub(in crate::zone_identity) fn new(
        scid: u32,
        issuer: &Issuer,
        metrics: &Arc<Metrics>,
    ) -> Arc<Self> {
        Self::with(scid, Arc::new(issuer.clone()), metrics.clone())
    }

    pub(super) fn with(
        scid: u32,
        certifier: Arc<dyn Certifier>,
        metrics: Arc<Metrics>,
    ) -> Arc<Self> {
        Arc::new(Self {
            scid,
            certifier,
            metrics,
            state: Mutex::default(),
            generation: AtomicU64::default(),
            refusal: Mutex::default(),
        })
    }

    /// Whether the token has a key or is in use. Never waits for a signature.
    pub(in crate::zone_identity) fn is_active(&self) -> bool {
        let state = self.state.try_lock();
        !state.is_ok_and(|state| state.contents.is_none())
    }

    /// Keeps the key until the lease is dropped.
    pub(super) fn lease(self: &Arc<Self>) -> Lease {
        let mut state = lock(&self.state);
        state.leases += 1;
        if let Some(wiper) = state.wiper.take() {
            wiper.abort();
        }
        Lease(self.clone())
    }

    /// Logs a refusal unless it repeats the last one, because PKCS #11 can give the client only a number.
    fn refuse(&self, refusal: Refusal) -> CK_RV {
        if lock(&self.refusal).replace(refusal.clone()).as_ref() != Some(&refusal) {
            tracing::warn!(scid = self.scid, %refusal, "the PKCS #11 token refuses a zone");
        }
        CKR_FUNCTION_REJECTED
    }

    fn certify(&self, key: &DigestKey) -> Result<Certified, CK_RV> {
        let changes = self.certifier.changes();
        let svid = self.certifier.certify(self.scid, key);
        let svid = svid.map_err(|refusal| self.refuse(refusal))?;
        let generation = self.generation.fetch_add(1, Ordering::Relaxed);
        let objects = Objects::new(&key.point(), &svid, generation);
        let objects = objects.map_err(|error| self.refuse(Refusal::Failed(error.to_string())))?;
        *lock(&self.refusal) = None;
        Ok(Certified {
            objects: Arc::new(objects),
            renew_at: svid.renew_at,
            changes,
        })
    }

    fn create(&self) -> Result<Contents, CK_RV> {
        let key = DigestKey::generate();
        let key = key.map_err(|error| self.refuse(Refusal::Failed(error.to_string())))?;
        let certified = self.certify(&key)?;
        self.metrics.identity.pkcs11_keys.inc();
        Ok(Contents {
            key,
            has_signed: false,
            certified,
        })
    }

    fn wipe(&self, state: &mut State) {
        if state.contents.take().is_some() {
            self.metrics.identity.pkcs11_keys.dec();
        }
    }
}

impl Drop for Token {
    fn drop(&mut self) {
        self.wipe(&mut lock(&self.state));
    }
}

/// A connection's access to its zone's token.
pub(super) struct Lease(Arc<Token>);

impl Lease {
    pub(super) fn scid(&self) -> u32 {
        self.0.scid
    }

    /// Whether the zone may use its token now.
    pub(super) fn check(&self) -> Result<(), CK_RV> {
        let checked = self.0.certifier.check(self.0.scid);
        checked.map_err(|refusal| self.0.refuse(refusal))
    }

    /// The token's objects. Creates the key, or renews its certificate, if necessary.
    pub(super) fn objects(&self) -> Result<Arc<Objects>, CK_RV> {
        self.check()?;
        let (token, mut state) = (&self.0, lock(&self.0.state));
        let Contents { key, certified, .. } = match &mut state.contents {
            Some(contents) => contents,
            none => none.insert(token.create()?),
        };
        let is_stale = token.certifier.now() >= certified.renew_at
            || certified.changes.has_changed().unwrap_or(true);
        // After a failure the old certificate stays, because a forked worker must still find its key.
        if is_stale && let Ok(renewed) = token.certify(key) {
            *certified = renewed;
        }
        Ok(certified.objects.clone())
    }

    /// Signs a digest.
    pub(super) fn sign(&self, digest: &[u8]) -> Result<[u8; 64], CK_RV> {
        self.check()?;
        let mut state = lock(&self.0.state);
        let contents = state.contents.as_mut().ok_or(CKR_KEY_HANDLE_INVALID)?;
        let signature = contents.key.sign(digest).ok_or(CKR_DATA_LEN_RANGE)?;
        contents.has_signed = true;
        self.0.metrics.identity.pkcs11_signatures.inc();
        Ok(signature)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        state.leases -= 1;
        if state.leases > 0 {
            return;
        }
        let is_unused = state.contents.as_ref().is_some_and(|it| !it.has_signed);
        let (true, Ok(runtime)) = (is_unused, Handle::try_current()) else {
            return self.0.wipe(&mut state);
        };
        let token = Arc::downgrade(&self.0);
        let wiper = runtime.spawn(async move {
            tokio::time::sleep(LINGER).await;
            if let Some(token) = token.upgrade() {
                token.wipe(&mut lock(&token.state));
            }
        });
        state.wiper = Some(wiper.abort_handle());
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
