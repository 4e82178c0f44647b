//! Authorizes every call of an administrator, and records refused actions in the journal.
//!
//! A successful action is journalled by the commit that performs it ([`AdminAction::command`]), which checks the role
//! again. [`roles::needed`] says which role a method requires: nothing is decided here.

use std::collections::HashMap;
use std::convert::Infallible;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as Task, Poll};
use std::time::{Duration, Instant};

use dsi_api::journal::Act;
use dsi_api::roles::{self, Role};
use dsi_pki::PkiError;
use http_body::Frame;
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Bytes, Service, http};
use tonic::server::NamedService;
use tonic::{Code, Request, Status};
use uuid::Uuid;

use super::status::{invalid, status_of_rejection};
use crate::context::Context;
use crate::metrics::{Cause, Metrics};
use crate::state::administrators::{AdministratorsCommand, NotAllowed};
use crate::state::kubernetes::{Kubernetes, KubernetesRequest};
use crate::state::logins::{LoginCommand, certified_name};
use crate::state::pools::PoolCommand;
use crate::state::{Command, Rejection};
use crate::store::ProposeError;

/// The maximum number of one administrator's refusals that are journalled per [`WINDOW`]. Without a limit, refused
/// requests could push other administrators' actions out of the journal.
const MAX_REFUSALS: u32 = 20;

/// How often an open stream checks whether its caller's certificate has expired.
const EXPIRY_POLL: Duration = Duration::from_secs(5);

/// The period to which [`MAX_REFUSALS`] applies.
const WINDOW: Duration = Duration::from_secs(60 * 60);

/// The calling administrator, according to their certificate. Set by the interceptor.
#[derive(Clone, Debug)]
pub struct Caller {
    name: String,
    key: String,
    /// When the caller's certificate expires, in seconds since 1970.
    ends: i64,
    from: String,
    /// Whether the certificate is a login's. The name then becomes the person's.
    is_login: bool,
}

impl Caller {
    /// Identifies a caller by name, certificate and source address.
    pub fn new<T>(request: &Request<T>, (name, der): (String, &[u8])) -> Result<Self, PkiError> {
        let key = hex::encode(dsi_pki::key_sha256(der)?);
        Ok(Self {
            is_login: name == certified_name(&key),
            name,
            key,
            ends: dsi_pki::not_after(der)?,
            from: from(request),
        })
    }

    fn refusal(&self, why: NotAllowed) -> Status {
        let (name, again) = (&self.name, "run `dsictl login`");
        Status::permission_denied(match why {
            _ if !self.is_login => return status_of_rejection(&Rejection::NotAllowed(why)),
            NotAllowed::Lacks { role, roles, .. } => format!(
                "this requires the role `{role}`, but the login of `{name}` has {}; `dsictl provider list` shows who \
                 gets it",
                roles::named(&roles)
            ),
            NotAllowed::Limited { .. } => why.to_string(),
            NotAllowed::Ended { .. } => format!("the login of `{name}` has expired; {again}"),
            _ => format!("the login of `{name}` was revoked; {again}"),
        })
    }
}

/// The source IP address of a request, or an empty string if it is unknown.
pub fn from<T>(request: &Request<T>) -> String {
    let from = request.remote_addr();
    from.map_or_else(String::new, |from| from.ip().to_canonical().to_string())
}

/// An administrator's authorized request, as the journal will record it. Set by the [`Authorizer`].
#[derive(Clone, Debug)]
pub struct AdminAction {
    act: Act,
    takes: Role,
    /// The id that the client gave the request.
    id: Option<Uuid>,
    is_done: bool,
    /// A copy of the journal entry `act`, which the [`Authorizer`] writes to the journal if the request is refused.
    journalled: Arc<Mutex<Act>>,
}

impl AdminAction {
    /// The calling administrator's name, and the action that the request asks for.
    pub fn of<T>(request: &Request<T>) -> Result<(String, Self), Status> {
        let acting: Self = extension(request)?;
        Ok((acting.act.by.clone(), acting))
    }

    /// Adds a relevant detail of the request to its journal entry. Never pass a secret.
    pub fn with_argument(mut self, name: &str, value: impl ToString) -> Self {
        self.act = self.act.with_argument(name, value);
        self.journalled.lock().clone_from(&self.act);
        self
    }

    /// Wraps a command so that its commit checks the administrator's role again and writes the journal entry.
    pub fn command(&self, command: Command) -> Command {
        let id = self.id.filter(|_| !command.is_repeatable());
        let command = Command::act(self.act.clone(), Some(self.takes), command);
        match id {
            Some(id) => Command::Once {
                id,
                digest: self.act.digest(),
                command: Box::new(command),
            },
            None => command,
        }
    }

