// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Quarantines zones, and restores them.

use std::collections::BTreeSet;
use std::sync::Arc;

use dsi_api::audit_level::Level;
use dsi_api::v1::{self, ZoneQuarantineProgress, ZoneQuarantineRequest};
use dsi_engine::ScId;
use dsi_engine::quarantine::MAX_ENTRIES;
use dsp_schema::{Names, Zones};
use tonic::{Request, Response, Status};

use super::progress::{ResponseStream, report};
use super::service::AdminService;
use crate::api::authz::AdminAction;
use crate::api::status::{invalid, status_of_rejection, unexpected};
use crate::context::Context;
use crate::distribution::registry::Quarantining;
use crate::scope::Limit;
use crate::state::quarantine::MAX_REASON;
use crate::state::zone_quarantine::{Record, ZoneQuarantineCommand, ZoneQuarantineRejection};
use crate::state::{Command, Outcome, Rejection, SnId, State};
use crate::store::PolicyFiles;

type Progress = Result<Response<ResponseStream<ZoneQuarantineProgress>>, Status>;

/// What a request has changed.
struct Changed {
    /// The zones with their names.
    zones: Vec<(u32, String)>,
    /// The zones and their accounts.
    members: Zones,
    /// Empty: all nodes.
    snids: BTreeSet<SnId>,
    is_quarantine: bool,
    is_limited: bool,
    /// Why the change is not safe on any node.
    caveat: Option<String>,
}

impl AdminService {
    pub(super) async fn handle_quarantine_zones(
        &self,
        request: Request<ZoneQuarantineRequest>,
    ) -> Progress {
        let limit = Limit::of(&request);
        let (act, snids) = self.read_request(&request)?;
        let ZoneQuarantineRequest {
            zones: text,
            reason,
            ..
        } = request.into_inner();
        if reason.trim().is_empty() {
            return Err(invalid("a quarantine needs a reason"));
        }
        let names = self.active_names().await?;
        let mut members = names.select(&text).filter(|zones| !zones.is_empty());
        if let Some(limit) = &limit {
            let scope = limit.current().await;
            members = members.filter(|zones| scope.owns_all(zones));
        }
        let members = members.ok_or_else(|| {
            Status::not_found(format!(
                "you have no zone, group, account or include `{}` in the active policy",
                text.escape_debug()
            ))
        })?;
        if members.contains(ScId::DEFAULT) {
            return Err(invalid(
                "`default` cannot be quarantined, because the node's own services run in it; to cut off a node, use \
                 `dsictl node quarantine`",
            ));
        }
        let zones = without_implied_accounts(&names, &members);
        if zones.count() > MAX_ENTRIES as u64 {
            return Err(status_of_rejection(
                &ZoneQuarantineRejection::TooMany(MAX_ENTRIES).into(),
            ));
        }
        let zones = Vec::from_iter(
            zones
                .iter()
                .map(|zone| (zone.0, names.spell_context(zone.0))),
        );
        let record = |zone: &String| Record {
            zone: zone.clone(),
            snids: snids.clone(),
            since_unix_ms: self.context.clock.unix_ms(),
            by: act.author().0,
            reason: reason.clone(),
        };
        let command = ZoneQuarantineCommand::Add {
            zones: zones
                .iter()
                .map(|(scid, zone)| (*scid, record(zone)))
                .collect(),
            is_limited: limit.is_some(),
        };
        let changed = Changed {
            caveat: self.check_rollback(&zones).await?,
            zones,
            members,
            snids,
            is_quarantine: true,
            is_limited: limit.is_some(),
        };
        self.change_quarantine(&act, command, changed).await
    }

    pub(super) async fn handle_restore_zones(
        &self,
        request: Request<ZoneQuarantineRequest>,
    ) -> Progress {
        let (act, snids) = self.read_request(&request)?;
        let text = &request.get_ref().zones;
        let names = self.active_names().await?;
        let members = names.select(text).unwrap_or_default();
        // An account that has a quarantine of its own keeps it when its class is restored.
        let selected = without_implied_accounts(&names, &members);
        let zones = {
            let state = self.context.store.state();
            let held = &state.zone_quarantines().by_scid;
            let accounts = names.accounts();
            for range in accounts
                .ranges()
                .filter(|range| !selected.contains(range.class()))
            {
                let is_named = !selected
                    .intersection(&names.with_accounts(&Zones::one(range.class())))
                    .is_empty();
                if let Some(Record { zone, .. }) = held.get(&range.class().0).filter(|_| is_named) {
                    return Err(Status::failed_precondition(format!(
                        "all accounts of `{zone}` are in quarantine; quarantine those that must stay, and restore `{zone}`"
                    )));
                }
            }
            // A later policy may have renamed or removed the zone.
            let held = held.iter().filter(|(scid, record)| {
                selected.contains(ScId(**scid)) || record.zone == *text || scid.to_string() == *text
            });
            Vec::from_iter(held.map(|(scid, record)| (*scid, record.zone.clone())))
        };
        let command = ZoneQuarantineCommand::Restore {
            scids: zones.iter().map(|(scid, _)| *scid).collect(),
            snids: snids.clone(),
        };
        let changed = Changed {
            zones,
            members,
            snids,
            is_quarantine: false,
            is_limited: false,
            caveat: None,
        };
        self.change_quarantine(&act, command, changed).await
    }

