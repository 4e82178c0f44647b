// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy infer` proposes a valid policy that grants each service only what it is known to need, changes only
//! with the installation, and keeps an existing policy's bytes.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Path, PathBuf},
    process::Command,
};

mod accounts;
mod files;
mod recipes;
mod strict;

use crate::common::{Run, command, dsictl};

/// A made-up root file system for `policy infer` to examine.
struct System {
    directory: tempfile::TempDir,
}

impl System {
    fn new() -> Self {
        let system = Self {
            directory: tempfile::tempdir().unwrap(),
        };
        system.write("var/lib/dpkg/status", "");
        system.write("proc/sys/net/ipv4/ip_local_port_range", "32768\t60999\n");
        system
    }

    fn path(&self, path: &str) -> PathBuf {
        self.directory.path().join(path)
    }

    fn write(&self, path: &str, content: &str) {
        let path = self.path(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn append(&self, path: &str, content: &str) {
        let before = fs::read_to_string(self.path(path)).unwrap_or_default();
        self.write(path, &(before + content));
    }

    fn link(&self, target: &str, path: &str) {
        let path = self.path(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        symlink(target, path).unwrap();
    }

    /// Installs a package with these files.
    fn package(&self, name: &str, fields: &str, files: &[(&str, &str)]) {
        self.append(
            "var/lib/dpkg/status",
            &format!("Package: {name}\nStatus: install ok installed\n{fields}Architecture: amd64\nVersion: 1.0\nDescription: x\n more\n\n"),
        );
        let list: String = files.iter().map(|(path, _)| format!("/{path}\n")).collect();
        self.write(&format!("var/lib/dpkg/info/{name}.list"), &list);
        for (path, content) in files {
            self.write(path, content);
        }
    }

    /// Installs a package of one service that executes one program.
    fn service(&self, name: &str, settings: &str) {
        let program = format!("usr/sbin/{name}");
        let unit =
            format!("[Unit]\nDescription={name}\n[Service]\nExecStart=/{program} -D\n{settings}");
        self.package(
            name,
            "Priority: optional\n",
            &[
                (&program, "\x7fELF..."),
                (&format!("lib/systemd/system/{name}.service"), &unit),
            ],
        );
    }

    /// Adds a process to the made-up `/proc`, with its systemd unit and its sockets' inodes.
    fn process(&self, pid: u32, unit: &str, inodes: &[u32]) {
        self.write(
            &format!("proc/{pid}/cgroup"),
            &format!("0::/system.slice/{unit}\n"),
        );
        for (n, inode) in inodes.iter().enumerate() {
            self.link(&format!("socket:[{inode}]"), &format!("proc/{pid}/fd/{n}"));
        }
    }

    /// Sockets by address, port and inode, as `/proc/net/tcp` (state 0A: listening) or `udp` has them.
    fn sockets(&self, table: &str, sockets: &[(&str, u16, &str, u32)]) {
        let mut text = String::from(
            "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n",
        );
        for (n, (address, port, state, inode)) in sockets.iter().enumerate() {
            let nobody = "0".repeat(address.len());
            text += &format!(
                "   {n}: {address}:{port:04X} {nobody}:0000 {state} 00000000:00000000 00:00000000 00000000     0        0 {inode} 1 0000000000000000 100 0 0 10 0\n"
            );
        }
        self.write(&format!("proc/net/{table}"), &text);
    }

    fn infer(&self, more: &[&str]) -> Run {
        let root = self.directory.path().to_str().unwrap();
        // Most of these systems enable no service.
        let all: &[&str] = if more.contains(&"--unit") {
            &[]
        } else {
            &["--all"]
        };
        dsictl(&[&["policy", "infer", "--root", root], all, more].concat())
    }

    fn document(&self) -> Document {
        Document::of(self.infer(&[]).ends(0).stdout)
    }

    fn json(&self) -> serde_json::Value {
        self.infer(&["--json"]).ends(0).json()
    }
}

/// A proposed policy document, which has been validated.
struct Document {
    _directory: tempfile::TempDir,
    path: PathBuf,
    text: String,
}

impl Document {
    fn of(text: String) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("policy.xml");
        fs::write(&path, &text).unwrap();
        dsictl(&["policy", "validate", path.to_str().unwrap()]).ends(0);
        Self {
            _directory: directory,
            path,
            text,
        }
    }

    fn arg(&self) -> &str {
        self.path.to_str().unwrap()
    }

    /// Whether the line of a zone has a workload for a unit.
    fn selects(&self, zone: &str, unit: &str) -> bool {
        let mut lines = self.text.lines();
        let line = lines.find(|line| line.contains(&format!("<zone name=\"{zone}\"")));
        line.is_some_and(|line| line.contains(&format!("<workload unit=\"{unit}\"/>")))
    }

    /// Requires `policy can` to answer a query with this exit code.
    #[track_caller]
    fn answers(&self, code: i32, question: &[&str]) {
        dsictl(&[&["policy", "can", "--policy", self.arg()], question].concat()).ends(code);
    }
}

#[track_caller]
fn zone<'j>(json: &'j serde_json::Value, name: &str) -> &'j serde_json::Value {
    let zones = json["zones"].as_array().unwrap();
    zones
        .iter()
        .find(|zone| zone["name"] == name)
        .unwrap_or_else(|| panic!("no zone {name} in {zones:?}"))
}

