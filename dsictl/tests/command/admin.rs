// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Administrators and their roles, with a real server: what one role allows is refused to the others, and changes apply
//! at once.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Stdio},
    time::{Duration, SystemTime},
};

use dsi_api::v1::{self, zones_client::ZonesClient};
use dsi_pki::{Authority, Identity, Lifetime, PrivateKey};
use ssd::ops::renew_administrator::renew_administrator;

use crate::common::{
    Run, command, example,
    world::{Temper, World},
};

/// A further administrator of a test cluster, with a separate profile.
pub struct Administrator {
    directory: tempfile::TempDir,
}

impl Administrator {
    pub fn join(world: &World, name: &str, roles: &str) -> Self {
        let administrator = Self {
            directory: tempfile::tempdir().unwrap(),
        };
        let token = administrator.token(world, name, roles);
        administrator
            .dsictl(&["admin", "join", "--token-file", &token])
            .ends(0);
        administrator
    }

    /// Creates a join token for this administrator. Further options may follow the roles.
    fn token(&self, world: &World, name: &str, roles: &str) -> String {
        let token = self.directory.path().join("token").display().to_string();
        let add = ["admin", "add", name, "--out", &token, "--role"];
        world
            .dsictl(&Vec::from_iter(add.into_iter().chain(roles.split(' '))))
            .ends(0);
        token
    }

    pub fn profile(&self) -> PathBuf {
        self.directory.path().join("profile")
    }

    pub fn dsictl(&self, arguments: &[&str]) -> Run {
        self.start(arguments).wait_with_output().unwrap().into()
    }

    fn start(&self, arguments: &[&str]) -> Child {
        command(arguments)
            .env("DSI_PROFILE", self.profile())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    }
}

#[test]
fn a_command_is_refused_without_the_role_it_requires() {
    let world = World::start();
    let policy = example("two-operators.xml");
    let roles = ["read", "operate", "policy", "security-officer"];
    for has in roles {
        let one = Administrator::join(&world, has, has);
        for file in ["signer.key", "signer.pem"] {
            // Signing and administering are separate: the signing key alone cannot apply a policy.
            fs::copy(world.cluster.file(file), one.profile().join(file)).unwrap();
        }
        let node = format!("node-{has}");
        let server = format!("server-{has}");
        let commands: [(&str, &[&str]); 7] = [
            ("read", &["node", "list"]),
            ("read", &["net", "check"]),
            ("operate", &["net", "accept", "192.0.2.0/24"]),
            ("operate", &["node", "join-token", &node]),
            ("policy", &["policy", "apply", &policy, "--no-wait"]),
            ("security-officer", &["server", "add", &server]),
            (
                "security-officer",
                &["admin", "set", "read", "--role", "read"],
            ),
        ];
        for (takes, command) in commands {
            let run = one.dsictl(command);
            if takes == has || takes == "read" {
                run.ends(0);
                continue;
            }
            let run = run.ends(5);
            let says =
                format!("this requires the role `{takes}`, but administrator `{has}` has {has}");
            assert!(run.stderr.contains(&says), "{run:?}");
        }
    }
    let journal = world.dsictl(&["journal", "ls"]).ends(0).stdout;
    let refused = journal
        .lines()
        .filter(|line| line.contains("refused: this requires"));
    assert_eq!(refused.count(), 15, "{journal}");
    assert!(
        journal.contains("policy  JoinAdministrator roles=policy"),
        "{journal}"
    );
}

#[test]
fn a_change_of_roles_applies_at_once() {
    let world = World::start();
    let bert = Administrator::join(&world, "bert", "read");
    bert.dsictl(&["node", "join-token", "a"]).ends(5);
    world
        .dsictl(&["admin", "set", "bert", "--role", "operate,policy"])
        .ends(0);
    bert.dsictl(&["node", "join-token", "a"]).ends(0);
    let listed = world.dsictl(&["admin", "ls"]).ends(0).stdout;
    let row = |name: &str| listed.lines().find(|line| line.starts_with(name)).unwrap();
    assert!(row("bert").contains("operate, policy"), "{listed}");
    assert!(
        row("admin").contains("read, operate, policy, security-officer"),
        "{listed}"
    );
    world
        .dsictl(&["admin", "set", "bert", "--role", "read"])
        .ends(0);
    bert.dsictl(&["node", "join-token", "b"]).ends(5);
}

#[test]
fn a_removed_administrator_is_disconnected_and_their_tokens_are_revoked() {
    let world = World::start();
    let munster = world.join("munster", 7, Temper::Willing);
    let bert = Administrator::join(&world, "bert", "security-officer,operate");
    let carl = Administrator::join(&world, "carl", "read");
    let token = bert.directory.path().join("dora").display().to_string();
    let add = ["admin", "add", "dora", "--role", "read", "--out", &token];
    bert.dsictl(&add).ends(0);

    // Both administrators run `audit tail`. Removing one of them ends only that administrator's stream.
    let removed = bert.start(&["audit", "tail"]);
    let stays = carl.start(&["audit", "tail", "--count", "1"]);
    world.dsictl(&["admin", "remove", "bert"]).ends(0);
    let ended: Run = removed.wait_with_output().unwrap().into();
    let ended = ended.ends(5);
    assert!(
        ended.stderr.contains("`bert` is not an administrator"),
        "{ended:?}"
    );
    munster.refuse_until_exit(&world, stays).ends(0);

    bert.dsictl(&["node", "list"]).ends(5);
    let dora = Administrator {
        directory: tempfile::tempdir().unwrap(),
    };
    let join = |token: &str| dora.dsictl(&["admin", "join", "--token-file", token]);
    let refused = join(&token).ends(5);
    assert!(
        refused.stderr.contains("the token is not valid"),
        "{refused:?}"
    );
    let token = dora.token(&world, "dora", "read");
    join(&token).ends(0);
    // A join token works only once.
    let again = Administrator {
        directory: tempfile::tempdir().unwrap(),
    };
    again
        .dsictl(&["admin", "join", "--token-file", &token])
        .ends(5);
    // A removed administrator's name can be reused, and their former certificate stays revoked.
    let _other = Administrator::join(&world, "bert", "read");
    let former = bert.dsictl(&["node", "list"]).ends(5);
    assert!(
        former
            .stderr
            .contains("does not match the key registered for administrator"),
        "{former:?}"
    );
}