    /// The same for a command about a pool. Repeating one is harmless, so it needs no receipt.
    pub(crate) fn for_pools(&self, command: PoolCommand) -> Command {
        command.by(self.act.clone(), Some(self.takes))
    }

    /// The same for a command about providers or logins.
    pub(crate) fn for_logins(&self, command: LoginCommand) -> Command {
        command.by(self.act.clone(), Some(self.takes))
    }

    /// The same for the Kubernetes settings.
    pub(crate) fn for_kubernetes(&self, settings: Option<Kubernetes>) -> Command {
        Command::Kubernetes(Box::new(KubernetesRequest {
            act: self.act.clone(),
            takes: self.takes,
            settings,
        }))
    }

    /// The administrator's name and key.
    pub(crate) fn author(&self) -> (String, String) {
        (self.act.by.clone(), self.act.key.clone())
    }

    /// Whether an earlier attempt of this request was carried out. Handlers need this if their checks would fail on a
    /// repeat.
    pub fn is_done(&self) -> bool {
        self.is_done
    }
}

/// Wraps the admin service, and checks the caller's role for every call.
#[derive(Clone)]
pub struct Authorizer<S> {
    inner: S,
    keeper: Arc<Keeper>,
}

struct Keeper {
    context: Context,
    metrics: Arc<Metrics>,
    refusals: Mutex<HashMap<String, Refusals>>,
}

/// Counts one administrator's refused requests, both those in the journal and those that the rate limit kept out of it.
struct Refusals {
    since: Instant,
    journalled: u32,
    left_out: u64,
}

impl<S> Authorizer<S> {
    /// Wraps the service `inner`.
    pub fn new(inner: S, context: Context, metrics: Arc<Metrics>) -> Self {
        let keeper = Keeper {
            context,
            metrics,
            refusals: Mutex::default(),
        };
        Self {
            inner,
            keeper: Arc::new(keeper),
        }
    }
}

impl<S: NamedService> NamedService for Authorizer<S> {
    const NAME: &'static str = S::NAME;
}

type Answer = http::Response<Body>;

impl<S> Service<http::Request<Body>> for Authorizer<S>
where
    S: Service<http::Request<Body>, Response = Answer, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Answer;
    type Error = Infallible;
    type Future = BoxFuture<Answer, Infallible>;

    fn poll_ready(&mut self, task: &mut Task<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(task)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        // Call the instance that `poll_ready` has prepared, and leave a clone in its place.
        let unready = self.inner.clone();
        let inner = mem::replace(&mut self.inner, unready);
        let keeper = self.keeper.clone();
        Box::pin(async move {
            let answer = keeper.pass(inner, request).await;
            Ok(answer.unwrap_or_else(Status::into_http))
        })
    }
}