/// Why a service stays in the default zone; empty if it gets a zone.
fn left(json: &serde_json::Value, unit: &str) -> String {
    let left = json["left"].as_array().unwrap();
    let found = left.iter().find(|left| left["unit"] == unit);
    found.map_or(String::new(), |left| {
        left["reason"].as_str().unwrap().to_owned()
    })
}

const ANY: &str = "00000000";
const LOOPBACK: &str = "0100007F";
const ANY6: &str = "00000000000000000000000000000000";

#[test]
fn sctp_listeners_and_clients_get_their_ports() {
    let system = System::new();
    for (pid, name, inodes) in [(300, "hss", &[11, 12][..]), (301, "mme", &[21, 22, 23])] {
        system.service(name, "");
        system.process(pid, &format!("{name}.service"), inodes);
    }
    system.write(
        "proc/net/sctp/eps",
        " ENDPT     SOCK   STY SST HBKT LPORT   UID INODE LADDRS
         0 0 2   10  28   3868      0    11 127.0.0.1
         0 0 0   10  60   36412     0    21 10.0.0.1 2001:0db8:0000:0000:0000:0000:0000:0001
         0 0 2   7   9    5000      0    22 0.0.0.0\n",
    );
    system.write(
        "proc/net/sctp/assocs",
        " ASSOC SOCK STY SST ST HBKT ASSOC-ID TX_QUEUE RX_QUEUE UID INODE LPORT RPORT LADDRS <-> RADDRS HBINT INS
         0 0 2 1 3 0 4 0 0 0 12 3868  5000  127.0.0.1 <-> *127.0.0.1 \t 7500 10
         0 0 2 1 3 0 5 0 0 0 22 5000  3868  127.0.0.1 <-> *127.0.0.1 \t 7500 10
         0 0 2 1 3 0 6 0 0 0 23 41000 2905  10.0.0.1 <-> *192.0.2.7 192.0.2.8 \t 7500 10\n",
    );
    let policy = system.document();
    for (code, client, server, port) in [
        (0, "outside", "mme", "36412"),
        (1, "outside", "mme", "5000"),
        (0, "default", "hss", "3868"),
        (1, "outside", "hss", "3868"),
        (0, "mme", "hss", "3868"),
        (1, "hss", "mme", "5000"),
        (0, "mme", "outside:192.0.2.8", "2905"),
        (1, "mme", "outside:192.0.2.9", "2905"),
    ] {
        policy.answers(code, &[client, "sctp", server, "--port", port]);
    }
    policy.answers(1, &["outside", "connect", "mme", "--port", "36412"]);
    assert!(
        policy.text.contains("if 192.0.2.7 192.0.2.8 is a node"),
        "{}",
        policy.text
    );
    let again = system.infer(&["--existing", policy.arg()]).ends(0).stdout;
    assert_eq!(
        again.matches("sctp=").count(),
        policy.text.matches("sctp=").count()
    );
}

#[test]
fn a_service_gets_what_is_known_of_it_and_no_more() {
    let system = System::new();
    system.service(
        "webd",
        "AmbientCapabilities=CAP_NET_BIND_SERVICE CAP_NET_ADMIN\n",
    );
    system.service("cached", "");
    system.service("quiet", "");
    system.process(321, "webd.service", &[11, 12, 13]);
    system.process(400, "cached.service", &[21, 22]);
    system.sockets(
        "tcp",
        &[
            (ANY, 80, "0A", 11),
            (LOOPBACK, 11211, "0A", 21),
            (ANY, 5000, "01", 13),
        ],
    );
    system.sockets("tcp6", &[(ANY6, 443, "0A", 12)]);
    system.sockets("udp", &[(ANY, 11211, "07", 22)]);

    let policy = system.document();
    assert!(policy.text.contains("mode=\"permissive\""));
    let yes = |question: &[&str]| policy.answers(0, question);
    let no = |question: &[&str]| policy.answers(1, question);
    for attribute in [" files=", " encryption=", " kernel_sockets="] {
        assert!(!policy.text.contains(attribute), "{}", policy.text);
    }
    assert!(policy.selects("webd", "webd.service"));
    for port in ["80", "443"] {
        yes(&["outside", "connect", "webd", "--port", port]);
    }
    no(&["outside", "connect", "webd", "--port", "81"]);
    no(&["outside", "connect", "webd", "--port", "5000"]);
    yes(&["default", "network:connect", "webd", "--port", "80"]);
    no(&["default", "network:connect", "webd", "--port", "81"]);
    no(&["cached", "network:connect", "webd"]);
    yes(&["webd", "socket:listen", "webd"]);
    no(&["webd", "network:connect", "outside"]);
    // The service's TCP port is reachable only from its own machine, and its UDP port from anywhere.
    yes(&["default", "network:connect", "cached", "--port", "11211"]);
    no(&["outside", "network:connect", "cached"]);
    yes(&["outside", "network:send", "cached", "--port", "11211"]);
    no(&["outside", "network:send", "cached", "--port", "11212"]);
    // A service without a port gets no network access.
    no(&["default", "network:connect", "quiet"]);
    for zone in ["webd", "quiet"] {
        no(&[zone, "signal", "default"]);
        yes(&["default", "signal", zone]);
        no(&["default", "trace", zone]);
    }
    yes(&["webd", "net_admin"]);
    no(&["webd", "sys_admin"]);
    no(&["quiet", "net_admin"]);
    // The default zone keeps its access.
    yes(&["outside", "connect", "default"]);
    yes(&["default", "network:connect", "outside"]);
    assert!(policy.text.contains("Package webd: /usr/sbin/webd"));
}

