// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Formats addresses, protocols and XML comments for display.

use dsi_engine::protocols::name_of;
use dsi_engine::text::escape_unprintable;

/// The common IP protocols. [`dsi_engine::protocols::NAMED`] has more names.
pub const PROTOCOLS: [(&str, u32); 5] = [
    ("tcp", 6),
    ("udp", 17),
    ("icmp", 1),
    ("icmpv6", 58),
    ("sctp", 132),
];

/// The name of an IP protocol, or else its number.
pub fn protocol_name(protocol: u32) -> String {
    let named = PROTOCOLS.iter().find(|it| it.1 == protocol);
    named.map_or_else(|| protocol.to_string(), |it| it.0.to_owned())
}

/// The `protocol` of an event or a flow, as text for people. JSON keeps the numbers that scripts match on.
pub fn protocol_text(protocol: &str) -> String {
    escape_unprintable(protocol.parse().ok().and_then(name_of).unwrap_or(protocol))
}

/// An address with its port, if it has one.
pub fn endpoint(address: &str, port: u32) -> String {
    match (address, port) {
        ("", _) => "-".to_owned(),
        (address, 0) => escape_unprintable(address),
        (address, port) if address.contains(':') => {
            format!("[{}]:{port}", escape_unprintable(address))
        }
        (address, port) => format!("{}:{port}", escape_unprintable(address)),
    }
}

/// A line with an XML comment, which cannot hold two hyphens in a row. It is ASCII, so that any encoding can hold it.
pub(crate) fn xml_comment(line: &str) -> String {
    let mut text = String::new();
    for c in line.chars() {
        if c == '-' && text.ends_with('-') {
            text.push(' ');
        }
        text.push(if matches!(c, ' '..='~') { c } else { '?' });
    }
    format!("  <!-- {text} -->\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_text_names_the_less_common_protocols() {
        let values = [6, 47, 112, 132, 200].map(protocol_name);
        assert_eq!(values, ["tcp", "47", "112", "sctp", "200"]);
        assert_eq!(
            values.map(|it| protocol_text(&it)),
            ["tcp", "gre", "vrrp", "sctp", "200"]
        );
    }

    #[test]
    fn addresses_are_written_with_their_ports() {
        assert_eq!(endpoint("2001:db8::1", 7), "[2001:db8::1]:7");
        assert_eq!(endpoint("10.0.0.1", 0), "10.0.0.1");
        assert_eq!(endpoint("", 9), "-");
    }
}
