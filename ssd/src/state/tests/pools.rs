//! Pools: their ranges, their tokens, and the reuse of SnIDs.

use std::collections::HashMap;
use std::net::Ipv4Addr;

use dsi_api::journal::Act;

use super::{LATER, NOW, create, hold, members, run};
use crate::state::administrators::AdministratorsCommand;
use crate::state::certificates::Certificate;
use crate::state::pools::{Joiner, PoolCommand, PoolToken, Settings};
use crate::state::{Command, NodeSecret, Outcome, PoolRejection, Rejection, SnId, State};

/// A cluster with the node `fixed` and the pool `web`, and the time in it.
struct World {
    state: State,
    now: i64,
    joins: u32,
}

fn settings(first: SnId, last: SnId) -> Settings {
    Settings {
        cloud: None,
        snids: first..=last,
        leave_at_shutdown: true,
        remove_after_seconds: None,
    }
}

fn token(hash: u8) -> PoolToken {
    PoolToken {
        pool: "web".into(),
        hash: [hash; 32],
        expires_unix_ms: i64::MAX,
        created_by: ("anna".into(), "key".into()),
        uses: 0,
        max_uses: None,
        from: Vec::new(),
        machine_ca_der: Vec::new(),
        is_revoked: false,
    }
}

impl World {
    fn new(first: SnId, last: SnId) -> Self {
        let mut state = members(&["fixed"]);
        let (name, key) = token(0).created_by;
        let found = AdministratorsCommand::Found {
            name,
            key,
            now_unix_ms: NOW,
        };
        run(&mut state, Command::Administrators(found)).unwrap();
        let mut world = Self {
            state,
            now: NOW,
            joins: 0,
        };
        world
            .run(PoolCommand::Create("web".into(), settings(first, last)))
            .unwrap();
        world.run(PoolCommand::CreateToken(token(0))).unwrap();
        world
    }

    fn run(&mut self, command: PoolCommand) -> Result<(), Rejection> {
        let act = Act {
            unix_ms: self.now,
            ..Act::default()
        };
        run(&mut self.state, command.by(act, None)).map(drop)
    }

    fn free(&self) -> Vec<SnId> {
        self.state
            .free_snids(&self.state.pools.by_name["web"])
            .collect()
    }

    fn join_as(&mut self, name: &str, hash: u8, snid: SnId) -> Result<(), Rejection> {
        self.joins += 1;
        self.run(PoolCommand::Join(Box::new(Joiner {
            name: name.into(),
            hash: [hash; 32],
            snid,
            addresses: vec![Ipv4Addr::from_bits((10 << 24) + self.joins).into()],
            secrets: [1, 2].map(|it| NodeSecret::new([it; 16])),
            certificate: Certificate {
                key: [0; 32],
                made: self.now / 1000,
                ends: i64::MAX,
                root: None,
            },
            demands: Default::default(),
        })))
    }

    fn join(&mut self, snid: SnId) -> Result<(), Rejection> {
        self.join_as(&format!("web-{}", self.joins), 0, snid)
    }

    fn depart(&mut self, snid: SnId) -> Result<(), Rejection> {
        self.run(PoolCommand::Depart(
            snid,
            self.state.pools.holders[&snid].certified,
        ))
    }