    /// Says so if the rollback of a pending policy would give one of these zones another ScID.
    async fn check_rollback(&self, zones: &[(u32, String)]) -> Result<Option<String>, Status> {
        let pending = self
            .context
            .store
            .state()
            .pending()
            .map(|pending| (pending.version, pending.way_back));
        let Some((version, rollback)) = pending else {
            return Ok(None);
        };
        let names = self.stored_names(rollback).await?;
        let moved = zones
            .iter()
            .find(|(scid, zone)| names.spell_context(*scid) != *zone);
        Ok(moved.map(|(_, zone)| format!("`{zone}` leaves the quarantine if policy {version} is rolled back; confirm that policy")))
    }

    /// Refuses a policy under which a quarantined ScID means something else: the zone's programs would run again, or
    /// another zone would be frozen.
    pub(super) async fn check_keeps_quarantines(
        &self,
        policy: &Arc<PolicyFiles>,
    ) -> Result<(), Status> {
        let held = self
            .context
            .store
            .state()
            .zone_quarantines()
            .by_scid
            .clone();
        if held.is_empty() {
            return Ok(());
        }
        let before = self.active_names().await?;
        let after = self.names_of(policy.clone()).await?;
        for (&scid, Record { zone, .. }) in &held {
            let [old, new] = [&before, &after]
                .map(|names| names.declares(scid).then(|| names.spell_context(scid)));
            // A quarantine that a restore has adopted has no name.
            let is_same =
                new.as_ref() == Some(zone) || (old.is_none() && *zone == scid.to_string());
            if old != new && !is_same {
                return Err(Status::failed_precondition(format!(
                    "zone `{zone}` is in quarantine with the ScID {scid}, but the policy gives that ScID to another zone \
                     or to none; keep the zone, run `dsictl zone restore {zone}` first, or use --force"
                )));
            }
        }
        Ok(())
    }

    /// The journal entry of a request, and the SnIDs of its nodes.
    fn read_request(
        &self,
        request: &Request<ZoneQuarantineRequest>,
    ) -> Result<(AdminAction, BTreeSet<SnId>), Status> {
        let ZoneQuarantineRequest {
            zones,
            nodes,
            reason,
        } = request.get_ref();
        let act = AdminAction::of(request)?.1;
        let act = act
            .with_argument("zones", zones)
            .with_argument("nodes", nodes.join(", "))
            .with_argument("reason", reason);
        if reason.len() > MAX_REASON {
            let length = reason.len();
            return Err(invalid(format!(
                "the reason is too long: {length} bytes, and the limit is {MAX_REASON}"
            )));
        }
        let state = self.context.store.state();
        let snids = nodes.iter().map(|name| {
            let unknown = || status_of_rejection(&Rejection::NoSuchNode { name: name.clone() });
            state
                .node_named(name)
                .map(|node| node.snid)
                .ok_or_else(unknown)
        });
        Ok((act, snids.collect::<Result<_, _>>()?))
    }

    async fn active_names(&self) -> Result<Names, Status> {
        let version = self.context.store.state().newest_policy();
        self.stored_names(version).await
    }

    async fn stored_names(&self, version: u64) -> Result<Names, Status> {
        let files = self.context.store.policy_files(version).await;
        match files.map_err(|error| Status::internal(error.to_string()))? {
            Some(files) => self.names_of(files).await,
            None => Ok(Names::default()),
        }
    }

    async fn names_of(&self, files: Arc<PolicyFiles>) -> Result<Names, Status> {
        let checker = self.checker.clone();
        let names =
            tokio::task::spawn_blocking(move || checker.inspect(&files, |policy| policy.names()));
        let names = names.await.ok().flatten();
        names.ok_or_else(|| Status::internal("cannot read the policy's zones"))
    }

