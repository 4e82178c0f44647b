// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `audit level`, `ps --node`, `sockets` and `capture`, with a real server and real managers. tshark reads the captures.

#[path = "../../../smd/tests/integration/support/inspection.rs"]
mod module;

use std::{
    fs,
    net::{IpAddr, TcpListener},
    os::{
        fd::AsRawFd as _,
        unix::fs::{MetadataExt as _, PermissionsExt as _},
    },
    path::Path,
    process::{Child, Command, Stdio},
    sync::Arc,
};

use dsi_enrolment::token::{JoinToken, Joining};
use dsi_netlink::{CapturedPacket, Level, NetlinkError, SocketEntry, TaskEntry};
use dsi_node::inspection::Inspect;
use dsi_testing::block_until;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use smd::kernel::{Events, Kernel, KernelAccess};
use smd::membership::identity::join::{JoinOptions, join};
use smd::store::directory::Directory;
use tokio_util::sync::CancellationToken;

use self::module::FakeInspection;
use crate::{
    admin::Administrator,
    common::{
        Run, command, example,
        world::{Temper, World},
    },
};

/// A fake kernel module that supports only inspection.
struct Access(FakeInspection);

impl KernelAccess for Access {
    fn open(&self) -> Result<Box<dyn Kernel>, NetlinkError> {
        Err(NetlinkError::ModuleNotLoaded)
    }

    fn subscribe(&self) -> Result<Box<dyn Events>, NetlinkError> {
        Err(NetlinkError::ModuleNotLoaded)
    }

    fn inspect(&self) -> Result<Box<dyn Inspect>, NetlinkError> {
        Ok(Box::new(self.0.clone()))
    }
}

/// A server whose policy names ScID 10 `phonemania`, and ScID 20 `ringbell`.
fn world() -> World {
    let world = World::start();
    let policy = example("two-operators.xml");
    world.dsictl(&["policy", "apply", &policy]).ends(0);
    world
}

