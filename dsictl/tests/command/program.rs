// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl program`, and what the policy tools say about programs and the workload socket, without a cluster.

use std::{fs, process::Command};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::{Run, command};

/// A working directory with two programs.
struct Work(TempDir);

impl Work {
    fn new() -> Self {
        let work = Self(tempfile::tempdir().unwrap());
        // The program is longer than the buffer in which it is read for hashing.
        work.write("shop", "shop".repeat(50_000));
        work.write("till", "till");
        work
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::write(self.0.path().join(name), bytes).unwrap();
    }

    fn policy(&self, name: &str, children: &str) {
        self.write(
            name,
            format!("<DSP xmlns='urn:dsi:dsp:1' mode='enforcing'>{children}</DSP>"),
        );
    }

    fn run(&self, mut command: Command, line: &str) -> Run {
        command.args(line.split(' ')).current_dir(&self.0);
        command.output().unwrap().into()
    }

    fn dsictl(&self, line: &str) -> Run {
        self.run(command::<&str>(&[]), line)
    }

    fn openssl(&self, line: &str) -> Run {
        self.run(Command::new("openssl"), line)
    }

    fn sha256(&self, file: &str) -> String {
        self.run(Command::new("sha256sum"), file).ends(0).stdout[..64].to_owned()
    }

    /// Creates NAME.key and NAME.pem.
    fn key(&self, name: &str, algorithm: &str) {
        let files = format!("-keyout {name}.key -out {name}.pem");
        self.openssl(&format!(
            "req -x509 -nodes -subj /CN={name} -newkey {algorithm} {files}"
        ))
        .ends(0);
    }

    /// Writes a denial to `event.json`, and explains it.
    fn explain(&self, event: &Value, policy: &str) -> Run {
        self.write("event.json", event.to_string());
        self.dsictl(&format!("explain {event} --policy {policy}"))
            .ends(0)
    }
}

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

#[track_caller]
fn has(text: &str, expected: &str) {
    assert!(text.contains(expected), "{expected}\nin\n{text}");
}

#[test]
fn pins_make_a_valid_zone_and_show_in_a_difference() {
    let work = Work::new();
    work.write("a\"<&\u{1b}", "till");
    let pins = work
        .dsictl("program pin shop a\"<&\u{1b} till")
        .ends(0)
        .stdout;
    let (shop, till) = (work.sha256("shop"), work.sha256("till"));
    assert_eq!(
        pins,
        format!(
            "<program sha256=\"{shop}\" comment=\"shop\"/>\n<program sha256=\"{till}\" comment=\"a&quot;&lt;&amp;?\"/>\n"
        )
    );
    let json = work.dsictl("--json program pin till").ends(0).json();
    assert_eq!(json["programs"][0]["sha256"], till);

    work.policy("any.xml", "<zone name='web' ScID='10'/>");
    work.policy(
        "pinned.xml",
        &format!("<zone name='web' ScID='10'>{pins}</zone>"),
    );
    let signed =
        format!("<zone name='web' ScID='10' programs='signed'><program sha256='{till}'/></zone>");
    work.policy("signed.xml", &signed);
    let added = work.dsictl("policy diff any.xml pinned.xml").ends(1).stdout;
    has(
        &added,
        "~ web now executes only pinned programs instead of any program (programs)",
    );
    has(&added, &format!("+ web now pins {shop} (program)"));
    let json = work
        .dsictl("--json policy diff pinned.xml signed.xml")
        .ends(1)
        .json();
    let changes = json["changes"].as_array().unwrap().iter();
    assert_eq!(
        changes
            .map(|it| json!([it["now"], it["sha256"]]))
            .collect::<Vec<_>>(),
        [json!(["signed", null]), json!(["unpinned", shop])]
    );
    work.dsictl("policy diff pinned.xml pinned.xml").ends(0);
}

