//! Answers the module's questions about containers, each on a thread of its own, so that a slow engine delays no other.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

use dsi_engine::ScId;
use dsi_engine::instance::Instance;
use dsi_netlink::{ContainerQuestion, ContainerQuestions, Netlink, NetlinkError};
use dsi_node::containers::proxy::{self, Proxy};
use dsi_node::containers::{Description, Identifier, Runtime};
use rustix::io::Errno;

use crate::network::pods::Pods;
use crate::runtime::metrics::containers::{ContainerMetrics, ResultLabel};
use crate::runtime::service_link::ServiceLink;
use crate::runtime::supervisor::{self, Service};
use crate::zones::containers::unselected::{Unselected, is_selected_by_cgroup};

/// The most questions about containers that are handled at once. Further ones are dropped, and the module repeats them.
const MAX_OPEN: usize = 128;

/// How often the listening thread checks for a new module, or tries to subscribe.
const POLL: Duration = Duration::from_millis(250);

const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// How long the node's status shows that a container was refused.
pub(super) const REFUSAL_SHOWN: Duration = Duration::from_secs(300);

/// Waits at most the given time for the module's next question about a container.
pub(super) type Questions =
    Box<dyn FnMut(Duration) -> Result<Option<ContainerQuestion>, NetlinkError>>;

/// The kernel module, which asks for containers' zones. Tests substitute a fake.
pub(super) trait Module: Send + Sync {
    fn subscribe(&self) -> Result<Questions, NetlinkError>;
    fn answer(&self, id: u64, version: u64, zone: Option<u32>) -> Result<(), NetlinkError>;
    fn move_proxy(&self, proxy: Proxy, zone: u32) -> Result<(), NetlinkError>;
}

pub(super) struct RunningModule;

impl Module for RunningModule {
    fn subscribe(&self) -> Result<Questions, NetlinkError> {
        let mut questions = ContainerQuestions::open()?;
        Ok(Box::new(move |timeout| questions.next(timeout)))
    }

    fn answer(&self, id: u64, version: u64, zone: Option<u32>) -> Result<(), NetlinkError> {
        Netlink::open()?.answer_container(id, version, zone)
    }

    fn move_proxy(&self, proxy: Proxy, zone: u32) -> Result<(), NetlinkError> {
        Netlink::open()?.move_proxy(proxy.pid, zone, proxy.port)
    }
}

pub(super) struct Classifier {
    pub(crate) snid: u32,
    pub(crate) module: Arc<dyn Module>,
    pub(crate) identifier: Arc<Identifier>,
    pub(crate) link: ServiceLink,
    pub(crate) unselected: Arc<Unselected>,
    pub(crate) pods: Arc<Pods>,
    pub(crate) metrics: ContainerMetrics,
    pub(crate) service: Service,
    pub(crate) state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    /// The IDs of the module's questions that are being answered.
    open: BTreeSet<u64>,
    /// When and why a container was last refused; `None` once the node's status no longer shows the refusal.
    refused: Option<(Instant, String)>,
}