impl Keeper {
    async fn pass<S>(
        self: Arc<Self>,
        mut inner: S,
        mut request: http::Request<Body>,
    ) -> Result<Answer, Status>
    where
        S: Service<http::Request<Body>, Response = Answer, Error = Infallible>,
    {
        let caller = request.extensions().get::<Caller>().cloned();
        let mut caller =
            caller.ok_or_else(|| Status::unauthenticated("the client is not authenticated"))?;
        let method = request.uri().path().rsplit('/').next().unwrap_or_default();
        let role = roles::needed(method)
            .ok_or_else(|| Status::unimplemented("this server does not support the request"))?;
        let id = request_id(request.headers())?;
        // Confirm leadership with a quorum: a leader that is cut off would answer from stale state.
        if !self.context.store.confirm().await {
            return Err(Status::unavailable(
                "no quorum: this server cannot confirm that it is the leader, because a majority of the voters is not \
                 responding",
            ));
        }
        let subject = self.identify(&mut caller);
        let act = Act {
            unix_ms: self.context.clock.unix_ms(),
            by: caller.name.clone(),
            key: caller.key.clone(),
            from: caller.from.clone(),
            does: method.to_owned(),
            ..Act::default()
        };
        let act = act.with_argument("subject", subject);
        if !caller.is_login {
            self.register_first_administrator(&caller, &act).await?;
        } else if method == "RenewCertificate" {
            return Err(Status::permission_denied(
                "a login cannot be renewed; run `dsictl login`",
            ));
        }
        // Every administrator renews their certificate, even one who may not read.
        let role = match act.does == "RenewCertificate" && self.is_detector(&caller) {
            true => Role::Ids,
            false => role,
        };
        let zones = match self.may(&caller, role, &act.does) {
            Ok(zones) => zones,
            // An earlier attempt of this request may have removed the caller's own role.
            Err(why) if self.is_done(id) => return Err(already_done(&why.to_string())),
            Err(why) => return Err(self.refuse(&caller, act, why).await),
        };
        if let Some(limit) = self.context.scopes.of(&self.context.store, zones.clone()) {
            request.extensions_mut().insert(limit);
        }
        let method = act.does.clone();
        if !caller.is_login {
            self.context.history.note_expiry(&caller.key, caller.ends);
        }
        let journalled = Arc::new(Mutex::new(act.clone()));
        let acting = AdminAction {
            act,
            takes: role,
            id,
            is_done: self.is_done(id),
            journalled: journalled.clone(),
        };
        request.extensions_mut().insert(acting);
        let Ok(answer) = inner.call(request).await;
        if role != Role::Read
            && let Some(status) = Status::from_header_map(answer.headers())
        {
            let is_conflict = matches!(
                status.code(),
                Code::AlreadyExists
                    | Code::NotFound
                    | Code::FailedPrecondition
                    | Code::PermissionDenied
                    | Code::Aborted
            );
            if is_conflict && self.is_done(id) {
                return Err(already_done(status.message()));
            }
            let act = journalled.lock().clone();
            self.note(act, &status).await;
        }
        let revoked = self.revoked(caller, role, method, zones);
        Ok(answer.map(|body| {
            Body::new(Revocable {
                body,
                revoked: Box::pin(revoked),
                given: 0,
                over: false,
            })
        }))
    }

    /// Counts, logs and journals a request that the caller may not make.
    async fn refuse(&self, caller: &Caller, act: Act, why: NotAllowed) -> Status {
        let cause = why.cause();
        self.metrics
            .administrators_refused
            .get_or_create(&Cause { cause })
            .inc();
        let status = caller.refusal(why);
        tracing::warn!(
            administrator = act.by,
            from = act.from,
            method = act.does,
            "{}",
            status.message()
        );
        self.note(act, &status).await;
        status
    }

    /// Gives a login's caller the person's name. Returns the provider's subject, or an empty text.
    fn identify(&self, caller: &mut Caller) -> String {
        let state = self.context.store.state();
        let Some(login) = state
            .logins()
            .by_key
            .get(&caller.key)
            .filter(|_| caller.is_login)
        else {
            return String::new();
        };
        caller.name.clone_from(&login.name);
        login.subject.clone()
    }

    fn is_done(&self, id: Option<Uuid>) -> bool {
        id.is_some_and(|id| self.context.store.state().has_receipt(id))
    }

    fn is_detector(&self, caller: &Caller) -> bool {
        let state = self.context.store.state();
        let member = state.administrators().members().get(&caller.name);
        member.is_some_and(|it| it.is_detector())
    }

    /// Checks that the caller may call a method. Returns the zones that they are limited to, which are none if they are not.
    fn may(&self, caller: &Caller, role: Role, method: &str) -> Result<Vec<String>, NotAllowed> {
        // A connection can outlive the certificate with which it was opened.
        let now_unix_ms = self.context.clock.unix_ms();
        if caller.ends <= now_unix_ms / 1000 {
            let name = caller.name.clone();
            return Err(NotAllowed::Ended { name });
        }
        let state = self.context.store.state();
        state.check_role((&caller.name, &caller.key), role, now_unix_ms)?;
        let zones = state.zones_of_role((&caller.name, &caller.key), role);
        if !zones.is_empty() && !roles::SCOPED.contains(&method) {
            let name = caller.name.clone();
            return Err(NotAllowed::Limited { name, zones });
        }
        Ok(zones)
    }

