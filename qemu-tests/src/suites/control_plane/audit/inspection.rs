//! Audit levels, the processes and sockets of another node, and captures, which tshark reads with the dissector.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};

use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::images::repository;
use dsi_harness::node::Node;
use dsi_harness::suite::TestResult;
use dsi_harness::{check, check_eq};

use super::{DB_TCP, DB_UDP, WEB, allowed, control, json, machines, serve};
use crate::support::policies::until;
use crate::support::traffic::{V4, V6};

const DEFAULT: &str = "2";

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn list(cluster: &Cluster, command: &str, key: &str) -> Result<Vec<Value>, Failure> {
    let found = json(cluster, &words(command))?;
    Ok(found[key].as_array().cloned().unwrap_or_default())
}

pub(super) fn levels(cluster: &mut Cluster) -> TestResult {
    let [colby, munster, _] = machines(cluster)?;
    let _server = serve(munster, DEFAULT, "other.service", "tcp-server", 7100)?;
    let to = V4.at(munster, 7100);
    // Each sum of these counts is different.
    for (changes, connections) in [
        (&["off --node munster"][..], "1"),
        (&["connections --zone default"], "2"),
        (&["--unset --zone default", "--unset --node munster"], "4"),
    ] {
        for change in changes {
            json(cluster, &words(&format!("audit level {change}")))?;
        }
        let client = ["tcp-client", "--to", &to, "--connections", connections];
        allowed(colby, "", &client)?;
    }
    // Without and with a client port.
    let counts = || -> Result<[u64; 2], Failure> {
        let mut counts = [0; 2];
        for flow in list(cluster, "flows --port 7100", "flows")? {
            let has_port = flow["client_port"].is_u64();
            counts[usize::from(has_port)] += flow["count"].as_u64().unwrap_or(0);
        }
        Ok(counts)
    };
    let waited = until("the flows", || Ok(counts()?.iter().sum::<u64>() >= 6));
    check_eq!(counts()?, [4, 2], "the recorded connections");
    waited
}

pub(super) fn lists(cluster: &mut Cluster) -> TestResult {
    let [colby, munster, _] = machines(cluster)?;
    let to = format!("TCP:{}", V4.at(munster, DB_TCP));
    let client = [
        "dsictl", "run", "--scid", WEB, "--", "socat", "-u", &to, "-",
    ];
    let client = colby.spawn("idle-client", &client)?;
    let mut connection = None;
    until("the connection", || {
        let sockets = list(cluster, "sockets --node munster", "sockets")?;
        let is_it = |it: &Value| {
            it["state"] == "estab" && it["port"] == DB_TCP && it["process"].is_object()
        };
        connection = sockets.into_iter().find(is_it);
        Ok(connection.is_some())
    })?;
    let socket = connection.unwrap_or_default();
    let pointers = "/zone /peer/zone /peer/node /peer/address /process/unit /process/user";
    let shown = words(pointers).into_iter().map(|it| socket.pointer(it));
    let expected = json!(["db", "web", "colby", V4.of(colby), "db.service", "root"]);
    check_eq!(json!(shown.collect::<Vec<_>>()), expected, "{socket}");

    let processes = list(cluster, "ps --node munster", "processes")?;
    let server = processes
        .iter()
        .find(|it| it["pid"] == socket["process"]["pid"]);
    let server = server.cloned().unwrap_or_default();
    check_eq!(server["name"], "db", "{processes:?}");
    let has = |key, text| {
        server[key]
            .as_str()
            .is_some_and(|it: &str| it.contains(text))
    };
    check!(has("program", "/dsi-traffic"), "{server}");
    check!(has("command", "tcp-server --bind"), "{server}");

    // The local forms need no profile, which munster does not have.
    munster.sh("dsictl ps")?.ok()?.says("db.service")?;
    let local = munster.sh("dsictl sockets | tr -s ' '")?.ok()?;
    local.says(&format!("tcp listen [::]:{DB_TCP} db - -"))?;
    colby.sh("dsictl sockets")?.ok()?.says("db@2")?;
    client.stop()?;
    Ok(())
}

/// Sends a marker from a zone to an echo server, and waits until it comes back.
fn echo(node: &Node, zone: &str, to: &str, marker: &str) -> TestResult {
    let to = format!("{to},readbytes={}", marker.len());
    let client = [
        "dsictl", "run", "--scid", zone, "--", "socat", "-t170", "-", &to,
    ];
    node.command(&client)
        .stdin(marker)
        .run()?
        .ok()?
        .says(marker)
        .map(drop)
}

