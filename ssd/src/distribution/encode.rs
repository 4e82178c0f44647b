//! Encodes messages for managers, so that data which thousands of them share is in memory once, however slowly they
//! read.
//!
//! This is the only hand-written gRPC and protobuf encoding in the server. It relies on protobuf's rule that a reader
//! merges concatenated encoded pieces into one message.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::vec;

use dsi_api::v1::{self, ToManager, to_manager};
use http_body::{Body, Frame};
use prost::Message;
use prost::bytes::{BufMut as _, Bytes, BytesMut};
use prost::encoding::{WireType, encode_key, encode_varint};
use tokio::sync::mpsc;
use tonic::Status;
use tonic::codegen::http;

use super::node_map::NodeMapUpdate;
use crate::store::PolicyFiles;

/// The form in which `N` policies are sent.
#[derive(Clone, Debug)]
pub enum Delivery<const N: usize> {
    /// Each policy in full.
    Whole([Encoded; N]),
    /// For each policy, a delta from the policy that the manager has.
    Deltas([Bytes; N]),
}

impl<const N: usize> Delivery<N> {
    /// Whether the policies are sent as deltas.
    pub fn is_delta(&self) -> bool {
        matches!(self, Self::Deltas(_))
    }
}

/// The protobuf field numbers of the messages that this module assembles.
mod number {
    /// Field numbers in `ToManager`.
    pub const POLICY: u32 = 1;
    pub const TRIAL: u32 = 5;
    pub const POLICY_DELTA: u32 = 7;
    pub const PEERS: u32 = 8;
    pub const TRUST_DOMAINS: u32 = 18;
    /// Field numbers in `Peers`.
    pub const PEERS_NODES: u32 = 3;
    pub const PEERS_KEYS: u32 = 5;
    pub const PEERS_DEFLATED_NODES: u32 = 9;
    /// Field numbers in `Trial`.
    pub const TRIAL_POLICY: u32 = 1;
    pub const TRIAL_WAY_BACK: u32 = 2;
    pub const TRIAL_DELTAS: u32 = 4;
    /// Field numbers in `PolicyBundle`.
    pub const BUNDLE_IMAGE: u32 = 2;
    pub const BUNDLE_SOURCE: u32 = 3;
    pub const BUNDLE_SIGNATURE: u32 = 4;
}

/// Pieces of an encoded message that are shorter than this are copied, which is cheaper than sending them as separate
/// frames.
const SHORT: usize = 1024;

/// An encoded message for a manager, or a part of one, as a list of byte buffers.
#[derive(Clone, Debug, Default)]
pub struct Encoded(Vec<Bytes>);

impl Encoded {
    /// Encodes a message that shares no data with other managers' messages.
    pub fn message(body: to_manager::Body) -> Self {
        Self::alone(&ToManager { body: Some(body) })
    }

    /// Encodes a node map update. The map's bytes are shared between managers.
    pub fn peers(NodeMapUpdate { mut peers, keys }: NodeMapUpdate) -> Self {
        let nodes = std::mem::take(&mut peers.nodes);
        let mut nodes = Self(vec![nodes]).in_field(number::PEERS_NODES);
        let deflated = std::mem::take(&mut peers.deflated_nodes);
        if !deflated.is_empty() {
            nodes = nodes.and(Self(vec![deflated]).in_field(number::PEERS_DEFLATED_NODES));
        }
        let keys = keys
            .into_iter()
            .map(|keys| Self(vec![keys]).in_field(number::PEERS_KEYS));
        let all = keys.fold(Self::alone(&peers).and(nodes), Self::and);
        all.in_field(number::PEERS)
    }

    /// Builds the message with the zones' trust domains from pieces that are already encoded.
    pub fn trust_domains(pieces: Vec<Bytes>) -> Self {
        Self(pieces).in_field(number::TRUST_DOMAINS)
    }

    /// The message for a policy that needs no confirmation, whole or as a delta.
    pub fn policy(policy: Delivery<1>) -> Self {
        match policy {
            Delivery::Whole([policy]) => policy.in_field(number::POLICY),
            Delivery::Deltas([delta]) => Self(vec![delta]).in_field(number::POLICY_DELTA),
        }
    }

