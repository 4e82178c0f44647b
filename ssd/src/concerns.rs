//! What will stop working unless an administrator acts. `doctor` and `status` list it, and the leader raises an alarm.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dsi_api::peers::Vitals;
use dsi_api::v1::{Alarm, Concern, Severity};
use dsi_api::zones::MAX_LISTED;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::context::Context;
use crate::detection::AlarmStore;
use crate::identity::credentials::Credentials;
use crate::metrics::{Metrics, PoolLabel};
use crate::state::State;
use crate::state::pools::{PoolToken, token_id};
use crate::state::servers::ServerId;

const TICK: Duration = Duration::from_secs(1);
const DAY: i64 = 24 * 3600;
/// How long before its expiry a pool's token is reported, and a certificate that should have been renewed.
const TOKEN_NOTICE: i64 = 14 * DAY;
const CERTIFICATE_NOTICE: i64 = 21 * DAY;
/// A disk is low with less room than this, and than a twentieth of its size. With less than [`FULL`], writes fail.
const LOW: u64 = 256 << 20;
const FULL: u64 = 1 << 20;

/// The last known vitals of this server and, on the leader, of the other voters.
#[derive(Clone, Default)]
pub(crate) struct AllVitals(Arc<Mutex<BTreeMap<ServerId, Vitals>>>);

impl AllVitals {
    /// The key of a ping's response that holds them.
    pub(crate) const METADATA: &str = "dsi-vitals-bin";

    pub(crate) fn get(&self, server: ServerId) -> Vitals {
        self.0.lock().get(&server).copied().unwrap_or_default()
    }

    pub(crate) fn set(&self, server: ServerId, vitals: Vitals) {
        self.0.lock().insert(server, vitals);
    }
}

/// Measures the disk that has a server's file or directory.
pub(crate) fn measure(path: &Path, certificate_ends: i64) -> Vitals {
    let mut vitals = Vitals::default();
    vitals.certificate_ends = certificate_ends;
    if let Ok(disk) = rustix::fs::statvfs(path) {
        vitals.disk_bytes = disk.f_blocks.saturating_mul(disk.f_frsize);
        vitals.free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
    }
    vitals
}

/// The earliest expiry in a chain of certificates, in seconds since 1970; 0 if there is none.
pub(crate) fn earliest_expiry(der: &[u8]) -> i64 {
    let chain = dsi_pki::split(der).unwrap_or_default();
    let ends = chain.iter().filter_map(|it| dsi_pki::not_after(it).ok());
    ends.min().unwrap_or(0)
}

/// The concerns about the server or arbiter that has this directory, which need not run.
pub fn of_directory(directory: &Path) -> Vec<Concern> {
    let credentials = Credentials::read(directory);
    let ends = credentials.map_or(0, |it| earliest_expiry(&it.own.certificate_der));
    let now = crate::clock::Clock::system().unix_ms() / 1000;
    of_server("this server", measure(directory, ends), now)
}

fn concern(kind: &str, subject: &str, is_urgent: bool, [message, fix]: [String; 2]) -> Concern {
    let mut it = Concern::default();
    (it.kind, it.subject) = (kind.to_owned(), subject.to_owned());
    (it.message, it.fix, it.is_urgent) = (message, fix, is_urgent);
    it
}

/// "expires at TIME" or "expired at TIME".
fn expiry(ends: i64, now: i64) -> String {
    // The last second of 9999, which is the last that has a spelling.
    let seconds = ends.clamp(0, 253_402_300_799).unsigned_abs();
    let at = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
    let verb = if ends <= now { "expired" } else { "expires" };
    format!("{verb} at {}", humantime::format_rfc3339_seconds(at))
}

fn of_server(subject: &str, vitals: Vitals, now: i64) -> Vec<Concern> {
    let (free, ends, mut found) = (vitals.free_bytes, vitals.certificate_ends, Vec::new());
    if free < LOW.min(vitals.disk_bytes / 20) {
        let message = match free < FULL {
            true => "has a full disk, so it cannot store changes, flows or alarms".to_owned(),
            false => format!("has only {} MiB left on its disk", free >> 20),
        };
        let fix = "make room on the disk of its data directory; it recovers by itself";
        found.push(concern(
            Concern::DISK_FULL,
            subject,
            free < FULL,
            [message, fix.to_owned()],
        ));
    }
    if ends != 0 && ends < now + CERTIFICATE_NOTICE {
        let message = format!(
            "has a certificate or an issuing CA that {}",
            expiry(ends, now)
        );
        let fix = "see `journalctl -u ssd` there for why it is not renewed, and `dsictl ca ls` for its root";
        found.push(concern(
            Concern::SERVER_CERTIFICATE,
            subject,
            true,
            [message, fix.to_owned()],
        ));
    }
    found
}

/// The token that a pool's new machines may miss next, and whether it still admits them: the valid one that expires first, or
/// else the last one. A token with a number of uses is meant to run out.
fn next_token<'a>(state: &'a State, pool: &str, now: i64) -> Option<(&'a PoolToken, bool)> {
    let tokens = state.pools().tokens.values();
    let lasting = tokens.filter(|it| it.pool == pool && !it.is_revoked && it.max_uses.is_none());
    let is_valid = |it: &&PoolToken| state.check_pool_token(it, now * 1000).is_ok();
    let valid = lasting.clone().filter(is_valid);
    match valid.min_by_key(|it| it.expires_unix_ms) {
        Some(token) => Some((token, true)),
        None => Some((lasting.max_by_key(|it| it.expires_unix_ms)?, false)),
    }
}

