//! Makes managers measure the network paths to other nodes, and streams the results.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dsi_api::v1;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::{Response, Status};

use super::network::{enabled, member};
use super::progress::ResponseStream;
use super::service::AdminService;
use crate::api::status::invalid;
use crate::context::Context;
use crate::distribution::network_reports::{CheckError, MAX_PATHS};
use crate::state::{SnId, State};

/// The maximum number of nodes that measure their network paths in one path check.
const MAX_SOURCES: usize = 64;

/// The maximum number of node-to-node paths in one path check.
const MAX_TOTAL: usize = 4096;

const MAX_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// The plan of a path check: which node measures its network paths to which peers.
struct Plan {
    names: BTreeMap<SnId, String>,
    peers: BTreeMap<SnId, Vec<SnId>>,
    skipped: u64,
}

impl Plan {
    /// The paths from the named nodes, or from all, to every other node. In a large cluster it is a sample that includes
    /// the paths between the measuring nodes.
    fn new(state: &State, named: &[String]) -> Result<Self, Status> {
        enabled(state)?;
        let names = state.admitted().map(|node| (node.snid, node.name.clone()));
        let names: BTreeMap<SnId, String> = names.collect();
        let mut sources = BTreeSet::new();
        for name in named {
            let node = member(state, name)?;
            if node.quarantine.is_some() {
                let message = format!("node `{name}` is quarantined, and has no paths");
                return Err(Status::failed_precondition(message));
            }
            sources.insert(node.snid);
        }
        if sources.len() > MAX_SOURCES {
            return Err(invalid(format!("name at most {MAX_SOURCES} nodes")));
        }
        let wanted = match sources.len() {
            0 => names.len(),
            count => count,
        };
        if sources.is_empty() {
            let step = names.len().div_ceil(MAX_SOURCES).max(1);
            sources.extend(names.keys().step_by(step));
        }
        let each = (MAX_TOTAL / sources.len().max(1)).min(MAX_PATHS);
        let peers_of = |&source: &SnId| {
            let around = names.range(source..).chain(names.range(..source));
            let others = around
                .map(|(snid, _)| snid)
                .filter(|it| !sources.contains(it));
            let peers = sources.iter().filter(|it| **it != source).chain(others);
            (source, peers.copied().take(each).collect())
        };
        let mut peers: BTreeMap<SnId, Vec<SnId>> = sources.iter().map(peers_of).collect();
        peers.retain(|_, peers| !peers.is_empty());
        let planned: usize = peers.values().map(Vec::len).sum();
        let skipped = (wanted * names.len().saturating_sub(1) - planned) as u64;
        Ok(Self {
            names,
            peers,
            skipped,
        })
    }

    fn unchecked(&self, snid: SnId, reason: impl ToString, timed_out: bool) -> v1::UncheckedNode {
        v1::UncheckedNode {
            name: self.names[&snid].clone(),
            reason: reason.to_string(),
            timed_out,
        }
    }

    /// One result for each path that a node was asked to measure, whatever it has answered.
    fn results(&self, from: SnId, answer: &[v1::Path]) -> Vec<v1::CheckedPath> {
        let result = |&snid: &SnId| {
            let path = answer.iter().find(|path| path.snid == snid).cloned();
            v1::CheckedPath {
                from: self.names[&from].clone(),
                to: self.names[&snid].clone(),
                path: Some(path.unwrap_or_else(|| v1::Path {
                    snid,
                    reason: "the manager did not measure it".to_owned(),
                    ..v1::Path::default()
                })),
            }
        };
        self.peers[&from].iter().map(result).collect()
    }
}

impl AdminService {
    pub(super) fn handle_check_paths(
        &self,
        request: &v1::CheckPathsRequest,
    ) -> Result<Response<ResponseStream<v1::CheckPathsProgress>>, Status> {
        let plan = Plan::new(&self.context.store.state(), &request.names)?;
        let deadline = Instant::now() + Duration::from_millis(request.timeout_ms).min(MAX_TIMEOUT);
        Ok(self.stream("try again".to_owned(), |context, answers| {
            check(context, plan, deadline, answers)
        }))
    }
}

async fn check(
    context: Context,
    plan: Plan,
    deadline: Instant,
    answers: mpsc::Sender<Result<v1::CheckPathsProgress, Status>>,
) {
    let mut progress = v1::CheckPathsProgress::default();
    let mut waiting = BTreeSet::new();
    let mut replies = JoinSet::new();
    for (&snid, peers) in &plan.peers {
        match context.reports.check(snid, peers.clone()) {
            Ok(reply) => {
                waiting.insert(snid);
                replies.spawn(async move { (snid, timeout_at(deadline, reply).await) });
            }
            Err(error) => progress.unchecked.push(plan.unchecked(snid, error, false)),
        }
    }
    loop {
        progress.waiting = waiting.iter().map(|it| plan.names[it].clone()).collect();
        progress.skipped = plan.skipped;
        progress.finished = waiting.is_empty();
        if answers
            .send(Ok(std::mem::take(&mut progress)))
            .await
            .is_err()
        {
            return;
        }
        let reply = tokio::select! {
            reply = replies.join_next() => reply,
            () = answers.closed() => None,
        };
        let Some(Ok((snid, reply))) = reply else {
            return;
        };
        waiting.remove(&snid);
        let unchecked = &mut progress.unchecked;
        match reply {
            Ok(Ok(paths)) => progress.paths = plan.results(snid, &paths),
            Ok(Err(_)) => unchecked.push(plan.unchecked(snid, CheckError::Offline, false)),
            Err(_) => unchecked.push(plan.unchecked(snid, "it did not answer in time", true)),
        }
    }
}