/// Enrols a node and runs its manager until the test's `World` is dropped.
fn node(world: &World, name: &str, snid: u8) -> FakeInspection {
    let made = world.dsictl(&["node", "join-token", name, "--snid", &snid.to_string()]);
    let token = JoinToken::read(&made.ends(0).stdout, Joining::Node).unwrap();
    let module = FakeInspection::default();
    let config = dsi_node::config::Config {
        directory: world.cluster.first.directory.with_file_name(name),
        metrics: None,
        servers: None,
        revocation_port: 0,
        relay_listen: None,
        relay: None,
        addresses: dsi_node::config::AddressSettings::default(),
        identity: dsi_node::config::IdentitySettings::default(),
    };
    let manager = world.runtime.block_on(async {
        let options = JoinOptions::at(&[IpAddr::from([192, 0, 2, snid])]);
        let directory = Directory::new(&config.directory);
        join(&directory, &token, &options).await.unwrap();
        let access = Arc::new(Access(module.clone()));
        let timing = smd::runtime::time::Timing::default();
        smd::driver::Manager::build(&config, access, timing).await
    });
    let run = manager.unwrap().run(CancellationToken::new(), || {});
    world.runtime.spawn(run);
    world.poll(&["ps", "--node", name], |run| run.code == 0);
    module
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn journal(world: &World, method: &str) -> Vec<Value> {
    let listed = world.dsictl(&["--json", "journal", "ls"]).ends(0).stdout;
    let entries = listed.lines().map(|it| serde_json::from_str(it).unwrap());
    entries.filter(|it: &Value| it["does"] == method).collect()
}

#[test]
fn audit_levels_are_set_shown_journalled_and_unset() {
    let world = world();
    let munster = node(&world, "munster", 1);
    let level = |rest: &str| world.dsictl(&words(&format!("audit level {rest}")));
    let shown = |rest: &str| words(&level(rest).ends(0).stdout)[3..].join(" ");
    assert_eq!(shown(""), "* * flows");
    level("connections --zone phonemania").ends(0);
    level("off --node 1 --zone 20").ends(0);
    let zones = vec![(10, Level::Connections), (20, Level::Off)];
    assert_eq!(munster.lock().levels, Some((Level::Flows, zones)));
    assert_eq!(shown("--zone ringbell"), "* * flows munster ringbell off");
    assert_eq!(
        level("--json").ends(0).json()["settings"][1],
        json!({"node": null, "scid": 10, "zone": "phonemania", "level": "connections"})
    );
    let entry = &journal(&world, "SetAuditLevel")[1]["with"];
    assert_eq!(
        *entry,
        json!({"level": "off", "node": "munster", "scid": "20"})
    );

    assert!(
        level("off --zone nope")
            .ends(2)
            .stderr
            .contains("no zone `nope`")
    );
    assert!(level("off --zone 0").ends(2).stderr.contains("reserved"));
    assert!(level("off --node nope").ends(1).stderr.contains("`nope`"));
    level("loud").ends(2);
    let reader = Administrator::join(&world, "reader", "read");
    reader.dsictl(&["audit", "level"]).ends(0);
    reader.dsictl(&["audit", "level", "off"]).ends(5);
    assert_eq!(
        shown("--unset --zone ringbell --node munster"),
        "* * flows * phonemania connections"
    );
}

#[test]
fn processes_and_sockets_of_another_node_have_their_names() {
    let world = world();
    let munster = node(&world, "munster", 1);
    let _old = world.join("colby", 2, Temper::Willing);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let inode = fs::metadata(format!("/proc/self/fd/{}", listener.as_raw_fd()));
    let pid = std::process::id();
    let gone = i32::MAX.unsigned_abs();
    munster.lock().tasks = [pid, gone].map(|pid| TaskEntry { pid, scid: 10 }).into();
    munster.lock().sockets = vec![SocketEntry {
        protocol: 6,
        state: 1,
        local: "192.0.2.1:8800".parse().unwrap(),
        peer: Some("[2001:db8::2]:40000".parse().unwrap()),
        inode: inode.unwrap().ino(),
        scid: 10,
        peer_scid: 20,
        peer_snid: 2,
    }];
    let program = std::env::current_exe().unwrap().display().to_string();

    let listed = world
        .dsictl(&words("--json ps --node munster"))
        .ends(0)
        .json();
    let [own, gone] = [0, 1].map(|index| &listed["processes"][index]);
    assert_eq!(
        (&own["pid"], &own["name"]),
        (&json!(pid), &json!("phonemania"))
    );
    assert_eq!(own["program"], program);
    assert_eq!(own["uid"], uzers::get_current_uid());
    assert!(
        own["command"].as_str().unwrap().contains("command-"),
        "{own}"
    );
    assert_eq!(
        (&gone["command"], &gone["uid"]),
        (&json!("-"), &Value::Null)
    );

    let listed = world.dsictl(&words("sockets --node 1")).ends(0).stdout;
    let row = words(listed.lines().nth(1).unwrap());
    let expected = "tcp estab 192.0.2.1:8800 phonemania [2001:db8::2]:40000 ringbell@colby";
    assert_eq!(row[..6], words(expected));
    assert_eq!([row[6], row[9]], [pid.to_string(), program]);

    let refused = world.dsictl(&words("sockets --node colby")).ends(1);
    assert!(
        refused.stderr.contains("module is not loaded"),
        "{refused:?}"
    );
}

/// The label of docs/internals/wire-format.md's example, without the option's type and length.
const LABEL: &str = "10 05 0000 0001 0000000a 6e06f52076dd0251";

/// A UDP packet with these IPv4 options.
fn ipv4(options: &str) -> Vec<u8> {
    let words = 5 + from_hex(options).len() / 4;
    let length = 4 * words + 8;
    from_hex(&format!(
        "4{words:x}00 {length:04x} 0000 0000 4011 0000 c0000201 c0000202 {options} 9c40 2261 0008 0000"
    ))
}

/// A UDP packet with an IPv6 destination option.
fn ipv6(option: &str) -> Vec<u8> {
    let address = "20010db8 00000000 00000000 00000001";
    from_hex(&format!(
        "60000000 0020 3c 40 {address} {address} 11 02 0100 {option} 9c40 2261 0008 0000"
    ))
}

fn from_hex(text: &str) -> Vec<u8> {
    hex::decode(text.replace(' ', "")).unwrap()
}

fn packet(outgoing: bool, data: Vec<u8>) -> CapturedPacket {
    CapturedPacket {
        time_ns: 1_700_000_000_123_456_789,
        outgoing,
        length: data.len() as u32,
        data,
    }
}

/// One line of fields for each packet, as tshark with the dissector shows them.
fn tshark(file: &Path, fields: &str) -> Vec<String> {
    let dissector = concat!(
        "lua_script:",
        env!("CARGO_MANIFEST_DIR"),
        "/wireshark/dsi.lua"
    );
    let mut tshark = Command::new("tshark");
    tshark.args(["-n", "-X", dissector, "-Tfields", "-Eseparator=|", "-r"]);
    let fields = words(fields).into_iter().flat_map(|field| ["-e", field]);
    let output = tshark.arg(file).args(fields).output();
    let run = Run::from(output.expect("tshark is installed; see scripts/setup")).ends(0);
    run.stdout.lines().map(str::to_owned).collect()
}

fn start_capture(world: &World, arguments: &str) -> Child {
    let line =
        format!("--json capture --zone phonemania --duration 1h --reason ticket {arguments}");
    command(&words(&line))
        .env("DSI_PROFILE", &world.cluster.profile_directory)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

#[test]
fn interrupted_capture_is_a_valid_private_file_whose_labels_the_dissector_shows() {
    let world = world();
    let (munster, colby) = (node(&world, "munster", 1), node(&world, "colby", 2));
    let file = world.cluster.file("zone.pcapng");
    let arguments = format!("--node munster colby -o {}", file.display());
    let child = start_capture(&world, &arguments);
    block_until("the nodes capture", || {
        munster.lock().capture == Some((10, 0))
    });
    let entry = json!({
        "scid": "10", "nodes": "colby,munster", "duration_ms": "3600000", "max_bytes": "104857600", "reason": "ticket",
    });
    assert_eq!(journal(&world, "Capture")[0]["with"], entry);

    let holds = |data: &[u8]| {
        let written = fs::read(&file).unwrap();
        written.windows(data.len()).any(|window| window == data)
    };
    let translated = ipv6("1e12 13 05 2260 ffff fffffffe 6e06f52076dd0251");
    colby
        .lock()
        .packets
        .push_back(packet(false, translated.clone()));
    block_until("colby's packet is written", || holds(&translated));
    // An SCTP packet with a COOKIE ACK, whose label has the stream flag.
    let sctp = format!(
        "4a00 0038 0000 0000 4084 0000 c0000201 c0000202 9e14 11{} 9c40 0f1c 00000001 00000000 0b00 0004",
        &LABEL[2..]
    );
    colby
        .lock()
        .packets
        .push_back(packet(false, from_hex(&sctp)));
    block_until("colby's SCTP packet is written", || holds(&from_hex(&sctp)));
    let options = [
        format!("9e14 {LABEL}"),
        format!("01010101 9e14 {LABEL}"),
        format!("c814 {LABEL}"),
        format!("01010101 c814 {LABEL}"),
        "9e04 1005".to_owned(),
        String::new(),
    ];
    munster.lock().lost = 3;
    let packets = options.iter().map(|options| packet(true, ipv4(options)));
    munster.lock().packets.extend(packets);
    block_until("munster's packets are written", || holds(&ipv4("")));
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let summary = Run::from(child.wait_with_output().unwrap()).ends(0).json();
    assert_eq!(summary["ended"], "interrupted");
    let totals = json!({"node": "munster", "packets": 6, "lost": 3});
    assert_eq!(summary["nodes"][1], totals);
    block_until("the nodes stop", || munster.lock().capture.is_none());

    let mode = fs::metadata(&file).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let stream = tshark(&file, "sctp.dstport dsi_label.flags.stream dsi_label.scid");
    // Newer versions of tshark spell a flag as a word.
    assert_eq!(stream[1].replace("True", "1"), "3868|1|10");
    let fields = "frame.interface_name frame.packet_flags_direction udp.dstport dsi_label.option dsi_label.scid \
                  dsi_label.snid dsi_label.epoch dsi_label.port _ws.lua.error";
    let expected = [
        "colby|0x00000001|8801|30|4294967294|65535|5|8800|",
        "colby|0x00000001||158|10|1|5||",
        "munster|0x00000002|8801|158|10|1|5||",
        "munster|0x00000002|8801|158|10|1|5||",
        "munster|0x00000002|8801|200|10|1|5||",
        "munster|0x00000002|8801||||||",
        "munster|0x00000002|8801|158|||||",
        "munster|0x00000002|8801||||||",
    ];
    let shown = tshark(&file, &format!("frame.time_epoch {fields}"));
    assert_eq!(
        shown,
        expected.map(|it| format!("1700000000.123456789|{it}"))
    );
    // The last pcapng block has node munster's packet counts, `isb_ifrecv` and `isb_ifdrop`.
    let statistics =
        from_hex("0400 0800 0900000000000000 0500 0800 0300000000000000 00000000 34000000");
    assert!(fs::read(&file).unwrap().ends_with(&statistics));

    let again = Run::from(
        start_capture(&world, &arguments)
            .wait_with_output()
            .unwrap(),
    );
    assert!(again.ends(2).stderr.contains("exists"));
    assert!(holds(&translated));
}

#[test]
fn capture_into_a_pipe_ends_at_its_size_or_with_its_reader() {
    let world = world();
    let munster = node(&world, "munster", 1);
    let send = || {
        munster
            .lock()
            .packets
            .extend(vec![packet(true, ipv4("")); 20])
    };
    send();
    // Each packet takes 72 bytes of the capture's size limit.
    let child = start_capture(&world, "--node munster --max-size 1kB -o -");
    let output = child.wait_with_output().unwrap();
    let summary: Value = serde_json::from_slice(&output.stderr).unwrap();
    assert_eq!(summary["ended"], "max-size");
    let file = world.cluster.file("piped.pcapng");
    fs::write(&file, output.stdout).unwrap();
    assert_eq!(tshark(&file, "udp.dstport"), ["8801"; 13]);

    block_until("the node stops", || munster.lock().capture.is_none());
    let mut child = start_capture(&world, "--node munster -o -");
    drop(child.stdout.take());
    block_until("dsictl exits", || {
        send();
        child.try_wait().unwrap().is_some()
    });
    assert!(child.wait().unwrap().success());
    block_until("the node stops", || munster.lock().capture.is_none());
}

#[test]
fn only_a_security_officer_may_capture() {
    let world = world();
    node(&world, "munster", 1);
    let file = world.cluster.file("zone.pcapng");
    let line = "capture --zone 10 --node munster --duration 100ms --reason ticket -o";
    let arguments = [words(line), vec![file.to_str().unwrap()]].concat();
    let operator = Administrator::join(&world, "olga", "read,operate,policy");
    let refused = operator.dsictl(&arguments).ends(5);
    assert!(refused.stderr.contains("security-officer"), "{refused:?}");
    assert!(!file.exists());
    let officer = Administrator::join(&world, "sam", "security-officer");
    let done = officer.dsictl(&arguments).ends(0);
    assert!(
        done.stdout.contains("munster: 0 packets, 0 lost"),
        "{done:?}"
    );
    let entries = journal(&world, "Capture");
    let outcomes = entries
        .iter()
        .map(|it| (it["by"].as_str(), it["refused"].is_string()));
    assert!(
        outcomes.eq([(Some("olga"), true), (Some("sam"), false)]),
        "{entries:?}"
    );
}
