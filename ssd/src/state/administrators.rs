//! The cluster's administrators and their roles.
//!
//! An administrator is identified by name and key. A certificate from the cluster's CA grants no access unless its name
//! and key are registered here.

use std::collections::{BTreeMap, BTreeSet};

use dsi_api::roles::{BadLimit, Role, check_limit, named};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq as _;

use super::Outcome;

/// An administrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Administrator {
    /// The administrator's roles. All except `ids` imply read access.
    pub roles: BTreeSet<Role>,
    /// SHA-256 of the administrator's public key, hexadecimal.
    pub key: String,
    /// When the administrator was added, ms since 1970.
    pub since_unix_ms: i64,
    /// The zones, groups, accounts and includes that the administrator is limited to; empty: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub zones: Vec<String>,
}

impl Administrator {
    /// Whether the only role is `ids`: an external detector, which has no read access.
    pub(crate) fn is_detector(&self) -> bool {
        self.roles.iter().eq([&Role::Ids])
    }
}

/// A single-use token that enrols an administrator. Only the secret's hash is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Token {
    hash: [u8; 32],
    expires_unix_ms: i64,
    created_by: String,
    roles: BTreeSet<Role>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    zones: Vec<String>,
}

/// The administrators, and the tokens that enrol new ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Administrators {
    members: BTreeMap<String, Administrator>,
    tokens: BTreeMap<String, Token>,
}

/// A change to the administrators or their roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdministratorsCommand {
    /// Registers the cluster's first administrator, with all roles except `ids`. Rejected if there is an administrator.
    Found {
        /// The administrator's name.
        name: String,
        /// SHA-256 of the administrator's public key, hexadecimal.
        key: String,
        /// The current time, ms since 1970.
        now_unix_ms: i64,
    },
    /// Creates a token that enrols an administrator. It replaces an earlier token for the same name.
    CreateToken {
        /// The new administrator's name.
        name: String,
        /// The new administrator's roles.
        roles: BTreeSet<Role>,
        /// The zones that the new administrator is limited to; empty: all.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        zones: Vec<String>,
        /// SHA-256 of the token's secret.
        hash: [u8; 32],
        /// When the token expires.
        expires_unix_ms: i64,
        /// The administrator who created the token.
        created_by: String,
        /// The current time, ms since 1970.
        now_unix_ms: i64,
    },
    /// Spends a token and enrols its administrator.
    Join {
        /// The name that the client claims.
        name: String,
        /// SHA-256 of the secret that the client presents.
        hash: [u8; 32],
        /// SHA-256 of the client's public key, hexadecimal.
        key: String,
        /// The current time, ms since 1970.
        now_unix_ms: i64,
    },
    /// Replaces an administrator's roles.
    SetRoles {
        /// The administrator's name.
        name: String,
        /// The new roles.
        roles: BTreeSet<Role>,
        /// The zones that the administrator is now limited to; empty: all; none: the same as before.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        zones: Option<Vec<String>>,
    },
    /// Removes an administrator, and revokes the unused tokens that they created.
    Remove {
        /// The administrator's name.
        name: String,
    },
}

impl AdministratorsCommand {
    /// Whether it sets or removes a limit to zones.
    pub(super) fn has_zones(&self) -> bool {
        match self {
            Self::CreateToken { zones, .. } => !zones.is_empty(),
            Self::SetRoles { zones, .. } => zones.is_some(),
            Self::Found { .. } | Self::Join { .. } | Self::Remove { .. } => false,
        }
    }
}

/// Why a client is not authorized for a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAllowed {
    /// The client is not an administrator, or was removed.
    #[error("`{name}` is not an administrator of this cluster")]
    Stranger {
        /// The name in the client's certificate.
        name: String,
    },
    /// The name is registered with a different key.
    #[error("the certificate does not match the key registered for administrator `{name}`")]
    OtherKey {
        /// The name in the client's certificate.
        name: String,
    },
    /// The administrator may have been removed after the backup from which the cluster was restored.
    #[error(
        "administrator `{name}` is suspended since a restore; run `ssd confirm {name}` on a server"
    )]
    Suspended {
        /// The administrator's name.
        name: String,
    },
    /// The administrator's certificate has expired.
    #[error("the certificate of administrator `{name}` has expired")]
    Ended {
        /// The administrator's name.
        name: String,
    },
    /// The administrator lacks the required role.
    #[error(
        "this requires the role `{role}`, but administrator `{name}` has {}; `dsictl admin ls` shows who can grant it",
        named(roles)
    )]
    Lacks {
        /// The administrator's name.
        name: String,
        /// The required role.
        role: Role,
        /// The roles that the administrator has.
        roles: BTreeSet<Role>,
    },
    /// The method does not know scopes.
    #[error("this concerns the whole cluster, but `{name}` is limited to the zones {}", zones.join(", "))]
    Limited {
        /// The administrator's name.
        name: String,
        /// The zones that the administrator is limited to.
        zones: Vec<String>,
    },
}

