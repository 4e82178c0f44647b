//! Joins the segments of DNS over TCP into messages. A client uses TCP after a truncated reply.

use std::hash::Hash;
use std::time::{Duration, Instant};

use crate::runtime::recent::Recent;

/// At least this many connections are followed between two messages, and this many within one.
const IDLE: usize = 16_384;
const BUSY: usize = 256;
/// The most bytes that are kept of the segments behind a lost one.
const MAX_EARLY: usize = 1 << 16;
/// By then the sender has repeated a lost segment, so the manager alone has missed it.
pub(super) const LONGEST_GAP: Duration = Duration::from_secs(5);

/// The connections, by a key of the caller's.
pub(super) struct Streams<K> {
    /// The sequence number of each one's next message.
    idle: Recent<K, u32, IDLE>,
    busy: Recent<K, Stream, BUSY>,
}

#[derive(Default)]
struct Stream {
    /// The sequence number of the next byte.
    next: u32,
    /// The start of a message, with its length.
    bytes: Vec<u8>,
    early: Vec<(u32, Vec<u8>)>,
    /// Since when a segment is missing.
    gap: Option<Instant>,
}

impl<K> Default for Streams<K> {
    fn default() -> Self {
        let (idle, busy) = Default::default();
        Self { idle, busy }
    }
}

impl<K: Eq + Hash> Streams<K> {
    /// Takes a segment, and returns the messages that it completes.
    ///
    /// `None` if some of the connection was missed. The text in a record could then pass for a message.
    pub(super) fn take(
        &mut self,
        key: K,
        (sequence, opens): (u32, bool),
        data: &[u8],
        now: Instant,
    ) -> Option<Vec<Vec<u8>>> {
        let at = |next| Stream {
            next,
            ..Stream::default()
        };
        let known = self.idle.remove(&key).map(at);
        let mut stream = match known.or_else(|| self.busy.remove(&key)) {
            // A repeated SYN must not lose what has followed it.
            Some(it) if !opens || it.next.wrapping_sub(sequence) as usize <= MAX_EARLY => it,
            _ => opens.then(|| at(sequence))?,
        };
        let before = stream.next;
        stream.add(sequence, data.to_vec());
        let gap = stream.gap.filter(|_| stream.next == before);
        stream.gap = (!stream.early.is_empty()).then(|| gap.unwrap_or(now));
        if stream.gap.is_some_and(|since| since + LONGEST_GAP <= now) {
            return None;
        }
        let messages = std::iter::from_fn(|| stream.message()).collect();
        if stream.bytes.is_empty() && stream.early.is_empty() {
            self.idle.insert(key, stream.next);
        } else {
            stream.bytes.shrink_to_fit();
            self.busy.insert(key, stream);
        }
        Some(messages)
    }
}

impl Stream {
    fn add(&mut self, sequence: u32, data: Vec<u8>) {
        // Each segment counts for at least 512 bytes, which bounds their number.
        let held: usize = self.early.iter().map(|(_, it)| it.len().max(512)).sum();
        if held < MAX_EARLY || sequence == self.next {
            self.early.push((sequence, data));
        }
        let is_due = |at: u32, next: u32| next.wrapping_sub(at).cast_signed() >= 0;
        while let Some(n) = self.early.iter().position(|(at, _)| is_due(*at, self.next)) {
            let (at, data) = self.early.swap_remove(n);
            let new = data
                .get(self.next.wrapping_sub(at) as usize..)
                .unwrap_or_default();
            self.bytes.extend(new);
            self.next = self.next.wrapping_add(new.len() as u32);
        }
    }

    fn message(&mut self) -> Option<Vec<u8>> {
        let (len, rest) = self.bytes.split_first_chunk()?;
        let message = rest.get(..u16::from_be_bytes(*len).into())?.to_vec();
        self.bytes.drain(..2 + message.len());
        Some(message)
    }
}
