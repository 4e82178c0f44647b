// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks the cluster's certificates, its TLS and its protocol with third-party programs.

use std::{
    fs,
    path::Path,
    process::{Command, Output, Stdio},
};

use serde_json::Value;

use crate::common::{
    dsictl,
    world::{Temper, World},
};

fn run(program: &str, directory: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(directory);
    let output = command.stdin(Stdio::null()).output();
    output.unwrap_or_else(|error| panic!("{program}: {error}; `make setup` installs it"))
}

#[test]
fn openssl_accepts_the_chains_that_it_should_and_no_other() {
    let (world, other) = (World::start(), World::start());
    let server = world
        .cluster
        .first
        .directory
        .join("server.pem")
        .display()
        .to_string();
    let foreign = other.cluster.file("ca.pem").display().to_string();
    let accepts = |ca: &str, purpose: &str, certificate: &str| {
        let verify = ["verify", "-x509_strict", "-CAfile", ca, "-purpose", purpose];
        let arguments = [&verify[..], &[certificate]].concat();
        run("openssl", &world.cluster.profile_directory, &arguments)
            .status
            .success()
    };
    assert!(accepts("ca.pem", "sslclient", "admin.pem"));
    assert!(accepts("ca.pem", "sslserver", &server));
    // Servers connect to each other, so their certificates are also valid for clients.
    assert!(accepts("ca.pem", "sslclient", &server));
    assert!(!accepts("ca.pem", "sslserver", "admin.pem"));
    assert!(!accepts(&foreign, "sslclient", "admin.pem"));
    assert!(!accepts(&foreign, "sslserver", &server));
}

#[test]
fn openssl_follows_the_chains_to_an_offline_root_and_not_to_the_retired_one() {
    let world = World::start();
    let (server, profile) = (
        &world.cluster.first.directory,
        &world.cluster.profile_directory,
    );
    let [root, root_pem, csr, issuer] = ["root", "root/root.pem", "a.csr", "a.pem"]
        .map(|name| profile.join(name).display().to_string());
    dsictl(&["ca", "create", &root]).ends(0);
    dsictl(&["ca", "create", &root]).ends(1);
    fs::write(&csr, ssd::identity::ca::request(server).unwrap()).unwrap();
    dsictl(&["ca", "sign", &csr, "--root", &root, "--out", &issuer]).ends(0);
    world.dsictl(&["ca", "add", &issuer]).ends(1);
    // Adds a root CA as if by mistake, and retires it again.
    let added = world
        .dsictl(&["--json", "ca", "add", &root_pem])
        .ends(0)
        .json();
    world
        .dsictl(&["ca", "retire", added["roots"][1]["id"].as_str().unwrap()])
        .ends(0);
    let added = world.dsictl(&["ca", "add", &root_pem]).ends(0);
    assert!(added.stderr.contains("pool tokens"), "{}", added.stderr);
    ssd::identity::ca::install(server, &fs::read(&issuer).unwrap()).unwrap();
    let listed = world
        .poll(&["--json", "ca", "ls"], |run| {
            run.json()["roots"][1]["servers"][0].is_string()
        })
        .json();
    let address = format!("127.0.0.1:{}", world.port());
    let openssl = |arguments: &[&str]| run("openssl", profile, arguments).status.success();
    let connects = |ca| {
        openssl(&[
            "s_client",
            "-connect",
            &address,
            "-verify_return_error",
            "-CAfile",
            ca,
        ])
    };
    let former = server.join("ca.pem").display().to_string();
    assert!(connects(&former));
    world
        .dsictl(&["ca", "retire", listed["roots"][0]["id"].as_str().unwrap()])
        .ends(0);
    assert!(connects(&root_pem) && !connects(&former));
    let accepts = |ca| {
        openssl(&[
            "verify",
            "-x509_strict",
            "-CAfile",
            ca,
            "-untrusted",
            "admin.pem",
            "admin.pem",
        ])
    };
    assert!(accepts(&root_pem) && !accepts(&former));
    assert_eq!(
        fs::read(profile.join("ca.pem")).unwrap(),
        fs::read(&root_pem).unwrap()
    );
}