    /// Does for ten seconds what the leader and the nodes would, except for one that is offline.
    fn tick(&mut self, offline: SnId) {
        self.now += 10_000;
        let (pool, epochs) = (self.state.pools.by_name["web"].clone(), self.state.epochs);
        let newest = epochs.next.unwrap_or(epochs.active);
        let online = self.state.nodes.keys().filter(|it| **it != offline);
        let reports = online
            .map(|snid| (*snid, (newest, epochs.active)))
            .collect();
        run(&mut self.state, Command::KeysTakenBy(reports)).unwrap();
        match (&pool.retired, epochs.next) {
            (_, Some(epoch)) => drop(run(&mut self.state, Command::ActivateKeys { epoch })),
            (None, _) if self.state.should_retire(&pool) => {
                self.run(PoolCommand::Retire("web".into())).unwrap()
            }
            (Some(retired), _) if self.state.needs_rotation(retired) => {
                let secrets = self
                    .state
                    .nodes
                    .keys()
                    .map(|it| (*it, NodeSecret::new([3; 16])))
                    .collect();
                let rotated = run(
                    &mut self.state,
                    Command::RotateKeys {
                        secrets,
                        force: false,
                    },
                );
                assert_eq!(rotated.is_ok(), self.state.epochs.next.is_some());
            }
            _ => drop(self.run(PoolCommand::Release("web".into()))),
        }
    }
}

#[test]
fn a_range_has_no_snid_of_another_node_or_pool_and_only_grows() {
    let mut world = World::new(2, 10);
    let web = || "web".to_owned();
    for (command, expected) in [
        (PoolCommand::Create(web(), settings(2, 10)), Ok(())),
        (
            PoolCommand::Create(web(), settings(2, 11)),
            Err(PoolRejection::Exists(web()).into()),
        ),
        (
            PoolCommand::Create("db".into(), settings(10, 20)),
            Err(PoolRejection::Overlaps(web()).into()),
        ),
        (
            PoolCommand::Create("db".into(), settings(20, 65_536)),
            Err(PoolRejection::BadRange.into()),
        ),
        (
            PoolCommand::Set(web(), settings(1, 10)),
            Err(PoolRejection::Assigned(1).into()),
        ),
        (
            PoolCommand::Set(web(), settings(3, 10)),
            Err(PoolRejection::Shrinks(web()).into()),
        ),
        (PoolCommand::Set(web(), settings(2, 11)), Ok(())),
    ] {
        assert_eq!(world.run(command), expected);
    }
    world.join(2).unwrap();
    assert_eq!(world.join(12), Err(Rejection::NodesChanged));
    let chosen = run(&mut world.state, create("a", Some(5), 9));
    assert_eq!(chosen, Err(Rejection::SnIdUsed { snid: 5 }));
    let automatic = run(&mut world.state, create("a", None, 9));
    assert_eq!(automatic, Ok(Outcome::TokenCreated { snid: 12 }));
}

#[test]
fn a_token_ends_with_its_uses_its_time_its_revocation_or_its_creator() {
    let mut world = World::new(2, 10);
    let web = || "web".to_owned();
    let tokens = [
        PoolToken {
            max_uses: Some(1),
            ..token(1)
        },
        PoolToken {
            expires_unix_ms: LATER,
            ..token(2)
        },
        token(3),
        PoolToken {
            created_by: ("bert".into(), "key".into()),
            ..token(4)
        },
    ];
    for token in tokens {
        world.run(PoolCommand::CreateToken(token)).unwrap();
    }
    for hash in 1..=3 {
        world
            .join_as(&format!("a{hash}"), hash, 1 + SnId::from(hash))
            .unwrap();
    }
    world.run(PoolCommand::Revoke("03".repeat(6))).unwrap();
    world.now = LATER;
    assert_eq!(
        world.join_as("b", 1, 5),
        Err(PoolRejection::TokenUsedUp(web()).into())
    );
    assert_eq!(
        world.join_as("b", 2, 5),
        Err(PoolRejection::TokenExpired(web()).into())
    );
    assert_eq!(
        world.join_as("b", 3, 5),
        Err(PoolRejection::TokenRevoked(web()).into())
    );
    assert_eq!(
        world.join_as("b", 4, 5),
        Err(PoolRejection::TokenRevoked(web()).into())
    );
    assert_eq!(
        world.join_as("fixed", 0, 5),
        Err(PoolRejection::NameTaken("fixed".into()).into())
    );
    world.join_as("b", 0, 5).unwrap();
}

