//! The zones' identities (docs/integrations/spiffe-roots.md): their roots and token keys, the nodes that hold them, and the CAs that
//! those nodes were issued.
//!
//! A node gets a zone's CA and token key only while the state lists it as a [`Holder`] of that zone. The change that
//! ends this also withdraws its CAs and marks the token keys as exposed, so no change of leader can lose a withdrawal. A
//! member that leaves its [pool](super::pools) starts a slower replacement of the keys instead.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use dsi_pki::zone::Serial;
use serde::{Deserialize, Serialize};
use zeroize::Zeroize as _;

use super::{Change, Outcome, Rejection, SnId, State};

/// The most nodes whose records one [`IdentityCommand::Prune`] rewrites.
const PRUNE_BATCH: usize = 256;

/// A private key, PKCS #8. It is wiped when dropped and never printed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub Vec<u8>);

impl Drop for Secret {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// A zone's root CA, and the JWT signing key (token key) that is rotated with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Root {
    /// The root's certificate, DER.
    pub certificate_der: Vec<u8>,
    /// The root's private key.
    pub key: Secret,
    /// When the root was created, in seconds since 1970.
    pub created: i64,
    /// When the root expires.
    pub expires: i64,
    /// The private key that signs the zone's JWTs.
    pub token_key: Secret,
    /// Whether a node that may no longer host the zone may still have its JWT signing key.
    pub exposed: bool,
    /// The identity epoch in which the root began to issue CAs; none if the root is trusted but does not issue yet.
    pub issues_since: Option<u64>,
    /// The withdrawn node CAs, which are on the root's CRL.
    pub withdrawn: Vec<NodeCa>,
}

/// The CAs that a node got for one request: one for each of its zones, all with this serial number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCa {
    /// The serial number that the node's CAs from one request share.
    pub serial: Serial,
    /// When the node's CAs were issued, in seconds since 1970.
    pub issued: i64,
    /// When the last of the node's CAs expires.
    pub expires: i64,
    /// The identity epoch in which the node's CAs were issued, which identifies their roots.
    pub epoch: u64,
}

/// A zone that has an identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// The zone's name in the policy. A renamed zone counts as a new zone, and gets new roots.
    pub name: String,
    /// The root that currently issues the nodes' CAs for this zone.
    pub root: Root,
    /// During a root rotation, the zone's other trusted root: first the next one, then the previous one.
    pub other: Option<Root>,
    /// The identity epoch of the last step of a root rotation, or of the zone's creation.
    pub stepped: u64,
}

impl Zone {
    /// The zone's trusted roots, the issuing one first.
    pub(crate) fn roots(&self) -> impl Iterator<Item = &Root> {
        std::iter::once(&self.root).chain(&self.other)
    }

    pub(super) fn roots_mut(&mut self) -> impl Iterator<Item = &mut Root> {
        std::iter::once(&mut self.root).chain(&mut self.other)
    }

    /// Whether a root rotation is in its first step, in which the next root is trusted but does not issue.
    pub(crate) fn has_next_root(&self) -> bool {
        self.roots().any(|root| root.issues_since.is_none())
    }

    /// Puts each CA on the CRL of the root that issued in its epoch, if that root is still trusted.
    fn withdraw(&mut self, cas: &[NodeCa]) {
        for ca in cas {
            let issued = |root: &&mut Root| root.issues_since.is_some_and(|it| it <= ca.epoch);
            if let Some(root) = self.roots_mut().find(issued)
                && !root.withdrawn.contains(ca)
            {
                root.withdrawn.push(*ca);
            }
        }
        self.roots_mut().for_each(|root| root.exposed = true);
    }
}

/// A node that may host zones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// The ScIDs of the zones that the node may host, in ascending order; never empty.
    pub scids: Vec<u32>,
    /// The identity epoch in which `scids` last changed.
    pub since: u64,
    /// The node's CAs that may still be valid, oldest first.
    pub cas: Vec<NodeCa>,
}

/// The identities of all zones, and the nodes that hold them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identities {
    /// The identity epoch, which rises with each identity command except [`IdentityCommand::Certify`]. It is 0 until
    /// all servers support identities and a zone has needed one.
    pub epoch: u64,
    /// The zones that have an identity, by ScID.
    pub zones: BTreeMap<u32, Arc<Zone>>,
    /// The nodes that hold zones' identities, by SnID. Quarantined nodes are not among them.
    pub holders: BTreeMap<SnId, Arc<Holder>>,
}

/// One stored record of the zones' identities. A value of none deletes the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// [`Identities::epoch`].
    Epoch(u64),
    /// A zone's identity, by ScID.
    Zone(u32, Option<Arc<Zone>>),
    /// A node that holds zones' identities, by SnID.
    Holder(SnId, Option<Arc<Holder>>),
}

