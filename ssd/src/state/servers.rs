//! The cluster's servers and their join tokens. Which server leads and which ones vote is not part of this state: the
//! store decides that.

use std::collections::BTreeMap;

use dsi_transport::address::ServerAddress;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq as _;

use super::Outcome;

/// A server's id in the Raft group; never reused.
pub type ServerId = u64;

/// The id of a cluster's first server.
pub(crate) const FIRST_SERVER: ServerId = 1;

/// A server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// The server's name, as in its certificate.
    pub name: String,
    /// The address at which clients and other servers reach the server. Only servers connect to an arbiter.
    pub address: ServerAddress,
    /// Whether the server is an arbiter, which votes, stores the state encrypted, and serves no clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub arbiter: bool,
}

/// A single-use token that enrols a server. Only the secret's hash is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Token {
    hash: [u8; 32],
    expires_unix_ms: i64,
    created_by: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    arbiter: bool,
}

/// The servers, and the tokens that enrol new ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Servers {
    members: BTreeMap<ServerId, Server>,
    tokens: BTreeMap<String, Token>,
    /// The highest server id ever assigned.
    last: ServerId,
}

/// A change to the set of servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServersCommand {
    /// Creates a single-use join token for a server. It replaces an earlier token for the same name.
    CreateToken(NewToken),
    /// Creates a join token for an arbiter. It is a separate command, so that a release without arbiters does not
    /// mistake the token for a server's.
    CreateArbiterToken(NewToken),
    /// Spends a token and enrols its server.
    Join {
        /// The name that the server claims.
        name: String,
        /// SHA-256 of the secret that the server presents.
        hash: [u8; 32],
        /// The address at which the server will be reachable.
        address: ServerAddress,
        /// The current time, ms since 1970.
        now_unix_ms: i64,
    },
    /// Removes a server.
    Remove {
        /// The server's name.
        name: String,
    },
}

/// The parameters of a new join token for a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewToken {
    /// The name that the server will have.
    pub name: String,
    /// SHA-256 of the token's secret.
    pub hash: [u8; 32],
    /// When the token expires.
    pub expires_unix_ms: i64,
    /// The administrator who created the token.
    pub created_by: String,
    /// The current time, ms since 1970.
    pub now_unix_ms: i64,
}

/// Why a [`ServersCommand`] is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServersRejection {
    /// A server with this name already exists.
    #[error("server `{name}` already exists; see `dsictl server ls`")]
    NameTaken {
        /// The existing server's name.
        name: String,
    },
    /// Another server has the same address.
    #[error("address {address} belongs to server `{owner}`")]
    AddressTaken {
        /// The rejected address.
        address: ServerAddress,
        /// The name of the server that has the address.
        owner: String,
    },
    /// No server's join token matches the name and the secret.
    #[error(
        "the token is not valid for server `{name}`, or was already used; create another with `dsictl server add`"
    )]
    TokenUnknown {
        /// The name that was claimed.
        name: String,
    },
    /// The token has expired.
    #[error("the token for server `{name}` has expired; create another with `dsictl server add`")]
    TokenExpired {
        /// The name that the token is for.
        name: String,
    },
    /// No server has this name.
    #[error("server `{name}` not found; see `dsictl server ls`")]
    NoSuchServer {
        /// The name that was not found.
        name: String,
    },
    /// The cluster has an arbiter, and a second one would not help.
    #[error(
        "the cluster already has an arbiter, `{name}`, and a second would not help; to replace it, first run `dsictl \
         server remove {name}`"
    )]
    ArbiterThere {
        /// The existing arbiter's name.
        name: String,
    },
    /// The last server cannot be removed, because an arbiter cannot run the cluster alone.
    #[error("`{name}` is the cluster's only server; add another one first")]
    LastServer {
        /// The last server's name.
        name: String,
    },
}

impl Servers {
    /// The servers of a new cluster: only `first`.
    pub(crate) fn founded_by(first: Server) -> Self {
        Self {
            members: BTreeMap::from([(FIRST_SERVER, first)]),
            tokens: BTreeMap::new(),
            last: FIRST_SERVER,
        }
    }

    /// The servers, by id.
    pub(crate) fn members(&self) -> &BTreeMap<ServerId, Server> {
        &self.members
    }

    /// The addresses of the servers that serve managers and administrators, which excludes arbiters.
    pub fn addresses(&self) -> impl Iterator<Item = &ServerAddress> {
        let serving = self.members.values().filter(|server| !server.arbiter);
        serving.map(|server| &server.address)
    }

    /// A copy of the server set with only the server `id`, and no tokens; none if that server is not a member.
    pub(crate) fn alone(&self, id: ServerId) -> Option<Self> {
        let server = self.members.get(&id)?.clone();
        Some(Self {
            members: BTreeMap::from([(id, server)]),
            tokens: BTreeMap::new(),
            last: self.last,
        })
    }

