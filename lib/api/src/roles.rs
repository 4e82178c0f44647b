//! Administrators' roles, and the table of the role that each method of their services requires.
//!
//! The table alone decides. A method that it does not list is refused to everybody.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// What an administrator may do. No role includes another one, but each one except [`Role::Ids`] may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Reads, and changes nothing.
    Read,
    /// Manages nodes: enrols, numbers and removes them, and changes their keys and phases.
    Operate,
    /// Applies policies and rolls them back.
    Policy,
    /// Manages trust: administrators, servers and policy signers.
    SecurityOfficer,
    /// Submits the alarms of an external detector.
    Ids,
}

/// The error for an unknown role name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown role `{}`; the roles are {}", .0.escape_debug(), named(&Role::GRANTABLE.into()))]
pub struct NoRole(String);

impl Role {
    /// The roles of a cluster's first administrator. The state machine uses this list, so it must not change.
    pub const ALL: [Self; 4] = [
        Self::Read,
        Self::Operate,
        Self::Policy,
        Self::SecurityOfficer,
    ];

    /// Every role that can be granted.
    const GRANTABLE: [Self; 5] = [
        Self::Read,
        Self::Operate,
        Self::Policy,
        Self::SecurityOfficer,
        Self::Ids,
    ];

    /// The role's name, as administrators type it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Operate => "operate",
            Self::Policy => "policy",
            Self::SecurityOfficer => "security-officer",
            Self::Ids => "ids",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Role {
    type Err = NoRole;

    fn from_str(name: &str) -> Result<Self, NoRole> {
        let mut all = Self::GRANTABLE.into_iter();
        all.find(|role| role.name() == name)
            .ok_or_else(|| NoRole(name.to_owned()))
    }
}

/// Formats roles as a comma-separated list.
pub fn named(roles: &BTreeSet<Role>) -> String {
    let names: Vec<&str> = roles.iter().map(|role| role.name()).collect();
    match names.as_slice() {
        [] => "none".to_owned(),
        names => names.join(", "),
    }
}

/// The role that each method of the administrators' service requires.
const METHODS: [(&str, Role); 38] = [
    ("AddRoot", Role::SecurityOfficer),
    ("ApplyPolicy", Role::Policy),
    ("ApproveNode", Role::Operate),
    ("BackUp", Role::SecurityOfficer),
    ("ChangeAddresses", Role::Operate),
    ("ChangeNetwork", Role::Operate),
    ("ChangeSigners", Role::SecurityOfficer),
    ("CheckPaths", Role::Read),
    ("CreateAdministratorToken", Role::SecurityOfficer),
    ("CreateJoinToken", Role::Operate),
    ("CreateServerToken", Role::SecurityOfficer),
    ("GetNetwork", Role::Read),
    ("GetPolicy", Role::Read),
    ("GetSigners", Role::Read),
    ("GetStatus", Role::Read),
    ("ListAddresses", Role::Read),
    ("ListAdministrators", Role::Read),
    ("ListNodes", Role::Read),
    ("ListPolicies", Role::Read),
    ("ListRoots", Role::Read),
    ("ListServers", Role::Read),
    ("QuarantineZones", Role::Operate),
    ("ReadAudit", Role::Read),
    ("ReadJournal", Role::Read),
    ("RemoveAdministrator", Role::SecurityOfficer),
    ("RemoveNode", Role::Operate),
    ("RemoveServer", Role::SecurityOfficer),
    ("RenewCertificate", Role::Read),
    ("RestoreZones", Role::SecurityOfficer),
    ("RetireRoot", Role::SecurityOfficer),
    ("RotateKeys", Role::Operate),
    ("SetNodeId", Role::Operate),
    ("SetPhase", Role::Operate),
    ("SetQuarantine", Role::Operate),
    ("SetRetention", Role::SecurityOfficer),
    ("SetRoles", Role::SecurityOfficer),
    ("TailAudit", Role::Read),
    ("TakePolicyBack", Role::Policy),
];

/// The required roles for the services of audit.proto. No two services have a method of the same name.
const AUDIT_METHODS: [(&str, Role); 12] = [
    ("AcknowledgeAlarms", Role::Operate),
    ("Capture", Role::SecurityOfficer),
    ("FollowFlows", Role::Read),
    ("GetAuditLevels", Role::Read),
    ("ListAlarms", Role::Read),
    ("ListProcesses", Role::Read),
    ("ListRuleUses", Role::Read),
    ("ListSockets", Role::Read),
    ("QueryFlows", Role::Read),
    ("ReadEnforcement", Role::Read),
    ("SetAuditLevel", Role::Operate),
    ("SubmitAlarm", Role::Ids),
];

/// The required roles for the service of identity.proto.
const IDENTITY_METHODS: [(&str, Role); 2] = [
    ("ListIdentities", Role::Read),
    ("RotateIdentities", Role::SecurityOfficer),
];

/// The required roles for the administrators' service of zones.proto.
const ZONE_METHODS: [(&str, Role); 3] = [
    ("GetHostNames", Role::Read),
    ("GetZoneFindings", Role::Read),
    ("RestartUnits", Role::Policy),
];

/// The required roles for the administrators' service of pools.proto.
const POOL_METHODS: [(&str, Role); 8] = [
    ("CreatePool", Role::Operate),
    ("CreatePoolToken", Role::Operate),
    ("ListPools", Role::Read),
    ("PrunePool", Role::Operate),
    ("RemovePool", Role::Operate),
    ("RevokePoolToken", Role::Operate),
    ("SetPool", Role::Operate),
    ("UnblockPoolInstance", Role::Operate),
];

/// The required roles for the administrators' service of pods.proto.
const KUBERNETES_METHODS: [(&str, Role); 2] = [
    ("GetKubernetes", Role::Read),
    ("SetKubernetes", Role::Operate),
];

/// The required roles for the administrators' service of signin.proto.
const LOGIN_METHODS: [(&str, Role); 6] = [
    ("ListLogins", Role::Read),
    ("ListProviders", Role::Read),
    ("LogOut", Role::Read),
    ("RemoveProvider", Role::SecurityOfficer),
    ("RevokeLogins", Role::SecurityOfficer),
    ("SetProvider", Role::SecurityOfficer),
];

/// The required roles for the administrators' service of recovery.proto.
const RECOVERY_METHODS: [(&str, Role); 1] = [("SetRecoveryKey", Role::SecurityOfficer)];

/// The methods that give an administrator who is limited to zones only what concerns those. All others are refused to them.
pub const SCOPED: [&str; 17] = [
    "FollowFlows",
    "GetHostNames",
    "GetPolicy",
    "GetStatus",
    "GetZoneFindings",
    "ListAlarms",
    "ListNodes",
    "ListPolicies",
    "ListPools",
    "ListProcesses",
    "ListSockets",
    "LogOut",
    "QuarantineZones",
    "QueryFlows",
    "ReadAudit",
    "RenewCertificate",
    "TailAudit",
];

/// The most names in the list of zones that an administrator is limited to.
const MAX_LIMIT: usize = 256;

/// Why roles cannot be limited to some zones.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadLimit {
    /// The role acts on the whole cluster.
    #[error("the role `{0}` cannot be limited to zones; only `read` and `operate` can")]
    Role(Role),
    /// The text cannot be a name in a policy.
    #[error("`{}` is not the name of a zone, group, account or include", .0.escape_debug())]
    Name(String),
    /// The list is too long.
    #[error("at most {MAX_LIMIT} zones can be listed; name a group of the policy instead")]
    TooMany,
}

