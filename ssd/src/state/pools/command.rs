//! The requests that change pools, and their decisions. They are stored in the Raft log as JSON.

use std::net::IpAddr;

use dsi_api::journal::Act;
use dsi_api::roles::Role;
use dsi_api::v1::CloudIdentity;
use serde::{Deserialize, Serialize};

use super::{Holder, Instance, Pool, PoolRejection, PoolToken, Settings, token_id};
use crate::state::certificates::Certificate;
use crate::state::demands::Demands;
use crate::state::identities::{Record, Secret};
use crate::state::tokens::TOKEN_MEMORY_MS;
use crate::state::{
    Change, Command, MAX_SNID, NodeSecret, Outcome, Rejection, SnId, State, format,
};

pub(super) const MAX_POOLS: usize = 256;
pub(super) const MAX_TOKENS: usize = 1024;

/// A request to change a pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolRequest {
    /// The journal entry.
    pub(crate) act: Act,
    /// The role that its author needs.
    pub(crate) takes: Option<Role>,
    pub(crate) command: PoolCommand,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PoolCommand {
    Create(String, Settings),
    Set(String, Settings),
    Remove(String),
    CreateToken(PoolToken),
    /// Revokes the token with this id.
    Revoke(String),
    Join(Box<Joiner>),
    /// Admits an instance that has proved this pool's identity.
    JoinInstance(String, CloudIdentity, Instance, Box<Joiner>),
    /// Lets the instance with this id join again.
    Unblock(String),
    /// Removes the holder of this SnID who has this [`Holder::certified`], unless it is quarantined.
    Depart(SnId, i64),
    /// Starts the wait of the SnIDs that this pool's members have left.
    Retire(String),
    /// Ends it.
    Release(String),
    /// Takes the next step of these replacements of token keys, each with a new key.
    RollOver(Vec<(String, Secret)>),
}

impl PoolCommand {
    /// The command that makes this change on behalf of the author of `act`, who needs the role `takes`.
    pub(crate) fn by(self, act: Act, takes: Option<Role>) -> Command {
        let command = self;
        Command::Pools(Box::new(PoolRequest {
            act,
            takes,
            command,
        }))
    }
}

impl PoolRequest {
    /// The oldest store format that has this request.
    pub(crate) fn format(&self) -> u32 {
        match &self.command {
            PoolCommand::Create(_, it) | PoolCommand::Set(_, it) if it.cloud.is_some() => {
                format::SIGN_IN
            }
            PoolCommand::JoinInstance(..) | PoolCommand::Unblock(_) => format::SIGN_IN,
            _ => format::POOLS,
        }
    }
}

/// A machine that has met its token's requirements.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Joiner {
    pub(crate) name: String,
    /// SHA-256 of the token's secret; zeros for an instance.
    pub(crate) hash: [u8; 32],
    pub(crate) snid: SnId,
    pub(crate) addresses: Vec<IpAddr>,
    /// Its receive secrets for the active and the next epoch.
    pub(crate) secrets: [NodeSecret; 2],
    pub(crate) certificate: Certificate,
    pub(crate) demands: Demands,
}

/// What an accepted request changes.
pub(super) type Decided = Result<Vec<Change>, Rejection>;

impl State {
    pub(in crate::state) fn decide_pools(&self, request: &PoolRequest) -> Decided {
        let PoolRequest {
            act,
            takes,
            command,
        } = request;
        let entry = self.authorize(act, *takes)?;
        let mut changes = match command {
            PoolCommand::Create(name, settings) => match self.pools.by_name.get(name) {
                Some(pool) if pool.settings != *settings => {
                    Err(PoolRejection::Exists(name.clone()).into())
                }
                _ => self.put_pool(name, settings),
            },
            PoolCommand::Set(name, settings) => {
                self.pools.named(name)?;
                self.put_pool(name, settings)
            }
            PoolCommand::Remove(name) => self.remove_pool(name),
            PoolCommand::CreateToken(token) => self.create_pool_token(token, act.unix_ms),
            PoolCommand::Revoke(id) => {
                let token = self.pools.tokens.get(id).cloned();
                let mut token = token.ok_or_else(|| PoolRejection::NoSuchToken(id.clone()))?;
                token.is_revoked = true;
                Ok(vec![Change::PoolToken(id.clone(), Some(token))])
            }
            PoolCommand::Join(joiner) => self.join_by_token(joiner, act),
            PoolCommand::JoinInstance(pool, identity, instance, joiner) => {
                self.check_new_instance(pool, identity, instance)?;
                self.join_pool(pool, joiner, (String::new(), Some(instance.clone())), act)
            }
            PoolCommand::Unblock(id) => self.unblock(id),
            PoolCommand::Depart(snid, certified) => self.depart(*snid, *certified, act.unix_ms),
            PoolCommand::Retire(name) => self.retire(name, act.unix_ms),
            PoolCommand::Release(name) => self.release(name, act.unix_ms),
            PoolCommand::RollOver(steps) => self.roll_over(steps),
        }?;
        changes.push(entry);
        Ok(changes)
    }

    fn put_pool(&self, name: &str, settings: &Settings) -> Decided {
        let (first, last) = settings.snids.clone().into_inner();
        if first == 0 || first > last || last > MAX_SNID {
            return Err(PoolRejection::BadRange.into());
        }
        for (other, pool) in &self.pools.by_name {
            let (start, end) = pool.settings.snids.clone().into_inner();
            if other == name && (start < first || end > last) {
                return Err(PoolRejection::Shrinks(other.clone()).into());
            } else if other != name && start <= last && end >= first {
                return Err(PoolRejection::Overlaps(other.clone()).into());
            }
        }
        let mut assigned = self.used_snids.range(first..=last);
        if let Some(snid) = assigned.rfind(|snid| self.pools.of(**snid).is_none()) {
            return Err(PoolRejection::Assigned(*snid).into());
        }
        let former = self.pools.by_name.get(name);
        if former.is_none() && self.pools.by_name.len() >= MAX_POOLS {
            return Err(PoolRejection::TooMany.into());
        }
        let pool = Pool {
            settings: settings.clone(),
            retired: former.and_then(|it| it.retired.clone()),
            certified_until: former.map_or(0, |it| it.certified_until),
        };
        Ok(vec![Change::Pool(name.to_owned(), Some(pool))])
    }

