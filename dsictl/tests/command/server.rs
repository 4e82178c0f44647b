// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl` against a real server in this process, with managers that are played: what an administrator sees when
//! nodes join, take a policy or refuse it, and when kernels refuse something.

use std::{
    fs,
    net::SocketAddr,
    process::Stdio,
    sync::atomic::{AtomicU8, AtomicU64, Ordering},
    time::{Duration, Instant},
};

use crate::common::{Cluster, Run, command, dsictl, example};
use dsi_proto::{
    address::ServerAddress,
    pki::PrivateKey,
    profile::{Description, Profile},
    tls::{self, ClientCredentials, OwnCredentials},
    token::{JoinToken, Joining},
    v1::{
        self, FromManager, ToManager, admin_client::AdminClient, enrolment_client::EnrolmentClient,
        from_manager::Body, manager_client::ManagerClient, to_manager,
    },
};
use ssd::{
    clock::Clock,
    config::{self, Config, Overrides},
    server::Server,
    state::{Command as StoreCommand, PolicyRecord, Standing},
    store::{GroupStore, PolicyFiles, Store as _},
};
use tokio::{runtime::Runtime, sync::mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

/// Longer than anything here takes on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// A cluster with its server running.
pub struct World {
    pub cluster: Cluster,
    runtime: Runtime,
    shutdown: CancellationToken,
}

impl World {
    pub fn start() -> Self {
        Self::start_with(|_| ())
    }

    /// Starts after the server's store was prepared. Few of the policies here say anything of administrators.
    pub fn start_with(prepare: impl FnOnce(&Cluster)) -> Self {
        Self::start_configured("fail_safe_ports = []\n", prepare)
    }

    pub fn start_configured(more: &str, prepare: impl FnOnce(&Cluster)) -> Self {
        let cluster = Cluster::init("127.0.0.1");
        prepare(&cluster);
        fs::write(
            cluster.data.join("ssd.toml"),
            format!("metrics = false\n{more}"),
        )
        .unwrap();
        let mut world = Self {
            cluster,
            runtime: Runtime::new().unwrap(),
            shutdown: CancellationToken::new(),
        };
        world.serve();
        world
    }

    /// Stops the server, does something to its directory, and starts it again.
    pub fn restart(&mut self, between: impl FnOnce(&Cluster)) {
        self.shutdown.cancel();
        self.shutdown = CancellationToken::new();
        // With its last task the server has let go of its store.
        std::mem::replace(&mut self.runtime, Runtime::new().unwrap()).shutdown_timeout(PATIENCE);
        between(&self.cluster);
        self.serve();
    }

    fn serve(&mut self) {
        let listen = Overrides {
            listen: Some(SocketAddr::from(([127, 0, 0, 1], 0))),
            metrics: None,
        };
        let config = Config::load(&self.cluster.data, None, &listen).unwrap();
        // Who has prepared the store lets go of its file a moment later.
        let deadline = Instant::now() + PATIENCE;
        let server = loop {
            match self
                .runtime
                .block_on(Server::build(&config, Clock::system()))
            {
                Ok(server) => break server,
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
        };
        // The port is known only now; the certificate names the host, not the port.
        let path = self.cluster.file("cluster.json");
        let mut description: Description =
            serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        description.servers =
            vec![ServerAddress::new("127.0.0.1", server.address().unwrap().port()).unwrap()];
        fs::write(&path, serde_json::to_vec(&description).unwrap()).unwrap();
        self.runtime.spawn(server.run(self.shutdown.clone()));
    }

    pub fn dsictl(&self, arguments: &[&str]) -> Run {
        self.cluster.dsictl(arguments)
    }

    /// Where the server answers on loopback.
    pub fn port(&self) -> u16 {
        let description = fs::read(self.cluster.file("cluster.json")).unwrap();
        let description: Description = serde_json::from_slice(&description).unwrap();
        description.servers[0].port()
    }

    /// Admits a node and connects its manager.
    pub fn join(&self, name: &str, snid: u32, temper: Temper) -> Manager {
        let snid = snid.to_string();
        let made = self
            .dsictl(&["node", "join-token", name, "--snid", &snid])
            .ends(0);
        assert!(made.stderr.contains(&format!("SnID {snid}")), "{made:?}");
        let token = JoinToken::read(&made.stdout, Joining::Node).unwrap();
        let manager = self.runtime.block_on(Manager::connect(token, temper));
        let connected = format!("{snid} {name} connected");
        self.poll(&["node", "list"], |run| {
            run.stdout.lines().any(|line| {
                line.split_whitespace()
                    .collect::<Vec<_>>()
                    .join(" ")
                    .starts_with(&connected)
            })
        });
        manager
    }

    /// Runs `dsictl` until it says what is awaited.
    pub fn poll(&self, arguments: &[&str], awaited: impl Fn(&Run) -> bool) -> Run {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let run = self.dsictl(arguments);
            if awaited(&run) {
                return run;
            }
            assert!(
                Instant::now() < deadline,
                "{arguments:?} never said so: {run:?}"
            );
        }
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.shutdown.cancel();
    }
}

/// What a played manager does with a policy.
#[derive(Clone, Copy, PartialEq)]
pub enum Temper {
    Willing,
    Refusing,
    Silent,
}

/// A played manager's stream; dropped, the node is away.
pub struct Manager {
    out: mpsc::Sender<FromManager>,
    stop: CancellationToken,
    batches: AtomicU64,
}

impl Drop for Manager {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Spends a token as smd does.
async fn join(token: &JoinToken) -> (v1::JoinResponse, PrivateKey) {
    let key = PrivateKey::generate().unwrap();
    (join_as(token, &key).await, key)
}

async fn join_as(token: &JoinToken, key: &PrivateKey) -> v1::JoinResponse {
    /// Each node has an address of its own.
    static HOST: AtomicU8 = AtomicU8::new(1);
    let stranger = ClientCredentials {
        ca_der: token.ca_der.clone(),
        own: None,
    };
    let channel = tls::connect(&token.servers, &stranger).await.unwrap();
    let request = v1::JoinRequest {
        evidence: None,
        resumes: false,
        token: token.secret.to_text().to_string(),
        name: token.name.clone(),
        csr_der: key.signing_request(&token.name).unwrap(),
        addresses: vec![format!("10.0.0.{}", HOST.fetch_add(1, Ordering::Relaxed))],
        snid: 0,
        wait: false,
    };
    EnrolmentClient::new(channel)
        .join(request)
        .await
        .unwrap()
        .into_inner()
}

#[test]
fn node_that_waits_is_listed_with_its_key_and_approved_by_it() {
    let world = World::start();
    let made = world
        .dsictl(&["node", "join-token", "munster", "--approval"])
        .ends(0);
    let token = JoinToken::read(&made.stdout, Joining::Node).unwrap();
    let key = PrivateKey::generate().unwrap();
    let joined = || world.runtime.block_on(join_as(&token, &key));
    assert!(joined().waits);
    let print = key.fingerprint().unwrap();
    let listed = world.dsictl(&["node", "list"]).ends(0);
    let cure = format!("dsictl node approve munster --key {print}");
    assert!(listed.stdout.contains(&cure), "{listed:?}");
    let other = world.dsictl(&[
        "node",
        "approve",
        "munster",
        "--key",
        "00112233445566778899",
    ]);
    assert!(other.ends(1).stderr.contains(&print));
    assert!(joined().waits);
    world
        .dsictl(&["node", "approve", "munster", "--key", &print[..16]])
        .ends(0);
    let joined = joined();
    assert!(!joined.waits && !joined.certificate_der.is_empty());
    let listed = world.dsictl(&["--json", "node", "list"]).ends(0);
    let listed: serde_json::Value = serde_json::from_str(&listed.stdout).unwrap();
    assert_eq!(listed["nodes"][0]["name"], "munster");
    assert_eq!(listed["newcomers"], serde_json::json!([]));
}

impl Manager {
    async fn connect(token: JoinToken, temper: Temper) -> Self {
        let (joined, key) = join(&token).await;
        let own = Some(OwnCredentials {
            certificate_der: joined.certificate_der,
            key,
        });
        let credentials = ClientCredentials {
            ca_der: token.ca_der,
            own,
        };
        let channel = tls::connect(&token.servers, &credentials).await.unwrap();
        let (out, queue) = mpsc::channel(16);
        let hello = v1::Hello {
            protocol: dsi_proto::PROTOCOL,
            image_format: dsi_engine::image::FORMAT,
            ..v1::Hello::default()
        };
        out.send(FromManager {
            body: Some(Body::Hello(hello)),
        })
        .await
        .unwrap();
        let mut orders = ManagerClient::new(channel)
            .max_decoding_message_size(dsi_proto::policy::MAX_MESSAGE)
            .sync(ReceiverStream::new(queue))
            .await
            .unwrap()
            .into_inner();
        let stop = CancellationToken::new();
        let (answers, stopped) = (out.clone(), stop.clone());
        tokio::spawn(async move {
            let mut state = v1::State::default();
            loop {
                let order = tokio::select! {
                    order = orders.message() => order,
                    () = stopped.cancelled() => return,
                };
                let Ok(Some(ToManager { body: Some(order) })) = order else {
                    return;
                };
                if temper.takes(order, &mut state) {
                    let state = Body::State(state.clone());
                    let _ = answers.send(FromManager { body: Some(state) }).await;
                }
            }
        });
        Self {
            out,
            stop,
            batches: AtomicU64::new(0),
        }
    }

    /// Says that its kernel has a policy, whoever gave it.
    fn has_policy(&self, world: &World, policy_version: u64) {
        let state = Body::State(v1::State {
            policy_version,
            ..v1::State::default()
        });
        let told = self.out.send(FromManager { body: Some(state) });
        world.runtime.block_on(told).unwrap();
        let version = serde_json::Value::from(policy_version);
        world.poll(&["--json", "status"], |run| {
            run.json()["nodes"]
                .as_array()
                .unwrap()
                .iter()
                .any(|node| node["policy_version"] == version)
        });
    }

    /// Reports a refusal of its kernel.
    pub fn refused(&self, world: &World, event: v1::AuditEvent) {
        let batch = v1::AuditBatch {
            events: vec![event],
            dropped: 0,
            stream: 1,
            sequence: self.batches.fetch_add(1, Ordering::Relaxed) + 1,
        };
        world
            .runtime
            .block_on(self.out.send(FromManager {
                body: Some(Body::Audit(batch)),
            }))
            .unwrap();
    }
}

impl Temper {
    /// What becomes of the node's state; whether it is told.
    fn takes(self, order: to_manager::Body, state: &mut v1::State) -> bool {
        match (self, order) {
            (Self::Silent, _)
            | (
                _,
                to_manager::Body::AuditTaken(_)
                | to_manager::Body::Lease(_)
                | to_manager::Body::Roots(_)
                | to_manager::Body::Servers(_)
                | to_manager::Body::Announced(_)
                | to_manager::Body::Heartbeat(_)
                | to_manager::Body::Revocations(_),
            ) => return false,
            (Self::Willing, to_manager::Body::Policy(policy)) => {
                state.policy_version = policy.version;
                state.mode = "enforcing".to_owned();
            }
            (_, to_manager::Body::PolicyDelta(_) | to_manager::Body::Peers(_)) => {
                panic!("it has not said that it takes these")
            }
            (Self::Willing, to_manager::Body::Trial(trial)) => {
                let (policy, way_back) = (trial.policy.unwrap(), trial.way_back.unwrap());
                assert_eq!(way_back.version, policy.version + 1);
                assert!(trial.left_ms > 0);
                state.policy_version = policy.version;
            }
            (Self::Refusing, to_manager::Body::Policy(policy)) => {
                state.error = "policy-commit: the kernel has no memory".to_owned();
                state.refused_policy_version = policy.version;
            }
            (Self::Refusing, to_manager::Body::Trial(_)) => return false,
            (Self::Willing, to_manager::Body::Signers(told)) => {
                state.signers_version += told.changes.len() as u64;
            }
            (Self::Refusing, to_manager::Body::Signers(_)) => return false,
            (_, to_manager::Body::Nodes(map)) => {
                state.node_map_version = map.version;
                state.mode = "no-policy".to_owned();
            }
            (Self::Refusing, to_manager::Body::Keys(_)) => return false,
            (Self::Willing, to_manager::Body::Keys(keys)) => {
                state.newest_key_epoch = keys.epoch.max(state.newest_key_epoch);
                if keys.active {
                    state.key_epoch = keys.epoch;
                    state.oldest_key_epoch = keys.epoch;
                }
            }
        }
        true
    }
}

/// A refusal of PhoneMania's datagram to RingBell.
pub fn refusal(serial: u32) -> v1::AuditEvent {
    v1::AuditEvent {
        id: format!("2-0badcafe-{serial}"),
        time_unix_ns: 1_700_000_000_000_000_000,
        enforced: true,
        reason: "no-permission".to_owned(),
        class: "network".to_owned(),
        permission: "send".to_owned(),
        sscid: 10,
        ssnid: 1,
        tscid: 20,
        tsnid: 2,
        protocol: "udp".to_owned(),
        source_address: "10.0.0.1".to_owned(),
        source_port: 8800,
        target_address: "10.0.0.2".to_owned(),
        target_port: 9001,
        pid: 42,
        comm: "RingBellBE".to_owned(),
        policy_version: 1,
        hook: "socket_sock_rcv_skb".to_owned(),
        ..v1::AuditEvent::default()
    }
}

#[test]
fn status_names_unconfined_units_with_their_zones_and_the_fix() {
    let world = World::start();
    let colby = world.join("colby", 1, Temper::Willing);
    let file = example("two-operators.xml");
    world.dsictl(&["policy", "apply", &file]).ends(0);
    let status = world.dsictl(&["--json", "status"]).ends(0).json();
    assert_eq!(status.get("unconfined"), None);

    let unit = v1::UnconfinedUnit {
        unit: "shop.service".to_owned(),
        pid: 42,
        comm: "a\nb".to_owned(),
        scid: 10,
        current_scid: 2,
        processes: 2,
        cause: v1::UnconfinedCause::Connected.into(),
        rule: 1,
    };
    let state = Body::State(v1::State {
        policy_version: 1,
        scan: Some(v1::ProcessScan {
            policy_version: 1,
            processes: 5,
            units: vec![unit],
            error: String::new(),
        }),
        ..v1::State::default()
    });
    let sent = colby.out.send(FromManager { body: Some(state) });
    world.runtime.block_on(sent).unwrap();
    world.poll(&["--json", "status"], |run| {
        run.json()["unconfined"][0]["units"][0]["cause"] == "connected"
    });
    let text = world.dsictl(&["status"]).ends(0).stdout;
    let expected = "colby: UNCONFINED: shop.service (a\u{fffd}b[42] and 1 more) runs in default instead of phonemania: \
                    it has established TCP connections; run `systemctl restart shop.service`\n\
                    colby: UNCONFINED: 3 more processes\n";
    assert!(text.ends_with(expected), "{text}");
}

#[test]
fn nodes_with_newer_policies_than_the_server_are_passed_by_force_only_and_never_counted() {
    let world = World::start();
    let colby = world.join("colby", 1, Temper::Willing);
    let file = example("two-operators.xml");
    let apply = ["policy", "apply", &file];
    world.dsictl(&apply).ends(0);
    // As if the server came from a backup.
    colby.has_policy(&world, 9);
    let run = world.dsictl(&apply).ends(1);
    assert!(run.stderr.contains("newest policy is 1"), "{run:?}");
    assert!(run.stderr.contains("colby (policy 9, 8 above)"), "{run:?}");
    assert!(run.stderr.contains("makes this policy 10"), "{run:?}");
    let run = world.dsictl(&[&apply[..], &["--force"]].concat()).ends(0);
    let all = "policy 10 is in force on 1 of 1 connected nodes";
    assert!(run.stdout.contains(all), "{run:?}");
    world.dsictl(&apply).ends(0);

    // One that lies holds up nothing, uses no versions up, and enforces nothing that anybody knows.
    let munster = world.join("munster", 2, Temper::Silent);
    munster.has_policy(&world, u64::MAX);
    let run = world.dsictl(&apply).ends(1);
    let one = "policy 12 is in force on 1 of 2 connected nodes";
    assert!(run.stdout.contains(one), "{run:?}");
    assert!(run.stderr.contains("not in force on munster"), "{run:?}");
}

#[test]
fn a_policy_goes_to_every_node_and_its_history_is_kept() {
    let world = World::start();
    let empty = world.dsictl(&["status"]).ends(0);
    assert!(empty.stdout.starts_with("cluster  telecom ("), "{empty:?}");
    assert!(empty.stdout.contains("policy   none\n"), "{empty:?}");
    let none = world.dsictl(&["policy", "show"]).ends(1);
    assert!(
        none.stderr.contains("no policy has been applied yet"),
        "{none:?}"
    );

    let _colby = world.join("colby", 1, Temper::Willing);
    let munster = world.join("munster", 2, Temper::Willing);
    let file = example("two-operators.xml");
    let applied = world
        .dsictl(&["policy", "apply", &file, "--comment", "ticket 4711"])
        .ends(0);
    assert!(
        applied
            .stdout
            .starts_with("policy 1 is signed and stored: enforcing, 24 rules"),
        "{applied:?}"
    );
    assert!(
        applied
            .stdout
            .ends_with("policy 1 is in force on 2 of 2 connected nodes\n"),
        "{applied:?}"
    );

    let status = world.dsictl(&["--json", "status"]).ends(0).json();
    assert_eq!(
        (&status["policy_version"], &status["mode"]),
        (&1.into(), &"enforcing".into())
    );
    assert_eq!(
        (&status["connected"], &status["lagging"]),
        (&2.into(), &0.into())
    );

    // The second version: rises by itself, and says which nodes are away.
    drop(munster);
    world.poll(&["--json", "status"], |run| run.json()["connected"] == 1);
    let applied = world
        .dsictl(&[
            "--json",
            "policy",
            "apply",
            &example("two-operators-permissive.xml"),
        ])
        .ends(0);
    let steps: Vec<serde_json::Value> = applied
        .stdout
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let (first, last) = (steps.first().unwrap(), steps.last().unwrap());
    assert_eq!(
        (&first["step"], &first["version"], &first["mode"]),
        (&"stored".into(), &2.into(), &"permissive".into())
    );
    assert_eq!(last["step"], "done");
    assert_eq!(
        (&last["in_force"], &last["away"]),
        (
            &serde_json::json!(["colby"]),
            &serde_json::json!(["munster"])
        )
    );

    let history = world
        .dsictl(&["--json", "policy", "history"])
        .ends(0)
        .json();
    let versions: Vec<_> = history["policies"]
        .as_array()
        .unwrap()
        .iter()
        .map(|p| p["version"].as_u64().unwrap())
        .collect();
    assert_eq!(versions, [2, 1]);
    assert_eq!(history["policies"][1]["comment"], "ticket 4711");
    assert_eq!(history["policies"][1]["applied_by"], "admin");

    let xml = world.dsictl(&["policy", "show", "1", "--xml"]).ends(0);
    assert_eq!(
        xml.stdout,
        fs::read_to_string(&file).unwrap(),
        "byte for byte"
    );
    let shown = world.dsictl(&["policy", "show", "1"]).ends(0);
    assert!(
        shown
            .stdout
            .contains("signed by  CN=DSI cluster telecom policy signer (verified)"),
        "{shown:?}"
    );
    world.dsictl(&["policy", "show", "9"]).ends(1);
}

#[test]
fn a_policy_of_several_files_comes_back_byte_for_byte() {
    let world = World::start();
    let names = ["main.xml", "phonemania.xml", "ringbell.xml", "tenderly.xml"];
    let source = |name: &str| example(&format!("three-operators/{name}"));
    let main = source("main.xml");
    world.dsictl(&["policy", "apply", &main]).ends(0);

    let run = world.dsictl(&["policy", "show", "1", "--xml"]).ends(0);
    assert_eq!(run.stdout, fs::read_to_string(&main).unwrap());
    assert!(
        run.stderr
            .contains("includes phonemania.xml, ringbell.xml, tenderly.xml; --out DIR"),
        "{run:?}"
    );
    let json = world
        .dsictl(&["--json", "policy", "show", "--xml"])
        .ends(0)
        .json();
    assert_eq!(json["files"].as_array().unwrap().len(), 4);
    assert_eq!(
        json["files"][2]["text"],
        fs::read_to_string(source("ringbell.xml")).unwrap()
    );

    let directory = tempfile::tempdir().unwrap();
    let out = directory.path().join("out");
    let out_text = out.display().to_string();
    let write = ["policy", "show", "1", "--xml", "--out", &out_text];
    world.dsictl(&write).ends(0);
    for name in names {
        assert_eq!(
            fs::read(out.join(name)).unwrap(),
            fs::read(source(name)).unwrap(),
            "{name}"
        );
    }
    let again = world.dsictl(&write).ends(1);
    assert!(again.stderr.contains("is there already"), "{again:?}");

    // What was written back is the same policy; one comment in one file is not, though it decides nothing.
    let written = out.join("main.xml").display().to_string();
    world
        .dsictl(&["policy", "diff", "--in-force", &written])
        .ends(0);
    world.dsictl(&["policy", "apply", &written]).ends(0);
    let text = fs::read_to_string(out.join("tenderly.xml")).unwrap();
    fs::write(out.join("tenderly.xml"), text + "<!-- more -->").unwrap();
    world
        .dsictl(&["policy", "diff", "--in-force", &written])
        .ends(0);
    world.dsictl(&["policy", "apply", &written]).ends(0);
    let history = world
        .dsictl(&["--json", "policy", "history"])
        .ends(0)
        .json();
    let hash = |version: u64| {
        let policies = history["policies"].as_array().unwrap();
        let found = policies.iter().find(|policy| policy["version"] == version);
        found.unwrap()["source_sha256"].as_str().unwrap().to_owned()
    };
    assert_eq!(hash(1), hash(2));
    assert_ne!(hash(2), hash(3));
    let asked = world
        .dsictl(&[
            "policy",
            "can",
            "phonemania@5",
            "network:send",
            "ringbell@5",
        ])
        .ends(0);
    assert!(
        asked.stdout.contains("\"peering\" (phonemania.xml:"),
        "{asked:?}"
    );
    world
        .dsictl(&[
            "policy",
            "can",
            "phonemania@5",
            "network:connect",
            "ringbell@5",
        ])
        .ends(1);
}

#[test]
fn the_policy_in_force_is_asked_and_compared() {
    let world = World::start();
    let question = ["policy", "can", "maintenance", "network:send", "ringbell"];
    // Before there is one there is no answer, which is not 'no'.
    let none = world.dsictl(&question).ends(2);
    assert!(
        none.stderr.contains("no policy has been applied yet"),
        "{none:?}"
    );
    let (old, new) = (
        example("two-operators.xml"),
        example("two-operators-changed.xml"),
    );
    world.dsictl(&["policy", "apply", &old]).ends(0);
    let run = world.dsictl(&question).ends(0);
    assert!(
        run.stdout.contains("\"maintenance-ringbell\" (policy 1:"),
        "{run:?}"
    );
    world
        .dsictl(&["policy", "diff", "--in-force", &old])
        .ends(0);
    let run = world
        .dsictl(&["policy", "diff", "--in-force", &new])
        .ends(1);
    assert!(
        run.stdout
            .contains("- maintenance may no longer send datagrams to ringbell (network)\n"),
        "{run:?}"
    );
    world.dsictl(&["policy", "apply", &new]).ends(0);
    let run = world.dsictl(&question).ends(1);
    assert!(run.stdout.contains("denied: no rule grants it"), "{run:?}");
    let directory = tempfile::tempdir().unwrap();
    let expectations = directory.path().join("after.expect");
    fs::write(&expectations, "deny maintenance network:send ringbell\n").unwrap();
    let run = world
        .dsictl(&["policy", "test", &expectations.display().to_string()])
        .ends(0);
    assert_eq!(run.stdout, "policy 2: 1 passed, 0 failed\n");

    // A policy that the policy signers did not sign answers nothing.
    let stranger = dsi_proto::signature::generate_signer("stranger").unwrap();
    fs::write(world.cluster.file("anchor.der"), stranger.certificate_der()).unwrap();
    let run = world.dsictl(&question).ends(2);
    assert!(run.stderr.contains("is not to be trusted"), "{run:?}");
}

#[test]
fn an_earlier_policy_comes_back_under_the_next_version() {
    let world = World::start();
    let none = world.dsictl(&["policy", "rollback"]).ends(1);
    assert!(
        none.stderr.contains("no policy has been applied yet"),
        "{none:?}"
    );
    let _colby = world.join("colby", 1, Temper::Willing);
    let (old, new) = (
        example("two-operators.xml"),
        example("two-operators-changed.xml"),
    );
    world.dsictl(&["policy", "apply", &old]).ends(0);
    let none = world.dsictl(&["policy", "rollback"]).ends(1);
    assert!(
        none.stderr
            .contains("there is no policy with another content before policy 1"),
        "{none:?}"
    );
    let comment = ["--comment", "ticket 4711"];
    world
        .dsictl(&["policy", "apply", &new, comment[0], comment[1]])
        .ends(0);

    let run = world.dsictl(&["policy", "rollback"]).ends(0);
    assert!(
        run.stdout.starts_with("back to version 1, applied 20"),
        "{run:?}"
    );
    for said in [
        "policy 2 -> policy 1: 2 allowed, 0 denied, 0 changed otherwise, 0 settings\n",
        "policy 3 is signed and stored: enforcing, 24 rules",
        "policy 3 is in force on 1 of 1 connected nodes\n",
    ] {
        assert!(run.stdout.contains(said), "{said}: {run:?}");
    }
    let question = ["policy", "can", "maintenance", "network:send", "ringbell"];
    world.dsictl(&question).ends(0);
    let xml = world.dsictl(&["policy", "show", "3", "--xml"]).ends(0);
    assert_eq!(xml.stdout, fs::read_to_string(&old).unwrap());

    // Done twice it undoes itself, and what the newer policy allowed is refused again.
    let run = world
        .dsictl(&["--json", "policy", "rollback", comment[0], comment[1]])
        .ends(0);
    let plan: serde_json::Value = serde_json::from_str(run.stdout.lines().next().unwrap()).unwrap();
    assert_eq!(
        (
            &plan["step"],
            &plan["to"],
            &plan["changes"]["denied"],
            &plan["same"]
        ),
        (&"plan".into(), &2.into(), &2.into(), &false.into())
    );
    assert_eq!(plan["comment"], "ticket 4711");
    world.dsictl(&question).ends(1);
    let history = world
        .dsictl(&["--json", "policy", "history"])
        .ends(0)
        .json();
    let comments: Vec<_> = history["policies"]
        .as_array()
        .unwrap()
        .iter()
        .rev()
        .collect();
    let comments: Vec<_> = comments
        .iter()
        .map(|p| p["comment"].as_str().unwrap())
        .collect();
    assert_eq!(
        comments,
        [
            "",
            "ticket 4711",
            "back to version 1",
            "back to version 2: ticket 4711"
        ]
    );

    // What decides the same is not applied unasked.
    for version in ["4", "2"] {
        let run = world.dsictl(&["policy", "rollback", version]).ends(0);
        assert!(
            run.stdout.contains("nothing is applied (--force"),
            "{run:?}"
        );
    }
    assert_eq!(
        world.dsictl(&["--json", "status"]).json()["policy_version"],
        4
    );
    world
        .dsictl(&["policy", "rollback", "2", "--force"])
        .ends(0);
    assert_eq!(
        world.dsictl(&["--json", "status"]).json()["policy_version"],
        5
    );
    // Versions 5 and 4 say the same: neither is what comes before.
    let run = world.dsictl(&["policy", "rollback"]).ends(0);
    assert!(run.stdout.starts_with("back to version 3, "), "{run:?}");

    let none = world.dsictl(&["policy", "rollback", "99"]).ends(1);
    assert!(
        none.stderr.contains("there is no policy version 99"),
        "{none:?}"
    );
    assert_eq!(
        world.dsictl(&["--json", "status"]).json()["policy_version"],
        6
    );
}

/// Puts a policy into the store of a server that is not running: signed, and of a text that gives no image, as one may
/// be that an earlier release has taken.
fn outdated_policy(cluster: &Cluster) {
    let rules: String = (1..=65)
        .map(|port| {
            format!(
                "<network_permission><source_ScID>outside</source_ScID><target_ScID>2</target_ScID>\
                 <port>{port}</port><grant>connect</grant></network_permission>"
            )
        })
        .collect();
    let text = format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" default="deny"><rules>{rules}</rules></DSP>"#
    );
    let good = text.replacen("<rules>", "<rules/>", 1);
    let good = format!("{}</DSP>", &good[..good.find("<rules/>").unwrap() + 8]);
    let parse = |text: &str| dsp_schema::parse("policy", text.as_bytes()).unwrap();
    let description: Description =
        serde_json::from_slice(&fs::read(cluster.file("cluster.json")).unwrap()).unwrap();
    let input = dsp_schema::CompileInput {
        cluster_uuid: description.uuid.into_bytes(),
        version: 1,
    };
    assert!(dsp_schema::parse("policy", text.as_bytes()).is_err());
    let text_hash: [u8; 32] = <sha2::Sha256 as sha2::Digest>::digest(&text).into();
    let mut image = dsp_schema::compile(&parse(&good), &input).unwrap();
    let hash = parse(&good).source_sha256;
    let at = image.windows(32).position(|bytes| bytes == hash).unwrap();
    image[at..at + 32].copy_from_slice(&text_hash);
    let signer = dsi_proto::signature::load_signer(
        &fs::read_to_string(cluster.file("signer.key")).unwrap(),
        &fs::read(cluster.file("anchor.der")).unwrap(),
    )
    .unwrap();
    let record = PolicyRecord {
        version: 1,
        enforcing: true,
        label: String::new(),
        comment: String::new(),
        applied_by: "admin".to_owned(),
        applied_unix_ms: 1_700_000_000_000,
        rules: 65,
        image_bytes: image.len() as u64,
        source_sha256: text_hash,
        signers_version: 0,
        standing: Standing::Plain,
        quarantine: false,
    };
    let files = PolicyFiles {
        signature: dsi_proto::signature::sign_detached(&signer, &image).unwrap(),
        image,
        source: text.into_bytes(),
    };
    let command = StoreCommand::AddPolicy {
        record,
        cluster: description.uuid,
        trial: None,
        confirms: None,
    };
    Runtime::new().unwrap().block_on(async {
        let path = cluster.data.join(config::STORE);
        let store = GroupStore::open(&path, None, None).await.unwrap();
        store.propose(command, Some(files.into())).await.unwrap();
        store.close().await;
    });
}

#[test]
fn a_policy_that_compiles_no_longer_is_not_brought_back() {
    let world = World::start_with(outdated_policy);
    world
        .dsictl(&["policy", "apply", &example("two-operators.xml")])
        .ends(0);
    for arguments in [&["policy", "rollback"][..], &["policy", "rollback", "1"]] {
        let run = world.dsictl(arguments).ends(4);
        for said in [
            "the content of policy 1 is refused by this release of dsictl; nothing was applied",
            "dsictl policy show 1 --xml > 1.xml",
        ] {
            assert!(run.stderr.contains(said), "{said}: {run:?}");
        }
    }
    let run = world.dsictl(&["--json", "policy", "rollback"]).ends(4);
    assert_eq!(run.error_json()["errors"][0]["code"], "too-many-ports");
    assert_eq!(
        world.dsictl(&["--json", "status"]).json()["policy_version"],
        2
    );
}

/// The versions of the history with their states, newest first.
fn states(world: &World) -> Vec<(u64, String)> {
    let history = world
        .dsictl(&["--json", "policy", "history"])
        .ends(0)
        .json();
    let policies = history["policies"].as_array().unwrap().iter();
    policies
        .map(|policy| {
            let state = policy["state"].as_str().unwrap_or_default().to_owned();
            (policy["version"].as_u64().unwrap(), state)
        })
        .collect()
}

#[test]
fn a_policy_that_has_to_be_confirmed_waits_and_stays_once_it_is() {
    let world = World::start();
    let (old, new) = (
        example("two-operators.xml"),
        example("two-operators-changed.xml"),
    );
    let within =
        |file: &str, time: &str| world.dsictl(&["policy", "apply", file, "--confirm-within", time]);
    for time in ["0s", "500ms", "25h", "soon"] {
        within(&new, time).ends(2);
    }
    let run = within(&old, "10m").ends(1);
    assert!(
        run.stderr.contains("no policy in force to go back to"),
        "{run:?}"
    );
    let none = world.dsictl(&["policy", "confirm"]).ends(1);
    assert!(
        none.stderr.contains("no policy waits for a confirmation"),
        "{none:?}"
    );

    let _colby = world.join("colby", 1, Temper::Willing);
    world.dsictl(&["policy", "apply", &old]).ends(0);
    let run = within(&new, "10m").ends(0);
    assert!(
        run.stdout.contains(
            "policy 2 has to be confirmed within 10m: `dsictl policy confirm 2`; without that every node goes back to \
             what policy 1 says, as policy 3\n"
        ),
        "{run:?}"
    );
    // Once before the nodes are waited for, and as the last word.
    assert_eq!(
        run.stdout.matches("`dsictl policy confirm 2`").count(),
        2,
        "{run:?}"
    );
    assert!(
        run.stdout.contains("policy 2 is in force on 1 of 1"),
        "{run:?}"
    );
    let status = world.dsictl(&["status"]).ends(0);
    assert!(
        status
            .stdout
            .contains("policy   2, enforcing; unconfirmed, "),
        "{status:?}"
    );
    assert!(
        status.stdout.contains(" left, then policy 3\n"),
        "{status:?}"
    );
    let json = world.dsictl(&["--json", "status"]).json();
    assert_eq!(json["unconfirmed"]["way_back"], 3);
    assert!(json["unconfirmed"]["left_seconds"].as_u64().unwrap() <= 600);
    let found = states(&world);
    assert_eq!(found[0], (3, "way back from 2, not used".to_owned()));
    assert!(
        found[1].0 == 2 && found[1].1.starts_with("unconfirmed, "),
        "{found:?}"
    );
    let question = ["policy", "can", "maintenance", "network:send", "ringbell"];
    let run = world.dsictl(&question).ends(1);
    assert!(
        run.stdout.contains("denied"),
        "policy 2 is the newest: {run:?}"
    );

    // Nothing else comes between.
    for other in [&["policy", "apply", &old][..], &["policy", "rollback", "1"]] {
        let run = world.dsictl(other).ends(1);
        assert!(
            run.stderr.contains("policy 2 waits for its confirmation"),
            "{run:?}"
        );
    }
    let run = world.dsictl(&["policy", "confirm", "3"]).ends(1);
    assert!(
        run.stderr
            .contains("policy 3 does not wait for a confirmation, policy 2 does"),
        "{run:?}"
    );
    let run = world
        .dsictl(&["policy", "confirm", "2", "--comment", "ticket 4711"])
        .ends(0);
    assert!(
        run.stdout.starts_with("policy 4 is signed and stored"),
        "who names the version is not told it: {run:?}"
    );
    assert!(
        run.stdout.contains("policy 4 is in force on 1 of 1"),
        "{run:?}"
    );
    assert!(!world.dsictl(&["status"]).stdout.contains("unconfirmed"));
    let said = |text: &str| text.to_owned();
    let confirmed = [
        (4, said("confirms 2")),
        (3, said("way back from 2, not used")),
        (2, said("confirmed by 4")),
        (1, String::new()),
    ];
    assert_eq!(states(&world), confirmed);
    let history = world.dsictl(&["policy", "history"]).ends(0);
    assert!(
        history.stdout.contains("version 2 confirmed: ticket 4711"),
        "{history:?}"
    );
    let xml = |version: &str| {
        world
            .dsictl(&["policy", "show", version, "--xml"])
            .ends(0)
            .stdout
    };
    assert_eq!(xml("4"), fs::read_to_string(&new).unwrap());
    assert_eq!(xml("3"), fs::read_to_string(&old).unwrap());
    world.dsictl(&["policy", "confirm"]).ends(1);
    // What comes before 4 is neither 2, which says the same, nor 3, which never was in force.
    let run = world.dsictl(&["policy", "rollback"]).ends(0);
    assert!(run.stdout.starts_with("back to version 1, "), "{run:?}");
    assert!(
        run.stdout.contains("policy 5 is in force on 1 of 1"),
        "{run:?}"
    );

    // Who lets the server name the version is shown what he signs.
    let again = ["--confirm-within", "10m", "--comment", "ticket 4713"];
    world
        .dsictl(&[&["policy", "apply", &new][..], &again].concat())
        .ends(0);
    let run = world.dsictl(&["policy", "confirm"]).ends(0);
    assert!(
        run.stdout.starts_with("confirming version 6, applied 20"),
        "{run:?}"
    );
    for said in [
        " by admin (ticket 4713)\n",
        "policy 7 -> policy 6: 0 allowed, 2 denied, 0 changed otherwise, 0 settings\n",
        "policy 8 is in force on 1 of 1",
    ] {
        assert!(run.stdout.contains(said), "{said}: {run:?}");
    }
}

#[test]
fn a_policy_that_is_not_confirmed_is_taken_back() {
    let world = World::start();
    let _colby = world.join("colby", 1, Temper::Willing);
    let (old, new) = (
        example("two-operators.xml"),
        example("two-operators-changed.xml"),
    );
    world.dsictl(&["policy", "apply", &old]).ends(0);
    let question = ["policy", "can", "maintenance", "network:send", "ringbell"];
    let late = |version: u64| {
        // A rollback that comes just too late would put it back for good.
        for arguments in [
            &["policy", "confirm"][..],
            &["policy", "confirm", &version.to_string()],
            &["policy", "rollback"],
            &["policy", "rollback", "--force"],
        ] {
            let run = world.dsictl(arguments).ends(1);
            for said in [
                format!(
                    "policy {version} was taken back: policy {}, which",
                    version + 1
                ),
                format!("`dsictl policy rollback {version}` brings it back"),
            ] {
                assert!(run.stderr.contains(&said), "{said}: {run:?}");
            }
        }
        world.dsictl(&question).ends(0);
    };
    // By the administrator.
    world
        .dsictl(&["policy", "apply", &new, "--confirm-within", "10m"])
        .ends(0);
    let run = world
        .dsictl(&["policy", "rollback", "--comment", "ticket 4712"])
        .ends(0);
    for said in [
        "policy 2 -> policy 3: 2 allowed, 0 denied",
        "policy 2 is taken back, by policy 3\n",
        "policy 3 is in force on 1 of 1",
    ] {
        assert!(run.stdout.contains(said), "{said}: {run:?}");
    }
    late(2);
    assert_eq!(states(&world)[0], (3, "way back from 2".to_owned()));
    assert_eq!(states(&world)[1], (2, "taken back by 3".to_owned()));
    let history = world.dsictl(&["policy", "history"]).ends(0);
    assert!(
        history
            .stdout
            .contains("the way back from 2 to 1: ticket 4712"),
        "{history:?}"
    );
    // By the time, from a rollback that has to be confirmed itself.
    let run = world
        .dsictl(&[
            "policy",
            "rollback",
            "2",
            "--confirm-within",
            "1s",
            "--no-wait",
        ])
        .ends(0);
    assert!(
        run.stdout
            .contains("policy 4 has to be confirmed within 1s"),
        "{run:?}"
    );
    world.poll(&["--json", "status"], |run| {
        run.json()["policy_version"] == 5
    });
    world.poll(&["--json", "status"], |run| run.json()["lagging"] == 0);
    late(4);
    let history = world.dsictl(&["policy", "history"]).ends(0);
    assert!(
        history
            .stdout
            .contains("the way back from 4 to 3, which was not confirmed in time"),
        "{history:?}"
    );
    // And the next version is one that nobody has had.
    let run = world.dsictl(&["policy", "rollback", "4"]).ends(0);
    assert!(
        run.stdout.contains("policy 6 is in force on 1 of 1"),
        "{run:?}"
    );
    world.dsictl(&question).ends(1);
}

#[test]
fn a_policy_that_cuts_off_a_fail_safe_port_is_refused_unless_it_is_forced() {
    // As a new cluster is: that of SSH.
    let world = World::start_configured("", |_| ());
    world
        .dsictl(&["policy", "apply", &example("two-operators.xml")])
        .ends(0);
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name).display().to_string();
    let shut = file("shut.xml");
    let text = "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\"><rules/></DSP>";
    fs::write(&shut, text).unwrap();
    let refused = world.dsictl(&["policy", "apply", &shut]).ends(1);
    for said in [
        "shut.xml would cut off a fail-safe port of the cluster:\n",
        "TCP port 22 on every node: denied: no rule grants it; policy 1 lets in by network_permission (policy 1:",
        "this would keep it: <network_permission><source_ScID>outside</source_ScID>",
        "--force",
    ] {
        assert!(refused.stderr.contains(said), "{said}: {refused:?}");
    }

    // Who asks the server without `dsictl` hears the same.
    let image = file("image");
    let compile = [
        "policy",
        "compile",
        &shut,
        "--out",
        &image,
        "--policy-version",
        "2",
    ];
    world.dsictl(&compile).ends(0);
    let bundle = v1::PolicyBundle {
        version: 2,
        image: fs::read(&image).unwrap(),
        source: text.into(),
        signature: fs::read(file("image.sig")).unwrap(),
    };
    let profile = Profile::load(&world.cluster.profile).unwrap();
    let apply = |force| {
        let request = v1::ApplyPolicyRequest {
            policy: Some(bundle.clone()),
            force,
            ..v1::ApplyPolicyRequest::default()
        };
        world.runtime.block_on(async {
            let mut admin = AdminClient::new(profile.connect().await.unwrap());
            admin.apply_policy(request).await.map(drop)
        })
    };
    let status = apply(false).unwrap_err();
    assert_eq!(status.code(), tonic::Code::FailedPrecondition, "{status}");
    assert!(
        status.message().contains("TCP port 22 on every node"),
        "{status}"
    );
    apply(true).unwrap();

    // What is shut already is not cut off; and what opens it needs no force.
    world.dsictl(&["policy", "apply", &shut]).ends(0);
    world.dsictl(&["policy", "rollback", "1"]).ends(0);
    let run = world.dsictl(&["policy", "rollback"]).ends(1);
    assert!(run.stderr.contains("fail-safe port"), "{run:?}");
    let run = world.dsictl(&["policy", "rollback", "--force"]).ends(0);
    assert!(run.stderr.contains("fail-safe port"), "{run:?}");
}

