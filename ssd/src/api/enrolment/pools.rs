//! Enrols a machine that has a pool's token, and makes any admitted machine a pool's member.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use dsi_api::v1::{JoinRequest, JoinResponse, Severity};
use dsi_enrolment::attestation::Certified;
use dsi_enrolment::token::TokenSecret;
use dsi_pki::{Identity, Role};
use parking_lot::Mutex;
use tonic::Status;

use super::nodes::{Refused, draw_secret};
use super::service::EnrolmentService;
use crate::api::join_requirements;
use crate::api::status::{invalid, status_of};
use crate::controllers::pools;
use crate::state::certificates::Certificate;
use crate::state::demands::{Demands, Machine};
use crate::state::pools::{Joiner, PoolCommand, PoolRejection, PoolToken, token_id};
use crate::state::{Rejection, SnId};
use crate::store::ProposeError;

/// How long a member must be gone before a machine gets an address of its that the machine has not connected from.
const GONE_BEHIND_NAT: Duration = Duration::from_secs(120);

/// A pool's member that has one of a new machine's addresses.
struct Former {
    snid: SnId,
    name: String,
    pool: String,
    /// The machine has connected from that address, so the network has given it away.
    is_displaced: bool,
}

/// The SnIDs of the joins in progress. A certificate names its SnID, and is issued before the join is stored.
#[derive(Default)]
pub struct Reserved(Mutex<BTreeSet<SnId>>);

struct Reservation<'a>(&'a Reserved, SnId);

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

impl From<PoolRejection> for Refused {
    fn from(rejection: PoolRejection) -> Self {
        Rejection::Pool(rejection).into()
    }
}

impl From<ProposeError> for Refused {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Rejected(rejection) => rejection.into(),
            ProposeError::Store(_) => Self(status_of(&error), "other"),
        }
    }
}

impl EnrolmentService {
    /// Admits a machine, or raises an alarm. Only a client that has the token can cause one.
    pub(super) async fn admit_to_pool(
        &self,
        request: &JoinRequest,
        (secret, token): (&TokenSecret, &PoolToken),
        from: &str,
    ) -> Result<JoinResponse, Refused> {
        let resumed = Some(request).filter(|it| it.resumes);
        if let Some(answer) = resumed.and_then(|it| self.repeat(&it.name, &it.csr_der, from)) {
            return Ok(answer);
        }
        let admitted = self.try_pool(request, (secret, token), from).await;
        if let Err(Refused(status, cause)) = &admitted
            && *cause != "other"
        {
            let (id, pool, why) = (token_id(&token.hash), &token.pool, status.message());
            let summary =
                format!("a machine at {from} could not join pool {pool} with token {id}: {why}");
            (self.alarm_store).raise_about("join-refused", Severity::High, from, summary);
        }
        admitted
    }

    async fn try_pool(
        &self,
        request: &JoinRequest,
        (secret, token): (&TokenSecret, &PoolToken),
        from: &str,
    ) -> Result<JoinResponse, Refused> {
        let (store, name) = (&self.context.store, &request.name);
        let now_unix_ms = self.context.clock.unix_ms();
        store.state().check_pool_token(token, now_unix_ms)?;
        let addresses = addresses_of(token, &request.addresses, from)?;
        let ca_der = Some(token.machine_ca_der.clone()).filter(|it| !it.is_empty());
        let demands = Demands {
            machine: ca_der.map(|ca_der| {
                Machine::Certified(Certified {
                    ca_der,
                    name: name.clone(),
                })
            }),
            ..Demands::default()
        };
        if let Some(wanted) = self.attest(request, &demands, secret, from)? {
            return Ok(JoinResponse {
                wanted: Some(wanted),
                ..JoinResponse::default()
            });
        }
        let proof = ("token", token_id(&token.hash));
        let command = |mut joiner: Box<Joiner>| {
            joiner.hash = token.hash;
            PoolCommand::Join(joiner)
        };
        self.enter_pool(
            request,
            (&token.pool, from, None),
            (addresses, demands),
            proof,
            command,
        )
        .await
    }

