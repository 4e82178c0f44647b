//! Join tokens of nodes: creating and checking them, and the SnID that each reserves.

use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq as _;

use super::approval::Approval;
use super::demands::Demands;
use super::{Change, Node, Outcome, Rejection, SnId, State};

/// How long a token is kept after its expiry, spent or not, so that a node that presents it gets a precise error.
pub(super) const TOKEN_MEMORY_MS: i64 = 7 * 24 * 60 * 60 * 1000;

/// A join token, of which only the hash is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// SHA-256 of the join token's secret.
    pub hash: [u8; 32],
    /// The SnID that the node will get.
    pub snid: SnId,
    /// When the token expires, ms since 1970.
    pub expires_unix_ms: i64,
    /// The administrator who created the token.
    pub created_by: String,
    /// Whether a node has joined with the token.
    pub spent: bool,
    /// Whether an administrator has to approve the node.
    #[serde(default)]
    pub approval: Approval,
    /// What the node must meet besides having the token, such as a machine identity.
    #[serde(default)]
    pub demands: Demands,
}

impl State {
    /// The token for this name, spent or not.
    pub(crate) fn token(&self, name: &str) -> Option<&Token> {
        self.tokens.get(name)
    }

    /// Checks a token without spending it. Returns the SnID that it reserves.
    pub(crate) fn check_token(
        &self,
        name: &str,
        hash: &[u8; 32],
        now_unix_ms: i64,
    ) -> Result<SnId, Rejection> {
        let name = name.to_owned();
        let Some(token) = self
            .tokens
            .get(&name)
            .filter(|token| bool::from(token.hash.ct_eq(hash)))
        else {
            return Err(Rejection::TokenUnknown { name });
        };
        if token.spent {
            return Err(Rejection::TokenSpent { name });
        }
        if token.expires_unix_ms <= now_unix_ms {
            return Err(Rejection::TokenExpired { name });
        }
        Ok(token.snid)
    }

    /// The SnID for a new token. A token that re-enrols a member gets the member's SnID.
    pub(super) fn snid_of_token(
        &self,
        name: &str,
        snid: Option<SnId>,
        again: bool,
    ) -> Result<SnId, Rejection> {
        let owned = || name.to_owned();
        match self.node_named(name) {
            Some(node) if again => return Ok(node.snid),
            Some(Node { snid, .. }) => {
                let (name, snid) = (owned(), *snid);
                return Err(Rejection::NameTaken { name, snid });
            }
            None if again => return Err(Rejection::NoSuchNode { name: owned() }),
            None => {}
        }
        // An unspent token's SnID stays reserved for its name, so a second token does not use up a second SnID.
        let reserved = self
            .tokens
            .get(name)
            .filter(|token| !token.spent)
            .map(|token| token.snid);
        match snid.or(reserved) {
            Some(snid) if Some(snid) == reserved => Ok(snid),
            Some(snid) => self.free_snid(snid),
            None => self.next_snid(),
        }
    }

    pub(super) fn demands_of_token(
        &self,
        snid: SnId,
        demands: &Demands,
    ) -> Result<Demands, Rejection> {
        if let Some(node) = self.nodes.get(&snid) {
            return Ok(demands.after(&node.demands));
        }
        if !demands.addresses.is_empty() {
            // Check the addresses now, so that the error reaches the administrator, who can fix it.
            self.usable_addresses(&demands.addresses)?;
        }
        Ok(demands.clone())
    }

    pub(super) fn create_token(
        &self,
        name: &str,
        token: Token,
        now_unix_ms: i64,
    ) -> (Outcome, Vec<Change>) {
        let snid = token.snid;
        let mut changes: Vec<Change> = self
            .tokens
            .iter()
            .filter(|(other, token)| {
                other.as_str() != name
                    && token.expires_unix_ms.saturating_add(TOKEN_MEMORY_MS) < now_unix_ms
            })
            .map(|(other, _)| Change::DropToken {
                name: other.clone(),
            })
            .collect();
        changes.push(Change::UseSnId { snid });
        changes.push(Change::PutToken {
            name: name.to_owned(),
            token,
        });
        (Outcome::TokenCreated { snid }, changes)
    }

    pub(super) fn set_token_snid(
        &self,
        name: &str,
        snid: SnId,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        if let Some(node) = self.node_named(name) {
            if node.snid == snid {
                return Ok((Outcome::SnIdSet { snid }, Vec::new()));
            }
            return Err(Rejection::AlreadyJoined {
                name: name.to_owned(),
                snid: node.snid,
            });
        }
        let mut token = match self.tokens.get(name) {
            Some(token) if !token.spent => token.clone(),
            _ => {
                return Err(Rejection::NoSuchName {
                    name: name.to_owned(),
                });
            }
        };
        if token.snid == snid {
            return Ok((Outcome::SnIdSet { snid }, Vec::new()));
        }
        token.snid = self.free_snid(snid)?;
        let changes = vec![
            Change::UseSnId { snid },
            Change::PutToken {
                name: name.to_owned(),
                token,
            },
        ];
        Ok((Outcome::SnIdSet { snid }, changes))
    }
}
