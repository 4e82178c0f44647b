// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Samples what the nodes enforce, and stores each change in the history (docs/internals/enforcement-record.md).

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use dsi_api::v1::{Enforcement, EnforcementSample, NodesInState, Presence, Watch};
use prost::Message as _;

use crate::context::Context;
use crate::history::{HistoryError, RETRY};
use crate::state::SnId;

/// The pause between two samples. A shorter state may be missed.
const INTERVAL: Duration = Duration::from_secs(1);

/// A sample that is this much later than planned begins a new watch, because the server or its clock has stood still.
const MAX_DELAY_MS: i64 = 10_000;

/// How often the end of the watch is stored if nothing changes.
const HEARTBEAT_MS: i64 = 30_000;

/// A complete sample follows after this time, or after this many bytes of changes, so that older samples can expire.
const COMPLETE_MS: i64 = 7 * 24 * 60 * 60 * 1000;
const COMPLETE_BYTES: usize = 1 << 20;

/// What is sampled of one node.
#[derive(Clone, PartialEq)]
struct Seen {
    name: String,
    state: Enforcement,
    /// Empty if it is not known.
    boot_id: String,
}

type Nodes = BTreeMap<SnId, Seen>;

/// Keeps the record while this server is the leader.
pub(crate) async fn record(context: &Context) {
    loop {
        // The history logs its own failures. What it has missed lies between two watches.
        let _ = watch(context).await;
        tokio::time::sleep(RETRY).await;
    }
}

/// Samples the nodes until a sample is late or cannot be stored.
async fn watch(context: &Context) -> Result<(), HistoryError> {
    let from_unix_ms = context.clock.unix_ms();
    let mut watch = Watch {
        from_unix_ms,
        until_unix_ms: from_unix_ms - 1,
    };
    let mut before = Nodes::new();
    let mut last_complete = None;
    let mut bytes = 0;
    let mut due_ms = from_unix_ms;
    loop {
        // A sample's time is its key, so it must rise even if the clock does not.
        let unix_ms = context.clock.unix_ms().max(watch.until_unix_ms + 1);
        if unix_ms - due_ms > MAX_DELAY_MS {
            return Ok(());
        }
        let complete = last_complete.is_none_or(|last| unix_ms - last >= COMPLETE_MS)
            || bytes >= COMPLETE_BYTES;
        if complete {
            before.clear();
            last_complete = Some(unix_ms);
            bytes = 0;
        }
        let now = look(context);
        let sample = (complete || now != before).then(|| EnforcementSample {
            unix_ms,
            complete,
            watch_unix_ms: from_unix_ms,
            ..changes(&before, &now)
        });
        if sample.is_some() || unix_ms - watch.until_unix_ms >= HEARTBEAT_MS {
            watch.until_unix_ms = unix_ms;
            bytes += sample
                .iter()
                .filter(|_| !complete)
                .map(|sample| sample.encoded_len())
                .sum::<usize>();
            context.history.store_enforcement(sample, watch).await?;
        }
        before = now;
        context.history.note_watching(watch.from_unix_ms, unix_ms);
        let pause = INTERVAL.max(10 * context.pause_between_passes());
        due_ms = unix_ms + pause.as_millis() as i64;
        tokio::time::sleep(pause).await;
    }
}

fn without_report(presence: Presence) -> Enforcement {
    Enforcement {
        presence: presence.into(),
        ..Enforcement::default()
    }
}

fn look(context: &Context) -> Nodes {
    let mut reported = context.managers.enforcement();
    let state = context.store.state();
    let nodes = state.nodes().values().map(|node| {
        let absence = if node.quarantine.is_some() {
            Presence::Quarantined
        } else {
            Presence::Offline
        };
        let (state, boot_id) = reported
            .remove(&node.snid)
            .unwrap_or((without_report(absence), String::new()));
        let name = node.name.clone();
        (
            node.snid,
            Seen {
                name,
                state,
                boot_id,
            },
        )
    });
    nodes.collect()
}

fn changes(before: &Nodes, now: &Nodes) -> EnforcementSample {
    let mut sample = EnforcementSample::default();
    let mut states = HashMap::<Enforcement, Vec<SnId>>::new();
    for (&snid, seen) in now {
        let former = before.get(&snid).filter(|former| former.name == seen.name);
        if former.is_none() {
            sample.names.insert(snid, seen.name.clone());
        }
        if !seen.boot_id.is_empty() && former.is_none_or(|former| former.boot_id != seen.boot_id) {
            sample.boot_ids.insert(snid, seen.boot_id.clone());
        }
        if former.is_none_or(|former| former.state != seen.state) {
            states.entry(seen.state.clone()).or_default().push(snid);
        }
    }
    for snid in before.keys().filter(|snid| !now.contains_key(snid)) {
        states
            .entry(without_report(Presence::Removed))
            .or_default()
            .push(*snid);
    }
    let states = states.into_iter().map(|(state, snids)| NodesInState {
        state: Some(state),
        snids,
    });
    sample.states = states.collect();
    sample
}