/// A new root for the zone with this ScID and name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewRoot {
    /// The zone's ScID.
    pub scid: u32,
    /// The zone's name.
    pub name: String,
    /// The new root and its JWT signing key.
    pub root: Root,
}

/// A change of the zones' identities. Items in its list that another command has made obsolete are skipped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityCommand {
    /// Deletes the identities of these zones, with their keys.
    Drop(Vec<u32>),
    /// Sets the ScIDs that nodes may host, in ascending order.
    Host(Vec<(SnId, Vec<u32>)>),
    /// Creates identities for zones.
    Create(Vec<NewRoot>),
    /// Starts to rotate the roots of these zones, except where a rotation is in progress.
    Rotate(Vec<NewRoot>),
    /// Replaces all roots of zones at once.
    Replace(Vec<NewRoot>),
    /// Takes the next step of root rotations, each given by its zone's ScID and [`Zone::stepped`].
    Advance(Vec<(u32, u64)>),
    /// Replaces one exposed JWT signing key of each listed zone.
    ReplaceTokenKeys(Vec<(u32, Secret)>),
    /// Records the zone CAs issued to a node, before the node gets them.
    Certify(SnId, NodeCa),
    /// Forgets the nodes' CAs that expired before this time, in seconds since 1970.
    Prune(i64),
}

impl Identities {
    pub(super) fn absorb(&mut self, record: Record) {
        match record {
            Record::Epoch(epoch) => self.epoch = epoch,
            Record::Zone(scid, Some(zone)) => drop(self.zones.insert(scid, zone)),
            Record::Zone(scid, None) => drop(self.zones.remove(&scid)),
            Record::Holder(snid, Some(holder)) => drop(self.holders.insert(snid, holder)),
            Record::Holder(snid, None) => drop(self.holders.remove(&snid)),
        }
    }

    /// Whether [`IdentityCommand::Prune`] would forget any expired CA.
    pub(crate) fn has_expired(&self, before: i64) -> bool {
        let roots = self.zones.values().flat_map(|zone| zone.roots());
        let held = self.holders.values().map(|holder| &holder.cas);
        let mut lists = roots.map(|root| &root.withdrawn).chain(held);
        lists.any(|cas| any_expired(cas, before))
    }
}

fn any_expired(cas: &[NodeCa], before: i64) -> bool {
    cas.iter().any(|ca| ca.expires < before)
}

/// The identity records that one command changes.
struct Draft<'a> {
    former: &'a Identities,
    epoch: u64,
    zones: BTreeMap<u32, Option<Zone>>,
    holders: BTreeMap<SnId, Option<Holder>>,
}

impl<'a> Draft<'a> {
    fn new(former: &'a Identities) -> Self {
        Self {
            former,
            epoch: former.epoch + 1,
            zones: BTreeMap::new(),
            holders: BTreeMap::new(),
        }
    }

    fn zone(&mut self, scid: u32) -> Option<&mut Zone> {
        let former = self.former.zones.get(&scid)?;
        let zone = self.zones.entry(scid);
        zone.or_insert_with(|| Some(Zone::clone(former))).as_mut()
    }

    fn host(&mut self, snid: SnId, scids: &[u32]) {
        let mut cas = Vec::new();
        if let Some(former) = self.former.holders.get(&snid) {
            let lost = |scid: &&u32| scids.binary_search(scid).is_err();
            for &scid in former.scids.iter().filter(lost) {
                if let Some(zone) = self.zone(scid) {
                    zone.withdraw(&former.cas);
                }
            }
            cas.clone_from(&former.cas);
        }
        let holder = (!scids.is_empty()).then(|| Holder {
            scids: scids.to_vec(),
            since: self.epoch,
            cas,
        });
        self.holders.insert(snid, holder);
    }

    /// Replaces all roots of a zone with the new one.
    fn reset(&mut self, NewRoot { scid, name, root }: &NewRoot) {
        let zone = Zone {
            name: name.clone(),
            root: Root {
                issues_since: Some(self.epoch),
                ..root.clone()
            },
            other: None,
            stepped: self.epoch,
        };
        self.zones.insert(*scid, Some(zone));
    }

    fn rotate(&mut self, new: &NewRoot) {
        let epoch = self.epoch;
        if let Some(zone) = self.zone(new.scid).filter(|zone| zone.other.is_none()) {
            zone.other = Some(new.root.clone());
            zone.stepped = epoch;
        }
    }

    fn advance(&mut self, scid: u32, stepped: u64) {
        let epoch = self.epoch;
        let Some(zone) = self.zone(scid).filter(|zone| zone.stepped == stepped) else {
            return;
        };
        if let Some(mut next) = zone.other.take().filter(|it| it.issues_since.is_none()) {
            next.issues_since = Some(epoch);
            zone.other = Some(std::mem::replace(&mut zone.root, next));
        }
        zone.stepped = epoch;
    }

