//! Join tokens that are bound to one address or one machine. swtpm is the TPM, and openssl the CA of the machines'
//! owner.

use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use dsi_api::v1::{self, demands::Machine};
use dsi_enrolment::attestation::{AttestationError, Challenge, Tpm};
use dsi_enrolment::token::{JoinToken, TokenSecret};
use dsi_node::files::NodeDescription;
use dsi_testing::{Cluster, until};
use smd::membership::identity::join::{JoinError, JoinOptions, join};
use smd::membership::identity::tpm;
use smd::store::directory::Directory;
use tempfile::TempDir;
use tonic::{Code, Status};

use crate::support::{ClusterExt as _, assert_refused, collect, refusal};

fn sh(directory: &Path, script: &str) {
    let output = Command::new("sh")
        .args(["-ec", script])
        .current_dir(directory)
        .output()
        .unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

pub struct Swtpm(Child, TempDir);

impl Swtpm {
    pub async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let words = "socket --tpm2 --tpmstate dir=. --server type=unixio,path=tpm --ctrl type=unixio,path=tpm.ctrl --flags not-need-init,startup-clear";
        let child = Command::new("swtpm")
            .args(words.split(' '))
            .current_dir(&directory)
            // swtpm logs every connection.
            .stderr(std::process::Stdio::null())
            .spawn();
        let swtpm = Self(child.expect("swtpm is installed: make setup"), directory);
        until("the TPM answers", async || {
            tpm::identify(&swtpm.name(), &[7]).ok()
        })
        .await;
        swtpm
    }

    pub fn name(&self) -> String {
        format!("swtpm:path={}/tpm", self.1.path().display())
    }

    pub fn run(&self, words: &str) {
        sh(
            self.1.path(),
            &format!("tpm2 {words} --tcti {}", self.name()),
        );
    }

    /// The TPM's TCTI name, for one query. This first flushes the previous query's objects, because swtpm has no kernel
    /// resource manager to do so.
    fn device(&self) -> String {
        self.run("flushcontext -t");
        self.name()
    }

    /// The TPM's identity. It includes PCR 16, which can be reset as a reboot resets the others.
    fn identity(&self) -> Tpm {
        tpm::identify(&self.device(), &[7, 16]).unwrap()
    }

    fn start_something_else(&self) {
        self.run(&format!("pcrextend 16:sha256={}", "ab".repeat(32)));
    }

    fn options(&self) -> JoinOptions {
        JoinOptions {
            tpm: Some(self.device()),
            ..at("192.0.2.1")
        }
    }
}