impl NotAllowed {
    /// The metric label under which the refusal is counted.
    pub fn cause(&self) -> &'static str {
        match self {
            Self::Stranger { .. } => "no-administrator",
            Self::OtherKey { .. } => "other-key",
            Self::Suspended { .. } => "suspended",
            Self::Ended { .. } => "ended",
            Self::Lacks { .. } => "role",
            Self::Limited { .. } => "zones",
        }
    }
}

/// Why an [`AdministratorsCommand`] is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdministratorsRejection {
    /// The administrator already exists.
    #[error("administrator `{name}` already exists; see `dsictl admin ls`")]
    NameTaken {
        /// The existing administrator's name.
        name: String,
    },
    /// No administrator's token matches the name and the secret.
    #[error(
        "the token is not valid for administrator `{name}`, or was already used; create another with `dsictl admin add`"
    )]
    TokenUnknown {
        /// The name that was claimed.
        name: String,
    },
    /// The token has expired.
    #[error(
        "the token for administrator `{name}` has expired; create another with `dsictl admin add`"
    )]
    TokenExpired {
        /// The name that the token is for.
        name: String,
    },
    /// No administrator has this name.
    #[error("administrator `{name}` not found; see `dsictl admin ls`")]
    NoSuchAdministrator {
        /// The name that was not found.
        name: String,
    },
    /// The roles cannot be limited to these zones.
    #[error(transparent)]
    Limit(#[from] BadLimit),
    /// No security officer would be left to manage the administrators.
    #[error(
        "`{name}` is the only administrator with the role `{}`; grant it to another administrator first",
        Role::SecurityOfficer
    )]
    LastOfficer {
        /// The last security officer's name.
        name: String,
    },
}

impl Administrators {
    /// The administrators, by name.
    pub(crate) fn members(&self) -> &BTreeMap<String, Administrator> {
        &self.members
    }

    /// Checks that the administrator with this name and key has this role.
    pub(crate) fn check(&self, name: &str, key: &str, role: Role) -> Result<(), NotAllowed> {
        let name = name.to_owned();
        let Some(found) = self.members.get(&name) else {
            return Err(NotAllowed::Stranger { name });
        };
        if found.key != key {
            return Err(NotAllowed::OtherKey { name });
        }
        let is_implied = role == Role::Read && !found.is_detector();
        if !is_implied && !found.roles.contains(&role) {
            let roles = found.roles.clone();
            return Err(NotAllowed::Lacks { name, role, roles });
        }
        Ok(())
    }

    /// Checks a token without spending it. Returns the roles that it grants.
    pub(crate) fn check_token(
        &self,
        name: &str,
        hash: &[u8; 32],
        now_unix_ms: i64,
    ) -> Result<&BTreeSet<Role>, AdministratorsRejection> {
        match self.tokens.get(name) {
            Some(token) if bool::from(token.hash.ct_eq(hash)) => {
                if token.expires_unix_ms <= now_unix_ms {
                    let name = name.to_owned();
                    return Err(AdministratorsRejection::TokenExpired { name });
                }
                Ok(&token.roles)
            }
            _ => Err(AdministratorsRejection::TokenUnknown {
                name: name.to_owned(),
            }),
        }
    }

