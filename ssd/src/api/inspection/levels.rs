//! Shows and sets the audit levels.

use dsi_api::audit_level::Level;
use dsi_api::v1::{self, inspection_request::Body};
use dsi_engine::ScId;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::{InspectionService, PATIENCE};
use crate::api::authz::AdminAction;
use crate::api::status::{invalid, status_of_rejection};
use crate::distribution::format_check::listed;
use crate::state::Command;
use crate::state::audit_levels::Setting;

impl InspectionService {
    pub(super) fn levels(&self) -> v1::AuditLevels {
        let state = self.context.store.state();
        let message = |setting: &Setting| {
            let node = setting.snid.and_then(|snid| state.nodes().get(&snid));
            v1::AuditLevelSetting {
                node: node.map(|node| node.name.clone()).unwrap_or_default(),
                scid: setting.scid.unwrap_or_default(),
                level: v1::AuditLevel::from(setting.level).into(),
            }
        };
        v1::AuditLevels {
            settings: state.audit_levels().map(message).collect(),
        }
    }

    pub(super) async fn set_level(
        &self,
        action: AdminAction,
        v1::AuditLevelSetting { node, scid, level }: v1::AuditLevelSetting,
    ) -> Result<(), Status> {
        let level = v1::AuditLevel::try_from(level);
        let level = Level::of(level.map_err(|_| invalid("this server does not know the level"))?);
        let action = action
            .with_argument("level", level.map_or("unset".into(), |it| it.to_string()))
            .with_argument("node", &node)
            .with_argument("scid", scid);
        if ScId(scid) == ScId::MANAGEMENT {
            return Err(invalid(
                "management traffic (ScID 1) is never recorded, so it has no audit level",
            ));
        }
        let node = Some(node).filter(|node| !node.is_empty());
        let command = Command::SetAuditLevel {
            node: node.clone(),
            scid: Some(scid).filter(|scid| *scid != 0),
            level,
        };
        let store = &self.context.store;
        // Check the command before proposing it to Raft, because the state's rejection explains more than the store's
        // error would.
        let decided = store.state().decide(&command);
        decided.map_err(|rejection| status_of_rejection(&rejection))?;
        store.propose(action.command(command), None).await?;
        self.await_levels(node.as_deref()).await
    }

    /// Waits until the connected nodes have applied the audit levels. A node that cannot apply them shows why in its
    /// status.
    async fn await_levels(&self, only: Option<&str>) -> Result<(), Status> {
        let requests: Vec<_> = {
            let state = self.context.store.state();
            let nodes = state.admitted();
            let nodes = nodes.filter(|node| only.is_none_or(|name| name == node.name));
            let inspections = &self.context.inspections;
            let request = |snid| inspections.request(snid, Body::AwaitLevels(true)).ok();
            nodes
                .filter_map(|node| Some((node.name.clone(), request(node.snid)?)))
                .collect()
        };
        let deadline = Instant::now() + PATIENCE;
        let mut late = Vec::new();
        for (name, mut request) in requests {
            if timeout_at(deadline, request.next()).await.is_err() {
                late.push(name);
            }
        }
        match late.is_empty() {
            true => Ok(()),
            false => Err(Status::deadline_exceeded(format!(
                "the level is stored, but these nodes have not applied it yet: {}",
                listed(&late, "`dsictl status`")
            ))),
        }
    }
}
