//! Applies a policy or rolls it back, and reports which nodes enforce the result.

use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::{self, ApplyPolicyProgress};
use dsi_bundle::policy::MAX_CONFIRM;
use tokio::sync::{broadcast, mpsc};
use tonic::{Request, Response, Status};

use super::policies::mode_of;
use super::progress::ResponseStream;
use super::service::AdminService;
use crate::api::authz::AdminAction;
use crate::api::status::{status_of, status_of_refusal, status_of_rejection, unexpected};
use crate::context::Context;
use crate::distribution::format_check;
use crate::distribution::policy_check::{self, AcceptedPolicy, PolicyError, SubmittedPolicy};
use crate::distribution::registry::Progress;
use crate::metrics::{Cause, Form};
use crate::state::{Canary, Command, Outcome, Rejection, SnId, Trial};
use crate::store::{NewFiles, PolicyFiles, ProposeError};

/// The maximum length of a policy's comment, in bytes.
const MAX_COMMENT: usize = 4096;

/// The newest policy image version of [`dsi_api::PREVIOUS_RELEASE`], which every node reads.
const PREVIOUS_IMAGE_FORMAT: u32 = 11;

/// A policy as it arrives in a request: whole, or as a delta.
enum RequestPolicy {
    Whole(v1::PolicyBundle),
    Delta(v1::PolicyDelta),
}

impl RequestPolicy {
    /// Extracts the policy and its optional rollback policy from a request.
    fn of(
        policy: Option<v1::PolicyBundle>,
        way_back: Option<v1::PolicyBundle>,
        deltas: &[v1::PolicyDelta],
    ) -> Result<(Self, Option<Self>), Status> {
        let delta = |delta: &v1::PolicyDelta| Self::Delta(delta.clone());
        match (policy, way_back, deltas) {
            (Some(policy), way_back, []) => Ok((Self::Whole(policy), way_back.map(Self::Whole))),
            (None, None, [policy]) => Ok((delta(policy), None)),
            (None, None, [policy, way_back]) => Ok((delta(policy), Some(delta(way_back)))),
            (None, _, []) => Err(Status::invalid_argument("the request contains no policy")),
            _ => Err(Status::invalid_argument(
                "a policy and its rollback policy must both be sent in full, or as one delta each",
            )),
        }
    }

    fn version(&self) -> u64 {
        match self {
            Self::Whole(bundle) => bundle.version,
            Self::Delta(delta) => delta.version,
        }
    }
}

