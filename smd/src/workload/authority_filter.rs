//! Makes the `:authority` of gRPC's C core acceptable to the crate `h2`.
//!
//! Over a Unix socket that library, which Python, Ruby, PHP and C++ clients use, sends the percent-encoded path as the
//! authority, and `h2` resets every stream whose host contains `%`. The library writes the header's name and value as
//! plain literals, so this filter finds them in HEADERS frames and replaces `%` and `/` with `-`. The length stays the
//! same, and with it the size of the HPACK table. Nothing uses the authority.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

/// The length of the client's connection preface (RFC 9113, 3.4).
const PREFACE: usize = 24;

/// The type of a HEADERS frame.
const HEADERS: u8 = 1;

/// The header's name as an HPACK string literal (RFC 7541, 5.2). Its first byte does not recur in it.
const NAME: &[u8] = b"\x0a:authority";

/// The first byte of an HPACK string length that continues in the next byte.
const LONG: u8 = 0x7f;

#[derive(Clone, Copy)]
enum Scan {
    /// This many bytes of [`NAME`] have matched.
    Name(usize),
    Length,
    LongLength,
    /// This many bytes of the `:authority` header's value remain.
    Value(usize),
}

impl Scan {
    fn step(self, byte: &mut u8) -> Self {
        match (self, *byte) {
            (Self::Name(at), next) if next != NAME[at] => Self::Name((next == NAME[0]).into()),
            (Self::Name(at), _) if at + 1 < NAME.len() => Self::Name(at + 1),
            (Self::Name(_), _) => Self::Length,
            (Self::Length, LONG) => Self::LongLength,
            (Self::Length, length @ 1..LONG) => Self::Value(length.into()),
            (Self::LongLength, more @ ..=LONG) => Self::Value(usize::from(LONG + more)),
            // The header's value is left alone if it is empty, Huffman-coded, or longer than the path of a socket.
            (Self::Length | Self::LongLength, _) => Self::Name(0),
            (Self::Value(left), next) => {
                if matches!(next, b'%' | b'/') {
                    *byte = b'-';
                }
                match left {
                    1 => Self::Name(0),
                    _ => Self::Value(left - 1),
                }
            }
        }
    }
}

/// The reading half of a client's connection.
pub(super) struct AuthorityFilter<R> {
    inner: R,
    header: [u8; 9],
    /// How much of the next frame's header has arrived.
    filled: usize,
    /// What remains of the preface or of the current frame's payload.
    left: usize,
    /// The state of the search for `:authority`; set only within a HEADERS frame.
    scan: Option<Scan>,
}

impl<R> AuthorityFilter<R> {
    pub(super) fn new(inner: R) -> Self {
        Self {
            inner,
            header: [0; 9],
            filled: 0,
            left: PREFACE,
            scan: None,
        }
    }

    fn filter(&mut self, bytes: &mut [u8]) {
        for byte in bytes {
            if self.left > 0 {
                self.left -= 1;
                self.scan = self.scan.map(|scan| scan.step(byte));
                continue;
            }
            self.header[self.filled] = *byte;
            self.filled = (self.filled + 1) % self.header.len();
            if self.filled == 0 {
                let [high, middle, low, kind, ..] = self.header;
                self.left = u32::from_be_bytes([0, high, middle, low]) as usize;
                self.scan = (kind == HEADERS).then_some(Scan::Name(0));
            }
        }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for AuthorityFilter<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(context, buffer))?;
        self.filter(&mut buffer.filled_mut()[start..]);
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, length: &[u8], value: &str) -> Vec<u8> {
        let payload = [b"\x0a@", NAME, length, value.as_bytes(), b"\x00\x01%\x01/"].concat();
        let size = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&size[1..], &[kind, 4, 0, 0, 0, 1], &payload].concat()
    }

    #[test]
    fn only_the_authority_in_headers_changes_however_the_bytes_arrive() {
        let connection = |separator: &str| {
            [
                b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
                frame(HEADERS, &[7], &format!("run{separator}2Fa")),
                frame(0, &[7], "run%2Fa"),
                frame(HEADERS, &[0x87], "run%2Fa"),
                frame(HEADERS, &[LONG, 3], &separator.repeat(130)),
            ]
            .concat()
        };
        for (size, separator) in [(1, "%"), (7, "/"), (4096, "%")] {
            let (mut bytes, mut filter) = (connection(separator), AuthorityFilter::new(()));
            bytes.chunks_mut(size).for_each(|it| filter.filter(it));
            assert_eq!(bytes, connection("-"));
        }
    }
}
