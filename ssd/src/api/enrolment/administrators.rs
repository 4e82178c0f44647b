//! Enrols an administrator.

use dsi_api::roles::named;
use dsi_api::v1::{JoinAdministratorRequest, JoinAdministratorResponse};
use dsi_enrolment::token::TokenSecret;
use dsi_pki::{Identity, PkiError};
use sha2::{Digest as _, Sha256};
use tonic::Status;
use zeroize::Zeroizing;

use super::service::EnrolmentService;
use crate::api::status::{invalid, status_of_rejection};
use crate::controllers::leadership;
use crate::state::administrators::{AdministratorsCommand, AdministratorsRejection};
use crate::state::{Command, Rejection};

fn refused(rejection: AdministratorsRejection) -> Status {
    status_of_rejection(&Rejection::Administrators(rejection))
}

impl EnrolmentService {
    /// Enrols an administrator. Their private key never reaches the server.
    pub(super) async fn admit_administrator(
        &self,
        from: String,
        request: JoinAdministratorRequest,
    ) -> Result<JoinAdministratorResponse, Status> {
        leadership::require(&self.context.store.standing())?;
        let JoinAdministratorRequest {
            token,
            name,
            csr_der,
        } = request;
        dsi_pki::check_name(&name).map_err(invalid)?;
        let now_unix_ms = self.context.clock.unix_ms();
        let token = Zeroizing::new(token);
        let secret: Result<TokenSecret, _> = token.parse();
        let unknown = |_| refused(AdministratorsRejection::TokenUnknown { name: name.clone() });
        let hash: [u8; 32] = Sha256::digest(secret.map_err(unknown)?.as_bytes()).into();
        let (cluster, roles) = {
            let state = self.context.store.state();
            let roles = state
                .administrators()
                .check_token(&name, &hash, now_unix_ms);
            (state.cluster().clone(), named(roles.map_err(refused)?))
        };
        let identity = Identity {
            cluster: cluster.uuid,
            role: dsi_pki::Role::Administrator { name: name.clone() },
        };
        let issued = self.ca.borrow().issuer().issue_client_by_request(
            &identity,
            &name,
            &csr_der,
            self.context.clock.now(),
            dsi_pki::LEAF_VALIDITY,
        );
        let certificate_der = issued.map_err(|error| match error {
            PkiError::Request(_) | PkiError::RequestKey => invalid(error),
            other => Status::internal(other.to_string()),
        })?;
        let key = dsi_pki::key_sha256(&certificate_der);
        let key = key.map_err(|error| Status::internal(error.to_string()))?;
        let act = self.joining("JoinAdministrator", &name, from, &certificate_der);
        let command = Command::act(
            act.with_argument("roles", roles),
            None,
            Command::Administrators(AdministratorsCommand::Join {
                name: name.clone(),
                hash,
                key: hex::encode(key),
                now_unix_ms,
            }),
        );
        // Return the administrator's certificate only after their token has been spent.
        self.context.store.propose(command, None).await?;
        self.context.history.note_issued(&certificate_der);
        tracing::info!(administrator = name, "administrator joined");
        Ok(JoinAdministratorResponse {
            certificate_der,
            cluster_uuid: cluster.uuid.as_bytes().to_vec(),
            cluster_name: cluster.name,
        })
    }
}