fn of_pool(state: &State, pool: &str, now: i64) -> Option<Concern> {
    let (token, is_valid) = next_token(state, pool, now)?;
    let (id, ends) = (token_id(&token.hash), token.expires_unix_ms / 1000);
    let when = expiry(ends, now);
    let message = match is_valid {
        true if ends >= now + TOKEN_NOTICE => return None,
        true => format!("has the token {id}, which {when}"),
        false if ends <= now => format!("admits no machine, because its token {id} {when}"),
        false => format!(
            "admits no machine, because the creator of its token {id} has lost the role operate"
        ),
    };
    let fix = format!(
        "run `dsictl pool token {pool}`, give that token to new machines, then run `dsictl pool revoke {id}`"
    );
    Some(concern(
        Concern::TOKEN_EXPIRY,
        &format!("pool {pool}"),
        !is_valid,
        [message, fix],
    ))
}

/// All concerns that the leader knows of, by kind.
pub(crate) fn of_cluster(context: &Context) -> Vec<Concern> {
    let held = context.zones.held_kernels(MAX_LISTED);
    let (state, now) = (context.store.state(), context.clock.unix_ms() / 1000);
    let servers = state.servers().members().iter();
    let mut found = Vec::from_iter(servers.flat_map(|(id, it)| {
        of_server(&format!("server {}", it.name), context.vitals.get(*id), now)
    }));
    let pools = state.pools().by_name.keys();
    found.extend(pools.filter_map(|pool| of_pool(&state, pool, now)));
    found.extend(held.into_iter().filter_map(|(snid, releases)| {
        let subject = format!("node {}", state.nodes().get(&snid)?.name);
        let message = format!(
            "will not boot kernel {}, which lacks the module",
            releases.join(" or ")
        );
        let fix = "run `smd preflight` there, and see docs/operate/upgrade.md#upgrade-the-kernel";
        let mut it = concern(
            Concern::KERNEL_HELD,
            &subject,
            false,
            [message, fix.to_owned()],
        );
        it.snid = snid;
        Some(it)
    }));
    found.sort_by_key(Concern::code);
    found
}

/// Removes the leader's metrics when it is dropped.
struct Shown<'a>(&'a Metrics);

impl Drop for Shown<'_> {
    fn drop(&mut self) {
        self.0.token_expiry.clear();
    }
}

/// Raises an alarm for each new concern, and for each that has become urgent. Runs on the leader.
pub(crate) async fn watch(context: &Context, alarms: &AlarmStore, metrics: &Metrics) {
    let (mut known, mut ends) = (HashSet::new(), Vec::new());
    let _shown = Shown(metrics);
    loop {
        sleep(TICK).await;
        let (before, found) = (std::mem::take(&mut known), of_cluster(context));
        // One alarm stands for all concerns of a kind that are about no node.
        for alike in found.chunk_by(|a, b| (&a.kind, a.snid) == (&b.kind, b.snid)) {
            let key = |it: &Concern| (it.code(), it.subject.clone(), it.fix.clone(), it.is_urgent);
            if alike.iter().any(|it| !before.contains(&key(it))) {
                alarms.raise(alarm_of(alike));
            }
            known.extend(alike.iter().map(key));
        }
        let current = token_expiries(context);
        if current != ends {
            metrics.token_expiry.clear();
            for (pool, end) in &current {
                metrics.token_expiry.get_or_create(pool).set(*end);
            }
            ends = current;
        }
    }
}

fn token_expiries(context: &Context) -> Vec<(PoolLabel, i64)> {
    let (state, now) = (context.store.state(), context.clock.unix_ms() / 1000);
    let expiry = |pool: &String| {
        let (token, _) = next_token(&state, pool, now)?;
        let pool = pool.clone();
        Some((PoolLabel { pool }, token.expires_unix_ms / 1000))
    };
    state.pools().by_name.keys().filter_map(expiry).collect()
}

fn alarm_of(alike: &[Concern]) -> Alarm {
    const NAMED: usize = 3;
    let named = alike.iter().take(NAMED);
    let mut parts =
        Vec::from_iter(named.map(|it| format!("{} {}: {}", it.subject, it.message, it.fix)));
    parts.extend((alike.len() > NAMED).then(|| "`dsictl doctor` lists more".to_owned()));
    let severity = match alike.iter().any(|it| it.is_urgent) {
        true => Severity::High,
        false => Severity::Medium,
    };
    Alarm {
        kind: alike[0].kind.clone(),
        severity: severity.into(),
        authenticated: true,
        snid: alike[0].snid,
        summary: parts.join(". Also, "),
        ..Alarm::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_reported_before_its_disk_is_full_or_its_certificate_expires() {
        let found = |disk_mib: u64, free_mib: u64, days: i64| {
            let mut vitals = Vitals::default();
            (vitals.disk_bytes, vitals.free_bytes) = (disk_mib << 20, free_mib << 20);
            vitals.certificate_ends = days * DAY;
            let all = of_server("server a", vitals, 0);
            Vec::from_iter(all.iter().map(|it| (it.code(), it.is_urgent)))
        };
        assert_eq!(found(0, 0, 0), []);
        assert_eq!(found(100_000, 300, 22), []);
        assert_eq!(found(1000, 60, 22), []);
        assert_eq!(found(100_000, 200, 22), [(Concern::DISK_FULL, false)]);
        assert_eq!(found(1000, 0, 22), [(Concern::DISK_FULL, true)]);
        assert_eq!(found(1000, 60, 20), [(Concern::SERVER_CERTIFICATE, true)]);
    }
}