    /// A former holder's certificate may still be valid, so a pool that had members leaves all its SnIDs assigned.
    fn remove_pool(&self, name: &str) -> Decided {
        let pool = self.pools.named(name)?;
        if self.members_of(pool).next().is_some() {
            return Err(PoolRejection::HasMembers(name.to_owned()).into());
        }
        let snids = &pool.settings.snids;
        let tokens = self.pools.tokens.iter().filter(|(_, it)| it.pool == name);
        let mut changes = Vec::from_iter(tokens.map(|(id, _)| Change::PoolToken(id.clone(), None)));
        let holders = self.pools.holders.range(snids.clone());
        changes.extend(holders.map(|(snid, _)| Change::Holder(*snid, None)));
        changes.push(Change::Pool(name.to_owned(), None));
        let reused = self.free_snids(pool).filter(|_| pool.certified_until != 0);
        changes.extend(reused.map(|snid| Change::UseSnId { snid }));
        Ok(changes)
    }

    fn create_pool_token(&self, token: &PoolToken, now_unix_ms: i64) -> Decided {
        self.pools.named(&token.pool)?;
        let is_forgotten = |(id, it): &(&String, &PoolToken)| {
            it.expires_unix_ms.saturating_add(TOKEN_MEMORY_MS) < now_unix_ms
                && self.pools.holders.values().all(|it| it.token != **id)
        };
        let forgotten = self.pools.tokens.iter().filter(is_forgotten);
        let mut changes =
            Vec::from_iter(forgotten.map(|(id, _)| Change::PoolToken(id.clone(), None)));
        if self.pools.tokens.len() - changes.len() >= MAX_TOKENS {
            return Err(PoolRejection::TooMany.into());
        }
        changes.push(Change::PoolToken(
            token_id(&token.hash),
            Some(token.clone()),
        ));
        Ok(changes)
    }

    /// Checks that neither a node nor an unused join token has a name.
    pub(crate) fn check_free_name(
        &self,
        name: &str,
        now_unix_ms: i64,
    ) -> Result<(), PoolRejection> {
        let token = self.tokens.get(name);
        let is_reserved = token.is_some_and(|it| !it.spent && it.expires_unix_ms > now_unix_ms);
        match is_reserved || self.names.contains_key(name) {
            true => Err(PoolRejection::NameTaken(name.to_owned())),
            false => Ok(()),
        }
    }

    fn join_by_token(&self, joiner: &Joiner, act: &Act) -> Decided {
        let unknown = || Rejection::TokenUnknown {
            name: joiner.name.clone(),
        };
        let mut token = self.pools.token(&joiner.hash).ok_or_else(unknown)?.clone();
        self.check_pool_token(&token, act.unix_ms)?;
        let id = token_id(&joiner.hash);
        let mut changes = self.join_pool(&token.pool, joiner, (id.clone(), None), act)?;
        token.uses += 1;
        changes.push(Change::PoolToken(id, Some(token)));
        Ok(changes)
    }

    fn join_pool(
        &self,
        pool: &str,
        joiner: &Joiner,
        (token, instance): (String, Option<Instance>),
        act: &Act,
    ) -> Decided {
        let (name, snid) = (joiner.name.clone(), joiner.snid);
        self.check_free_name(&name, act.unix_ms)?;
        let pool = self.pools.named(pool)?;
        if !pool.settings.snids.contains(&snid)
            || self.used_snids.contains(&snid)
            || joiner.certificate.made <= pool.certified_until
        {
            return Err(Rejection::NodesChanged);
        }
        let mut changes = self.add_node(
            (&name, snid),
            (Some(joiner.certificate), &joiner.demands),
            &joiner.addresses,
            joiner.secrets.each_ref(),
            act.unix_ms,
        )?;
        changes.insert(0, Change::UseSnId { snid });
        // An expired token for this name must not pass for the new member's.
        changes.push(Change::DropToken { name: name.clone() });
        let (_, mut changes) = self.with_network_changes((Outcome::Joined { snid }, changes));
        let holder = Holder {
            name,
            token,
            instance,
            from: act.from.clone(),
            certified: joiner.certificate.made,
        };
        changes.push(Change::Holder(snid, Some(holder)));
        Ok(changes)
    }

    fn depart(&self, snid: SnId, certified: i64, now_unix_ms: i64) -> Decided {
        let holder = self.pools.holders.get(&snid);
        let is_meant = holder.is_some_and(|it| it.certified == certified);
        let node = self.admitted_node(snid).filter(|_| is_meant);
        let name = node.ok_or(PoolRejection::MustStay(snid))?.name.clone();
        let (_, mut changes) = self.decide(&Command::RemoveNode { name })?;
        let rollovers = self.start_rollovers(&mut changes, now_unix_ms / 1000);
        // A zone's record holds its CRLs, so it can be long.
        changes.retain(|change| match change {
            Change::Identity(Record::Zone(scid, zone)) => {
                self.identities.zones.get(scid) != zone.as_ref()
            }
            _ => true,
        });
        changes.extend(rollovers);
        Ok(changes)
    }
}
