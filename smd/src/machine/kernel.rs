//! Chooses the next kernel operation, handles its outcome, and detects a module that was unloaded or reloaded.

use std::sync::Arc;
use std::time::Instant;

use dsi_bundle::policy::VerifiedPolicy;
use dsi_netlink::Status;

use super::events::Action;
use super::{Link, Machine, Module};
use crate::kernel::operations::{BroughtUp, Operation, OperationError, Outcome};
use crate::store::pending::StateFile;

impl Machine {
    /// Starts the next kernel operation, if one is needed and none is running. Peers are loaded before policies,
    /// because under an enforcing policy a node denies the peers that it does not know. A policy waits for only one
    /// load, so that a stream of joins cannot hold it up.
    pub(super) fn operate(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if let Some(version) = self.status().map(|status| status.policy_version) {
            self.settle_rollback(version, actions);
            // Drop a waiting policy that is no newer than the module's, as when the module was set up with the rollback
            // policy.
            self.wanted_policy
                .take_if(|wanted| wanted.version() <= version);
        }
        if self.operating {
            return;
        }
        if matches!(self.module, Module::Present { .. }) {
            self.go_back();
        }
        let good = self.good.as_ref().map_or(0, |policy| policy.version());
        let operation = match &self.module {
            Module::Absent { retry } if now >= *retry => Operation::BringUp {
                signers: self.signers.clone(),
                peers: self.peers().cloned(),
                // A policy whose confirmation deadline has passed is never installed again, not even briefly.
                policy: match &self.pending_rollback {
                    Some(pending)
                        if pending.is_over(self.now) && good < pending.way_back.version() =>
                    {
                        Some(pending.way_back.clone())
                    }
                    _ => self.good.clone(),
                },
            },
            Module::Absent { .. } => return,
            Module::Present { poll, .. } => {
                let waiting = self.wanted_policy.as_ref().map(|it| it.version());
                if self.signers_wanted {
                    self.signers_wanted = false;
                    Operation::SetSigners(self.signers.clone())
                } else if self.peers_wanted
                    && (waiting.is_none() || waiting != self.overtaken_policy)
                    && let Some(peers) = self.peers().cloned()
                {
                    (self.peers_wanted, self.overtaken_policy) = (false, waiting);
                    Operation::SetPeers(peers)
                } else if let Some(policy) = self.wanted_policy.take() {
                    self.installing = Some(policy.clone());
                    Operation::Install(policy)
                } else if self.poll_wanted || now >= *poll {
                    self.poll_wanted = false;
                    Operation::Poll
                } else {
                    return;
                }
            }
        };
        self.operating = true;
        actions.push(Action::Operate(operation));
    }

    pub(super) fn operated(&mut self, outcome: Outcome, now: Instant, actions: &mut Vec<Action>) {
        match outcome {
            Outcome::BroughtUp(Ok(up)) => self.brought_up(up, now, actions),
            Outcome::BroughtUp(Err(fault)) => self.lost_module(&fault, now),
            Outcome::PeersSet(peers, result) => match result {
                Ok(()) => {
                    self.taken = peers.taken();
                    self.peers_loaded();
                    self.faults.peers.clear();
                    self.report_due = true;
                    self.poll_wanted = true;
                }
                Err(fault) => {
                    tracing::error!(
                        fault = fault.message,
                        "cannot set the node map in the kernel"
                    );
                    self.faults.peers.clone_from(&fault.message);
                    self.report_due = true;
                    self.check_gone(&fault, now);
                }
            },
            Outcome::SignersSet(Ok(status)) => {
                tracing::info!(
                    version = status.signers_version,
                    "updated the policy signers in the kernel"
                );
                self.faults.signers.clear();
                self.report_due = true;
                self.record_status(status, false, now);
            }
            Outcome::SignersSet(Err(fault)) => {
                // The signer set is sent to the module again after each status poll, so log an error only if it is new.
                if self.faults.signers != fault.message {
                    tracing::error!(
                        fault = fault.message,
                        "cannot update the policy signers in the kernel"
                    );
                    self.faults.signers.clone_from(&fault.message);
                    self.report_due = true;
                }
                self.check_gone(&fault, now);
            }
            Outcome::Installed(policy, result) => self.installed(policy, result, now, actions),
            Outcome::Polled(Ok(status)) => self.polled(status, now),
            Outcome::Polled(Err(fault)) => self.check_gone(&fault, now),
        }
        if !std::mem::replace(&mut self.ready, true) {
            actions.push(Action::Ready);
        }
    }

