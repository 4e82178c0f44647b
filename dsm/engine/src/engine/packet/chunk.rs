// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What the first chunk of an SCTP packet shows about its association (RFC 9260, section 3.2).

use super::super::flow::tcp::Role;

/// The first chunk of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chunk {
    /// An INIT, with which a client asks for an association.
    Init,
    /// A COOKIE ECHO, the client's second packet.
    CookieEcho,
    /// An INIT ACK or a COOKIE ACK, the server's answers to these.
    Answer,
    /// An ABORT or a SHUTDOWN COMPLETE that is all that its packet has.
    Close,
    /// The same, with text such as the cause of an error.
    CloseWithText,
    /// Any other.
    Other,
}

impl Chunk {
    /// Reads a chunk's header. `len` is the number of bytes from there to the end of the packet.
    pub fn parse([kind, _flags, high, low]: [u8; 4], len: usize) -> Self {
        let own_len = usize::from(u16::from_be_bytes([high, low]));
        let is_alone = own_len >= 4 && own_len.next_multiple_of(4) == len;
        match kind {
            1 => Self::Init,
            10 => Self::CookieEcho,
            2 | 11 => Self::Answer,
            6 | 14 if is_alone && len == 4 => Self::Close,
            6 | 14 if is_alone => Self::CloseWithText,
            _ => Self::Other,
        }
    }

    /// The role of the end that receives it. Only a handshake shows that.
    pub const fn receiver(self) -> Role {
        match self {
            Self::Init | Self::CookieEcho => Role::Passive,
            Self::Answer => Role::Active,
            Self::Close | Self::CloseWithText | Self::Other => Role::Unknown,
        }
    }

    /// Whether its packet only ends an association.
    pub const fn closes(self) -> bool {
        matches!(self, Self::Close | Self::CloseWithText)
    }
}
