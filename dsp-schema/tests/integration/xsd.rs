// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows that the parser and the normative XML schema, as xmllint applies it, agree on thousands of valid and mutated
//! documents. The parser refuses what the schema refuses, except for other spellings of an accepted document. Whatever
//! only the parser refuses has an error that no schema can detect.

use crate::support::{canonical, mutate, xmllint};
use dsp_schema::diagnostics::Report;
use dsp_schema::input::files::File;
use dsp_schema::{Diagnostics, Policy};
use std::collections::BTreeMap;

/// The number of mutated documents; `DSP_MUTANTS` overrides it.
const MUTANTS: u32 = 3000;

/// The errors that a schema cannot detect, each with the reason.
const BEYOND_A_SCHEMA: &[(&str, &str)] = &[
    // Errors that depend on declarations.
    (
        "undeclared-ScID",
        "a schema compares no value with what other elements declare",
    ),
    ("unknown-name", "the same"),
    ("several-zones", "the same: what a name comes to"),
    ("overlapping-ScIDs", "a schema knows no ranges of numbers"),
    ("group-cycle", "a schema follows no names"),
    ("groups-too-large", "the same"),
    // Errors that depend on another value in the document.
    (
        "outside-not-allowed",
        "outside is a name like others by its shape",
    ),
    (
        "node-outside",
        "whether an element may stand depends on the text of another one",
    ),
    ("place-inside", "the same"),
    (
        "reserved-name",
        "a schema can say which names there are, not which there are not",
    ),
    ("ports-reversed", "a pattern compares no numbers"),
    ("range-reversed", "the same"),
    (
        "bad-address",
        "a pattern that knows all spellings of IPv6 would be longer than the schema",
    ),
    (
        "bad-path",
        "a pattern counts no bytes, and this one knows no dots",
    ),
    ("bad-zone", "2 is a ScID like others by its shape"),
    ("bad-netmask", "a netmask is an address by its shape"),
    (
        "empty-workload",
        "a schema of this version cannot ask for one of several attributes",
    ),
    (
        "unix-outside",
        "whether an attribute may stand depends on the text of another one",
    ),
    ("wrong-ends", "the same"),
    ("mixed-workload", "attributes cannot exclude each other"),
    ("labels-without-namespace", "or need each other"),
    ("bad-selector", "the patterns check only the characters"),
    ("contradictory-labels", "a pattern compares no items"),
    ("workload-tie", "it takes two rules"),
    ("too-many-ports", "it is a sum over rules"),
    ("looks-like-utf8", "both readings are XML"),
    ("host-bits", "a pattern computes nothing"),
    // Errors that depend on other files.
    ("no-file", "the included file is no part of the document"),
    (
        "not-grantable",
        "what is given to one file must not be to another",
    ),
    ("not-own", "what a part was given stands in another file"),
    (
        "not-delegated",
        "the schema is that of the main document, too",
    ),
    (
        "out-of-reach",
        "what a part may reach stands in another file",
    ),
    // Errors that involve two rules, or all rules.
    ("grant-and-deny", "it takes two rules"),
    ("two-transitions", "the same"),
    (
        "unit-and-cgroup",
        "a schema of this version cannot say that attributes exclude each other",
    ),
    (
        "unit-of-init",
        "a schema can say which names there are, not which there are not",
    ),
    ("two-labels", "the same"),
    (
        "too-many-entries",
        "it is a product of what names stand for",
    ),
    // XML features that policies exclude, so that all tools read the same bytes alike.
    (
        "dtd",
        "entities are expanded before a schema sees the document",
    ),
    ("encoding", "so are encodings that are not supported"),
    ("not-in-encoding", "the same"),
    ("not-utf8", "the same"),
    ("nul-byte", "the same: UTF-16 without a mark"),
];

/// Errors that the schema detects only sometimes, such as grossly malformed addresses and unknown encodings.
const PARTLY: &[&str] = &[
    "bad-address",
    "bad-path",
    "bad-port",
    "bad-selector",
    "bad-zone",
    "bad-netmask",
    "not-in-encoding",
    "dtd",
    "encoding",
    "not-utf8",
    "nul-byte",
    "unknown-attribute",
    "repeated-element",
];

