//! The methods of the `Admin` service. Each passes its request to the module of its resource.

use dsi_api::v1::admin_server::Admin;
use dsi_api::v1::{self, ApplyPolicyProgress, AuditEvent};
use tonic::{Request, Response, Status};

use super::progress::ResponseStream;
use super::service::AdminService;
use crate::scope::Limit;

#[tonic::async_trait]
impl Admin for AdminService {
    type ApplyPolicyStream = ResponseStream<ApplyPolicyProgress>;
    type TakePolicyBackStream = ResponseStream<ApplyPolicyProgress>;
    type RotateKeysStream = ResponseStream<v1::RotateKeysProgress>;
    type SetPhaseStream = ResponseStream<v1::SetPhaseProgress>;
    type ChangeSignersStream = ResponseStream<v1::ChangeSignersProgress>;
    type RemoveNodeStream = ResponseStream<v1::RemoveNodeProgress>;
    type SetQuarantineStream = ResponseStream<v1::SetQuarantineProgress>;
    type QuarantineZonesStream = ResponseStream<v1::ZoneQuarantineProgress>;
    type RestoreZonesStream = ResponseStream<v1::ZoneQuarantineProgress>;
    type TailAuditStream = ResponseStream<AuditEvent>;
    type ReadAuditStream = ResponseStream<AuditEvent>;
    type BackUpStream = ResponseStream<v1::BackUpPart>;
    type ReadJournalStream = ResponseStream<v1::JournalEntry>;
    type ChangeNetworkStream = ResponseStream<v1::NetworkProgress>;
    type ChangeAddressesStream = ResponseStream<v1::NetworkProgress>;
    type CheckPathsStream = ResponseStream<v1::CheckPathsProgress>;

