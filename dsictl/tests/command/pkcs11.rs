// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Signers whose keys are in a PKCS #11 token: SoftHSM's, with keys made by `pkcs11-tool` (packages softhsm2, opensc).

use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf, process::Command};

use crate::{
    common::{
        example,
        world::{Temper, World},
    },
    signer::{Person, in_force, openssl_agrees, says},
};

const MODULE: &str = "/usr/lib/softhsm/libsofthsm2.so";
const PIN: &str = "5678";

/// A token with the label `signers`.
struct Token {
    directory: tempfile::TempDir,
}

impl Token {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let tokens = directory.path().join("tokens");
        fs::create_dir(&tokens).unwrap();
        let configuration = format!("directories.tokendir = {}\n", tokens.display());
        let token = Self { directory };
        fs::write(token.configuration(), configuration).unwrap();
        let made = ["--init-token", "--free", "--label", "signers"];
        token.run(
            "softhsm2-util",
            &[&made[..], &["--so-pin", "1234", "--pin", PIN]].concat(),
        );
        token
    }

    fn configuration(&self) -> PathBuf {
        self.directory.path().join("softhsm2.conf")
    }

    fn run(&self, program: &str, arguments: &[&str]) {
        let run = Command::new(program)
            .args(arguments)
            .env("SOFTHSM2_CONF", self.configuration())
            .output()
            .expect("softhsm2 and opensc are installed (scripts/setup)");
        assert!(run.status.success(), "{run:?}");
    }

    /// Generates a key in the token, and returns its URI.
    fn key(&self, label: &str, id: &str, kind: &str) -> String {
        let at = [
            "--module",
            MODULE,
            "--token-label",
            "signers",
            "--login",
            "--pin",
            PIN,
        ];
        let make = [
            "--keypairgen",
            "--key-type",
            kind,
            "--label",
            label,
            "--id",
            id,
        ];
        self.run("pkcs11-tool", &[&at[..], &make].concat());
        format!("pkcs11:token=signers;object={label}?module-path={MODULE}")
    }

    /// The environment variables that the token's owner exports.
    fn environment(&self, pin: &str) -> Vec<(&'static str, String)> {
        vec![
            ("SOFTHSM2_CONF", self.configuration().display().to_string()),
            ("DSI_TOKEN_PIN", pin.to_owned()),
        ]
    }
}

#[test]
fn a_key_in_a_token_signs_policies_and_is_rotated() {
    let world = World::start();
    let _colby = world.join("colby", 1, Temper::Willing);
    let (anna, mut bert) = (Person::first(&world), Person::without_key(&world));
    let token = Token::new();
    bert.environment = token.environment(PIN);
    // A PKCS #11 token allows two keys with the same ID.
    let (first, second) = (
        token.key("one", "01", "EC:prime256v1"),
        token.key("two", "01", "EC:prime256v1"),
    );
    bert.dsictl(&["signer", "create", "bert", "--key", &first])
        .ends(0);
    let kept = fs::read_to_string(bert.profile.join("signer.key")).unwrap();
    assert_eq!(kept.trim_end(), first);

    anna.dsictl(&["signer", "add", "bert", &bert.certificate()])
        .ends(0);
    let file = example("two-operators.xml");
    bert.dsictl(&["policy", "apply", &file]).ends(0);
    assert_eq!(in_force(&anna), 1);
    openssl_agrees(&anna, &[&bert]);
    // A read-only command needs no PIN.
    let pin = bert.environment.pop();
    let list = bert.dsictl(&["--json", "signer", "list"]).ends(0).json();
    assert_eq!(list["signers"][1]["own"], true);
    bert.environment.extend(pin);

    says(&bert.dsictl(&["signer", "rotate"]).ends(2), "pkcs11-tool");
    bert.dsictl(&["signer", "rotate", "--key", &second]).ends(0);
    let kept = fs::read_to_string(bert.profile.join("signer.key")).unwrap();
    assert_eq!(kept.trim_end(), second);
    bert.dsictl(&["policy", "apply", &file]).ends(0);
    openssl_agrees(&anna, &[&bert]);
    let old = ["--signer-key", &first, "policy", "apply", &file];
    says(
        &bert.dsictl(&old).ends(1),
        "does not belong to the signer's certificate",
    );
    assert_eq!(in_force(&anna), 2);

    // Rotates the signer's key from the PKCS #11 token to a key file that was generated elsewhere.
    let key = bert.file("new.key");
    let make = [
        "genpkey",
        "-algorithm",
        "EC",
        "-pkeyopt",
        "ec_paramgen_curve:P-256",
        "-out",
        &key,
    ];
    token.run("openssl", &make);
    bert.dsictl(&["signer", "rotate", "--key", &key]).ends(0);
    bert.environment.clear();
    bert.dsictl(&["policy", "apply", &file]).ends(0);
    assert_eq!(in_force(&anna), 3);
}

#[test]
fn a_token_error_is_reported_with_its_uri_and_a_fix() {
    let token = Token::new();
    let key = token.key("one", "01", "EC:prime256v1");
    let curve = token.key("curve", "02", "EC:secp384r1");
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name).display().to_string();
    let create = |key: &str, pin: &str, out: &str| {
        let mut command = crate::common::command(&["signer", "create", "bert", "--key", key]);
        command
            .args(["--out", &at(out)])
            .envs(token.environment(pin));
        crate::common::Run::from(command.output().unwrap())
    };
    let other = key.replace("object=one", "object=three");
    let away = key.replace("token=signers", "token=others");
    let module = key.replace("libsofthsm2", "none");
    let any = key.replace(";object=one", "");
    for (key, pin, exit, place, fix) in [
        (
            &key,
            "0000",
            5,
            "token `signers` rejected the PIN",
            "DSI_TOKEN_PIN",
        ),
        (
            &other,
            PIN,
            1,
            "matches none of the private EC keys in token `signers` (available: ",
            "--keypairgen",
        ),
        (
            &any,
            PIN,
            1,
            "matches 2 of the private EC keys",
            "object=LABEL",
        ),
        (
            &away,
            PIN,
            1,
            "matches none of the tokens (available: signers",
            "token=",
        ),
        (
            &module,
            PIN,
            1,
            "cannot load the PKCS #11 module /usr/lib/softhsm/none.so",
            "module-path",
        ),
        (&curve, PIN, 1, "its curve is not P-256", "prime256v1"),
        (
            &"pkcs11:colour=red".to_owned(),
            PIN,
            2,
            "colour",
            "pkcs11:token=TOKEN",
        ),
    ] {
        let run = create(key, pin, "refused").ends(exit);
        says(&run, place);
        says(&run, fix);
    }
    let misplaced = create(&format!("{key};pin-value={PIN}"), "0000", "refused").ends(2);
    says(&misplaced, "separated by &");
    assert!(!misplaced.stderr.contains(PIN), "{misplaced:?}");
    // A PIN in the URI or in its PIN file takes precedence over the environment's. Neither is stored.
    create(&format!("{key}&pin-value={PIN}"), "0000", "value").ends(0);
    assert_eq!(
        fs::read_to_string(at("value/signer.key"))
            .unwrap()
            .trim_end(),
        key
    );
    fs::write(at("pin"), format!("{PIN}\n")).unwrap();
    let source = format!("{key}&pin-source=file:{}", at("pin"));
    fs::set_permissions(at("pin"), fs::Permissions::from_mode(0o644)).unwrap();
    says(&create(&source, "0000", "source").ends(1), "pin");
    fs::set_permissions(at("pin"), fs::Permissions::from_mode(0o600)).unwrap();
    create(&source, "0000", "source").ends(0);
}
