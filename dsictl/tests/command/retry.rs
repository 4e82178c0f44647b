// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The connection breaks, or the leader changes, in the middle of a command.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    process::Stdio,
};

use dsi_api::v1::{self, admin_client::AdminClient};
use dsi_enrolment::token::{JoinToken, Joining};
use dsi_testing::{block_until, reserve};
use dsi_transport::profile::Profile;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy},
    net::{TcpListener, TcpStream},
};

use crate::common::{
    Run, command, example,
    world::{Temper, World, join},
};

/// Runs a command through a proxy that drops the server's first response after the change is in the journal.
fn losing_the_response(world: &World, arguments: &[&str]) -> Run {
    losing_the_rest(world, 0, arguments)
}

/// The same, after about `passed` bytes of the response.
fn losing_the_rest(world: &World, mut passed: usize, arguments: &[&str]) -> Run {
    let (port, path) = (world.port(), world.cluster.file("cluster.json"));
    let direct = fs::read(&path).unwrap();
    let profile = Profile::load(&world.cluster.profile_directory).unwrap();
    let admin = AdminClient::new(world.runtime.block_on(profile.connect()).unwrap());
    let head = move || {
        let mut admin = admin.clone();
        async move {
            let status = admin.get_status(v1::GetStatusRequest::default()).await;
            status.unwrap().into_inner().journal_head
        }
    };
    let before = world.runtime.block_on(head());
    let listener = world
        .runtime
        .block_on(TcpListener::bind("127.0.0.1:0"))
        .unwrap();
    let mut proxied = profile.cluster;
    proxied.servers = vec![listener.local_addr().unwrap().to_string().parse().unwrap()];
    fs::write(&path, serde_json::to_vec(&proxied).unwrap()).unwrap();
    let (cut, was_cut) = std::sync::mpsc::channel();
    let proxy = world.runtime.spawn(async move {
        let mut is_armed = true;
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
                (client.split(), server.split());
            let responses = async {
                let mut buffer = vec![0; 1 << 16];
                while let Ok(length @ 1..) = from_server.read(&mut buffer).await {
                    if is_armed && head().await != before {
                        if length > passed {
                            is_armed = false;
                            return cut.send(()).unwrap();
                        }
                        passed -= length;
                    }
                    let _ = to_client.write_all(&buffer[..length]).await;
                }
            };
            tokio::select! {
                _ = copy(&mut from_client, &mut to_server) => {}
                () = responses => {}
            }
        }
    });
    let run = world.dsictl(arguments);
    proxy.abort();
    assert!(was_cut.try_recv().is_ok(), "{run:?}");
    fs::write(&path, direct).unwrap();
    run
}

fn journalled(world: &World, method: &str) -> usize {
    world
        .dsictl(&["journal", "ls"])
        .ends(0)
        .stdout
        .matches(method)
        .count()
}

#[test]
fn change_whose_response_is_lost_is_made_once_and_reported() {
    let world = World::start();
    let _colby = world.join("colby", 1, Temper::Willing);
    let apply = ["policy", "apply", &example("two-operators.xml")];
    let run = losing_the_response(&world, &apply).ends(0);
    assert!(
        run.stdout.contains("policy 1 is active on 1 of 1"),
        "{run:?}"
    );
    assert_eq!(journalled(&world, "ApplyPolicy"), 1);

    losing_the_response(&world, &["node", "remove", "colby"]).ends(0);
    assert_eq!(journalled(&world, "RemoveNode"), 1);
    world.dsictl(&["node", "remove", "colby"]).ends(1);

    let run = losing_the_response(&world, &["node", "join-token", "brie"]).ends(0);
    let mut token = JoinToken::read(&run.stdout, Joining::Node).unwrap();
    token.servers = Profile::load(&world.cluster.profile_directory)
        .unwrap()
        .cluster
        .servers;
    assert_eq!(world.runtime.block_on(join(&token)).0.snid, 2);
}

#[test]
fn backup_whose_connection_is_lost_is_made_again() {
    let world = World::start();
    let policy = world.cluster.file("long.xml");
    let text = fs::read_to_string(example("two-operators.xml")).unwrap();
    let noise = (0..20_000).map(|_| uuid::Uuid::new_v4().simple().to_string());
    fs::write(
        &policy,
        format!("{text}<!-- {} -->", String::from_iter(noise)),
    )
    .unwrap();
    world
        .dsictl(&["policy", "apply", policy.to_str().unwrap()])
        .ends(0);
    for passed in [0, 100_000] {
        let file = world.cluster.file(&format!("backup-{passed}"));
        losing_the_rest(
            &world,
            passed,
            &["server", "backup", file.to_str().unwrap()],
        )
        .ends(0);
        assert!(fs::metadata(file).unwrap().len() > 300_000);
    }
    assert_eq!(journalled(&world, "BackUp"), 4);
}

