// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The short form in included files: consent, reach, and delegated workloads.

use super::{Compiled, WEB, codes, document, faults, node, warned};
use dsi_engine::{ProcessPermission, ScId};
use dsp_schema::NAMESPACE;
use dsp_schema::input::files::{File, pack};

/// A policy whose part a.xml has the zone `a`, ScID 100, and whose part b.xml has `b`, ScID 200. Each is given as the
/// attributes of its `<include>`, the workloads of its zone, and its rules.
pub fn with_parts(main: &str, a: [&str; 3], b: [&str; 3]) -> Vec<u8> {
    let file = |name: &str, text: String| File {
        name: name.to_owned(),
        bytes: text.into_bytes(),
    };
    let part = |name: &str, scid: u32, [_, workloads, rules]: [&str; 3]| {
        let text = format!(
            "<part xmlns='{NAMESPACE}'><zone name='{name}' ScID='{scid}'>{workloads}</zone>{rules}</part>"
        );
        file(&format!("{name}.xml"), text)
    };
    let includes = format!(
        "<includes><include href='a.xml' contexts='100-199' {}/><include href='b.xml' contexts='200' {}/></includes>",
        a[0], b[0]
    );
    pack(&[
        file("main.xml", document(&(includes + main))),
        part("a", 100, a),
        part("b", 200, b),
    ])
}

#[test]
fn ports_and_paths_between_parts_need_the_consent_of_both() {
    let (a, b) = (ScId(100), ScId(200));
    let both = |of_a: &str, of_b: &str| with_parts("", ["", "", of_a], ["", "", of_b]);
    let long = |rest: &str| {
        format!(
            "<rules><network_permission><source_ScID>a</source_ScID><target_ScID>b</target_ScID>{rest}</network_permission></rules>"
        )
    };
    let wide = "<allow from='a' to='b' tcp='80-90' udp='53' unix='/x /y'/>";
    for alone in [wide, &long("<port>85</port><grant>connect</grant>")] {
        let policy = Compiled::of(both(alone, ""));
        assert!(!policy.tcp(a, b, 85) && !policy.udp(a, b, 53) && !policy.unix(a, b, "/x"));
        assert!(warned(both(alone, "")).contains(&"unanswered-grant"));
    }
    assert_eq!(warned(both(wide, wide)), [""; 0]);

    let policy = Compiled::of(both(
        wide,
        "<allow from='a' to='b' tcp='85-99' unix='/y /z'/>",
    ));
    assert_eq!(
        [84, 85, 90, 91].map(|port| policy.tcp(a, b, port)),
        [false, true, true, false]
    );
    assert_eq!(
        ["/x", "/y", "/z"].map(|path| policy.unix(a, b, path)),
        [false, true, false]
    );
    assert!(!policy.udp(a, b, 53));

    let policy = Compiled::of(both(wide, &long("<grant>send receive</grant>")));
    assert!(policy.udp(a, b, 53) && policy.reply(b, a, 53));
    assert!(!policy.udp(a, b, 54) && !policy.udp(b, a, 53) && !policy.tcp(a, b, 80));

    // One rule that grants and denies gives one entry.
    let policy = Compiled::of(both(
        &long("<grant>connect</grant><deny>send</deny>"),
        "<allow from='a' to='b'/>",
    ));
    assert!(policy.tcp(a, b, 1) && !policy.udp(a, b, 1));
}

#[test]
fn a_part_stays_within_its_reach() {
    let of_a = |rules: &str| with_parts("", ["reach='web'", "", rules], [""; 3]);
    assert!(
        Compiled::of(of_a(
            "<allow from='a' to='web' tcp='80'/><deny from='outside db' to='a'/>"
        ))
        .tcp(ScId(100), WEB, 80)
    );
    for (rules, code) in [
        ("<allow from='a' to='web db' tcp='80'/>", "out-of-reach"),
        ("<allow from='192.0.2.1' to='a' tcp='80'/>", "out-of-reach"),
        ("<allow from='a' to='web' unix='/x'/>", "out-of-reach"),
        ("<deny from='a web' to='outside'/>", "not-own"),
        ("<zone name='c' ScID='300'/>", "not-own"),
        ("<zone name='c' ScID='101' nodes='1'/>", "not-delegated"),
    ] {
        assert_eq!(codes(&faults(of_a(rules))), [code], "{rules}");
    }
}

#[test]
fn a_part_selects_only_delegated_workloads() {
    let main = "<zone name='audit' ScID='3'><workload unit='audit.service'/><workload cgroup='/a.slice/keep'/>\
                <workload unit='app@main.service'/><workload user='1001'/></zone>";
    let policy = |selector: &str| {
        let given = "units='app@*.service' cgroups='/a.slice' users='1000-1999'";
        with_parts(
            main,
            [given, &format!("<workload {selector}/>"), ""],
            ["units='b.service'", "", ""],
        )
    };
    for selector in [
        "unit='app@*.service'",
        "unit='app@one.service' user='0'",
        "cgroup='/a.slice'",
        "cgroup='/a.slice/x.service/y' path='/bin/x'",
        "user='1999' path='/bin/x'",
    ] {
        Compiled::of(policy(selector));
    }
    for selector in [
        "unit='ssh.service'",
        "unit='b.service' user='1000'",
        "unit='app@main.service' user='1000'",
        "cgroup='/a.slice2'",
        "cgroup='/a.slice/b.service'",
        "cgroup='/a.slice/audit.service'",
        "cgroup='/a.slice/keep/below'",
        "user='2000'",
        "user='1001' path='/bin/x'",
        "path='/bin/x'",
    ] {
        assert_eq!(
            codes(&faults(policy(selector))),
            ["not-delegated"],
            "{selector}"
        );
    }
    for (a, b) in [
        ("units='x.service'", "units='x.service'"),
        ("units='x@*.service'", "units='x@1.service'"),
        ("cgroups='/a/b'", "cgroups='/a'"),
        ("users='1-9'", "users='9'"),
    ] {
        Compiled::of(with_parts("", [a, "", ""], [""; 3]));
        assert_eq!(
            codes(&faults(with_parts("", [a, "", ""], [b, "", ""]))),
            ["delegated-twice"],
            "{a}"
        );
    }
}

#[test]
fn only_an_exact_path_of_the_main_document_starts_a_service() {
    let both = "<allow from='a' to='b' unix='/run/systemd/private'/>";
    let main = "<allow from='a' to='b' unix='/run/b.sock /run/b/*'/>";
    let policy = Compiled::of(with_parts(main, ["", "", both], ["", "", both]));
    for (path, starts) in [
        ("/run/b.sock", true),
        ("/run/b/x", false),
        ("/run/systemd/private", false),
    ] {
        let connect = ProcessPermission::UnixConnect;
        let held = policy
            .policy()
            .unix_activated(ScId(100), node(1), connect, path.as_bytes());
        assert_eq!(held.permit, starts, "{path}");
        assert!(policy.unix(ScId(100), ScId(200), path));
    }
}
