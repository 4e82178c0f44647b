// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows that a policy means the same however it was saved or typed, that ambiguous input gets an error which names the
//! cause, and that diagnostics never print a document's control characters.

use crate::support::documents::INPUT;
use dsi_engine::text::is_unprintable;
use dsp_schema::input::encoding::{decode, encode};
use dsp_schema::input::files::{File, includes, pack};
use dsp_schema::input::stored;
use dsp_schema::{Defaults, IncrementalPolicy, Policy, diagnostics};
use sha2::{Digest, Sha256};

const CLEAN: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>
<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\">
  <zone name=\"web\" ScID=\"10\"><workload unit=\"web.service\" path=\"/opt/caf\u{e9}\"/></zone>
  <allow from=\"web default\" to=\"203.0.113.0/24\" tcp=\"80 443\" icmp=\"echo\" phase=\"execution activation\"/>
  <rules>
    <network_permission comment=\"caf\u{e9}\" until=\"2099-01-01T00:00:00Z\">
      <source_ScID>web</source_ScID><target_ScID>outside</target_ScID>
      <address>198.51.100.0/24</address><grant>send receive</grant>
    </network_permission>
    <socket_label><protocol>tcp</protocol><port>8443</port><new_ScID>web</new_ScID></socket_label>
  </rules>
</DSP>
";

/// A document's model, without its locations and its hash.
fn meaning(bytes: &[u8]) -> Policy {
    let mut dsp = Policy::parse("policy.xml", bytes).unwrap_or_else(|faults| panic!("{faults}"));
    assert_eq!(dsp.source_sha256, <[u8; 32]>::from(Sha256::digest(bytes)));
    dsp.source_sha256 = [0; 32];
    dsp.root = 0..0;
    dsp.contexts
        .iter_mut()
        .for_each(|context| context.span = 0..0);
    for rule in &mut dsp.rules {
        (rule.line, rule.column, rule.span) = (0, 0, 0..0);
    }
    dsp
}

fn latin_1(text: &str) -> Vec<u8> {
    text.chars().map(|c| u8::try_from(c).unwrap()).collect()
}

fn utf_16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

/// The clean document as editors and shells save it.
fn saved() -> Vec<Vec<u8>> {
    let declared = |encoding: &str| CLEAN.replace("UTF-8", encoding);
    let marked = |text: &str| format!("\u{feff}{text}");
    vec![
        marked(&CLEAN.replace('\n', "\r\n")).into(),
        format!("\n \n{CLEAN}").into(),
        latin_1(&declared("ISO-8859-1")),
        latin_1(&format!("\r\n{}", declared("windows-1252"))),
        utf_16(&marked(&declared("UTF-16")), u16::to_le_bytes),
        utf_16(
            &marked(&format!("\n{}", declared("utf-16"))),
            u16::to_be_bytes,
        ),
        // These files were converted to another encoding, and their XML declaration was left as it was.
        utf_16(&marked(CLEAN), u16::to_le_bytes),
        declared("UTF-16").into(),
        marked(&declared("ISO-8859-1")).into(),
    ]
}

#[test]
fn the_encoding_changes_nothing() {
    for bytes in saved() {
        assert_eq!(meaning(&bytes), meaning(CLEAN.as_bytes()));
    }
    let indented = Policy::parse("policy.xml", format!("\n\n{CLEAN}").as_bytes()).unwrap();
    assert_eq!(indented.rules[0].line, 5);
}

#[test]
fn a_stored_policy_in_utf_16_needs_no_byte_order_mark() {
    let clean = Policy::parse("policy.xml", CLEAN.as_bytes()).unwrap();
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        let source = utf_16(&format!("\n{CLEAN}"), order);
        let sha256 = Sha256::digest(&source).into();
        let image = Policy {
            source_sha256: sha256,
            ..clean.clone()
        }
        .compile(&INPUT)
        .unwrap();
        let policy = Policy::parse_stored("policy.xml", &source, &image).unwrap();
        assert_eq!(policy.compile(&INPUT).unwrap(), image);

        let parser = IncrementalPolicy::parse("policy.xml", &source, Defaults::Safe).unwrap();
        let parser = parser
            .change("policy.xml", &source, &source, &[], sha256)
            .unwrap();
        assert_eq!(*parser.policy(), policy);

        let marked = pack(&stored::unpack("policy.xml", &source).unwrap());
        assert_eq!(meaning(&marked), meaning(CLEAN.as_bytes()));
    }
}

#[test]
fn an_edited_document_is_saved_as_its_original_was() {
    for bytes in saved() {
        let text = decode("policy.xml", &bytes).unwrap();
        assert_eq!(encode(&bytes, &text), bytes);
        let edited = encode(
            &bytes,
            &text.replace(
                "</DSP>",
                "<deny from='web' to='web' comment='\u{4e2d}'/></DSP>",
            ),
        );
        assert_eq!(edited[..400], bytes[..400]);
        assert_eq!(
            meaning(&edited).rules.last().unwrap().comment.as_deref(),
            Some("\u{4e2d}")
        );
    }
}

