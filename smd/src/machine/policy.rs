//! Verifies policies (whole, as deltas or from a relay) and signer changes, and decides which ones the kernel gets.

use std::sync::Arc;

use dsi_api::v1;
use dsi_bundle::delta;
use dsi_bundle::policy::{self, PolicyError, VerifiedPolicy};
use dsi_bundle::signers::{Signers, SignersError};

use super::Machine;
use super::events::Action;
use crate::store::pending::StateFile;

/// How far a policy's version may exceed the newest known one. Without a limit, a policy with the highest possible version
/// could never be replaced. Servers allow far less; this guards against one that does not. A node without a policy accepts
/// any version.
const MOST_AHEAD: u64 = 1 << 32;

impl Machine {
    pub(super) fn verify(&self, bundle: v1::PolicyBundle) -> Result<VerifiedPolicy, PolicyError> {
        policy::verify(bundle, &self.signers, self.identity.node.cluster)
    }

    /// Verifies a stored policy. It was trusted when it was stored, so its signer may have been revoked since.
    pub(super) fn verify_stored(
        &self,
        bundle: v1::PolicyBundle,
    ) -> Result<VerifiedPolicy, PolicyError> {
        policy::verify_former(bundle, &self.signers, self.identity.node.cluster)
    }

    pub(super) fn offered(&mut self, bundle: v1::PolicyBundle, actions: &mut Vec<Action>) {
        let claimed = bundle.version;
        match self.verify(bundle) {
            Ok(policy) => self.accept_verified(Arc::new(policy), actions),
            Err(fault) => self.refuse(claimed, &fault.to_string()),
        }
    }

    /// Handles the relay's answer. A relay's failure does not reject the policy: it is requested from the server instead.
    pub(super) fn fetched(
        &mut self,
        version: u64,
        fetched: Result<v1::PolicyBundle, String>,
        actions: &mut Vec<Action>,
    ) {
        let Some(announced) = self.announced.take_if(|it| it.version == version) else {
            return;
        };
        let why = match fetched.map(|bundle| self.verify(bundle)) {
            // The signature must be the announced one. Signers may have signed another policy of this version that was never
            // applied, and a signature can be extended so that only the kernel refuses it.
            Ok(Ok(policy))
                if policy.version() == version
                    && announced.signature == policy.bundle().signature =>
            {
                return self.accept_verified(Arc::new(policy), actions);
            }
            Ok(Ok(_)) => {
                "the relay's policy does not match the one that the server announced".to_owned()
            }
            Ok(Err(fault)) => format!("the relay's policy failed verification: {fault}"),
            Err(why) => why,
        };
        tracing::warn!(
            version,
            why,
            "cannot get the policy from the relay; requesting it from the server"
        );
        self.unusable = Some(v1::DeltaUnusable { version, why });
    }

    fn accept_verified(&mut self, policy: Arc<VerifiedPolicy>, actions: &mut Vec<Action>) {
        if self.lacks(policy.version()) {
            self.keep(policy, actions);
        } else if let Some(policy) = self.admit(policy) {
            self.wanted_policy = Some(policy);
        }
    }

    pub(super) fn offered_delta(&mut self, delta: &v1::PolicyDelta, actions: &mut Vec<Action>) {
        let lacks = self.lacks(delta.version);
        // A delta that is not needed is not applied, so a missing base is not reported for it.
        if (lacks || self.rises(delta.version))
            && let Some(policy) = self.made(delta, delta.version)
        {
            match lacks {
                true => self.keep(policy, actions),
                false => self.wanted_policy = Some(policy),
            }
        }
    }

    /// Whether the kernel enforces this version but the manager lacks it, because it stopped before storing the policy.
    fn lacks(&self, version: u64) -> bool {
        let in_force = self.status().map(|status| status.policy_version);
        let good = self.good.as_ref().map_or(0, |policy| policy.version());
        in_force == Some(version) && good < version
    }

    /// Stores the policy that the kernel already enforces.
    fn keep(&mut self, policy: Arc<VerifiedPolicy>, actions: &mut Vec<Action>) {
        self.good = Some(policy);
        self.store(StateFile::Policy, actions);
        self.report_due = true;
    }

    /// The policy version to report to a server as the base for updates: the active one, or the last stored one if the disk
    /// has neither the active policy nor a rollback policy.
    pub(super) fn known_version(&self) -> u64 {
        let in_force = self.status().map_or(0, |status| status.policy_version);
        match &self.good {
            _ if self.pending_rollback.is_some() || !self.lacks(in_force) => in_force,
            good => good.as_ref().map_or(0, |policy| policy.version()),
        }
    }