#[test]
fn a_socket_unit_gives_its_ports_to_the_service_that_it_starts() {
    let system = System::new();
    system.service("timed", "");
    system.package(
        "timed-socket",
        "",
        &[(
            "usr/lib/systemd/system/clock.socket",
            "[Socket]\nListenDatagram=37\nListenStream=127.0.0.1:37\nListenStream=/run/clock\nService=timed.service\n",
        )],
    );
    let policy = system.document();
    policy.answers(0, &["outside", "network:send", "timed", "--port", "37"]);
    policy.answers(1, &["outside", "network:connect", "timed", "--port", "37"]);
    policy.answers(0, &["default", "network:connect", "timed", "--port", "37"]);
    assert!(policy.text.contains("tcp=\"37\" unix=\"/run/clock\""));
    assert!(policy.selects("timed", "clock.socket"));
}

#[test]
fn a_service_whose_socket_unit_is_started_but_not_enabled_gets_a_zone() {
    let system = System::new();
    let sockets = [("local", "/run/local"), ("port", "37"), ("stopped", "38")];
    for (name, listen) in sockets {
        system.service(name, "");
        let path = format!("lib/systemd/system/{name}.socket");
        let unit = format!("[Socket]\nListenStream={listen}\n");
        system.package(&format!("{name}-socket"), "", &[(&path, &unit)]);
    }
    system.process(1, "init.scope", &[11, 12]);
    system.write("run/local", "");
    let socket = "0000000000000000: 00000002 00000000 00010000 0001 01 11 /run/local";
    system.write("proc/net/unix", &format!("Num\n{socket}\n"));
    system.sockets("tcp", &[(ANY, 37, "0A", 12)]);
    let root = system.directory.path().to_str().unwrap();
    let json = dsictl(&["policy", "infer", "--root", root, "--json"])
        .ends(0)
        .json();
    for name in ["local", "port"] {
        assert_eq!(zone(&json, name)["units"][0], format!("{name}.service"));
    }
    assert!(left(&json, "stopped.service").contains("neither running nor enabled"));
}

#[test]
fn local_sockets_are_allowed_by_the_name_that_was_bound() {
    let system = System::new();
    system.service("proxy", "");
    system.process(321, "proxy.service", &[11, 12, 13, 14, 15, 16]);
    system.write("run/proxy.sock", "");
    system.link("/var/spool/proxy", "proc/321/cwd");
    system.write("var/spool/proxy/public/queue", "");
    let sockets = [
        "/run/proxy.sock",
        "/run/proxy/admin.sock.321.tmp",
        "/tmp/x7Ka",
        "@0a1b2",
        "./public/queue",
        "bound/elsewhere",
    ];
    let lines = (11..).zip(sockets).map(|(inode, path)| {
        format!("0000000000000000: 00000002 00000000 00010000 0001 01 {inode} {path}\n")
    });
    let head = "Num       RefCount Protocol Flags    Type St Inode Path\n".to_owned();
    system.write("proc/net/unix", &(head + &lines.collect::<String>()));
    let policy = system.document();
    let rule = "<allow from=\"default\" to=\"proxy\" unix=\"/run/proxy.sock /run/proxy/* /var/spool/proxy/public/queue\"/>";
    assert!(policy.text.contains(rule), "{}", policy.text);
    // If the administrator has changed who may connect to a socket, the original rule is not proposed again.
    let narrowed = Document::of(
        policy
            .text
            .replace("\"default\" to=\"proxy", "\"proxy\" to=\"proxy"),
    );
    let again = system.infer(&["--existing", narrowed.arg()]).ends(0);
    assert_eq!(again.stdout, narrowed.text);
}