/// The interface, direction, protocols, ScID and SnID of the labelled packets in a capture.
pub(super) fn labels(node: &Node, capture: &[u8]) -> Result<BTreeSet<String>, Failure> {
    let failed = |error| Failure::new(format!("running tshark: {error}"));
    let file = node.dir().join("zone.pcapng");
    std::fs::write(&file, capture).map_err(failed)?;
    let dissector = repository().join("dsictl/wireshark/dsi.lua");
    let fields = "frame.interface_name frame.packet_flags_direction ip.proto ipv6.dstopts.nxt dsi_label.scid dsi_label.snid";
    let output = Command::new("tshark")
        .arg(format!("-Xlua_script:{}", dissector.display()))
        .args(["-n", "-Y", "dsi_label", "-T", "fields", "-r"])
        .arg(file)
        .args(words(fields).into_iter().flat_map(|field| ["-e", field]))
        .output()
        .map_err(failed)?;
    check!(output.status.success(), "tshark failed: {output:?}");
    let lines = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok(lines.lines().map(|it| words(it).join(" ")).collect())
}

pub(super) fn capture(cluster: &mut Cluster) -> TestResult {
    let [colby, munster, _] = machines(cluster)?;
    let _server = serve(munster, DEFAULT, "other.service", "tcp-server", 7101)?;
    let tcp = |port| format!("TCP:{}", V4.at(munster, port));
    let udp = format!("UDP:{}", V6.at(munster, DB_UDP));
    let markers = ["first-of-web", "of-another-zone", "last-of-web"];
    let command = |zone: &str| {
        format!(
            "dsictl capture --zone {zone} --node colby munster --duration 1h --reason ticket-{zone} -o /tmp/{zone}.pcapng"
        )
    };
    let record = |zone: &str, is_complete: &dyn Fn(&[u8]) -> bool| -> Result<Vec<u8>, Failure> {
        let capture = colby.spawn(&format!("capture-{zone}"), &words(&command(zone)))?;
        capture.wait_line("capturing zone")?;
        echo(colby, WEB, &tcp(DB_TCP), markers[0])?;
        echo(colby, DEFAULT, &tcp(7101), markers[1])?;
        echo(colby, WEB, &udp, markers[2])?;
        let file = format!("/tmp/{zone}.pcapng");
        until("the last packets", || Ok(is_complete(&colby.read(&file)?)))?;
        check_eq!(capture.stop()?, Some(0), "{}", capture.output()?);
        colby.read(&file)
    };

    // Only the label identifies the echo of a marker. tshark fails on a half-written packet.
    let last_echo = "colby 0x00000001 17 20 2";
    let web = record("web", &|file| {
        count(file, markers[2]) >= 2 && labels(colby, file).is_ok_and(|it| it.contains(last_echo))
    })?;
    let holds = |file: &[u8]| markers.map(|marker| count(file, marker) > 0);
    check_eq!(
        holds(&web),
        [true, false, true],
        "the markers in web's capture"
    );
    let expected = [
        last_echo,
        "colby 0x00000001 6 20 2",
        "colby 0x00000002 17 10 1",
        "colby 0x00000002 6 10 1",
    ];
    let mut found = labels(colby, &web)?;
    // The kernel may acknowledge the end of a connection itself.
    found.retain(|label| !label.ends_with(" 6 0 2"));
    check_eq!(found, BTreeSet::from(expected.map(str::to_owned)), "labels");
    // The marker and its echo, on both nodes.
    let other = record("default", &|file| count(file, markers[1]) >= 4)?;
    check_eq!(
        holds(&other),
        [false, true, false],
        "the markers in default's capture"
    );

    let control = control(cluster)?;
    let add = "admin add olga --role operate --out /root/olga.token";
    control.dsictl(cluster, &words(add))?.ok()?;
    let olga = "export DSI_PROFILE=/root/olga;";
    let join = format!("{olga} dsictl admin join --token-file /root/olga.token");
    colby.sh(&join)?.ok()?;
    let refused = colby.sh(&format!("{olga} {}", command("db")))?;
    refused.exits_with(5)?.says("security-officer")?;
    let journal = control
        .dsictl(cluster, &["--json", "journal", "ls"])?
        .ok()?;
    let entries = journal
        .stdout
        .lines()
        .flat_map(serde_json::from_str::<Value>);
    let captures = entries.filter(|entry| entry["does"] == "Capture");
    let captures = captures.map(|it| json!([it["with"]["reason"], it["refused"].is_string()]));
    let expected = json!([
        ["ticket-web", false],
        ["ticket-default", false],
        [null, true]
    ]);
    check_eq!(captures.collect::<Value>(), expected, "the journal");
    Ok(())
}

fn count(file: &[u8], marker: &str) -> usize {
    let windows = file.windows(marker.len());
    windows.filter(|it| *it == marker.as_bytes()).count()
}
