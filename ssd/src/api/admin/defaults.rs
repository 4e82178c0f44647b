//! A cluster's move from the former defaults of the policy language to the safe ones.

use dsi_api::v1;
use dsi_engine::image::MAGIC_SAFE_DEFAULTS;
use dsp_schema::Defaults;
use tonic::Status;

use super::service::AdminService;
use crate::distribution::format_check;
use crate::distribution::policy_check::{AcceptedPolicy, is_stored};
use crate::state::format;

impl AdminService {
    /// The defaults of the active policy; `None` if there is none, or it cannot be read.
    async fn active_defaults(&self) -> Option<Defaults> {
        let version = self.context.store.state().newest_policy();
        let files = self.context.store.policy_files(version).await.ok()??;
        Some(Defaults::of_image(&files.image))
    }

    /// Whether all servers are known to accept the safe defaults.
    fn are_servers_upgraded(&self) -> bool {
        self.context.store.usable_format() >= format::SAFE_DEFAULTS
    }

    /// Whether the active policy has the former defaults, and what keeps the cluster from the safe ones.
    pub(super) async fn policy_defaults(&self) -> v1::PolicyDefaults {
        let mut report = v1::PolicyDefaults {
            former: self.active_defaults().await == Some(Defaults::Former),
            ..Default::default()
        };
        if !report.former {
            return report;
        }
        if !self.are_servers_upgraded() {
            report.not_upgraded = "the other servers (offline ones count too)".to_owned();
            return report;
        }
        let [.., image_format] = MAGIC_SAFE_DEFAULTS;
        let state = self.context.store.state();
        let managers = &self.context.managers;
        if let Err(nodes) =
            format_check::check(image_format.into(), state.admitted(), managers, true)
        {
            report.not_upgraded =
                format!("these nodes (offline ones count too): {}", nodes.names());
        }
        report
    }

    /// Refuses the safe defaults before all servers know them, and a return to the former ones except by a rollback.
    pub(super) async fn check_defaults(&self, policy: &AcceptedPolicy) -> Result<(), Status> {
        match (self.active_defaults().await, policy.defaults()) {
            (Some(Defaults::Former), Defaults::Safe) if !self.are_servers_upgraded() => {
                Err(Status::failed_precondition(
                    "the new defaults need all servers to be online and upgraded to 2.0.0; until then, apply without \
                     --accept-new-defaults",
                ))
            }
            (Some(Defaults::Safe), Defaults::Former)
                if !is_stored(&*self.context.store, policy.verified()).await =>
            {
                Err(Status::failed_precondition(
                    "the policy was compiled with the weaker defaults of a release before 2.0.0; upgrade dsictl",
                ))
            }
            _ => Ok(()),
        }
    }
}
