// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows what the short form means, by asking the engine about the compiled image, and which documents in it are refused.

mod oracle;
mod parts;

use dsi_engine::image::Image;
use dsi_engine::outside::Address;
use dsi_engine::{
    Instance, Peer, Policy, ProcessPermission, Remote, ScId, SnId, SocketPermission,
    SystemPermission,
};
use dsp_schema::{CompileInput, Diagnostics, NAMESPACE};

const WEB: ScId = ScId(10);
const DB: ScId = ScId(20);
const OUTSIDE: ScId = ScId::OUTSIDE;
const DEFAULT: ScId = ScId::DEFAULT;

/// A document with the zones web and db; `rest` begins on line 3.
fn document(rest: &str) -> String {
    format!(
        "<DSP xmlns='{NAMESPACE}' mode='enforcing'>\n<zone name='web' ScID='10'/><zone name='db' ScID='20'/>\n{rest}</DSP>"
    )
}

struct Compiled {
    dsp: dsp_schema::Policy,
    bytes: Vec<u8>,
    meta: dsi_engine::PolicyMeta,
}

impl Compiled {
    #[track_caller]
    fn of(source: impl AsRef<[u8]>) -> Self {
        let dsp = match dsp_schema::Policy::parse("policy.xml", source.as_ref()) {
            Ok(document) => document,
            Err(faults) => panic!("{faults}"),
        };
        let input = CompileInput {
            cluster_uuid: [1; 16],
            version: 1,
        };
        let bytes = dsp.compile(&input).unwrap();
        let meta = Image::validate(&bytes).unwrap().meta();
        Self { dsp, bytes, meta }
    }

    fn policy(&self) -> Policy<'_> {
        Policy::from_validated(&self.bytes, &self.meta)
    }

    fn tcp(&self, from: ScId, to: ScId, port: u16) -> bool {
        let remote = remote(to, port, 40_000);
        !self
            .policy()
            .network_connect(peer(from), peer(to), &remote)
            .is_refusal()
    }

    fn udp(&self, from: ScId, to: ScId, port: u16) -> bool {
        let remote = remote(to, port, 40_000);
        !self
            .policy()
            .network_datagram(peer(from), peer(to), &remote)
            .is_refusal()
    }

    /// Whether a server's datagram from this port passes as a reply.
    fn reply(&self, server: ScId, client: ScId, port: u16) -> bool {
        let remote = remote(client, 40_000, port);
        !self
            .policy()
            .network_reply(peer(server), peer(client), &remote)
            .is_refusal()
    }

    fn unix(&self, from: ScId, to: ScId, path: &str) -> bool {
        let connect = ProcessPermission::UnixConnect;
        !self
            .policy()
            .unix(from, node(1), to, connect, path.as_bytes())
            .is_refusal()
    }

    fn zone_of(&self, cgroup: &str, user: u32, program: &str) -> Option<u32> {
        let who = Instance {
            cgroup: cgroup.as_bytes(),
            user,
        };
        let name = program.rsplit('/').next().unwrap().as_bytes();
        let selected = self
            .policy()
            .workload(&who, &[name], |path| path == program.as_bytes());
        selected.map(|selected| selected.zone.0)
    }
}

fn node(number: u32) -> SnId {
    SnId::node(number).unwrap()
}

fn peer(scid: ScId) -> Peer {
    match scid {
        OUTSIDE => Peer::OUTSIDE,
        _ => Peer {
            scid,
            snid: node(1),
        },
    }
}

/// The ports of a packet as the engine takes them. The peer outside is 192.0.2.53.
fn remote(receiver: ScId, to: u16, from: u16) -> Remote {
    let (port, own_port) = if receiver == OUTSIDE {
        (to, from)
    } else {
        (from, to)
    };
    Remote {
        address: Address::of([192, 0, 2, 53].into()),
        port,
        own_port,
    }
}

#[track_caller]
fn faults(source: impl AsRef<[u8]>) -> Diagnostics {
    dsp_schema::Policy::parse("policy.xml", source.as_ref()).expect_err("accepted")
}

fn codes(faults: &Diagnostics) -> Vec<&'static str> {
    faults.reports().map(|fault| fault.code).collect()
}

