//! Reads stored policies and their history, and sets the retention of that history.

use std::sync::Arc;

use dsi_api::v1;
use tonic::{Request, Response, Status};

use super::service::AdminService;
use crate::api::authz::AdminAction;
use crate::clock::Clock;
use crate::scope::Limit;
use crate::state::{Command, Pending, PolicyRecord, Standing, State};

impl AdminService {
    pub(super) async fn handle_get_policy(
        &self,
        request: Request<v1::GetPolicyRequest>,
    ) -> Result<Response<v1::GetPolicyResponse>, Status> {
        let wanted = request.get_ref().version;
        let info = {
            let state = self.context.store.state();
            let version = if wanted == 0 {
                state.newest_policy()
            } else {
                wanted
            };
            let record = state.policies().get(&version);
            record.map(|record| info_of(&state, &self.context.clock, record))
        };
        let info = info.ok_or_else(|| match wanted {
            0 => Status::not_found("no policy has been applied yet"),
            version => Status::not_found(format!(
                "policy version {version} not found; see `dsictl policy history`"
            )),
        })?;
        if let Some(limit) = Limit::of(&request) {
            let view = limit.with_policy(info.version, |policy, scope| {
                serde_json::to_vec(&policy.view(&scope))
            });
            let view = view.await.and_then(Result::ok);
            return Ok(Response::new(v1::GetPolicyResponse {
                view: view.ok_or_else(|| {
                    Status::data_loss(format!("policy {} cannot be read", info.version))
                })?,
                info: Limit::filter(Some(limit), vec![info]).await.pop(),
                ..v1::GetPolicyResponse::default()
            }));
        }
        let files = self
            .context
            .store
            .policy_files(info.version)
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        let files = files.ok_or_else(|| {
            Status::data_loss(format!("the files of policy {} are missing", info.version))
        })?;
        let policy = v1::PolicyBundle {
            version: info.version,
            image: files.image.clone(),
            source: files.source.clone(),
            signature: files.signature.clone(),
        };
        Ok(Response::new(v1::GetPolicyResponse {
            info: Some(info),
            policy: Some(policy),
            takes_deltas: true,
            view: Vec::new(),
        }))
    }

    pub(super) async fn handle_list_policies(
        &self,
        limit: Option<Arc<Limit>>,
        request: v1::ListPoliciesRequest,
    ) -> Result<Response<v1::ListPoliciesResponse>, Status> {
        let mut response = self.policies(request);
        response.policies = Limit::filter(limit, response.policies).await;
        Ok(Response::new(response))
    }

    fn policies(
        &self,
        v1::ListPoliciesRequest { before, limit }: v1::ListPoliciesRequest,
    ) -> v1::ListPoliciesResponse {
        let state = self.context.store.state();
        let newest = before.checked_sub(1).unwrap_or(u64::MAX);
        let mut records = state.policies().range(..=newest).rev();
        let page = records.by_ref().take(if limit == 0 {
            usize::MAX
        } else {
            limit as usize
        });
        let policies = page.map(|(_, record)| info_of(&state, &self.context.clock, record));
        v1::ListPoliciesResponse {
            policies: policies.collect(),
            keep: state.retention().unwrap_or(0),
            more: records.next().is_some(),
        }
    }

    pub(super) async fn handle_set_retention(
        &self,
        request: Request<v1::SetRetentionRequest>,
    ) -> Result<Response<v1::SetRetentionResponse>, Status> {
        let (administrator, act) = AdminAction::of(&request)?;
        let keep = Some(request.get_ref().keep).filter(|keep| *keep > 0);
        let act = act.with_argument(
            "keep",
            keep.map_or("all".to_owned(), |keep| keep.to_string()),
        );
        let command = act.command(Command::SetRetention { keep });
        self.context.store.propose(command, None).await?;
        tracing::info!(administrator, keep, "policy retention set");
        Ok(Response::new(v1::SetRetentionResponse {}))
    }
}

pub(super) fn mode_of(record: &PolicyRecord) -> &'static str {
    if record.enforcing {
        "enforcing"
    } else {
        "permissive"
    }
}

/// Describes a stored policy, including whether it is pending, confirmed or rolled back.
fn info_of(state: &State, clock: &Clock, record: &PolicyRecord) -> v1::PolicyInfo {
    let (way_back_of, unused, confirms) = match record.standing {
        Standing::Plain | Standing::Trial => (0, false, 0),
        Standing::WayBack { of, taken } => (of, !taken, 0),
        Standing::Confirmation { of } => (0, false, of),
    };
    let pending = state
        .pending()
        .filter(|pending| pending.version == record.version);
    v1::PolicyInfo {
        way_back_of,
        unused,
        confirms,
        unconfirmed_ms: pending.map_or(0, |pending| left_ms(clock, pending)),
        taken_back_by: state.taken_back_by(record.version).unwrap_or(0),
        confirmed_by: state.confirmed_by(record.version).unwrap_or(0),
        version: record.version,
        mode: mode_of(record).to_owned(),
        label: record.label.clone(),
        comment: record.comment.clone(),
        applied_by: record.applied_by.clone(),
        applied_unix_ms: record.applied_unix_ms,
        rules: record.rules,
        image_bytes: record.image_bytes,
        source_sha256: record.source_sha256.to_vec(),
    }
}

/// The milliseconds left to confirm a pending policy. At least 1, because it stays pending until it is rolled back.
pub(super) fn left_ms(clock: &Clock, pending: &Pending) -> u64 {
    let left = clock.left(&pending.deadline).as_millis();
    u64::try_from(left).unwrap_or(u64::MAX).max(1)
}