    /// Gives an admitted machine an SnID and a certificate. `proof` says in the journal why it was admitted. `replaced`
    /// is the member that the same instance has been.
    pub(super) async fn enter_pool(
        &self,
        request: &JoinRequest,
        (pool, from, replaced): (&str, &str, Option<SnId>),
        (addresses, demands): (Vec<IpAddr>, Demands),
        proof: (&str, String),
        command: impl FnOnce(Box<Joiner>) -> PoolCommand,
    ) -> Result<JoinResponse, Refused> {
        let (store, name) = (&self.context.store, &request.name);
        let formers = self.members_at(&addresses, from, replaced);
        // No member is removed for a request that then fails.
        dsi_pki::requested_key_sha256(&request.csr_der)
            .map_err(|it| Refused(invalid(it), "invalid"))?;
        if formers.iter().all(|it| it.name != *name) {
            store
                .state()
                .check_free_name(name, self.context.clock.unix_ms())?;
        }
        let (reservation, certified_until) = self.reserve(pool)?;
        for former in formers {
            let now = self.context.clock.elapsed();
            let gone = self.context.presence.gone_for(former.snid, now).await;
            if gone.is_some_and(|it| former.is_displaced || it >= GONE_BEHIND_NAT) {
                // If the member stays, the join fails for its address.
                let reason = match replaced == Some(former.snid) {
                    true => "its instance joins again",
                    false => "a new machine has its address",
                };
                pools::remove_unless_changed(&self.context, (&former.pool, former.snid), reason)
                    .await?;
            }
        }
        let (snid, cluster) = (reservation.1, store.state().cluster().uuid);
        let identity = Identity {
            cluster,
            role: Role::Manager { snid },
        };
        let former = Certificate {
            key: [0; 32],
            made: certified_until,
            ends: 0,
            root: None,
        };
        let (certificate_der, certificate) = self.issue(request, &identity, Some(&former))?;
        let act = self.joining("Join", name, from.to_owned(), &certificate_der);
        let act = act
            .with_argument("snid", snid)
            .with_argument("addresses", request.addresses.join(", "))
            .with_argument(proof.0, proof.1);
        let command = command(Box::new(Joiner {
            name: name.clone(),
            hash: [0; 32],
            snid,
            addresses,
            secrets: [draw_secret()?, draw_secret()?],
            certificate,
            demands,
        }));
        self.context.managers.forget(snid);
        let _permit = self.context.limits.store.acquire().await;
        store.propose(command.by(act, None), None).await?;
        tracing::info!(node = name, snid, pool, "node joined");
        Ok(self.welcome(snid, certificate_der))
    }

    /// The members of all pools that have one of these addresses, or are replaced.
    fn members_at(&self, addresses: &[IpAddr], from: &str, replaced: Option<SnId>) -> Vec<Former> {
        let (state, mut found) = (self.context.store.state(), Vec::new());
        for (pool, settings) in &state.pools().by_name {
            for member in state.members_of(settings) {
                let shared = addresses.iter().filter(|it| member.addresses.contains(it));
                let is_displaced = shared.map(|it| it.to_string() == from).max();
                let is_displaced =
                    is_displaced.max((replaced == Some(member.snid)).then_some(true));
                found.extend(is_displaced.map(|is_displaced| Former {
                    snid: member.snid,
                    name: member.name.clone(),
                    pool: pool.clone(),
                    is_displaced,
                }));
            }
        }
        found
    }

    /// Reserves a free SnID. Also returns the second after which its certificate must be dated.
    fn reserve(&self, name: &str) -> Result<(Reservation<'_>, i64), PoolRejection> {
        let state = self.context.store.state();
        let (pool, mut reserved) = (state.pools().named(name)?, self.reserved.0.lock());
        let snid = state.free_snids(pool).find(|snid| reserved.insert(*snid));
        let snid = snid.ok_or_else(|| PoolRejection::Exhausted(name.to_owned()))?;
        Ok((Reservation(&self.reserved, snid), pool.certified_until))
    }
}

/// Parses a machine's addresses, and checks them and its source address against the token's networks.
fn addresses_of(token: &PoolToken, named: &[String], from: &str) -> Result<Vec<IpAddr>, Refused> {
    let addresses =
        join_requirements::addresses(named).map_err(|status| Refused(status, "invalid"))?;
    let is_allowed = |text: &&str| {
        let address = text.parse().map(|it: IpAddr| it.to_canonical());
        token.from.is_empty()
            || address.is_ok_and(|it| token.from.iter().any(|net| net.contains(&it)))
    };
    let mut all = [from].into_iter().chain(named.iter().map(String::as_str));
    let Some(other) = all.find(|it| !is_allowed(it)) else {
        return Ok(addresses);
    };
    let message = format!(
        "the token does not allow the address {other}; if it should, create one with `dsictl pool token {} --from NETWORK`",
        token.pool
    );
    Err(Refused(Status::permission_denied(message), "other-source"))
}
