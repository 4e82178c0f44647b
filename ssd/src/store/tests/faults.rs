//! Fault injection: three or five servers on a network that delays and drops messages, with power failures and reverted
//! disks. In the end every acknowledged command and policy is on all of them, and they agree. With two servers and an
//! arbiter, one server is lost in the end, and the other has everything.
//!
//! A seed determines the faults and their order. [`super::schedules`] runs many seeds on simulated time.

mod elections;
mod group;
mod network;
mod pools;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use dsi_api::peers;
use dsi_bundle::delta;
use openraft::errors::{ClientWriteError, RaftError};
use prost::Message as _;
use tokio::time::{Instant, sleep, timeout};

use self::group::Group;
use self::network::{Net, Up};
use super::durability::{compiled, policy};
use super::linearizability::{Clients, Register, RequestOutcome};
use super::runtime::simulate;
use crate::state::servers::ServerId;
use crate::state::{Command, Outcome, State};
use crate::store::disk::policies::PolicyPayload;
use crate::store::log::types::{Answer, LogId, Proposal};

/// The arbiter's id, in groups that have one.
const ARBITER: ServerId = 3;

/// The simulated heartbeat interval, a tenth of the default.
const HEARTBEAT: Duration = Duration::from_millis(100);

/// The members of a simulated group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shape {
    #[default]
    Three,
    Five,
    /// Two servers and an arbiter.
    Arbiter,
}

impl Shape {
    fn ids(self) -> RangeInclusive<ServerId> {
        1..=if self == Self::Five { 5 } else { 3 }
    }
}

/// The number of faults and commands in a run.
const STEPS: usize = 60;

/// How long the servers may take to converge after all faults end. A correct run needs far less.
const DEADLINE: Duration = Duration::from_secs(120);

/// How long a membership change or a snapshot transfer may take before the attempt is abandoned.
const PATIENCE: Duration = Duration::from_secs(5);

/// How long one confirmation of leadership is reused: a tenth of the real value, like the heartbeat.
const FRESH: Duration = Duration::from_millis(100);

/// The name of the join token that the simulated clients write and read as a register.
const REGISTER: &str = "register";

impl Net {
    /// Creates a join token through the leader, and returns its SnID.
    async fn propose(&self, name: &str, value: u64) -> RequestOutcome<u32> {
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&value.to_le_bytes());
        let command = Command::CreateToken {
            name: name.to_owned(),
            snid: None,
            hash,
            expires_unix_ms: 1,
            created_by: String::new(),
            again: false,
            approval: false,
            demands: Default::default(),
            now_unix_ms: 0,
        };
        match self.commit(command, Vec::new()).await {
            RequestOutcome::Done(Answer::Command(Ok(Outcome::TokenCreated { snid }))) => {
                RequestOutcome::Done(snid)
            }
            RequestOutcome::Done(answer) => panic!("{answer:?}"),
            RequestOutcome::Refused => RequestOutcome::Refused,
            RequestOutcome::Nothing => RequestOutcome::Nothing,
        }
    }

    /// Adds the next policy, as a delta unless it is the first. Returns its version if that is acknowledged.
    async fn add_policy(&self) -> Option<u64> {
        let newest = |up: &Up| up.disk.state().read().policies().keys().last().copied();
        let base = self.serving().iter().filter_map(newest).max();
        let version = base.map_or(1, |base| base + 1);
        let (command, new) = (policy(version).0, compiled(version, 0));
        let (command, files) = match base {
            None => {
                let files = PolicyPayload::by(&command, &new.into()).to_wire();
                (command, files)
            }
            Some(base) => {
                let delta = delta::make(compiled(base, 0).parts(base), new.parts(version));
                let files = peers::Files {
                    deltas: vec![delta.unwrap().encode_to_vec()],
                    ..peers::Files::default()
                };
                (Command::WithDeltas(Box::new(command)), files)
            }
        };
        match self.commit(command, files.encode_to_vec()).await {
            RequestOutcome::Done(Answer::Command(Ok(_))) => Some(version),
            RequestOutcome::Done(answer) => {
                // The policy was rejected, so an earlier attempt to add this version must have been stored.
                let newest = self.serving().iter().filter_map(newest).max();
                assert!(newest >= Some(version), "{answer:?}");
                None
            }
            RequestOutcome::Refused | RequestOutcome::Nothing => None,
        }
    }

    async fn commit(&self, command: Command, files: Vec<u8>) -> RequestOutcome<Answer> {
        self.write_entry(Proposal::Request {
            request: Some(Box::new(command)),
            parts: 0,
            files,
        })
        .await
    }

    async fn write_entry(&self, proposal: Proposal) -> RequestOutcome<Answer> {
        for Up { raft, .. } in self.serving() {
            let proposal = proposal.clone();
            let written = timeout(Duration::from_millis(500), raft.client_write(proposal)).await;
            match written {
                Ok(Ok(response)) => return RequestOutcome::Done(response.data),
                // A server that is not the leader rejects the command at once.
                Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {}
                _ => return RequestOutcome::Nothing,
            }
        }
        RequestOutcome::Refused
    }
}

