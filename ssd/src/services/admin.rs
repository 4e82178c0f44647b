//! What an administrator can ask.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use dsi_engine::Phase;
use dsi_proto::pki::{self};
use dsi_proto::policy::MAX_CONFIRM;
use dsi_proto::tls;
use dsi_proto::token::TokenSecret;
use dsi_proto::v1::admin_server::Admin;
use dsi_proto::v1::{self, ApplyPolicyProgress, AuditEvent};
use sha2::{Digest as _, Sha256};
use tokio::sync::{broadcast, mpsc};
use tokio_stream::Stream;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::gate::Acting;
use super::{demands, journal, status_of, status_of_refusal, status_of_rejection};
use crate::audit::HistoryError;
use crate::backup;
use crate::ca;
use crate::clock::Clock;
use crate::formats;
use crate::hub::Progress;
use crate::journal::hex;
use crate::metrics::{Cause, Form, Metrics};
use crate::policies::{self, AcceptedPolicy, Checker, Offer, Refusal};
use crate::rotation::{self, BeginError};
use crate::session::Context;
use crate::state::{
    Canary, Command, Outcome, Pending, PolicyRecord, Rejection, SnId, Standing, State, Trial,
};
use crate::store::{NewFiles, ProposeError};

/// Longest comment of a policy.
const MAX_COMMENT: usize = 4096;

/// Events of the audit's files that wait for who reads them.
const READ_AHEAD: usize = 64;

/// A report names all nodes: one for each node's answer would grow with the square of their number.
const BETWEEN_REPORTS: Duration = Duration::from_millis(20);

/// How long a join token is good unless asked otherwise.
const DEFAULT_TTL: Duration = Duration::from_secs(60 * 60);

/// Longest life of a join token.
const MAX_TTL: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The same of a server's, which buys the CA's key, and of an administrator's.
const MAX_SERVER_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// What the interceptor has put into a request.
pub(super) fn extension<E: Clone + Send + Sync + 'static, T>(
    request: &Request<T>,
) -> Result<E, Status> {
    request
        .extensions()
        .get::<E>()
        .cloned()
        .ok_or_else(|| Status::unauthenticated("the caller is not known"))
}

/// The service.
pub struct AdminService {
    /// State, managers, audit and time.
    pub context: Context,
    /// Counters.
    pub metrics: Arc<Metrics>,
    /// Who certifies.
    pub ca: ca::Current,
    /// Who checks policies.
    pub checker: Arc<Checker>,
    /// TCP ports that no policy may cut off.
    pub fail_safe_ports: Vec<u16>,
    /// When the server started.
    pub started_unix_ms: i64,
    /// Ends streams when the server stops.
    pub shutdown: CancellationToken,
}

pub(super) type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

fn mode_of(record: &PolicyRecord) -> &'static str {
    if record.enforcing {
        "enforcing"
    } else {
        "permissive"
    }
}

/// What is known about a policy, and what has become of it.
fn info_of(state: &State, clock: &Clock, record: &PolicyRecord) -> v1::PolicyInfo {
    let (way_back_of, unused, confirms) = match record.standing {
        Standing::Plain | Standing::Trial => (0, false, 0),
        Standing::WayBack { of, taken } => (of, !taken, 0),
        Standing::Confirmation { of } => (0, false, of),
    };
    let pending = state
        .pending()
        .filter(|pending| pending.version == record.version);
    v1::PolicyInfo {
        way_back_of,
        unused,
        confirms,
        unconfirmed_ms: pending.map_or(0, |pending| left_ms(clock, pending)),
        taken_back_by: state.taken_back_by(record.version).unwrap_or(0),
        confirmed_by: state.confirmed_by(record.version).unwrap_or(0),
        version: record.version,
        mode: mode_of(record).to_owned(),
        label: record.label.clone(),
        comment: record.comment.clone(),
        applied_by: record.applied_by.clone(),
        applied_unix_ms: record.applied_unix_ms,
        rules: record.rules,
        image_bytes: record.image_bytes,
        source_sha256: record.source_sha256.to_vec(),
    }
}

/// How long a policy waits for its confirmation yet; at least 1, for until it is taken back it waits.
fn left_ms(clock: &Clock, pending: &Pending) -> u64 {
    let left = clock.left(&pending.deadline).as_millis();
    u64::try_from(left).unwrap_or(u64::MAX).max(1)
}

fn check_comment(comment: &str) -> Result<(), Status> {
    if comment.len() > MAX_COMMENT || comment.chars().any(char::is_control) {
        return Err(Status::invalid_argument(format!(
            "the comment is not one line of at most {MAX_COMMENT} bytes"
        )));
    }
    Ok(())
}

/// How long a join token is good, which is no longer than `most`.
fn life_of_token(seconds: i64, most: Duration) -> Result<Duration, Status> {
    if seconds == 0 {
        return Ok(DEFAULT_TTL);
    }
    let ttl = u64::try_from(seconds).ok().map(Duration::from_secs);
    ttl.filter(|ttl| *ttl <= most).ok_or_else(|| {
        Status::invalid_argument(format!(
            "such a join token lives 1 to {} seconds",
            most.as_secs()
        ))
    })
}