#[test]
fn openssl_reaches_the_server_by_tls_1_3_alone() {
    let world = World::start();
    let address = format!("127.0.0.1:{}", world.port());
    let connects = |ip: &str, version: &[&str]| {
        let connect = ["s_client", "-connect", &address, "-CAfile", "ca.pem"];
        let verify = ["-verify_return_error", "-verify_ip", ip, "-alpn", "h2"];
        let arguments = [&connect[..], &verify, version].concat();
        run("openssl", &world.cluster.profile_directory, &arguments)
    };
    let new = connects("127.0.0.1", &["-tls1_3"]);
    assert!(new.status.success(), "{new:?}");
    let said = String::from_utf8_lossy(&new.stdout);
    assert!(said.contains("TLSv1.3") && said.contains("ALPN protocol: h2"));
    let any = connects("127.0.0.1", &[]);
    assert!(any.status.success(), "{any:?}");
    let elsewhere = connects("127.0.0.2", &["-tls1_3"]);
    assert!(!elsewhere.status.success(), "{elsewhere:?}");
    let old = ["-tls1_2", "-cipher", "ALL:@SECLEVEL=0"];
    let old = connects("127.0.0.1", &old);
    assert!(!old.status.success(), "{old:?}");
    // The server must have refused the old TLS version; the client's lack of support would prove nothing.
    let said = String::from_utf8_lossy(&old.stderr);
    assert!(said.contains("alert protocol version"), "{said}");
}

#[test]
fn testssl_finds_no_older_protocol_and_no_known_weakness() {
    let world = World::start();
    let address = format!("127.0.0.1:{}", world.port());
    let arguments = [
        "--quiet",
        "--warnings",
        "batch",
        "--color",
        "0",
        "--ip",
        "one",
        "--jsonfile",
        "found.json",
        "--protocols",
        // Apart from RC4, the weaknesses that testssl checks need a protocol before TLS 1.3, or HTTP/1, and take most
        // of the time.
        dsi_testing::effort("--rc4", "--vulnerable"),
        &address,
    ];
    let scan = run("testssl", &world.cluster.profile_directory, &arguments);
    let found = std::fs::read(world.cluster.file("found.json"));
    let found = found.unwrap_or_else(|error| panic!("{error}: {scan:?}"));
    let found: Vec<Value> = serde_json::from_slice(&found).unwrap();
    let is = |id: &str| {
        found
            .iter()
            .find(|one| one["id"] == id)
            .map(|one| &one["finding"])
    };
    for old in ["SSLv2", "SSLv3", "TLS1", "TLS1_1", "TLS1_2"] {
        assert_eq!(is(old).unwrap(), "not offered", "{old}");
    }
    assert_eq!(is("TLS1_3").unwrap(), "offered with final");
    // RC4 is the last check of testssl, so its result shows that the run was complete.
    assert!(is("RC4").is_some(), "{found:#?}");
    let weak = |one: &&Value| {
        ["LOW", "MEDIUM", "HIGH", "CRITICAL"].contains(&one["severity"].as_str().unwrap())
    };
    let weak: Vec<&Value> = found.iter().filter(weak).collect();
    assert!(weak.is_empty(), "{weak:#?}");
}

/// Debian's Python, because the client needs Debian's packages.
const PYTHON: &str = "/usr/bin/python3";

#[test]
fn a_client_made_by_protoc_administers_with_a_certificate_and_not_without() {
    let world = World::start();
    let _manager = world.join("munster", 7, Temper::Willing);
    let source = Path::new(env!("CARGO_MANIFEST_DIR"));
    let protocol = source.join("../proto").display().to_string();
    let program = source
        .join("tests/command/foreign.py")
        .display()
        .to_string();
    let made = tempfile::tempdir().unwrap();
    let arguments = [
        "-c",
        "exec protoc --plugin=protoc-gen-grpc_python=\"$(command -v grpc_python_plugin)\" --python_out=. \
         --grpc_python_out=. -I \"$1\" dsi/v1/network.proto dsi/v1/types.proto dsi/v1/admin.proto",
        "sh",
        &protocol,
    ];
    let built = run("sh", made.path(), &arguments);
    assert!(built.status.success(), "{built:?}");

    let port = world.port().to_string();
    let file = |name: &str| world.cluster.file(name).display().to_string();
    let ask = |own: &[String]| {
        let mut command = Command::new(PYTHON);
        command
            .arg("-B")
            .arg(&program)
            .args([&port, &file("ca.pem")]);
        command.args(own).env("PYTHONPATH", made.path());
        command.output().expect("python3 is installed")
    };
    let known = ask(&[file("admin.pem"), file("admin.key")]);
    assert!(known.status.success(), "{known:?}");
    assert_eq!(
        String::from_utf8_lossy(&known.stdout),
        "telecom ['munster']\n"
    );
    let anonymous = ask(&[]);
    let said = String::from_utf8_lossy(&anonymous.stderr);
    assert!(said.ends_with("UNAUTHENTICATED\n"), "{anonymous:?}");
}
