// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of the attribute `protocols`: errors, warnings, delegation and the image.

mod model;

use crate::support::documents::{
    INPUT, NAME, can, document, errors, former, read, warnings, with_parts,
};
use crate::support::xmllint;
use dsi_engine::ScId;
use dsi_engine::image::{Image, OutsideEntry};
use dsi_engine::protocols::{MASK, NAMED, is_nameable};
use dsp_schema::{Defaults, IncrementalPolicy, Policy};
use sha2::{Digest, Sha256};

#[test]
fn only_protocols_without_their_own_attribute_can_be_named() {
    let with = |item: &str| document("", &format!("<allow from='a' to='b' protocols='{item}'/>"));
    let numbers = (0..=u8::MAX)
        .filter(|it| is_nameable(*it))
        .map(|it| it.to_string());
    let valid = numbers.chain(NAMED.iter().map(|(name, _)| format!("{name} 112")));
    let valid = Vec::from_iter(valid.map(|it| with(&it)));
    valid
        .iter()
        .for_each(|text| assert_eq!(errors(text), "", "{text}"));
    assert!(
        !xmllint::verdicts(&Vec::from_iter(valid.iter().map(String::as_bytes))).contains(&false)
    );
    for item in
        "0 1 6 17 43 44 58 59 60 135 139 140 253 254 255 256 047 -2 tcp udp icmp vrp".split(' ')
    {
        assert_eq!(
            errors(with(&format!("gre {item}"))),
            "bad-protocol@2",
            "{item}"
        );
    }
    for (item, help) in [
        ("17", "attribute udp"),
        ("44", "extension header"),
        ("vrp", "did you mean vrrp?"),
    ] {
        let faults = Policy::parse(NAME, with(item).as_bytes()).unwrap_err();
        assert!(
            faults.reports().all(|it| it.help.contains(help)),
            "{faults}"
        );
    }
    assert_ne!(errors(with("")), "");
}

#[test]
fn contradictions_and_encryption_are_errors() {
    let allow = "<allow from='a' to='b' tcp='80' protocols='vrrp'/>\n";
    let with = |more: &str| errors(document("", &format!("{allow}{more}")));
    assert!(with("<deny from='a' to='b' tcp='80' protocols='112'/>").ends_with("@3"));
    for exception in [
        "tcp='80'",
        "protocols='vrrp'",
        "tcp='80' protocols='gre'",
        "",
    ] {
        assert_eq!(with(&format!("<deny from='a' to='b' {exception}/>")), "");
    }
    let encryption =
        |value| format!("<allow from='b' to='c' protocols='gre' encryption='{value}'/>");
    assert_eq!(with(&encryption("required")), "protocol-encryption@3");
    assert_eq!(with(&encryption("optional")), "");
}

#[test]
fn protocols_and_ports_do_not_cover_each_other() {
    let text = document(
        "",
        "<allow from='a' to='b outside' protocols='vrrp'/><allow from='c' to='b outside'/>
         <allow from='b' to='outside' tcp='112' protocols='gre'/>",
    );
    for (question, verdict) in [
        ("a vrrp b", "allowed"),
        ("a vrrp outside", "allowed"),
        ("a network:connect b port 112", "denied"),
        ("a connect outside", "denied"),
        ("a send outside", "denied"),
        ("a socket:create_unmediated a", "denied"),
        ("c vrrp", "denied"),
        ("c connect outside", "allowed"),
        ("b gre outside", "allowed"),
        ("b vrrp outside", "denied"),
        ("b connect outside port 112", "allowed"),
        ("b connect outside port 47", "denied"),
    ] {
        assert_eq!(can(&text, question), verdict, "{question}");
    }
}

#[test]
fn rules_that_promise_too_much_get_a_warning() {
    let vrrp = "<allow from='a b' to='a b' protocols='vrrp'/>\n";
    let raw = "<rules><socket_permission><source_ScID>a</source_ScID><target_ScID>a</target_ScID>\
               <grant>create_unmediated</grant></socket_permission></rules>";
    let deny = "<deny from='192.0.2.9' to='a' protocols='gre'/>";
    for (attributes, rules, expected) in [
        ("", vrrp, ""),
        (
            "",
            "<allow from='outside' to='default' protocols='gre'/>",
            "idle-protocols@2",
        ),
        (
            " encryption='optional'",
            "<allow from='a' to='default' protocols='gre'/>",
            "",
        ),
        (
            "",
            "<allow from='a' to='default' protocols='gre'/>",
            "unlabelled-protocols@2",
        ),
        ("", deny, ""),
        ("", &format!("{deny}{raw}"), "idle-protocols@2"),
        (" default='allow'", deny, "idle-protocols@2"),
        (
            "",
            "<deny from='a' to='224.0.0.18' protocols='vrrp'/>",
            "idle-protocols@2",
        ),
        (
            "",
            "<deny from='a' to='b' protocols='gre'/>",
            "unlabelled-protocols@2",
        ),
        ("", "<deny from='a' to='default' protocols='gre'/>", ""),
        (
            "",
            &format!("{vrrp}<deny from='a' to='b'/>"),
            "unlabelled-protocols@3",
        ),
        ("", &format!("{vrrp}<deny from='a' to='c'/>"), ""),
        ("", vrrp, ""),
        (
            " encryption='required'",
            "<allow from='a' to='outside' protocols='gre'/>",
            "",
        ),
        (
            "",
            &format!("{vrrp}<allow from='c' to='b' encryption='required'/>"),
            "unlabelled-protocols@3",
        ),
        (
            "",
            "<allow from='a' to='192.0.2.9' protocols='sctp'/><deny from='192.0.2.0/24' to='a'/>",
            "shadowed-grant@2",
        ),
        (
            "",
            "<allow from='a' to='192.0.3.9' protocols='sctp'/><deny from='192.0.2.0/24' to='a'/>",
            "",
        ),
        (
            " encryption='optional'",
            "<allow from='a' to='b'/><allow from='a' to='b' tcp='80' protocols='gre'/>",
            "",
        ),
    ] {
        assert_eq!(
            warnings(document(attributes, rules)),
            expected,
            "{attributes} {rules}"
        );
    }
}

