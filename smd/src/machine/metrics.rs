//! Publishes the state machine's state as metrics.

use dsi_netlink::Status;

use super::{Machine, is_enforcing};
use crate::runtime::metrics::{KernelCounter, Metrics};

impl Metrics {
    /// Updates the metrics from the state machine.
    pub(crate) fn show(&self, machine: &Machine) {
        self.connected.set(machine.is_connected().into());
        self.queued.set(signed(machine.queued_events() as u64));
        self.not_stored
            .set(signed(machine.not_stored().len() as u64));
        self.node_map_load.set(machine.peers_took.as_secs_f64());
        let keys = machine.peers().into_iter().flat_map(|peers| &peers.keys);
        let contacts = keys.map(|keys| keys.send.len()).max();
        self.contacts.set(signed(contacts.unwrap_or(0) as u64));
        let scan = machine.scan();
        self.unconfined
            .set(scan.map_or(0, |it| it.processes.into()));
        self.scan_failed
            .set(scan.is_some_and(|it| !it.error.is_empty()).into());
        let status = machine.status();
        self.module.set(status.is_some().into());
        self.enforcing.set(status.is_some_and(is_enforcing).into());
        if let Some(status) = status {
            self.show_kernel(status);
        }
    }

    fn show_kernel(&self, status: &Status) {
        self.policy_version.set(signed(status.policy_version));
        self.key_epoch.set(status.key_epoch.into());
        self.nodes.set(status.nodes.into());
        self.tasks.set(signed(status.tasks));
        self.sockets.set(signed(status.sockets));
        for counter in &status.counters {
            let name = KernelCounter {
                name: counter.name.clone(),
            };
            self.counters
                .get_or_create(&name)
                .set(signed(counter.value));
        }
    }
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
