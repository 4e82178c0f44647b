//! Receipts: the outcomes of recent requests, by their ids. A client that lost the response sends the request again,
//! to any later leader, and gets the first outcome instead of a second change.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::administrators::AdministratorsCommand;
use super::servers::ServersCommand;
use super::{Change, Command, Outcome, Rejection, State};

/// How many receipts are kept. Changing this needs a new store format.
pub(crate) const KEPT: u64 = 1024;

/// The outcome of a request that was carried out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    id: Uuid,
    digest: String,
    outcome: Outcome,
}

impl Command {
    /// Whether a repeated request is carried out again. A token's secret is not stored, so the client needs a new
    /// token, which replaces the first.
    pub(crate) fn is_repeatable(&self) -> bool {
        if let Self::ReleasingSnIds(command) = self {
            return command.is_repeatable();
        }
        matches!(
            self,
            Self::Nothing
                | Self::CreateToken { .. }
                | Self::Servers(
                    ServersCommand::CreateToken(_) | ServersCommand::CreateArbiterToken(_)
                )
                | Self::Administrators(AdministratorsCommand::CreateToken { .. })
        )
    }
}

impl State {
    /// Whether the request with this id was carried out.
    pub(crate) fn has_receipt(&self, id: Uuid) -> bool {
        self.receipts.values().any(|receipt| receipt.id == id)
    }

    pub(super) fn decide_once(
        &self,
        id: Uuid,
        digest: &str,
        command: &Command,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        if let Some(receipt) = self.receipts.values().find(|receipt| receipt.id == id) {
            return match receipt.digest == digest {
                true => Ok((receipt.outcome.clone(), Vec::new())),
                false => Err(Rejection::RequestIdReused { id }),
            };
        }
        let (outcome, mut changes) = self.decide(command)?;
        let number = self
            .receipts
            .last_key_value()
            .map_or(1, |(last, _)| last + 1);
        let receipt = Receipt {
            id,
            digest: digest.to_owned(),
            outcome: outcome.clone(),
        };
        changes.push(Change::Receipt { number, receipt });
        Ok((outcome, changes))
    }
}