#[test]
fn a_canary_that_cuts_off_a_fail_safe_port_is_promoted_with_force_alone() {
    let world = World::start_configured("", |_| ());
    let _munster = world.join("munster", 1, Temper::Willing);
    let open = example("two-operators.xml");
    world.dsictl(&["policy", "apply", &open]).ends(0);
    let directory = tempfile::tempdir().unwrap();
    let shut = directory.path().join("shut.xml").display().to_string();
    let text = "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\"><rules/></DSP>";
    fs::write(&shut, text).unwrap();
    let apply = ["policy", "apply", &shut, "--canary", "munster"];
    world.dsictl(&apply).ends(1);
    world.dsictl(&[&apply[..], &["--force"]].concat()).ends(0);
    let run = world.dsictl(&["policy", "promote", "2"]).ends(1);
    assert!(
        run.stderr
            .contains("policy 2 would cut off a fail-safe port"),
        "{run:?}"
    );
    // Nor is the administrator's session cut off unseen: port 22 of the node, from outside.
    let nodes = world.dsictl(&["--json", "node", "list"]).ends(0).json();
    let address = nodes["nodes"][0]["addresses"][0].as_str().unwrap();
    let run: Run = command(&["policy", "promote", "2", "--force"])
        .env("DSI_PROFILE", &world.cluster.profile)
        .env("SSH_CONNECTION", format!("192.0.2.9 40000 {address} 22"))
        .output()
        .unwrap()
        .into();
    assert!(run.stderr.contains("cut off this SSH session"), "{run:?}");
    assert!(
        run.stdout.contains("policy 4 is in force on 1 of 1"),
        "{run:?}"
    );
}

