//! Measures how long a new pod waits until all nodes know its address: first among simulated managers on the host, and then
//! with a real node among them. The suite asserts no time.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use dsi_api::v1::{self, PodReport, pod_addresses_client::PodAddressesClient, pod_update::Body};
use dsi_enrolment::token::{JoinToken, Joining};
use dsi_harness::node::PATIENCE;
use dsi_harness::{Cluster, NodeSpec, Suite, TestResult, check, suite::Need, tests};
use dsi_pki::PrivateKey;
use dsi_transport::tls::{self, ClientCredentials, OwnCredentials};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};

use crate::linked_to_host;
use crate::support::host::failure;
use crate::support::host_server::Server;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "pod-starts",
    proves: "a real node keeps up while 100 nodes start 50 pods a second, and the pods' wait is measured",
    nodes: &[NodeSpec::new("munster").qemu_args(linked_to_host!("munster"))],
    needs: &[Need::Module, Need::Servers],
    setup: dsi_harness::suite::no_setup,
    tests: tests!["fifty-pods-a-second-ok" => measure,],
};

const NODES: u32 = 100;
/// Each node has this many pods, and replaces the oldest.
const PODS: u32 = 250;
const STARTS: u32 = 1500;
const PACE: Duration = Duration::from_millis(20);

type Error = Box<dyn std::error::Error + Send + Sync>;

/// A simulated manager, which confirms every change at once.
#[derive(Clone)]
struct Manager {
    reports: mpsc::Sender<PodReport>,
    outcome: watch::Receiver<v1::PodOutcome>,
}

impl Manager {
    async fn join(token: &str, index: u32) -> Result<Self, Error> {
        let (token, key) = (
            JoinToken::read(token, Joining::Node)?,
            PrivateKey::generate()?,
        );
        let mut credentials = ClientCredentials {
            ca_der: token.ca_der.clone(),
            own: None,
        };
        let request = v1::JoinRequest {
            token: token.secret.to_text().to_string(),
            name: token.name.clone(),
            csr_der: key.signing_request(&token.name)?,
            addresses: vec![format!("10.200.0.{}", index + 1)],
            ..Default::default()
        };
        let channel = tls::connect(&token.servers, &credentials).await?;
        let joined = v1::enrolment_client::EnrolmentClient::new(channel)
            .join(request)
            .await?;
        let certificate_der = joined.into_inner().certificate_der;
        credentials.own = Some(OwnCredentials {
            certificate_der,
            key,
        });
        let channel = tls::connect(&token.servers, &credentials).await?;
        // The server accepts claims only on the connection of a manager's stream.
        let hello = v1::from_manager::Body::Hello(v1::Hello {
            protocol: dsi_api::PROTOCOL,
            software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        });
        let sent = tokio_stream::once(v1::FromManager { body: Some(hello) })
            .chain(tokio_stream::pending());
        let mut stream = v1::manager_client::ManagerClient::new(channel.clone())
            .sync(sent)
            .await?
            .into_inner();
        stream.message().await?;
        tokio::spawn(async move { while let Ok(Some(_)) = stream.message().await {} });
        let mut client = PodAddressesClient::new(channel);
        let ((reports, queue), (told, outcome)) =
            (mpsc::channel(16), watch::channel(v1::PodOutcome::default()));
        let mut updates = client
            .sync_pods(ReceiverStream::new(queue))
            .await?
            .into_inner();
        let confirm = reports.clone();
        tokio::spawn(async move {
            while let Ok(Some(update)) = updates.message().await {
                match update.body {
                    Some(Body::Outcome(outcome)) => drop(told.send_replace(outcome)),
                    _ => drop(confirm.send(PodReport::loaded()).await),
                }
            }
        });
        Ok(Self { reports, outcome })
    }

    /// Starts the cluster's pod with this number, and returns how long it waited.
    async fn start(mut self, number: u32) -> Result<Duration, Error> {
        let address = |n: u32| IpAddr::from((0x0af4_0001 + n * 7919 % 65_000).to_be_bytes());
        let all = Vec::from_iter((0..PODS).map(|it| address(number + it * NODES)));
        let (new, began) = (dsi_api::pods::bytes(all[all.len() - 1]), Instant::now());
        self.reports.send(PodReport::claims(all)).await?;
        let ready = self.outcome.wait_for(|it| it.ready.contains(&new));
        tokio::time::timeout(PATIENCE, ready).await??;
        Ok(began.elapsed())
    }
}

/// Starts the pods with these numbers at the pace, and describes their waits.
async fn start(managers: &[Manager], numbers: std::ops::Range<u32>) -> Result<String, Error> {
    let (mut pace, mut started) = (tokio::time::interval(PACE), JoinSet::new());
    for number in numbers {
        pace.tick().await;
        started.spawn(managers[(number % NODES) as usize].clone().start(number));
    }
    let mut times: Vec<_> = started
        .join_all()
        .await
        .into_iter()
        .collect::<Result<_, _>>()?;
    times.sort_unstable();
    let [median, most] = [50, 99].map(|percent| times[(times.len() - 1) * percent / 100]);
    Ok(format!(
        "{median:.1?} (median), {most:.1?} (99th percentile)"
    ))
}

fn measure(cluster: &mut Cluster) -> TestResult {
    let (server, runtime) = (
        Server::start(cluster)?,
        tokio::runtime::Runtime::new().map_err(failure)?,
    );
    server.run("dsictl net kubernetes --pods 10.244.0.0/16 --services 10.96.0.0/12 --accept")?;
    let mut managers = Vec::new();
    for index in 0..NODES {
        let token = server.token(&format!("node{index}"))?;
        managers.push(
            runtime
                .block_on(Manager::join(&token, index))
                .map_err(failure)?,
        );
    }
    let mut next = 0;
    let mut run = |count| {
        next += count;
        runtime
            .block_on(start(&managers, next - count..next))
            .map_err(failure)
    };
    run(NODES)?;
    println!("     among simulated nodes, a pod waits {}", run(STARTS)?);
    let munster = cluster.node("munster")?;
    let _manager = server.enrol(munster)?;
    // The emulator translates each piece of code when it first runs.
    run(5 * NODES)?;
    println!("     with an emulated real node, {}", run(STARTS)?);
    let saved = munster
        .sh("find /var/lib/dsi -name pods.bin -size +100k")?
        .ok()?;
    check!(
        !saved.stdout.is_empty(),
        "munster has not saved the addresses"
    );
    let status = server.run("dsictl status")?;
    check!(
        !status.contains("of pods") && !status.contains("new pods"),
        "{status}"
    );
    Ok(())
}