/// Checks that these roles can be limited to these zones. An empty list is no limit.
pub fn check_limit(roles: &BTreeSet<Role>, zones: &[String]) -> Result<(), BadLimit> {
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || "_-./".contains(c);
    // A ScID is no name, because it can pass to another operator.
    let is_name = |name: &str| {
        (1..=128).contains(&name.len())
            && name.chars().all(is_in_name)
            && name.parse::<u32>().is_err()
    };
    if let Some(name) = zones.iter().find(|name| !is_name(name)) {
        return Err(BadLimit::Name(name.chars().take(128).collect()));
    }
    match roles
        .iter()
        .find(|role| !matches!(role, Role::Read | Role::Operate))
    {
        Some(role) if !zones.is_empty() => Err(BadLimit::Role(*role)),
        _ if zones.len() > MAX_LIMIT => Err(BadLimit::TooMany),
        _ => Ok(()),
    }
}

/// The role that a method requires.
pub fn needed(method: &str) -> Option<Role> {
    let mut all = METHODS
        .iter()
        .chain(&AUDIT_METHODS)
        .chain(&ZONE_METHODS)
        .chain(&POOL_METHODS)
        .chain(&KUBERNETES_METHODS)
        .chain(&LOGIN_METHODS)
        .chain(&RECOVERY_METHODS)
        .chain(&IDENTITY_METHODS);
    let found = all.find(|(name, _)| *name == method);
    found.map(|(_, role)| *role)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn methods(service: &str) -> Vec<&str> {
        let methods = service.lines().filter_map(|line| {
            let (name, _) = line.trim().strip_prefix("rpc ")?.split_once('(')?;
            Some(name)
        });
        let mut methods: Vec<&str> = methods.collect();
        methods.sort_unstable();
        methods
    }

    #[test]
    fn role_tables_list_exactly_the_methods_of_the_services() {
        let admin = methods(include_str!("../../../proto/dsi/v1/admin.proto"));
        assert_eq!(METHODS.map(|(name, _)| name), *admin);
        let audit = methods(include_str!("../../../proto/dsi/v1/audit.proto"));
        assert_eq!(AUDIT_METHODS.map(|(name, _)| name), *audit);
        assert!(audit.iter().all(|method| !admin.contains(method)));
        let identity = methods(include_str!("../../../proto/dsi/v1/identity.proto"));
        assert_eq!(IDENTITY_METHODS.map(|(name, _)| name), *identity);
        let mut zones = methods(include_str!("../../../proto/dsi/v1/zones.proto"));
        zones.retain(|method| !method.starts_with("Report"));
        assert_eq!(ZONE_METHODS.map(|(name, _)| name), *zones);
        let mut pools = methods(include_str!("../../../proto/dsi/v1/pools.proto"));
        pools.retain(|method| method.contains("Pool"));
        assert_eq!(POOL_METHODS.map(|(name, _)| name), *pools);
        let mut pods = methods(include_str!("../../../proto/dsi/v1/pods.proto"));
        pods.retain(|method| *method != "SyncPods");
        assert_eq!(KUBERNETES_METHODS.map(|(name, _)| name), *pods);
        let recovery = include_str!("../../../proto/dsi/v1/recovery.proto");
        let recovery = methods(recovery.split("service RecoveryAccess").next().unwrap());
        assert_eq!(RECOVERY_METHODS.map(|(name, _)| name), *recovery);
        let mut logins = methods(include_str!("../../../proto/dsi/v1/signin.proto"));
        logins.retain(|method| !method.starts_with("Begin") && !method.starts_with("Finish"));
        assert_eq!(LOGIN_METHODS.map(|(name, _)| name), *logins);
    }

    #[test]
    fn roles_are_stored_and_parsed_by_the_same_name() {
        for role in Role::GRANTABLE {
            assert_eq!(role.name().parse(), Ok(role));
            let kept = serde_json::to_string(&role).unwrap();
            assert_eq!(kept, format!("\"{role}\""));
        }
        assert!("root".parse::<Role>().is_err());
    }
}