#[test]
fn a_policy_that_would_cut_off_its_administrator_is_refused() {
    let world = World::start();
    let _colby = world.join("colby", 1, Temper::Willing);
    let nodes = world.dsictl(&["--json", "node", "list"]).ends(0).json();
    let address = nodes["nodes"][0]["addresses"][0]
        .as_str()
        .unwrap()
        .to_owned();
    let old = example("two-operators.xml");
    world.dsictl(&["policy", "apply", &old]).ends(0);
    let directory = tempfile::tempdir().unwrap();
    let shut = directory.path().join("shut.xml").display().to_string();
    let text = fs::read_to_string(&old).unwrap();
    let rule = "<grant>send connect</grant>";
    assert_eq!(text.matches(rule).count(), 1);
    fs::write(&shut, text.replace(rule, "<grant>send</grant>")).unwrap();

    let over = |connection: &str, arguments: &[&str]| -> Run {
        let mut dsictl = command(&[&["policy"], arguments].concat());
        dsictl.env("DSI_PROFILE", &world.cluster.profile);
        dsictl.env("SSH_CONNECTION", connection);
        dsictl.output().unwrap().into()
    };
    let session = format!("192.0.2.9 40000 {address} 22");
    let refused = over(&session, &["apply", &shut]).ends(1);
    for said in [
        "shut.xml would cut off this SSH session, from 192.0.2.9 to port 22 of colby:\n",
        "network:connect: denied: no rule grants it\n",
        "this would keep it: <network_permission>",
        "--confirm-within 2m",
    ] {
        assert!(refused.stderr.contains(said), "{said}: {refused:?}");
    }
    assert_eq!(
        world.dsictl(&["--json", "status"]).json()["policy_version"],
        1
    );

    // The twins: what keeps it, a session that ends elsewhere, and who goes back by himself.
    let run = over(&session, &["apply", &old]).ends(0);
    assert!(!run.stderr.contains("cut off"), "{run:?}");
    let elsewhere = "192.0.2.9 40000 203.0.113.5 22";
    let run = over(elsewhere, &["apply", &shut]).ends(0);
    assert!(!run.stderr.contains("cut off"), "{run:?}");
    over(&session, &["rollback"]).ends(0);
    let run = over(&session, &["rollback"]).ends(1);
    assert!(run.stderr.contains("policy 3 would cut off"), "{run:?}");
    let run = over(&session, &["apply", &shut, "--confirm-within", "10m"]).ends(0);
    assert!(run.stderr.contains("would cut off"), "{run:?}");
    over(&session, &["rollback"]).ends(0);
    let run = over(&session, &["apply", &shut, "--force"]).ends(0);
    assert!(run.stderr.contains("would cut off"), "{run:?}");
    // What the policy in force does not grant either is nothing that the new one takes.
    let run = over(&session, &["apply", &shut]).ends(0);
    assert!(!run.stderr.contains("would cut off"), "{run:?}");
    for said in [
        "shut.xml does not grant this SSH session, from 192.0.2.9 to port 22 of colby, nor does the policy in force",
        "network:connect: denied: no rule grants it",
    ] {
        assert!(run.stderr.contains(said), "{said}: {run:?}");
    }
}