    /// Registers the caller as the first administrator if there is none. The caller must be the cluster's founder,
    /// because the CA has certified no other administrator.
    async fn register_first_administrator(&self, caller: &Caller, act: &Act) -> Result<(), Status> {
        if !self
            .context
            .store
            .state()
            .administrators()
            .members()
            .is_empty()
        {
            return Ok(());
        }
        let act = Act {
            does: "FirstAdministrator".to_owned(),
            ..act.clone()
        };
        let first = Command::Administrators(AdministratorsCommand::Found {
            name: caller.name.clone(),
            key: caller.key.clone(),
            now_unix_ms: act.unix_ms,
        });
        match self
            .context
            .store
            .propose(Command::act(act, None, first), None)
            .await
        {
            // A rejection means that a concurrent call has already registered this administrator.
            Ok(_) | Err(ProposeError::Rejected(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Completes when the caller is no longer authorized to receive the response.
    async fn revoked(
        self: Arc<Self>,
        caller: Caller,
        role: Role,
        method: String,
        zones: Vec<String>,
    ) -> Status {
        let mut revisions = self.context.store.revisions();
        loop {
            revisions.mark_unchanged();
            match self.may(&caller, role, &method) {
                Err(why) => return caller.refusal(why),
                Ok(now) if now != zones => {
                    return Status::permission_denied(
                        "your zones have changed; run the command again",
                    );
                }
                Ok(_) => {}
            }
            tokio::select! {
                changed = revisions.changed() => if changed.is_err() {
                    return Status::unavailable("the server is shutting down");
                },
                () = tokio::time::sleep(EXPIRY_POLL) => {}
            }
        }
    }

    /// Records an administrator's refused request in the journal, within the rate limit.
    async fn note(&self, act: Act, status: &Status) {
        // Without a quorum the journal cannot be written, and a request that only timed out is already journalled.
        if matches!(
            status.code(),
            Code::Ok | Code::Unavailable | Code::DeadlineExceeded
        ) {
            return;
        }
        let Some(left_out) = self.room(&act.by) else {
            return;
        };
        let act = act.with_argument("refusals_left_out", left_out);
        let command = Command::refused(act, status.message());
        if let Err(error) = self.context.store.propose(command, None).await {
            tracing::warn!(%error, "failed to record a denied administrator request in the journal");
        }
    }

    /// Applies the rate limit to an administrator's refused request. Returns `None` if it is not to be journalled, and
    /// else the number of refusals omitted since the last entry.
    fn room(&self, name: &str) -> Option<u64> {
        let mut all = self.refusals.lock();
        // Logins bring ever new names.
        all.retain(|_, it| it.left_out > 0 || it.since.elapsed() < WINDOW);
        let refusals = all.entry(name.to_owned()).or_insert_with(|| Refusals {
            since: Instant::now(),
            journalled: 0,
            left_out: 0,
        });
        if refusals.since.elapsed() >= WINDOW {
            refusals.since = Instant::now();
            refusals.journalled = 0;
        }
        if refusals.journalled >= MAX_REFUSALS {
            refusals.left_out += 1;
            return None;
        }
        refusals.journalled += 1;
        Some(mem::take(&mut refusals.left_out))
    }
}

fn request_id(headers: &http::HeaderMap) -> Result<Option<Uuid>, Status> {
    let id = headers.get(dsi_api::REQUEST_ID);
    let id = id
        .map(|id| Uuid::try_parse_ascii(id.as_bytes()))
        .transpose();
    id.map_err(|_| invalid(format!("`{}` must be a UUID", dsi_api::REQUEST_ID)))
}

/// The answer to a repeated request that fails a check because an earlier attempt was already carried out.
fn already_done(why: &str) -> Status {
    Status::already_exists(format!(
        "the change was stored by an earlier attempt, and its result cannot be reported: {why}"
    ))
}

/// A response body that ends when the caller's authorization is revoked.
struct Revocable {
    body: Body,
    revoked: Pin<Box<dyn Future<Output = Status> + Send>>,
    given: usize,
    over: bool,
}

/// The frames of a unary response: one message and the trailers. They were authorized when they were made, so they are
/// delivered even to an administrator who has just removed themselves.
const UNARY_FRAMES: usize = 2;

impl http_body::Body for Revocable {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut Task<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.over {
            return Poll::Ready(None);
        }
        let frame = http_body::Body::poll_frame(Pin::new(&mut self.body), task);
        if frame.is_ready() && self.given < UNARY_FRAMES {
            self.given += 1;
            return frame;
        }
        match self.revoked.as_mut().poll(task) {
            Poll::Pending => frame,
            Poll::Ready(status) => {
                self.over = true;
                let mut end = http::HeaderMap::new();
                Poll::Ready(Some(
                    status.add_header(&mut end).map(|()| Frame::trailers(end)),
                ))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.over || http_body::Body::is_end_stream(&self.body)
    }
}

/// A value that the authentication layers have attached to a request, such as the caller's identity.
pub(super) fn extension<E: Clone + Send + Sync + 'static, T>(
    request: &Request<T>,
) -> Result<E, Status> {
    request
        .extensions()
        .get::<E>()
        .cloned()
        .ok_or_else(|| Status::unauthenticated("the client is not authenticated"))
}