fn warned(source: impl AsRef<[u8]>) -> Vec<&'static str> {
    let dsp = Compiled::of(&source).dsp;
    dsp.warnings("policy.xml", source.as_ref(), 0)
        .as_ref()
        .map_or_else(Vec::new, codes)
}

#[test]
fn the_shop_example_confines_its_two_services() {
    let text = include_str!("../../../examples/shop.xml");
    let shop = Compiled::of(text);
    assert_eq!(warned(text), [""; 0]);
    assert_eq!(
        shop.zone_of("/system.slice/nginx.service", 0, "/usr/sbin/nginx"),
        Some(10)
    );
    assert_eq!(
        shop.zone_of(
            "/system.slice/system-postgresql.slice/postgresql@17-main.service",
            0,
            "/x"
        ),
        Some(20)
    );
    assert_eq!(
        shop.zone_of("/system.slice/ssh.service", 0, "/usr/sbin/sshd"),
        None
    );
    assert!(
        shop.tcp(OUTSIDE, WEB, 80) && shop.tcp(OUTSIDE, WEB, 443) && !shop.tcp(OUTSIDE, WEB, 81)
    );
    assert!(shop.tcp(WEB, DB, 5432) && !shop.tcp(WEB, DB, 5433) && !shop.udp(WEB, DB, 5432));
    assert!(
        !shop.tcp(DB, WEB, 5432) && !shop.tcp(OUTSIDE, DB, 5432) && !shop.tcp(WEB, OUTSIDE, 443)
    );
    assert!(
        shop.tcp(DEFAULT, DEFAULT, 1)
            && shop.udp(DEFAULT, OUTSIDE, 0)
            && !shop.tcp(DEFAULT, DB, 5432)
    );
}

#[test]
fn each_element_is_one_rule_in_the_order_of_the_document() {
    let long = "<rules><hosting><SnID>1</SnID><ScID>app</ScID></hosting></rules>";
    let zone = "<zone name='app' ScID='30'><workload user='1'/><workload user='2'/></zone>";
    let dsp = Compiled::of(document(&format!(
        "<deny from='app' to='db'/>{long}{zone}<allow from='web' to='app'/>"
    )))
    .dsp;
    let kinds: Vec<_> = dsp.rules.iter().map(|rule| rule.body.kind()).collect();
    assert_eq!(
        kinds,
        [
            "zone", "zone", "deny", "hosting", "zone", "workload", "workload", "allow"
        ]
    );
    assert!(dsp.rules.iter().map(|rule| rule.id).eq(1..=8) && dsp.uses_short_form());

    let empty = Compiled::of(format!("<DSP xmlns='{NAMESPACE}' mode='enforcing'/>"));
    assert!(!empty.dsp.uses_short_form());
}

#[test]
fn a_zone_implies_what_a_service_needs_and_a_deny_overrides_it() {
    let plain = Compiled::of(document("<zone name='app' ScID='30' nodes='1 5-6'/>"));
    let policy = plain.policy();
    for permission in SocketPermission::ALL {
        let refused = |target| {
            policy
                .socket(WEB, node(1), target, *permission)
                .is_refusal()
        };
        assert_eq!(
            refused(WEB),
            *permission == SocketPermission::CreateUnmediated
        );
        assert!(refused(DB));
    }
    assert!(plain.tcp(WEB, WEB, 9) && plain.udp(WEB, WEB, 9) && !plain.tcp(WEB, DB, 9));
    let signal = |from, to| {
        !policy
            .process(from, node(1), to, ProcessPermission::Signal)
            .is_refusal()
    };
    assert!(signal(DEFAULT, WEB) && !signal(WEB, DEFAULT) && !signal(DB, WEB));
    assert!(
        policy
            .system(WEB, node(1), SystemPermission::SysAdmin)
            .is_refusal()
    );
    for path in [
        "/dev/log",
        "/run/systemd/notify",
        "/run/systemd/userdb/io.systemd.DynamicUser",
        "/var/run/nscd/socket",
    ] {
        assert!(
            plain.unix(WEB, DEFAULT, path) && !plain.unix(WEB, DB, path),
            "{path}"
        );
    }
    assert!(
        !plain.unix(WEB, DEFAULT, "/run/systemd/private")
            && !plain.unix(WEB, DEFAULT, "/run/dbus/system_bus_socket")
    );
    let hosts = [1, 2, 6].map(|n| !policy.hosting(node(n), ScId(30)).is_refusal());
    assert_eq!(hosts, [true, false, true]);

    let text = document(
        "<deny from='web' to='web'/><deny from='web' to='default' unix='/run/systemd/*'/>",
    );
    let denied = Compiled::of(&text);
    assert!(!denied.tcp(WEB, WEB, 9) && denied.tcp(DB, DB, 9));
    assert!(
        !denied.unix(WEB, DEFAULT, "/run/systemd/notify") && denied.unix(WEB, DEFAULT, "/dev/log")
    );
    assert_eq!(warned(&text), [""; 0]);
}

