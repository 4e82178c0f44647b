// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What administrators who are limited to zones may see (docs/internals/scopes.md).
//!
//! A limit is a list of names. A ScID can pass to another operator, so the names are resolved under the policy version of
//! each record.

mod origins;
mod redact;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use dsp_schema::Policy;
use dsp_schema::policy::Scope;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tonic::Request;

use self::origins::Origins;
pub(crate) use self::redact::Redact;
use crate::history::Scopes;
use crate::store::Store;

/// The most limits, and the most policy versions of each, that are cached.
const MAX_CACHED: usize = 1024;

/// The limits that administrators have used recently.
#[derive(Default)]
pub struct Limits {
    cached: Mutex<HashMap<Vec<String>, Arc<Limit>>>,
    origins: Arc<tokio::sync::Mutex<Origins>>,
}

impl Limits {
    /// The limit to these zones; `None` for an empty list, which means all.
    pub(crate) fn of(&self, store: &Arc<dyn Store>, zones: Vec<String>) -> Option<Arc<Limit>> {
        if zones.is_empty() {
            return None;
        }
        let mut cached = self.cached.lock();
        if cached.len() >= MAX_CACHED {
            cached.clear();
        }
        let limit = cached.entry(zones).or_insert_with_key(|zones| {
            Arc::new(Limit {
                zones: zones.clone(),
                store: store.clone(),
                runtime: Handle::current(),
                scopes: Mutex::default(),
                origins: self.origins.clone(),
                resolving: tokio::sync::Mutex::default(),
                reading: tokio::sync::Mutex::default(),
            })
        });
        Some(limit.clone())
    }
}

/// The zones of a limited administrator.
pub(crate) struct Limit {
    pub(crate) zones: Vec<String>,
    store: Arc<dyn Store>,
    runtime: Handle,
    origins: Arc<tokio::sync::Mutex<Origins>>,
    /// By the active version and the version that they are for.
    scopes: Mutex<HashMap<(u64, u64), Arc<Scope>>>,
    /// Held while the audit log is read.
    pub(crate) reading: tokio::sync::Mutex<()>,
    /// Lets one administrator keep only one processor busy with parsing.
    resolving: tokio::sync::Mutex<()>,
}

impl fmt::Debug for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.zones.fmt(f)
    }
}

impl Limit {
    /// The limit of a request's caller; `None` if they may see all zones.
    pub(crate) fn of<T>(request: &Request<T>) -> Option<Arc<Self>> {
        request.extensions().get().cloned()
    }

    /// Calls `look` on a stored policy and the scope under it. `None` if the policy cannot be read.
    pub(crate) async fn with_policy<T: Send + 'static>(
        &self,
        version: u64,
        look: impl FnOnce(&Policy, Scope) -> T + Send + 'static,
    ) -> Option<T> {
        let _turn = self.resolving.lock().await;
        let files = self.store.policy_files(version).await.ok()??;
        let mut zones = self.zones.clone();
        {
            let mut origins = self.origins.lock().await;
            origins.update(&*self.store).await;
            zones.retain(|name| origins.reaches_back(name, version));
        }
        let looked = tokio::task::spawn_blocking(move || {
            let policy = Policy::parse_stored("policy", &files.source, &files.image).ok()?;
            Some(look(&policy, policy.scope(&zones)))
        });
        looked.await.ok()?
    }

    fn known(&self, version: u64) -> Option<Arc<Scope>> {
        let state = self.store.state();
        let cached = self
            .scopes
            .lock()
            .get(&(state.newest_policy(), version))
            .cloned();
        cached.or_else(|| (!state.policies().contains_key(&version)).then(Arc::default))
    }

    /// The scope under a policy version. It is empty if that version is not stored.
    pub(crate) async fn scope(&self, version: u64) -> Arc<Scope> {
        if let Some(scope) = self.known(version) {
            return scope;
        }
        let active = self.store.state().newest_policy();
        let Some(scope) = self.with_policy(version, |_, scope| Arc::new(scope)).await else {
            tracing::warn!(
                version,
                "cannot read a policy, so limited administrators see none of its records"
            );
            return Arc::default();
        };
        let mut scopes = self.scopes.lock();
        if scopes.len() >= MAX_CACHED {
            scopes.clear();
        }
        scopes.insert((active, version), scope.clone());
        scope
    }

    /// The scope under the active policy.
    pub(crate) async fn current(&self) -> Arc<Scope> {
        let version = self.store.state().newest_policy();
        self.scope(version).await
    }

    /// The scope under the policy that was applied last before a time.
    pub(crate) async fn at(&self, unix_ms: i64) -> Arc<Scope> {
        let version = {
            let state = self.store.state();
            let mut applied = state.policies().range(..=state.newest_policy()).rev();
            applied
                .find(|(_, record)| record.applied_unix_ms <= unix_ms)
                .map(|(version, _)| *version)
        };
        self.scope(version.unwrap_or(0)).await
    }

    /// Those of these records of the present that the administrator may see, as they may see them.
    pub(crate) async fn filter<T: Redact>(limit: Option<Arc<Self>>, records: Vec<T>) -> Vec<T> {
        let Some(limit) = limit else {
            return records;
        };
        let scope = limit.current().await;
        records
            .into_iter()
            .filter_map(|record| record.redact(&scope))
            .collect()
    }
}

impl Scopes for Limit {
    fn scope_blocking(&self, version: u64) -> Arc<Scope> {
        self.known(version)
            .unwrap_or_else(|| self.runtime.block_on(self.scope(version)))
    }
}
