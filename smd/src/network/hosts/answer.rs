//! Reads the addresses out of a DNS reply.

use std::collections::HashSet;
use std::net::IpAddr;

use dsi_engine::host::is_name;
use hickory_proto::op::{Header, HeaderCounts, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};

/// The most CNAME records that are followed. Resolvers give up earlier.
const MAX_ALIASES: usize = 32;

/// What a name has resolved to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Answer {
    /// The name that was asked for, in lower case and without a final dot.
    pub(super) name: String,
    pub(super) addresses: Vec<IpAddr>,
}

impl Answer {
    /// The answer in a successful reply; `None` if it is malformed or has no address.
    ///
    /// Only the question's name counts, and only the addresses at the end of its aliases, or those of its SRV targets. The
    /// owner of one name could add records for any other.
    pub(super) fn read(message: &[u8]) -> Option<Self> {
        let decoder = &mut BinDecoder::new(message);
        let (counts, question) = read_question(decoder)?;
        let name = text(question.name())?;
        let mut section = |count: u16| {
            let records = (0..count).map(|_| Record::read(decoder).ok());
            let mut records: Vec<Record> = records.collect::<Option<_>>()?;
            records.retain(|it| it.dns_class == DNSClass::IN);
            Some(records)
        };
        let records = section(counts.answers)?;
        let owner = last_alias(question.name(), |owner| {
            records.iter().find_map(|it| match &it.data {
                RData::CNAME(target) if it.name == **owner => Some(&target.0),
                _ => None,
            })
        })?;
        let owned = records.iter().filter(|it| it.name == *owner);
        let address = |it: &Record| Some(it.data.ip_addr()?.to_canonical());
        let mut addresses = Vec::from_iter(owned.clone().filter_map(address));
        let targets = HashSet::<&Name>::from_iter(owned.filter_map(|it| match &it.data {
            RData::SRV(service) => Some(&service.target),
            _ => None,
        }));
        if !targets.is_empty() {
            section(counts.authorities)?;
            let additional = section(counts.additionals)?;
            let of_targets = additional.iter().filter(|it| targets.contains(&it.name));
            addresses.extend(of_targets.filter_map(address));
        }
        (!addresses.is_empty()).then_some(Self { name, addresses })
    }
}

/// The name in a TCP segment that looks like the start of a successful reply with addresses. A zone transfer has none.
pub(super) fn asked_in_segment(segment: &[u8]) -> Option<String> {
    let (_, question) = read_question(&mut BinDecoder::new(segment.get(2..)?))?;
    let kinds = [RecordType::A, RecordType::AAAA, RecordType::SRV];
    text(question.name()).filter(|_| kinds.contains(&question.query_type()))
}

/// Reads the start of a successful reply to one question.
fn read_question(decoder: &mut BinDecoder<'_>) -> Option<(HeaderCounts, Query)> {
    let Header { metadata, counts } = Header::read(decoder).ok()?;
    let kind = (
        metadata.message_type,
        metadata.op_code,
        metadata.response_code,
    );
    if kind != (MessageType::Response, OpCode::Query, ResponseCode::NoError) || counts.queries != 1
    {
        return None;
    }
    let question = Query::read(decoder).ok()?;
    (question.query_class() == DNSClass::IN).then_some((counts, question))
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