#[test]
fn a_node_that_refuses_or_is_silent_is_named() {
    let world = World::start();
    let _colby = world.join("colby", 1, Temper::Willing);
    let _munster = world.join("munster", 2, Temper::Refusing);
    let file = example("two-operators.xml");
    let run = world.dsictl(&["policy", "apply", &file]).ends(1);
    assert!(
        run.stdout
            .contains("munster: refused: policy-commit: the kernel has no memory"),
        "{run:?}"
    );
    assert!(
        run.stdout.contains("in force on 1 of 2 connected nodes"),
        "{run:?}"
    );
    assert!(
        run.stderr
            .contains("policy 1 is not in force on munster (policy-commit"),
        "{run:?}"
    );
    let status = world.dsictl(&["status"]).ends(0);
    assert!(status.stdout.contains("LAGS"), "{status:?}");

    let _limerick = world.join("limerick", 3, Temper::Silent);
    let run = world
        .dsictl(&["policy", "apply", &file, "--timeout", "5s"])
        .ends(1);
    assert!(
        run.stderr.contains("limerick (still at policy 0)"),
        "{run:?}"
    );
    // Who does not wait is not told, and has not failed.
    let run = world
        .dsictl(&["policy", "apply", &file, "--no-wait"])
        .ends(0);
    assert_eq!(run.stdout.lines().count(), 1, "{run:?}");
}

