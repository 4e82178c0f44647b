//! The keeper's decisions: events in, actions out. It uses no clock, disk or kernel.
//!
//! Invariants:
//! - The module gets a change before the tunnel and the perimeter do.
//! - A module that may have missed a change gets the whole table again.
//! - The addresses that an earlier manager has left in the module stay until a leader answers, because they may be newer
//!   than the saved table.

use std::net::IpAddr;
use std::sync::Arc;

use dsi_api::v1::{KubernetesSettings, PodChanges, PodOutcome};

use crate::network::pods::{Setup, Table, services};
use crate::peers::Peers;

pub(super) enum Event {
    /// The leader has sent changes. `module` is the instance of the configured module, if there is one.
    Changes {
        changes: PodChanges,
        module: Option<u64>,
    },
    /// The leader has answered this node's claims.
    Answered { has_refusals: bool },
    /// The node map or the module may have changed.
    Node {
        peers: Option<Arc<Peers>>,
        module: Option<u64>,
    },
    /// A changed table may be saved now.
    SaveDue,
    /// The result of [`Action::Load`].
    Loaded(Result<(), String>),
    /// The result of [`Action::Save`].
    Saved { is_current: bool },
}

#[derive(Debug, PartialEq)]
pub(super) enum Action {
    /// Changes the module's table. [`Event::Loaded`] must be the next event.
    Load(Load),
    /// Passes these changed addresses to the tunnel and the perimeter.
    Announce(Vec<IpAddr>),
    /// Passes new settings to the other services.
    Publish(Setup),
    /// Writes the table to disk.
    Save,
}

#[derive(Debug, PartialEq)]
pub(super) struct Load {
    /// Each address with its node's SnID, or 0 to remove it.
    pub(super) entries: Vec<(IpAddr, u16)>,
    pub(super) stamp: u32,
    /// Whether the addresses with another stamp are removed afterwards.
    pub(super) prunes: bool,
}

/// What the module has of the table.
#[derive(Clone, Copy, PartialEq)]
enum Module {
    Unknown,
    Loading { instance: u64, prunes: bool },
    Loaded { instance: u64 },
}

pub(super) struct Machine {
    setup: Setup,
    peers: Option<Arc<Peers>>,
    module: Module,
    /// Distinguishes the module's addresses from those that an earlier manager or a failed load has left there.
    stamp: u32,
    /// Whether the module may have addresses with another stamp.
    must_prune: bool,
    /// Why the last load failed.
    failure: Option<String>,
    is_saved: bool,
    random: fastrand::Rng,
}

impl Machine {
    /// `seed` determines the stamps.
    pub(super) fn new(setup: Setup, seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        Self {
            setup,
            peers: None,
            module: Module::Unknown,
            stamp: random.u32(..),
            must_prune: true,
            failure: None,
            is_saved: true,
            random,
        }
    }

    /// Handles an event, and returns the actions to execute, in order. Other services read `table` too.
    pub(super) fn on(&mut self, event: Event, table: &mut Table) -> Vec<Action> {
        let mut setup = self.setup.clone();
        let mut actions = Vec::new();
        match event {
            Event::Changes { changes, module } => {
                setup.services = services(&changes);
                setup.is_listed &= setup.is_on();
                self.is_saved &= setup.services == self.setup.services;
                // The module of a cluster that is not set up for Kubernetes has no addresses.
                self.must_prune &= setup.is_on() || self.setup.is_on();
                actions = self.change(table, &changes, module, self.must_prune);
            }
            Event::Answered { has_refusals } => {
                setup.is_listed = setup.is_on();
                setup.has_refusals = has_refusals;
                // The file has only those of this node's addresses that are confirmed.
                self.is_saved &= !setup.is_on();
            }
            Event::Node { peers, module } => {
                let changes = self.departures(peers);
                actions = self.change(table, &changes, module, false);
            }
            Event::SaveDue if !self.is_saved => {
                self.is_saved = true;
                actions.push(Action::Save);
            }
            Event::SaveDue => {}
            Event::Loaded(result) => self.loaded(result),
            Event::Saved { is_current } => self.is_saved &= is_current,
        }
        if setup != self.setup {
            self.setup = setup.clone();
            actions.push(Action::Publish(setup));
        }
        actions
    }

    /// Whether the disk has the table, or a write of it has begun.
    pub(super) fn is_saved(&self) -> bool {
        self.is_saved
    }

    /// Whether the module lacks changes because a load has failed. They must not be confirmed until a retry succeeds.
    pub(super) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Whether nothing needs to be saved or retried.
    pub(super) fn is_idle(&self) -> bool {
        self.is_saved && self.failure.is_none() && self.peers.is_some()
    }

    /// The service's part of the node's error, given the leader's last answer.
    pub(super) fn error(&self, outcome: &PodOutcome) -> Option<String> {
        self.failure.clone().or_else(|| {
            let (address, why) = outcome.refused.iter().min()?;
            let text =
                format!("the pod with the address {address} is unknown to other nodes: {why}");
            self.setup.is_on().then_some(text)
        })
    }

    /// The removal of the pods of the nodes that have left the map, because their SnIDs may be reused.
    fn departures(&mut self, peers: Option<Arc<Peers>>) -> PodChanges {
        let mut changes = PodChanges {
            settings: Some(KubernetesSettings::default()),
            ..PodChanges::default()
        };
        if let Some((old, new)) = self.peers.as_ref().zip(peers.as_ref())
            && self.setup.is_on()
        {
            let is_gone = |snid: &&u32| !new.map.nodes.contains_key(snid);
            changes.cleared.extend(old.map.nodes.keys().filter(is_gone));
        }
        self.peers = peers;
        changes
    }

    fn change(
        &mut self,
        table: &mut Table,
        changes: &PodChanges,
        module: Option<u64>,
        prunes: bool,
    ) -> Vec<Action> {
        let entries = table.apply(changes);
        let addresses = Vec::from_iter(entries.iter().map(|(address, _)| *address));
        let mut actions = Vec::from_iter(self.load(table, entries, module, prunes));
        if !addresses.is_empty() {
            self.is_saved = false;
            actions.push(Action::Announce(addresses));
        }
        actions
    }

    /// Gives the module the changed entries, and the whole table if it lacks that.
    fn load(
        &mut self,
        table: &Table,
        mut entries: Vec<(IpAddr, u16)>,
        module: Option<u64>,
        prunes: bool,
    ) -> Option<Action> {
        let Some(instance) = module else {
            self.module = Module::Unknown;
            self.failure = None;
            // It may only be out of reach, and still have these addresses.
            if !entries.is_empty() {
                self.start_over();
            }
            return None;
        };
        if self.module != (Module::Loaded { instance }) {
            entries.extend(table.entries());
        }
        self.module = Module::Loading { instance, prunes };
        if entries.is_empty() && !prunes {
            self.loaded(Ok(()));
            return None;
        }
        Some(Action::Load(Load {
            entries,
            stamp: self.stamp,
            prunes,
        }))
    }

    fn loaded(&mut self, result: Result<(), String>) {
        self.failure = result.err();
        match self.module {
            Module::Loading { instance, prunes } if self.failure.is_none() => {
                self.must_prune &= !prunes;
                self.module = Module::Loaded { instance };
            }
            _ => self.start_over(),
        }
    }

    /// Makes the next loads replace everything, because a removal may be lost.
    fn start_over(&mut self) {
        self.module = Module::Unknown;
        self.stamp = self.random.u32(..);
        self.must_prune = true;
    }
}