    async fn change_quarantine(
        &self,
        act: &AdminAction,
        command: ZoneQuarantineCommand,
        changed: Changed,
    ) -> Progress {
        // Subscribe before the change is stored, or a fast node's answer would be missed.
        let changes = self.context.managers.changes();
        let command = act.command(Command::ZoneQuarantine(command));
        let outcome = self.context.store.propose(command, None).await?;
        let Outcome::ZoneQuarantineSet { version } = outcome else {
            return Err(unexpected(&outcome));
        };
        tracing::info!(
            administrator = act.author().0,
            zones = changed.zones.len(),
            held = changed.is_quarantine,
            "zone quarantine changed"
        );
        Ok(
            self.follow("the quarantine change", move |context, answers| {
                let how_far = move || changed.progress(&context, version);
                report(how_far, |progress| progress.finished, changes, answers)
            }),
        )
    }
}

/// These zones without the accounts whose class is among them.
fn without_implied_accounts(names: &Names, zones: &Zones) -> Zones {
    let accounts = names.accounts();
    let classes =
        Zones::from_iter(accounts.ranges().map(|range| range.class())).intersection(zones);
    zones.minus(&names.with_accounts(&classes).minus(&classes))
}

impl Changed {
    fn progress(&self, context: &Context, version: u64) -> ZoneQuarantineProgress {
        let mut nodes = context.managers.quarantining(version, &self.members);
        let state = context.store.state();
        let is_recorded = |scid| {
            state
                .audit_levels()
                .any(|set| set.scid == Some(scid) && set.level == Level::Activity)
        };
        let unrecorded = self
            .zones
            .iter()
            .filter(|(scid, _)| self.is_quarantine && !is_recorded(*scid));
        let mut progress = ZoneQuarantineProgress {
            zones: self.zones.iter().map(|(_, zone)| zone.clone()).collect(),
            unrecorded: unrecorded.map(|(_, zone)| zone.clone()).collect(),
            ..ZoneQuarantineProgress::default()
        };
        // A quarantined node has no session, so the zones go on running there.
        let members = state.nodes().values();
        for node in members.filter(|node| self.snids.is_empty() || self.snids.contains(&node.snid))
        {
            let name = node.name.clone();
            let why = match nodes.remove(&node.snid) {
                None => {
                    progress.away.push(name);
                    continue;
                }
                Some(Quarantining::Waiting) => {
                    progress.waiting.push(name);
                    continue;
                }
                Some(Quarantining::TooOld) => self
                    .is_quarantine
                    .then(|| "it is too old; upgrade it to 2.0.0".to_owned()),
                Some(Quarantining::Reported {
                    frozen,
                    policy_version,
                    error,
                    unconfined,
                }) => {
                    progress.frozen += frozen;
                    let unconfined =
                        unconfined.map(|unit| format!("{unit} runs outside its zone; stop it"));
                    let other_policy = (policy_version != state.newest_policy()).then(|| {
                        format!("it has policy {policy_version}, under which the zone may have another ScID")
                    });
                    let gap = unconfined.or(other_policy).or(self.caveat.clone());
                    let why = error.or(gap.filter(|_| self.is_quarantine));
                    why.map(|why| {
                        if self.is_limited {
                            "ask the cluster's administrator".to_owned()
                        } else {
                            why
                        }
                    })
                }
            };
            match why {
                Some(why) => drop(progress.failed.insert(name, why)),
                None => progress.done.push(name),
            }
        }
        progress.finished = progress.waiting.is_empty();
        progress
    }
}

/// The zones in quarantine, for the cluster's status.
pub(super) fn describe(context: &Context, state: &State) -> Vec<v1::ZoneQuarantine> {
    let quarantines = state.zone_quarantines();
    if quarantines.by_scid.is_empty() {
        return Vec::new();
    }
    let reports = context
        .managers
        .quarantining(quarantines.version, &Zones::default());
    let lacks = |snid: &SnId| {
        !matches!(
            reports.get(snid),
            Some(Quarantining::Reported { error: None, .. })
        )
    };
    let lacking = BTreeSet::from_iter(state.nodes().keys().copied().filter(lacks));
    let unconfirmed = |snids: &BTreeSet<SnId>| {
        if snids.is_empty() {
            lacking.len()
        } else {
            snids.intersection(&lacking).count()
        }
    };
    let name = |snid: &SnId| match state.nodes().get(snid) {
        Some(node) => node.name.clone(),
        None => format!("SnID {snid} (removed)"),
    };
    let held = quarantines.by_scid.iter();
    held.map(|(&scid, record)| v1::ZoneQuarantine {
        scid,
        zone: record.zone.clone(),
        nodes: record.snids.iter().map(name).collect(),
        unconfirmed: unconfirmed(&record.snids) as u32,
        quarantine: Some(v1::Quarantine {
            since_unix_ms: record.since_unix_ms,
            by: record.by.clone(),
            reason: record.reason.clone(),
        }),
    })
    .collect()
}
