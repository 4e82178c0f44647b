//! Reading replies, their TCP segments, and the results of systemd-resolved.

use std::time::Instant;

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{CNAME, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use proptest::prelude::*;
use serde_json::json;

use crate::network::hosts::answer::{Answer, asked_in_segment};
use crate::network::hosts::resolved;
use crate::network::hosts::streams::{LONGEST_GAP, Streams};
use crate::network::hosts::tests::ip;

fn name(text: &str) -> Name {
    Name::from_ascii(format!("{text}.")).unwrap()
}

/// A record from `OWNER ADDRESS` or `OWNER TARGET`.
fn record(text: &str) -> Record {
    let (owner, value) = text.split_once(' ').unwrap();
    let data = match value.parse::<std::net::IpAddr>() {
        Ok(address) => address.into(),
        Err(_) => RData::CNAME(CNAME(name(value))),
    };
    Record::from_rdata(name(owner), 7, data)
}

fn reply(question: Name, answers: &[&str]) -> Message {
    let mut message = Message::new(1, MessageType::Response, OpCode::Query);
    message.add_query(Query::query(question, RecordType::A));
    message.add_answers(answers.iter().copied().map(record));
    message
}

fn spelt(answer: Option<Answer>) -> String {
    answer.map_or_else(String::new, |it| format!("{} {:?}", it.name, it.addresses))
}

fn read(message: &Message) -> String {
    spelt(Answer::read(&message.to_vec().unwrap()))
}

#[test]
fn an_answer_has_the_question_and_the_addresses_at_the_end_of_its_aliases() {
    let records = [
        "edge.cdn.test 192.0.2.1",
        "other.test 192.0.2.9",
        "CDN.test edge.cdn.test",
        "api.test cdn.test",
        "edge.cdn.test 2001:db8::1",
        "edge.cdn.test ::ffff:127.0.0.1",
    ];
    let mut message = reply(name("Api.Test"), &records);
    message.add_additional(record("edge.cdn.test 192.0.2.8"));
    let expected = "api.test [192.0.2.1, 2001:db8::1, 127.0.0.1]";
    assert_eq!(read(&message), expected);
    // A client may use what a truncated reply has.
    message.metadata.truncation = true;
    assert_eq!(read(&message), expected);
}

#[test]
fn only_a_successful_reply_to_one_plain_question_is_an_answer() {
    let honest = reply(name("a.test"), &["a.test 192.0.2.1"]);
    assert_eq!(read(&honest), "a.test [192.0.2.1]");
    let changes: [fn(&mut Message); 6] = [
        |it| it.metadata.message_type = MessageType::Query,
        |it| it.metadata.op_code = OpCode::Notify,
        |it| it.metadata.response_code = ResponseCode::ServFail,
        |it| it.queries.clear(),
        |it| it.queries.push(it.queries[0].clone()),
        |it| it.answers.push(record("a.test a.test")),
    ];
    for (n, change) in changes.iter().enumerate() {
        let mut message = honest.clone();
        change(&mut message);
        assert_eq!(read(&message), "", "change {n}");
    }
    // One label with a dot would look like a name below allowed.test.
    let dotted = Name::from_labels([&b"a.allowed"[..], b"test"]).unwrap();
    let mut message = reply(dotted.clone(), &[]);
    message.add_answer(Record::from_rdata(dotted, 1, ip("192.0.2.1").into()));
    assert_eq!(read(&message), "");
}

#[test]
fn a_result_of_systemd_resolved_has_the_name_that_was_asked_for() {
    let key = |name: &str, kind: u16| json!({"class": 1, "type": kind, "name": name});
    let entry =
        |owner: &str, last: u8| json!({"rr": {"key": key(owner, 1), "address": [192, 0, 2, last]}});
    let read = |state: &str, asked: &[&str]| {
        let keys = Vec::from_iter(asked.iter().map(|it| key(it, 1)));
        let (collected, question) = keys.split_at(keys.len() - 1);
        let alias = json!({"rr": {"key": key("Api.test", 5), "name": "edge.test"}});
        let server = json!({"rr": {"key": key("zone.test", 2), "name": "glue.test"}});
        let answer = [entry("glue.test", 2), server, alias, entry("edge.test", 1)];
        let parameters = json!({"state": state, "question": question, "collectedQuestions": collected, "answer": answer});
        let message = json!({ "parameters": parameters }).to_string();
        spelt(resolved::answer(message.as_bytes()))
    };
    assert_eq!(read("success", &["API.test"]), "api.test [192.0.2.1]");
    assert_eq!(read("success", &["api"]), "api.test [192.0.2.1]");
    let restarted = ["www.test", "edge.test"];
    assert_eq!(read("success", &restarted), "www.test [192.0.2.1]");
    assert_eq!(read("success", &["zone.test"]), "");
    assert_eq!(read("dnssec-failed", &["api.test"]), "");
    assert_eq!(resolved::answer(br#"{"parameters":{"ready":true}}"#), None);
}

#[test]
fn an_answer_for_a_service_has_the_additional_addresses_of_its_targets() {
    let service = |owner: &str, target: &str| {
        Record::from_rdata(name(owner), 7, RData::SRV(SRV::new(1, 1, 80, name(target))))
    };
    let mut message = reply(name("_http._tcp.a.test"), &[]);
    message.add_answer(service("_http._tcp.a.test", "One.b.test"));
    message.add_answer(service("_http._tcp.other.test", "two.b.test"));
    message.add_authority(record("one.b.test 192.0.2.7"));
    assert_eq!(read(&message), "");
    let additional = [
        "one.b.test 192.0.2.1",
        "two.b.test 192.0.2.2",
        "one.b.test 2001:db8::1",
    ];
    message.add_additionals(additional.map(record));
    assert_eq!(read(&message), "_http._tcp.a.test [192.0.2.1, 2001:db8::1]");
}

#[test]
fn a_lookup_is_told_from_a_zone_transfer_by_its_first_segment() {
    for (kind, expected) in [(RecordType::SRV, Some("a.test")), (RecordType::AXFR, None)] {
        let mut message = reply(name("a.test"), &["a.test 192.0.2.1"]);
        message.queries[0] = Query::query(name("a.test"), kind);
        let segment = [&[1, 0], &message.to_vec().unwrap()[..26]].concat();
        assert_eq!(asked_in_segment(&segment).as_deref(), expected);
    }
}

#[test]
fn a_stream_is_given_up_if_its_start_or_a_segment_was_missed() {
    let (mut streams, now) = (Streams::default(), Instant::now());
    let mut take = |sequence, opens, now| {
        let data: &[u8] = if opens { &[] } else { &[0, 1, 7] };
        Some(streams.take((), (sequence, opens), data, now)?.len())
    };
    assert_eq!(take(100, false, now), None);
    assert_eq!(
        [take(100, true, now), take(100, false, now)],
        [Some(0), Some(1)]
    );
    assert_eq!(take(106, false, now), Some(0));
    assert_eq!(take(103, false, now + LONGEST_GAP), Some(2));
    assert_eq!(take(112, false, now), Some(0));
    assert_eq!(take(115, false, now + LONGEST_GAP), None);
}

#[test]
fn an_idle_stream_outlasts_thousands_of_others() {
    let (mut streams, now) = (Streams::default(), Instant::now());
    for key in 0..10_000 {
        streams.take(key, (0, true), &[0, 1, 7, 0][..3 + key % 2], now);
    }
    assert_eq!(
        streams.take(0, (3, false), &[0, 1, 8], now),
        Some(vec![vec![8]])
    );
}

proptest! {
    #![proptest_config(super::seeded(500))]

    #[test]
    fn a_damaged_reply_opens_no_address_that_it_does_not_contain(
        edits in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        cut in 0..3_usize,
    ) {
        let honest = reply(name("a.test"), &["a.test b.test", "b.test 192.0.2.1", "c.test 192.0.2.2"]);
        let mut bytes = honest.to_vec().unwrap();
        for (at, byte) in &edits {
            *at.get_mut(&mut bytes) = *byte;
        }
        bytes.truncate(bytes.len() - cut);
        let answer = Answer::read(&bytes);
        if edits.is_empty() {
            prop_assert_eq!(answer.is_some(), cut == 0);
        }
        for address in answer.iter().flat_map(|it| &it.addresses) {
            let std::net::IpAddr::V4(address) = address else { continue };
            prop_assert!(bytes.windows(4).any(|it| it == address.octets()));
        }
    }

    #[test]
    fn segments_in_any_order_give_each_message_once(
        messages in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 1..4),
        first in prop_oneof![any::<u32>(), u32::MAX - 400..],
        size in 20..400_usize,
        order in prop::collection::vec(any::<prop::sample::Index>(), 0..40),
    ) {
        let framed = messages.iter().map(|it| [&(it.len() as u16).to_be_bytes(), &it[..]].concat());
        let bytes = Vec::from_iter(framed.flatten());
        let (mut streams, now) = (Streams::default(), Instant::now());
        let mut take = |place, data: &[u8]| streams.take((), place, data, now).unwrap();
        let mut found = take((first, true), &[]);
        // Some that overlap, and then all in reverse.
        let starts = order.iter().map(|it| it.index(bytes.len()));
        for at in starts.chain((0..bytes.len()).step_by(size).rev()) {
            let data = &bytes[at..bytes.len().min(at + size)];
            found.extend(take((first.wrapping_add(at as u32), false), data));
            found.extend(take((first, true), &[]));
        }
        prop_assert_eq!(found, messages);
    }
}