    /// The message for a policy that must be confirmed within `left_ms`, with its rollback policy.
    pub fn trial(policies: Delivery<2>, left_ms: u64) -> Self {
        let left = Self::alone(&v1::Trial {
            left_ms,
            ..v1::Trial::default()
        });
        let trial = match policies {
            Delivery::Whole([policy, way_back]) => left
                .and(policy.in_field(number::TRIAL_POLICY))
                .and(way_back.in_field(number::TRIAL_WAY_BACK)),
            Delivery::Deltas(deltas) => deltas.into_iter().fold(left, |trial, delta| {
                trial.and(Self(vec![delta]).in_field(number::TRIAL_DELTAS))
            }),
        };
        trial.in_field(number::TRIAL)
    }

    /// Encodes a `PolicyBundle` without copying the policy's files.
    pub fn bundle(version: u64, files: &Arc<PolicyFiles>) -> Self {
        let file =
            |number, of| Self(vec![Bytes::from_owner(File(files.clone(), of))]).in_field(number);
        let bundle = v1::PolicyBundle {
            version,
            ..v1::PolicyBundle::default()
        };
        Self::alone(&bundle)
            .and(file(number::BUNDLE_IMAGE, |files| &files.image))
            .and(file(number::BUNDLE_SOURCE, |files| &files.source))
            .and(file(number::BUNDLE_SIGNATURE, |files| &files.signature))
    }

    /// Decodes the message as a manager would.
    #[cfg(test)]
    pub fn read(&self) -> to_manager::Body {
        let message = ToManager::decode(self.0.concat().as_slice());
        message.unwrap().body.unwrap()
    }

    fn alone(message: &impl Message) -> Self {
        Self(vec![message.encode_to_vec().into()])
    }

    /// Wraps these pieces in the length-delimited protobuf field `number`.
    fn in_field(self, number: u32) -> Self {
        let mut head = Vec::new();
        encode_key(number, WireType::LengthDelimited, &mut head);
        encode_varint(self.len() as u64, &mut head);
        Self(vec![head.into()]).and(self)
    }

    fn and(mut self, mut other: Self) -> Self {
        self.0.append(&mut other.0);
        self
    }

