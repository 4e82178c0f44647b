//! Authorization of a gRPC request by the role in its verified client certificate.

use dsi_pki::{Identity, Role};
use tonic::transport::server::{TcpConnectInfo, TlsConnectInfo};
use tonic::{Request, Status};
use uuid::Uuid;

/// Who the caller of a request is: the identity of the certificate that the handshake verified.
pub fn caller<T>(request: &Request<T>, cluster: Uuid) -> Result<Identity, Status> {
    Ok(certified(request, cluster)?.0)
}

/// Like [`caller`], and also returns the caller's certificate chain.
fn certified<T>(request: &Request<T>, cluster: Uuid) -> Result<(Identity, Vec<u8>), Status> {
    let certificates = request
        .extensions()
        .get::<TlsConnectInfo<TcpConnectInfo>>()
        .and_then(TlsConnectInfo::peer_certs)
        .unwrap_or_default();
    let leaf = certificates.first().ok_or_else(|| {
        Status::unauthenticated("this service requires a client certificate issued by the cluster")
    })?;
    let identity = Identity::of_certificate(leaf)
        .map_err(|error| Status::unauthenticated(error.to_string()))?;
    if identity.cluster != cluster {
        return Err(Status::unauthenticated(format!(
            "the client certificate is for cluster {}, but this server belongs to cluster {cluster}",
            identity.cluster
        )));
    }
    let chain = certificates
        .iter()
        .flat_map(|certificate| certificate.iter().copied());
    Ok((identity, chain.collect()))
}

/// The SnID and certificate of the calling manager. Any other caller is rejected.
pub fn require_manager<T>(request: &Request<T>, cluster: Uuid) -> Result<(u32, Vec<u8>), Status> {
    let (caller, certificate) = certified(request, cluster)?;
    match caller.role {
        Role::Manager { snid } => Ok((snid, certificate)),
        _ => Err(Status::permission_denied(format!(
            "{caller} is not a manager; this service is for managers"
        ))),
    }
}

/// The name of the calling server, and whether it is an arbiter. Any other caller is rejected.
pub fn require_peer<T>(request: &Request<T>, cluster: Uuid) -> Result<(String, bool), Status> {
    let caller = caller(request, cluster)?;
    match caller.role {
        Role::Server { name } => Ok((name, false)),
        Role::Arbiter { name } => Ok((name, true)),
        _ => Err(Status::permission_denied(format!(
            "{caller} is not a server; this service is for servers"
        ))),
    }
}

/// The name and certificate of the calling administrator. Any other caller is rejected.
pub fn require_administrator<T>(
    request: &Request<T>,
    cluster: Uuid,
) -> Result<(String, Vec<u8>), Status> {
    let (caller, certificate) = certified(request, cluster)?;
    match caller.role {
        Role::Administrator { name } => Ok((name, certificate)),
        _ => Err(Status::permission_denied(format!(
            "{caller} is not an administrator; this service is for administrators"
        ))),
    }
}