#[test]
fn scripts_templates_and_hardened_services_get_zones_without_labels() {
    let system = System::new();
    system.service(
        "tight",
        "NoNewPrivileges=yes\nDynamicUser=yes\nPrivateUsers=yes\n",
    );
    system.service("jailed", "RootDirectory=/srv/jail\n");
    system.service("chrony", "");
    system.package(
        "scripts",
        "",
        &[
            ("usr/bin/python3", "\x7fELF"),
            ("usr/bin/dbctl", "#!/usr/bin/perl\n"),
            (
                "lib/systemd/system/app.service",
                "[Service]\nExecStart=/usr/bin/python3 -m app\n",
            ),
            (
                "lib/systemd/system/api.service",
                "[Service]\nExecStart=/usr/bin/python3 -m api\n",
            ),
            (
                "lib/systemd/system/db.service",
                "[Service]\nType=oneshot\nExecStart=/usr/bin/dbctl\n",
            ),
            (
                "lib/systemd/system/db@.service",
                "[Service]\nExecStart=-/usr/bin/dbctl %i start\n",
            ),
        ],
    );
    system.process(321, "system-db.slice/db@17-main.service", &[11]);
    system.sockets("tcp", &[(LOOPBACK, 5432, "0A", 11)]);
    let policy = system.document();
    for name in ["tight", "jailed", "app", "api"] {
        assert!(policy.selects(name, &format!("{name}.service")), "{name}");
    }
    assert!(policy.selects("db", "db@*.service"));
    policy.answers(0, &["default", "network:connect", "db", "--port", "5432"]);
    // A time daemon may still reach NTP servers and set the clock.
    for (zone, code) in [("chrony", 0), ("app", 1)] {
        policy.answers(code, &[zone, "network:send", "outside", "--port", "123"]);
        policy.answers(code, &[zone, "set_time"]);
    }

    let script = system.path("labels.sh");
    system
        .infer(&["--labels", script.to_str().unwrap()])
        .ends(0);
    assert!(!fs::read_to_string(&script).unwrap().contains("\ndsictl"));
    assert!(Command::new("sh").arg(&script).status().unwrap().success());
}

#[test]
fn a_long_form_policy_keeps_its_zones_and_their_labels() {
    let system = System::new();
    for name in ["webd", "idle", "python3", "newd"] {
        system.service(name, "");
    }
    system.process(321, "webd.service", &[11, 12]);
    system.sockets("tcp", &[(ANY, 80, "0A", 11), (ANY, 443, "0A", 12)]);
    let enter = |zone: &str| {
        format!(
            "<transition><parent_ScID>default</parent_ScID><binary_ScID>{zone}</binary_ScID>\
             <new_ScID>{zone}</new_ScID></transition>"
        )
    };
    let head = format!(
        "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"permissive\"><contexts><context ScID=\"77\" name=\"webd\"/>\
         <context ScID=\"1000\" name=\"idle\"/><context ScID=\"1001\" name=\"python3\"/></contexts><rules>{}{}\
         <socket_label><protocol>tcp</protocol><port>80</port><new_ScID>webd</new_ScID></socket_label></rules>\r\n",
        enter("webd"),
        enter("python3")
    );
    let mine = Document::of(format!("{head}</DSP>"));
    let json = system.infer(&["--json", "--existing", mine.arg()]);
    let json = json.ends(0).json();
    let more = Document::of(json["document"].as_str().unwrap().to_owned());
    assert!(more.text.starts_with(&head));
    assert!(more.selects("newd", "newd.service"));
    assert_eq!(zone(&json, "newd")["scid"], 1002);
    more.answers(1, &["outside", "connect", "webd", "--port", "443"]);
    let notes = json["notes"].to_string();
    assert!(notes.contains("443") && !notes.contains("80"), "{notes}");
    assert!(left(&json, "webd.service").contains("no label yet"));
    assert!(left(&json, "idle.service").contains("no workload of zone idle"));

    // A program label without a transition would stop the service, and one on an interpreter would catch other
    // programs.
    let labels = json["labels"].as_str().unwrap();
    assert_eq!(labels.matches("\ndsictl").count(), 1, "{labels}");
    assert!(labels.contains("\ndsictl label set \"$root\"'/usr/sbin/webd' --scid 77\n"));
    for name in ["idle", "python3"] {
        let reason = zone(&json, name)["held_back"].as_str().unwrap();
        assert!(reason.contains(&format!("<workload unit=\"{name}.service\"/>")));
    }
}

#[test]
fn a_service_is_in_an_existing_zone_only_if_a_workload_selects_it() {
    let system = System::new();
    system.service("shop", "");
    system.service("worker", "");
    system.service("sliced", "Slice=tenant-eu.slice\n");
    system.service("clerk", "User=clerk\n");
    system.write("etc/passwd", "clerk:x:900:900::/:/bin/false\n");
    system.process(321, "shop.service", &[11]);
    system.sockets("tcp", &[(ANY, 9000, "0A", 11)]);
    let mine = Document::of(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="permissive">
           <zone name="shop" ScID="10"><workload unit="worker.service"/></zone>
           <zone name="tenant" ScID="11"><workload cgroup="/tenant.slice"/><workload user="900"/></zone></DSP>"#
            .to_owned(),
    );
    let json = system.infer(&["--json", "--existing", mine.arg()]);
    let json = json.ends(0).json();
    assert_eq!(json["document"], mine.text.as_str());
    let tenants = serde_json::json!(["clerk.service", "sliced.service"]);
    assert_eq!(zone(&json, "tenant")["units"], tenants);
    let zones = json["zones"].as_array().unwrap().iter();
    let reasons: Vec<_> = zones.filter_map(|it| it["held_back"].as_str()).collect();
    assert!(
        matches!(reasons[..], [it] if it.contains("<workload unit=\"shop.service\"/>")),
        "{reasons:?}"
    );
}