    /// Applies a delta and verifies the result. A failure or a missing base does not reject the policy: the full policy of
    /// version `sent` is requested from the server instead.
    pub(super) fn made(
        &mut self,
        delta: &v1::PolicyDelta,
        sent: u64,
    ) -> Option<Arc<VerifiedPolicy>> {
        let made = match self.held(delta.base_version) {
            Some(base) => delta::apply(base.bundle().into(), delta)
                .map_err(|fault| fault.to_string())
                .and_then(|bundle| self.verify(bundle).map_err(|fault| fault.to_string())),
            None => Err(format!(
                "base policy {} is not on this node",
                delta.base_version
            )),
        };
        match made {
            Ok(policy) => Some(Arc::new(policy)),
            Err(why) => {
                tracing::warn!(
                    version = delta.version,
                    base = delta.base_version,
                    why,
                    "cannot apply the policy delta; requesting the full policy from the server"
                );
                self.unusable = Some(v1::DeltaUnusable { version: sent, why });
                None
            }
        }
    }

    /// The policy of a version, if the manager has it in any role: stored, waiting, being installed or for a rollback.
    fn held(&self, version: u64) -> Option<&VerifiedPolicy> {
        let roles = [&self.good, &self.wanted_policy, &self.installing];
        let rollbacks = self
            .pending_rollback
            .iter()
            .map(|pending| &pending.way_back);
        let waiting = self.awaiting_storage.iter();
        let waiting =
            waiting.flat_map(|(policy, pending)| policy.iter().chain([&pending.way_back]));
        let mut held = roles.into_iter().flatten().chain(rollbacks).chain(waiting);
        held.find(|policy| policy.version() == version)
            .map(|policy| &**policy)
    }

    /// Returns a verified policy if it should be installed; otherwise reports why not.
    pub(super) fn admit(&mut self, policy: Arc<VerifiedPolicy>) -> Option<Arc<VerifiedPolicy>> {
        self.rises(policy.version()).then_some(policy)
    }

    /// Whether a policy of this version should be installed; otherwise reports why not.
    pub(super) fn rises(&mut self, version: u64) -> bool {
        let Some(status) = self.status() else {
            // The node's report to the server already includes the error that the module is unavailable.
            self.refused_policy_version = version;
            self.report_due = true;
            return false;
        };
        let versions = |policy: &Option<Arc<VerifiedPolicy>>| {
            policy.as_ref().map_or(0, |policy| policy.version())
        };
        let underway = status
            .policy_version
            .max(versions(&self.wanted_policy))
            .max(versions(&self.installing));
        let newest = underway.max(versions(&self.good));
        if version < newest {
            self.refuse(
                version,
                &format!(
                    "policy version {version} is older than version {newest}, which this node has"
                ),
            );
        } else if newest > 0 && version - newest > MOST_AHEAD {
            self.refuse(
                version,
                &format!(
                    "policy version {version} is more than {MOST_AHEAD} ahead of version {newest}, which this node has"
                ),
            );
        } else if version == underway {
            // The policy is a duplicate, so the server only needs another report of the active policy.
            self.report_due = true;
        } else {
            return true;
        }
        false
    }

    pub(super) fn refuse(&mut self, version: u64, why: &str) {
        tracing::error!(
            version,
            why,
            "policy rejected; the active policy is unchanged"
        );
        self.refused_policy_version = version;
        self.faults.policy = format!("policy {version}: {why}");
        self.report_due = true;
    }

    pub(super) fn receive_signers(
        &mut self,
        changes: Vec<v1::SignerChange>,
        actions: &mut Vec<Action>,
    ) {
        let mut signers = Signers::clone(&self.signers);
        for change in changes {
            match signers.change(self.identity.node.cluster, change) {
                Ok(()) => {}
                // This change of the signer set was already applied.
                Err(SignersError::NotNext { found, newest }) if found <= newest => {}
                Err(fault) => {
                    tracing::error!(%fault, "signer change rejected; keeping the current signers");
                    self.faults.signers = fault.to_string();
                    self.report_due = true;
                    break;
                }
            }
        }
        if signers.version() > self.signers.version() {
            self.signers = Arc::new(signers);
            self.signers_wanted = true;
            self.store(StateFile::Signers, actions);
        }
    }
}
