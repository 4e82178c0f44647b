// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What a policy means where its text is silent: as a new policy, and as a stored one of an earlier release.

use crate::support::documents::{INPUT, NAME, can, document, errors, warnings, with_parts};
use dsi_engine::files::FileMode;
use dsi_engine::{Image, ProcessPermission, ScId, SnId};
use dsp_schema::analysis::{AnalysisError, Compiled};
use dsp_schema::{Defaults, Policy};
use sha2::{Digest, Sha256};

const A: ScId = ScId(10);
const B: ScId = ScId(20);

fn compiled(source: &str, defaults: Defaults) -> Compiled {
    Compiled::of(Policy::parse_with(NAME, source.as_bytes(), defaults).unwrap()).unwrap()
}

fn settings(attributes: &str, defaults: Defaults) -> (FileMode, bool, bool) {
    let policy = compiled(&document(attributes, ""), defaults);
    let meta = *policy.policy().meta();
    (
        policy.model().file_mode_of(A),
        meta.encrypts_all(),
        meta.kernel_as_default(),
    )
}

#[test]
fn a_new_policy_is_strict_and_encrypted_unless_it_says_otherwise() {
    let (safe, weak) = (
        (FileMode::Strict, true, true),
        (FileMode::Open, false, false),
    );
    assert_eq!(settings("", Defaults::Safe), safe);
    assert_eq!(settings("", Defaults::Former), weak);
    let weaker = " files='open' encryption='optional' kernel_sockets='exempt'";
    assert_eq!(settings(weaker, Defaults::Safe), weak);
}

#[test]
fn a_stored_text_is_read_with_the_defaults_of_its_image() {
    let source = document("", "");
    for defaults in [Defaults::Former, Defaults::Safe] {
        let image = compiled(&source, defaults).image().to_vec();
        let stored = Policy::parse_stored(NAME, source.as_bytes(), &image).unwrap();
        assert_eq!(stored.defaults, defaults);
        assert!(Compiled::of_signed(stored, image).is_ok());
    }
    let image = compiled(&source, Defaults::Former).image().to_vec();
    let fresh = Policy::parse(NAME, source.as_bytes()).unwrap();
    assert_eq!(
        Compiled::of_signed(fresh, image).unwrap_err(),
        AnalysisError::OtherDocument
    );
}

#[test]
fn a_stored_part_may_be_looser_than_the_new_default() {
    let source = with_parts("", ["", "", ""]);
    let mut files = dsp_schema::input::files::unpack(NAME, &source).unwrap();
    let part =
        String::from_utf8_lossy(&files[1].bytes).replace("<zone ", "<zone files='confined' ");
    files[1].bytes = part.into();
    let source = dsp_schema::input::files::pack(&files);
    assert_eq!(errors(&source), "not-delegated@1");
    let stored = Policy::parse_with(NAME, &source, Defaults::Former).unwrap();
    assert_eq!(stored.file_mode_of(ScId(100)), FileMode::Confined);
}

#[test]
fn a_deny_with_two_ends_closes_sockets_and_processes() {
    let grants = "<allow from='a c' to='b' unix='/run/b/*'/><allow from='b' to='a' unix='@a'/>\
                  <rules><process_permission><source_ScID>a</source_ScID><target_ScID>b</target_ScID>\
                  <grant>signal trace unix_connect</grant></process_permission></rules>";
    let open = document("", grants);
    let closed = document("", &format!("{grants}<deny from='a' to='b'/>"));
    for question in [
        "a unix_connect b path /run/b/s",
        "a unix_send b path /run/b/s",
        "a signal b",
        "a trace b",
    ] {
        assert_eq!(can(&open, question), "allowed", "{question}");
        assert_eq!(can(&closed, question), "denied", "{question}");
    }
    assert_eq!(can(&closed, "c unix_connect b path /run/b/s"), "allowed");
    assert_eq!(can(&closed, "b unix_connect a path @a"), "allowed");
    let policy = compiled(&closed, Defaults::Safe);
    assert!(policy.policy().unix_replies(B, SnId::NONE, A, b"@a"));

    let stored = compiled(&closed, Defaults::Former);
    let connect = ProcessPermission::UnixConnect;
    assert!(
        stored
            .policy()
            .unix(A, SnId::NONE, B, connect, b"/run/b/s")
            .permit
    );
    assert!(stored.policy().meta().format() < 12);
    let overridden = "<allow from='a' to='b' unix='/run/b/s'/>\n<deny from='a' to='b'/>";
    assert_eq!(warnings(document("", overridden)), "shadowed-grant@2");
}

