//! The service that keeps lagging nodes from the pods that they would take for `outside` (docs/internals/pods.md).
//!
//! The leader's answers pass through it to the gate, so a pod starts only once it is in the nftables table and in the
//! file from which a later manager can restore that table. A later manager removes no rule until the leader answers it.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::PodOutcome;
use dsi_storage::files;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval};

use crate::network::nft;
use crate::network::pods::Pods;
use crate::runtime::service_link::ServiceLink;

/// The family and name of the nftables table, and the name of its marker file. `dsi.postrm` repeats them.
pub(in crate::network) const TABLE: &str = "inet dsi-pods";
pub(in crate::network) const MARKER: &str = "pods";

/// The file in the node's directory that has the [`Missed`] pods.
const FILE: &str = "missed-pods.json";
const MAX_FILE: u64 = 256 << 20;

/// For each lagging node, the addresses of this node's pods that it has not confirmed.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Missed(BTreeMap<u32, BTreeSet<IpAddr>>);

impl Missed {
    /// Takes the leader's answer. Pods that were ready `before` are not new to a node that only begins to lag.
    fn follow(&mut self, before: &PodOutcome, answer: &PodOutcome) {
        let addresses = |outcome: &PodOutcome| -> BTreeSet<IpAddr> {
            let ready = outcome.ready.iter();
            ready
                .filter_map(|pod| dsi_api::pods::address(pod))
                .collect()
        };
        let ready = addresses(answer);
        let new = &ready - &addresses(before);
        let mut earlier = std::mem::take(&mut self.0);
        for &snid in &answer.lagging {
            let mut pods = earlier.remove(&snid).unwrap_or_default();
            pods.retain(|pod| ready.contains(pod));
            pods.extend(&new);
            if !pods.is_empty() {
                self.0.insert(snid, pods);
            }
        }
    }

    fn read(file: &Path) -> Result<Self, Box<dyn Error>> {
        match files::read(file, MAX_FILE) {
            Err(error) if error.is_not_found() => Ok(Self::default()),
            other => Ok(serde_json::from_slice(&other?)?),
        }
    }

    async fn save(&self, file: PathBuf) -> Result<(), Box<dyn Error>> {
        let content = serde_json::to_vec(self)?;
        Ok(spawn_blocking(move || files::write_private(&file, &content)).await??)
    }
}

#[derive(Clone)]
pub(crate) struct Filter {
    snid: u32,
    pods: Arc<Pods>,
    answers: watch::Receiver<PodOutcome>,
    link: ServiceLink,
    file: PathBuf,
    program: PathBuf,
    marker: Option<PathBuf>,
    /// The interval between retries, and between checks that the kernel still has the nftables table.
    poll: Duration,
}

impl Filter {
    /// `directory` is the node's, and `runtime` that of the marker files.
    pub(crate) fn new(
        snid: u32,
        pods: Arc<Pods>,
        link: ServiceLink,
        directory: &Path,
        runtime: Option<&Path>,
        poll: Duration,
    ) -> Self {
        Self {
            snid,
            answers: pods.answers.subscribe(),
            pods,
            link,
            file: directory.join(FILE),
            program: "nft".into(),
            marker: runtime.map(|runtime| runtime.join(MARKER)),
            poll,
        }
    }