#[test]
fn an_existing_policy_keeps_its_encoding() {
    let system = System::new();
    system.service("webd", "");
    let utf16 =
        |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_le_bytes).collect() };
    let head = utf16(
        "\u{feff}<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"permissive\" version_label=\"caf\u{e9}\">\r\n",
    );
    let file = system.path("policy.xml");
    fs::write(&file, [head.clone(), utf16("</DSP>")].concat()).unwrap();
    let mut infer = command(&["policy", "infer", "--all", "--root"]);
    infer.arg(system.path("")).arg("--existing").arg(&file);
    let more = infer.output().unwrap().stdout;
    assert!(more.starts_with(&head));
    fs::write(&file, more).unwrap();
    let valid = dsictl(&["--json", "policy", "validate", file.to_str().unwrap()]);
    assert_eq!(valid.ends(0).json()["contexts"], 1);
}

#[test]
fn ports_are_never_read_through_links_that_leave_the_image() {
    let outside = System::new();
    outside.process(321, "webd.service", &[11]);
    outside.sockets("tcp", &[(ANY, 80, "0A", 11)]);
    let image = System::new();
    image.service("webd", "");
    fs::rename(image.path("proc"), image.path("before")).unwrap();
    image.link(outside.path("proc").to_str().unwrap(), "proc");
    assert!(!image.document().text.contains("tcp="));
    // A FIFO without a writer does not block the command.
    fs::remove_file(image.path("proc")).unwrap();
    fs::create_dir_all(image.path("proc/net")).unwrap();
    image.process(321, "webd.service", &[11]);
    let pipe = std::process::Command::new("mkfifo")
        .arg(image.path("proc/net/tcp"))
        .status()
        .unwrap();
    assert!(pipe.success());
    assert!(!image.document().text.contains("tcp="));
    // For contrast, a socket table inside the image is read.
    fs::remove_file(image.path("proc/net/tcp")).unwrap();
    image.sockets("tcp", &[(ANY, 80, "0A", 11)]);
    assert!(image.document().text.contains("tcp=\"80\""));
}

#[test]
fn a_service_that_stays_in_the_default_zone_is_reported_with_its_reason() {
    let system = System::new();
    let unit = "[Service]\nExecStart=/usr/sbin/plain\n";
    system.service("plain", "");
    system.service("once", "Type=oneshot\n");
    system.service("off", "");
    system.service("dropbear", "");
    system.service("rpcbind", "");
    system.service("samba", "");
    system.write(
        "etc/pam.d/samba",
        "@include common-session-noninteractive\n",
    );
    system.link("/dev/null", "etc/systemd/system/off.service");
    system.link("plain.service", "lib/systemd/system/alias.service");
    system.append(
        "var/lib/dpkg/info/plain.list",
        "/lib/systemd/system/alias.service\n",
    );
    system.package(
        "core",
        "Priority: important\n",
        &[("lib/systemd/system/core.service", unit)],
    );
    system.package(
        "gone",
        "",
        &[(
            "lib/systemd/system/gone.service",
            "[Service]\nExecStart=/usr/sbin/gone\n",
        )],
    );
    system.package(
        "logind",
        "",
        &[
            ("lib/systemd/system/login.service", unit),
            ("etc/pam.d/login", "session required pam_unix.so\n"),
        ],
    );
    system.append(
        "var/lib/dpkg/status",
        "Package: removed\nStatus: deinstall ok config-files\n\n",
    );
    system.write(
        "var/lib/dpkg/info/removed.list",
        "/lib/systemd/system/removed.service\n",
    );
    system.write("lib/systemd/system/removed.service", unit);
    system.write(
        "etc/systemd/system/own.service",
        "[Service]\nExecStart=/opt/own\n",
    );
    system.write("opt/own", "\x7fELF");
    let json = system.json();
    assert!(left(&json, "once.service").contains("one-shot"));
    assert!(left(&json, "core.service").contains("operating system"));
    assert!(left(&json, "dropbear.service").contains("login service"));
    assert!(left(&json, "rpcbind.service").contains("operating system"));
    assert!(left(&json, "samba.service").contains("opens PAM sessions"));
    assert!(left(&json, "gone.service").contains("does not exist"));
    assert!(left(&json, "login.service").contains("opens PAM sessions (/etc/pam.d/login)"));
    let names: Vec<&str> = json["zones"]
        .as_array()
        .unwrap()
        .iter()
        .map(|zone| zone["name"].as_str().unwrap())
        .collect();
    assert_eq!(names, ["own", "plain"]);
    for unit in [
        "off.service",
        "alias.service",
        "removed.service",
        "plain.service",
    ] {
        assert_eq!(left(&json, unit), "", "{unit}");
    }
    assert_eq!(zone(&json, "own")["packages"], serde_json::json!([]));
}