#[test]
fn each_file_has_its_own_encoding() {
    let main = CLEAN.replace(
        "<rules>",
        "<includes><include href='a.xml' contexts='20'/></includes><rules>",
    );
    let main = utf_16(&format!("\u{feff}{main}"), u16::to_le_bytes);
    assert_eq!(includes(&main), ["a.xml"]);
    let part = "<?xml version='1.0' encoding='latin1'?><part xmlns='urn:dsi:dsp:1'><!-- \u{e9} -->\n\
                <contexts><context ScID='20' name='idle'/></contexts></part>";
    let files = [("main.xml", main), ("a.xml", latin_1(part))];
    let packed = pack(&files.map(|(name, bytes)| File {
        name: name.to_owned(),
        bytes,
    }));
    let warned = Policy::parse("main.xml", &packed)
        .unwrap()
        .warnings("main.xml", &packed, 0)
        .unwrap();
    assert!(
        warned
            .to_string()
            .starts_with("a.xml:2:36: no rule uses idle"),
        "{warned}"
    );
}

#[test]
fn other_spellings_change_nothing() {
    for (from, to) in [
        ("send receive", "Send, RECEIVE,"),
        ("send receive", "\u{a0}send\u{a0}receive\u{202f}"),
        ("\n  <", "\n\u{a0}\u{a0}<"),
        ("80 443", "80,443"),
        ("web default", "web, default"),
        ("execution activation", "Execution,Activation"),
        ("enforcing", "Enforcing"),
        ("echo", "ECHO"),
        (">tcp<", ">TCP<"),
        ("/24", "/255.255.255.0"),
        ("/24<", " 255.255.255.0<"),
        ("00:00:00Z", "01:30:00+01:30"),
        ("2099-01-01T00:00:00Z", "2098-12-31 19:00:00.000-05:00"),
    ] {
        assert!(CLEAN.contains(from));
        assert_eq!(
            meaning(CLEAN.replace(from, to).as_bytes()),
            meaning(CLEAN.as_bytes()),
            "{to}"
        );
    }
    // Units and paths keep their case.
    for (from, to) in [("web.service", "Web.service"), ("/opt", "/Opt")] {
        assert_ne!(
            meaning(CLEAN.replace(from, to).as_bytes()),
            meaning(CLEAN.as_bytes())
        );
    }
}

#[test]
fn ambiguous_input_gets_an_error_that_names_the_cause() {
    let with = |from: &str, to: &str| CLEAN.replacen(from, to, 1).into_bytes();
    let mut cut = utf_16(&format!("\u{feff}{CLEAN}"), u16::to_le_bytes);
    cut.pop();
    let at = CLEAN.find('\u{e9}').unwrap();
    let not_utf8 =
        format!("invalid UTF-8 at byte {at}; save the file as UTF-8, or declare its encoding");
    for (bytes, expected) in [
        (latin_1(CLEAN), not_utf8.as_str()),
        (with("UTF-8", "ISO-8859-1"), "its bytes look like UTF-8"),
        (with("UTF-8", "UTF-7"), "UTF-7, which is not supported"),
        (
            with("UTF-8", "ISO-2022-JP"),
            "ISO-2022-JP, which is not supported",
        ),
        (
            utf_16(CLEAN, u16::to_le_bytes),
            "UTF-16 without a byte order mark",
        ),
        (
            utf_16(CLEAN, u16::to_be_bytes),
            "UTF-16 without a byte order mark",
        ),
        (
            with("UTF-8", "ISO-2022-KR"),
            "ISO-2022-KR, which is not supported",
        ),
        (cut, "invalid UTF-16LE at byte"),
        (with("00:00:00Z", "00:00:00"), "has no time zone"),
        (with("00:00:00Z", "00:00:00.5Z"), "use whole seconds"),
        (
            with("/24", "/0.0.0.255"),
            "if it is a wildcard mask, write /24",
        ),
        (with("/24", "/255.0.255.0"), "is not a netmask"),
        (
            with("/24", " 255.255.255.0"),
            "is a netmask, but is listed as an address",
        ),
        (with(" mode=", "\u{a0}mode="), "no-break space where"),
        (with("send receive", ","), "<grant> is empty"),
        (with(">web<", ">Web<"), "did you mean web?"),
    ] {
        let faults = Policy::parse("policy.xml", &bytes).expect_err(expected);
        assert!(faults.to_string().contains(expected), "{faults}");
    }
}

#[test]
fn diagnostics_escape_what_would_steer_a_terminal() {
    let hostile = "a&#10;b&#13;\u{9b}31m\u{202e}c\u{2028}d\re";
    let text = CLEAN.replace('\n', "\r\n").replace(
        "mode=\"enforcing\"",
        &format!("version_label=\"{hostile}\" mode=\"{hostile}\""),
    );
    let faults = Policy::parse("poli\u{1b}cy.xml", text.as_bytes()).unwrap_err();
    let rendered = diagnostics::render(&faults, false);
    assert!(
        !rendered.contains(|c| c != '\n' && is_unprintable(c)),
        "{rendered:?}"
    );
    assert!(
        rendered.contains(r"a\nb\r\u{9b}31m\u{202e}c") && rendered.contains("cy.xml:2:"),
        "{rendered}"
    );
    assert!(!faults.to_string().contains(is_unprintable), "{faults:?}");
}
