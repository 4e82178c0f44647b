//! Turns a rise of the module's counters for full tables into audit events, from which the leader raises alarms.

use std::time::{Duration, Instant, SystemTime};

use dsi_api::audit::{FLOWS_EVICTED, LIMIT, SOCKETS_FULL};
use dsi_api::v1::AuditEvent;
use dsi_netlink::Status;

const COUNTERS: [&str; 2] = [FLOWS_EVICTED, SOCKETS_FULL];

/// The shortest time between two events of a counter, so that a lasting shortage displaces no other alarm.
const PAUSE: Duration = Duration::from_secs(60);

/// Watches the counters.
#[derive(Default)]
pub(crate) struct Limits {
    /// The load of the module that was last seen.
    instance: Option<u64>,
    /// For each counter, its value at its last event, and the time of that event.
    reported: [(u64, Option<Instant>); COUNTERS.len()],
}

impl Limits {
    /// The events that are due. The first status causes none, so a restart of the manager repeats no old alarm.
    pub(crate) fn check(&mut self, status: &Status, now: Instant) -> Vec<AuditEvent> {
        let former = self.instance.replace(status.instance);
        let mut events = Vec::new();
        for (name, (reported, at)) in COUNTERS.into_iter().zip(&mut self.reported) {
            let counter = status.counters.iter().find(|it| it.name == name);
            let value = counter.map_or(0, |it| it.value);
            match former {
                None => *reported = value,
                Some(instance) if instance != status.instance => *reported = 0,
                Some(_) => {}
            }
            if value > *reported && at.is_none_or(|at| now >= at + PAUSE) {
                let count = value - *reported;
                tracing::error!(
                    counter = name,
                    count,
                    "a table of the kernel module is full"
                );
                (*reported, *at) = (value, Some(now));
                events.push(event(name, status.snid));
            }
        }
        events
    }
}

fn event(counter: &str, snid: u32) -> AuditEvent {
    let time_unix_ns = dsi_time::nanos(SystemTime::now());
    AuditEvent {
        id: format!("{snid}-{counter}-{time_unix_ns:016x}"),
        node_snid: snid,
        time_unix_ns,
        enforced: true,
        reason: counter.to_owned(),
        class: LIMIT.to_owned(),
        permission: "allocate".to_owned(),
        ssnid: snid,
        tsnid: snid,
        ..AuditEvent::default()
    }
}

#[cfg(test)]
mod tests {
    use dsi_netlink::{Counter, Mode};

    use super::*;

    fn status(instance: u64, evicted: u64) -> Status {
        Status {
            is_whole: true,
            module_version: String::new(),
            mode: Mode::Enforcing,
            policy_version: 1,
            policy_epoch: 1,
            snid: 2,
            cluster: None,
            key_epoch: 1,
            nodes: 1,
            tasks: 0,
            sockets: 0,
            anchor: true,
            hooks: vec![],
            counters: vec![Counter {
                name: FLOWS_EVICTED.to_owned(),
                value: evicted,
            }],
            signers_version: 0,
            instance,
            phase: None,
        }
    }

    #[test]
    fn only_a_rise_is_reported_and_at_most_once_a_minute() {
        let (mut limits, start) = (Limits::default(), Instant::now());
        for (seconds, instance, evicted, events, why) in [
            (0, 1, 7, 0, "it rose before the manager started"),
            (5, 1, 7, 0, "unchanged"),
            (10, 1, 8, 1, "a rise"),
            (15, 1, 9, 0, "a rise during the pause"),
            (70, 1, 9, 1, "that rise after the pause"),
            (200, 1, 9, 0, "unchanged"),
            (205, 2, 3, 1, "a reloaded module counts from zero"),
        ] {
            let now = start + Duration::from_secs(seconds);
            let found = limits.check(&status(instance, evicted), now);
            assert_eq!(found.len(), events, "{why}");
            assert!(found.iter().all(AuditEvent::is_alarm));
        }
    }
}
