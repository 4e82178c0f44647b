//! The room on a server's disk and the expiry of its certificate, and the concerns that they give.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use dsi_api::peers::Vitals;
use dsi_api::v1::Concern;
use parking_lot::Mutex;

use crate::identity::credentials::Credentials;
use crate::state::servers::ServerId;

pub(crate) const DAY: i64 = 24 * 3600;
/// How long before its expiry a certificate is reported. It should have been renewed by then.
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
    let mut vitals = Vitals {
        certificate_ends,
        ..Vitals::default()
    };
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

pub(crate) fn concern(
    kind: &str,
    subject: &str,
    is_urgent: bool,
    [message, fix]: [String; 2],
) -> Concern {
    let mut it = Concern::default();
    (it.kind, it.subject) = (kind.to_owned(), subject.to_owned());
    (it.message, it.fix, it.is_urgent) = (message, fix, is_urgent);
    it
}

/// "expires at TIME" or "expired at TIME".
pub(crate) fn expiry(ends: i64, now: i64) -> String {
    // The last second of 9999, which is the last that has a spelling.
    let at = dsi_time::from_seconds(ends.min(253_402_300_799));
    let verb = if ends <= now { "expired" } else { "expires" };
    format!("{verb} at {}", humantime::format_rfc3339_seconds(at))
}

pub(crate) fn of_server(subject: &str, vitals: Vitals, now: i64) -> Vec<Concern> {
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
