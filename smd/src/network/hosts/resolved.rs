//! Follows the results of systemd-resolved. With nss-resolve, a program gets them over an AF_UNIX socket.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use dsi_engine::host::is_name;
use hickory_proto::rr::RecordType;
use serde::Deserialize;
use socket2::{Domain, SockAddr, Socket, Type};

use crate::network::hosts::answer::{Answer, last_alias};

const SOCKET: &str = "/run/systemd/resolve/io.systemd.Resolve.Monitor";
const PROCESSES: &str = "/sys/fs/cgroup/system.slice/systemd-resolved.service/cgroup.procs";
const SUBSCRIBE: &[u8] =
    b"{\"method\":\"io.systemd.Resolve.Monitor.SubscribeQueryResults\",\"more\":true}\0";
const PING: &[u8] = b"{\"method\":\"org.varlink.service.GetInfo\"}\0";
const PATIENCE: Duration = Duration::from_secs(1);
/// The most bytes that are read at once. One result has at most a quarter of that.
const MAX_BYTES: usize = 16 << 20;

/// Two Varlink connections: messages in JSON, each followed by a zero byte.
pub(super) struct Monitor {
    results: UnixStream,
    /// The start of the next result.
    unread: Vec<u8>,
    pings: BufReader<UnixStream>,
}

impl Monitor {
    pub(super) fn open() -> io::Result<Self> {
        let connect = || -> io::Result<UnixStream> {
            let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
            socket.set_write_timeout(Some(PATIENCE))?;
            socket.set_read_timeout(Some(PATIENCE))?;
            socket.connect(&SockAddr::unix(SOCKET)?)?;
            Ok(socket.into())
        };
        let mut results = connect()?;
        results.write_all(SUBSCRIBE)?;
        results.set_nonblocking(true)?;
        let mut monitor = Self {
            results,
            unread: Vec::new(),
            pings: BufReader::new(connect()?),
        };
        monitor.wait()?;
        Ok(monitor)
    }

    /// The process of systemd-resolved.
    pub(super) fn pid() -> Option<u32> {
        let listed = std::fs::read_to_string(PROCESSES).ok()?;
        listed.lines().next()?.parse().ok()
    }

    /// Waits until resolved has sent all results that its clients have. It sends to its connections in any order.
    pub(super) fn wait(&mut self) -> io::Result<()> {
        self.pings.get_mut().write_all(PING)?;
        self.pings.skip_until(0).map(drop)
    }

    /// The results that have arrived.
    pub(super) fn answers(&mut self) -> io::Result<Vec<Answer>> {
        let room = MAX_BYTES.saturating_sub(self.unread.len()) as u64;
        match (&self.results).take(room).read_to_end(&mut self.unread) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            _ => {}
        }
        let end = self
            .unread
            .iter()
            .rposition(|it| *it == 0)
            .map_or(0, |at| at + 1);
        let rest = self.unread.split_off(end);
        let whole = std::mem::replace(&mut self.unread, rest);
        Ok(whole.split(|it| *it == 0).filter_map(answer).collect())
    }
}

impl AsFd for Monitor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.results.as_fd()
    }
}

#[derive(Deserialize)]
struct Reply {
    parameters: Outcome,
}

#[derive(Deserialize)]
struct Outcome {
    state: String,
    question: Option<Vec<Key>>,
    /// The earlier questions, if an alias has led to another query.
    #[serde(rename = "collectedquestions")]
    collected: Option<Vec<Key>>,
    answer: Option<Vec<Entry>>,
}

#[derive(Deserialize)]
struct Key {
    name: String,
}

#[derive(Deserialize)]
struct Entry {
    rr: Option<Record>,
}

#[derive(Deserialize)]
struct Record {
    key: RecordKey,
    /// The target of an alias.
    name: Option<String>,
    address: Option<Vec<u8>>,
}

#[derive(Deserialize)]
struct RecordKey {
    name: String,
    #[serde(rename = "type")]
    kind: u16,
}

/// The answer in one message: the name that was asked for first, and the addresses at the end of its aliases.
pub(super) fn answer(message: &[u8]) -> Option<Answer> {
    // Names are compared in lower case.
    let Reply { parameters } = serde_json::from_slice(&message.to_ascii_lowercase()).ok()?;
    let first_name = |keys: Option<Vec<Key>>| {
        let mut names = keys.into_iter().flatten().map(|it| it.name);
        names.find(|it| is_name(it.as_bytes()))
    };
    let asked = first_name(parameters.question).filter(|_| parameters.state == "success")?;
    let records = Vec::from_iter(parameters.answer?.into_iter().filter_map(|it| it.rr));
    // The question lacks the search domain of a single label.
    let is_asked = |owner: &&str| *owner == asked || owner.split('.').next() == Some(&asked);
    let start = records.iter().map(|it| &*it.key.name).find(is_asked)?;
    let owner = last_alias(start, |owner| {
        let is_alias =
            |it: &&Record| it.key.kind == u16::from(RecordType::CNAME) && it.key.name == *owner;
        records.iter().find(is_alias)?.name.as_deref()
    })?;
    let owned = records.iter().filter(|it| it.key.name == owner);
    let answer = Answer {
        name: first_name(parameters.collected).unwrap_or_else(|| start.to_owned()),
        addresses: owned
            .filter_map(|it| address(it.address.as_ref()?))
            .collect(),
    };
    (is_name(answer.name.as_bytes()) && !answer.addresses.is_empty()).then_some(answer)
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let ipv6 = || <[u8; 16]>::try_from(bytes).map(|it| IpAddr::from(it).to_canonical());
    <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| ipv6())
        .ok()
}