    fn len(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    /// Adds the gRPC framing: a compression flag, which is never set, and the length.
    fn framed(&self) -> Vec<Bytes> {
        let mut framed = Vec::new();
        let mut short = BytesMut::with_capacity(64);
        short.put_u8(0);
        short.put_u32(u32::try_from(self.len()).expect("no message has 4 GiB"));
        for piece in &self.0 {
            if piece.len() < SHORT {
                short.put_slice(piece);
                continue;
            }
            framed.push(short.split().freeze());
            framed.push(piece.clone());
        }
        framed.push(short.freeze());
        framed.retain(|piece| !piece.is_empty());
        framed
    }
}

/// One of a policy's files.
struct File(Arc<PolicyFiles>, fn(&PolicyFiles) -> &[u8]);

impl AsRef<[u8]> for File {
    fn as_ref(&self) -> &[u8] {
        (self.1)(&self.0)
    }
}

/// The response body of a manager's stream: the messages, then the trailers with the status.
pub struct Outgoing {
    messages: mpsc::Receiver<Result<Encoded, Status>>,
    /// What is left of the message that is being sent.
    pieces: vec::IntoIter<Bytes>,
    over: bool,
}

impl From<mpsc::Receiver<Result<Encoded, Status>>> for Outgoing {
    fn from(messages: mpsc::Receiver<Result<Encoded, Status>>) -> Self {
        Self {
            messages,
            pieces: Vec::new().into_iter(),
            over: false,
        }
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            if let Some(piece) = self.pieces.next() {
                return Poll::Ready(Some(Ok(Frame::data(piece))));
            }
            if self.over {
                return Poll::Ready(None);
            }
            let status = match ready!(self.messages.poll_recv(task)) {
                Some(Ok(message)) => {
                    self.pieces = message.framed().into_iter();
                    continue;
                }
                Some(Err(status)) => status,
                None => Status::ok(""),
            };
            self.over = true;
            let mut end = http::HeaderMap::new();
            let end = status.add_header(&mut end).map(|()| Frame::trailers(end));
            return Poll::Ready(Some(end));
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::{Code, Streaming};
    use tonic_prost::ProstDecoder;

    use super::*;

    fn files(version: u8) -> Arc<PolicyFiles> {
        Arc::new(PolicyFiles {
            image: vec![version; 2 * SHORT],
            source: vec![version + 1; SHORT],
            signature: vec![version + 2; 64],
        })
    }

    fn bundle(version: u8) -> v1::PolicyBundle {
        let files = files(version);
        v1::PolicyBundle {
            version: version.into(),
            image: files.image.clone(),
            source: files.source.clone(),
            signature: files.signature.clone(),
        }
    }

    fn whole<const N: usize>(versions: [u8; N]) -> Delivery<N> {
        Delivery::Whole(versions.map(|version| Encoded::bundle(version.into(), &files(version))))
    }

    #[test]
    fn message_assembled_from_pieces_decodes_correctly() {
        let policy = Encoded::policy(whole([1]));
        assert_eq!(policy.read(), to_manager::Body::Policy(bundle(1)));
        let deltas = [1, 2].map(|version| v1::PolicyDelta {
            version,
            added_source: vec![0; SHORT].into(),
            ..v1::PolicyDelta::default()
        });
        let encoded = || deltas.each_ref().map(|delta| delta.encode_to_vec().into());
        let [first, _] = encoded();
        let delta = Encoded::policy(Delivery::Deltas([first]));
        assert_eq!(
            delta.read(),
            to_manager::Body::PolicyDelta(deltas[0].clone())
        );

        let trial = v1::Trial {
            policy: Some(bundle(1)),
            way_back: Some(bundle(2)),
            left_ms: 7,
            deltas: vec![],
        };
        let read = Encoded::trial(whole([1, 2]), 7).read();
        assert_eq!(read, to_manager::Body::Trial(trial));
        let trial = v1::Trial {
            left_ms: 7,
            deltas: deltas.to_vec(),
            ..v1::Trial::default()
        };
        let read = Encoded::trial(Delivery::Deltas(encoded()), 7).read();
        assert_eq!(read, to_manager::Body::Trial(trial));

        let peers = v1::Peers {
            tag: vec![1],
            nodes: vec![2; SHORT].into(),
            deflated_nodes: vec![5; SHORT].into(),
            gone: vec![3],
            self_snid: 4,
            ..v1::Peers::default()
        };
        let keys = [1, 2].map(|epoch| v1::Keys {
            epoch,
            ..v1::Keys::default()
        });
        let update = NodeMapUpdate {
            peers: peers.clone(),
            keys: keys.iter().map(|it| it.encode_to_vec().into()).collect(),
        };
        let keys = keys.into();
        let read = Encoded::peers(update).read();
        assert_eq!(read, to_manager::Body::Peers(v1::Peers { keys, ..peers }));
    }

    #[test]
    fn policy_files_are_sent_without_copying() {
        let files = files(1);
        let sent = Encoded::policy(Delivery::Whole([Encoded::bundle(1, &files)])).framed();
        for file in [&files.image, &files.source] {
            assert!(sent.iter().any(|piece| piece.as_ptr() == file.as_ptr()));
        }
    }

    #[tokio::test]
    async fn manager_reads_each_message_and_the_final_status() {
        for (end, code) in [
            (None, None),
            (Some(Status::unavailable("gone")), Some(Code::Unavailable)),
        ] {
            let (to_manager, messages) = mpsc::channel(4);
            let taken = to_manager::Body::AuditTaken(v1::AuditTaken { sequence: 5 });
            let sent = [Encoded::message(taken), Encoded::policy(whole([1]))];
            for message in sent.clone() {
                to_manager.send(Ok(message)).await.unwrap();
            }
            if let Some(end) = end {
                to_manager.send(Err(end)).await.unwrap();
            }
            drop(to_manager);
            let decoder = ProstDecoder::<ToManager>::default();
            let status = http::StatusCode::OK;
            let body = Outgoing::from(messages);
            let mut read = Streaming::new_response(decoder, body, status, None, None);
            for message in sent {
                let read = read.message().await.unwrap().unwrap();
                assert_eq!(read.body, Some(message.read()));
            }
            let end = read.message().await;
            assert_eq!(end.err().map(|status| status.code()), code);
        }
    }
}