/// A policy in a request.
enum Sent {
    Whole(v1::PolicyBundle),
    Delta(v1::PolicyDelta),
}

impl Sent {
    /// The policy of a request, and its way back.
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
            (None, _, []) => Err(Status::invalid_argument("the request holds no policy")),
            _ => Err(Status::invalid_argument(
                "a policy and its way back come both whole, or as one delta each",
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

/// Checks that a request's options for confirm-or-roll-back fit together.
fn check_trial_options(
    has_way_back: bool,
    within: Duration,
    confirms: u64,
    canary: &[String],
    abandon_after: u64,
) -> Result<(), Status> {
    if confirms != 0 && has_way_back {
        return Err(Status::invalid_argument(
            "a confirmation is for good: it cannot have a way back itself",
        ));
    }
    if has_way_back == within.is_zero() || within > MAX_CONFIRM {
        return Err(Status::invalid_argument(format!(
            "a policy that has to be confirmed needs a way back, and a time of at most {} seconds",
            MAX_CONFIRM.as_secs()
        )));
    }
    if !has_way_back && !canary.is_empty() || canary.is_empty() && abandon_after > 0 {
        return Err(Status::invalid_argument(
            "a canary needs a way back, and only a canary is abandoned for its refusals",
        ));
    }
    Ok(())
}

/// The metrics label for a policy that the store did not take.
fn cause_of(error: &ProposeError) -> &'static str {
    match error {
        ProposeError::Rejected(Rejection::VersionNotRising { .. }) => "version",
        ProposeError::Rejected(_) => "state",
        ProposeError::Store(_) => "store",
    }
}

impl AdminService {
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
            "a policy was refused"
        );
        status
    }

    /// Runs all checks on a policy and its rollback policy that need neither's place in the history.
    async fn check_both(
        &self,
        administrator: &str,
        policy: Sent,
        way_back: Option<Sent>,
        canary: Option<&Canary>,
        force: bool,
    ) -> Result<(AcceptedPolicy, Option<AcceptedPolicy>), Status> {
        let refused = |cause, status| self.policy_refused(administrator, cause, status);
        let check = |status| refused("check", status);
        // In the order in which they change the document that was read last: not at all, and then for what is to come.
        let way_back = match way_back {
            Some(way_back) => Some(self.check(way_back).await.map_err(check)?),
            None => None,
        };
        let mut accepted = self.check(policy).await.map_err(check)?;
        self.check_format(&accepted, canary, force)
            .await
            .map_err(|status| refused("format", status))?;
        if !force && !self.fail_safe_ports.is_empty() {
            accepted = self.hold_open(accepted).await.map_err(check)?;
        }
        Ok((accepted, way_back))
    }

    /// Checks a policy, beside what else the server does.
    async fn check(&self, sent: Sent) -> Result<AcceptedPolicy, Status> {
        let offer = match sent {
            Sent::Whole(bundle) => Offer::Whole(bundle),
            Sent::Delta(delta) => {
                let version = delta.base_version;
                let base = self.context.store.policy_files(version).await;
                let base = base.map_err(|error| error.to_string());
                let base =
                    base.and_then(|base| base.ok_or(format!("there is no policy {version}")));
                Offer::Delta(
                    delta,
                    base.map_err(|why| status_of_refusal(&Refusal::Delta(why)))?,
                )
            }
        };
        let (signers, cluster) = {
            let state = self.context.store.state();
            (state.signers().clone(), state.cluster().uuid)
        };
        let checker = self.checker.clone();
        let accepted = tokio::task::spawn_blocking(move || checker.check(offer, &signers, cluster))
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

    /// Refuses a policy that cuts off a port that none may, and gives another one back.
    async fn hold_open(&self, accepted: AcceptedPolicy) -> Result<AcceptedPolicy, Status> {
        let version = self.context.store.state().newest_policy();
        let files = self.context.store.policy_files(version).await;
        let in_force = files.map_err(|error| Status::internal(error.to_string()))?;
        let in_force = in_force.map(|files| (version, files));
        let ports = self.fail_safe_ports.clone();
        let now = u64::try_from(self.context.clock.unix_ms() / 1000).unwrap_or(0);
        tokio::task::spawn_blocking(move || {
            policies::hold_open(&accepted, in_force, &ports, now).map(|()| accepted)
        })
        .await
        .map_err(|error| Status::internal(error.to_string()))?
        .map_err(|refusal| status_of_refusal(&refusal))
    }

    /// Refuses a policy that some of the nodes that would get it cannot read.
    async fn check_format(
        &self,
        accepted: &AcceptedPolicy,
        canary: Option<&Canary>,
        force: bool,
    ) -> Result<(), Status> {
        let format = accepted.image_format();
        if format <= dsi_proto::UNREPORTED_IMAGE_FORMAT {
            return Ok(());
        }
        let version = self.context.store.state().newest_policy();
        let in_force = self.context.store.policy_files(version).await;
        let in_force = in_force.map_err(|error| Status::internal(error.to_string()))?;
        // Offline nodes hold up only the first policy of a format.
        let is_first = !in_force.is_some_and(|files| accepted.has_format_of(&files));
        let state = self.context.store.state();
        let nodes = state.admitted();
        let nodes = nodes.filter(|node| canary.is_none_or(|it| it.nodes.contains(&node.snid)));
        formats::check(format, nodes, &self.context.hub, is_first && !force)
            .map_err(|refusal| Status::failed_precondition(refusal.to_string()))
    }

    /// Tells what becomes of a policy that is stored.
    fn watch(
        &self,
        version: u64,
        wait: bool,
        changes: broadcast::Receiver<SnId>,
    ) -> Response<Answers<ApplyPolicyProgress>> {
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

    /// Who has a policy before it is confirmed, unless all have it.
    fn names(&self, state: &State, pending: &Pending) -> Vec<String> {
        let canary = pending.canary.iter().flat_map(|canary| &canary.nodes);
        let name = |snid: &SnId| match state.nodes().get(snid) {
            Some(node) => node.name.clone(),
            // It stays a canary: without a name all would be meant.
            None => format!("SnID {snid} (removed)"),
        };
        canary.map(name).collect()
    }

    /// The canary that a request names.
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

    fn nodes(&self) -> Vec<v1::Node> {
        let state = self.context.store.state();
        state
            .nodes()
            .values()
            .map(|node| self.context.hub.describe(&state, node))
            .collect()
    }

    /// Streams what `report` tells until it has told all, or the server stops: `what` is stored all the same.
    pub(super) fn follow<T, F>(
        &self,
        what: &'static str,
        report: impl FnOnce(Context, mpsc::Sender<Result<T, Status>>) -> F,
    ) -> Response<Answers<T>>
    where
        T: Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let (answers, answered) = mpsc::channel(16);
        let shutdown = self.shutdown.clone();
        let reported = report(self.context.clone(), answers.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = shutdown.cancelled() => {
                    let stops = format!("the server stops; {what} is stored");
                    // Whoever waits may be gone already.
                    let _ = answers.send(Err(Status::unavailable(stops))).await;
                }
                () = reported => {}
            }
        });
        Response::new(Box::pin(ReceiverStream::new(answered)))
    }
}

