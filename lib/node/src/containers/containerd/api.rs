//! The calls of containerd's gRPC API that are needed, with the fields that are read.

use std::collections::BTreeMap;

use prost::Message;
use prost_types::{Any, Timestamp};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

pub const GET_CONTAINER: &str = "/containerd.services.containers.v1.Containers/Get";
pub const GET_IMAGE: &str = "/containerd.services.images.v1.Images/Get";
pub const IMAGE_STATUS: &str = "/runtime.v1.ImageService/ImageStatus";
pub const NAMESPACE_HEADER: &str = "containerd-namespace";

/// The request to containerd for one container or one image.
#[derive(Message)]
pub struct Get {
    #[prost(string, tag = "1")]
    pub key: String,
}

#[derive(Message)]
pub struct ContainerReply {
    #[prost(message, optional, tag = "1")]
    pub container: Option<Container>,
}

#[derive(Clone, Message)]
pub struct Container {
    /// The container's labels, which include those of its image.
    #[prost(btree_map = "string, string", tag = "2")]
    pub labels: BTreeMap<String, String>,
    #[prost(string, tag = "3")]
    pub image: String,
    /// The runtime's `config.json`.
    #[prost(message, optional, tag = "5")]
    pub spec: Option<Any>,
    #[prost(message, optional, tag = "8")]
    pub created_at: Option<Timestamp>,
    #[prost(btree_map = "string, message", tag = "10")]
    pub extensions: BTreeMap<String, Any>,
}

#[derive(Message)]
pub struct ImageReply {
    #[prost(message, optional, tag = "1")]
    pub image: Option<Image>,
}

#[derive(Clone, Message)]
pub struct Image {
    #[prost(message, optional, tag = "3")]
    pub target: Option<Descriptor>,
    #[prost(message, optional, tag = "8")]
    pub updated_at: Option<Timestamp>,
}

#[derive(Clone, Message)]
pub struct Descriptor {
    #[prost(string, tag = "2")]
    pub digest: String,
}

/// The request for an image's status in the Container Runtime Interface (CRI).
#[derive(Message)]
pub struct StatusRequest {
    #[prost(message, optional, tag = "1")]
    pub image: Option<Get>,
}

#[derive(Message)]
pub struct StatusReply {
    #[prost(message, optional, tag = "1")]
    pub image: Option<ImageStatus>,
}

#[derive(Message)]
pub struct ImageStatus {
    /// The image's names of the form `NAME@DIGEST`.
    #[prost(string, repeated, tag = "3")]
    pub repo_digests: Vec<String>,
}

/// A connection to one of containerd's namespaces.
pub struct Client<'a> {
    grpc: Grpc<Channel>,
    namespace: &'a str,
}

impl<'a> Client<'a> {
    /// Creates a client, which connects at its first call.
    pub fn new(socket: &str, namespace: &'a str) -> Result<Self, Status> {
        let socket = socket.strip_prefix("unix://").unwrap_or(socket);
        let endpoint = Endpoint::from_shared(format!("unix://{socket}"));
        let endpoint = endpoint.map_err(|error| Status::from_error(error.into()))?;
        let grpc = Grpc::new(endpoint.connect_lazy());
        Ok(Self { grpc, namespace })
    }

    pub async fn container(&mut self, id: &str) -> Result<Option<Container>, Status> {
        let reply: ContainerReply = self.call(GET_CONTAINER, Get { key: id.into() }).await?;
        Ok(reply.container)
    }

    pub async fn image(&mut self, name: &str) -> Result<Option<Image>, Status> {
        let reply: ImageReply = self.call(GET_IMAGE, Get { key: name.into() }).await?;
        Ok(reply.image)
    }

    /// The names with a digest that the CRI plugin knows for the image with this ID.
    pub async fn repo_digests(&mut self, id: &str) -> Result<Vec<String>, Status> {
        let image = Some(Get { key: id.into() });
        match self.call(IMAGE_STATUS, StatusRequest { image }).await {
            Ok(StatusReply { image }) => Ok(image.unwrap_or_default().repo_digests),
            // containerd before 1.6 lacks this version of the CRI.
            Err(status) if status.code() == Code::Unimplemented => Ok(Vec::new()),
            Err(status) => Err(status),
        }
    }

    /// The reply is empty if there is no such object.
    async fn call<M, T>(&mut self, method: &'static str, message: M) -> Result<T, Status>
    where
        M: Message + 'static,
        T: Message + Default + 'static,
    {
        let mut request = Request::new(message);
        let namespace = self.namespace.parse();
        let namespace = namespace.map_err(|_| Status::invalid_argument("invalid namespace"))?;
        request.metadata_mut().insert(NAMESPACE_HEADER, namespace);
        let ready = self.grpc.ready().await;
        ready.map_err(|error| Status::from_error(error.into()))?;
        let method = PathAndQuery::from_static(method);
        let reply = self.grpc.unary(request, method, ProstCodec::default());
        match reply.await {
            Ok(reply) => Ok(reply.into_inner()),
            Err(status) if status.code() == Code::NotFound => Ok(T::default()),
            Err(status) => Err(status),
        }
    }
}