impl Drop for Swtpm {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

fn at(address: &str) -> JoinOptions {
    JoinOptions::at(&[address.parse().unwrap()])
}

async fn token(cluster: &Cluster, demands: v1::Demands) -> JoinToken {
    let request = v1::CreateJoinTokenRequest {
        name: "munster".into(),
        demands: Some(demands),
        ttl_seconds: 30 * 86_400,
        ..Default::default()
    };
    cluster.token_by(request).await
}

async fn token_for(cluster: &Cluster, machine: Machine) -> JoinToken {
    token(
        cluster,
        v1::Demands {
            machine: Some(machine),
            ..Default::default()
        },
    )
    .await
}

async fn try_join(
    cluster: &Cluster,
    token: &JoinToken,
    options: JoinOptions,
) -> Result<NodeDescription, JoinError> {
    join(
        &Directory::new(&cluster.node_directory("munster")),
        token,
        &options,
    )
    .await
}

fn denied(result: Result<NodeDescription, JoinError>, word: &str) {
    assert_refused(refusal(result), Code::PermissionDenied, word);
}

/// Checks that `count` joins were refused for this reason, and waits for exactly one alarm about them.
async fn alarmed(cluster: &Cluster, reason: &str, count: u32) {
    let line = format!("dsi_ssd_joins_refused_total{{cause=\"{reason}\"}} {count}\n");
    assert!(cluster.metrics().await.contains(&line), "{line}");
    until("there is one alarm", async || {
        let events = cluster
            .admin()
            .await
            .read_audit(v1::ReadAuditRequest::default())
            .await;
        let events = collect(&mut events.ok()?.into_inner()).await.ok()?;
        (events.iter().filter(|event| event.reason == reason).count() == 1).then_some(())
    })
    .await;
}

async fn hold(cluster: &Cluster, held: bool) -> Result<(), Status> {
    let request = v1::SetQuarantineRequest {
        name: "munster".into(),
        held,
        reason: String::new(),
    };
    cluster
        .admin()
        .await
        .set_quarantine(request)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn node_gets_the_addresses_of_its_token_and_no_other() {
    let cluster = Cluster::start().await;
    let addresses = vec!["192.0.2.1".to_owned(), "2001:db8::1".to_owned()];
    let token = token(
        &cluster,
        v1::Demands {
            addresses: addresses.clone(),
            ..Default::default()
        },
    )
    .await;
    denied(
        try_join(&cluster, &token, at("192.0.2.2")).await,
        ", not 192.0.2.2;",
    );
    alarmed(&cluster, "other-address", 1).await;
    try_join(&cluster, &token, at("192.0.2.1")).await.unwrap();
    assert_eq!(cluster.nodes().await[0].addresses, addresses);
    let twice = try_join(&cluster, &token, at("192.0.2.1")).await;
    assert_refused(refusal(twice), Code::Unauthenticated, "was already used");
    alarmed(&cluster, "spent-token", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn token_is_refused_from_another_address() {
    let cluster = Cluster::start().await;
    let from = async |address: &str| {
        let token = token(
            &cluster,
            v1::Demands {
                from: vec![address.into()],
                ..Default::default()
            },
        )
        .await;
        try_join(&cluster, &token, at("192.0.2.1")).await
    };
    denied(
        from("192.0.2.1").await,
        "not allowed to connect from 127.0.0.1",
    );
    alarmed(&cluster, "other-source", 1).await;
    from("127.0.0.1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn join_requires_the_expected_tpm_and_pcr_values() {
    let (cluster, own, other) = tokio::join!(Cluster::start(), Swtpm::start(), Swtpm::start());
    let token = token_for(&cluster, Machine::Tpm(own.identity().to_string())).await;
    denied(
        try_join(&cluster, &token, other.options()).await,
        "a different TPM",
    );
    own.start_something_else();
    denied(try_join(&cluster, &token, own.options()).await, "PCRs 7,16");
    alarmed(&cluster, "not-attested", 2).await;
    assert!(cluster.nodes().await.is_empty());
    own.run("pcrreset 16");
    try_join(&cluster, &token, own.options()).await.unwrap();
}

#[tokio::test]
async fn quote_is_valid_only_for_one_token_one_key_and_the_named_pcrs() {
    let own = Swtpm::start().await;
    let (identity, secret) = (own.identity(), TokenSecret::generate());
    let challenge = Challenge::new(&secret, b"request");
    let quote = |pcrs| tpm::quote(&own.device(), pcrs, &challenge.digest()).unwrap();
    let good = quote(&[7, 16]);
    identity.verify(&challenge, &good).unwrap();
    for other in [
        Challenge::new(&secret, b"another"),
        Challenge::new(&TokenSecret::generate(), b"request"),
    ] {
        assert!(matches!(
            identity.verify(&other, &good),
            Err(AttestationError::Replayed)
        ));
    }
    // Root can set PCR 23 to any value; here it has the same value as PCR 7.
    let others = identity.verify(&challenge, &quote(&[16, 23]));
    assert!(matches!(others, Err(AttestationError::OtherState(_))));
    let text = identity.to_string();
    assert!((0..text.len()).all(|cut| text[..cut].parse::<Tpm>().is_err()));
}

#[tokio::test(flavor = "multi_thread")]
async fn attested_node_is_restored_only_when_it_is_attested_again() {
    let (cluster, own) = tokio::join!(Cluster::start(), Swtpm::start());
    let token = token_for(&cluster, Machine::Tpm(own.identity().to_string())).await;
    try_join(&cluster, &token, own.options()).await.unwrap();
    let early = cluster.make_token("munster", true).await;
    hold(&cluster, true).await.unwrap();
    assert_refused(
        refusal(try_join(&cluster, &early, own.options()).await),
        Code::Unauthenticated,
        "not valid",
    );
    let again = cluster.make_token("munster", true).await;
    own.start_something_else();
    denied(try_join(&cluster, &again, own.options()).await, "PCRs");
    assert_refused(
        hold(&cluster, false).await,
        Code::FailedPrecondition,
        "--again",
    );
    own.run("pcrreset 16");
    try_join(&cluster, &again, own.options()).await.unwrap();
    assert!(cluster.nodes().await[0].quarantine.is_some());
    for left in ["still needed: 2", "still needed: 1"] {
        assert_refused(hold(&cluster, false).await, Code::FailedPrecondition, left);
        let rotating = cluster
            .admin()
            .await
            .rotate_keys(v1::RotateKeysRequest::default())
            .await;
        collect(rotating.unwrap().get_mut()).await.unwrap();
    }
    hold(&cluster, false).await.unwrap();
}

/// Creates two root CAs, an intermediate CA, and machine certificates.
const OWNERS: &str = "
new() { name=$1; key=$2; shift 2; openssl req -x509 -nodes -days 2 -newkey $key -subj /CN=$name -keyout $name.key -out $name.pem \"$@\"; }
machine() { new $1 $2 -CA $3.pem -CAkey $3.key -addext basicConstraints=CA:false -addext subjectAltName=DNS:$4; cat $3.pem >>$1.pem; }
new owner ed25519; new stranger ed25519; new between ed25519 -CA owner.pem -CAkey owner.key
machine own rsa:2048 between m.rack.example; machine neighbour ed25519 between n.rack.example
machine any ed25519 between '*.rack.example'; machine foreign ed25519 stranger m.rack.example";

#[tokio::test(flavor = "multi_thread")]
async fn only_the_machine_with_the_certificate_and_its_key_joins() {
    let cluster = Cluster::start().await;
    let files = cluster.directory.path();
    sh(files, OWNERS);
    let ca_der = dsi_pki::chain_from_pem(&std::fs::read(files.join("owner.pem")).unwrap()).unwrap();
    let name = "m.rack.example".into();
    let token = token_for(&cluster, Machine::Certified(v1::Certified { ca_der, name })).await;
    let by = async |certificate: &str, key: &str| {
        let certificate = Some((
            files.join(format!("{certificate}.pem")),
            files.join(format!("{key}.key")),
        ));
        try_join(
            &cluster,
            &token,
            JoinOptions {
                certificate,
                ..at("192.0.2.1")
            },
        )
        .await
    };
    let without = try_join(&cluster, &token, at("192.0.2.1")).await;
    assert!(matches!(without, Err(JoinError::NoCertificate)));
    denied(
        by("foreign", "foreign").await,
        "failed verification against the CA",
    );
    denied(
        by("neighbour", "neighbour").await,
        "not for `m.rack.example`",
    );
    denied(by("any", "any").await, "not for `m.rack.example`");
    denied(by("own", "neighbour").await, "not signed with the key");
    cluster.advance(Duration::from_secs(3 * 86_400));
    denied(by("own", "own").await, "Expired");
    cluster.set_back();
    by("own", "own").await.unwrap();
}

/// strace sends SIGKILL as the process enters a system call for the first time, the second, and so on.
#[tokio::test(flavor = "multi_thread")]
async fn join_killed_at_any_point_is_resumed_by_the_same_command() {
    let cluster = Cluster::start().await;
    let mut nodes = 0;
    for call in ["fsync", "writev", "recvfrom"] {
        for nth in 1.. {
            nodes += 1;
            let name = format!("n{nodes}");
            let (token, file) = (cluster.token(&name).await, cluster.node_directory("token"));
            std::fs::write(&file, token.to_text().as_bytes()).unwrap();
            let join = |inject: &[String]| {
                Command::new("strace")
                    .args(["-o", "/dev/null"])
                    .args(inject)
                    .args([
                        env!("CARGO_BIN_EXE_smd"),
                        "join",
                        "--token-file",
                        "token",
                        "--dir",
                        &name,
                    ])
                    .arg(format!("--address=192.0.2.{nodes}"))
                    .current_dir(cluster.directory.path())
                    .output()
                    .unwrap()
            };
            let first = join(&[format!("--inject={call}:signal=KILL:when={nth}")]);
            if first.status.success() {
                assert!(nth > 1, "it was never killed in {call}");
                break;
            }
            assert_eq!(first.status.code(), None, "{first:?}");
            // The process may have been killed after it had finished the join.
            let has = |file| cluster.node_directory(&name).join(file).exists();
            if !has("node.json") || has("joining.key") {
                let second = join(&[]);
                assert!(second.status.success(), "{call} {nth}: {second:?}");
            }
            let credentials = Directory::new(&cluster.node_directory(&name)).credentials();
            smd::membership::identity::renewal::take_up(&token.servers, &credentials.unwrap())
                .await
                .unwrap();
            // In the second attempt, the attacker claims to resume a join.
            for _ in 0..2 {
                let thief = cluster.join(&token, "thief", "192.0.2.250").await;
                assert_refused(refusal(thief), Code::Unauthenticated, "was already used");
            }
        }
    }
    assert_eq!(cluster.nodes().await.len(), nodes);
}

/// `smd join` has one thread, which must also answer the server's pings.
#[tokio::test(flavor = "multi_thread")]
async fn slow_tpm_does_not_block_the_joining_thread() {
    let (cluster, own) = (Cluster::start().await, Swtpm::start().await);
    let token = token_for(&cluster, Machine::Tpm(own.identity().to_string())).await;
    // This TPM is busy until the file is removed, and then fails.
    let busy = own.1.path().join("busy");
    let path = busy.display();
    let wait = format!("timeout 120 sh -c 'while [ -e {path} ]; do sleep 0.1; done'");
    let slow = JoinOptions {
        tpm: Some(format!("cmd:touch {path}; {wait}")),
        ..at("192.0.2.1")
    };
    let mut joining = Box::pin(try_join(&cluster, &token, slow));
    let release = async || std::fs::remove_file(&busy).ok();
    tokio::select! {
        biased;
        result = &mut joining => panic!("nothing else ran while the TPM was busy: {result:?}"),
        () = until("the TPM is busy", release) => {}
    }
    assert!(matches!(joining.await, Err(JoinError::Tpm(_))));
    try_join(&cluster, &token, own.options()).await.unwrap();
}
