// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tells look-ups of users from other Varlink calls.
//!
//! PID 1 serves its whole Varlink API on the socket at which it answers look-ups of dynamic users. From systemd 258 on, any
//! user can read the units' environment there. Every zone needs that socket, so the module checks each call.

use super::unix::canonical;

/// The socket that is meant for PID 1's API. A zone that may connect to it may send any call.
pub const MANAGER_SOCKET: &[u8] = b"/run/systemd/io.systemd.Manager";

const INTERFACE: &[u8] = b"\"io.systemd.UserDatabase.";

/// Whether a socket's name is that of a server for look-ups of users.
pub fn is_socket(path: &[u8]) -> bool {
    canonical(path).starts_with(b"/run/systemd/userdb/")
}

/// Whether some bytes are whole Varlink messages that call only methods of `io.systemd.UserDatabase`.
///
/// This is no JSON parser, and need not agree with one. A parser finds a method only under the key `"method"`, which has no
/// other spelling without `\u`. So it is enough to refuse that escape, and to check every occurrence of the key.
pub fn is_lookup(messages: &[u8]) -> bool {
    let mut rest = messages;
    while let [first, after @ ..] = rest {
        if method_at(rest).is_some_and(|method| !method.starts_with(INTERFACE)) {
            return false;
        }
        rest = match (first, after) {
            (b'\\', [b'u', ..]) => return false,
            (b'\\', [b'\\', after_escape @ ..]) => after_escape,
            _ => after,
        };
    }
    // A single byte may be out-of-band data, which a read skips to return the next, unchecked buffer.
    matches!(messages, [_, .., 0])
}

/// The text from the value on, if `text` begins with the key `"method"`.
fn method_at(text: &[u8]) -> Option<&[u8]> {
    let after_key = skip_blanks(text.strip_prefix(b"\"method\"")?);
    after_key.strip_prefix(b":").map(skip_blanks)
}

fn skip_blanks(mut text: &[u8]) -> &[u8] {
    while let [0..=b' ', rest @ ..] = text {
        text = rest;
    }
    text
}