impl AdminService {
    pub(super) async fn handle_apply_policy(
        &self,
        request: Request<v1::ApplyPolicyRequest>,
    ) -> Result<Response<ResponseStream<ApplyPolicyProgress>>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let v1::ApplyPolicyRequest {
            policy,
            comment,
            wait,
            way_back,
            confirm_within_ms,
            confirms,
            canary,
            abandon_after,
            force,
            deltas,
        } = request.into_inner();
        let (policy, way_back) = RequestPolicy::of(policy, way_back, &deltas)?;
        let act = act
            .with_argument("version", policy.version())
            .with_argument("comment", &comment)
            .with_argument("confirm_within_ms", confirm_within_ms)
            .with_argument("confirms", confirms)
            .with_argument("canary", canary.join(", "))
            .with_argument("forced", force);
        check_comment(&comment)?;
        let refused = |cause, status| self.policy_refused(&administrator, cause, status);
        let within = Duration::from_millis(confirm_within_ms);
        check_confirmation_options(way_back.is_some(), within, confirms, &canary, abandon_after)?;
        let canary = self.canary(&canary, abandon_after)?;
        let now_unix_ms = self.context.clock.unix_ms();
        let checked = self.check_both(&administrator, policy, way_back, canary.as_ref(), force);
        let (accepted, way_back) = checked.await?;
        let record = accepted.record(&comment, &administrator, now_unix_ms);
        let (highest, lost) = {
            let state = self.context.store.state();
            (
                state.last_used_policy(),
                self.context.managers.lost_policy(&state),
            )
        };
        policy_check::follows(record.version, highest, lost)
            .map_err(|refusal| refused("version", status_of_refusal(&refusal)))?;
        let mut _preparation = None;
        if accepted.encrypts() {
            let prepared = self
                .prepare_encryption(&record, canary.is_some(), force)
                .await;
            _preparation = Some(prepared.map_err(|status| refused("format", status))?);
        }
        let cluster = accepted.cluster();
        let mut files = NewFiles::from(accepted.into_files());
        files.deltas = deltas;
        if !force {
            let kept = self.check_keeps_quarantines(&files.policy).await;
            kept.map_err(|status| refused("check", status))?;
        }
        let act = act.with_argument("signers", self.signers_of(&files.policy).await?);
        let mut trial = None;
        if let Some(accepted) = way_back {
            let way_back = accepted.record("", &administrator, now_unix_ms);
            files.way_back = Some(Arc::new(accepted.into_files()));
            // The time to confirm the policy starts after the server's checks, which are slow for a large policy.
            let deadline = self.context.clock.deadline(within);
            trial = Some(Box::new(Trial {
                way_back,
                deadline,
                canary,
            }));
        }
        let act = act.with_argument("source_sha256", hex::encode(record.source_sha256));
        let command = act.command(Command::AddPolicy {
            record: record.clone(),
            cluster,
            trial,
            confirms: (confirms != 0).then_some(confirms),
        });
        // Subscribe before the policy is stored, or a fast node's answer would be missed.
        let changes = self.context.managers.changes();
        self.context
            .store
            .propose(command, Some(files))
            .await
            .map_err(|error| refused(cause_of(&error), status_of(&error)))?;
        self.metrics.policies.inc();
        tracing::info!(
            administrator,
            version = record.version,
            mode = mode_of(&record),
            rules = record.rules,
            confirm_within = ?within,
            confirms,
            "policy applied"
        );
        Ok(self.watch(record.version, wait, changes))
    }

    pub(super) async fn handle_take_policy_back(
        &self,
        request: Request<v1::TakePolicyBackRequest>,
    ) -> Result<Response<ResponseStream<ApplyPolicyProgress>>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let v1::TakePolicyBackRequest {
            version,
            comment,
            wait,
        } = request.into_inner();
        let act = act
            .with_argument("version", version)
            .with_argument("comment", &comment);
        check_comment(&comment)?;
        let changes = self.context.managers.changes();
        let command = act.command(Command::TakePolicyBack {
            version,
            by: Some(administrator.clone()),
            comment,
            now_unix_ms: self.context.clock.unix_ms(),
        });
        let outcome = self.context.store.propose(command, None).await?;
        let Outcome::PolicyTakenBack { way_back } = outcome else {
            return Err(unexpected(&outcome));
        };
        tracing::info!(
            administrator,
            version,
            rollback_policy = way_back,
            "policy rolled back"
        );
        Ok(self.watch(way_back, wait, changes))
    }

    /// The names of the signers of a verified policy.
    async fn signers_of(&self, policy: &Arc<PolicyFiles>) -> Result<String, Status> {
        let signers = self.context.store.state().signers().clone();
        // A sole signer must have signed the policy, which saves hashing a large image again.
        if let [only] = signers.list() {
            return Ok(only.name.clone());
        }
        let policy = policy.clone();
        let names = move || {
            signers
                .who_signed(&policy.image, &policy.signature)
                .join(", ")
        };
        let names = tokio::task::spawn_blocking(names).await;
        names.map_err(|error| Status::internal(error.to_string()))
    }

    /// Counts and logs a rejected policy, and passes its status on.
    fn policy_refused(&self, administrator: &str, cause: &'static str, status: Status) -> Status {
        self.metrics
            .policies_refused
            .get_or_create(&Cause { cause })
            .inc();
        tracing::warn!(
            administrator,
            cause,
            message = status.message(),
            "policy rejected"
        );
        status
    }

    /// Runs the checks on a policy and its rollback policy that do not depend on the version history.
    async fn check_both(
        &self,
        administrator: &str,
        policy: RequestPolicy,
        way_back: Option<RequestPolicy>,
        canary: Option<&Canary>,
        force: bool,
    ) -> Result<(AcceptedPolicy, Option<AcceptedPolicy>), Status> {
        let refused = |cause, status| self.policy_refused(administrator, cause, status);
        let check = |status| refused("check", status);
        // The checker caches the last document that it read. The rollback policy leaves that document unchanged, so it
        // goes first, and the new policy stays cached for the next request.
        let way_back = match way_back {
            Some(way_back) => Some(self.check(way_back).await.map_err(check)?),
            None => None,
        };
        let mut accepted = self.check(policy).await.map_err(check)?;
        self.check_defaults(&accepted)
            .await
            .map_err(|status| refused("format", status))?;
        if accepted.needs_pod_networks() && self.context.store.state().kubernetes().is_none() {
            return Err(check(Status::failed_precondition(
                "the policy selects pods, but the cluster does not know the pod networks; run `dsictl net kubernetes` first",
            )));
        }
        self.check_nodes_support(&accepted, canary, force)
            .await
            .map_err(|status| refused("format", status))?;
        if !force && !self.context.fail_safe_ports.is_empty() {
            accepted = self.hold_open(accepted).await.map_err(check)?;
        }
        Ok((accepted, way_back))
    }

    /// Checks a policy on a blocking thread, so that the server's other work continues.
    async fn check(&self, sent: RequestPolicy) -> Result<AcceptedPolicy, Status> {
        let offer = match sent {
            RequestPolicy::Whole(bundle) => SubmittedPolicy::Whole(bundle),
            RequestPolicy::Delta(delta) => {
                let version = delta.base_version;
                let base = self.context.store.policy_files(version).await;
                let base = base.map_err(|error| error.to_string());
                let base =
                    base.and_then(|base| base.ok_or(format!("base policy {version} not found")));
                SubmittedPolicy::Delta(
                    delta,
                    base.map_err(|why| status_of_refusal(&PolicyError::Delta(why)))?,
                )
            }
        };
        let (signers, cluster) = {
            let state = self.context.store.state();
            (state.signers().clone(), state.cluster().uuid)
        };
        let checker = self.checker.clone();
        let store = self.context.store.clone();
        let runtime = tokio::runtime::Handle::current();
        let check = move || {
            checker.check(offer, &signers, cluster, |policy| {
                runtime.block_on(policy_check::is_stored(&*store, policy))
            })
        };
        let accepted = tokio::task::spawn_blocking(check)
            .await
            .map_err(|error| Status::internal(error.to_string()))?
            .map_err(|refusal| status_of_refusal(&refusal))?;
        let form = match accepted.was_read_in_part() {
            true => Form::DELTA,
            false => Form::WHOLE,
        };
        self.metrics.policies_read.get_or_create(&form).inc();
        Ok(accepted)
    }

    /// The lockout check: refuses a policy that blocks a fail-safe port, and returns any other policy unchanged.
    async fn hold_open(&self, accepted: AcceptedPolicy) -> Result<AcceptedPolicy, Status> {
        let version = self.context.store.state().newest_policy();
        let files = self.context.store.policy_files(version).await;
        let in_force = files.map_err(|error| Status::internal(error.to_string()))?;
        let in_force = in_force.map(|files| (version, files));
        let ports = self.context.fail_safe_ports.clone();
        let now = u64::try_from(self.context.clock.unix_ms() / 1000).unwrap_or(0);
        tokio::task::spawn_blocking(move || {
            policy_check::hold_open(&accepted, in_force, &ports, now).map(|()| accepted)
        })
        .await
        .map_err(|error| Status::internal(error.to_string()))?
        .map_err(|refusal| status_of_refusal(&refusal))
    }

    /// Refuses a policy that some of the nodes that would get it cannot read.
    async fn check_nodes_support(
        &self,
        accepted: &AcceptedPolicy,
        canary: Option<&Canary>,
        force: bool,
    ) -> Result<(), Status> {
        let format = accepted.image_format();
        if format <= PREVIOUS_IMAGE_FORMAT {
            return Ok(());
        }
        let version = self.context.store.state().newest_policy();
        let in_force = self.context.store.policy_files(version).await;
        let in_force = in_force.map_err(|error| Status::internal(error.to_string()))?;
        // Offline nodes block only the first policy that uses a new image format.
        let in_force = in_force.as_deref();
        let is_first = !in_force.is_some_and(|files| accepted.has_format_of(files));
        self.check_format(format, canary, is_first && !force)
    }

    fn check_format(
        &self,
        format: u32,
        canary: Option<&Canary>,
        include_offline: bool,
    ) -> Result<(), Status> {
        let state = self.context.store.state();
        let nodes = state.admitted();
        let nodes = nodes.filter(|node| canary.is_none_or(|it| it.nodes.contains(&node.snid)));
        format_check::check(format, nodes, &self.context.managers, include_offline)
            .map_err(|refusal| Status::failed_precondition(refusal.to_string()))
    }

    /// Resolves the node names of a request's canary. Returns `None` if there are no names.
    fn canary(&self, names: &[String], abandon_after: u64) -> Result<Option<Canary>, Status> {
        let state = self.context.store.state();
        let nodes = names.iter().map(|name| match state.node_named(name) {
            Some(node) => Ok(node.snid),
            None => Err(status_of_rejection(&Rejection::NoSuchNode {
                name: name.clone(),
            })),
        });
        let nodes = nodes.collect::<Result<_, _>>()?;
        Ok((!names.is_empty()).then_some(Canary {
            nodes,
            abandon_after,
        }))
    }

    /// Reports the rollout of a stored policy: once, or with `wait` until the rollout is done.
    fn watch(
        &self,
        version: u64,
        wait: bool,
        changes: broadcast::Receiver<SnId>,
    ) -> Response<ResponseStream<ApplyPolicyProgress>> {
        if wait {
            return self.follow("the policy", |context, answers| {
                report_progress(context, version, changes, answers)
            });
        }
        let progress = progress(&self.context, version);
        let only = ApplyPolicyProgress {
            version,
            node: None,
            enforcing: progress.enforcing,
            expected: progress.expected,
            done: true,
        };
        Response::new(Box::pin(tokio_stream::once(Ok(only))))
    }
}