#[test]
fn a_difference_shows_container_selectors() {
    let work = Work::new();
    let zones = |web: &str, db: &str| {
        format!("<zone name='web' ScID='10'>{web}</zone><zone name='db' ScID='11'>{db}</zone>")
    };
    let (nginx, pods) = ("<workload image='nginx'/>", "<workload k8s_namespace='a'/>");
    work.policy("none.xml", &zones("", ""));
    work.policy("both.xml", &zones(nginx, pods));
    work.policy("moved.xml", &zones(pods, ""));
    let added = work.dsictl("policy diff none.xml both.xml").ends(1).stdout;
    has(&added, "! container_start is checked, was unchecked: ");
    has(
        &added,
        "~ db now selects containers with k8s_namespace=\"a\"",
    );
    let moved = work.dsictl("policy diff both.xml moved.xml").ends(1).stdout;
    has(
        &moved,
        "~ web instead of db now selects containers with k8s_",
    );
    has(&moved, "~ web no longer selects containers with image=");
    let json = work
        .dsictl("--json policy diff none.xml both.xml")
        .ends(1)
        .json();
    let change = &json["changes"][1];
    assert_eq!(
        json!([
            change["kind"],
            change["selector"],
            change["was"],
            change["now"]["name"]
        ]),
        json!(["container", {"image": "docker.io/library/nginx"}, null, "web"])
    );
    work.dsictl("policy diff both.xml both.xml").ends(0);
}

#[test]
fn a_bad_file_gives_no_pins_and_a_script_gives_a_note() {
    let work = Work::new();
    for (file, error) in [
        ("gone", "reading gone: No such file"),
        (".", "not a regular file"),
    ] {
        let run = work.dsictl(&format!("program pin shop {file}")).ends(1);
        has(&run.stderr, error);
        assert_eq!(run.stdout, "");
    }
    work.write("start", "#!/bin/sh\n");
    has(
        &work.dsictl("program pin start").ends(0).stderr,
        "its interpreter",
    );
    assert_eq!(work.dsictl("program pin shop").ends(0).stderr, "");
}

#[test]
fn a_signature_covers_one_program_for_zones() {
    let work = Work::new();
    let (shop, till) = (work.sha256("shop"), work.sha256("till"));
    for (name, algorithm) in [("rsa", "rsa:2048"), ("ec", P256)] {
        work.key(name, algorithm);
        // The module takes the certificate in DER, so operators have it in that form too.
        work.openssl(&format!("x509 -in {name}.pem -outform DER -out {name}.der"))
            .ends(0);
        let certificate = if name == "rsa" { "rsa.pem" } else { "ec.der" };
        let sign = format!(
            "program sign shop till --key {name}.key --certificate {certificate} --out out/{name}"
        );
        has(
            &work.dsictl(&sign).ends(0).stdout,
            &format!("till: out/{name}/{till}.p7s"),
        );
        let verifies = |statement: String| {
            work.write("statement", statement);
            let signature = format!("-inform DER -in out/{name}/{shop}.p7s -content statement");
            work.openssl(&format!(
                "cms -verify -binary -noverify {signature} -certfile {name}.pem"
            ))
            .code
                == 0
        };
        assert!(verifies(format!("dsi-program:sha256:{shop}")));
        assert!(!verifies(format!("dsi-program:sha256:{till}")));
        assert!(!verifies(format!("dsi-management:sha256:{shop}")));
        // The module refuses a program signature that embeds certificates.
        let signature = fs::read(work.0.path().join(format!("out/{name}/{shop}.p7s"))).unwrap();
        assert_eq!(
            dsi_engine::signers::brings_certificates(&signature),
            Some(false)
        );
    }
}

#[test]
fn nothing_is_written_if_signing_fails() {
    let work = Work::new();
    work.key("one", P256);
    work.key("other", P256);
    for (arguments, error) in [
        ("shop --key other.key", "belong to the certificate one.pem"),
        ("shop --key gone.key", "reading gone.key"),
        ("shop gone --key one.key", "reading gone"),
    ] {
        let run = work.dsictl(&format!(
            "program sign {arguments} --certificate one.pem --out out"
        ));
        has(&run.ends(1).stderr, error);
        assert!(!work.0.path().join("out").exists());
    }
}