/// How far a policy has come, among those that are to have it.
fn progress(context: &Context, version: u64) -> Progress {
    let state = context.store.state();
    let pending = state.pending().filter(|pending| pending.version == version);
    let canary = pending.and_then(|pending| pending.canary.as_ref());
    context.hub.progress(
        version,
        state.highest_policy(),
        canary.map(|canary| &canary.nodes),
    )
}

/// Tells of each node's change until all connected nodes enforce the policy or have refused it.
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
                Some(context.hub.describe(&state, state.nodes().get(&snid)?))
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
        // All nodes are counted each time.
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

/// Names of the members that are not in quarantine, by whether their kernels have a node map: those that do, those that are connected and do not,
/// and those that are away.
pub(super) fn having(
    context: &Context,
    node_map_version: u64,
    is: impl Fn(SnId) -> bool,
) -> [Vec<String>; 3] {
    let connected = context.hub.connected();
    let [mut done, mut waiting, mut away] = [const { Vec::new() }; 3];
    let state = context.store.state();
    for member in state.admitted().filter(|node| is(node.snid)) {
        let list = match connected.get(&member.snid) {
            Some(report) if report.node_map_version >= node_map_version => &mut done,
            Some(_) => &mut waiting,
            None => &mut away,
        };
        list.push(member.name.clone());
    }
    [done, waiting, away]
}

/// Who of the members refuses an expelled node, since their kernels have a node map without it.
fn expulsion(context: &Context, node: &v1::Node, node_map_version: u64) -> v1::RemoveNodeProgress {
    let [refusing, waiting, away] = having(context, node_map_version, |_| true);
    v1::RemoveNodeProgress {
        node: Some(node.clone()),
        done: waiting.is_empty(),
        refusing,
        waiting,
        away,
    }
}

/// Which of these nodes' kernels are in the phase that a node map says.
fn phase(context: &Context, snids: &[SnId], node_map_version: u64) -> v1::SetPhaseProgress {
    let [done, waiting, away] = having(context, node_map_version, |snid| snids.contains(&snid));
    v1::SetPhaseProgress {
        finished: waiting.is_empty(),
        done,
        waiting,
        away,
    }
}

/// The nodes that know more changes of the signers than this server. They will not follow its next one.
fn strays(context: &Context) -> BTreeSet<SnId> {
    let known = context.store.state().signers().version();
    let connected = context.hub.connected().into_iter();
    connected
        .filter(|(_, report)| report.known_signers_version > known)
        .map(|(snid, _)| snid)
        .collect()
}