#[test]
fn a_quarantined_member_cannot_leave() {
    let mut world = World::new(2, 3);
    world.join_as("a", 0, 2).unwrap();
    run(&mut world.state, hold("a", true)).unwrap();
    assert_eq!(world.depart(2), Err(PoolRejection::MustStay(2).into()));
    assert_eq!(
        world.run(PoolCommand::Remove("web".into())),
        Err(PoolRejection::HasMembers("web".into()).into())
    );
    run(&mut world.state, hold("a", false)).unwrap();
    world.depart(2).unwrap();
    world.run(PoolCommand::Remove("web".into())).unwrap();
    assert_eq!(world.state.pools, Default::default());
}

#[test]
fn an_offline_node_blocks_reuse_until_it_has_dropped_the_old_keys() {
    let mut world = World::new(2, 2);
    world.join(2).unwrap();
    world.depart(2).unwrap();
    // It misses the first rotation, and then only the second.
    for (offline, ticks) in [(1, 20), (0, 1), (1, 20)] {
        (0..ticks).for_each(|_| world.tick(offline));
        assert!(world.free().is_empty());
        assert_eq!(world.state.revoked(), [2]);
    }
    assert_eq!(world.state.epochs.active, 3);
    world.tick(0);
    assert_eq!((world.free(), world.state.revoked()), (vec![2], vec![]));
    world.join(2).unwrap();
}

#[test]
fn after_a_restore_every_snid_waits() {
    let mut world = World::new(2, 4);
    world.join(2).unwrap();
    let changes = world.state.restored_pools();
    changes.into_iter().for_each(|it| world.state.absorb(it));
    assert!(world.free().is_empty());
    (0..10).for_each(|_| world.tick(0));
    assert_eq!((world.free(), world.state.epochs.active), (vec![3, 4], 3));
}

#[test]
fn machines_come_and_go_without_growth_and_inherit_nothing() {
    let (mut world, mut rng) = (World::new(100, 599), fastrand::Rng::with_seed(58));
    // The newest epoch and the certificate of each SnID's former holder.
    let mut former: HashMap<SnId, (u32, String, i64)> = HashMap::new();
    let (mut live, mut reused) = (Vec::new(), 0);
    while world.joins < dsi_testing::effort(5_000, 100_000) {
        for snid in world
            .free()
            .into_iter()
            .take(rng.usize(..60).min(250 - live.len()))
        {
            world.join(snid).unwrap();
            live.push(snid);
            if let Some((epoch, name, made)) = former.remove(&snid) {
                let has_old_secret = |it: &crate::state::Node| it.has_older_than(epoch + 1);
                assert!(!world.state.nodes.values().any(has_old_secret));
                assert!(world.state.pools.is_former(snid, &name, i64::MAX));
                assert!(world.state.pools.is_former(
                    snid,
                    &world.state.nodes[&snid].name,
                    made + 10
                ));
                reused += 1;
            }
        }
        for _ in 0..rng.usize(..50).min(live.len()) {
            let (snid, epochs) = (
                live.swap_remove(rng.usize(..live.len())),
                world.state.epochs,
            );
            let name = world.state.nodes[&snid].name.clone();
            former.insert(
                snid,
                (epochs.next.unwrap_or(epochs.active), name, world.now / 1000),
            );
            world.depart(snid).unwrap();
        }
        world.tick(rng.u32(100..2000));
        let State {
            nodes,
            names,
            addresses,
            used_snids,
            tokens,
            pools,
            ..
        } = &world.state;
        assert_eq!(
            [nodes.len(), names.len(), addresses.len()],
            [live.len() + 1; 3]
        );
        assert!(used_snids.len() <= 501 && pools.holders.len() <= 500 && tokens.len() == 1);
    }
    assert!(reused + 500 >= world.joins, "{reused}");
    // Each pair of rotations serves many SnIDs.
    assert!(world.state.epochs.active < world.joins / 25);
}
