//! Times the steps in which token keys are replaced after a member has left.

use std::collections::HashMap;
use std::time::Duration;

use super::{Failure, act};
use crate::context::Context;
use crate::identity::zone_roots;
use crate::state::pools::PoolCommand;

/// The longest step. It exceeds the default lifetime of a token.
const STEP: Duration = Duration::from_secs(6 * 60);
/// The most steps in one request.
const BATCH: usize = 128;

/// This leader's timers. A new leader starts them again, because the nodes may have missed the last step.
pub(super) struct Rollovers {
    step: Duration,
    first_seen: HashMap<String, Duration>,
}

impl Rollovers {
    pub(super) fn new(trust_delay: Duration) -> Self {
        Self {
            step: STEP.min(trust_delay),
            first_seen: HashMap::new(),
        }
    }

    /// Takes the steps that are due.
    pub(super) async fn advance(&mut self, context: &Context) -> Result<(), Failure> {
        let (now, former) = (
            context.clock.elapsed(),
            std::mem::take(&mut self.first_seen),
        );
        let mut due = Vec::new();
        for (key, rollover) in &context.store.state().pools().rollovers {
            let since = former.get(key).copied().unwrap_or(now);
            if !rollover.is_new() {
                self.first_seen.insert(key.clone(), since);
            }
            if due.len() < BATCH && (rollover.is_new() || now.saturating_sub(since) >= self.step) {
                due.push(key.clone());
            }
        }
        if due.is_empty() {
            return Ok(());
        }
        let steps = due.into_iter().map(|it| Ok((it, zone_roots::token_key()?)));
        let command = PoolCommand::RollOver(steps.collect::<Result<_, Failure>>()?);
        let act = act(context, "members", "ReplaceTokenKeys");
        context.store.propose(command.by(act, None), None).await?;
        Ok(())
    }
}