    /// Replaces all servers with a new one. Returns its id and the new set.
    pub(crate) fn replaced_by(&self, server: Server) -> (ServerId, Self) {
        let last = self.last + 1;
        let replaced = Self {
            members: BTreeMap::from([(last, server)]),
            tokens: BTreeMap::new(),
            last,
        };
        (last, replaced)
    }

    /// A copy of the server set without the tokens that this administrator created.
    pub(super) fn without_tokens_of(&self, is_meant: &dyn Fn(&str) -> bool) -> Self {
        let mut after = self.clone();
        after.tokens.retain(|_, token| !is_meant(&token.created_by));
        after
    }

    /// Whether the server with this id has been removed.
    pub(crate) fn has_left(&self, id: ServerId) -> bool {
        id <= self.last && !self.members.contains_key(&id)
    }

    /// The ids of all removed servers.
    pub(crate) fn removed(&self) -> Vec<ServerId> {
        (FIRST_SERVER..=self.last)
            .filter(|id| self.has_left(*id))
            .collect()
    }

    /// The server of this name.
    pub(crate) fn named(&self, name: &str) -> Option<(ServerId, &Server)> {
        let mut all = self.members.iter();
        all.find(|(_, server)| server.name == name)
            .map(|(id, server)| (*id, server))
    }

    /// Checks a token without spending it. Returns whether it is for an arbiter.
    pub(crate) fn check_token(
        &self,
        name: &str,
        hash: &[u8; 32],
        now_unix_ms: i64,
    ) -> Result<bool, ServersRejection> {
        let name = name.to_owned();
        match self.tokens.get(&name) {
            Some(token) if bool::from(token.hash.ct_eq(hash)) => {
                if token.expires_unix_ms <= now_unix_ms {
                    return Err(ServersRejection::TokenExpired { name });
                }
                Ok(token.arbiter)
            }
            _ => Err(ServersRejection::TokenUnknown { name }),
        }
    }

    /// Returns a command's outcome, and the set of servers after the command.
    pub(super) fn decide(
        &self,
        command: &ServersCommand,
    ) -> Result<(Outcome, Self), ServersRejection> {
        let mut after = self.clone();
        let outcome = match command {
            ServersCommand::CreateToken(new) => {
                after.add_token(new, false)?;
                Outcome::Noted
            }
            ServersCommand::CreateArbiterToken(new) => {
                after.add_token(new, true)?;
                Outcome::Noted
            }
            ServersCommand::Join {
                name,
                hash,
                address,
                now_unix_ms,
            } => {
                let arbiter = self.check_token(name, hash, *now_unix_ms)?;
                self.check_free(name, arbiter)?;
                let mut members = self.members.values();
                if let Some(owner) = members.find(|server| server.address == *address) {
                    return Err(ServersRejection::AddressTaken {
                        address: address.clone(),
                        owner: owner.name.clone(),
                    });
                }
                after.tokens.remove(name);
                after.last += 1;
                let server = Server {
                    name: name.clone(),
                    address: address.clone(),
                    arbiter,
                };
                after.members.insert(after.last, server);
                Outcome::ServerJoined { id: after.last }
            }
            ServersCommand::Remove { name } => {
                let name = name.clone();
                let Some((id, server)) = self.named(&name) else {
                    return Err(ServersRejection::NoSuchServer { name });
                };
                if !server.arbiter && self.addresses().count() == 1 {
                    return Err(ServersRejection::LastServer { name });
                }
                after.members.remove(&id);
                Outcome::Noted
            }
        };
        Ok((outcome, after))
    }

    fn add_token(&mut self, new: &NewToken, arbiter: bool) -> Result<(), ServersRejection> {
        self.check_free(&new.name, arbiter)?;
        self.tokens
            .retain(|_, token| token.expires_unix_ms > new.now_unix_ms);
        let token = Token {
            hash: new.hash,
            expires_unix_ms: new.expires_unix_ms,
            created_by: new.created_by.clone(),
            arbiter,
        };
        self.tokens.insert(new.name.clone(), token);
        Ok(())
    }