/// Why the schema cannot detect an error, if it cannot.
fn beyond(report: &Report) -> Option<&'static str> {
    let Report { code, message, .. } = report;
    if message.starts_with("unknown attribute type of ") {
        return Some(
            "any element may name its own type in xsi:type, and a schema cannot forbid it",
        );
    }
    if *code == "repeated-element"
        && (message.ends_with(" in <DSP>") || message.ends_with(" in <part>"))
    {
        return Some(
            "a schema of this version cannot limit some children of a free order and not others",
        );
    }
    if message.starts_with("<program> has no attribute ")
        || message.ends_with(" has no attribute to")
    {
        return Some("a schema of this version cannot ask for one of several attributes");
    }
    if *code == "bad-port" && message.starts_with(|first: char| first.is_ascii_alphabetic()) {
        return Some("a word may name a set of ports, and a schema follows no names");
    }
    let known = BEYOND_A_SCHEMA
        .iter()
        .find(|(code, _)| *code == report.code);
    known.map(|(_, why)| *why)
}

fn document(rules: &str) -> String {
    format!(
        "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\"><contexts><context ScID=\"10\" name=\"a\"/></contexts>\
         <nodes><node SnID=\"1\" name=\"munster\"/></nodes><rules>{rules}</rules></DSP>"
    )
}