#[test]
fn replies_pass_without_opening_the_reverse_direction() {
    let policy = Compiled::of(document(
        "<allow from='web' to='db 192.0.2.0/24' udp='53'/><deny from='db' to='web'/><allow from='db' to='outside' icmp='echo'/>",
    ));
    for server in [DB, OUTSIDE] {
        assert!(
            policy.udp(WEB, server, 53)
                && !policy.udp(WEB, server, 54)
                && !policy.tcp(WEB, server, 53)
        );
        assert!(policy.reply(server, WEB, 53) && !policy.reply(server, WEB, 54));
        assert!(!policy.udp(server, WEB, 53) && !policy.udp(server, WEB, 40_000));
    }
    assert!(
        policy.udp(DB, OUTSIDE, 0) && !policy.udp(DB, OUTSIDE, 53) && !policy.udp(WEB, OUTSIDE, 0)
    );
}

#[test]
fn unix_paths_are_exact_or_below_a_directory() {
    let policy = Compiled::of(document(
        "<allow from='web' to='db' unix='/var/run/db/* @cache /tmp/s'/><allow from='db' to='web'/>",
    ));
    for (path, allowed) in [
        ("/run/db/a/b", true),
        ("/run/dbx", false),
        ("@cache", true),
        ("/tmp/s", true),
        ("/tmp/s2", false),
    ] {
        assert_eq!(policy.unix(WEB, DB, path), allowed, "{path}");
        assert!(!policy.unix(DB, WEB, path));
    }
    assert!(!policy.tcp(WEB, DB, 80));
}

#[test]
fn the_more_specific_workload_wins() {
    let policy = Compiled::of(document(
        "<zone name='a' ScID='3'><workload path='/bin/x'/></zone><zone name='b' ScID='4'><workload user='7'/></zone>\
         <zone name='c' ScID='5'><workload unit='s.service'/></zone>\
         <zone name='d' ScID='6'><workload unit='s.service' path='/bin/x'/></zone>",
    ));
    assert_eq!(policy.zone_of("/o.service", 0, "/bin/x"), Some(3));
    assert_eq!(policy.zone_of("/o.service", 0, "/opt/x"), None);
    assert_eq!(policy.zone_of("/o.service", 7, "/bin/x"), Some(4));
    assert_eq!(policy.zone_of("/s.service", 7, "/bin/y"), Some(5));
    assert_eq!(policy.zone_of("/s.service", 7, "/bin/x"), Some(6));
}

