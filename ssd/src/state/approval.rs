//! Nodes that an administrator looks at before they are let in: who has come with a token, and whom he takes. He goes by the key,
//! which the node itself shows him, so that a token that was copied lets nobody in.

use serde::{Deserialize, Serialize};

use super::journal::hex;
use super::{Change, Outcome, Rejection, State, Token};

/// So much of a key's hash has to be given: more than anybody can find a second key for.
const LEAST_DIGITS: usize = 16;

/// Whether whoever has a token is let in by it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Approval {
    /// He is.
    #[default]
    Needless,
    /// An administrator has to approve him, and nobody has come yet.
    Needed,
    /// A node has come, and waits.
    Asked(Newcomer),
    /// The node that has this key is: SHA-256 of the public one.
    Given([u8; 32]),
}

/// A node that waits for an administrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Newcomer {
    /// SHA-256 of its public key.
    pub key: [u8; 32],
    /// The address that it came from.
    pub from: String,
    /// When it came, ms since 1970.
    pub since_unix_ms: i64,
}

impl State {
    /// Whether a token, which is known to be good, lets the node in that has this key.
    pub fn lets_in(&self, name: &str, key: Option<[u8; 32]>) -> bool {
        let approval = self.tokens.get(name).map(|token| &token.approval);
        match approval {
            Some(Approval::Needless) => true,
            Some(Approval::Given(given)) => Some(*given) == key,
            _ => false,
        }
    }

    /// Whether the node that waits by this name is the one with this key.
    pub fn waits(&self, name: &str, key: [u8; 32]) -> bool {
        self.newcomers()
            .any(|(other, _, newcomer)| other == name && newcomer.key == key)
    }

    /// The nodes that wait, by name, with their tokens.
    pub fn newcomers(&self) -> impl Iterator<Item = (&str, &Token, &Newcomer)> {
        let tokens = self.tokens.iter().filter(|(_, token)| !token.spent);
        tokens.filter_map(|(name, token)| match &token.approval {
            Approval::Asked(newcomer) => Some((name.as_str(), token, newcomer)),
            _ => None,
        })
    }

    /// A node has come. One that came before it with another key is forgotten, and what was said of it: of two that have the same
    /// token, one has no right to it.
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

    /// An administrator takes the node whose key begins so.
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
        let (given, known_hex) = (key.to_ascii_lowercase(), hex(&known));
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