#[test]
fn a_part_needs_reach_and_consent() {
    let out = "<allow from='p' to='192.0.2.9' protocols='sctp'/>";
    assert!(errors(with_parts("", ["", out, ""])).ends_with("@2"));
    assert!(errors(with_parts("reach='outside'", ["", "", out])).ends_with("@2"));
    assert_eq!(
        can(
            with_parts("reach='outside'", ["", out, ""]),
            "p sctp outside:192.0.2.9"
        ),
        "allowed"
    );

    let grant = "<allow from='p' to='q' protocols='gre sctp'/>";
    let alone = with_parts("", ["", grant, "<allow from='p' to='q' tcp='47 132'/>"]);
    assert_eq!(warnings(&alone), "unanswered-grant@2 unanswered-grant@2");
    for question in ["p gre", "q gre", "p network:connect q port 47"] {
        assert_eq!(can(&alone, question), "denied", "{question}");
    }
    let agreed = with_parts("", ["", grant, "<allow from='p' to='q' protocols='sctp'/>"]);
    assert_eq!(
        [can(&agreed, "p sctp q"), can(&agreed, "p gre q")],
        ["allowed", "denied"]
    );
    assert_eq!(
        warnings(with_parts("", [grant, "", ""])),
        "unlabelled-protocols@2 across-parts@2"
    );
}

#[test]
fn a_parts_deny_does_not_cut_off_another_files_zone() {
    let rules = [
        "<allow from='m p' to='m p' protocols='vrrp'/>",
        "<deny from='p' to='m' protocols='vrrp'/>",
        "",
    ];
    let source = with_parts("", rules);
    assert_eq!(
        [can(&source, "m vrrp m"), can(&source, "p vrrp m")],
        ["allowed", "denied"]
    );
}

#[test]
fn a_policy_without_the_attribute_keeps_its_image() {
    let rules = "<allow from='outside' to='a' tcp='112 132'/><deny from='192.0.2.9' to='a'/><deny from='a' to='b'/>";
    let policy = Policy::parse_with(NAME, document("", rules).as_bytes(), Defaults::Former);
    let image = policy.unwrap().compile(&INPUT).unwrap();
    let hash = String::from_iter(Sha256::digest(&image).iter().map(|it| format!("{it:02x}")));
    // As the release before the attribute compiles it.
    assert_eq!(
        hash,
        "2ec15a9fcec1491535ad6f72fa13bcfea05b31ae9242f5843a318f63fb0dd6d1"
    );
}

#[test]
fn only_image_version_10_has_protocols() {
    let with = |traffic| {
        let rules =
            format!("<allow from='a' to='192.0.2.9' {traffic}/><deny from='192.0.2.7' to='a b'/>");
        former(document("", &rules)).image().to_vec()
    };
    let bytes = with("protocols='gre'");
    let image = Image::validate(&bytes).unwrap();
    assert!(
        image.meta().format() == 10 && image.meta().has_protocols() && !image.meta().has_files()
    );
    let mut entries = image.entries::<OutsideEntry>();
    assert!(
        !entries.any(|it| it.target == ScId(20) && it.deny & MASK != 0),
        "b has no grant to deny"
    );

    // The same bit in an image of version 6.
    let mut bytes = with("tcp='47'");
    assert!(!Image::validate(&bytes).unwrap().meta().has_protocols());
    let address = bytes
        .windows(6)
        .position(|it| it == [255, 255, 192, 0, 2, 9])
        .unwrap()
        - 10;
    bytes[address - 6] |= 1 << 5;
    assert_eq!(
        Image::validate(&bytes).unwrap_err().expected,
        "known permissions only"
    );
}

#[test]
fn an_incremental_parse_keeps_the_protocols() {
    let hostings = "<hosting><SnID>1</SnID><ScID>a</ScID></hosting>".repeat(5);
    let old = document("", &format!("<rules>{hostings}</rules>"));
    let rule = "<allow from='a' to='b' protocols='vrrp'/>";
    let new = old.replace("</DSP>", &format!("{rule}</DSP>"));
    let edit = [old.len() - "</DSP>".len(), 0, rule.len()].map(|it| it as u32);
    let parser = IncrementalPolicy::parse(NAME, old.as_bytes(), Defaults::Safe).unwrap();
    let parser = parser.change(
        NAME,
        old.as_bytes(),
        new.as_bytes(),
        &[edit],
        Sha256::digest(&new).into(),
    );
    assert_eq!(*parser.unwrap().policy(), read(&new));
}
