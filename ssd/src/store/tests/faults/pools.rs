//! Machines that join and leave a pool during the faults. Their requests rest on whatever a server shows, however stale.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use dsi_api::journal::Act;

use super::network::Net;
use crate::state::administrators::AdministratorsCommand;
use crate::state::certificates::Certificate;
use crate::state::pools::{Joiner, PoolCommand, PoolToken, Settings};
use crate::state::{Command, NodeSecret, SnId, State};
use crate::store::log::types::Answer;
use crate::store::tests::linearizability::RequestOutcome;

/// The machines whose join was acknowledged, and that have not tried to leave.
#[derive(Default)]
pub(super) struct Fleet {
    members: BTreeMap<SnId, String>,
    requests: u32,
}

enum Step {
    Pool(PoolCommand),
    Other(Box<Command>),
}

impl Fleet {
    /// Makes the next few requests.
    pub(super) async fn step(&mut self, net: &Net) {
        for _ in 0..6 {
            let Some(state) = net
                .serving()
                .first()
                .map(|up| up.disk.state().read().clone())
            else {
                return;
            };
            self.requests += 1;
            let command = match self.next(&state) {
                Step::Pool(command) => command,
                Step::Other(command) => {
                    net.commit(*command, Vec::new()).await;
                    continue;
                }
            };
            let act = Act {
                unix_ms: i64::from(self.requests) * 60_000,
                ..Act::default()
            };
            let answer = net.commit(command.clone().by(act, None), Vec::new()).await;
            if let (PoolCommand::Join(joiner), RequestOutcome::Done(Answer::Command(Ok(_)))) =
                (command, answer)
            {
                assert_eq!(
                    self.members.insert(joiner.snid, joiner.name),
                    None,
                    "two share an SnID"
                );
            }
        }
    }

    fn next(&mut self, state: &State) -> Step {
        let (web, (name, key)) = ("web".to_owned(), ("anna".to_owned(), "key".to_owned()));
        let Some(pool) = state.pools().by_name.get(&web) else {
            let settings = Settings {
                cloud: None,
                snids: 1000..=1001,
                leave_at_shutdown: true,
                remove_after_seconds: None,
            };
            return Step::Pool(PoolCommand::Create(web, settings));
        };
        if *state.administrators() == Default::default() {
            let found = AdministratorsCommand::Found {
                name,
                key,
                now_unix_ms: 0,
            };
            return Step::Other(Command::Administrators(found).into());
        }
        if state.pools().tokens.is_empty() {
            return Step::Pool(PoolCommand::CreateToken(PoolToken {
                pool: web,
                hash: [1; 32],
                expires_unix_ms: i64::MAX,
                created_by: (name, key),
                uses: 0,
                max_uses: None,
                from: Vec::new(),
                machine_ca_der: Vec::new(),
                is_revoked: false,
            }));
        }
        if let Some(snid) = state.free_snids(pool).next() {
            return Step::Pool(PoolCommand::Join(Box::new(Joiner {
                name: format!("web-{}", self.requests),
                hash: [1; 32],
                snid,
                addresses: vec![Ipv4Addr::from_bits((10 << 24) + self.requests).into()],
                secrets: [1, 2].map(|it| NodeSecret::new([it; 16])),
                certificate: Certificate {
                    key: [0; 32],
                    made: i64::from(self.requests) * 60,
                    ends: 0,
                    root: None,
                },
                demands: Default::default(),
            })));
        }
        let (epochs, snids) = (state.key_epochs(), || state.nodes().keys().copied());
        let Some(retired) = &pool.retired else {
            if state.should_retire(pool) {
                return Step::Pool(PoolCommand::Retire(web));
            }
            let snid = 1000 + self.requests % 2;
            self.members.remove(&snid);
            return Step::Pool(PoolCommand::Depart(
                snid,
                state.pools().holders[&snid].certified,
            ));
        };
        let newest = epochs.next.unwrap_or(epochs.active);
        Step::Other(Box::new(match epochs.next {
            Some(epoch) => Command::ActivateKeys { epoch },
            _ if !state.delaying(retired).is_empty() => {
                Command::KeysTakenBy(snids().map(|it| (it, (newest, newest))).collect())
            }
            _ if state.needs_rotation(retired) => {
                let secrets = snids().map(|it| (it, NodeSecret::new([3; 16]))).collect();
                Command::RotateKeys {
                    secrets,
                    force: false,
                }
            }
            _ => return Step::Pool(PoolCommand::Release(web)),
        }))
    }

    /// Asserts that no acknowledged member is lost or replaced.
    pub(super) fn check(&self, state: &State) {
        for (snid, name) in &self.members {
            assert_eq!(state.nodes().get(snid).map(|it| &it.name), Some(name));
        }
    }
}
