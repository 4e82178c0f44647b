// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `policy can`, `test`, `diff` and `learn` with the short form and with large groups, without a cluster.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::{Run, command, dsictl};

const ZONES: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="permissive">
  <zone name="web" ScID="10"><workload unit="nginx.service"/></zone>
  <zone name="db" ScID="20"><workload unit="postgresql@*.service"/><workload path="/opt/dump" user="900"/></zone>
</DSP>
"#;

const RULES: &str = r#"  <allow id="queries" from="web" to="db" tcp="5432" udp="53" unix="/run/postgresql/*"/>
  <allow from="web" to="192.0.2.53" udp="53"/>
"#;

/// Files in a temporary directory.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> String {
        let path = self.0.path().join(name);
        fs::write(&path, bytes).unwrap();
        path.display().to_string()
    }

    /// Writes a policy with the two zones of `ZONES` and the elements in `more`.
    fn policy(&self, name: &str, more: &str) -> String {
        self.write(name, ZONES.replace("</DSP>", &format!("{more}</DSP>")))
    }

    fn events(&self, events: &[Value]) -> String {
        let lines: Vec<String> = events.iter().map(Value::to_string).collect();
        self.write("events.jsonl", lines.join("\n"))
    }
}

#[track_caller]
fn shows(run: &Run, texts: &[&str]) {
    for text in texts {
        assert!(run.stdout.contains(text), "{text}\nin\n{}", run.stdout);
    }
}

#[test]
fn expectations_name_ports_replies_paths_and_workloads() {
    let files = Files::new();
    let policy = files.policy("policy.xml", RULES);
    let expectations = "\u{feff}\
allow web network:connect db port 5432
deny  web network:connect db port 5433
deny  db network:connect web
allow db network:connect db
ALLOW web Network:Send\u{a0}db PORT 53
allow db reply web from port 53
deny  db reply web from port 54
deny  db network:send web from port 53
allow outside:192.0.2.53 reply web from port 53
deny  outside:192.0.2.53 network:send web
allow web unix_connect db path /var/run/postgresql/.s.PGSQL.5432
deny  web unix_connect db path /tmp/.s.PGSQL.5432
allow web unix_send default path /run/systemd/journal/socket
deny  web unix_connect default path /run/systemd/private
allow web chroot
deny  web sys_admin
allow default start unit nginx.service becomes web
allow default start unit postgresql@17-main.service becomes db
allow default start unit cron.service user 900 path /opt/dump becomes db
deny  default start unit cron.service user 901 path /opt/dump
allow default start unit cron.service path /bin/sh becomes default
";
    let utf16: Vec<u8> = expectations
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    for bytes in [expectations.as_bytes(), &utf16] {
        let file = files.write("policy.expect", bytes);
        let mut test = command(&["policy", "test", "--policy", "-", &file]);
        let run = Run::from(
            test.stdin(fs::File::open(&policy).unwrap())
                .output()
                .unwrap(),
        );
        assert_eq!(run.ends(0).stdout, "<stdin>: 21 passed, 0 failed\n");
    }
}

#[test]
fn answers_name_the_zone_that_implies_a_grant_and_each_case_that_is_left_open() {
    let files = Files::new();
    let policy = files.policy("policy.xml", RULES);
    let can = |question: &str| {
        let words: Vec<&str> = question.split(' ').collect();
        dsictl(&[&["policy", "can", "--policy", &policy], &words[..]].concat())
    };
    shows(&can("web bind web").ends(0), &["allowed by zone \"web\" ("]);
    shows(
        &can("web network:connect db").ends(1),
        &[
            "web -> db port 5432: allowed by allow \"queries\"",
            "web -> db port any but 5432: denied",
        ],
    );
    shows(
        &can("web unix_connect db").ends(1),
        &[
            "depends: ",
            "path /run/postgresql/*: allowed",
            "any other path: denied",
        ],
    );
    shows(
        &can("default start --unit nginx.service").ends(0),
        &["it runs in web, by workload ("],
    );
    shows(
        &can("default start --unit cron.service").ends(1),
        &[
            "path /opt/dump, unit cron.service, user 900: it runs in db",
            "it stays default",
        ],
    );
    shows(
        &can("web unix_connect default --path /run/systemd/private").ends(1),
        &[
            r#"<allow from="web" to="default" unix="/run/systemd/private"/>"#,
            "WARNING: ",
        ],
    );
    for (question, error) in [
        ("web unix_connect db --path db.sock", "db.sock is n"),
        ("default start --path dump", "not the absolute path"),
        ("web signal db --path /run/a", "unexpected path"),
        ("web start", "web is not a valid subject for start"),
    ] {
        let run = can(question).ends(2);
        assert!(run.stderr.contains(error), "{run:?}");
    }
}

