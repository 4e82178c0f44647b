//! Approval of joining nodes: which nodes have presented a token, and which an administrator has approved. The
//! administrator compares the key with the one that the node itself displays, so a copied token enrols nobody.

use serde::{Deserialize, Serialize};

use super::{Change, Outcome, Rejection, State, Token};

/// The minimum number of hex digits of a key's hash in an approval: too many for an attacker to find a matching key.
const LEAST_DIGITS: usize = 16;

/// The approval state of a join token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Approval {
    /// The token alone enrols a node.
    #[default]
    Needless,
    /// An administrator must approve the node, and no node has presented the token yet.
    Needed,
    /// A node has presented the token and awaits approval.
    Asked(Newcomer),
    /// The node whose public key has this SHA-256 is approved.
    Given([u8; 32]),
}

/// A node that awaits an administrator's approval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Newcomer {
    /// SHA-256 of the node's public key.
    pub key: [u8; 32],
    /// The node's source address.
    pub from: String,
    /// When the node presented its token, ms since 1970.
    pub since_unix_ms: i64,
}

impl State {
    /// Whether the token for the node `name`, which the caller has checked, may enrol the node with this key.
    pub(crate) fn lets_in(&self, name: &str, key: Option<[u8; 32]>) -> bool {
        let approval = self.tokens.get(name).map(|token| &token.approval);
        match approval {
            Some(Approval::Needless) => true,
            Some(Approval::Given(given)) => Some(*given) == key,
            _ => false,
        }
    }

    /// Whether the node that awaits approval under this name has this key.
    pub fn waits(&self, name: &str, key: [u8; 32]) -> bool {
        self.newcomers()
            .any(|(other, _, newcomer)| other == name && newcomer.key == key)
    }

    /// The nodes that await approval, with their names and tokens.
    pub(crate) fn newcomers(&self) -> impl Iterator<Item = (&str, &Token, &Newcomer)> {
        let tokens = self.tokens.iter().filter(|(_, token)| !token.spent);
        tokens.filter_map(|(name, token)| match &token.approval {
            Approval::Asked(newcomer) => Some((name.as_str(), token, newcomer)),
            _ => None,
        })
    }

    /// Records that a node has presented its token. This replaces an earlier node with another key, even an approved
    /// one: if two nodes have the same token, one of them is an impostor.
    pub(super) fn come(
        &self,
        name: &str,
        hash: &[u8; 32],
        newcomer: &Newcomer,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        self.check_token(name, hash, newcomer.since_unix_ms)?;
        if self.lets_in(name, Some(newcomer.key)) || self.waits(name, newcomer.key) {
            return Ok((Outcome::Noted, Vec::new()));
        }
        Ok(self.set_approval(name, Approval::Asked(newcomer.clone())))
    }

    /// Approves the waiting node, if the hash of its key starts with `key`.
    pub(super) fn approve(
        &self,
        name: &str,
        key: &str,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        let name = name.to_owned();
        let Some(token) = self.tokens.get(&name).filter(|token| !token.spent) else {
            return Err(Rejection::NobodyWaits { name });
        };
        let known = match &token.approval {
            Approval::Asked(newcomer) => newcomer.key,
            Approval::Given(key) => *key,
            Approval::Needless | Approval::Needed => return Err(Rejection::NobodyWaits { name }),
        };
        let (given, known_hex) = (key.to_ascii_lowercase(), hex::encode(known));
        if given.len() < LEAST_DIGITS || !known_hex.starts_with(&given) {
            return Err(Rejection::OtherKey {
                name,
                key: known_hex,
            });
        }
        let (_, changes) = self.set_approval(&name, Approval::Given(known));
        Ok((Outcome::Joined { snid: token.snid }, changes))
    }

    fn set_approval(&self, name: &str, approval: Approval) -> (Outcome, Vec<Change>) {
        let token = Token {
            approval,
            ..self.tokens[name].clone()
        };
        let name = name.to_owned();
        (Outcome::Noted, vec![Change::PutToken { name, token }])
    }
}