    /// The nftables table stays when this future is dropped.
    pub(crate) async fn run(mut self) {
        let mut table = nft::Table::new(&self.program, TABLE, self.marker.clone());
        let mut missed = Missed::read(&self.file).unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read {FILE}; all running pods count as new");
            self.pods.answered(PodOutcome::default());
            Missed::default()
        });
        let mut saved = missed.clone();
        let mut owners = self.pods.table.subscribe();
        let mut checks = interval(self.poll);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut waiting = None;
        let mut loaded = None;
        let mut has_answer = false;
        loop {
            tokio::select! {
                Ok(()) = self.answers.changed() => {
                    let answer = self.answers.borrow_and_update().clone();
                    missed.follow(&self.pods.outcome.borrow(), &answer);
                    waiting = Some(answer);
                    if !std::mem::replace(&mut has_answer, true) {
                        loaded = None;
                    }
                }
                Ok(()) = owners.changed(), if !missed.0.is_empty() => {}
                Ok(()) = self.link.state.changed() => {}
                _ = checks.tick() => loaded = None,
            }
            let mut unsaved = None;
            if missed != saved {
                match missed.save(self.file.clone()).await {
                    Ok(()) => saved = missed.clone(),
                    Err(error) => {
                        tracing::warn!(%error, "cannot save {FILE}");
                        unsaved = Some(error.to_string());
                    }
                }
            }
            if let Some(rules) = self.rules(&missed)
                && (loaded.as_ref() != Some(&rules) || unsaved.is_some())
            {
                // This file or the pods' owners may be lost or out of date, and the kernel's rules are not.
                table.set_additive(!has_answer && self.is_enforcing());
                let failure = match load(&mut table, &rules).await {
                    Ok(()) => unsaved,
                    Err(error) => Some(error.to_string()),
                };
                let error = failure.as_ref().map(|error| {
                    format!("cannot update the filter between new pods and lagging nodes: {error}")
                });
                self.link.server.set_error(error.unwrap_or_default());
                if failure.is_some() && !rules.is_empty() {
                    loaded = None;
                    continue;
                }
                loaded = Some(rules);
            }
            if let Some(answer) = waiting.take() {
                self.pods.answered(answer);
            }
        }
    }

    fn is_enforcing(&self) -> bool {
        let state = self.link.state.borrow();
        let policy = state.policy.as_ref();
        policy.is_some_and(|policy| policy.meta().enforcing())
    }

    /// The rules of the nftables table, one on each line. None until the manager has its policy and its node map.
    fn rules(&self, missed: &Missed) -> Option<String> {
        let state = self.link.state.borrow().clone();
        let meta = *state.policy?.meta();
        let map = &state.peers?.map;
        let mut rules = String::new();
        if !meta.enforcing() || missed.0.is_empty() {
            return Some(rules);
        }
        // The module denies and logs what bypasses a required tunnel.
        let protocols = if meta.encrypts() {
            "meta l4proto != { tcp, udp } "
        } else {
            ""
        };
        let owners = self.pods.table.borrow();
        let mut sources: BTreeMap<u32, Vec<IpNet>> = BTreeMap::new();
        for &snid in missed.0.keys() {
            sources.insert(snid, map.prefixes(snid).collect());
        }
        for (address, snid) in owners.entries() {
            if let Some(sources) = sources.get_mut(&snid.into()) {
                sources.push(address.into());
            }
        }
        let is_own = |pod: &IpAddr| owners.owner(*pod).map(u32::from) == Some(self.snid);
        for (pods, sources) in missed.0.values().zip(sources.into_values()) {
            let pods = nft::by_family(pods.iter().copied().filter(is_own).map(IpNet::from));
            let sources = nft::by_family(sources.into_iter());
            for (family, (pods, sources)) in ["ip", "ip6"].iter().zip(pods.iter().zip(&sources)) {
                if !pods.is_empty() && !sources.is_empty() {
                    rules += &format!(
                        "{family} daddr {} {family} saddr {} {protocols}counter drop\n",
                        nft::list(pods),
                        nft::list(sources)
                    );
                }
            }
        }
        Some(rules)
    }
}

/// The chain precedes NAT. A lagging node labels what it sends to a port of this node, so that may reach any pod.
async fn load(table: &mut nft::Table, rules: &str) -> Result<(), nft::NftError> {
    if rules.is_empty() {
        return table.remove().await;
    }
    let definition = format!(
        "table {TABLE} {{\n\
         chain lagging {{\n\
         type filter hook prerouting priority raw; policy accept;\n\
         {rules}}}\n\
         }}\n"
    );
    table.ensure(&definition).await
}