#[test]
fn restarts_and_connections_do_not_change_the_proposal() {
    let system = System::new();
    system.service("webd", "");
    system.service("otherd", "");
    system.process(321, "webd.service", &[11, 12]);
    system.sockets("tcp", &[(ANY, 80, "0A", 11)]);
    system.sockets("udp", &[(ANY, 40_123, "07", 12)]);
    let before = system.document();
    assert!(!before.text.contains("40123"));
    // The proposal stays the same although the service restarted after an upgrade, the kernel gave it another port, and
    // clients are connected.
    fs::remove_dir_all(system.path("proc/321")).unwrap();
    system.process(999, "webd.service", &[51, 52, 53]);
    system.sockets("tcp", &[(ANY, 80, "01", 53), (ANY, 80, "0A", 51)]);
    system.sockets("udp", &[(ANY, 50_321, "07", 52)]);
    let status = fs::read_to_string(system.path("var/lib/dpkg/status")).unwrap();
    let mut packages: Vec<&str> = status.split_terminator("\n\n").collect();
    packages.reverse();
    system.write(
        "var/lib/dpkg/status",
        &(packages.join("\n\n").replace("1.0", "2.0") + "\n\n"),
    );
    assert_eq!(system.document().text, before.text);
    // For contrast, installing a service does change the proposal.
    system.service("newd", "");
    assert_ne!(system.document().text, before.text);
}

#[test]
fn an_existing_policy_is_extended_and_keeps_its_text() {
    let system = System::new();
    system.service("webd", "");
    system.process(321, "webd.service", &[11, 12]);
    system.sockets("tcp", &[(ANY, 80, "0A", 11)]);
    let first = system.document().text;
    // The administrator has renamed and renumbered the zone, and narrowed its rule.
    let edited = first
        .replace("ScID=\"1000\"", "ScID=\"77\"")
        .replace("\"webd\"", "\"shop\"")
        .replace("from=\"default outside\"", "from=\"outside\"");
    let mine = Document::of(edited.clone());
    mine.answers(1, &["default", "network:connect", "shop"]);

    // If nothing new is installed, not one byte of the existing policy changes.
    let again = |policy: &Document| {
        Document::of(system.infer(&["--existing", policy.arg()]).ends(0).stdout)
    };
    assert_eq!(again(&mine).text, edited);

    // Adds one package and one port.
    system.service("newd", "");
    system.sockets("tcp", &[(ANY, 80, "0A", 11), (LOOPBACK, 8080, "0A", 12)]);
    let more = again(&mine);
    assert!(more.text.contains("<zone name=\"newd\" ScID=\"1000\">"));
    for (code, client, port) in [
        (0, "outside", "80"),
        (1, "default", "80"),
        (1, "default", "8080"),
        (1, "outside", "8080"),
    ] {
        more.answers(code, &[client, "network:connect", "shop", "--port", port]);
    }
    let mut kept = edited.lines();
    let mut next = kept.next();
    for line in more.text.lines() {
        if next == Some(line) {
            next = kept.next();
        }
    }
    assert_eq!(next, None, "every line is there, in its order");
    assert_eq!(again(&more).text, more.text);
    // The JSON output reports the same additions.
    let json = system
        .infer(&["--json", "--existing", mine.arg()])
        .ends(0)
        .json();
    assert_eq!(json["added_zones"], 1);
    assert_eq!(zone(&json, "shop")["known"], true);
}