#[tonic::async_trait]
impl Register for Net {
    async fn write(&self, value: u64) -> RequestOutcome<()> {
        match self.propose(REGISTER, value).await {
            RequestOutcome::Done(_) => RequestOutcome::Done(()),
            RequestOutcome::Refused => RequestOutcome::Refused,
            RequestOutcome::Nothing => RequestOutcome::Nothing,
        }
    }

    async fn read(&self) -> RequestOutcome<u64> {
        for up in self.serving() {
            let confirmed = up.confirmed.by(&up.raft, FRESH);
            if let Ok(true) = timeout(Duration::from_secs(1), confirmed).await {
                let state = up.disk.state().read();
                let value = state.token(REGISTER).map_or([0; 8], |token| {
                    *token.hash.first_chunk().expect("it is longer")
                });
                return RequestOutcome::Done(u64::from_le_bytes(value));
            }
        }
        RequestOutcome::Refused
    }
}

/// Runs one simulation. Returns the final state that all servers share, and its position in the log.
pub async fn run(seed: u64, shape: Shape) -> (State, Option<LogId>) {
    let mut random = fastrand::Rng::with_seed(seed);
    let group = Group::new(seed, shape, false).await;
    let with_arbiter = shape == Shape::Arbiter;

    let clients = Clients::of(&group.net);
    let (mut acknowledged, mut newest_policy) = (BTreeMap::new(), None);
    let (mut copies, mut fleet) = (BTreeMap::new(), pools::Fleet::default());
    for step in 0..STEPS {
        let one = random.u64(shape.ids());
        let other = random.u64(shape.ids());
        match random.u8(..12) {
            6 => match copies.pop_first() {
                Some((id, copy)) => group.revert(id, copy, &mut random).await,
                None => drop(copies.insert(one, group.copy(one, &mut random))),
            },
            7 | 8 => newest_policy = group.net.add_policy().await.or(newest_policy),
            0 => group.stop(one, &mut random).await,
            1 | 2 => {
                if !group.net.is_up(one) {
                    group.start(one).await;
                }
            }
            3 => drop(group.net.0.lock().cut.insert((one, other))),
            4 => group.net.0.lock().cut.clear(),
            5 => sleep(Duration::from_millis(random.u64(..700))).await,
            _ => {
                let name = format!("n{step}");
                if let RequestOutcome::Done(snid) = group.net.propose(&name, 7).await {
                    acknowledged.insert(name, snid);
                }
                fleet.step(&group.net).await;
                if with_arbiter && step % 4 == 0 {
                    group.net.hand_over().await;
                }
            }
        }
    }

    let (agree, answers) = clients.agree().await;
    assert!(agree, "{answers} answers do not go together");

    group.net.0.lock().cut.clear();
    let until = Instant::now() + DEADLINE;
    let lost = with_arbiter.then(|| random.u64(1..=2));
    for id in shape.ids() {
        if !group.net.is_up(id) && (Some(id) != lost || !group.is_repaired()) {
            group.start(id).await;
        }
    }
    while !group.is_repaired() {
        assert!(Instant::now() < until, "no leader repairs the reverted log");
        sleep(HEARTBEAT).await;
    }
    if let Some(id) = lost {
        group.stop(id, &mut random).await;
    }
    loop {
        let last = group.net.propose("last", 7).await;
        sleep(Duration::from_millis(200)).await;
        let states = group.net.serving().into_iter();
        let mut states: Vec<_> = states.map(|up| up.disk.state().read().clone()).collect();
        let agree = states.windows(2).all(|pair| pair[0] == pair[1]);
        if agree && matches!(last, RequestOutcome::Done(_)) && states[0].token("last").is_some() {
            for (name, snid) in &acknowledged {
                let kept = states[0].token(name).map(|token| token.snid);
                assert_eq!(kept, Some(*snid), "{name} was acknowledged");
            }
            fleet.check(&states[0]);
            assert!(states[0].policies().keys().last().copied() >= newest_policy);
            for &version in states[0].policies().keys() {
                let expected = compiled(version, 0);
                for Up { disk, .. } in group.net.serving() {
                    let files = disk.policy_files(version).unwrap().unwrap();
                    assert!(*files == expected, "policy {version}");
                }
            }
            let (last, _) = group.net.serving()[0].disk.applied().unwrap();
            for id in shape.ids() {
                group.stop(id, &mut random).await;
            }
            return (states.remove(0), last);
        }
        assert!(Instant::now() < until, "the servers do not agree");
    }
}

#[test]
fn nothing_acknowledged_is_lost_with_two_servers_and_an_arbiter() {
    simulate(run(0, Shape::Arbiter));
}
