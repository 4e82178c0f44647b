//! The history of policies, and confirm-or-roll-back. Only metadata is held here: the store has the files.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Change, Outcome, Rejection, SnId, State};

/// The metadata of a policy version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyRecord {
    /// The policy's version number.
    pub version: u64,
    /// Whether denials are enforced.
    pub enforcing: bool,
    /// The label in the policy document.
    pub label: String,
    /// The comment given when the policy was applied.
    pub comment: String,
    /// The administrator who applied the policy.
    pub applied_by: String,
    /// When the policy was applied, ms since 1970.
    pub applied_unix_ms: i64,
    /// The number of rules in the policy document.
    pub rules: u32,
    /// The length of the compiled policy image, in bytes.
    pub image_bytes: u64,
    /// SHA-256 of the policy's XML source.
    pub source_sha256: [u8; 32],
    /// The version of the signer set that the policy was verified against.
    #[serde(default)]
    pub signers_version: u64,
    /// The policy's role in confirm-or-roll-back.
    #[serde(default)]
    pub standing: Standing,
    /// Whether to quarantine a node whose key may have been copied.
    #[serde(default)]
    pub quarantine: bool,
}

/// The role of a policy version in confirm-or-roll-back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// An ordinary policy.
    #[default]
    Plain,
    /// A policy that must be confirmed before a deadline.
    Trial,
    /// A rollback policy: it has the previously active content, and was signed together with the policy to confirm.
    WayBack {
        /// The policy version that this policy rolls back.
        of: u64,
        /// Whether the rollback has happened.
        taken: bool,
    },
    /// A confirmation, which makes the content of a pending policy permanent.
    Confirmation {
        /// The pending policy version that this policy confirms.
        of: u64,
    },
}

/// A point in time on the monotonic clock of one boot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deadline {
    /// The id of the boot whose monotonic clock the deadline refers to.
    pub boot: String,
    /// The deadline, in milliseconds since the machine booted.
    pub since_boot_ms: u64,
}

/// The nodes that get a policy before the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Canary {
    /// The SnIDs of the canary nodes.
    pub nodes: BTreeSet<SnId>,
    /// The number of denials under the policy that triggers a rollback; 0: no limit.
    pub abandon_after: u64,
}

/// A policy that awaits confirmation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    /// The pending policy's version.
    pub version: u64,
    /// The version of the rollback policy, which becomes active at the deadline.
    pub way_back: u64,
    /// The deadline for the confirmation.
    pub deadline: Deadline,
    /// The nodes that get the policy before it is confirmed; none: all nodes.
    #[serde(default)]
    pub canary: Option<Canary>,
}

impl Pending {
    /// Whether a node gets the policy before it is confirmed.
    pub(crate) fn is_for(&self, snid: SnId) -> bool {
        let canary = self.canary.as_ref();
        canary.is_none_or(|canary| canary.nodes.contains(&snid))
    }
}

/// The rollback policy and deadline of a policy that must be confirmed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// The rollback policy's metadata.
    pub way_back: PolicyRecord,
    /// The deadline for the confirmation.
    pub deadline: Deadline,
    /// The nodes that get the policy before it is confirmed; none: all nodes.
    pub canary: Option<Canary>,
}

impl State {
    /// All policies, by version.
    pub(crate) fn policies(&self) -> &BTreeMap<u64, PolicyRecord> {
        &self.policies
    }

    /// The version of the active policy: the newest one, except an unused rollback policy or a policy that only canary
    /// nodes have. 0 if there is none.
    pub fn newest_policy(&self) -> u64 {
        match &self.pending {
            Some(pending) if pending.canary.is_some() => self.policy_before_pending(),
            Some(pending) => pending.version,
            None => self.highest_policy(),
        }
    }

    /// The version that was active before the pending policy: the newest one below it, except unused rollback policies.
    /// 0 if there is none, or no policy is pending.
    pub(crate) fn policy_before_pending(&self) -> u64 {
        let waits = self.pending.as_ref().map_or(0, |pending| pending.version);
        let unused = |record: &PolicyRecord| {
            matches!(record.standing, Standing::WayBack { taken: false, .. })
        };
        self.policies
            .range(..waits)
            .rfind(|(_, record)| !unused(record))
            .map_or(0, |(version, _)| *version)
    }

    /// The highest policy version ever signed, which no other policy will have; 0 if there is none.
    pub(crate) fn highest_policy(&self) -> u64 {
        self.policies
            .last_key_value()
            .map_or(0, |(version, _)| *version)
    }

    /// The policy that awaits confirmation.
    pub fn pending(&self) -> Option<&Pending> {
        self.pending.as_ref()
    }