#[test]
fn the_last_security_officer_stays() {
    let world = World::start();
    let alone = world.dsictl(&["admin", "remove", "admin"]).ends(1);
    assert!(
        alone
            .stderr
            .contains("the only administrator with the role"),
        "{alone:?}"
    );
    world
        .dsictl(&["admin", "set", "admin", "--role", "read"])
        .ends(1);
    let bert = Administrator::join(&world, "bert", "security-officer");
    world.dsictl(&["admin", "remove", "admin"]).ends(0);
    world.dsictl(&["admin", "ls"]).ends(5);
    bert.dsictl(&["admin", "ls"]).ends(0);
}

#[test]
fn a_node_token_cannot_enrol_an_administrator() {
    let world = World::start();
    let bert = Administrator {
        directory: tempfile::tempdir().unwrap(),
    };
    let token = bert.directory.path().join("node").display().to_string();
    world
        .dsictl(&["node", "join-token", "bert", "--out", &token])
        .ends(0);
    let join = ["admin", "join", "--token-file", &token];
    let refused = bert.dsictl(&join).ends(1);
    assert!(refused.stderr.contains("dsictl admin add"), "{refused:?}");
}

impl World {
    /// A client's certificate as if it had been issued so many days ago.
    pub fn reissued(&self, certificate: &Path, key: &Path, days: u32) -> Vec<u8> {
        let read = |path: &Path| fs::read(path).unwrap();
        let der = |path: &Path| dsi_pki::certificate_from_pem(&read(path)).unwrap();
        let private = |path: &Path| PrivateKey::from_pem(&read(path)).unwrap();
        let server = &self.cluster.first.directory;
        let (ca, ca_key) = (der(&server.join("ca.pem")), private(&server.join("ca.key")));
        let who = Identity::of_certificate(&der(certificate)).unwrap();
        let then = SystemTime::now() - Duration::from_secs(24 * 60 * 60) * days;
        let issued = (Authority::load(ca, ca_key).unwrap()).issue_client(&who, &private(key), then);
        dsi_pki::certificate_pem(&issued.unwrap()).into()
    }
}

/// Makes the first administrator's certificate so many days old, and returns it.
fn backdate(world: &World, days: u32) -> Vec<u8> {
    let [path, key] = ["admin.pem", "admin.key"].map(|it| world.cluster.file(it));
    let pem = world.reissued(&path, &key, days);
    fs::write(path, &pem).unwrap();
    pem
}

#[test]
fn a_certificate_that_runs_out_is_reported_until_it_is_renewed() {
    let world = World::start();
    backdate(&world, 340);
    // This client does not renew.
    let concerns = || {
        world.runtime.block_on(async {
            let mut client = ZonesClient::new(world.cluster.leader().await);
            let request = v1::GetZoneFindingsRequest::default();
            let reports = client.get_zone_findings(request).await;
            reports.unwrap().into_inner().concerns
        })
    };
    dsi_testing::block_until("the certificate is reported", || {
        let mut all = concerns().into_iter();
        all.any(|it| it.kind == "administrator-certificate" && it.message.contains("expires at"))
    });
    world.dsictl(&["status"]).ends(0);
    dsi_testing::block_until("it is no longer reported", || concerns().is_empty());
}

#[test]
fn a_certificate_renews_automatically_and_an_expired_one_is_renewed_on_a_server() {
    let world = World::start();
    world.dsictl(&["status"]).ends(0);
    let path = world.cluster.file("admin.pem");
    let read = || fs::read(&path).unwrap();
    let age = |days| backdate(&world, days);
    let young = age(100);
    world.dsictl(&["status"]).ends(0);
    assert_eq!(read(), young);

    let old = age(300);
    let run = world.dsictl(&["status"]).ends(0);
    assert!(run.stderr.is_empty(), "{run:?}");
    assert_ne!(read(), old);
    let life = Lifetime::of_certificate(&dsi_pki::certificate_from_pem(&read()).unwrap()).unwrap();
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    assert!(life.renewal > now.try_into().unwrap(), "{life:?}");
    let journal = world.dsictl(&["journal", "ls"]).ends(0);
    assert!(journal.stdout.contains("RenewCertificate"), "{journal:?}");

    age(366);
    let refused = world.dsictl(&["status"]).ends(5);
    assert!(
        refused.stderr.contains("your certificate expired"),
        "{refused:?}"
    );
    assert!(
        refused.stderr.contains("ssd renew-administrator"),
        "{refused:?}"
    );
    renew_administrator(&world.cluster.first.directory, &path).unwrap();
    world.dsictl(&["status"]).ends(0);
}