impl Classifier {
    /// Starts the listening thread, which ends with the manager's driver.
    pub(crate) fn start(self) -> io::Result<Arc<Self>> {
        let shared = Arc::new(self);
        let this = shared.clone();
        let thread = thread::Builder::new().name("containers".into());
        thread.spawn(move || {
            while this.service.guard(|| this.listen()).is_none() {
                thread::sleep(supervisor::PAUSE);
            }
        })?;
        Ok(shared)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn listen(self: &Arc<Self>) {
        let (mut questions, mut module, mut has_warned) = (None, None, false);
        let mut swept = Instant::now();
        while self.link.state.has_changed().is_ok() {
            self.service.progress().report();
            if swept.elapsed() >= SWEEP_INTERVAL {
                swept = Instant::now();
                self.expire(swept);
            }
            let (current, is_needed) = {
                let state = self.link.state.borrow();
                let policy = state.policy.as_ref();
                let is_needed = policy.is_some_and(|it| it.image().meta().has_containers());
                (state.module, is_needed)
            };
            // A subscription to the module's questions ends without an error when the module is unloaded.
            if std::mem::replace(&mut module, current) != current {
                questions = None;
            }
            let next = match questions.take().map_or_else(|| self.module.subscribe(), Ok) {
                Ok(subscribed) => questions.insert(subscribed)(POLL),
                Err(error) => Err(error),
            };
            match next {
                Ok(question) => {
                    has_warned = false;
                    question.into_iter().for_each(|it| self.dispatch(it));
                }
                Err(error) => {
                    if is_needed && current.is_some() && !std::mem::replace(&mut has_warned, true) {
                        tracing::error!(%error, "cannot receive the module's questions; containers will not start");
                    }
                    questions = None;
                    thread::sleep(POLL);
                }
            }
        }
    }

    /// Drops expired cache entries, and clears an old refusal from the node's status.
    pub(crate) fn expire(&self, now: Instant) {
        let cached = self.identifier.sweep(now);
        self.metrics.cached.set(cached as i64);
        self.clear_refusal(|(at, _)| now >= *at + REFUSAL_SHOWN);
    }

    fn dispatch(self: &Arc<Self>, question: ContainerQuestion) {
        let (id, asked) = (question.id, Instant::now());
        let mut state = self.state();
        if state.open.len() >= MAX_OPEN || !state.open.insert(id) {
            return;
        }
        drop(state);
        let this = self.clone();
        let started = thread::Builder::new().spawn(move || {
            this.service.guard(|| this.answer(&question, asked));
            this.state().open.remove(&id);
        });
        if let Err(error) = started {
            tracing::warn!(%error, "cannot start a thread to classify a container");
            self.state().open.remove(&id);
        }
    }

    /// Without an answer, the module asks again until its time limit, and then refuses to start the container.
    fn answer(&self, question: &ContainerQuestion, asked: Instant) {
        let ContainerQuestion { id, pid, cgroup } = question;
        let found = self.identifier.starting(*pid, cgroup);
        let Some(policy) = self.link.state.borrow().policy.clone() else {
            return;
        };
        let image = policy.image_on(self.snid);
        let placed = match &found {
            Ok(Some(found)) => found.place(&image),
            Ok(None) => Ok(None),
            Err(error) => Err(error.clone()),
        };
        let is_container = || matches!(found, Ok(Some(_))) || self.identifier.is_unsupported(*pid);
        let is_unselected = matches!(placed, Ok(None)) && is_container();
        let built_in = image.meta().unselected_zone().filter(|_| is_unselected);
        let (zone, result) = match &placed {
            Ok(Some((zone, _))) => (Some(zone.0), "zone"),
            Ok(None) => match built_in {
                Some(zone) => (Some(zone.0), "unselected"),
                None => (Some(ScId::DEFAULT.0), "default"),
            },
            Err(error) if error.is_busy() => return,
            Err(_) => (None, "refused"),
        };
        if let (Ok(_), Ok(Some(found))) = (&placed, &found)
            && !self.is_known_to_peers(*pid, found.description())
            && policy.meta().enforcing()
        {
            return;
        }
        let mut entered = placed
            .as_ref()
            .ok()
            .and_then(|placed| Some(placed.as_ref()?.0));
        // Before the answer, because the container may end at once.
        if is_unselected
            && let Ok(found) = &found
            && let Ok(status) = self.identifier.host().status(*pid)
        {
            let user = status.field("Uid:").next().and_then(|it| it.parse().ok());
            let who = Instance {
                cgroup: cgroup.as_bytes(),
                user: user.unwrap_or(0),
            };
            // The module prefers such a workload to the built-in zone.
            if !is_selected_by_cgroup(&image, &who) {
                entered = built_in;
                let found = found.as_ref().map(|it| &**it.description());
                self.unselected
                    .record(policy.version(), cgroup, found, built_in.is_some());
            }
        }
        if let (Some(zone), Ok(Some(found))) = (entered, &found)
            && found.description().runtime == Runtime::Docker
        {
            // Before the container can serve anyone. The process scan reports a proxy that stays behind.
            for proxy in proxy::of_starting(self.identifier.host(), *pid) {
                let moved = self.module.move_proxy(proxy, zone.0);
                tracing::debug!(?proxy, ?moved, "moving a proxy into its container's zone");
            }
        }
        if let Err(error) = self.module.answer(*id, policy.version(), zone) {
            let errno = error.errno().map(Errno::from_raw_os_error);
            if !matches!(errno, Some(Errno::NOENT | Errno::STALE)) {
                tracing::error!(%error, pid, "cannot answer the module's question about a container");
            }
            return;
        }
        self.metrics.seconds.observe(asked.elapsed().as_secs_f64());
        let label = ResultLabel { result };
        self.metrics.answers.get_or_create(&label).inc();
        match (placed, found) {
            (Err(error), _) => self.report(*pid, format!("cannot classify {error}")),
            (_, Ok(Some(found))) => {
                let (name, image) = (&found.description().name, &found.description().image);
                tracing::debug!(pid, ?name, ?image, zone, "classified a container");
            }
            _ => tracing::debug!(pid, ?cgroup, "the process belongs to no container engine"),
        }
    }

    /// Waits a while if the container is in a pod whose addresses are new.
    fn is_known_to_peers(&self, pid: u32, container: &Description) -> bool {
        let Some(pod) = &container.pod else {
            return true;
        };
        if container.name.is_empty() {
            self.pods.expect();
            return true;
        }
        let mapped = self.link.state.borrow().networks_of(self.snid);
        let admitted = self.pods.admit(pid, &mapped);
        let name = format!("{}/{}", pod.namespace, pod.name);
        let prefix = format!("the pod {} waits: ", name.escape_debug());
        match &admitted {
            Err(why) => self.report(pid, format!("{prefix}{why}")),
            Ok(()) => self.clear_refusal(|(_, text)| text.starts_with(&prefix)),
        }
        admitted.is_ok()
    }

    fn clear_refusal(&self, is_over: impl FnOnce(&mut (Instant, String)) -> bool) {
        let mut state = self.state();
        if state.refused.take_if(is_over).is_some() {
            self.link.server.set_error("");
        }
    }

    fn report(&self, pid: u32, text: String) {
        tracing::error!(pid, "{text}");
        let mut state = self.state();
        self.link.server.set_error(&text);
        state.refused = Some((Instant::now(), text));
    }
}
