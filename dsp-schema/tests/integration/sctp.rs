// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of the attribute `sctp`: errors, warnings, consent and the image. `protocols::model` has its decisions.

use crate::support::documents::{INPUT, NAME, document, former, places, read, verdict, with_parts};
use crate::support::xmllint;
use dsi_engine::{Peer, Remote, ScId, SnId, outside::Address};
use dsp_schema::analysis::Compiled;
use dsp_schema::{IncrementalPolicy, Policy};
use sha2::{Digest, Sha256};

fn compiled(source: impl AsRef<[u8]>) -> Compiled {
    Compiled::of(read(source)).unwrap()
}

/// The errors, or else the warnings and suggestions.
fn review(source: impl AsRef<[u8]>) -> String {
    places(match Policy::parse(NAME, source.as_ref()) {
        Ok(policy) => policy.review(NAME, source.as_ref(), 0),
        Err(errors) => Some(errors),
    })
}

fn can(policy: &Compiled, text: &str) -> &'static str {
    verdict(policy, text).name()
}

#[test]
fn errors_and_warnings_are_those_of_tcp() {
    let allow = "<allow from='a' to='b' sctp='3868'/>\n";
    let many = String::from_iter((1..=1025).map(|it| format!("{} ", 2 * it)));
    for (rules, expected) in [
        (allow, ""),
        ("<allow from='a' to='b' sctp='0'/>", "bad-port@2"),
        ("<deny from='a' to='b' tcp='0-80'/>", "bad-port@2"),
        (
            "<allow from='a' to='outside' names='a.example' sctp='1'/>",
            "misplaced-names@2",
        ),
        (
            &format!("<allow from='a' to='b' sctp='{many}'/>"),
            "too-many-ports@2",
        ),
        (
            &format!("{allow}<deny from='a' to='b' sctp='3868'/>"),
            "grant-and-deny@3",
        ),
        (
            &format!("{allow}<deny from='a' to='b' sctp='1-4000'/>"),
            "shadowed-grant@2",
        ),
        (
            &format!("{allow}<deny from='a' to='b'/>"),
            "shadowed-grant@2",
        ),
        (&format!("{allow}<deny from='a' to='b' tcp='1-65535'/>"), ""),
        (&format!("<allow from='a' to='b'/>{allow}"), ""),
        (
            "<allow from='a' to='b' protocols='gre sctp'/>",
            "sctp-without-ports@2 unlabelled-protocols@2",
        ),
    ] {
        assert_eq!(review(document("", rules)), expected, "{rules}");
    }
    let [valid, empty] = ["1 5-9", ""].map(|it| document("", &allow.replace("3868", it)));
    assert_eq!(
        xmllint::verdicts(&[valid.as_bytes(), empty.as_bytes()]),
        [true, false]
    );
}

#[test]
fn sets_nodes_and_hosting_limit_a_rule() {
    let policy = compiled(document(
        "",
        "<ports name='signalling'>2905 3868</ports><zone name='d' ScID='40' nodes='1'/>
         <allow from='a d' to='b' sctp='signalling' to_nodes='2'/><allow from='a' to='c' tcp='3868'/>",
    ));
    for (question, verdict) in [
        ("a sctp b@2 port signalling", "allowed"),
        ("a sctp b@2 port 2906", "denied"),
        ("a sctp b@2", "depends"),
        ("a sctp b@3 port 2905", "denied"),
        ("b@2 sctp a port 2905", "denied"),
        ("d@1 sctp b@2 port 2905", "allowed"),
        ("d@3 sctp b@2 port 2905", "denied"),
        ("a sctp a", "denied"),
        ("a sctp c", "denied"),
        ("a network:connect b", "denied"),
        ("a network:send b", "denied"),
        ("b reply a", "denied"),
    ] {
        assert_eq!(can(&policy, question), verdict, "{question}");
    }
}

#[test]
fn a_part_needs_reach_and_consent_for_each_port() {
    let out = "<allow from='p' to='192.0.2.9' sctp='3868'/>";
    assert_eq!(review(with_parts("", ["", out, ""])), "out-of-reach@2");
    assert_eq!(review(with_parts("reach='outside'", ["", out, ""])), "");

    let grant = "<allow from='p' to='q' sctp='2905 3868'/>";
    let alone = compiled(with_parts("", ["", grant, &grant.replace("sctp", "tcp")]));
    assert_eq!(can(&alone, "p sctp q port 3868"), "denied");
    let agreed = compiled(with_parts(
        "",
        ["", grant, "<allow from='p' to='q' sctp='3000-4000'/>"],
    ));
    let verdicts = [3868, 2905, 3000].map(|it| can(&agreed, &format!("p sctp q port {it}")));
    assert_eq!(verdicts, ["allowed", "denied", "denied"]);
    assert_eq!(
        [alone, agreed].map(|it| it.policy().has_sctp_grant(ScId(200))),
        [false, true]
    );
}

#[test]
fn only_the_attribute_needs_image_version_11() {
    for (rule, format) in [
        (
            "<allow from='a' to='b' sctp='1' encryption='required'/>",
            11,
        ),
        ("<deny from='192.0.2.9' to='a' sctp='1'/>", 11),
        ("<allow from='a' to='b' protocols='sctp'/>", 10),
    ] {
        let policy = former(document("", rule));
        assert_eq!(policy.policy().meta().format(), format, "{rule}");
        assert_eq!(
            policy.policy().must_encrypt(ScId(20)),
            rule.contains("required")
        );
    }
}

#[test]
fn permissive_zones_pass_only_once_one_of_them_has_a_grant() {
    let zones =
        "<zone name='p' ScID='40' mode='permissive'/><zone name='q' ScID='50' mode='permissive'/>";
    let passes = |rules: &str, server| {
        let [client, server] = [40, server].map(|it| Peer {
            scid: ScId(it),
            snid: SnId::from_u16(1),
        });
        let remote = Remote {
            address: Address(0, 0),
            port: 40000,
            own_port: 3868,
        };
        let policy = compiled(document("", &format!("{zones}{rules}")));
        policy
            .policy()
            .sctp_association(client, server, &remote)
            .permit
    };
    let grant = "<allow from='p' to='p' sctp='1'/>";
    assert!(passes(grant, 50));
    assert!(!passes(grant, 10));
    assert!(!passes("<allow from='a' to='a' sctp='1'/>", 50));
    assert!(!passes(
        &format!("{grant}<deny from='p' to='q' sctp='3868'/>"),
        50
    ));
}

#[test]
fn an_incremental_parse_gives_the_same_image() {
    let old = document(
        "",
        "<allow from='a' to='b' tcp='80'/>\n<allow from='b' to='c'/>\n",
    );
    let (at, added) = (old.find("tcp=").unwrap(), "sctp='3868' ");
    let new = format!("{}{added}{}", &old[..at], &old[at..]);
    let edit = [at, 0, added.len()].map(|it| it as u32);
    let parser =
        IncrementalPolicy::parse(NAME, old.as_bytes(), dsp_schema::Defaults::Safe).unwrap();
    let parser = parser.change(
        NAME,
        old.as_bytes(),
        new.as_bytes(),
        &[edit],
        Sha256::digest(&new).into(),
    );
    assert_eq!(
        parser.unwrap().policy().compile(&INPUT),
        read(&new).compile(&INPUT)
    );
}