    /// Returns a command's outcome, and the set of administrators after the command.
    pub(super) fn decide(
        &self,
        command: &AdministratorsCommand,
    ) -> Result<(Outcome, Self), AdministratorsRejection> {
        let mut after = self.clone();
        match command {
            AdministratorsCommand::Found {
                name,
                key,
                now_unix_ms,
            } => {
                self.check_free(name)?;
                if let Some(name) = self.members.keys().next().cloned() {
                    return Err(AdministratorsRejection::NameTaken { name });
                }
                after.add(name, key, Role::ALL.into(), *now_unix_ms);
            }
            AdministratorsCommand::CreateToken {
                name,
                roles,
                zones,
                hash,
                expires_unix_ms,
                created_by,
                now_unix_ms,
            } => {
                self.check_free(name)?;
                check_limit(roles, zones)?;
                after
                    .tokens
                    .retain(|_, token| token.expires_unix_ms > *now_unix_ms);
                let token = Token {
                    hash: *hash,
                    expires_unix_ms: *expires_unix_ms,
                    created_by: created_by.clone(),
                    roles: roles.clone(),
                    zones: zones.clone(),
                };
                after.tokens.insert(name.clone(), token);
            }
            AdministratorsCommand::Join {
                name,
                hash,
                key,
                now_unix_ms,
            } => {
                let roles = self.check_token(name, hash, *now_unix_ms)?.clone();
                self.check_free(name)?;
                let zones = after.tokens.remove(name).map(|token| token.zones);
                after.add(name, key, roles, *now_unix_ms).zones = zones.unwrap_or_default();
            }
            AdministratorsCommand::SetRoles { name, roles, zones } => {
                let Some(found) = after.members.get_mut(name) else {
                    let name = name.clone();
                    return Err(AdministratorsRejection::NoSuchAdministrator { name });
                };
                found.roles.clone_from(roles);
                if let Some(zones) = zones {
                    found.zones.clone_from(zones);
                }
                check_limit(roles, &found.zones)?;
                after.check_officer(name)?;
            }
            AdministratorsCommand::Remove { name } => {
                if after.members.remove(name).is_none() {
                    let name = name.clone();
                    return Err(AdministratorsRejection::NoSuchAdministrator { name });
                }
                after.check_officer(name)?;
                after = after.without_tokens_of(&|creator| creator == name);
            }
        }
        Ok((Outcome::Noted, after))
    }

    pub(super) fn without_tokens_of(&self, is_meant: &dyn Fn(&str) -> bool) -> Self {
        let mut after = self.clone();
        after.tokens.retain(|_, token| !is_meant(&token.created_by));
        after
    }

    /// Adds an administrator with the first one's roles, in place of any of this name.
    pub(super) fn with_officer(mut self, name: &str, key: &str, since_unix_ms: i64) -> Self {
        self.tokens.remove(name);
        self.add(name, key, Role::ALL.into(), since_unix_ms);
        self
    }

    fn add(
        &mut self,
        name: &str,
        key: &str,
        roles: BTreeSet<Role>,
        since_unix_ms: i64,
    ) -> &mut Administrator {
        let administrator = Administrator {
            roles,
            key: key.to_owned(),
            since_unix_ms,
            zones: Vec::new(),
        };
        self.members
            .entry(name.to_owned())
            .insert_entry(administrator)
            .into_mut()
    }

    fn check_free(&self, name: &str) -> Result<(), AdministratorsRejection> {
        match self.members.contains_key(name) {
            true => Err(AdministratorsRejection::NameTaken {
                name: name.to_owned(),
            }),
            false => Ok(()),
        }
    }

