//! Joins the segments of DNS over TCP into messages. A client uses TCP after a truncated reply.

use std::hash::Hash;

use crate::recent::Recent;

/// At least this many connections are followed at once.
const STREAMS: usize = 256;
/// The most bytes that are kept of the segments behind a lost one.
const MAX_EARLY: usize = 1 << 16;

/// The connections, by a key of the caller's.
pub(super) struct Streams<K>(Recent<K, Stream, STREAMS>);

#[derive(Default)]
struct Stream {
    /// The sequence number of the next byte.
    next: u32,
    /// The start of a message, with its length.
    bytes: Vec<u8>,
    early: Vec<(u32, Vec<u8>)>,
}

impl<K> Default for Streams<K> {
    fn default() -> Self {
        Self(Recent::default())
    }
}

impl<K: Eq + Hash> Streams<K> {
    /// Takes a segment, and returns the messages that it completes.
    ///
    /// A connection whose start was not seen is ignored: the text in a record could pass for a message there.
    pub(super) fn take(
        &mut self,
        key: K,
        sequence: u32,
        opens: bool,
        data: Vec<u8>,
    ) -> Vec<Vec<u8>> {
        let mut stream = match (self.0.remove(&key), opens) {
            // A repeated SYN must not lose what has followed it.
            (Some(stream), true) if stream.next.wrapping_sub(sequence) as usize <= MAX_EARLY => {
                stream
            }
            (_, true) => Stream {
                next: sequence,
                ..Stream::default()
            },
            (Some(stream), false) => stream,
            (None, false) => return Vec::new(),
        };
        stream.add(sequence, data);
        let messages = std::iter::from_fn(|| stream.message()).collect();
        stream.bytes.shrink_to_fit();
        self.0.insert(key, stream);
        messages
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
