//! Sends a manager the node map, signers, policies and trust domains that it lacks.

use std::time::Instant;

use dsi_api::v1::{self, to_manager};
use tokio::sync::{mpsc, watch};
use tonic::Status;

use super::pacing::Pacer;
use super::progress::{Due, Policy, SentState};
use crate::context::Context;
use crate::distribution::contacts::Contacts;
use crate::distribution::encode::Encoded;
use crate::distribution::trust_domains::Feed;
use crate::state::SnId;
use crate::store::Revision;

/// A manager with more contacts than this is as expensive to serve as one that gets the label keys for all nodes.
const MANY_CONTACTS: usize = 1000;

pub(super) async fn send(
    context: &Context,
    snid: SnId,
    mut sent: SentState,
    contacts: &Contacts,
    mut misses: watch::Receiver<u64>,
    outgoing: &mpsc::Sender<Result<Encoded, Status>>,
) {
    let mut news = context.store.news();
    // The first messages of a session fill the queue of even the fastest manager, so a full queue does not count as
    // `not-reading` for the first policy.
    let first = sent.policy_version;
    let mut trust_domains = Feed::new(&context.trust_domains, snid);
    let mut pacer = Pacer::new(Instant::now());
    loop {
        news.mark_unchanged();
        sent.lacks(*misses.borrow_and_update());
        let pause = pacer.pause(Instant::now());
        let next = || pacer.due(pause.is_some(), &sent, &context.store.state(), snid);
        let due = if contacts.is_waiting() {
            Some(Due::Peers)
        } else {
            next()
        };
        let message = match due {
            Some(Due::Peers) => {
                pacer.count(Instant::now(), &sent, &context.store.state(), snid);
                match peers(context, snid, &mut sent, contacts).await {
                    Some(message) => message,
                    // The handler that removed the node ends its session.
                    None => return std::future::pending().await,
                }
            }
            Some(Due::Signers(changes)) => {
                sent.signers_version += changes.len() as u64;
                let changes = v1::SignerChanges { changes };
                Encoded::message(to_manager::Body::Signers(changes))
            }
            Some(Due::Policy(policy)) => {
                if outgoing.capacity() == 0 && sent.policy_version > first {
                    context.managers.count_bad_input("not-reading");
                }
                let making = async {
                    // Reserve room in the manager's queue first, so that no large message waits, and goes stale, for a
                    // slow manager.
                    let room = outgoing.reserve().await.ok()?;
                    Some((room, Box::pin(message(context, &sent, &policy)).await))
                };
                let made = tokio::select! {
                    // Check for changes of the cluster state first, so that a message that was superseded just as it
                    // was built is not sent.
                    biased;
                    () = overtaken(next, &sent, &policy, &mut news, &mut misses) => continue,
                    () = until_over(pause) => continue,
                    () = contacts.until_waiting() => continue,
                    made = making => made,
                };
                let Some((room, made)) = made else { return };
                sent.policy_sent(&policy, made.as_ref().map(|(_, as_delta)| *as_delta));
                if let Some((message, _)) = made {
                    room.send(Ok(message));
                }
                continue;
            }
            None => {
                tokio::select! {
                    // Trust domains are sent last, so they delay nothing else.
                    biased;
                    changed = news.changed() => if changed.is_err() { return },
                    // An error means that the sender is gone and the stream is about to end.
                    Ok(()) = misses.changed() => {}
                    () = contacts.until_waiting() => {}
                    () = until_over(pause) => {}
                    () = outgoing.closed() => return,
                    Some(()) = trust_domains.send(outgoing) => {}
                }
                continue;
            }
        };
        if outgoing.send(Ok(message)).await.is_err() {
            return;
        }
    }
}

/// The message that updates a manager's node map and keys; none if its node has been removed.
async fn peers(
    context: &Context,
    snid: SnId,
    sent: &mut SentState,
    contacts: &Contacts,
) -> Option<Encoded> {
    // A packet on the node is waiting for a new contact's label key, so the update with that key must not queue behind
    // other managers.
    let is_cheap = (contacts.is_waiting() || contacts.count() <= MANY_CONTACTS)
        && context.changes.is_large(&context.store.state());
    let (version, prepared) = {
        let _permit = match is_cheap {
            true => None,
            false => Some(context.limits.keys.acquire().await),
        };
        let state = context.store.state();
        let prepared = context.changes.since(&state, snid, sent.peers, contacts)?;
        (state.node_map_version(), prepared)
    };
    context.managers.count_contacts(prepared.new_contacts);
    (context.introductions).introduce(snid, &prepared.first_contacts);
    Some(sent.peers_sent(version, prepared.finish().await))
}

async fn until_over(pause: Option<Instant>) {
    match pause {
        Some(end) => tokio::time::sleep_until(end.into()).await,
        None => std::future::pending().await,
    }
}

/// Sends the path checks that administrators request.
pub(super) async fn send_checks(
    mut checks: mpsc::Receiver<v1::PathCheck>,
    outgoing: &mpsc::Sender<Result<Encoded, Status>>,
) {
    while let Some(check) = checks.recv().await {
        let message = Encoded::message(to_manager::Body::PathCheck(check));
        if outgoing.send(Ok(message)).await.is_err() {
            return;
        }
    }
    // A newer session has replaced this one. Wait, so that this session ends with the status from `farewell`.
    std::future::pending().await
}

/// Returns when something other than this policy becomes due to the manager, or when the manager reports that it could
/// not use the last delta, on whose result the next delta would be based.
async fn overtaken(
    next: impl Fn() -> Option<Due>,
    sent: &SentState,
    policy: &Policy,
    news: &mut watch::Receiver<Revision>,
    misses: &mut watch::Receiver<u64>,
) {
    loop {
        tokio::select! {
            Ok(()) = news.changed() => {
                if !matches!(&next(), Some(Due::Policy(due)) if due == policy) {
                    return;
                }
            }
            Ok(()) = misses.changed() => if sent.as_delta == Some(*misses.borrow()) { return },
            // The server or the stream is about to end.
            else => return std::future::pending().await,
        }
    }
}

/// A policy's message, and whether it is a delta or an announcement. `None` if the policy cannot be read, or if its
/// time for confirmation has run out.
async fn message(context: &Context, sent: &SentState, policy: &Policy) -> Option<(Encoded, bool)> {
    let (deliveries, base) = (&context.deliveries, sent.base());
    let pending = match policy {
        Policy::Trial(pending) => pending,
        Policy::Plain(version) => {
            let found = deliveries.find(base, [*version]).await?;
            if !found.is_delta() && sent.has_relay && !sent.missed {
                return Some((deliveries.announce(*version).await?, true));
            }
            deliveries.count(&found);
            let as_delta = found.is_delta();
            return Some((Encoded::policy(found), as_delta));
        }
    };
    let versions = [pending.version, pending.way_back];
    let found = deliveries.find(base, versions).await?;
    // Compute the time left as late as possible, because reading the policies may have been slow.
    let left = context.clock.left(&pending.deadline).as_millis();
    let left_ms = u64::try_from(left).unwrap_or(u64::MAX);
    if left_ms == 0 {
        return None;
    }
    deliveries.count(&found);
    let as_delta = found.is_delta();
    Some((Encoded::trial(found, left_ms), as_delta))
}