    /// Checks that a security officer is left to manage the administrators.
    fn check_officer(&self, name: &str) -> Result<(), AdministratorsRejection> {
        let mut members = self.members.values();
        match members.any(|one| one.roles.contains(&Role::SecurityOfficer)) {
            true => Ok(()),
            false => Err(AdministratorsRejection::LastOfficer {
                name: name.to_owned(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn founded() -> Administrators {
        let command = AdministratorsCommand::Found {
            name: "anna".into(),
            key: "a".into(),
            now_unix_ms: 1,
        };
        Administrators::default().decide(&command).unwrap().1
    }

    fn token(name: &str, roles: &[Role], created_by: &str) -> AdministratorsCommand {
        AdministratorsCommand::CreateToken {
            name: name.into(),
            roles: roles.iter().copied().collect(),
            hash: [7; 32],
            expires_unix_ms: 10,
            created_by: created_by.into(),
            now_unix_ms: 1,
            zones: Vec::new(),
        }
    }

    fn join(name: &str, hash: u8, now_unix_ms: i64) -> AdministratorsCommand {
        AdministratorsCommand::Join {
            name: name.into(),
            hash: [hash; 32],
            key: name[..1].into(),
            now_unix_ms,
        }
    }

    fn run(
        administrators: &Administrators,
        commands: impl IntoIterator<Item = AdministratorsCommand>,
    ) -> Administrators {
        let mut after = administrators.clone();
        for command in commands {
            after = after.decide(&command).unwrap().1;
        }
        after
    }

    #[test]
    fn token_is_single_use_expires_and_is_bound_to_its_name() {
        let invited = run(&founded(), [token("bert", &[Role::Operate], "anna")]);
        let refused = |command| invited.decide(&command).unwrap_err();
        for wrong in [join("bert", 8, 2), join("carl", 7, 2)] {
            let refused = refused(wrong);
            assert!(matches!(
                refused,
                AdministratorsRejection::TokenUnknown { .. }
            ));
        }
        let late = refused(join("bert", 7, 10));
        assert!(matches!(late, AdministratorsRejection::TokenExpired { .. }));
        let joined = run(&invited, [join("bert", 7, 2)]);
        assert_eq!(joined.check("bert", "b", Role::Operate), Ok(()));
        let again = joined.decide(&join("bert", 7, 2)).unwrap_err();
        assert!(matches!(
            again,
            AdministratorsRejection::TokenUnknown { .. }
        ));
        let again = joined.decide(&token("bert", &[], "anna")).unwrap_err();
        assert!(matches!(again, AdministratorsRejection::NameTaken { .. }));
    }

    #[test]
    fn each_role_grants_only_itself_and_read_access() {
        for has in Role::ALL {
            let commands = [token("bert", &[has], "anna"), join("bert", 7, 2)];
            let administrators = run(&founded(), commands);
            for role in Role::ALL {
                let may = administrators.check("bert", "b", role).is_ok();
                assert_eq!(may, role == has || role == Role::Read, "{has} {role}");
                assert_eq!(administrators.check("anna", "a", role), Ok(()));
                let other = administrators.check("anna", "b", role).unwrap_err();
                assert_eq!(other.cause(), "other-key");
                let stranger = administrators.check("carl", "b", role).unwrap_err();
                assert_eq!(stranger.cause(), "no-administrator");
            }
        }
    }

    #[test]
    fn last_security_officer_cannot_be_removed_or_demoted() {
        let remove = |name: &str| AdministratorsCommand::Remove { name: name.into() };
        let demote = |name: &str| AdministratorsCommand::SetRoles {
            name: name.into(),
            roles: [Role::Policy].into(),
            zones: None,
        };
        let one = run(
            &founded(),
            [token("bert", &[Role::Policy], "anna"), join("bert", 7, 2)],
        );
        for command in [remove("anna"), demote("anna")] {
            let refused = one.decide(&command).unwrap_err();
            assert!(matches!(
                refused,
                AdministratorsRejection::LastOfficer { .. }
            ));
        }
        let promote = AdministratorsCommand::SetRoles {
            name: "bert".into(),
            roles: [Role::SecurityOfficer].into(),
            zones: None,
        };
        let two = run(&one, [promote]);
        run(&two, [demote("anna"), remove("anna")]);
        let nobody = two.decide(&remove("carl")).unwrap_err();
        assert!(matches!(
            nobody,
            AdministratorsRejection::NoSuchAdministrator { .. }
        ));
    }

    #[test]
    fn removing_an_administrator_revokes_their_tokens() {
        let officer = [Role::SecurityOfficer];
        let two = run(
            &founded(),
            [token("bert", &officer, "anna"), join("bert", 7, 2)],
        );
        let invited = run(
            &two,
            [
                token("carl", &officer, "bert"),
                token("dora", &officer, "anna"),
            ],
        );
        let without = run(
            &invited,
            [AdministratorsCommand::Remove {
                name: "bert".into(),
            }],
        );
        let refused = without.decide(&join("carl", 7, 2)).unwrap_err();
        assert!(matches!(
            refused,
            AdministratorsRejection::TokenUnknown { .. }
        ));
        run(&without, [join("dora", 7, 2)]);
        assert!(without.check("bert", "b", Role::Read).is_err());
    }
}