#[test]
fn a_policy_of_a_foreign_signer_is_refused_and_nothing_changes() {
    let world = World::start();
    let file = example("two-operators.xml");
    world.dsictl(&["policy", "apply", &file]).ends(0);
    let stranger = dsi_proto::signature::generate_signer("stranger").unwrap();
    fs::write(world.cluster.file("signer.key"), stranger.key_pem()).unwrap();
    let run = world.dsictl(&["policy", "apply", &file]).ends(1);
    assert!(
        run.stderr
            .contains("does not belong to the signer's certificate"),
        "{run:?}"
    );
    fs::write(world.cluster.file("anchor.der"), stranger.certificate_der()).unwrap();
    let run = world.dsictl(&["policy", "apply", &file]).ends(5);
    assert!(run.stderr.contains("CN=stranger"), "{run:?}");
    assert_eq!(
        world.dsictl(&["--json", "status"]).ends(0).json()["policy_version"],
        1
    );
    // And what such an administrator is shown, he does not believe.
    let run = world.dsictl(&["policy", "show"]).ends(1);
    assert!(run.stderr.contains("is not to be trusted"), "{run:?}");
}

#[test]
fn refusals_of_the_kernels_are_followed_with_their_names() {
    let world = World::start();
    let _colby = world.join("colby", 1, Temper::Willing);
    let munster = world.join("munster", 2, Temper::Willing);
    world
        .dsictl(&["policy", "apply", &example("two-operators.xml")])
        .ends(0);

    // Live: the follower is there first.
    let follower = command(&["audit", "tail", "--count", "2", "--node", "munster"])
        .env("DSI_PROFILE", &world.cluster.profile)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // Whether it listens yet cannot be seen from here, so events go on until it has had its two.
    let (done, ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || done.send(follower.wait_with_output().unwrap()));
    let deadline = Instant::now() + PATIENCE;
    let mut serial = 0;
    let output = loop {
        serial += 1;
        munster.refused(&world, refusal(serial));
        match ended.recv_timeout(Duration::from_millis(50)) {
            Ok(output) => break output,
            Err(_) => assert!(
                Instant::now() < deadline,
                "the follower saw nothing of {serial} events"
            ),
        }
    };
    let followed = Run::from(output).ends(0);
    let line = followed.stdout.lines().next().unwrap();
    let (line, id) = line.rsplit_once(", ").unwrap();
    assert!(id.starts_with("2-0badcafe-"), "{id}");
    assert_eq!(
        line,
        "2023-11-14T22:13:20.000Z munster REFUSED: network send, 10 (phonemania)@colby -> 20 (ringbell)@munster, udp \
         10.0.0.1:8800 -> 10.0.0.2:9001, RingBellBE[42], no-permission by no rule (the policy's default), policy 1"
    );

    let replayed = world
        .dsictl(&["--json", "audit", "tail", "--replay", "1", "--count", "1"])
        .ends(0);
    let event: serde_json::Value = serde_json::from_str(replayed.stdout.trim()).unwrap();
    assert_eq!(
        (&event["sscid"], &event["source"]["context"]),
        (&10.into(), &"phonemania".into())
    );
    assert_eq!(
        (&event["node_name"], &event["node_snid"]),
        (&"munster".into(), &2.into())
    );
    let run = world
        .dsictl(&["audit", "tail", "--node", "nowhere"])
        .ends(1);
    assert!(run.stderr.contains("no node `nowhere`"), "{run:?}");
}