#[test]
fn each_error_names_its_place_and_has_an_accepted_twin() {
    let zone = "<zone name='a' ScID='3'><workload unit='a.service'/></zone>";
    let slice = "<zone name='a' ScID='3'><workload cgroup='/a.slice/a-b.slice'/></zone>";
    let allow = "<allow from='web' to='db' tcp='80'/>";
    for (sound, from, to, code, marked) in [
        (zone, "'3'", "'3-4'", "bad-zone", "3-4"),
        (zone, "'3'", "'2'", "bad-zone", "2"),
        (zone, "'3'", "'10'", "redeclared", "zone"),
        (zone, "'a'", "'web'", "redeclared", "web"),
        (zone, "'3'", "'3' nodes=''", "empty", ""),
        (
            zone,
            "'3'",
            "'3' stage='audit'",
            "unknown-attribute",
            "stage",
        ),
        (zone, " unit='a.service'", "", "empty-workload", "workload"),
        (slice, "/a.slice", "", "bad-instance", "/a-b.slice"),
        (
            slice,
            "/a.slice/a-b",
            "/sys/fs/cgroup/a",
            "bad-instance",
            "/sys/fs/cgroup/a.slice",
        ),
        (
            zone,
            "a.service",
            "init.scope",
            "unit-of-init",
            "init.scope",
        ),
        (
            zone,
            "unit='a.service'",
            "user='www-data'",
            "bad-instance",
            "www-data",
        ),
        (
            zone,
            "unit='a.service'",
            "path='nginx'",
            "bad-path",
            "nginx",
        ),
        (
            zone,
            "unit='a.service'",
            "path='/opt/*'",
            "bad-path",
            "/opt/*",
        ),
        (
            zone,
            "unit='a.service'",
            "path='/opt/../a'",
            "bad-path",
            "/opt/../a",
        ),
        (allow, "'80'", "''", "empty", ""),
        (allow, "'80'", "' , '", "empty", ","),
        (allow, "'80'", "'80 http'", "bad-port", "http"),
        (allow, "tcp='80'", "icmp='all'", "bad-word", "all"),
        (
            allow,
            "tcp='80'",
            "unix='/a/*.sock'",
            "bad-path",
            "/a/*.sock",
        ),
        (
            allow,
            "'db' tcp='80'",
            "'db ::1' unix='/a'",
            "unix-outside",
            "unix",
        ),
        (
            allow,
            "'web' to='db'",
            "'outside' to='192.0.2.1'",
            "wrong-ends",
            "allow",
        ),
        (allow, "'db'", "'db Web'", "unknown-name", "Web"),
        (allow, "'db'", "'10-20'", "undeclared-ScID", "10-20"),
        (allow, "'db'", "'192.0.2.1/24'", "host-bits", "192.0.2.1/24"),
        (
            allow,
            "'db'",
            "'192.0.2.0 255.255.255.0'",
            "bad-netmask",
            "255.255.255.0",
        ),
        (allow, " to='db'", "", "missing-attribute", "allow"),
    ] {
        Compiled::of(document(sound));
        let faults = faults(document(&sound.replace(from, to)));
        assert_eq!(codes(&faults), [code], "{faults}");
        let span = faults.reports().next().unwrap().span.clone();
        assert_eq!(&faults.source().text()[span], marked, "{faults}");
    }
    let misplaced = faults(document(&format!("<rules>{allow}</rules>")));
    assert!(misplaced.to_string().contains("move it out of <rules>"));
}

#[test]
fn ties_and_contradictions_name_both_places() {
    let zones = |second: &str| {
        document(&format!(
            "<zone name='a' ScID='3'><workload unit='a.service'/></zone>\n<zone name='b' ScID='4'><workload {second}/></zone>"
        ))
    };
    let rules = |deny: &str| {
        document(&format!(
            "<allow from='web db' to='db' tcp='80 81'/>\n<deny {deny}/>"
        ))
    };
    for (refused, accepted, code) in [
        (
            zones("unit='a.service'"),
            zones("unit='a.service' user='1'"),
            "workload-tie",
        ),
        (
            rules("from='20 web' to='db' tcp='80-81'"),
            rules("from='web db' to='db' tcp='80'"),
            "grant-and-deny",
        ),
    ] {
        Compiled::of(accepted);
        let faults = faults(refused);
        assert_eq!(codes(&faults), [code]);
        let text = faults.to_string();
        assert!(
            text.starts_with("policy.xml:4:") && text.contains(" at policy.xml:3:"),
            "{text}"
        );
    }
}

#[test]
fn ineffective_rules_cause_warnings() {
    let long = "<rules><network_permission><source_ScID>web</source_ScID><target_ScID>db</target_ScID>\
                <deny>connect</deny></network_permission></rules>";
    for (rules, expected) in [
        (
            "<allow from='web' to='db' tcp='80 443'/><deny from='web' to='db' tcp='1-999'/>",
            &["shadowed-grant"][..],
        ),
        (
            "<allow from='web' to='db' tcp='80 443'/><deny from='web' to='db' tcp='1-99'/>",
            &[],
        ),
        (
            &format!("<allow from='web' to='db' tcp='80'/>{long}"),
            &["shadowed-grant"],
        ),
        (&format!("<allow from='web' to='db' udp='80'/>{long}"), &[]),
        (
            "<allow from='web' to='db outside'/><allow from='web' to='db ::1' udp='53'/>",
            &["repeated-rule"],
        ),
        (
            "<allow from='web' to='db'/><allow from='web' to='db' unix='/a'/>",
            &[],
        ),
        (
            "<zone name='a' ScID='3'><workload user='1'/><workload user='1'/></zone>",
            &["repeated-rule"],
        ),
        (
            "<contexts><context ScID='3' name='a'/></contexts>",
            &["unused-context"],
        ),
        (
            "<contexts><context ScID='3' name='a'/><group name='g'>a</group></contexts><allow from='g db' to='web'/>",
            &[],
        ),
    ] {
        assert_eq!(warned(document(rules)), expected, "{rules}");
    }
}

