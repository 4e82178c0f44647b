// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The errors and warnings of strict zones, `execute` and `<program path>`.

use crate::files::{document, places};
use crate::support::xmllint;
use dsp_schema::Policy;

const STRICT: &str = "files='strict'";

fn errors(text: &str) -> String {
    places(Policy::parse("policy.xml", text.as_bytes()).err())
}

#[test]
fn a_program_has_one_path_or_one_digest_and_a_path_needs_a_strict_zone() {
    let both = format!("<program path='/a' sha256='{}'/>", "0".repeat(64));
    for (mode, element, expected) in [
        (STRICT, "<program path='/usr/sbin/nginx' id='a'/>", ""),
        ("files='strict-audit'", "<program path='/a\\x20b'/>", ""),
        ("files='confined'", "<program path='/a'/>", "not-strict@2"),
        ("files='open'", "<program path='/a'/>", "not-strict@2"),
        ("", "<program path='/a'/>", ""),
        (STRICT, "<program path='/a /b'/>", "bad-path@2"),
        (STRICT, "<program path='nginx'/>", "bad-path@2"),
        (STRICT, "<program path='/usr/bin/*'/>", "bad-path@2"),
        (STRICT, &both, "path-and-digest@2"),
    ] {
        assert_eq!(errors(&document(mode, element, "")), expected, "{element}");
    }
    assert_ne!(
        errors(&document(STRICT, "<program path='/a' stage='audit'/>", "")),
        ""
    );
}

#[test]
fn writable_code_and_interpreters_cause_warnings() {
    for (web, db, expected) in [
        ("<files execute='/srv/a'/>", "<files write='/srv/b'/>", ""),
        (
            "<files execute='/srv/a'/>",
            "<files write='/srv'/>",
            "execute-writable@2",
        ),
        (
            "<files execute='/srv/a'/>",
            "<files write='/srv' read='/srv/a'/>",
            "",
        ),
        (
            "<files execute='/srv/a' private='/srv/a/b'/>",
            "",
            "execute-writable@2",
        ),
        ("<files execute='/tmp'/>", "", "execute-writable@2"),
        (
            "<files execute='/var/lib/docker'/>",
            "",
            "execute-writable@2",
        ),
        ("<program path='/usr/sbin/nginx'/>", "", ""),
        ("<program path='/usr/lib/postfix'/>", "", ""),
        ("<program path='/usr/bin/python3.13'/>", "", "interpreter@2"),
        ("<program path='/usr'/>", "", "interpreter@2"),
    ] {
        let text = document(STRICT, web, db);
        let policy = Policy::parse("policy.xml", text.as_bytes()).unwrap();
        assert_eq!(
            places(policy.warnings("policy.xml", text.as_bytes(), 0)),
            expected,
            "{web} {db}"
        );
    }
}

#[test]
fn the_schema_accepts_strict_zones() {
    let texts =
        ["<files execute='/a /b'/>", "<program path='/a'/>"].map(|it| document(STRICT, it, ""));
    assert_eq!(
        xmllint::verdicts(&texts.each_ref().map(|it| it.as_bytes())),
        [true; 2]
    );
    for text in texts {
        assert_eq!(errors(&text), "");
    }
}