fn documents() -> Vec<String> {
    let transition = "<transition><parent_ScID>2</parent_ScID><binary_ScID>10</binary_ScID><new_ScID>10</new_ScID></transition>";
    let network = |rest: &str| {
        format!(
            "<network_permission><source_ScID>10</source_ScID><target_ScID>10</target_ScID>{rest}</network_permission>"
        )
    };
    let socket = |rest: &str| {
        format!(
            "<socket_permission><source_ScID>10</source_ScID><target_ScID>10</target_ScID>{rest}</socket_permission>"
        )
    };
    let process = |rest: &str| {
        format!(
            "<process_permission><source_ScID>10</source_ScID><target_ScID>2</target_ScID>{rest}</process_permission>"
        )
    };
    let system = |rest: &str| {
        format!("<system_permission><source_ScID>10</source_ScID>{rest}</system_permission>")
    };
    let label = |protocol: &str, port: &str| {
        format!(
            "<socket_label><protocol>{protocol}</protocol><port>{port}</port><new_ScID>10</new_ScID></socket_label>"
        )
    };
    let mut rules = vec![
        String::new(),
        "text".into(),
        transition.into(),
        format!("{transition}{transition}"),
        transition.replace(
            "<transition>",
            "<transition id=\" a.b-c_1 \" comment=\"&lt;x&gt;\">",
        ),
        transition.replace("<transition>", "<transition id=\"1\">"),
        transition.replace("<transition>", "<transition id=\"\">"),
        transition.replace("<transition>", "<transition name=\"x\">"),
        format!(
            "{0}{0}",
            transition.replace("<transition>", "<transition id=\"a\">")
        ),
        transition.replace("</transition>", "more</transition>"),
        transition.replace("<parent_ScID>2</parent_ScID>", ""),
        transition.replace(
            "<parent_ScID>2</parent_ScID>",
            "<parent_ScID>2</parent_ScID><parent_ScID>2</parent_ScID>",
        ),
        transition.replace("parent_ScID", "parent_scid"),
        transition.replace("<new_ScID>", "<new_ScID x=\"1\">"),
        transition.replace("<transition>", "<transition unit=\"a.service\" user=\"0\">"),
        transition.replace(
            "<transition>",
            "<transition unit=\" a@b@c.d.scope \" user=\" 4294967294 \">",
        ),
        transition.replace("<transition>", "<transition unit=\"a@*.service\">"),
        transition.replace(
            "<transition>",
            "<transition unit=\"a\\x2db:c-d_e.f.mount\">",
        ),
        transition.replace("<transition>", "<transition unit=\"a*.service\">"),
        transition.replace("<transition>", "<transition unit=\"a@.service\">"),
        transition.replace("<transition>", "<transition unit=\"@a.service\">"),
        transition.replace("<transition>", "<transition unit=\"a.slice\">"),
        transition.replace("<transition>", "<transition unit=\".service\">"),
        transition.replace("<transition>", "<transition unit=\"a b.service\">"),
        transition.replace("<transition>", "<transition unit=\"\">"),
        transition.replace(
            "<transition>",
            &format!("<transition unit=\"{}.service\">", "a".repeat(247)),
        ),
        transition.replace(
            "<transition>",
            &format!("<transition unit=\"{}.service\">", "a".repeat(248)),
        ),
        transition.replace("<transition>", "<transition cgroup=\"/a.slice/b.service\">"),
        transition.replace("<transition>", "<transition cgroup=\"/a,b=c+d%e@f\\g\">"),
        transition.replace("<transition>", "<transition cgroup=\"/\">"),
        transition.replace("<transition>", "<transition cgroup=\"/a/\">"),
        transition.replace("<transition>", "<transition cgroup=\"a\">"),
        transition.replace("<transition>", "<transition cgroup=\"/a//b\">"),
        transition.replace("<transition>", "<transition cgroup=\"/a/*\">"),
        transition.replace(
            "<transition>",
            &format!("<transition cgroup=\"{}\">", "/a".repeat(32)),
        ),
        transition.replace(
            "<transition>",
            &format!("<transition cgroup=\"{}\">", "/a".repeat(33)),
        ),
        transition.replace(
            "<transition>",
            &format!("<transition cgroup=\"/{}\">", "a".repeat(511)),
        ),
        transition.replace(
            "<transition>",
            &format!("<transition cgroup=\"/{}\">", "a".repeat(512)),
        ),
        transition.replace("<transition>", "<transition user=\"4294967295\">"),
        transition.replace("<transition>", "<transition user=\"-1\">"),
        transition.replace("<transition>", "<transition user=\"00\">"),
        transition.replace("<transition>", "<transition user=\"root\">"),
        transition.replace(
            "<transition>",
            "<transition unit=\"a.service\" cgroup=\"/a.service\">",
        ),
        transition.replace("<transition>", "<transition unit=\"init.scope\">"),
        transition.replace("<transition>", "<transition cgroup=\"/init.scope\">"),
        "<transition/>".into(),
        "<transitions/>".into(),
        network(""),
        network("<grant>send</grant>"),
        network("<grant>send send receive connect</grant><deny> receive\n</deny>"),
        network(
            "<deny>connect</deny><source_SnID>munster</source_SnID><target_SnID>65535</target_SnID>",
        ),
        network("<address>192.0.2.0/24</address><grant>send</grant>")
            .replace("<target_ScID>10", "<target_ScID>outside"),
        network("<address>2001:db8::/32</address><port>53</port>")
            .replace("<source_ScID>10", "<source_ScID>outside"),
        network("<address>192.0.2.0/33</address>")
            .replace("<source_ScID>10", "<source_ScID>outside"),
        network("<address/>").replace("<source_ScID>10", "<source_ScID>outside"),
        network("<port>53</port>"),
        network("<grant/>"),
        network("<grant> </grant>"),
        network("<grant>bind</grant>"),
        network("<grant>send,receive</grant>"),
        network("<grant>send</grant><grant>receive</grant>"),
        network("<grant>send</grant>").replace("<source_ScID>10", "<source_ScID>outside"),
        socket("<grant>create bind connect listen accept send receive create_unmediated</grant>"),
        socket("<deny>create_unmediated</deny><source_SnID>1</source_SnID>"),
        socket("<target_SnID>1</target_SnID>"),
        socket("<grant>Send</grant>"),
        socket("<grant>send</grant>").replace("<source_ScID>10", "<source_ScID>outside"),
        process(""),
        process("<grant>signal trace unix_connect unix_send use_fd</grant>"),
        process("<deny>trace</deny><source_SnID>1</source_SnID><grant>signal</grant>"),
        process("<grant>signal</grant><grant>trace</grant>"),
        process("<grant>signal</grant><deny>signal</deny>"),
        process("<grant>send</grant>"),
        process("<grant/>"),
        process("<target_SnID>1</target_SnID>"),
        process("<grant>signal</grant>").replace("<target_ScID>2</target_ScID>", ""),
        process("<grant>signal</grant>").replace("<target_ScID>2", "<target_ScID>outside"),
        process("<grant>signal</grant>").replace("<target_ScID>2", "<target_ScID>1"),
        system(""),
        system(
            "<grant>load_module bpf boot raw_io</grant><deny>trace_kernel net_admin label sys_admin set_time</deny>",
        ),
        system("<source_SnID>munster</source_SnID><grant>bpf</grant>"),
        system("<grant>bpf</grant><deny>bpf</deny>"),
        system("<grant>BPF</grant>"),
        system("<deny/>"),
        system("<target_ScID>10</target_ScID>"),
        "<system_permission><grant>bpf</grant></system_permission>".into(),
        network("<grant>multicast</grant>").replace("<target_ScID>10", "<target_ScID>outside"),
        "<hosting><SnID>1</SnID><ScID>a</ScID></hosting>".into(),
        "<hosting><ScID>a</ScID><SnID>munster</SnID></hosting>".into(),
        "<hosting><ScID>a</ScID></hosting>".into(),
        format!("<!-- c --><?pi?>{transition}"),
        "<![CDATA[x]]>".into(),
        "<x:hosting xmlns:x=\"urn:x\"/>".into(),
        transition.replace("2</parent_ScID>", "<!-- c -->2</parent_ScID>"),
        transition.replace("2</parent_ScID>", "<![CDATA[2]]></parent_ScID>"),
        transition.replace("2</parent_ScID>", "&#50;</parent_ScID>"),
        transition.replace("2</parent_ScID>", "&two;</parent_ScID>"),
    ];
    for scid in [
        "0",
        "1",
        "2",
        "3",
        "10",
        " 10 ",
        "\n\t10\r",
        "010",
        "+10",
        "-10",
        "1 0",
        "10.0",
        "ten!",
        "a",
        "default",
        "outside",
        "4294967294",
        "4294967295",
        "4294967296",
        "99999999999999999999999",
        "",
        " ",
        "\u{a0}10",
        "\u{661}",
    ] {
        rules.push(transition.replace("<binary_ScID>10", &format!("<binary_ScID>{scid}")));
    }
    for snid in [
        "0", "1", "65535", "65536", "00001", "munster", "9munster", "",
    ] {
        rules.push(format!(
            "<hosting><SnID>{snid}</SnID><ScID>10</ScID></hosting>"
        ));
    }
    for port in [
        "0",
        "1",
        " 80 ",
        "65535",
        "65536",
        "80-90",
        "90-80",
        "80 - 90",
        "80-",
        "-",
        "1-65535",
        "080",
        "1-99999",
        "65535-65535",
        "65536-65537",
        "1-65536",
        "60000-64999",
        "8x",
        "",
    ] {
        rules.push(label("udp", port));
    }
    for protocol in ["tcp", " udp ", "UDP", "17", "icmp", ""] {
        rules.push(label(protocol, "80"));
    }
    for condition in [
        "stage=\"enforce\"",
        "stage=\" audit \"",
        "stage=\"Audit\"",
        "stage=\"\"",
        "phase=\"execution\"",
        "phase=\" configuration\texecution configuration \"",
        "phase=\"running\"",
        "phase=\"execution,activation\"",
        "phase=\"\"",
        "phase=\" \"",
        "until=\"2027-01-01T00:00:00Z\"",
        "until=\" 2028-02-29T23:59:59Z \"",
        "until=\"2027-02-29T00:00:00Z\"",
        "until=\"2027-13-01T00:00:00Z\"",
        "until=\"2027-00-01T00:00:00Z\"",
        "until=\"2027-04-31T00:00:00Z\"",
        "until=\"2100-02-29T00:00:00Z\"",
        "until=\"2027-01-01T24:00:00Z\"",
        "until=\"2027-01-01T23:60:00Z\"",
        "until=\"2027-01-01T23:59:60Z\"",
        "until=\"2027-01-01T00:00:00.5Z\"",
        "until=\"2027-01-01T00:00:00+00:00\"",
        "until=\"2027-01-01T00:00:00\"",
        "until=\"2027-01-01 00:00:00Z\"",
        "until=\"2027-01-01t00:00:00z\"",
        "until=\"2027-01-01\"",
        "until=\"1999-12-31T23:59:59Z\"",
        "until=\"2000-01-01T00:00:00Z\"",
        "until=\"9999-12-31T23:59:59Z\"",
        "until=\"12027-01-01T00:00:00Z\"",
        "until=\"tomorrow\"",
        "until=\"\"",
    ] {
        for rule in [
            system("<grant>bpf</grant>"),
            network("<grant>send</grant>"),
            socket(""),
            process(""),
            transition.to_owned(),
            label("udp", "80"),
            "<hosting><SnID>1</SnID><ScID>10</ScID></hosting>".to_owned(),
        ] {
            rules.push(rule.replacen('>', &format!(" {condition}>"), 1));
        }
    }
    let long = "n".repeat(64);
    rules.push(transition.replace("<transition>", &format!("<transition id=\"{long}\">")));
    rules.push(transition.replace("<transition>", &format!("<transition id=\"{long}n\">")));

    let mut documents: Vec<String> = rules.iter().map(|rules| document(rules)).collect();
    let root = |attributes: &str, body: &str| {
        format!("<DSP xmlns=\"urn:dsi:dsp:1\" {attributes}>{body}</DSP>")
    };
    let ranges = [
        "2-9",
        "1-9",
        "0-9",
        "10-9",
        "02-9",
        "2-09",
        "2 - 9",
        "2-",
        "-9",
        "2-9-10",
        "2-x",
        "+2-9",
        "10-10",
        "9-4294967294",
        "9-4294967295",
        "9-4294967296",
        "9-99999999999",
        "4294967294-4294967294",
        "9-4294967289",
        "9-4294967199",
        "9-4199999999",
        "1-65535",
        "1-65536",
        "65535-65535",
        "9-99999",
    ];
    for href in [
        "a",
        "a/b.xml",
        "../a",
        "/a",
        "a//b",
        "a/",
        "http://a/b",
        "a b",
        "",
        ".a",
        "a/.b",
        "\u{e9}",
    ] {
        documents.push(root(
            "mode=\"enforcing\"",
            &format!("<includes><include href=\"{href}\" contexts=\"10\"/></includes><rules/>"),
        ));
    }
    for range in ranges {
        documents.push(root(
            "mode=\"enforcing\"",
            &format!("<contexts><context ScID=\"{range}\" name=\"a\"/></contexts><rules/>"),
        ));
        documents.push(root(
            "mode=\"enforcing\"",
            &format!("<contexts><group name=\"a\">default {range}</group></contexts><rules/>"),
        ));
        documents.push(root(
            "mode=\"enforcing\"",
            &format!("<nodes><group name=\"a\">7 {range}</group></nodes><rules/>"),
        ));
        documents.push(root(
            "mode=\"enforcing\"",
            &format!("<nodes><node SnID=\"{range}\" name=\"a\"/></nodes><rules/>"),
        ));
        documents.push(document(
            &transition.replace("<binary_ScID>10", &format!("<binary_ScID>{range}")),
        ));
    }
    for short in [
        "<zone name='z' ScID='3' nodes='1 5-6' id='z' comment=''/>",
        "<zone name='z' ScID='3'><workload unit='a@*.service' user='0' path='/a b/c'/><workload cgroup='/a'/></zone>",
        "<zone name='z' ScID='3'><workload/></zone>",
        "<zone name='z' ScID='3'><workload path='a'/></zone>",
        "<zone name='z' ScID='3'><workload path='/a/'/></zone>",
        "<zone name='z' ScID='3' id='z'><workload user='0' id='z'/></zone>",
        "<zone name='z' ScID='3-4'/>",
        "<zone name='a' ScID='3'/>",
        "<zone name='z' ScID='10'/>",
        "<workload user='0'/>",
        "<allow from='a 10 10-10 outside' to='default 192.0.2.0/24 ::1' tcp='1 5-9' udp='53' icmp='echo'/>",
        "<allow from='a, default' to='192.0.2.0/255.255.255.0' tcp='80,443' icmp='Echo'/>",
        "<deny from='a' to='a' unix='/a/b /a/* /* @a' stage='audit' phase='execution' until='2027-01-01T00:00:00Z'/>",
        "<deny from='a' to='a' unix='a'/>",
        "<deny from='a' to='a' tcp=''/>",
        "<deny from='a' to=''/>",
        "<deny from='a'/>",
        "<allow from='a' to='default' encryption='required'/>",
        "<allow from='a' to='default' encryption='yes'/>",
    ] {
        documents.push(document("").replace("<rules>", &format!("{short}<rules>")));
    }
    let pin = format!("<program sha256='{}'/>", "0a".repeat(32));
    for (attributes, children) in [
        ("programs='signed'", String::new()),
        ("programs='Signed'", pin.replace("0a", "0A")),
        ("programs='any'", String::new()),
        (
            "",
            format!("{pin}<workload user='0'/>{}", pin.replace("0a", "0b")),
        ),
        ("", pin.repeat(2)),
        ("", pin.replace("0a", "0")),
        ("", pin.replace("0a", "0g")),
        ("", "<program/>".to_owned()),
    ] {
        let zone = format!("<zone name='z' ScID='3' {attributes}>{children}</zone><rules>");
        documents.push(document("").replace("<rules>", &zone));
    }
    documents.extend([
        root("mode='enforcing' kernel_sockets='default'", ""),
        root("mode='enforcing' kernel_sockets='kernel'", ""),
        root("mode='enforcing' encryption='required' perimeter='closed'", ""),
        root("mode='enforcing' encryption='yes'", ""),
        root("mode='enforcing' perimeter='shut'", ""),
        root("mode='enforcing'", "<includes><include href='a.xml' contexts='10' units='a.service' cgroups='/a /b' users='0 5-9'/></includes>"),
        root("mode='enforcing'", "<includes><include href='a.xml' contexts='10' units='a'/></includes>"),
        include_str!("../../examples/two-operators.xml").into(),
        include_str!("../../examples/two-operators-permissive.xml").into(),
        include_str!("../../examples/two-operators-changed.xml").into(),
        include_str!("../../examples/conditions.xml").into(),
        include_str!("../../examples/two-instances.xml").into(),
        root("mode=\"enforcing\"", "<rules/>"),
        root("mode=\" permissive \" default=\"allow\" version_label=\"\"", "<rules/>"),
        root("mode=\"enforcing\" default=\"\"", "<rules/>"),
        root("mode=\"enforcing\" refusal=\"reject\" unload=\" permit \"", "<rules/>"),
        root("mode=\"enforcing\" refusal=\"drop\" unload=\"refuse\"", "<rules/>"),
        root("mode=\"enforcing\" refusal=\"deny\"", "<rules/>"),
        root("mode=\"enforcing\" tcp_labels=\"handshake\"", "<rules/>"),
        root("mode=\"enforcing\" tcp_labels=\" every-packet\"", "<rules/>"),
        root("mode=\"enforcing\" tcp_labels=\"every\"", "<rules/>"),
        root("mode=\"enforcing\" copied_key=\"quarantine\"", "<rules/>"),
        root("mode=\"enforcing\" copied_key=\"alarm\"", "<rules/>"),
        root("mode=\"enforcing\" copied_key=\"remove\"", "<rules/>"),
        root("mode=\"enforcing\" unload=\"yes\"", "<rules/>"),
        root("mode=\"enforcing\" unload=\"\"", "<rules/>"),
        root("", "<rules/>"),
        root("mode=\"enforcing\"", ""),
        root("mode=\"enforcing\"", "<rules/><nodes/><contexts/>"),
        root("mode=\"enforcing\"", "<rules/><rules/>"),
        root("mode=\"enforcing\" xml:lang=\"en\"", "<rules/>"),
        root("mode=\"enforcing\" xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:schemaLocation=\"urn:dsi:dsp:1 dsp.xsd\"", "<rules/>"),
        root("mode=\"enforcing\"", "<contexts><context ScID=\"10\" name=\"a\"/><context ScID=\"10\" name=\"b\"/></contexts><rules/>"),
        root("mode=\"enforcing\"", "<contexts><context ScID=\"10\" name=\"a\">x</context></contexts><rules/>"),
        root("mode=\"enforcing\"", "<contexts><context name=\"a\"/></contexts><rules/>"),
        root("mode=\"enforcing\"", "<contexts x=\"1\"/><rules/>"),
        root("mode=\"enforcing\"", "<nodes><node SnID=\"1\" name=\"1\"/></nodes><rules/>"),
        root("mode=\"enforcing\"", "<nodes><node SnID=\"65536\" name=\"a\"/></nodes><rules/>"),
        root("mode=\"enforcing\"", "<zone name=\"a\" ScID=\"10\"><workload container=\"A_b.*\" image=\"[::1]:5000/a/*:V1@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef\" k8s_namespace=\"a-*\" k8s_labels=\"a.b/C=, d!=e* ,!f\"/></zone>"),
        root("mode=\"enforcing\"", "<includes><include href=\"a.xml\" contexts=\"10\" containers=\"a-* B\" k8s_namespaces=\"a a-*\"/></includes><rules/>"),
        "<DSP mode=\"enforcing\"><rules/></DSP>".into(),
        include_str!("../../examples/three-operators/main.xml").into(),
        include_str!("../../examples/three-operators/ringbell.xml").into(),
        root("mode=\"enforcing\"", "<includes/><rules/>"),
        root("mode=\"enforcing\"", "<includes><include href=\"a.xml\"/></includes><rules/>"),
        root("mode=\"enforcing\"", "<includes><include contexts=\"10\"/></includes><rules/>"),
        root("mode=\"enforcing\"", "<includes><include href=\"a.xml\" contexts=\"\"/></includes><rules/>"),
        root("mode=\"enforcing\"", "<includes><include href=\"a.xml\" contexts=\"10\" reach=\" \"/></includes><rules/>"),
        root("mode=\"enforcing\"", "<includes><include href=\"a.xml\" contexts=\"10-12\" reach=\"outside default\"/></includes><rules/>"),
        root("mode=\"enforcing\"", "<includes><include href=\"a.xml\" contexts=\"10\">x</include></includes><rules/>"),
        root("mode=\"enforcing\"", "<includes><include href=\"a.xml\" contexts=\"10\"/><include href=\" a.xml \" contexts=\"11\"/></includes><rules/>"),
        root("mode=\"enforcing\"", "<contexts><group name=\"g\">10 a</group><context ScID=\"10\" name=\"a\"/></contexts><rules/>"),
        root("mode=\"enforcing\"", "<contexts><context ScID=\"10\" name=\"a\"/><group name=\"a\">10</group></contexts><rules/>"),
        root("mode=\"enforcing\"", "<contexts><context ScID=\"10\" name=\"a\"/><context ScID=\"11\" name=\" a \"/></contexts><rules/>"),
        root("mode=\"enforcing\"", "<nodes><node SnID=\"1\" name=\"a\"/><node SnID=\"2\" name=\"a\"/></nodes><rules/>"),
        root("mode=\"enforcing\"", "<contexts><context ScID=\"10\" name=\"a\"/></contexts><nodes><node SnID=\"1\" name=\"a\"/></nodes><rules/>"),
        root("mode=\"enforcing\"", "<contexts><group name=\"g\"/></contexts><rules/>"),
        root("mode=\"enforcing\"", "<contexts><group name=\"g\"> </group></contexts><rules/>"),
        root("mode=\"enforcing\"", "<contexts><group>default</group></contexts><rules/>"),
        root("mode=\"enforcing\"", "<contexts><group name=\"g\" x=\"1\">default</group></contexts><rules/>"),
        root("mode=\"enforcing\"", "<contexts><group name=\"g\">default<x/></group></contexts><rules/>"),
        root("mode=\"enforcing\"", "<contexts><group name=\"1g\">default</group></contexts><rules/>"),
        root("mode=\"enforcing\"", "<contexts><group name=\"outside\">default</group></contexts><rules/>"),
        root("mode=\"enforcing\"", "<contexts><group name=\"g\">g</group></contexts><rules/>"),
        root("mode=\"enforcing\"", "<contexts><group name=\"g\">default outside</group></contexts><rules/>"),
        root("mode=\"enforcing\"", "<contexts><context ScID=\"10-19\" name=\"a\"/><context ScID=\"15\" name=\"b\"/></contexts><rules/>"),
        root("mode=\"enforcing\"", "<contexts><context ScID=\"10-19\" name=\"a\"/><context ScID=\"10-19\" name=\"b\"/></contexts><rules/>"),
        root("mode=\"enforcing\"", "<nodes><group name=\"g\">1 7-9 65535</group></nodes><rules/>"),
        "<rules xmlns=\"urn:dsi:dsp:1\"/>".into(),
        "<d:DSP xmlns:d=\"urn:dsi:dsp:1\" mode=\"enforcing\"><d:rules/></d:DSP>".into(),
        "<d:DSP xmlns:d=\"urn:dsi:dsp:1\" mode=\"enforcing\"><rules/></d:DSP>".into(),
        "\u{feff}<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\"><rules/></DSP>".into(),
        "<DSP".into(),
        String::new(),
    ]);
    documents
}