#[test]
fn a_difference_lists_encryption_and_the_perimeter() {
    let files = Files::new();
    let text =
        fs::read_to_string(files.policy("before.xml", "<allow from='web' to='db'/>")).unwrap();
    let text = text.replace("mode=", "encryption='optional' mode=");
    let before = files.write("before.xml", text.clone());
    let text = text
        .replace("to='db'", "to='db' encryption='required'")
        .replace("mode=", "perimeter='closed' mode=");
    let after = files.write("after.xml", text);
    shows(
        &dsictl(&["policy", "diff", &before, &after]).ends(1),
        &[
            "! perimeter is closed, was open",
            "~ traffic of web, db between nodes must now use the tunnel (encryption)\n",
        ],
    );
}

#[test]
fn a_difference_lists_ports_replies_paths_workloads_and_kernel_sockets() {
    let files = Files::new();
    let sends = "<rules><network_permission><source_ScID>web</source_ScID><target_ScID>db</target_ScID>\
                 <port>53</port><grant>send</grant></network_permission></rules>";
    let before = files.policy("before.xml", sends);
    let text = fs::read_to_string(files.policy("after.xml", RULES)).unwrap();
    let text = text
        .replace("nginx", "caddy")
        .replace("mode=", "kernel_sockets=\"exempt\" mode=");
    let after = files.write("after.xml", text);
    let run = dsictl(&["policy", "diff", &before, &after]).ends(1);
    shows(
        &run,
        &[
            "! kernel_sockets is exempt, was default",
            "~ processes (unit caddy.service) now run in web instead of default (workload)\n",
            "~ processes (unit nginx.service) now run in default instead of web (workload)\n",
            "+ web may now unix_connect, unix_send processes of db at /run/postgresql/* (process)\n",
            "+ web may now connect to db port 5432 (network)\n",
            "+ db port 53 may now reply to web (network)\n",
        ],
    );
    assert!(!run.stdout.contains("send datagrams to db"), "{run:?}");
}