#[test]
fn a_refusal_is_explained_by_the_policy_of_then_and_asked_of_the_newest() {
    let world = World::start();
    let _colby = world.join("colby", 1, Temper::Willing);
    let munster = world.join("munster", 2, Temper::Willing);
    // A node that waits for its first policy.
    let mut closed = refusal(1);
    (closed.reason, closed.policy_version) = ("no-policy".to_owned(), 0);
    munster.refused(&world, closed);
    let told = world.poll(&["explain", "2-0badcafe-1"], |run| run.code == 0);
    assert!(
        told.stdout.contains("has no policy yet") && !told.stdout.contains("  now "),
        "{told:?}"
    );
    let example = example("two-operators.xml");
    world.dsictl(&["policy", "apply", &example]).ends(0);
    let unknown = world.dsictl(&["explain", "2-0badcafe-7"]).ends(1);
    assert!(
        unknown.stderr.contains("no event `2-0badcafe-7`")
            && unknown.stderr.contains("audit tail --replay"),
        "{unknown:?}"
    );

    munster.refused(&world, refusal(7));
    let told = world.poll(&["explain", "2-0badcafe-7"], |run| run.code == 0);
    let lines: Vec<&str> = told.stdout.lines().map(str::trim_start).collect();
    let rule = "<network_permission><source_ScID>phonemania</source_ScID><source_SnID>1</source_SnID>\
                <target_ScID>ringbell</target_ScID><target_SnID>2</target_SnID><grant>send</grant></network_permission>";
    assert_eq!(
        lines,
        [
            "2-0badcafe-7 2023-11-14T22:13:20.000Z: REFUSED on node munster",
            "who    phonemania (ScID 10) on node colby, 10.0.0.1:8800; its process is not known here: `ss -anup 'sport = \
             :8800'` on colby while it runs",
            "what   network send, udp",
            "whom   ringbell (ScID 20) on node munster, 10.0.0.2:9001; its process is not known here: `ss -anup 'sport = \
             :9001'` on munster while it runs",
            "why    no rule allows it, and the policy denies by default [no-permission]",
            "rule   policy 1: denied: no rule grants it",
            "now    policy 1 would still refuse it: denied: no rule grants it",
            "allow  policy 1 allows it with this rule, and nothing changes but what it says (tried):",
            rule,
        ],
        "{told:?}"
    );

    // With the rule, the newest policy lets it pass; the one of then is still named.
    let text = fs::read_to_string(&example).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, rules: &str| {
        let file = directory.path().join(name).display().to_string();
        let with = text.replacen("</rules>", &format!("{rules}\n</rules>"), 1);
        fs::write(&file, with).unwrap();
        file
    };
    world
        .dsictl(&["policy", "apply", &write("allowed.xml", rule)])
        .ends(0);
    let told = world.dsictl(&["explain", "2-0badcafe-7"]).ends(0);
    assert!(
        told.stdout
            .contains("rule   policy 1: denied: no rule grants it\n")
            && told.stdout.contains(
                "now    policy 2 would let it pass: allowed by network_permission (policy 2:"
            )
            && !told.stdout.contains("  allow "),
        "{told:?}"
    );

    // A deny is named instead of a rule.
    let deny = "<network_permission id=\"rivals\" comment=\"ticket 4711\"><source_ScID>10</source_ScID>\
                <target_ScID>20</target_ScID><deny>send</deny></network_permission>";
    let denying = write("denied.xml", deny);
    let told = world
        .dsictl(&["--json", "explain", "2-0badcafe-7", "--policy", &denying])
        .ends(0)
        .json();
    let why = told["no_rule"].as_str().unwrap();
    assert!(
        why.contains("network_permission \"rivals\" (") && why.contains("ticket 4711"),
        "{told:#}"
    );
    assert_eq!(
        (&told["now"]["allowed"], &told["now"]["rule"]["id"]),
        (&false.into(), &"rivals".into())
    );
    assert_eq!(told["decided_by"]["policy"], "policy 1");
    assert!(told.get("allow").is_none(), "{told:#}");
    assert_eq!(told["event"]["hook"], "socket_sock_rcv_skb");
}

