// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The zones of the page. A ScID can pass to another zone, so a record's zone is the one of its policy version.

use std::collections::{HashMap, hash_map::Entry};

use dsi_engine::ScId;
use dsp_schema::Names;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    client::{names::NameCache, session::Client},
    failure::Failure,
};

/// The most policy versions whose names are kept from one refresh to the next.
const MAX_VERSIONS: usize = 256;

/// A zone of the active policy is identified by its ScID. A former zone also has a number in the upper half.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ZoneId(u64);

impl ZoneId {
    pub fn scid(self) -> u32 {
        self.0 as u32
    }
}

/// The names of zones by policy version.
#[derive(Default)]
pub struct Zones {
    active: Names,
    active_version: u64,
    versions: HashMap<u64, Names>,
    /// The former zones by ScID and name.
    former: HashMap<(u32, String), ZoneId>,
}

impl Zones {
    /// Follows the active policy.
    pub async fn update(&mut self, client: &Client, version: u64) -> Result<(), Failure> {
        if self.versions.len() > MAX_VERSIONS {
            self.versions.clear();
        }
        if version != self.active_version {
            self.active = self.names(client, version).await?.clone();
            self.active_version = version;
        }
        Ok(())
    }

    async fn names(&mut self, client: &Client, version: u64) -> Result<&Names, Failure> {
        Ok(match self.versions.entry(version) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let mut cache = NameCache::without_nodes(client.clone());
                new.insert(cache.policy(version).await?.clone())
            }
        })
    }

    /// The zone that had a ScID under a policy version.
    pub async fn id(
        &mut self,
        client: &Client,
        version: u64,
        scid: u32,
    ) -> Result<ZoneId, Failure> {
        let current = ZoneId(scid.into());
        if version == self.active_version || !ScId(scid).is_zone() {
            return Ok(current);
        }
        let name = self.names(client, version).await?.zone(scid);
        if name == self.active.zone(scid) {
            return Ok(current);
        }
        let next = ZoneId((self.former.len() as u64 + 1) << 32 | current.0);
        let name = name.unwrap_or_else(|| format!("ScID {scid}"));
        Ok(*self.former.entry((scid, name)).or_insert(next))
    }

    /// The active policy's zones, accounts and groups, and the former zones that [`Self::id`] has met.
    pub fn describe(&self) -> Value {
        let accounts = self.active.accounts();
        let accounts = accounts.ranges().map(|range| {
            json!({ "class": range.class().0, "scid": range.first_zone.0, "user": range.first_user, "count": range.count })
        });
        let groups = self.active.group_names();
        let groups =
            groups.filter_map(|name| Some((name, self.active.select(name)?.runs().to_vec())));
        json!({
            "declared": Vec::from_iter(self.active.contexts()),
            "accounts": Vec::from_iter(accounts),
            "groups": Vec::from_iter(groups),
            "former": Vec::from_iter(self.former.iter().map(|((_, name), id)| (id, name))),
        })
    }
}
