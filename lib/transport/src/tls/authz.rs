//! Authorization of a gRPC request by the role in its verified client certificate.

use dsi_pki::{Identity, Role};
use tonic::transport::server::{TcpConnectInfo, TlsConnectInfo};
use tonic::{Request, Status};
use uuid::Uuid;

/// Who the caller of a request is: the identity of the certificate that the handshake verified.
pub fn caller<T>(request: &Request<T>, cluster: Uuid) -> Result<Identity, Status> {
    Ok(certified(request, cluster)?.0)
}

/// The same, with his chain.
fn certified<T>(request: &Request<T>, cluster: Uuid) -> Result<(Identity, Vec<u8>), Status> {
    let certificates = request
        .extensions()
        .get::<TlsConnectInfo<TcpConnectInfo>>()
        .and_then(TlsConnectInfo::peer_certs)
        .ok_or_else(|| {
            Status::unauthenticated("this service needs a client certificate of the cluster")
        })?;
    let leaf = certificates.first().ok_or_else(|| {
        Status::unauthenticated("this service needs a client certificate of the cluster")
    })?;
    let identity = Identity::of_certificate(leaf)
        .map_err(|error| Status::unauthenticated(error.to_string()))?;
    if identity.cluster != cluster {
        return Err(Status::unauthenticated(format!(
            "the client certificate is of cluster {}, this server of {cluster}",
            identity.cluster
        )));
    }
    let chain = certificates
        .iter()
        .flat_map(|certificate| certificate.iter().copied());
    Ok((identity, chain.collect()))
}

/// The SnID of the node whose manager calls, and his certificate; anybody else is refused.
pub fn require_manager<T>(request: &Request<T>, cluster: Uuid) -> Result<(u32, Vec<u8>), Status> {
    match certified(request, cluster)? {
        (
            Identity {
                role: Role::Manager { snid },
                ..
            },
            certificate,
        ) => Ok((snid, certificate)),
        (other, _) => Err(Status::permission_denied(format!(
            "{other} is no manager; this service is for managers"
        ))),
    }
}

/// The name of the server that calls, and whether it is an arbiter; anybody else is refused.
pub fn require_peer<T>(request: &Request<T>, cluster: Uuid) -> Result<(String, bool), Status> {
    let caller = caller(request, cluster)?;
    match caller.role {
        Role::Server { name } => Ok((name, false)),
        Role::Arbiter { name } => Ok((name, true)),
        _ => Err(Status::permission_denied(format!(
            "{caller} is no server; this service is for servers"
        ))),
    }
}

/// The name of the administrator who calls, and his certificate; anybody else is refused.
pub fn require_administrator<T>(
    request: &Request<T>,
    cluster: Uuid,
) -> Result<(String, Vec<u8>), Status> {
    match certified(request, cluster)? {
        (
            Identity {
                role: Role::Administrator { name },
                ..
            },
            certificate,
        ) => Ok((name, certificate)),
        (other, _) => Err(Status::permission_denied(format!(
            "{other} is no administrator; this service is for administrators"
        ))),
    }
}