#[test]
fn what_the_existing_policy_closes_stays_closed() {
    let system = System::new();
    system.service("webd", "StateDirectory=webd\n");
    system.process(321, "webd.service", &[11, 12]);
    system.sockets("tcp", &[(ANY, 80, "0A", 11), (ANY, 443, "0A", 12)]);
    let first = system.document();
    first.answers(0, &["outside", "connect", "webd", "--port", "80"]);
    let without = |text: &str, part: &str| {
        let lines: Vec<&str> = text.lines().filter(|line| !line.contains(part)).collect();
        lines.join("\n")
    };
    let again = |text: &str| {
        let policy = Document::of(text.to_owned());
        system.infer(&["--existing", policy.arg()]).ends(0)
    };

    let no_rule = without(&first.text, "tcp=");
    let run = again(&no_rule);
    assert_eq!(run.stdout, no_rule);
    let note = r#"webd: left out <allow from="default outside" to="webd" tcp="80 443"/>"#;
    assert!(run.stderr.contains(note), "{run:?}");

    let no_paths = first
        .text
        .replace(r#"<files private="/var/lib/webd"/>"#, "");
    let no_paths = no_paths.replace(r#" mode="permissive" "#, r#" mode="enforcing" "#);
    let run = again(&no_paths);
    assert_eq!(run.stdout, no_paths);
    assert!(run.stderr.contains("webd: left out its paths"), "{run:?}");

    // A new zone is open to outside only where the service was in `default`.
    let no_zone = without(&first.text, "webd");
    let narrowed = no_zone.replace(
        r#""outside" to="default""#,
        r#""outside" to="default" tcp="443""#,
    );
    for (existing, code) in [(no_zone, 0), (narrowed, 1)] {
        let more = Document::of(again(&existing).stdout);
        more.answers(code, &["outside", "connect", "webd", "--port", "80"]);
        more.answers(0, &["outside", "connect", "webd", "--port", "443"]);
        more.answers(0, &["default", "network:connect", "webd", "--port", "80"]);
    }
}

#[test]
fn an_instance_gets_its_own_zone_and_stands_for_no_other() {
    let system = System::new();
    system.service("fpm@", "StateDirectory=fpm-%i shared\n");
    system.write(
        "etc/systemd/system/fpm@gamma.service.d/logs.conf",
        "[Service]\nLogsDirectory=third\n",
    );
    system.process(321, "system-fpm.slice/fpm@alpha.service", &[11]);
    system.process(322, "system-fpm.slice/fpm@beta.service", &[12]);
    system.sockets("tcp", &[(ANY, 9001, "0A", 11), (ANY, 9002, "0A", 12)]);
    let first = Document::of(system.infer(&["--unit", "fpm@alpha"]).ends(0).stdout);
    assert!(first.selects("fpm-alpha", "fpm@alpha.service"));
    assert!(
        !first.text.contains("beta") && !first.text.contains("@*"),
        "{}",
        first.text
    );
    first.answers(0, &["outside", "connect", "fpm-alpha", "--port", "9001"]);
    first.answers(1, &["outside", "connect", "fpm-alpha", "--port", "9002"]);

    let run = system.infer(&["--existing", first.arg(), "--unit", "fpm@gamma"]);
    let second = Document::of(run.ends(0).stdout);
    assert!(second.selects("fpm-gamma", "fpm@gamma.service"));
    for (code, path) in [
        (0, "/var/lib/fpm-gamma/a"),
        (0, "/var/lib/shared/a"),
        (0, "/var/log/third/a"),
        (1, "/var/lib/fpm-alpha/a"),
    ] {
        second.answers(code, &["fpm-gamma", "write", path]);
    }

    let json = system.infer(&["--json", "--existing", second.arg()]);
    let json = json.ends(0).json();
    assert_eq!(json["added_zones"], 1);
    assert_eq!(zone(&json, "fpm-beta")["units"][0], "fpm@beta.service");
    assert!(left(&json, "fpm@.service").contains("one by one"));

    // A pattern does cover every instance.
    let all = system.document();
    let run = system.infer(&["--existing", all.arg(), "--unit", "fpm@gamma"]);
    assert_eq!(run.ends(0).stdout, all.text);
}

#[test]
fn a_workload_with_another_user_slice_or_program_does_not_cover_a_service() {
    let system = System::new();
    system.service("shop", "");
    for (workload, added) in [
        (r#"unit="shop.service" user="0""#, 0),
        (r#"cgroup="/system.slice/shop.service""#, 0),
        (r#"unit="shop.service" user="900""#, 1),
        (r#"path="/usr/sbin/shop" user="900""#, 1),
        (r#"cgroup="/other.slice/shop.service""#, 1),
        (r#"unit="shop.service" path="/opt/missing""#, 1),
    ] {
        let mine = Document::of(format!(
            r#"<DSP xmlns="urn:dsi:dsp:1" mode="permissive"><zone name="mine" ScID="10"><workload {workload}/></zone></DSP>"#
        ));
        let json = system.infer(&["--json", "--existing", mine.arg()]);
        assert_eq!(json.ends(0).json()["added_zones"], added, "{workload}");
    }
}

#[test]
fn a_system_without_packages_is_refused_by_name() {
    let system = System::new();
    fs::remove_file(system.path("var/lib/dpkg/status")).unwrap();
    // Debian's rpm package installs an empty database directory.
    fs::create_dir_all(system.path("var/lib/rpm")).unwrap();
    let run = system.infer(&[]).ends(1);
    assert!(run.stderr.contains("no rpm database"), "{run:?}");
    let database = system.path("var/lib/rpm").display().to_string();
    run_rpm("rpm", &["--dbpath", &database, "--initdb"]);
    let run = system.infer(&[]).ends(1);
    let place = "var/lib/rpm/rpmdb.sqlite: rpm found no packages in this database";
    assert!(run.stderr.contains(place), "{run:?}");
    let run = dsictl(&["policy", "infer", "--root", "/nonexistent/root"]).ends(1);
    assert!(run.stderr.contains("/nonexistent/root"));
    dsictl(&["policy", "infer", "--base", "2"]).ends(2);
}

fn run_rpm(program: &str, arguments: &[&str]) {
    let run = Command::new(program).args(arguments).output();
    let run = run.expect("rpm is installed (scripts/setup)");
    assert!(run.status.success(), "{run:?}");
}

/// Builds an rpm package of these files, without their contents, and records it as installed.
fn install_with_rpm(system: &System, name: &str, files: &[&str]) {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name).display().to_string();
    let listed = files.join("\n/");
    let made: String = files
        .iter()
        .map(|file| format!("install -D /dev/null %{{buildroot}}/{file}\n"))
        .collect();
    let specification = format!(
        "Name: {name}\nVersion: 1\nRelease: 1\nSummary: x\nLicense: x\nAutoReqProv: no\n\
         %global debug_package %{{nil}}\n%global __os_install_post %{{nil}}\n\
         %description\nx\n%install\n{made}%files\n/{listed}\n"
    );
    fs::write(at("spec"), specification).unwrap();
    let top = format!("_topdir {}", at("top"));
    let file = format!("_rpmfilename {name}.rpm");
    run_rpm(
        "rpmbuild",
        &["-bb", "--define", &top, "--define", &file, &at("spec")],
    );
    let database = system.path("usr/lib/sysimage/rpm");
    fs::create_dir_all(&database).unwrap();
    let package = at(&format!("top/RPMS/{name}.rpm"));
    let database = database.display().to_string();
    // Without `--force-debian`, Debian's rpm prints a warning and pauses.
    let note = ["--force-debian", "--nodeps", "--justdb", "--dbpath"];
    run_rpm(
        "rpm",
        &[&note[..], &[&database, "--install", &package]].concat(),
    );
}

#[test]
fn services_of_rpm_packages_get_zones_unless_the_package_is_protected() {
    let system = System::new();
    fs::remove_file(system.path("var/lib/dpkg/status")).unwrap();
    for name in ["webd", "based"] {
        let program = format!("usr/sbin/{name}");
        let unit = format!("usr/lib/systemd/system/{name}.service");
        install_with_rpm(&system, name, &[&program, &unit]);
        system.write(&program, "\x7fELF...");
        system.write(&unit, &format!("[Service]\nExecStart=/{program}\n"));
    }
    system.write("etc/dnf/protected.d/based.conf", "based\n");
    // rpm does not inherit the caller's environment, which may hold a PIN.
    let path = std::env::var("PATH").unwrap();
    system.write(
        "tools/rpm",
        "#!/bin/sh\n[ -z \"$DSI_TOKEN_PIN\" ] || exit 1\nexec /usr/bin/rpm \"$@\"\n",
    );
    let mode = fs::Permissions::from_mode(0o755);
    fs::set_permissions(system.path("tools/rpm"), mode).unwrap();
    let root = system.path("").display().to_string();
    let run = command(&["policy", "infer", "--all", "--root", &root])
        .env("PATH", format!("{root}/tools:{path}"))
        .env("DSI_TOKEN_PIN", "5678")
        .output();
    Run::from(run.unwrap()).ends(0);
    system.document();
    let json = system.json();
    assert_eq!(zone(&json, "webd")["packages"][0], "webd");
    assert_ne!(left(&json, "based.service"), "");
    assert_eq!(left(&json, "webd.service"), "");
}

/// rpm executes a command macro in any path that it is given. This macro kills rpm.
const COMMAND: &str = "%(kill $PPID)";

#[test]
fn a_command_in_the_name_of_an_images_directory_is_not_run() {
    let system = System::new();
    fs::remove_file(system.path("var/lib/dpkg/status")).unwrap();
    let (program, unit) = ("usr/sbin/webd", "usr/lib/systemd/system/webd.service");
    install_with_rpm(&system, "webd", &[program, unit]);
    system.write(program, "\x7fELF...");
    system.write(unit, &format!("[Service]\nExecStart=/{program}\n"));
    // The macro is both in a path inside the image and in the path to the image.
    let hidden = format!("srv/{COMMAND}");
    fs::create_dir(system.path("srv")).unwrap();
    fs::rename(system.path("usr/lib/sysimage/rpm"), system.path(&hidden)).unwrap();
    system.link(&format!("/{hidden}"), "var/lib/rpm");
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join(COMMAND);
    fs::rename(system.directory.path(), &root).unwrap();

    let root = root.to_str().unwrap();
    let infer = ["--json", "policy", "infer", "--all", "--root", root];
    let json = dsictl(&infer).ends(0).json();
    assert_eq!(zone(&json, "webd")["packages"][0], "webd");
    // A macro in the name of the temporary directory is not executed either.
    let run = command(&infer).env("TMPDIR", root).output().unwrap();
    let run = Run::from(run).ends(1);
    assert!(run.stderr.contains("rpm would expand"), "{run:?}");
}

/// The tests run on Debian only (`scripts/setup`), so this machine has a package database to try.
#[test]
fn this_machines_own_packages_give_a_policy() {
    assert!(Path::new("/var/lib/dpkg/status").exists());
    let run = dsictl(&["policy", "infer", "--no-containers"]).ends(0);
    assert!(!run.stderr.contains("selects containers"), "{run:?}");
    assert!(
        run.stdout
            .contains("<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"permissive\"")
    );
    Document::of(run.stdout);
}

#[test]
fn only_services_in_use_get_zones_and_none_gets_a_way_out() {
    let system = System::new();
    for name in ["enabled", "idle", "timed"] {
        system.service(name, "");
    }
    system.service(
        "running",
        "CapabilityBoundingSet=CAP_SYS_ADMIN CAP_NET_ADMIN\n",
    );
    system.process(100, "running.service", &[]);
    system.link(
        "/lib/systemd/system/enabled.service",
        "etc/systemd/system/multi-user.target.wants/enabled.service",
    );
    system.link(
        "/lib/systemd/system/timed.timer",
        "etc/systemd/system/timers.target.wants/timed.timer",
    );
    let root = system.path("").display().to_string();
    let json = dsictl(&["--json", "policy", "infer", "--root", &root])
        .ends(0)
        .json();
    let names = json["zones"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["name"].as_str().unwrap());
    assert_eq!(Vec::from_iter(names), ["enabled", "running", "timed"]);
    assert_eq!(json["left"][0]["unit"], "idle.service");
    let document = json["document"].as_str().unwrap();
    assert!(
        document.contains(r#"<allow from="running" kernel="net_admin"/>"#),
        "{document}"
    );
    assert!(document.contains("left out sys_admin"), "{document}");
}