    async fn get_status(
        &self,
        request: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::GetStatusResponse>, Status> {
        self.handle_get_status(Limit::of(&request), request.into_inner())
            .await
    }

    async fn apply_policy(
        &self,
        request: Request<v1::ApplyPolicyRequest>,
    ) -> Result<Response<Self::ApplyPolicyStream>, Status> {
        self.handle_apply_policy(request).await
    }

    async fn take_policy_back(
        &self,
        request: Request<v1::TakePolicyBackRequest>,
    ) -> Result<Response<Self::TakePolicyBackStream>, Status> {
        self.handle_take_policy_back(request).await
    }

    async fn get_policy(
        &self,
        request: Request<v1::GetPolicyRequest>,
    ) -> Result<Response<v1::GetPolicyResponse>, Status> {
        self.handle_get_policy(request).await
    }

    async fn list_policies(
        &self,
        request: Request<v1::ListPoliciesRequest>,
    ) -> Result<Response<v1::ListPoliciesResponse>, Status> {
        self.handle_list_policies(Limit::of(&request), request.into_inner())
            .await
    }

    async fn set_retention(
        &self,
        request: Request<v1::SetRetentionRequest>,
    ) -> Result<Response<v1::SetRetentionResponse>, Status> {
        self.handle_set_retention(request).await
    }

    async fn create_join_token(
        &self,
        request: Request<v1::CreateJoinTokenRequest>,
    ) -> Result<Response<v1::CreateJoinTokenResponse>, Status> {
        self.handle_create_join_token(request).await
    }

    async fn renew_certificate(
        &self,
        request: Request<v1::RenewCertificateRequest>,
    ) -> Result<Response<v1::RenewCertificateResponse>, Status> {
        self.handle_renew_certificate(request).await
    }

    async fn list_roots(
        &self,
        _: Request<v1::ListRootsRequest>,
    ) -> Result<Response<v1::ListRootsResponse>, Status> {
        self.handle_list_roots().await
    }

    async fn add_root(
        &self,
        request: Request<v1::AddRootRequest>,
    ) -> Result<Response<v1::AddRootResponse>, Status> {
        self.handle_add_root(request).await
    }

    async fn retire_root(
        &self,
        request: Request<v1::RetireRootRequest>,
    ) -> Result<Response<v1::RetireRootResponse>, Status> {
        self.handle_retire_root(request).await
    }

    async fn create_server_token(
        &self,
        request: Request<v1::CreateServerTokenRequest>,
    ) -> Result<Response<v1::CreateServerTokenResponse>, Status> {
        self.handle_create_server_token(request).await
    }

    async fn create_administrator_token(
        &self,
        request: Request<v1::CreateAdministratorTokenRequest>,
    ) -> Result<Response<v1::CreateAdministratorTokenResponse>, Status> {
        self.handle_create_administrator_token(request).await
    }

    async fn list_administrators(
        &self,
        _: Request<v1::ListAdministratorsRequest>,
    ) -> Result<Response<v1::ListAdministratorsResponse>, Status> {
        self.handle_list_administrators()
    }

    async fn set_roles(
        &self,
        request: Request<v1::SetRolesRequest>,
    ) -> Result<Response<v1::SetRolesResponse>, Status> {
        self.handle_set_roles(request).await
    }

    async fn remove_administrator(
        &self,
        request: Request<v1::RemoveAdministratorRequest>,
    ) -> Result<Response<v1::RemoveAdministratorResponse>, Status> {
        self.handle_remove_administrator(request).await
    }

    async fn list_servers(
        &self,
        _: Request<v1::ListServersRequest>,
    ) -> Result<Response<v1::ListServersResponse>, Status> {
        self.handle_list_servers()
    }

    async fn remove_server(
        &self,
        request: Request<v1::RemoveServerRequest>,
    ) -> Result<Response<v1::RemoveServerResponse>, Status> {
        self.handle_remove_server(request).await
    }

    async fn back_up(
        &self,
        request: Request<v1::BackUpRequest>,
    ) -> Result<Response<Self::BackUpStream>, Status> {
        self.handle_back_up(request).await
    }

    async fn list_nodes(
        &self,
        request: Request<v1::ListNodesRequest>,
    ) -> Result<Response<v1::ListNodesResponse>, Status> {
        self.handle_list_nodes(Limit::of(&request), request.into_inner())
            .await
    }

    async fn approve_node(
        &self,
        request: Request<v1::ApproveNodeRequest>,
    ) -> Result<Response<v1::ApproveNodeResponse>, Status> {
        self.handle_approve_node(request).await
    }

    async fn set_node_id(
        &self,
        request: Request<v1::SetNodeIdRequest>,
    ) -> Result<Response<v1::SetNodeIdResponse>, Status> {
        self.handle_set_node_id(request).await
    }

    async fn remove_node(
        &self,
        request: Request<v1::RemoveNodeRequest>,
    ) -> Result<Response<Self::RemoveNodeStream>, Status> {
        self.handle_remove_node(request).await
    }

    async fn set_quarantine(
        &self,
        request: Request<v1::SetQuarantineRequest>,
    ) -> Result<Response<Self::SetQuarantineStream>, Status> {
        self.handle_set_quarantine(request).await
    }

    async fn quarantine_zones(
        &self,
        request: Request<v1::ZoneQuarantineRequest>,
    ) -> Result<Response<Self::QuarantineZonesStream>, Status> {
        self.handle_quarantine_zones(request).await
    }

    async fn restore_zones(
        &self,
        request: Request<v1::ZoneQuarantineRequest>,
    ) -> Result<Response<Self::RestoreZonesStream>, Status> {
        self.handle_restore_zones(request).await
    }

    async fn set_phase(
        &self,
        request: Request<v1::SetPhaseRequest>,
    ) -> Result<Response<Self::SetPhaseStream>, Status> {
        self.handle_set_phase(request).await
    }

    async fn rotate_keys(
        &self,
        request: Request<v1::RotateKeysRequest>,
    ) -> Result<Response<Self::RotateKeysStream>, Status> {
        self.handle_rotate_keys(request).await
    }

    async fn get_signers(
        &self,
        _: Request<v1::GetSignersRequest>,
    ) -> Result<Response<v1::GetSignersResponse>, Status> {
        self.handle_get_signers()
    }

    async fn change_signers(
        &self,
        request: Request<v1::ChangeSignersRequest>,
    ) -> Result<Response<Self::ChangeSignersStream>, Status> {
        self.handle_change_signers(request).await
    }

    async fn tail_audit(
        &self,
        request: Request<v1::TailAuditRequest>,
    ) -> Result<Response<Self::TailAuditStream>, Status> {
        self.handle_tail_audit(request).await
    }

    async fn read_audit(
        &self,
        request: Request<v1::ReadAuditRequest>,
    ) -> Result<Response<Self::ReadAuditStream>, Status> {
        self.handle_read_audit(request)
    }

    async fn read_journal(
        &self,
        request: Request<v1::ReadJournalRequest>,
    ) -> Result<Response<Self::ReadJournalStream>, Status> {
        self.handle_read_journal(request)
    }

    async fn get_network(
        &self,
        _: Request<v1::GetNetworkRequest>,
    ) -> Result<Response<v1::GetNetworkResponse>, Status> {
        self.handle_get_network()
    }

    async fn change_network(
        &self,
        request: Request<v1::ChangeNetworkRequest>,
    ) -> Result<Response<Self::ChangeNetworkStream>, Status> {
        self.handle_change_network(request).await
    }

    async fn list_addresses(
        &self,
        request: Request<v1::ListAddressesRequest>,
    ) -> Result<Response<v1::ListAddressesResponse>, Status> {
        self.handle_list_addresses(request.get_ref())
    }

    async fn change_addresses(
        &self,
        request: Request<v1::ChangeAddressesRequest>,
    ) -> Result<Response<Self::ChangeAddressesStream>, Status> {
        self.handle_change_addresses(request).await
    }

    async fn check_paths(
        &self,
        request: Request<v1::CheckPathsRequest>,
    ) -> Result<Response<Self::CheckPathsStream>, Status> {
        self.handle_check_paths(request.get_ref())
    }
}
