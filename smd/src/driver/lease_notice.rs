//! Tells Prometheus and `dsictl doctor` when a node without a server will reject the other nodes.

use std::time::Duration;

use crate::runtime::metrics::Metrics;
use crate::store::directory::Directory;

/// The notice is renewed if it is wrong by more than this many seconds.
const TOLERANCE: u64 = 60;
/// A change of leader writes no file.
const QUIET: Duration = Duration::from_secs(60);

/// What has been published.
#[derive(Default)]
pub(super) struct Notice {
    /// `None` until the file has been read.
    ends: Option<Option<i64>>,
    /// The time that was left when the server was lost.
    length: Option<Duration>,
}

impl Notice {
    /// Publishes the lease that has `left` to run. One that has expired stays so across restarts, until a server answers.
    pub(super) fn update(
        &mut self,
        left: Option<Duration>,
        is_informed: bool,
        directory: &Directory,
        metrics: &Metrics,
    ) {
        let since_1970 = dsi_time::now();
        let seconds = |it: Duration| i64::try_from(it.as_secs()).unwrap_or(i64::MAX);
        let before = *self.ends.get_or_insert_with(|| directory.lease_ends());
        self.length = left.map(|it| self.length.unwrap_or(it));
        let ends = match left {
            _ if is_informed => None,
            _ if before.is_some_and(|it| it <= seconds(since_1970)) => before,
            Some(left) if self.length.is_some_and(|it| it < left + QUIET) && !left.is_zero() => {
                before
            }
            left => left.map(|it| seconds(since_1970.saturating_add(it))),
        };
        let is_same = |(a, b): (i64, i64)| a.abs_diff(b) <= TOLERANCE;
        if ends != before && !ends.zip(before).is_some_and(is_same) {
            self.ends = Some(ends);
            if let Err(error) = directory.note_lease(ends) {
                tracing::warn!(%error, "cannot note the lease for `dsictl doctor`");
            }
        }
        metrics.lease_ends.set(self.ends.flatten().unwrap_or(0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_published_after_a_minute_and_an_expiry_outlasts_a_restart() {
        let (top, (metrics, _)) = (tempfile::tempdir().unwrap(), Metrics::new());
        let (directory, hours) = (Directory::new(top.path()), Duration::from_hours);
        let hours_left = |notice: &mut Notice, left, is_informed| {
            notice.update(left, is_informed, &directory, &metrics);
            assert_eq!(
                directory.lease_ends().unwrap_or(0),
                metrics.lease_ends.get()
            );
            let now = dsi_time::now().as_secs();
            directory
                .lease_ends()
                .map(|it| (it - now.cast_signed() + 1800) / 3600)
        };
        let notice = &mut Notice::default();
        assert_eq!(hours_left(notice, Some(hours(720)), false), None);
        assert_eq!(hours_left(notice, Some(hours(700)), false), Some(700));
        assert_eq!(hours_left(notice, Some(hours(0)), false), Some(0));
        let restarted = &mut Notice::default();
        for left in [720, 700] {
            assert_eq!(hours_left(restarted, Some(hours(left)), false), Some(0));
        }
        assert_eq!(hours_left(restarted, None, true), None);
    }
}
