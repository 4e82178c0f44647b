// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of the check of Varlink calls on the sockets for look-ups of users.

use dsi_engine::userdb::is_lookup;

const LOOKUP: &str =
    r#"{"method":"io.systemd.UserDatabase.GetUserRecord","parameters":{"uid":61234}}"#;
const LIST: &str = r#"{"method":"io.systemd.Unit.List","more":true}"#;

fn passes(messages: &[&str]) -> bool {
    is_lookup(format!("{}\0", messages.join("\0")).as_bytes())
}

#[test]
fn lookups_pass_in_any_layout() {
    for message in [
        LOOKUP,
        r#"{ "parameters": {}, "method" : "io.systemd.UserDatabase.GetMemberships" }"#,
        r#"{"method":"io.systemd.UserDatabase.GetUserRecord","parameters":{"userName":"method"}}"#,
        r#"{"method":"io.systemd.UserDatabase.GetUserRecord","parameters":{"userName":"shop\\ute"}}"#,
    ] {
        assert!(passes(&[message]), "{message}");
        assert!(passes(&[LOOKUP, message]), "{message}");
    }
}

#[test]
fn other_methods_are_refused_in_any_spelling() {
    for message in [
        LIST,
        "{\"method\"\n:\t\"io.systemd.Manager.Describe\"}",
        r#"{"\u006dethod":"io.systemd.Unit.List"}"#,
        r#"{"method":"io.systemd.UserDatabaseX.List"}"#,
        r#"{"method":"io.systemd.UserDatabase.GetUserRecord","method":"io.systemd.Unit.List"}"#,
        r#"{"a":"\\","method":"io.systemd.Unit.List"}"#,
    ] {
        assert!(!passes(&[message]), "{message}");
        assert!(!passes(&[LOOKUP, message]), "{message}");
    }
}

#[test]
fn a_byte_that_could_be_out_of_band_is_refused() {
    assert!(!is_lookup(b"\0"));
}

#[test]
fn a_message_that_could_be_continued_is_refused() {
    let two = format!("{LOOKUP}\0{LIST}");
    for len in (0..=two.len()).filter(|len| *len != LOOKUP.len() + 1) {
        assert!(!is_lookup(&two.as_bytes()[..len]), "{len}");
    }
}