fn check_comment(comment: &str) -> Result<(), Status> {
    if comment.len() > MAX_COMMENT || comment.chars().any(char::is_control) {
        return Err(Status::invalid_argument(format!(
            "the comment must be one line of at most {MAX_COMMENT} bytes"
        )));
    }
    Ok(())
}

/// Checks that a request's options for confirm-or-roll-back fit together.
fn check_confirmation_options(
    has_rollback: bool,
    within: Duration,
    confirms: u64,
    canary: &[String],
    abandon_after: u64,
) -> Result<(), Status> {
    if confirms != 0 && has_rollback {
        return Err(Status::invalid_argument(
            "a confirmation is final and cannot have a rollback policy",
        ));
    }
    if has_rollback == within.is_zero() || within > MAX_CONFIRM {
        return Err(Status::invalid_argument(format!(
            "a policy that requires confirmation needs both a rollback policy and a timeout of at most {} seconds",
            MAX_CONFIRM.as_secs()
        )));
    }
    if !has_rollback && !canary.is_empty() || canary.is_empty() && abandon_after > 0 {
        return Err(Status::invalid_argument(
            "a canary requires a rollback policy, and a denial limit requires a canary",
        ));
    }
    Ok(())
}

/// The metrics label for a policy that the store did not accept.
fn cause_of(error: &ProposeError) -> &'static str {
    match error {
        ProposeError::Rejected(Rejection::VersionNotRising { .. }) => "version",
        ProposeError::Rejected(_) => "state",
        ProposeError::Store(_) => "store",
    }
}