/// Parses a document. A part is parsed within a main document that includes it.
fn parse_any(bytes: &[u8]) -> Result<Policy, Diagnostics> {
    let text = dsp_schema::input::encoding::decode("policy.xml", bytes)?;
    if !text.contains("<part") && !text.contains("<d:part") {
        return Policy::parse("policy.xml", bytes);
    }
    let file = |name: &str, bytes: &[u8]| File {
        name: name.to_owned(),
        bytes: bytes.to_vec(),
    };
    let main =
        b"<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\"><includes><include href=\"part.xml\" \
                 contexts=\"100-399\" reach=\"outside\"/></includes><rules/></DSP>";
    let files = [file("policy.xml", main), file("part.xml", bytes)];
    Policy::parse("policy.xml", &dsp_schema::input::files::pack(&files))
}

/// The valid documents from which mutants are made.
fn sound() -> Vec<String> {
    let mut sound: Vec<String> = documents()
        .into_iter()
        .filter(|text| Policy::parse("policy.xml", text.as_bytes()).is_ok())
        .collect();
    // The larger example policies are added repeatedly, because they have more places to mutate.
    for _ in 0..sound.len() / 8 {
        sound.extend(
            [
                include_str!("../../examples/two-operators.xml"),
                include_str!("../../examples/shop.xml"),
                include_str!("../../examples/containers.xml"),
                include_str!("../../examples/outside.xml"),
                include_str!("../../examples/three-operators/main.xml"),
                include_str!("../../examples/three-operators/phonemania.xml"),
                include_str!("../../examples/three-operators/ringbell.xml"),
                include_str!("../../examples/three-operators/tenderly.xml"),
            ]
            // `files.rs` compares the two on file rules.
            .map(|text| {
                text.split_inclusive('\n')
                    .filter(|line| !line.contains("<files "))
                    .collect::<String>()
            }),
        );
    }
    sound
}