    /// Checks that the name is free and, for an arbiter, that the cluster has none yet.
    fn check_free(&self, name: &str, arbiter: bool) -> Result<(), ServersRejection> {
        if self.named(name).is_some() {
            return Err(ServersRejection::NameTaken {
                name: name.to_owned(),
            });
        }
        let there = self.members.values().find(|server| server.arbiter);
        match there.filter(|_| arbiter) {
            Some(there) => Err(ServersRejection::ArbiterThere {
                name: there.name.clone(),
            }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> ServerAddress {
        text.parse().unwrap()
    }

    fn first() -> Servers {
        Servers::founded_by(Server {
            name: "a".into(),
            address: address("a.example"),
            arbiter: false,
        })
    }

    fn new(name: &str) -> NewToken {
        NewToken {
            name: name.into(),
            hash: [7; 32],
            expires_unix_ms: 10,
            created_by: "anna".into(),
            now_unix_ms: 1,
        }
    }

    fn token(name: &str) -> ServersCommand {
        ServersCommand::CreateToken(new(name))
    }

    fn join(name: &str, hash: u8, at: &str, now_unix_ms: i64) -> ServersCommand {
        ServersCommand::Join {
            name: name.into(),
            hash: [hash; 32],
            address: address(at),
            now_unix_ms,
        }
    }

    #[test]
    fn token_is_single_use_expires_and_is_bound_to_its_name() {
        let servers = first().decide(&token("b")).unwrap().1;
        let refused = |command| servers.decide(&command).unwrap_err();
        for wrong in [join("b", 8, "b.example", 2), join("c", 7, "b.example", 2)] {
            let refused = refused(wrong);
            assert!(matches!(refused, ServersRejection::TokenUnknown { .. }));
        }
        let late = refused(join("b", 7, "b.example", 10));
        assert!(matches!(late, ServersRejection::TokenExpired { .. }));
        let taken = refused(join("b", 7, "a.example", 2));
        assert!(matches!(taken, ServersRejection::AddressTaken { .. }));
        let (outcome, joined) = servers.decide(&join("b", 7, "b.example", 2)).unwrap();
        assert_eq!(outcome, Outcome::ServerJoined { id: 2 });
        let again = joined.decide(&join("b", 7, "c.example", 2)).unwrap_err();
        assert!(matches!(again, ServersRejection::TokenUnknown { .. }));
        let again = joined.decide(&token("b")).unwrap_err();
        assert!(matches!(again, ServersRejection::NameTaken { .. }));
    }

    #[test]
    fn last_server_cannot_be_removed_and_ids_are_not_reused() {
        let remove = |name: &str| ServersCommand::Remove { name: name.into() };
        let last = first().decide(&remove("a")).unwrap_err();
        assert!(matches!(last, ServersRejection::LastServer { .. }));
        let mut servers = first();
        for command in [
            token("b"),
            join("b", 7, "b.example", 2),
            remove("b"),
            token("b"),
            join("b", 7, "b.example", 2),
        ] {
            servers = servers.decide(&command).unwrap().1;
        }
        assert_eq!(servers.named("b").unwrap().0, 3);
        assert!(servers.has_left(2) && !servers.has_left(3) && !servers.has_left(4));
        let unknown = servers.decide(&remove("c")).unwrap_err();
        assert!(matches!(unknown, ServersRejection::NoSuchServer { .. }));
    }

    #[test]
    fn arbiter_is_unique_serves_no_clients_and_does_not_replace_the_last_server() {
        let arbiter = |name: &str| ServersCommand::CreateArbiterToken(new(name));
        let remove = |name: &str| ServersCommand::Remove { name: name.into() };
        let mut servers = first();
        for command in [
            arbiter("b"),
            arbiter("c"),
            token("d"),
            join("b", 7, "b.example", 2),
        ] {
            servers = servers.decide(&command).unwrap().1;
        }
        assert!(servers.named("b").unwrap().1.arbiter);
        let refused = |command| servers.decide(&command).unwrap_err();
        for second in [arbiter("e"), join("c", 7, "c.example", 2)] {
            let there = ServersRejection::ArbiterThere { name: "b".into() };
            assert_eq!(refused(second), there);
        }
        let last = refused(remove("a"));
        assert!(matches!(last, ServersRejection::LastServer { .. }));

        // A server's token still enrols a full server.
        let servers = servers.decide(&join("d", 7, "d.example", 2)).unwrap().1;
        assert!(!servers.named("d").unwrap().1.arbiter);
        let serving: Vec<_> = servers.addresses().collect();
        assert_eq!(serving, [&address("a.example"), &address("d.example")]);
        servers.decide(&remove("a")).unwrap();
        let without = servers.decide(&remove("b")).unwrap().1;
        without.decide(&arbiter("e")).unwrap();
    }

    #[test]
    fn records_without_an_arbiter_keep_their_old_encoding() {
        let servers = first().decide(&token("b")).unwrap().1;
        let record = serde_json::to_string(&servers).unwrap();
        assert!(!record.contains("arbiter"), "{record}");
        let command = r#"{"CreateToken":{"name":"b","hash":[HASH],"expires_unix_ms":10,"created_by":"anna","now_unix_ms":1}}"#;
        let command = command.replace("HASH", &vec!["7"; 32].join(","));
        let command: ServersCommand = serde_json::from_str(&command).unwrap();
        assert_eq!(command, token("b"));
    }
}
