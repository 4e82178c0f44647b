//! Sends the zones' trust domains to the managers. Each domain is encoded twice for all of them, with and without its
//! token key, and a manager's message is made of slices of those two buffers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use dsi_api::v1;
use dsi_pki::PkiError;
use prost::Message as _;
use prost::bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tonic::Status;
use zeroize::{Zeroize as _, Zeroizing};

use super::encode::Encoded;
use crate::identity::zone_roots::{self, FurtherKeys};
use crate::state::SnId;
use crate::state::identities::{Holder, Identities, Zone};

/// The trust domains that the leader distributes now. `None` on other servers, and in a cluster that has never had an
/// identity.
pub type Publisher = watch::Sender<Option<Arc<Published>>>;

/// The zones' trust domains and the nodes that host each zone, as they were in one revision of the cluster state.
pub struct Published {
    /// The [`Identities::epoch`] of the cluster state from which these trust domains were built.
    pub epoch: u64,
    domains: Arc<Domains>,
    holders: BTreeMap<SnId, Arc<Holder>>,
}

/// All trust domains, encoded as the content of `TrustDomains`.
struct Domains {
    zones: BTreeMap<u32, Arc<Zone>>,
    further: FurtherKeys,
    /// Each zone's trust domain message, kept so that an unchanged zone keeps its CRLs.
    described: BTreeMap<u32, v1::TrustDomain>,
    /// Two encodings of the trust domains: one without the keys that sign JWTs, and one with them for nodes that host
    /// the zone.
    buffers: [Bytes; 2],
    /// Each zone's ScID, and the offset at which its trust domain ends in each of the two buffers.
    ends: Vec<(u32, [usize; 2])>,
}

impl Domains {
    fn new(
        cluster: &str,
        zones: BTreeMap<u32, Arc<Zone>>,
        further: FurtherKeys,
        former: Option<&Self>,
        now: SystemTime,
    ) -> Result<Self, PkiError> {
        let (mut described, mut ends) = (BTreeMap::new(), Vec::new());
        let (mut public, mut hosted) = (Vec::new(), Vec::new());
        let mut end = [0; 2];
        for (&scid, zone) in &zones {
            let unchanged = former.filter(|former| {
                former.zones.get(&scid) == Some(zone)
                    && former.further.get(&scid) == further.get(&scid)
            });
            let domain = match unchanged {
                Some(former) => former.described[&scid].clone(),
                None => zone_roots::describe(cluster, (scid, zone), &further, now)?,
            };
            let mut message = v1::TrustDomains {
                domains: vec![domain.clone()],
            };
            public.extend(message.encode_to_vec());
            message.domains[0].hosted = true;
            message.domains[0].token_keys[0].private_key = zone.root.token_key.0.clone();
            hosted.push(Zeroizing::new(message.encode_to_vec()));
            end = [public.len(), end[1] + message.encoded_len()];
            message.domains[0].token_keys[0].private_key.zeroize();
            described.insert(scid, domain);
            ends.push((scid, end));
        }
        // Allocate the buffer once, because growing it would leave copies of the token keys behind.
        let mut secret = Zeroizing::new(Vec::with_capacity(end[1]));
        hosted.iter().for_each(|it| secret.extend_from_slice(it));
        Ok(Self {
            zones,
            further,
            described,
            buffers: [public.into(), Bytes::from_owner(secret)],
            ends,
        })
    }

    /// The trust domains message for a node that hosts these zones: one slice for each run of zones that it hosts or
    /// does not host.
    fn message(&self, scids: &[u32]) -> Encoded {
        let buffer = |scid: &u32| usize::from(scids.binary_search(scid).is_ok());
        let mut start = [0; 2];
        let runs = self.ends.chunk_by(|a, b| buffer(&a.0) == buffer(&b.0));
        let slices = runs.map(|run| {
            let (scid, end) = run[run.len() - 1];
            let (at, start) = (buffer(&scid), std::mem::replace(&mut start, end));
            self.buffers[at].slice(start[at]..end[at])
        });
        Encoded::trust_domains(slices.collect())
    }
}

impl Published {
    /// Encodes the zones' identities, and reuses what is unchanged since `former`.
    ///
    /// # Errors
    /// A stored key cannot be used.
    pub fn new(
        cluster: &str,
        Identities {
            epoch,
            zones,
            holders,
        }: Identities,
        further: FurtherKeys,
        former: Option<&Self>,
        now: SystemTime,
    ) -> Result<Self, PkiError> {
        let domains = match former.map(|former| &former.domains) {
            Some(former) if former.zones == zones && former.further == further => former.clone(),
            former => Arc::new(Domains::new(
                cluster,
                zones,
                further,
                former.map(|it| &**it),
                now,
            )?),
        };
        Ok(Self {
            epoch,
            domains,
            holders,
        })
    }

    fn hosted(&self, snid: SnId) -> &[u32] {
        self.holders.get(&snid).map_or(&[], |holder| &holder.scids)
    }
}

/// Follows the published trust domains, and sends their changes to one manager.
pub struct Feed {
    snid: SnId,
    published: watch::Receiver<Option<Arc<Published>>>,
    /// The trust domains that the manager was last sent, and the zones that it hosted then.
    sent: Option<(Arc<Domains>, Option<Arc<Holder>>)>,
}

impl Feed {
    /// Creates the feed of trust domains for a manager that has just connected.
    pub fn new(publisher: &Publisher, snid: SnId) -> Self {
        Self {
            snid,
            published: publisher.subscribe(),
            sent: None,
        }
    }

    /// Waits until the manager lacks the newest trust domains and its queue is empty, and sends them. It is safe to
    /// cancel, so a policy that becomes due meanwhile goes first. Returns `None` if the stream or the server is ending.
    pub async fn send(&mut self, outgoing: &mpsc::Sender<Result<Encoded, Status>>) -> Option<()> {
        let is_due = |published: &Option<Arc<Published>>| match (published, &self.sent) {
            (Some(new), Some((domains, holder))) => {
                let hosted = holder.as_ref().map_or(&[][..], |holder| &holder.scids);
                !Arc::ptr_eq(&new.domains, domains) || new.hosted(self.snid) != hosted
            }
            (published, _) => published.is_some(),
        };
        drop(self.published.wait_for(is_due).await.ok()?);
        let mut room = outgoing.reserve_many(outgoing.max_capacity()).await.ok()?;
        let newest = self.published.borrow().clone();
        if let Some(newest) = newest {
            let message = newest.domains.message(newest.hosted(self.snid));
            room.next()?.send(Ok(message));
            let holder = newest.holders.get(&self.snid).cloned();
            self.sent = Some((newest.domains.clone(), holder));
        }
        Some(())
    }
}