/// A list of `count` ports, no two of them adjacent.
fn scattered(count: usize) -> String {
    (1..=count).map(|n| format!("{} ", 2 * n)).collect()
}

#[test]
fn a_pair_has_at_most_1024_ranges_of_ports() {
    let adjacent: String = (1..=1000).map(|port| format!("{port} ")).collect();
    for to in ["db", "192.0.2.53"] {
        let rule =
            |ports: &str| format!("<allow from='web' to='{to}' tcp='{ports}' udp='{ports}'/>\n");
        Compiled::of(document(&rule(&adjacent)));
        Compiled::of(document(&rule(&scattered(1024))));
        let faults = faults(document(&(rule(&scattered(1024)) + &rule("9999"))));
        assert_eq!(codes(&faults), ["too-many-ports"]);
        assert!(
            faults
                .to_string()
                .starts_with("policy.xml:4:2: with this rule, web -> "),
            "{faults}"
        );
    }
}

#[test]
fn products_are_refused_before_they_are_expanded() {
    let many = "<contexts><context ScID='100-4000000000' name='many'/></contexts>";
    let addresses: String = (0..250).map(|n| format!("2001:db8::{n:x} ")).collect();
    let paths: String = (0..5000).map(|n| format!("/run/{n} ")).collect();
    for rule in [
        "<allow from='many' to='many'/>".to_owned(),
        "<deny from='outside' to='many' icmp='echo'/>".to_owned(),
        format!(
            "<allow from='web' to='{addresses}' tcp='{}'/>",
            scattered(20_000)
        ),
        format!("<allow from='100-199' to='100-199' unix='{paths}'/>"),
    ] {
        assert_eq!(
            codes(&faults(document(&format!("{many}{rule}")))),
            ["too-many-entries"]
        );
    }
    // Each `from` list is short, but names a group of 50,000 ranges, which are copied for each list.
    let members: String = (50..50_050).map(|n| format!("{} ", 2 * n)).collect();
    let group = many.replace(
        "</contexts>",
        &format!("<group name='g'>{members}</group></contexts>"),
    );
    let lists = "<allow from='g web' to='db'/>".repeat(5000);
    assert!(codes(&faults(document(&(group + &lists)))).contains(&"groups-too-large"));
}

#[test]
fn a_deny_holds_while_systemd_has_the_socket() {
    let zones = "<zone name='x' ScID='70'/><zone name='y' ScID='71'/><zone name='z' ScID='72'/>";
    for path in ["/run/z/main", "/run/z/*"] {
        let policy = Compiled::of(document(&format!(
            "{zones}<allow from='x y' to='z' unix='/run/z/main'/><deny from='y' to='z' unix='{path}'/>"
        )));
        let starts = |client| {
            let (policy, connect) = (policy.policy(), ProcessPermission::UnixConnect);
            let decision = policy.unix_activated(ScId(client), node(1), connect, b"/run/z/main");
            decision.permit
        };
        assert!(starts(70) && !starts(71), "{path}");
    }
}

#[test]
fn a_deny_of_unix_send_keeps_a_datagram_socket_one_way() {
    let allow = "<zone name='x' ScID='70'/><zone name='z' ScID='72'/><allow from='x' to='z' unix='/run/z'/>";
    let deny = "<rules><process_permission><source_ScID>z</source_ScID><target_ScID>x</target_ScID>\
                <deny>unix_send</deny></process_permission></rules>";
    for (more, replies) in [("", true), (deny, false)] {
        let policy = Compiled::of(document(&format!("{allow}{more}")));
        let found = policy
            .policy()
            .unix_replies(ScId(70), node(1), ScId(72), b"/run/z");
        assert_eq!(found, replies, "{more}");
    }
}
