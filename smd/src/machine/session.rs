//! The session with a server: connecting with backoff, dispatching incoming messages, and ordering outgoing ones.

use std::time::{Duration, Instant};

use dsi_api::v1::{self, FromManager, ToManager, from_manager, to_manager};

use super::events::Action;
use super::{Link, Machine};
use crate::store::pending::StateFile;

impl Machine {
    /// Connects when the backoff has ended, but not before the first attempt to set up the module: the node is protected
    /// first, and the manager's sockets have the management ScID from their first packet.
    pub(super) fn connect(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if let Link::Down { retry } = self.link
            && self.ready
            && now >= retry
        {
            self.link = Link::Connecting;
            let status = self.status();
            actions.push(Action::Connect(v1::Hello {
                protocol: dsi_api::PROTOCOL,
                software_version: env!("CARGO_PKG_VERSION").to_owned(),
                module_version: status
                    .map(|status| status.module_version.clone())
                    .unwrap_or_default(),
                policy_version: self.known_version(),
                key_epoch: status.map_or(0, |status| status.key_epoch),
                addresses: self
                    .identity
                    .node
                    .addresses
                    .iter()
                    .map(ToString::to_string)
                    .collect(),
                way_back_version: self
                    .pending_rollback
                    .as_ref()
                    .map_or(0, |pending| pending.way_back.version()),
                signers_version: self.signers.version(),
                takes_deltas: true,
                boot_id: self.boot.clone(),
                // The driver fills in the next three before it sends the Hello.
                prepares_tunnel: false,
                has_relay: false,
                holds_snapshots: false,
                image_format: 0,
                // The Hello announces the next three features, which the connection and the driver implement.
                inspects: true,
                takes_trust_domains: true,
                answers_heartbeats: true,
                peers: Some(self.peers.stored.tag.clone()),
                contacts: Some(v1::Contacts {
                    snids: self.peers().iter().flat_map(|it| it.contacts()).collect(),
                }),
            }));
        }
    }

    pub(super) fn connected(&mut self) {
        tracing::info!("connected to a server");
        self.link = Link::Up;
        self.informed = false;
        self.accepts_reports = false;
        self.report_due = true;
        // The Hello has reported the active policy, and the server sends what is needed from there.
        self.unusable = None;
        self.announced = None;
        self.queue.connected();
    }

    pub(super) fn disconnected(&mut self, why: &str, now: Instant) {
        let pause = self.pause(self.attempts);
        self.attempts = self.attempts.saturating_add(1);
        let lease_left = self.lease.left(self.now);
        tracing::warn!(why, ?pause, ?lease_left, "no server is connected");
        self.link = Link::Down { retry: now + pause };
    }

    /// Replaces a connection from a removed address without waiting for its timeout. A new address ends the backoff.
    pub(super) fn addresses_changed(&mut self, broke_connection: bool, actions: &mut Vec<Action>) {
        self.attempts = 0;
        if !matches!(self.link, Link::Down { .. }) {
            if !broke_connection {
                return;
            }
            tracing::info!("the connection's address was removed; reconnecting to the server");
        }
        self.reconnect(actions);
    }

    /// Ends the connection or the backoff, and connects again at once.
    pub(super) fn reconnect(&mut self, actions: &mut Vec<Action>) {
        self.attempts = 0;
        if !matches!(self.link, Link::Down { .. }) {
            actions.push(Action::Disconnect);
        }
        self.link = Link::Down { retry: self.now.at };
    }

    /// The backoff after this many failed attempts.
    pub(super) fn pause(&mut self, attempts: u32) -> Duration {
        let pause = self
            .timing
            .reconnect_first
            .saturating_mul(1 << attempts.min(16))
            .min(self.timing.reconnect_longest);
        // Up to half of the pause is jitter, so that managers that lost their server together do not reconnect together.
        pause.mul_f64(0.5 + self.random.f64() / 2.0)
    }

    pub(super) fn received(&mut self, message: ToManager, actions: &mut Vec<Action>) {
        // Any message shows that the server works, so the backoff is reset.
        self.attempts = 0;
        self.informed |= matches!(message.body, Some(to_manager::Body::Peers(_)));
        if let Some(
            to_manager::Body::Policy(_)
            | to_manager::Body::PolicyDelta(_)
            | to_manager::Body::Trial(_),
        ) = message.body
        {
            self.announced = None;
        }
        match message.body {
            Some(to_manager::Body::Announced(announced)) => {
                actions.push(Action::Fetch(announced.version));
                self.announced = Some(announced);
            }
            Some(to_manager::Body::Policy(bundle)) => self.offered(bundle, actions),
            Some(to_manager::Body::PolicyDelta(delta)) => self.offered_delta(&delta, actions),
            Some(to_manager::Body::Trial(message)) => self.on_unconfirmed(message, actions),
            Some(to_manager::Body::Signers(signers)) => {
                self.receive_signers(signers.changes, actions)
            }
            Some(to_manager::Body::Peers(update)) => self.peers_received(update, actions),
            Some(to_manager::Body::Revocations(revocations)) => {
                if self.revocations() != Some(&revocations) {
                    self.peers.stored.revocations = Some(revocations);
                    self.store(StateFile::Peers, actions);
                }
            }
            Some(to_manager::Body::AuditTaken(taken)) => self.queue.taken(taken.sequence),
            Some(to_manager::Body::Lease(v1::Lease { seconds, fail_safe })) => {
                let stored = &mut self.peers.stored;
                if stored.lease_s != seconds || stored.fail_safe != fail_safe {
                    (stored.lease_s, stored.fail_safe) = (seconds, fail_safe);
                    self.store(StateFile::Peers, actions);
                }
            }
            // The driver or the connection handles the other messages. `None` is a kind that only a newer server knows.
            _ => {}
        }
    }

    /// Whether a server is connected and there is a message to send to it.
    pub(crate) fn has_outgoing(&self) -> bool {
        matches!(self.link, Link::Up)
            && (self.report_due || self.unusable.is_some() || self.queue.has_next())
    }

    /// The next message to the server: the state report first, then a request for a full policy, then alarms, then other
    /// events.
    pub(crate) fn next_outgoing(&mut self) -> Option<FromManager> {
        if !matches!(self.link, Link::Up) {
            return None;
        }
        let body = if std::mem::take(&mut self.report_due) {
            from_manager::Body::State(self.report())
        } else if let Some(unusable) = self.unusable.take() {
            from_manager::Body::DeltaUnusable(unusable)
        } else {
            from_manager::Body::Audit(self.queue.next_batch()?)
        };
        Some(FromManager { body: Some(body) })
    }
}