/// Whose kernels believe the new signers, and no others. What `strays` believe is something else, whatever its version.
fn signers_known(
    context: &Context,
    version: u64,
    strays: &BTreeSet<SnId>,
) -> v1::ChangeSignersProgress {
    let connected = context.hub.connected();
    let mut progress = v1::ChangeSignersProgress {
        version,
        ..v1::ChangeSignersProgress::default()
    };
    progress.finished = true;
    for member in context.store.state().admitted() {
        let strays = strays.contains(&member.snid);
        let list = match connected.get(&member.snid) {
            Some(report) if report.signers_version >= version && !strays => &mut progress.done,
            Some(_) => {
                progress.finished &= strays;
                &mut progress.waiting
            }
            None => &mut progress.away,
        };
        list.push(member.name.clone());
    }
    progress
}

/// Tells how far something has come, with each node's change, until it is done.
pub(super) async fn report<P: Clone + PartialEq>(
    how_far: impl Fn() -> P,
    is_done: impl Fn(&P) -> bool,
    mut changes: broadcast::Receiver<SnId>,
    answers: mpsc::Sender<Result<P, Status>>,
) {
    let mut told = None;
    loop {
        // What has changed until now is seen now.
        changes = changes.resubscribe();
        let progress = how_far();
        let done = is_done(&progress);
        if told.as_ref() != Some(&progress) {
            told = Some(progress.clone());
            if answers.send(Ok(progress)).await.is_err() {
                return;
            }
        }
        if done {
            return;
        }
        tokio::time::sleep(BETWEEN_REPORTS).await;
        tokio::select! {
            changed = changes.recv() => if let Err(broadcast::error::RecvError::Closed) = changed { return },
            () = answers.closed() => return,
        }
    }
}

#[tonic::async_trait]
impl Admin for AdminService {
    type ApplyPolicyStream = Answers<ApplyPolicyProgress>;
    type TakePolicyBackStream = Answers<ApplyPolicyProgress>;
    type RotateKeysStream = Answers<v1::RotateKeysProgress>;
    type SetPhaseStream = Answers<v1::SetPhaseProgress>;
    type ChangeSignersStream = Answers<v1::ChangeSignersProgress>;
    type RemoveNodeStream = Answers<v1::RemoveNodeProgress>;

    type SetQuarantineStream = Answers<v1::SetQuarantineProgress>;
    type TailAuditStream = Answers<AuditEvent>;
    type ReadAuditStream = Answers<AuditEvent>;
    type BackUpStream = Answers<v1::BackUpPart>;
    type ReadJournalStream = Answers<v1::JournalEntry>;