#[test]
fn rules_are_learned_of_the_servers_events_and_of_files() {
    let world = World::start();
    let munster = world.join("munster", 2, Temper::Willing);
    let example = example("two-operators.xml");
    world.dsictl(&["policy", "apply", &example]).ends(0);
    for (serial, enforced, reason) in [
        (1, false, "no-permission"),
        (2, false, "no-permission"),
        (3, true, "no-permission"),
        (4, false, "bad-mac"),
    ] {
        let mut event = refusal(serial);
        (event.enforced, event.reason) = (enforced, reason.to_owned());
        event.suppressed = u64::from(serial == 2) * 9;
        munster.refused(&world, event);
    }
    world.poll(&["explain", "2-0badcafe-4"], |run| run.code == 0);
    let rule = "<network_permission comment=\"learned: seen 2 times, last 2023-11-14T22:13:20.000Z, by programs not known \
                where the packets arrived\"><source_ScID>phonemania</source_ScID><source_SnID>1</source_SnID>\
                <target_ScID>ringbell</target_ScID><target_SnID>2</target_SnID><grant>send</grant></network_permission>";
    let run = world.dsictl(&["policy", "learn"]).ends(0);
    assert_eq!(run.stdout, format!("{rule}\n"));
    for told in [
        "rules: 1, of events: 4 from 2023-11-14T22:13:20.000Z to ",
        "refusals that no event tells of: 9",
        "left out, as they were carried out: 1;",
        "not proposed, seen once: phonemania network:send ringbell: bad-mac",
    ] {
        assert!(run.stderr.contains(told), "{told}: {run:?}");
    }
    let none = world
        .dsictl(&["policy", "learn", "--node", "2", "--json"])
        .ends(0)
        .json();
    assert_eq!(none["seen"]["missing"], 9);
    let run = world
        .dsictl(&["policy", "learn", "--node", "colby"])
        .ends(1);
    assert!(run.stderr.contains("no node `colby`"), "{run:?}");

    // The same of a file, into the whole document, which is what it was but for the rule.
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name).display().to_string();
    let tail = world
        .dsictl(&["--json", "audit", "tail", "--replay", "9", "--count", "4"])
        .ends(0);
    fs::write(file("events"), &tail.stdout).unwrap();
    let run = dsictl(&["policy", "learn", "--policy", &example, &file("events")]).ends(0);
    let text = fs::read_to_string(&example).unwrap();
    assert_eq!(run.stdout.replacen(&format!("    {rule}\n"), "", 1), text);
    fs::write(file("learned.xml"), &run.stdout).unwrap();
    let differ = dsictl(&["policy", "diff", &example, &file("learned.xml")]).ends(1);
    assert!(differ.stdout.contains("phonemania@1"), "{differ:?}");
    let told = world
        .dsictl(&["explain", "2-0badcafe-1", "--policy", &file("learned.xml")])
        .ends(0);
    assert!(told.stdout.contains("would let it pass"), "{told:?}");

    fs::write(file("broken"), format!("{}nonsense\n", tail.stdout)).unwrap();
    let run = dsictl(&["policy", "learn", "--policy", &example, &file("broken")]).ends(2);
    assert!(
        run.stderr
            .contains("broken:5: it is no line of `audit tail --json`"),
        "{run:?}"
    );
}

#[test]
fn a_node_is_numbered_before_it_joins_and_its_token_stays_private() {
    let world = World::start();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("token").display().to_string();
    let made = world
        .dsictl(&[
            "--json",
            "node",
            "join-token",
            "colby",
            "--ttl",
            "10m",
            "--out",
            &file,
        ])
        .ends(0)
        .json();
    assert_eq!(
        (&made["name"], &made["file"]),
        (&"colby".into(), &file.clone().into())
    );
    assert!(
        made.get("token").is_none(),
        "a secret in a file is not printed as well"
    );
    use std::os::unix::fs::PermissionsExt;
    assert_eq!(
        fs::metadata(&file).unwrap().permissions().mode() & 0o777,
        0o600
    );
    let moved = world
        .dsictl(&["--json", "node", "set-id", "colby", "77"])
        .ends(0)
        .json();
    assert_eq!(moved, serde_json::json!({ "name": "colby", "snid": 77 }));
    let token = JoinToken::read(&fs::read_to_string(&file).unwrap(), Joining::Node).unwrap();
    let manager = world
        .runtime
        .block_on(Manager::connect(token, Temper::Willing));
    world.poll(&["--json", "node", "list"], |run| {
        run.json()["nodes"][0]["connected"] == true
    });
    assert_eq!(
        world.dsictl(&["--json", "node", "list"]).json()["nodes"][0]["snid"],
        77
    );

    // Its certificate binds the number now.
    let run = world.dsictl(&["node", "set-id", "colby", "78"]).ends(1);
    assert!(run.stderr.contains("has joined as SnID 77"), "{run:?}");
    world.dsictl(&["node", "set-id", "nowhere", "78"]).ends(1);
    drop(manager);
}

#[test]
fn an_expelled_node_is_refused_by_all_that_say_so() {
    let world = World::start();
    let run = world.dsictl(&["node", "remove", "nowhere"]).ends(1);
    assert!(run.stderr.contains("no node `nowhere`"), "{run:?}");
    let _colby = world.join("colby", 1, Temper::Willing);
    let munster = world.join("munster", 2, Temper::Willing);
    let limerick = world.join("limerick", 3, Temper::Willing);
    let run = world.dsictl(&["node", "remove", "munster"]).ends(0);
    assert_eq!(
        run.stdout,
        "munster: SnID 2 is expelled, and refused by 2 of 2 connected nodes\n"
    );
    assert!(
        world
            .runtime
            .block_on(async { tokio::time::timeout(PATIENCE, munster.out.closed()).await })
            .is_ok(),
        "its stream ends"
    );
    world.dsictl(&["node", "remove", "munster"]).ends(1);
    let run = world
        .dsictl(&["node", "join-token", "munster", "--snid", "2"])
        .ends(1);
    assert!(run.stderr.contains("never reused"), "{run:?}");

    // One is away, one says nothing.
    drop(limerick);
    world.poll(&["--json", "status"], |run| run.json()["connected"] == 1);
    let _cork = world.join("cork", 4, Temper::Silent);
    let dublin = world.join("dublin", 5, Temper::Willing);
    drop(dublin);
    world.poll(&["--json", "status"], |run| run.json()["connected"] == 2);
    let run = world
        .dsictl(&["--json", "node", "remove", "dublin", "--timeout", "5s"])
        .ends(1);
    let expected = serde_json::json!({
        "name": "dublin", "snid": 5, "refused_by": ["colby"], "waiting": ["cork"], "away": ["limerick"],
    });
    assert_eq!(run.json(), expected);
    assert!(
        run.stderr
            .contains("`dublin` is expelled, and not refused yet by cork"),
        "{run:?}"
    );
}

#[test]
fn a_node_is_held_off_with_its_reason_and_restored() {
    let world = World::start();
    let run = world.dsictl(&["node", "quarantine", "nowhere"]).ends(1);
    assert!(run.stderr.contains("no node `nowhere`"), "{run:?}");
    let _colby = world.join("colby", 1, Temper::Willing);
    let munster = world.join("munster", 2, Temper::Willing);
    let run = world
        .dsictl(&["node", "quarantine", "munster", "--reason", "it scans"])
        .ends(0);
    assert_eq!(
        run.stdout,
        "munster: SnID 2 is in quarantine, and refused by 1 of 1 connected nodes\n"
    );
    let closed = async { tokio::time::timeout(PATIENCE, munster.out.closed()).await };
    assert!(world.runtime.block_on(closed).is_ok(), "its stream ends");
    let run = world.dsictl(&["node", "list"]).ends(0);
    let row = run.stdout.lines().find(|line| line.contains("munster"));
    let row = row.expect("it is still a member");
    assert!(
        row.contains("QUARANTINE") && row.ends_with("by admin: it scans"),
        "{row}"
    );

    let _cork = world.join("cork", 3, Temper::Silent);
    let run = world
        .dsictl(&["--json", "node", "restore", "munster", "--timeout", "5s"])
        .ends(1);
    let expected = serde_json::json!({
        "name": "munster", "snid": 2, "known_to": ["colby"], "waiting": ["cork"], "away": [],
    });
    assert_eq!(run.json(), expected);
    let told = "`munster` is out of quarantine, and still refused by cork";
    assert!(run.stderr.contains(told), "{run:?}");
}