    pub(super) fn add_policy(
        &self,
        record: &PolicyRecord,
        cluster: Uuid,
        trial: Option<&Trial>,
        confirms: Option<u64>,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        if cluster != self.cluster.uuid {
            return Err(Rejection::ForeignCluster {
                offered: cluster,
                own: self.cluster.uuid,
            });
        }
        // The signers may have changed since the policy was verified.
        let way_back = trial.map(|trial| &trial.way_back);
        let mut checked = iter::once(record).chain(way_back);
        if checked.any(|record| record.signers_version != self.signers.version()) {
            return Err(Rejection::Overtaken);
        }
        // Check the confirmation before the version number, so that a late confirmation is rejected for being late and
        // not for its version.
        self.check_confirms(record, confirms)?;
        let newest = self.highest_policy();
        if record.version <= newest {
            return Err(Rejection::VersionNotRising {
                offered: record.version,
                newest,
            });
        }
        let mut record = record.clone();
        let mut changes = Vec::new();
        if let Some(of) = confirms {
            record.standing = Standing::Confirmation { of };
            changes.push(Change::Pending(None));
        }
        if let Some(trial) = trial {
            let way_back = self.rollback_record(record.version, trial)?;
            record.standing = Standing::Trial;
            changes.push(Change::Pending(Some(Pending {
                version: record.version,
                way_back: way_back.version,
                deadline: trial.deadline.clone(),
                canary: trial.canary.clone(),
            })));
            changes.push(Change::PutPolicy(way_back));
        }
        changes.push(Change::PutPolicy(record));
        changes.extend(self.excess_policies(self.retention, 1 + usize::from(trial.is_some())));
        Ok((Outcome::PolicyAdded, changes))
    }

    /// Checks that a policy confirms the pending one and has the same source, or that it confirms nothing and no policy
    /// is pending.
    fn check_confirms(
        &self,
        record: &PolicyRecord,
        confirms: Option<u64>,
    ) -> Result<(), Rejection> {
        match (confirms, &self.pending) {
            (None, None) => Ok(()),
            (None, Some(pending)) => Err(Rejection::Unconfirmed {
                version: pending.version,
            }),
            (Some(version), Some(pending)) if pending.version == version => {
                let same = self
                    .policies
                    .get(&version)
                    .is_some_and(|trial| trial.source_sha256 == record.source_sha256);
                if same {
                    Ok(())
                } else {
                    Err(Rejection::ConfirmsOther { version })
                }
            }
            (Some(version), _) => Err(self.not_pending(version)),
        }
    }

    /// Why a policy cannot be confirmed or rolled back.
    fn not_pending(&self, version: u64) -> Rejection {
        match self.taken_back_by(version) {
            Some(way_back) => Rejection::TakenBack { version, way_back },
            None => Rejection::NotPending { version },
        }
    }

    /// The version of the rollback policy that replaced `version`, if it was rolled back.
    pub(crate) fn taken_back_by(&self, version: u64) -> Option<u64> {
        let way_back = self.policies.get(&version.checked_add(1)?)?;
        let taken = Standing::WayBack {
            of: version,
            taken: true,
        };
        (way_back.standing == taken).then_some(way_back.version)
    }

    /// The version of the policy that confirmed `version`, if it was confirmed.
    pub(crate) fn confirmed_by(&self, version: u64) -> Option<u64> {
        // While a policy is pending, only its confirmation can follow its rollback policy.
        let (next, record) = self.policies.range(version.checked_add(2)?..).next()?;
        (record.standing == Standing::Confirmation { of: version }).then_some(*next)
    }

    /// Checks the rollback policy for `version`, and returns the record to store.
    fn rollback_record(&self, version: u64, trial: &Trial) -> Result<PolicyRecord, Rejection> {
        let in_force = self
            .policies
            .get(&self.newest_policy())
            .ok_or(Rejection::NoWayBack)?;
        let mut way_back = trial.way_back.clone();
        if Some(way_back.version) != version.checked_add(1) {
            let found = way_back.version;
            return Err(Rejection::WayBackVersion { version, found });
        }
        if way_back.source_sha256 != in_force.source_sha256 {
            return Err(Rejection::WayBackElsewhere {
                in_force: in_force.version,
            });
        }
        way_back.comment = format!("the way back from {version} to {}", in_force.version);
        way_back.standing = Standing::WayBack {
            of: version,
            taken: false,
        };
        Ok(way_back)
    }

    pub(super) fn take_policy_back(
        &self,
        version: u64,
        by: Option<&str>,
        comment: &str,
        now_unix_ms: i64,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        let way_back = match &self.pending {
            Some(pending) if pending.version == version => pending.way_back,
            _ => return Err(self.not_pending(version)),
        };
        let mut record = self
            .policies
            .get(&way_back)
            .cloned()
            .ok_or(Rejection::NotPending { version })?;
        record.standing = Standing::WayBack {
            of: version,
            taken: true,
        };
        record.applied_unix_ms = now_unix_ms;
        match by {
            Some(by) => by.clone_into(&mut record.applied_by),
            None if comment.is_empty() => {
                record.comment.push_str(", which was not confirmed in time");
            }
            None => {}
        }
        if !comment.is_empty() {
            record.comment = format!("{}: {comment}", record.comment);
        }
        let changes = vec![Change::Pending(None), Change::PutPolicy(record)];
        Ok((Outcome::PolicyTakenBack { way_back }, changes))
    }
}
