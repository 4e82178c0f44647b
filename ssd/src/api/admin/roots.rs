//! The cluster's trusted root CAs: one, or two while the root is being replaced. A root is not retired if that would
//! lock out the caller.

use dsi_api::v1;
use dsi_pki::{Identity, PkiError, Role, RootId};
use dsi_transport::tls::{self, ClientCredentials};
use tokio::task::JoinSet;
use tonic::{Request, Response, Status};

use super::service::AdminService;
use crate::api::authz::AdminAction;
use crate::api::status::invalid;
use crate::identity::ca::Ca;
use crate::state::Command;
use crate::state::servers::Server;

/// The maximum size of a root certificate, which every token carries.
const MAX_ROOT: usize = 4 << 10;

/// The maximum number of servers and nodes that an error message names.
const MAX_NAMED: usize = 10;

/// How long to wait until this server uses a committed change of the cluster's root CAs.
const APPLY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);

/// Whether a server or arbiter presents a certificate under the root `ca_der`. The local server is checked through `ca`
/// instead, because it may be unable to reach its own advertised address.
async fn answers_under(ca: &Ca, server: &Server, ca_der: Vec<u8>) -> bool {
    let own = Identity::of_certificate(&ca.credentials.own.certificate_der);
    if own.is_ok_and(|own| matches!(own.role, Role::Server { name } if name == server.name)) {
        return ca.root() == RootId::of(&ca_der).ok();
    }
    let anonymous = ClientCredentials { ca_der, own: None };
    match tls::client_config(&anonymous) {
        Ok(config) if server.arbiter => tls::is_arbiter_there(&server.address, config).await,
        _ => tls::connect(std::slice::from_ref(&server.address), &anonymous)
            .await
            .is_ok(),
    }
}

impl AdminService {
    pub(super) async fn handle_list_roots(
        &self,
    ) -> Result<Response<v1::ListRootsResponse>, Status> {
        let (_, roots_der) = self.decided_roots();
        let roots = self.describe(&roots_der).await.map_err(invalid)?;
        Ok(Response::new(v1::ListRootsResponse { roots }))
    }

    pub(super) async fn handle_add_root(
        &self,
        request: Request<v1::AddRootRequest>,
    ) -> Result<Response<v1::AddRootResponse>, Status> {
        let (_, act) = AdminAction::of(&request)?;
        self.add_next_root(act, &request.get_ref().root_der).await?;
        Ok(Response::new(v1::AddRootResponse {}))
    }

    pub(super) async fn handle_retire_root(
        &self,
        request: Request<v1::RetireRootRequest>,
    ) -> Result<Response<v1::RetireRootResponse>, Status> {
        let (_, act) = AdminAction::of(&request)?;
        let cluster = self.context.store.state().cluster().uuid;
        let (_, caller) = tls::require_administrator(&request, cluster)?;
        self.retire(act, request.into_inner(), &caller).await?;
        Ok(Response::new(v1::RetireRootResponse {}))
    }

    /// The cluster's root CAs as stored in the state, and those in effect, which is the founding CA if none are stored.
    fn decided_roots(&self) -> (Vec<u8>, Vec<u8>) {
        let decided = self.context.store.state().roots().to_vec();
        let roots = match decided.is_empty() {
            true => self.ca.borrow().founding.certificate_der().to_vec(),
            false => decided.clone(),
        };
        (decided, roots)
    }

    /// The root CAs, with the servers and nodes whose certificates are under each.
    async fn describe(&self, roots_der: &[u8]) -> Result<Vec<v1::Root>, PkiError> {
        let founding = RootId::of(self.ca.borrow().founding.certificate_der())?;
        let roots = dsi_pki::split(roots_der)?;
        let mut list = Vec::new();
        for root in &roots {
            let id = RootId::of(root)?;
            let state = self.context.store.state();
            let nodes = state.nodes().values();
            let under = nodes
                .filter(|node| node.certificate.and_then(|it| it.root).unwrap_or(founding) == id);
            list.push(v1::Root {
                id: id.to_string(),
                ends_unix_ms: dsi_pki::not_after(root)?.saturating_mul(1000),
                on_servers: id == founding,
                nodes: under.map(|node| node.name.clone()).collect(),
                servers: Vec::new(),
            });
        }
        let servers = self.context.store.state().servers().members().clone();
        let mut asking = JoinSet::new();
        for server in servers.into_values() {
            let next = roots.get(1).map(|next| next.to_vec());
            let ca = self.ca.borrow().clone();
            asking.spawn(async move {
                let has_moved = match next {
                    Some(next) => answers_under(&ca, &server, next).await,
                    None => false,
                };
                (server.name, has_moved)
            });
        }
        let mut answers = asking.join_all().await;
        answers.sort();
        for (name, has_moved) in answers {
            list[usize::from(has_moved)].servers.push(name);
        }
        Ok(list)
    }