#[test]
fn keys_are_changed_step_by_step_and_who_holds_it_up_is_named() {
    let world = World::start();
    let _colby = world.join("colby", 1, Temper::Willing);
    let _munster = world.join("munster", 2, Temper::Willing);
    let run = world.dsictl(&["key", "rotate"]).ends(0);
    assert!(
        run.stdout
            .ends_with("keys of epoch 2 are in use on all 2 connected nodes\n"),
        "{run:?}"
    );
    assert_eq!(world.dsictl(&["--json", "status"]).json()["key_epoch"], 2);
    // Without waiting for the nodes to say that they send with them: the next one has to.
    world.poll(&["key", "rotate"], |run| run.code == 0);

    let refusing = world.join("limerick", 3, Temper::Refusing);
    let run = world
        .poll(&["--json", "key", "rotate", "--timeout", "5s"], |run| {
            !run.stdout.is_empty()
        })
        .ends(1);
    let first: serde_json::Value =
        serde_json::from_str(run.stdout.lines().next().unwrap()).unwrap();
    assert_eq!(
        (&first["epoch"], &first["step"], &first["finished"]),
        (&4.into(), &"handing-out".into(), &false.into())
    );
    assert!(run.stderr.contains("limerick"), "{run:?}");
    let status = world.dsictl(&["status"]).ends(0);
    assert!(
        status
            .stdout
            .contains("keys     epoch 3, those of 4 are being handed out\n"),
        "{status:?}"
    );
    let run = world.poll(&["key", "rotate"], |run| {
        run.stderr.contains("do not have them yet: limerick;")
    });
    for word in ["under way", "limerick", "dsictl node remove", "--force"] {
        assert!(run.stderr.contains(word), "{word}: {run:?}");
    }
    // Both ways out.
    drop(refusing);
    world.poll(&["--json", "status"], |run| {
        run.json()["key_epoch"] == 4 && run.json()["connected"] == 2
    });
    let run = world.poll(&["key", "rotate"], |run| !run.stderr.contains("under way"));
    for word in [
        "before epoch 4",
        "limerick",
        "dsictl node remove",
        "--force",
    ] {
        assert!(run.stderr.contains(word), "{word}: {run:?}");
    }
    let run = world.dsictl(&["key", "rotate", "--force"]).ends(0);
    assert!(
        run.stdout.ends_with(
            "keys of epoch 5 are in use on all 2 connected nodes; not there, and sent to with the former keys until \
             they are back: limerick\n"
        ),
        "{run:?}"
    );
    world.dsictl(&["node", "remove", "limerick"]).ends(0);
    world.poll(&["key", "rotate"], |run| run.code == 0);
}

#[test]
fn a_manager_is_no_administrator() {
    let world = World::start();
    let made = world.dsictl(&["node", "join-token", "colby"]).ends(0);
    let token = JoinToken::read(&made.stdout, Joining::Node).unwrap();
    let (joined, key) = world.runtime.block_on(join(&token));
    // The manager's credentials in an administrator's place.
    let pem = dsi_proto::pki::certificate_pem(&joined.certificate_der);
    fs::write(world.cluster.file("admin.pem"), pem).unwrap();
    fs::write(world.cluster.file("admin.key"), key.to_pem().as_bytes()).unwrap();
    for command in [
        &["status"][..],
        &["node", "list"],
        &["policy", "history"],
        &["node", "join-token", "mole"],
    ] {
        world.dsictl(command).ends(5);
    }
}

#[test]
fn a_canary_is_shown_with_its_refusals_and_abandoned_or_promoted() {
    let world = World::start();
    let munster = world.join("munster", 1, Temper::Willing);
    let _colby = world.join("colby", 2, Temper::Willing);
    let file = example("two-operators.xml");
    world.dsictl(&["policy", "apply", &file]).ends(0);
    let none = world.dsictl(&["policy", "abandon"]).ends(1);
    assert!(none.stderr.contains("no policy has a canary"), "{none:?}");

    let apply = ["policy", "apply", &file, "--canary", "munster"];
    let run = world.dsictl(&apply).ends(0);
    for said in [
        "policy 2 is for munster alone, for 1day",
        "policy 2 is in force on 1 of 1 connected nodes",
    ] {
        assert!(run.stdout.contains(said), "{said}: {run:?}");
    }
    munster.refused(
        &world,
        v1::AuditEvent {
            policy_version: 2,
            ..refusal(1)
        },
    );
    let status = world.poll(&["status"], |run| run.stdout.contains("1 refusals"));
    for said in [
        "policy   1, ",
        "canary   2 on munster: 1 refusals; ",
        "2 of 2 connected\n",
    ] {
        assert!(status.stdout.contains(said), "{said}: {status:?}");
    }
    let run = world.dsictl(&["policy", "abandon"]).ends(0);
    assert!(
        run.stdout.contains("policy 3 is in force on 2 of 2"),
        "{run:?}"
    );

    let run = world
        .dsictl(&[&apply[..], &["--abandon-after", "5"]].concat())
        .ends(0);
    assert!(
        run.stdout.contains("policy 4 is for munster alone"),
        "{run:?}"
    );
    let run = world.dsictl(&["policy", "promote", "4"]).ends(0);
    assert!(
        run.stdout.contains("policy 6 is in force on 2 of 2"),
        "{run:?}"
    );
}

#[test]
fn an_arbiter_is_added_with_no_key_of_the_clusters_listed_and_taken_out() {
    let world = World::start();
    let made = world.dsictl(&["server", "add", "w", "--arbiter"]).ends(0);
    assert!(
        !made.stderr.contains("all of the cluster's keys"),
        "{made:?}"
    );
    let token = JoinToken::read(&made.stdout, Joining::Server).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let address = "w.example".parse().unwrap();
    let joining = ssd::join::join(directory.path(), &token, &address);
    world.runtime.block_on(joining).unwrap();
    assert!(!directory.path().join("ca.key").exists());

    let listed = world.dsictl(&["server", "ls"]).ends(0).stdout;
    let rows: Vec<Vec<&str>> = listed
        .lines()
        .map(|line| line.split_whitespace().take(2).collect())
        .collect();
    let name = &rows[1][0];
    assert_eq!(rows, [["NAME", "KIND"], [name, "server"], ["w", "arbiter"]]);
    let json = world.dsictl(&["--json", "server", "ls"]).ends(0).stdout;
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["servers"][1]["arbiter"], true, "{json}");

    let second = world.dsictl(&["server", "add", "x", "--arbiter"]).ends(1);
    assert!(
        second.stderr.contains("dsictl server remove w"),
        "{second:?}"
    );
    world.dsictl(&["server", "remove", "w"]).ends(0);
    world.dsictl(&["server", "add", "x", "--arbiter"]).ends(0);
}

#[test]
fn quorum_is_enough_and_names_the_others() {
    let world = World::start();
    let _colby = world.join("colby", 1, Temper::Willing);
    let munster = world.join("munster", 2, Temper::Silent);
    let policy = example("two-operators.xml");
    let apply = |quorum| {
        world.dsictl(&[
            "policy",
            "apply",
            &policy,
            "--timeout",
            "1h",
            "--quorum",
            quorum,
        ])
    };
    for enough in ["1", "50%"] {
        let run = apply(enough).ends(0);
        assert!(run.stdout.contains("not in force on: munster"), "{run:?}");
    }
    drop(munster);
    let run = apply("51%").ends(1);
    assert!(
        run.stderr.contains("the quorum is 2") && run.stdout.contains("later: munster"),
        "{run:?}"
    );
    apply("101%").ends(2);
}

#[test]
fn a_change_of_a_long_policy_is_sent_and_stored_as_a_delta() {
    let mut world = World::start();
    let file = world.cluster.file("long.xml");
    let text = fs::read_to_string(example("two-operators.xml")).unwrap();
    let text = |last: &str| format!("{text}<!--\n{}{last} -->\n", "a long story\n".repeat(9000));
    for last in ["begins", "ends"] {
        fs::write(&file, text(last)).unwrap();
        let apply = ["policy", "apply", file.to_str().unwrap()];
        world.dsictl(&apply).ends(0);
    }
    world.restart(|cluster| {
        Runtime::new().unwrap().block_on(async {
            let path = cluster.data.join(config::STORE);
            let store = GroupStore::open(&path, None, None).await.unwrap();
            assert_eq!(store.policy_delta(1).await.unwrap(), None);
            assert!(store.policy_delta(2).await.unwrap().is_some());
            let files = store.policy_files(2).await.unwrap().unwrap();
            assert!(files.source == text("ends").as_bytes());
            store.close().await;
        });
    });
}
