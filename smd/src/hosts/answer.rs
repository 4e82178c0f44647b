//! Reads the addresses out of a DNS reply.

use std::net::IpAddr;
use std::time::Duration;

use dsi_engine::host::is_name;
use hickory_proto::op::{Header, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RData, Record};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};

/// The most CNAME records that are followed. Resolvers give up earlier.
const MAX_ALIASES: usize = 32;

/// What a name has resolved to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Answer {
    /// The name that was asked for, in lower case and without a final dot.
    pub(super) name: String,
    pub(super) addresses: Vec<IpAddr>,
    pub(super) ttl: Duration,
}

impl Answer {
    /// The answer in a successful reply; `None` if it is malformed or has no address.
    ///
    /// Only the question's name counts, and only the addresses at the end of its aliases. The owner of one name could add
    /// records for any other.
    pub(super) fn read(message: &[u8]) -> Option<Self> {
        let decoder = &mut BinDecoder::new(message);
        let Header { metadata, counts } = Header::read(decoder).ok()?;
        let kind = (
            metadata.message_type,
            metadata.op_code,
            metadata.response_code,
        );
        if kind != (MessageType::Response, OpCode::Query, ResponseCode::NoError)
            || counts.queries != 1
        {
            return None;
        }
        let question = Query::read(decoder).ok()?;
        let name = text(question.name()).filter(|_| question.query_class() == DNSClass::IN)?;
        let records = (0..counts.answers).map(|_| Record::read(decoder).ok());
        let mut records: Vec<Record> = records.collect::<Option<_>>()?;
        records.retain(|it| it.dns_class == DNSClass::IN);
        let owner = last_alias(question.name(), |owner| {
            records.iter().find_map(|it| match &it.data {
                RData::CNAME(target) if it.name == **owner => Some(&target.0),
                _ => None,
            })
        })?;
        let (mut addresses, mut ttl) = (Vec::new(), 0);
        for record in records.iter().filter(|it| it.name == *owner) {
            if let Some(address) = record.data.ip_addr() {
                addresses.push(address.to_canonical());
                ttl = ttl.max(record.ttl);
            }
        }
        (!addresses.is_empty()).then(|| Self {
            name,
            addresses,
            ttl: Duration::from_secs(ttl.into()),
        })
    }
}

/// The name at the end of a chain of aliases; `None` if that is too long.
pub(super) fn last_alias<N>(first: N, alias: impl FnMut(&N) -> Option<N>) -> Option<N> {
    let chain = std::iter::successors(Some(first), alias);
    let (hops, last) = chain.take(MAX_ALIASES + 2).enumerate().last()?;
    (hops <= MAX_ALIASES).then_some(last)
}

/// A name as rules spell it; `None` if no rule can. A label with a dot must not pass for two.
fn text(name: &Name) -> Option<String> {
    let labels = Vec::from_iter(name.iter());
    let text = labels.join(&b'.').to_ascii_lowercase();
    let is_plain = is_name(&text) && labels.iter().all(|label| !label.contains(&b'.'));
    String::from_utf8(text).ok().filter(|_| is_plain)
}