    /// Adds the next root CA to the roots that the cluster trusts.
    async fn add_next_root(&self, act: AdminAction, root: &[u8]) -> Result<(), Status> {
        if act.is_done() {
            return Ok(());
        }
        if root.len() > MAX_ROOT {
            return Err(Status::invalid_argument(format!(
                "a root certificate must be at most {MAX_ROOT} bytes"
            )));
        }
        dsi_pki::check_root(root).map_err(invalid)?;
        let id = RootId::of(root).map_err(invalid)?;
        let act = act.with_argument("root", id).with_argument(
            "root_key",
            hex::encode(dsi_pki::key_sha256(root).map_err(invalid)?),
        );
        let (decided, roots) = self.decided_roots();
        if id.is_among(&roots) || id.is_among(self.ca.borrow().founding.certificate_der()) {
            return Err(Status::already_exists(format!(
                "the cluster already has, or once had, a root with this name ({id})"
            )));
        }
        if dsi_pki::split(&roots).map_err(invalid)?.len() > 1 {
            return Err(Status::failed_precondition(
                "the cluster already has two roots; retire one first with `dsictl ca retire`",
            ));
        }
        self.set_roots(&act, decided, [&roots, root].concat()).await
    }

    /// Removes one of the two root CAs that the cluster trusts.
    async fn retire(
        &self,
        act: AdminAction,
        request: v1::RetireRootRequest,
        caller: &[u8],
    ) -> Result<(), Status> {
        if act.is_done() {
            return Ok(());
        }
        let v1::RetireRootRequest { id, force } = request;
        let act = act.with_argument("root", &id).with_argument("force", force);
        let (decided, roots) = self.decided_roots();
        let list = self.describe(&roots).await.map_err(invalid)?;
        let Some(at) = list.iter().position(|root| root.id == id) else {
            return Err(Status::not_found("root not found; see `dsictl ca ls`"));
        };
        let mut staying = dsi_pki::split(&roots).map_err(invalid)?;
        staying.remove(at);
        let Some(staying) = staying.pop() else {
            return Err(Status::failed_precondition(
                "cannot retire the cluster's only root; add the next one first with `dsictl ca add`",
            ));
        };
        let kept = RootId::of(&staying).ok();
        if self.ca.borrow().root() != kept {
            return Err(Status::failed_precondition(format!(
                "the leader still issues certificates under root {id}; run `ssd issuer request` on it to request an \
                 issuing CA under the next root"
            )));
        }
        if RootId::of(caller).ok() != kept {
            return Err(Status::failed_precondition(format!(
                "your own certificate is still under root {id}; dsictl renews it automatically, so try again; a \
                 login needs `dsictl login` first"
            )));
        }
        if at > 0 {
            self.check_unused(&list[at], &staying).await?;
        }
        let under = [&list[at].servers[..], &list[at].nodes].concat();
        if !under.is_empty() && !force {
            return Err(Status::failed_precondition(format!(
                "retiring the root would cut off servers or nodes ({} in total): {}; see `dsictl ca ls`, or use \
                 --force to continue without them",
                under.len(),
                under[..under.len().min(MAX_NAMED)].join(", ")
            )));
        }
        self.set_roots(&act, decided, staying.to_vec()).await?;
        let state = self.context.store.state();
        let left = list[at]
            .nodes
            .iter()
            .filter_map(|name| state.node_named(name));
        left.for_each(|node| self.context.managers.disconnect(node.snid));
        Ok(())
    }

    /// Fails if a server is unreachable or has moved to the next root CA. A server that has moved has no other issuing
    /// CA, and would stay in the Raft group with its former certificate.
    async fn check_unused(&self, next: &v1::Root, current: &[u8]) -> Result<(), Status> {
        let servers = self.context.store.state().servers().members().clone();
        let ca = self.ca.borrow().clone();
        for server in servers.values() {
            if next.servers.contains(&server.name)
                || !answers_under(&ca, server, current.to_vec()).await
            {
                return Err(Status::failed_precondition(format!(
                    "server `{}` has already moved to root {}, or is unreachable; start it, or remove it first",
                    server.name, next.id
                )));
            }
        }
        Ok(())
    }

    async fn set_roots(
        &self,
        act: &AdminAction,
        former: Vec<u8>,
        roots: Vec<u8>,
    ) -> Result<(), Status> {
        let command = act.command(Command::SetRoots {
            former,
            roots: roots.clone(),
        });
        self.context.store.propose(command, None).await?;
        let mut ca = self.ca.clone();
        let taken = async {
            ca.wait_for(|ca| ca.credentials.roots_der == roots)
                .await
                .is_ok()
        };
        match tokio::time::timeout(APPLY_TIMEOUT, taken).await {
            Ok(true) => Ok(()),
            _ => Err(Status::internal(
                "the change is committed, but this server still uses the previous roots; see its log for the cause",
            )),
        }
    }
}