/// The rollout progress of a policy among its target nodes: the canary if there is one, else all nodes.
fn progress(context: &Context, version: u64) -> Progress {
    let state = context.store.state();
    let pending = state.pending().filter(|pending| pending.version == version);
    let canary = pending.and_then(|pending| pending.canary.as_ref());
    context.managers.progress(
        version,
        state.highest_policy(),
        canary.map(|canary| &canary.nodes),
    )
}

/// Streams each node's progress until all connected nodes enforce the policy or have refused it.
async fn report_progress(
    context: Context,
    version: u64,
    mut changes: broadcast::Receiver<SnId>,
    answers: mpsc::Sender<Result<ApplyPolicyProgress, Status>>,
) {
    let mut changed = vec![None];
    loop {
        let progress = progress(&context, version);
        for (at, snid) in changed.iter().enumerate() {
            let node = snid.and_then(|snid| {
                let state = context.store.state();
                let has_refused =
                    context
                        .managers
                        .has_refused(snid, version, state.highest_policy());
                let mut node = context.managers.describe(&state, state.nodes().get(&snid)?);
                // Hide an unrelated error: if a node lacks the policy, clients take its error to mean that it refused
                // the policy.
                if !has_refused && node.policy_version < version {
                    node.last_error.clear();
                }
                Some(node)
            });
            let done = progress.is_done() && at + 1 == changed.len();
            let message = ApplyPolicyProgress {
                version,
                node,
                enforcing: progress.enforcing,
                expected: progress.expected,
                done,
            };
            if answers.send(Ok(message)).await.is_err() || done {
                return;
            }
        }
        // Each progress report counts all nodes, so pause for longer in a larger cluster.
        tokio::time::sleep(Duration::from_micros(progress.expected.into())).await;
        let first = tokio::select! {
            first = changes.recv() => first,
            () = answers.closed() => return,
        };
        if first == Err(broadcast::error::RecvError::Closed) {
            return;
        }
        changed = vec![first.ok()];
        changed.extend((0..changes.len()).map_while(|_| changes.try_recv().ok().map(Some)));
    }
}