#[test]
fn apply_follows_its_policy_on_the_next_leader() {
    let mut world = World::start();
    let _colby = world.join("colby", 1, Temper::Silent);
    let mut child = command(&[
        "policy",
        "apply",
        "--timeout",
        "10m",
        &example("two-operators.xml"),
    ])
    .env("DSI_PROFILE", &world.cluster.profile_directory)
    .stdout(Stdio::piped())
    .stderr(Stdio::piped())
    .spawn()
    .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("is signed and stored")));
    world.restart(|_| ());
    // The command waits for this node until it is no member.
    world.dsictl(&["node", "remove", "colby"]).ends(0);
    Run::from(child.wait_with_output().unwrap()).ends(0);
    assert_eq!(journalled(&world, "ApplyPolicy"), 1);
}

#[test]
fn waiting_commands_follow_their_changes_when_the_leader_of_three_stops() {
    let mut world = World::start();
    let _silent = world.join("colby", 1, Temper::Silent);
    drop(world.join("cork", 2, Temper::Willing));
    drop(world.join("edam", 3, Temper::Willing));
    let _others = world.runtime.block_on(world.cluster.grow());
    let commands = [
        ("RemoveNode", "node remove edam"),
        ("SetQuarantine", "node quarantine cork"),
        ("SetPhase", "phase set installation --all"),
    ];
    let children = commands.map(|(method, line)| {
        let before = journalled(&world, method);
        let child = command(&Vec::from_iter(line.split(' ').chain(["--timeout", "10m"])))
            .env("DSI_PROFILE", &world.cluster.profile_directory)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        block_until(line, || journalled(&world, method) > before);
        child.unwrap()
    });
    world.runtime.block_on(world.cluster.first.stop());
    world.poll(&["node", "list"], |run| run.stdout.contains("colby"));
    // The commands wait for this node until it is no member.
    world.dsictl(&["node", "remove", "colby"]).ends(0);
    for child in children {
        Run::from(child.wait_with_output().unwrap()).ends(0);
    }
    let counts = commands.map(|(method, _)| journalled(&world, method));
    assert_eq!(counts, [2, 1, 1]);
}

#[test]
fn outcome_is_known_although_a_server_is_offline() {
    let world = World::start();
    // The second server joins and never runs, so it never announces its format.
    let made = world.dsictl(&["server", "add", "b"]).ends(0);
    let token = JoinToken::read(&made.stdout, Joining::Server).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let (_port, address) = reserve();
    let address = address.to_string().parse().unwrap();
    let joining = ssd::ops::join::join(directory.path(), &token, &address);
    world.runtime.block_on(joining).unwrap();

    let apply = ["policy", "apply", &example("two-operators.xml")];
    let run = losing_the_response(&world, &apply).ends(0);
    assert!(run.stdout.contains("is signed and stored"), "{run:?}");
    assert_eq!(journalled(&world, "ApplyPolicy"), 1);
}

#[test]
fn read_that_a_former_leader_refuses_is_answered_by_its_successor() {
    let world = World::start();
    drop(world.join("colby", 1, Temper::Willing));
    let _others = world.runtime.block_on(world.cluster.grow());
    let mut child = command(&["ps", "--node", "colby", "--policy", "-"])
        .env("DSI_PROFILE", &world.cluster.profile_directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // The command reads its input between two requests. This is more than a pipe holds, so the write waits for that.
    let policy = fs::read_to_string(example("two-operators.xml")).unwrap() + &" ".repeat(2 << 20);
    let input = child.stdin.as_mut().unwrap();
    input.write_all(policy.as_bytes()).unwrap();

    let servers = world.runtime.block_on(world.cluster.servers());
    let leader = servers.iter().find(|it| it.leads).unwrap();
    world.dsictl(&["server", "remove", &leader.name]).ends(0);
    world.runtime.block_on(
        world
            .cluster
            .until_servers("another leads", |all| all.len() == 2),
    );

    let run = Run::from(child.wait_with_output().unwrap()).ends(1);
    assert!(run.stderr.contains("it is offline"), "{run:?}");
}
