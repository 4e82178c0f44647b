// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Since which policy version each name has been declared without a break. A name that is removed and later declared again
//! may be another operator's, who must not see the records of the first.

use std::collections::HashMap;

use dsp_schema::Policy;

use crate::state::Standing;
use crate::store::Store;

/// How many of the newest versions are read. A name counts as no older than these.
const MAX_VERSIONS: usize = 256;

#[derive(Default)]
pub(super) struct Origins {
    /// The last version that was read.
    newest: u64,
    since: HashMap<String, u64>,
}

impl Origins {
    /// Reads the versions that have become active since the last call.
    pub(super) async fn update(&mut self, store: &dyn Store) {
        let versions = {
            let state = store.state();
            let used = state
                .policies()
                .range(..=state.newest_policy())
                .filter(|(_, record)| {
                    !matches!(record.standing, Standing::WayBack { taken: false, .. })
                });
            Vec::from_iter(
                used.map(|(version, _)| *version)
                    .filter(|version| *version > self.newest),
            )
        };
        let skipped = versions.len().saturating_sub(MAX_VERSIONS);
        if skipped > 0 {
            self.since.clear();
        }
        for &version in &versions[skipped..] {
            let names = names_of(store, version).await.unwrap_or_default();
            let origins = names.into_iter().map(|name| {
                let since = self.since.get(&name).copied().unwrap_or(version);
                (name, since)
            });
            self.since = origins.collect();
            self.newest = version;
        }
    }

    /// Whether a name has been declared from this version on. An account has the age of its class.
    pub(super) fn reaches_back(&self, name: &str, version: u64) -> bool {
        let class = name
            .split_once('/')
            .and_then(|(class, _)| self.since.get(class));
        self.since
            .get(name)
            .or(class)
            .is_some_and(|since| *since <= version)
    }
}

async fn names_of(store: &dyn Store, version: u64) -> Option<Vec<String>> {
    let files = store.policy_files(version).await.ok()??;
    let names = tokio::task::spawn_blocking(move || {
        let names = Policy::parse_stored("policy", &files.source, &files.image)
            .ok()?
            .names();
        let zones = names.contexts().map(|(_, name)| name);
        Some(
            zones
                .chain(names.group_names())
                .map(str::to_owned)
                .collect(),
        )
    });
    names.await.ok()?
}