    async fn get_status(
        &self,
        _: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::GetStatusResponse>, Status> {
        let nodes = self.nodes();
        let state = self.context.store.state();
        let newest = state.policies().get(&state.newest_policy());
        let pending = state.pending().map(|pending| v1::PendingPolicy {
            version: pending.version,
            way_back: pending.way_back,
            left_ms: left_ms(&self.context.clock, pending),
            canary: self.names(&state, pending),
            abandon_after: pending.canary.as_ref().map_or(0, |c| c.abandon_after),
            refusals: self.context.audit.refusals(
                pending.version,
                pending
                    .canary
                    .as_ref()
                    .map_or(&BTreeSet::new(), |c| &c.nodes),
            ),
        });
        Ok(Response::new(v1::GetStatusResponse {
            cluster_name: state.cluster().name.clone(),
            cluster_uuid: state.cluster().uuid.as_bytes().to_vec(),
            server_version: env!("CARGO_PKG_VERSION").to_owned(),
            policy_version: state.newest_policy(),
            mode: newest.map_or("no-policy", mode_of).to_owned(),
            key_epoch: state.key_epochs().active,
            nodes,
            started_unix_ms: self.started_unix_ms,
            next_key_epoch: state.key_epochs().next.unwrap_or(0),
            highest_policy_version: state.highest_policy(),
            pending,
            journal_head: state.journal().to_string(),
            fail_safe_ports: self
                .fail_safe_ports
                .iter()
                .copied()
                .map(u32::from)
                .collect(),
        }))
    }

    async fn apply_policy(
        &self,
        request: Request<v1::ApplyPolicyRequest>,
    ) -> Result<Response<Self::ApplyPolicyStream>, Status> {
        let (administrator, act) = Acting::of(&request)?;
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
        let (policy, way_back) = Sent::of(policy, way_back, &deltas)?;
        let act = act
            .saying("version", policy.version())
            .saying("comment", &comment)
            .saying("confirm_within_ms", confirm_within_ms)
            .saying("confirms", confirms)
            .saying("canary", canary.join(", "))
            .saying("forced", force);
        check_comment(&comment)?;
        let refused = |cause, status| self.policy_refused(&administrator, cause, status);
        let within = Duration::from_millis(confirm_within_ms);
        check_trial_options(way_back.is_some(), within, confirms, &canary, abandon_after)?;
        let canary = self.canary(&canary, abandon_after)?;
        let now_unix_ms = self.context.clock.unix_ms();
        let checked = self.check_both(&administrator, policy, way_back, canary.as_ref(), force);
        let (accepted, way_back) = checked.await?;
        let record = accepted.record(&comment, &administrator, now_unix_ms);
        let (highest, lost) = {
            let state = self.context.store.state();
            (state.highest_policy(), self.context.hub.lost_policy(&state))
        };
        policies::follows(record.version, highest, lost)
            .map_err(|refusal| refused("version", status_of_refusal(&refusal)))?;
        let cluster = accepted.cluster();
        let mut files = NewFiles::from(accepted.into_files());
        files.deltas = deltas;
        let mut trial = None;
        if let Some(accepted) = way_back {
            let way_back = accepted.record("", &administrator, now_unix_ms);
            files.way_back = Some(Arc::new(accepted.into_files()));
            // From when all has been checked: a large policy takes its time.
            let deadline = self.context.clock.deadline(within);
            trial = Some(Box::new(Trial {
                way_back,
                deadline,
                canary,
            }));
        }
        let act = act.saying("source_sha256", hex(&record.source_sha256));
        let command = act.command(Command::AddPolicy {
            record: record.clone(),
            cluster,
            trial,
            confirms: (confirms != 0).then_some(confirms),
        });
        // From before it is stored, or a fast node's answer would be missed.
        let changes = self.context.hub.changes();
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

    async fn take_policy_back(
        &self,
        request: Request<v1::TakePolicyBackRequest>,
    ) -> Result<Response<Self::TakePolicyBackStream>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        let v1::TakePolicyBackRequest {
            version,
            comment,
            wait,
        } = request.into_inner();
        let act = act.saying("version", version).saying("comment", &comment);
        check_comment(&comment)?;
        let changes = self.context.hub.changes();
        let command = act.command(Command::TakePolicyBack {
            version,
            by: Some(administrator.clone()),
            comment,
            now_unix_ms: self.context.clock.unix_ms(),
        });
        let outcome = self.context.store.propose(command, None).await;
        let outcome = outcome.map_err(|error| status_of(&error))?;
        let Outcome::PolicyTakenBack { way_back } = outcome else {
            return Err(Status::internal(format!("the store answered {outcome:?}")));
        };
        tracing::info!(administrator, version, way_back, "policy taken back");
        Ok(self.watch(way_back, wait, changes))
    }

    async fn get_policy(
        &self,
        request: Request<v1::GetPolicyRequest>,
    ) -> Result<Response<v1::GetPolicyResponse>, Status> {
        let wanted = request.into_inner().version;
        let info = {
            let state = self.context.store.state();
            let version = if wanted == 0 {
                state.newest_policy()
            } else {
                wanted
            };
            let record = state.policies().get(&version);
            record.map(|record| info_of(&state, &self.context.clock, record))
        };
        let info = info.ok_or_else(|| match wanted {
            0 => Status::not_found("no policy has been applied yet"),
            version => Status::not_found(format!(
                "there is no policy version {version}; `dsictl policy history` lists them"
            )),
        })?;
        let files = self
            .context
            .store
            .policy_files(info.version)
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        let files = files.ok_or_else(|| {
            Status::data_loss(format!("the files of policy {} are missing", info.version))
        })?;
        let policy = v1::PolicyBundle {
            version: info.version,
            image: files.image.clone(),
            source: files.source.clone(),
            signature: files.signature.clone(),
        };
        Ok(Response::new(v1::GetPolicyResponse {
            info: Some(info),
            policy: Some(policy),
            takes_deltas: true,
        }))
    }

    async fn list_policies(
        &self,
        _: Request<v1::ListPoliciesRequest>,
    ) -> Result<Response<v1::ListPoliciesResponse>, Status> {
        let state = self.context.store.state();
        let clock = &self.context.clock;
        let records = state.policies().values().rev();
        let policies = records
            .map(|record| info_of(&state, clock, record))
            .collect();
        Ok(Response::new(v1::ListPoliciesResponse { policies }))
    }

    async fn create_join_token(
        &self,
        request: Request<v1::CreateJoinTokenRequest>,
    ) -> Result<Response<v1::CreateJoinTokenResponse>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        let v1::CreateJoinTokenRequest {
            name,
            snid,
            ttl_seconds,
            again,
            approval,
            demands,
        } = request.into_inner();
        let (demands, mut act) =
            demands::read(demands.unwrap_or_default(), act.saying("name", &name))?;
        if again {
            if !demands.addresses.is_empty() {
                return Err(Status::invalid_argument(
                    "a node that is let in again keeps its addresses",
                ));
            }
            act = act.saying("again", again);
        }
        if approval {
            act = act.saying("approval", approval);
        }
        pki::check_name(&name).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let ttl = life_of_token(ttl_seconds, MAX_TTL)?;
        let secret = TokenSecret::generate();
        let now_unix_ms = self.context.clock.unix_ms();
        let expires_unix_ms =
            now_unix_ms.saturating_add(i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX));
        let command = act.command(Command::CreateToken {
            name: name.clone(),
            snid: (snid != 0).then_some(snid),
            hash: Sha256::digest(secret.as_bytes()).into(),
            expires_unix_ms,
            created_by: administrator.clone(),
            again,
            approval,
            demands,
            now_unix_ms,
        });
        match self
            .context
            .store
            .propose(command, None)
            .await
            .map_err(|error| status_of(&error))?
        {
            Outcome::TokenCreated { snid } => {
                tracing::info!(administrator, node = name, snid, "join token made");
                Ok(Response::new(v1::CreateJoinTokenResponse {
                    token: secret.to_text().to_string(),
                    snid,
                    expires_unix_ms,
                    ca_der: self.ca.borrow().credentials.roots_der.clone(),
                    takes_demands: true,
                }))
            }
            other => Err(Status::internal(format!("the store answered {other:?}"))),
        }
    }

    async fn renew_certificate(
        &self,
        request: Request<v1::RenewCertificateRequest>,
    ) -> Result<Response<v1::RenewCertificateResponse>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        let cluster = self.context.store.state().cluster().uuid;
        let (_, former) = tls::require_administrator(&request, cluster)?;
        let certificate_der = self
            .another_certificate(administrator, act, &former)
            .await?;
        Ok(Response::new(v1::RenewCertificateResponse {
            certificate_der,
        }))
    }

    async fn list_roots(
        &self,
        _: Request<v1::ListRootsRequest>,
    ) -> Result<Response<v1::ListRootsResponse>, Status> {
        let roots = self.root_list().await?;
        Ok(Response::new(v1::ListRootsResponse { roots }))
    }

    async fn add_root(
        &self,
        request: Request<v1::AddRootRequest>,
    ) -> Result<Response<v1::AddRootResponse>, Status> {
        let (_, act) = Acting::of(&request)?;
        self.add_next_root(act, &request.get_ref().root_der).await?;
        Ok(Response::new(v1::AddRootResponse {}))
    }

    async fn retire_root(
        &self,
        request: Request<v1::RetireRootRequest>,
    ) -> Result<Response<v1::RetireRootResponse>, Status> {
        let (_, act) = Acting::of(&request)?;
        let cluster = self.context.store.state().cluster().uuid;
        let (_, caller) = tls::require_administrator(&request, cluster)?;
        self.retire(act, request.into_inner(), &caller).await?;
        Ok(Response::new(v1::RetireRootResponse {}))
    }

    async fn create_server_token(
        &self,
        request: Request<v1::CreateServerTokenRequest>,
    ) -> Result<Response<v1::CreateServerTokenResponse>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        let request = request.into_inner();
        let act = act.saying("name", &request.name);
        let ttl = life_of_token(request.ttl_seconds, MAX_SERVER_TTL)?;
        let made = self.server_token(administrator, act, request, ttl).await?;
        Ok(Response::new(made))
    }

    async fn create_administrator_token(
        &self,
        request: Request<v1::CreateAdministratorTokenRequest>,
    ) -> Result<Response<v1::CreateAdministratorTokenResponse>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        let request = request.into_inner();
        let act = act
            .saying("name", &request.name)
            .saying("roles", request.roles.join(", "));
        let ttl = life_of_token(request.ttl_seconds, MAX_SERVER_TTL)?;
        let made = self.administrator_token(administrator, act, request, ttl);
        Ok(Response::new(made.await?))
    }

    async fn list_administrators(
        &self,
        _: Request<v1::ListAdministratorsRequest>,
    ) -> Result<Response<v1::ListAdministratorsResponse>, Status> {
        let administrators = self.administrator_list();
        Ok(Response::new(v1::ListAdministratorsResponse {
            administrators,
        }))
    }

    async fn set_roles(
        &self,
        request: Request<v1::SetRolesRequest>,
    ) -> Result<Response<v1::SetRolesResponse>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        let request = request.into_inner();
        let act = act
            .saying("name", &request.name)
            .saying("roles", request.roles.join(", "));
        self.change_roles(administrator, act, request).await?;
        Ok(Response::new(v1::SetRolesResponse {}))
    }

    async fn remove_administrator(
        &self,
        request: Request<v1::RemoveAdministratorRequest>,
    ) -> Result<Response<v1::RemoveAdministratorResponse>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        let name = request.into_inner().name;
        let act = act.saying("name", &name);
        self.expel_administrator(administrator, act, name).await?;
        Ok(Response::new(v1::RemoveAdministratorResponse {}))
    }

    async fn list_servers(
        &self,
        _: Request<v1::ListServersRequest>,
    ) -> Result<Response<v1::ListServersResponse>, Status> {
        let servers = self.server_list();
        Ok(Response::new(v1::ListServersResponse { servers }))
    }

    async fn remove_server(
        &self,
        request: Request<v1::RemoveServerRequest>,
    ) -> Result<Response<v1::RemoveServerResponse>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        let name = request.into_inner().name;
        let act = act.saying("name", &name);
        self.expel_server(administrator, act, name).await?;
        Ok(Response::new(v1::RemoveServerResponse {}))
    }

    async fn back_up(
        &self,
        request: Request<v1::BackUpRequest>,
    ) -> Result<Response<Self::BackUpStream>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        // Nobody gets one of which the journal says nothing.
        let noted = self
            .context
            .store
            .propose(act.command(Command::Nothing), None);
        noted.await.map_err(|error| status_of(&error))?;
        tracing::warn!(administrator, "a backup is made, with the CA's key");
        let Context { store, clock, .. } = &self.context;
        let made = backup::make(&self.ca.borrow().founding, &**store, clock);
        Ok(Response::new(Box::pin(ReceiverStream::new(made))))
    }

    async fn list_nodes(
        &self,
        _: Request<v1::ListNodesRequest>,
    ) -> Result<Response<v1::ListNodesResponse>, Status> {
        let nodes = self.nodes();
        let state = self.context.store.state();
        let newcomers = state
            .newcomers()
            .map(|(name, token, newcomer)| v1::Newcomer {
                name: name.to_owned(),
                snid: token.snid,
                key: hex(&newcomer.key),
                from: newcomer.from.clone(),
                since_unix_ms: newcomer.since_unix_ms,
            });
        Ok(Response::new(v1::ListNodesResponse {
            nodes,
            newcomers: newcomers.collect(),
        }))
    }

    async fn approve_node(
        &self,
        request: Request<v1::ApproveNodeRequest>,
    ) -> Result<Response<v1::ApproveNodeResponse>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        let v1::ApproveNodeRequest { name, key } = request.into_inner();
        let act = act.saying("name", &name).saying("key", &key);
        let command = act.command(Command::ApproveNode {
            name: name.clone(),
            key,
        });
        let approved = self.context.store.propose(command, None).await;
        match approved.map_err(|error| status_of(&error))? {
            Outcome::Joined { snid } => {
                tracing::info!(administrator, node = name, snid, "node approved");
                Ok(Response::new(v1::ApproveNodeResponse { snid }))
            }
            other => Err(Status::internal(format!("the store answered {other:?}"))),
        }
    }

    async fn set_node_id(
        &self,
        request: Request<v1::SetNodeIdRequest>,
    ) -> Result<Response<v1::SetNodeIdResponse>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        let v1::SetNodeIdRequest { name, snid } = request.into_inner();
        let act = act.saying("name", &name).saying("snid", snid);
        let command = act.command(Command::SetTokenSnId {
            name: name.clone(),
            snid,
        });
        self.context
            .store
            .propose(command, None)
            .await
            .map_err(|error| status_of(&error))?;
        tracing::info!(administrator, node = name, snid, "node id set");
        let state = self.context.store.state();
        let node = match state.node_named(&name) {
            Some(node) => self.context.hub.describe(&state, node),
            None => v1::Node {
                snid,
                name,
                ..v1::Node::default()
            },
        };
        Ok(Response::new(v1::SetNodeIdResponse { node: Some(node) }))
    }

    async fn remove_node(
        &self,
        request: Request<v1::RemoveNodeRequest>,
    ) -> Result<Response<Self::RemoveNodeStream>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        let v1::RemoveNodeRequest { name } = request.into_inner();
        let node = {
            let state = self.context.store.state();
            state
                .node_named(&name)
                .map(|node| self.context.hub.describe(&state, node))
        };
        // From before it is stored, or a fast node's answer would be missed.
        let changes = self.context.hub.changes();
        let act = act.saying("name", &name);
        let command = act.command(Command::RemoveNode { name: name.clone() });
        let outcome = self.context.store.propose(command, None).await;
        let outcome = outcome.map_err(|error| status_of(&error))?;
        let Outcome::Removed {
            snid,
            node_map_version,
        } = outcome
        else {
            return Err(Status::internal(format!("the store answered {outcome:?}")));
        };
        // After it is stored: it finds no way back.
        self.context.hub.disconnect(snid);
        tracing::info!(administrator, node = name, snid, "node expelled");
        let node = v1::Node {
            snid,
            name,
            connected: false,
            ..node.unwrap_or_default()
        };
        Ok(self.follow("the expulsion", |context, answers| {
            let how_far = move || expulsion(&context, &node, node_map_version);
            report(how_far, |progress| progress.done, changes, answers)
        }))
    }

    async fn set_quarantine(
        &self,
        request: Request<v1::SetQuarantineRequest>,
    ) -> Result<Response<Self::SetQuarantineStream>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        self.set_quarantine_of(administrator, act, request.into_inner())
            .await
    }

    async fn set_phase(
        &self,
        request: Request<v1::SetPhaseRequest>,
    ) -> Result<Response<Self::SetPhaseStream>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        let v1::SetPhaseRequest { phase: name, names } = request.into_inner();
        let act = act.saying("phase", &name).saying("names", names.join(", "));
        let wanted = Phase::from_name(&name).ok_or_else(|| {
            let known: Vec<&str> = Phase::ALL.iter().map(|phase| phase.name()).collect();
            let known = known.join(", ");
            Status::invalid_argument(format!("there is no such phase; there are: {known}"))
        })?;
        // From before it is stored, or a fast node's answer would be missed.
        let changes = self.context.hub.changes();
        let command = act.command(Command::SetPhase {
            phase: wanted,
            names,
        });
        let outcome = self.context.store.propose(command, None).await;
        let outcome = outcome.map_err(|error| status_of(&error))?;
        let Outcome::PhaseSet {
            node_map_version,
            snids,
        } = outcome
        else {
            return Err(Status::internal(format!("the store answered {outcome:?}")));
        };
        tracing::info!(administrator, phase = name, nodes = ?snids, "phase set");
        Ok(self.follow("the phase", |context, answers| {
            let how_far = move || phase(&context, &snids, node_map_version);
            report(how_far, |progress| progress.finished, changes, answers)
        }))
    }

    async fn rotate_keys(
        &self,
        request: Request<v1::RotateKeysRequest>,
    ) -> Result<Response<Self::RotateKeysStream>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        let v1::RotateKeysRequest { force } = request.into_inner();
        let act = act.saying("forced", force);
        let watch = rotation::Watch::new(&self.context);
        let epoch =
            rotation::begin(&self.context, &act, force)
                .await
                .map_err(|error| match error {
                    BeginError::Propose(error) => status_of(&error),
                    BeginError::Answer(_) | BeginError::Random(_) => {
                        Status::internal(error.to_string())
                    }
                })?;
        tracing::info!(
            administrator,
            epoch,
            force,
            "the label keys are being changed"
        );
        Ok(self.follow("the change of keys", |context, answers| {
            rotation::report(context, epoch, watch, answers)
        }))
    }

    async fn get_signers(
        &self,
        _: Request<v1::GetSignersRequest>,
    ) -> Result<Response<v1::GetSignersResponse>, Status> {
        let changes = self.context.store.state().signers().after(0).to_vec();
        Ok(Response::new(v1::GetSignersResponse { changes }))
    }

    async fn change_signers(
        &self,
        request: Request<v1::ChangeSignersRequest>,
    ) -> Result<Response<Self::ChangeSignersStream>, Status> {
        let (administrator, act) = Acting::of(&request)?;
        let change = request.into_inner().change;
        let change =
            change.ok_or_else(|| Status::invalid_argument("the request holds no signers"))?;
        let strays = strays(&self.context);
        let act = act.saying("set_sha256", hex(&Sha256::digest(&change.set)));
        let in_force = self.context.store.state().newest_policy();
        let files = self.context.store.policy_files(in_force).await;
        let files = files.map_err(|error| Status::internal(error.to_string()))?;
        let command = act.command(Command::ChangeSigners {
            change,
            in_force,
            image_sha256: files.map(|files| Sha256::digest(&files.image).into()),
        });
        // From before it is stored, or a fast node's answer would be missed.
        let changes = self.context.hub.changes();
        let outcome = self.context.store.propose(command, None).await;
        let outcome = outcome.map_err(|error| status_of(&error))?;
        let Outcome::SignersChanged { version } = outcome else {
            return Err(Status::internal(format!("the store answered {outcome:?}")));
        };
        tracing::info!(administrator, version, "the policy signers have changed");
        Ok(
            self.follow("the change of the signers", |context, answers| {
                let how_far = move || signers_known(&context, version, &strays);
                report(how_far, |progress| progress.finished, changes, answers)
            }),
        )
    }

    async fn tail_audit(
        &self,
        request: Request<v1::TailAuditRequest>,
    ) -> Result<Response<Self::TailAuditStream>, Status> {
        let events = self
            .context
            .audit
            .subscribe(request.into_inner())
            .map_err(|error| Status::resource_exhausted(error.to_string()))?;
        Ok(Response::new(Box::pin(ReceiverStream::new(events).map(Ok))))
    }

    async fn read_audit(
        &self,
        request: Request<v1::ReadAuditRequest>,
    ) -> Result<Response<Self::ReadAuditStream>, Status> {
        let v1::ReadAuditRequest { id, node_snid } = request.into_inner();
        let (events, told) = mpsc::channel(READ_AHEAD);
        let answer = Response::new(Box::pin(ReceiverStream::new(told)) as Self::ReadAuditStream);
        let audit = self.context.audit.clone();
        if !id.is_empty()
            && let Some(event) = audit.recent(&id)
        {
            // There is room: the queue is new.
            let _ = events.try_send(Ok(event));
            return Ok(answer);
        }
        tokio::task::spawn_blocking(move || {
            let mut found = false;
            let read = audit.read(|event| {
                if (node_snid != 0 && event.node_snid != node_snid)
                    || (!id.is_empty() && event.id != id)
                {
                    return !events.is_closed();
                }
                found = true;
                // Who has gone has seen enough.
                events.blocking_send(Ok(event)).is_ok() && id.is_empty()
            });
            let failed = match read {
                Err(error @ HistoryError::Busy) => Status::resource_exhausted(error.to_string()),
                Err(error @ HistoryError::File(_)) => Status::internal(error.to_string()),
                Ok(()) if !id.is_empty() && !found => {
                    Status::not_found(format!("the server's audit has no event `{id}`"))
                }
                Ok(()) => return,
            };
            let _ = events.blocking_send(Err(failed));
        });
        Ok(answer)
    }

    async fn read_journal(
        &self,
        request: Request<v1::ReadJournalRequest>,
    ) -> Result<Response<Self::ReadJournalStream>, Status> {
        let from = request.into_inner().from;
        let (entries, told) = mpsc::channel(READ_AHEAD);
        let store = self.context.store.clone();
        tokio::spawn(journal::read(store, from, entries));
        Ok(Response::new(Box::pin(ReceiverStream::new(told))))
    }
}