#[test]
fn a_deny_with_two_ends_spares_what_a_zone_needs_to_run() {
    let rules = "<deny from='a b' to='a b default'/><deny from='default' to='a'/>";
    let source = document(" default='allow'", rules);
    for (question, verdict) in [
        (
            "a unix_connect default path /run/systemd/journal/stdout",
            "allowed",
        ),
        ("a unix_send default path /run/systemd/notify", "allowed"),
        (
            "a unix_connect default path /run/dsi/workload.sock",
            "allowed",
        ),
        (
            "a unix_connect default path /run/dbus/system_bus_socket",
            "denied",
        ),
        (
            "c unix_connect default path /run/dbus/system_bus_socket",
            "allowed",
        ),
        ("a unix_connect a path /run/a", "allowed"),
        ("a unix_connect b path /run/systemd/notify", "denied"),
        ("default unix_connect a path /run/a", "denied"),
        ("a signal a", "allowed"),
        ("a signal default", "denied"),
        ("default signal a", "allowed"),
    ] {
        assert_eq!(can(&source, question), verdict, "{question}");
    }
}

#[test]
fn a_socket_that_systemd_holds_for_a_zone_is_closed_with_that_zone() {
    let starts = |deny: &str| {
        let rules = format!("<allow from='a' to='b' unix='/run/b'/><deny from='a' to='{deny}'/>");
        let policy = compiled(&document("", &rules), Defaults::Safe);
        let connect = ProcessPermission::UnixConnect;
        policy
            .policy()
            .unix_activated(A, SnId::NONE, connect, b"/run/b")
            .permit
    };
    assert_eq!(["default", "b"].map(starts), [true, false]);
}

#[test]
fn a_deny_for_some_nodes_closes_sockets_only_there() {
    let rules = "<allow from='a' to='b' unix='/run/b'/><deny from='a' to='b' to_nodes='5'/>";
    let source = document("", rules);
    assert_eq!(can(&source, "a@5 unix_connect b path /run/b"), "denied");
    assert_eq!(can(&source, "a@6 unix_connect b path /run/b"), "allowed");
}

#[test]
fn a_deny_with_two_ends_closes_the_protocols_that_both_may_use() {
    use dsi_engine::protocols::{Far, Opener, VRRP};
    const GRE: u8 = 47;
    let grants =
        "<allow from='a' to='a' protocols='gre vrrp'/><allow from='b' to='b' protocols='gre'/>";
    let passes = |deny: &str, defaults, zone, protocol| {
        let policy = compiled(&document("", &format!("{grants}{deny}")), defaults);
        let decision =
            policy
                .policy()
                .protocol_packet(zone, SnId::NONE, protocol, Far::Node, Opener::Unknown);
        decision.permit
    };
    let deny = "<deny from='a' to='b'/>";
    assert!(!passes(deny, Defaults::Safe, A, GRE));
    assert!(passes(deny, Defaults::Safe, A, VRRP));
    assert!(passes(deny, Defaults::Safe, B, GRE));
    assert!(passes(deny, Defaults::Former, A, GRE));
    assert!(passes("<deny from='a' to='c'/>", Defaults::Safe, A, GRE));
    assert!(!passes(
        "<deny from='default' to='a'/>",
        Defaults::Safe,
        A,
        VRRP
    ));
    let limited = document(
        "",
        &format!("{grants}\n<deny from='a' to='b' to_nodes='5'/>"),
    );
    assert_eq!(errors(limited), "unlabelled-protocols@3");
}

#[test]
fn an_earlier_format_cannot_hold_such_a_deny() {
    let source = document("", "<deny from='a' to='b'/>");
    let mut image = Policy::parse(NAME, source.as_bytes())
        .unwrap()
        .compile(&INPUT)
        .unwrap();
    assert!(Image::validate(&image).is_ok());
    image[7] = 11;
    let error = Image::validate(&image).unwrap_err().to_string();
    assert!(error.contains("known permissions only"), "{error}");
}

/// A server of 1.1.0 compiles each text again, and accepts only the same bytes.
#[test]
fn the_former_defaults_give_the_image_of_the_last_release() {
    let source = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <zone name="web" ScID="10"><workload unit="web.service"/><files private="/var/lib/web"/></zone>
  <zone name="db" ScID="20" files="strict"><workload container="db-*"/></zone>
  <allow from="web" to="db" unix="/run/db/*" sctp="3868"/>
  <allow from="web db" to="web db outside" protocols="gre"/>
  <allow from="web" to="outside"/>
  <deny from="web" to="db default"/>
  <deny from="db" to="web" to_nodes="5"/>
</DSP>
"#;
    let policy = Policy::parse_with(NAME, source.as_bytes(), Defaults::Former).unwrap();
    let hash = Sha256::digest(policy.compile(&INPUT).unwrap());
    // From `dsictl policy compile --unsigned` of 7ace5f1e.
    assert_eq!(
        String::from_iter(hash.iter().map(|byte| format!("{byte:02x}"))),
        "544095789749bc95d39679a0c06aff2870098a7ad2fae9eeeb8628b9220e4c2b"
    );
}