    fn brought_up(&mut self, up: BroughtUp, now: Instant, actions: &mut Vec<Action>) {
        let BroughtUp {
            status,
            taken,
            relabelled,
            configuration_fault,
            peers_fault,
            policy_fault,
        } = up;
        tracing::info!(
            module = status.module_version,
            policy = status.policy_version,
            mode = %status.mode,
            nodes = status.nodes,
            "the kernel module is up"
        );
        for fault in [&configuration_fault, &peers_fault, &policy_fault]
            .into_iter()
            .flatten()
        {
            tracing::error!(
                fault,
                "cannot restore part of this node's state in the kernel"
            );
        }
        let refused = policy_fault.is_some();
        self.faults.kernel = configuration_fault.unwrap_or_default();
        if let Some(fault) = peers_fault {
            self.faults.peers = fault;
        } else if taken.is_some() {
            self.faults.peers.clear();
        }
        if let Some(fault) = policy_fault {
            self.faults.policy = format!("the policy stored on this node: {fault}");
        }
        if taken.is_some() {
            self.peers_loaded();
        }
        self.taken = taken.unwrap_or_default();
        if refused && let Some(pending) = &mut self.pending_rollback {
            pending.retry = Some(now + self.timing.poll);
        }
        self.module = Module::Present {
            status,
            poll: now + self.timing.poll,
        };
        self.report_due = true;
        actions.push(Action::Listen);
        // Reconnect: the server learns the active policy from a Hello, and a policy may cut off sockets that were
        // opened before this process had the management ScID.
        if !matches!(self.link, Link::Down { .. }) {
            tracing::info!(relabelled, "reconnecting to the server");
            actions.push(Action::Disconnect);
            self.link = Link::Down { retry: now };
        }
    }

    fn installed(
        &mut self,
        policy: Arc<VerifiedPolicy>,
        result: Result<Status, OperationError>,
        now: Instant,
        actions: &mut Vec<Action>,
    ) {
        self.installing = None;
        match result {
            Ok(status) => {
                tracing::info!(version = policy.version(), mode = %status.mode, "policy installed");
                self.record_status(status, false, now);
                self.faults.policy.clear();
                self.report_due = true;
                // A policy that is already stored was only reinstalled in a kernel that had lost it.
                if self
                    .good
                    .as_ref()
                    .is_none_or(|good| good.version() < policy.version())
                {
                    self.good = Some(policy);
                    self.store(StateFile::Policy, actions);
                }
            }
            Err(fault) if fault.gone => {
                self.refused_policy_version = policy.version();
                self.lost_module(&fault, now);
            }
            Err(fault) => {
                self.refuse(policy.version(), &fault.message);
                if let Some(pending) = &mut self.pending_rollback
                    && pending.way_back.version() == policy.version()
                {
                    pending.retry = Some(now + self.timing.poll);
                }
                // The module may have refused the policy because it was reloaded and is not configured yet.
                self.poll_wanted = true;
            }
        }
    }

    fn polled(&mut self, status: Status, now: Instant) {
        let known = self.good.as_ref().map_or(0, |policy| policy.version());
        let node = &self.identity.node;
        let configured =
            status.snid == node.snid && status.cluster.as_ref() == Some(node.cluster.as_bytes());
        if let Module::Present { status: former, .. } = &self.module
            && (former.policy_version, former.mode, former.key_epoch)
                != (status.policy_version, status.mode, status.key_epoch)
        {
            self.report_due = true;
        }
        // Until the module has the newest signers, it still trusts revoked ones.
        self.signers_wanted |= configured && status.signers_version < self.signers.version();
        // A module that has refused the stored configuration or policy is not set up again at every poll.
        let forgot = !configured || (status.policy_version == 0 && known > 0);
        let refuses = !self.faults.kernel.is_empty() || !self.faults.policy.is_empty();
        self.record_status(status, forgot && !refuses, now);
    }

    /// Records the module's newest status. If the module was reloaded or has lost its configuration, it is set up
    /// again.
    fn record_status(&mut self, status: Status, forgot: bool, now: Instant) {
        let reloaded = self
            .status()
            .is_some_and(|former| former.instance != status.instance);
        if reloaded || forgot {
            tracing::warn!(reloaded, "the kernel module has lost its configuration");
            self.module = Module::Absent { retry: now };
        } else {
            self.module = Module::Present {
                status,
                poll: now + self.timing.poll,
            };
        }
    }

    /// Marks the module as absent if the error shows that it is gone.
    fn check_gone(&mut self, fault: &OperationError, now: Instant) {
        if fault.gone {
            self.lost_module(fault, now);
        }
    }

    fn lost_module(&mut self, fault: &OperationError, now: Instant) {
        if self.faults.kernel != fault.message {
            tracing::error!(
                fault = fault.message,
                "the kernel module is unavailable; retrying"
            );
            self.faults.kernel.clone_from(&fault.message);
            self.report_due = true;
        }
        self.module = Module::Absent {
            retry: now + self.timing.kernel_retry,
        };
    }
}
