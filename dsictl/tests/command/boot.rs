// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl boot policy`, with one signer and with two, and the signatures of the packaged programs.

use std::{fs, path::Path, process::Command};

use dsi_bundle::boot::BootPolicy;

use crate::{
    common::{Run, example, world::World},
    signer::{Person, says},
};

fn read(directory: &str) -> BootPolicy {
    BootPolicy::read(Path::new(directory)).unwrap()
}

#[test]
fn examples_become_boot_policies_and_a_permissive_one_gets_a_warning() {
    let world = World::start();
    let anna = Person::first(&world);
    let out = anna.file("boot");
    for name in ["boot.xml", "boot-diskless.xml"] {
        let run = anna.dsictl(&["boot", "policy", &example(name), "--out", &out]);
        let run = run.ends(0);
        says(&run, "update-initramfs -u");
        says(&run, "dracut --force");
        assert_eq!(run.stderr, "");
        assert!(read(&out).verify().unwrap().enforcing());
    }
    let permissive = example("two-operators-permissive.xml");
    let run = anna.dsictl(&["boot", "policy", &permissive, "--out", &out]);
    says(&run.ends(0), "warning: the boot policy is permissive");

    let (bad, unused) = (anna.file("bad.xml"), anna.file("unused"));
    fs::write(&bad, "<DSP").unwrap();
    let run = anna.dsictl(&["boot", "policy", &bad, "--out", &unused]);
    run.ends(4);
    assert!(!Path::new(&unused).exists());
}

#[test]
fn second_signer_completes_a_boot_policy_that_matches_its_source() {
    let world = World::start();
    let (anna, bert) = (Person::first(&world), Person::without_key(&world));
    let (file, out) = (example("boot.xml"), anna.file("boot"));
    let make = ["boot", "policy", &file, "--out", &out];
    bert.dsictl(&["signer", "create", "bert"]).ends(0);
    says(&bert.dsictl(&make).ends(5), "not a policy signer");
    let certificate = bert.certificate();
    let add = ["signer", "add", "bert", &certificate, "--signatures", "2"];
    anna.dsictl(&add).ends(0);
    let change = anna.file("signers-1.unsigned");
    bert.dsictl(&["signer", "sign", &change]).ends(0);

    says(&anna.dsictl(&make).ends(0), "it needs 2 signatures");
    let unsigned = read(&out);
    unsigned.verify().unwrap_err();
    let mut swapped = unsigned.clone();
    swapped.source = fs::read(example("boot-diskless.xml")).unwrap();
    swapped.write(Path::new(&out)).unwrap();
    let run = bert.dsictl(&["policy", "sign", &out]).ends(1);
    says(&run, "does not match its source");

    unsigned.write(Path::new(&out)).unwrap();
    let shown = bert.dsictl(&["policy", "sign", "--show", &out]).ends(0);
    says(&shown, "dhcp");
    read(&out).verify().unwrap_err();
    let run = bert.dsictl(&["policy", "sign", &out]).ends(0);
    says(&run, "signed by first, bert");
    assert_eq!(read(&out).verify().unwrap().version(), 0);
}

#[test]
fn packaged_programs_are_signed_only_with_a_key_and_its_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let sh = |script: &str| -> Run {
        let sign = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../scripts/packaging/sign-package"
        );
        let mut command = Command::new("sh");
        command.args(["-ec", script]).env("sign", sign);
        command.current_dir(&directory).output().unwrap().into()
    };
    sh("for name in own other; do
          openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$name -keyout $name.key -out $name.pem
        done
        mkdir -p usr/sbin usr/bin
        for program in sbin/smd sbin/ssd bin/dsictl; do echo $program >usr/$program; done")
    .ends(0);
    for (key, certificate, words) in [
        ("own.key", "", "without SIGNING_CERTIFICATE"),
        ("own.pem", "own.pem", "not a private key"),
        ("own.key", "other.pem", "not the certificate of own.key"),
    ] {
        let check = format!(r#"SIGNING_KEY={key} SIGNING_CERTIFICATE={certificate} "$sign" check"#);
        says(&sh(&check).ends(1), words);
    }
    sh(r#"export SIGNING_KEY=own.key SIGNING_CERTIFICATE=own.pem
        "$sign" check
        "$sign" programs .
        openssl x509 -in usr/lib/dsi/program-signer.der -out shipped.pem
        for program in usr/sbin/* usr/bin/*; do
          hash=$(sha256sum <$program | cut -c1-64)
          printf dsi-management:sha256:$hash >statement
          openssl cms -verify -binary -inform DER -in usr/lib/dsi/signatures/$hash.p7s -content statement \
            -certfile shipped.pem -CAfile own.pem -purpose any
        done"#)
    .ends(0);
}