#[test]
fn explain_and_learn_name_the_fix_for_an_unverified_program() {
    let work = Work::new();
    let pin = work.dsictl("program pin shop").ends(0).stdout;
    work.policy(
        "pinned.xml",
        &format!("<zone name='web' ScID='10'>{pin}</zone>"),
    );
    work.policy(
        "signed.xml",
        "<zone name='web' ScID='10' programs='signed'/>",
    );
    let event = json!({
        "class": "transition", "permission": "execute", "reason": "unverified-program", "path": "/usr/bin/curl",
        "sscid": 2, "ssnid": 1, "tscid": 10, "tsnid": 1, "node_snid": 1, "rule": 1, "policy_version": 1,
    });
    let pinned = work.explain(&event, "pinned.xml").stdout;
    has(
        &pinned,
        "whom   web (ScID 10) on node 1, program /usr/bin/curl\n",
    );
    has(&pinned, "add the line to <zone name=\"web\">\n");
    has(
        &work.explain(&event, "signed.xml").stdout,
        "; or run `dsictl program sign FILE`",
    );

    let learned = work.dsictl("policy learn --policy pinned.xml event.json");
    let said = learned.stdout + &learned.stderr;
    has(&said, "/usr/bin/curl");
    has(&said, "neither signed nor pinned");
    assert!(!said.contains("<transition"), "{said}");
}

const IDENTITIES: &str = "<zone name='web' ScID='10'/><zone name='vault' ScID='11' nodes='2'/><zone name='db' ScID='12'/>\
    <contexts><context name='old' ScID='20'/></contexts>";
const DENY: &str = "<deny id='anonymous' from='db' to='default' unix='/run/dsi/*'/>";
const SOCKET: &str = "/run/dsi/workload.sock";

#[test]
fn can_and_diff_know_who_may_ask_for_an_identity() {
    let work = Work::new();
    work.policy("open.xml", IDENTITIES);
    work.policy("policy.xml", &format!("{IDENTITIES}{DENY}"));
    for (zone, verdict, why) in [
        ("web", "allowed", "no rule is needed"),
        ("vault@2", "allowed", "the node may host vault"),
        ("vault@1", "denied", "only other nodes may host vault"),
        ("vault", "depends", "only other nodes may host vault"),
        ("db", "denied", "deny \"anonymous\""),
        (
            "old",
            "denied",
            "<allow from=\"old\" to=\"default\" unix=\"/run/dsi/workload.sock\"/>",
        ),
    ] {
        let run = work.dsictl(&format!(
            "policy can --policy policy.xml {zone} unix_connect default --path {SOCKET}"
        ));
        assert!(run.stdout.starts_with(verdict), "{run:?}");
        has(&run.stdout, why);
    }
    has(
        &work
            .dsictl("policy diff open.xml policy.xml")
            .ends(1)
            .stdout,
        SOCKET,
    );
}

#[test]
fn explain_treats_the_workload_socket_as_the_default_zones() {
    let work = Work::new();
    work.policy("policy.xml", &format!("{IDENTITIES}{DENY}"));
    work.policy(
        "long.xml",
        "<contexts><context name='old' ScID='20'/></contexts><rules/>",
    );
    let allow = "<allow from=\"old\" to=\"default\" unix=\"/run/dsi/workload.sock\"/>";
    for (policy, zone, reason, path, expected) in [
        ("policy.xml", 20, "no-permission", SOCKET, allow),
        ("long.xml", 20, "no-permission", SOCKET, allow),
        (
            "policy.xml",
            12,
            "denied-by-rule",
            SOCKET,
            "remove or narrow deny \"anonymous\"",
        ),
        (
            "policy.xml",
            11,
            "not-hosted",
            SOCKET,
            "<hosting><SnID>1</SnID><ScID>vault</ScID>",
        ),
        (
            "policy.xml",
            10,
            "no-permission",
            "/run/dsi/other.sock",
            "no rule can name ScID 1",
        ),
    ] {
        let event = json!({
            "class": "process", "permission": "unix_connect", "reason": reason, "path": path,
            "sscid": zone, "ssnid": 1, "tscid": 1, "tsnid": 1, "node_snid": 1, "policy_version": 1,
        });
        has(&work.explain(&event, policy).stdout, expected);
    }
}