#[test]
fn parser_and_schema_agree_on_thousands_of_documents() {
    let mutants = std::env::var("DSP_MUTANTS").map_or(
        u64::from(crate::support::generate::scaled(MUTANTS)),
        |number| number.parse().unwrap(),
    );
    let sound = sound();
    let written = documents()
        .into_iter()
        .map(|text| ("written".to_owned(), text.into_bytes()));
    let made = (0..mutants).map(|number| {
        let mutant = mutate::mutant(&sound, number);
        (mutant.what, mutant.bytes)
    });
    let documents: Vec<(String, Vec<u8>)> = written.chain(made).collect();
    let bytes: Vec<&[u8]> = documents
        .iter()
        .map(|(_, bytes)| bytes.as_slice())
        .collect();
    let verdicts = xmllint::verdicts(&bytes);
    assert_eq!(verdicts.len(), documents.len());

    let mut differences = Vec::new();
    let mut respelled = Vec::new();
    let (mut both, mut neither) = (0, 0);
    let mut explained: BTreeMap<&str, usize> = BTreeMap::new();
    for ((what, bytes), valid) in documents.iter().zip(verdicts) {
        let parsed = parse_any(bytes);
        let agree = match (&parsed, valid) {
            (Ok(_), true) => {
                both += 1;
                true
            }
            (Ok(dsp), false) => {
                let canonical = canonical::spelling(bytes);
                let same = parse_any(canonical.as_bytes())
                    .is_ok_and(|other| canonical::same_meaning(dsp, &other));
                respelled.push(canonical);
                same
            }
            (Err(faults), true) => {
                faults
                    .reports()
                    .for_each(|fault| *explained.entry(fault.code).or_default() += 1);
                faults.reports().all(|fault| beyond(&fault).is_some())
            }
            // The parser must refuse the document for an error that the schema detects, and not for another by chance.
            (Err(faults), false) => {
                neither += 1;
                let is_seen = faults
                    .reports()
                    .any(|fault| beyond(&fault).is_none() || PARTLY.contains(&fault.code));
                // If the parser finds no error that the schema can detect, the schema may object only to the document's
                // spelling.
                if !is_seen {
                    respelled.push(canonical::spelling(bytes));
                }
                true
            }
        };
        if !agree {
            let parser =
                parsed.map_or_else(|faults| faults.to_string(), |_| "accepts it".to_owned());
            let text = String::from_utf8_lossy(bytes);
            differences.push(format!(
                "{what}\n{text}\nschema: valid = {valid}; parser: {parser}"
            ));
        }
    }
    let canonical: Vec<&[u8]> = respelled.iter().map(String::as_bytes).collect();
    for (text, valid) in respelled.iter().zip(xmllint::verdicts(&canonical)) {
        if !valid {
            differences.push(format!(
                "{text}\nonly the schema refuses its shape, even in the canonical spelling"
            ));
        }
    }
    println!(
        "{} documents: {both} accepted by both, {neither} refused by both, the rest by the parser alone: {explained:?}",
        documents.len()
    );
    assert!(
        differences.is_empty(),
        "{} of {} documents get different verdicts:\n{}",
        differences.len(),
        documents.len(),
        differences[..differences.len().min(20)].join("\n\n")
    );
    // Both validators must have accepted some documents and refused others.
    assert!(
        both > mutants / 30 && neither > mutants / 3 && respelled.len() as u64 > mutants / 150,
        "{both} {neither}"
    );
}