    fn replace_token_key(&mut self, scid: u32, key: &Secret) {
        let zone = self.zone(scid);
        if let Some(root) = zone.and_then(|zone| zone.roots_mut().find(|root| root.exposed)) {
            root.token_key = key.clone();
            root.exposed = false;
        }
    }

    fn prune(&mut self, before: i64) {
        let (former, is_kept) = (self.former, |ca: &NodeCa| ca.expires >= before);
        for (&scid, zone) in &former.zones {
            if zone.roots().any(|it| any_expired(&it.withdrawn, before))
                && let Some(zone) = self.zone(scid)
            {
                zone.roots_mut().for_each(|it| it.withdrawn.retain(is_kept));
            }
        }
        let holders = former.holders.iter();
        let holders = holders.filter(|(_, holder)| any_expired(&holder.cas, before));
        for (&snid, holder) in holders.take(PRUNE_BATCH) {
            let mut holder = Holder::clone(holder);
            holder.cas.retain(is_kept);
            self.holders.insert(snid, Some(holder));
        }
    }

    fn changes(self) -> impl Iterator<Item = Change> + use<> {
        let (zones, holders) = (self.zones.into_iter(), self.holders.into_iter());
        std::iter::once(Record::Epoch(self.epoch))
            .chain(zones.map(|(scid, zone)| Record::Zone(scid, zone.map(Arc::new))))
            .chain(holders.map(|(snid, holder)| Record::Holder(snid, holder.map(Arc::new))))
            .map(Change::Identity)
    }
}

impl State {
    /// The zones' identities.
    pub(crate) fn identities(&self) -> &Identities {
        &self.identities
    }

    pub(super) fn decide_identity(
        &self,
        command: &IdentityCommand,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        let zones = &self.identities.zones;
        let exists = |new: &&NewRoot| zones.get(&new.scid).is_some_and(|it| it.name == new.name);
        let mut draft = Draft::new(&self.identities);
        match command {
            IdentityCommand::Certify(snid, ca) => return self.certify(*snid, ca),
            IdentityCommand::Drop(scids) => draft.zones.extend(scids.iter().map(|it| (*it, None))),
            IdentityCommand::Host(nodes) => {
                for (snid, scids) in nodes {
                    let node = self.nodes.get(snid);
                    if node.is_some_and(|node| node.quarantine.is_none()) {
                        draft.host(*snid, scids);
                    }
                }
            }
            IdentityCommand::Create(roots) => {
                let missing = roots.iter().filter(|new| !zones.contains_key(&new.scid));
                missing.for_each(|new| draft.reset(new));
            }
            IdentityCommand::Rotate(roots) => {
                let known = roots.iter().filter(exists);
                known.for_each(|new| draft.rotate(new));
            }
            IdentityCommand::Replace(roots) => {
                roots.iter().filter(exists).for_each(|new| draft.reset(new));
            }
            IdentityCommand::Advance(steps) => {
                for &(scid, stepped) in steps {
                    draft.advance(scid, stepped);
                }
            }
            IdentityCommand::ReplaceTokenKeys(keys) => {
                for (scid, key) in keys {
                    draft.replace_token_key(*scid, key);
                }
            }
            IdentityCommand::Prune(before) => draft.prune(*before),
        }
        Ok((Outcome::Noted, draft.changes().collect()))
    }

    fn certify(&self, snid: SnId, ca: &NodeCa) -> Result<(Outcome, Vec<Change>), Rejection> {
        let holder = self.identities.holders.get(&snid);
        let holder = holder.filter(|holder| holder.since <= ca.epoch);
        let mut holder = Holder::clone(holder.ok_or(Rejection::HostingChanged)?);
        holder.cas.push(*ca);
        let record = Record::Holder(snid, Some(Arc::new(holder)));
        Ok((Outcome::Noted, vec![Change::Identity(record)]))
    }

    /// Extends a node's removal, quarantine or re-enrolment so that it also withdraws the node's zone CAs. All servers
    /// decide this alike, because no node holds an identity while a server of an older release is a member.
    pub(super) fn with_withdrawal(
        &self,
        name: &str,
        (outcome, mut changes): (Outcome, Vec<Change>),
    ) -> (Outcome, Vec<Change>) {
        let snid = self.names.get(name);
        if let Some(&snid) = snid.filter(|snid| self.identities.holders.contains_key(snid)) {
            let mut draft = Draft::new(&self.identities);
            draft.host(snid, &[]);
            changes.extend(draft.changes());
        }
        (outcome, changes)
    }
}