#[test]
fn a_range_is_reported_as_a_range() {
    let files = Files::new();
    let range = r#"<contexts><context ScID="1000-1299" name="t"/></contexts>"#;
    let before = files.policy("before.xml", range);
    let after = files.policy(
        "after.xml",
        &format!(r#"{range}<allow from="t" to="t" tcp="80"/>"#),
    );
    let run = dsictl(&["policy", "diff", &before, &after]).ends(1);
    shows(
        &run,
        &["+ t (ScIDs 1000-1299) may now connect to t (ScIDs 1000-1299) port 80 (network)\n"],
    );
    assert_eq!(run.stdout.lines().count(), 4);
    let json = dsictl(&["--json", "policy", "diff", &before, &after])
        .ends(1)
        .json();
    let change = &json["changes"][0];
    assert_eq!(change["source"], json!({ "scid": 1000 }));
    assert_eq!(
        change["targets"],
        json!({ "ranges": [[1000, 1299]], "name": "t" })
    );
    assert_eq!(
        (&change["pairing"], &change["pairs"]),
        (&json!("all"), &json!(90_000))
    );
}

const OUTSIDE: u32 = u32::MAX;

/// A packet that permissive mode let pass, from a zone and port to another.
fn packet(protocol: &str, (sscid, from): (u32, u32), (tscid, to): (u32, u32)) -> Value {
    let node = |scid: u32| if scid == OUTSIDE { 0 } else { scid / 10 };
    let address = |scid: u32| {
        if scid == OUTSIDE {
            "192.0.2.7"
        } else {
            "10.0.0.1"
        }
    };
    json!({
        "reason": if sscid == OUTSIDE { "no-label" } else { "no-permission" }, "class": "network",
        "permission": if protocol == "tcp" { "connect" } else { "send" }, "protocol": protocol,
        "hook": "socket_sock_rcv_skb",
        "sscid": sscid, "ssnid": node(sscid), "source_address": address(sscid), "source_port": from,
        "tscid": tscid, "tsnid": node(tscid), "target_address": address(tscid), "target_port": to,
    })
}

/// Both directions of a flow.
fn exchange(protocol: &str, client: (u32, u32), server: (u32, u32)) -> [Value; 2] {
    [
        packet(protocol, client, server),
        packet(protocol, server, client),
    ]
}

fn local(class: &str, permission: &str, tscid: u32, path: &str) -> Value {
    json!({
        "reason": "no-permission", "class": class, "permission": permission, "path": path,
        "sscid": 10, "ssnid": 1, "tscid": tscid, "tsnid": 1,
    })
}

/// Runs `policy learn`, and returns its JSON and the proposed rules without their comments.
fn learned(policy: &str, events: &str) -> (Value, Vec<String>) {
    let json = dsictl(&[
        "--json",
        "policy",
        "learn",
        "--dangerous",
        "--policy",
        policy,
        events,
    ])
    .ends(0)
    .json();
    let rules = json["rules"].as_array().unwrap().iter();
    let bare = |rule: &Value| {
        let (head, rest) = rule["xml"]
            .as_str()
            .unwrap()
            .split_once(" comment=\"")
            .unwrap();
        head.to_owned() + rest.split_once('"').unwrap().1
    };
    let rules = rules.map(bare).collect();
    (json, rules)
}

#[test]
fn learning_proposes_the_ports_of_servers_and_never_those_of_clients() {
    let files = Files::new();
    let policy = files.policy("policy.xml", "");
    let mut high = [40003, 40004]
        .map(|port| exchange("tcp", (10, port), (20, 50051)))
        .concat();
    // The clock of the client's node is behind, so the reply is recorded before the request.
    high.reverse();
    let events = [
        &exchange("tcp", (10, 40000), (20, 5432))[..],
        &exchange("udp", (10, 40001), (20, 53)),
        &exchange("udp", (10, 700), (20, 2049)),
        &exchange("udp", (10, 40002), (OUTSIDE, 123)),
        &exchange("udp", (OUTSIDE, 40005), (20, 53)),
        &exchange("tcp", (OUTSIDE, 40006), (10, 443)),
        &high,
        // A reply without a request.
        &[packet("udp", (20, 161), (10, 40007))],
    ];
    let events = files.events(&events.concat());
    let (json, rules) = learned(&policy, &events);
    assert_eq!(
        rules,
        [
            r#"<allow from="192.0.2.7" to="db" udp="53"/>"#,
            r#"<allow from="192.0.2.7" to="web" tcp="443"/>"#,
            r#"<allow from="web" to="192.0.2.7" udp="123"/>"#,
            r#"<allow from="web" to="db" tcp="5432 50051" udp="53 2049"/>"#,
        ]
    );
    assert_eq!(json["seen"]["replies"], 4);
    assert_eq!(json["left_out"].as_array().unwrap().len(), 1, "{json}");
    assert_eq!(json["left_out"][0]["what"], "db network:send web");
    // With the learned policy, the same events lead to no further rules.
    let policy = files.write("learned.xml", json["document"].as_str().unwrap());
    assert_eq!(learned(&policy, &events).1, [""; 0]);
}

#[test]
fn learning_adds_both_forms_in_the_encoding_of_the_document_and_warns_of_systemd() {
    let files = Files::new();
    let utf16 =
        |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_be_bytes).collect() };
    let text = format!("\u{feff}{}", ZONES.replace('\n', "\r\n"));
    let policy = files.write("policy.xml", utf16(&text));
    let events = files.events(&[
        local("process", "unix_connect", 2, "/run/systemd/private"),
        local("process", "unix_connect", 2, "/var/run/a.sock"),
        local("process", "unix_send", 2, "@b"),
        local("process", "unix_connect", 2, "/run/*"),
        local("process", "signal", 2, ""),
        local("system", "bpf", 0, ""),
    ]);
    let (json, mut rules) = learned(&policy, &events);
    assert!(
        rules.remove(1).starts_with("<process_permission>"),
        "{json}"
    );
    assert_eq!(
        rules,
        [
            r#"<allow from="web" to="default" unix="/run/a.sock @b"/>"#,
            r#"<allow from="web" to="default" unix="/run/systemd/private"/>"#,
            r#"<allow from="web" kernel="bpf"/>"#,
        ]
    );
    let is_marked = |n: usize| json["rules"][n]["warning"].is_string();
    assert_eq!([0, 1, 2, 3].map(is_marked), [false, false, true, true]);
    assert_eq!(
        json["left_out"][0]["why"],
        "no rule can match only this socket"
    );

    let output = command(&[
        "policy",
        "learn",
        "--dangerous",
        "--policy",
        &policy,
        &events,
    ])
    .output()
    .unwrap();
    let xml = |n: usize| json["rules"][n]["xml"].as_str().unwrap();
    let added = format!(
        "  {}\r\n  {}\r\n  {}\r\n  <rules>\r\n    {}\r\n  </rules>\r\n</DSP>",
        xml(0),
        xml(2),
        xml(3),
        xml(1)
    );
    assert_eq!(output.stdout, utf16(&text.replace("</DSP>", &added)));
    assert!(String::from_utf8_lossy(&output.stderr).contains("WARNING: "));

    let plain = |zone| {
        dsictl(&[
            "--json", "policy", "learn", "--zone", zone, "--policy", &policy, &events,
        ])
    };
    let json = plain("web").ends(0).json();
    let count = |name: &str| json[name].as_array().unwrap().len();
    assert_eq!((count("rules"), count("withheld")), (2, 2));
    assert!(
        plain("wob")
            .ends(2)
            .stderr
            .contains("declares no zone `wob`")
    );
}

#[test]
fn a_port_scan_does_not_overflow_the_image() {
    let files = Files::new();
    let scan: Vec<Value> = (1..=100)
        .map(|n| packet("tcp", (10, 40000), (20, 2 * n)))
        .collect();
    let (json, rules) = learned(&files.policy("policy.xml", ""), &files.events(&scan));
    assert_eq!(
        (rules.len(), &json["left_out"][0]["times"]),
        (1, &json!(52))
    );
}
