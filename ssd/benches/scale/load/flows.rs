//! A load of flow reports on a real `ssd`, and queries of them. Each answer must account for every record that was sent.

use std::path::PathBuf;
use std::time::{Instant, SystemTime};

use dsi_api::v1::flows_client::FlowsClient;
use dsi_api::v1::manager_client::ManagerClient;
use dsi_api::v1::{self, FromManager, from_manager, to_manager};
use dsi_pki::PrivateKey;
use dsi_transport::profile::Profile;
use dsi_transport::servers;
use dsi_transport::tls::{ClientCredentials, OwnCredentials};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;

use super::members::{Member, Members};
use super::server::{self, Server};
use super::{Failure, Figure, found};

/// What the nodes report.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    /// The number of nodes that report flows.
    pub nodes: u32,
    /// The number of flow records in each batch that a node sends.
    pub batch: u32,
    /// The number of different flows on one node. Each flow record is drawn from them at random.
    pub kinds: u32,
    /// Whether the flows come from outside the cluster, so that each has a source address.
    pub addresses: bool,
}

/// The parameters of a flow benchmark.
#[derive(Clone, Debug)]
pub struct FlowLoad {
    /// The path of the `ssd` binary.
    pub ssd: PathBuf,
    /// An empty directory for the cluster.
    pub directory: PathBuf,
    /// Whether there are two servers and an arbiter, or one server.
    pub pair: bool,
    /// The number of flow records that all nodes send together.
    pub records: u32,
    /// How many nodes report flows, in what batches, and how varied the flows are.
    pub workload: Workload,
}

impl Workload {
    fn flow(&self, snid: u32, kind: u32, unix_ms: i64) -> v1::Flow {
        let mut flow = v1::Flow {
            first_unix_ms: unix_ms - 1000,
            last_unix_ms: unix_ms,
            sscid: 10 + kind % 199,
            ssnid: 1 + kind % self.nodes,
            tscid: 10 + kind % 13,
            tsnid: snid,
            protocol: 6,
            port: 1 + kind % 60_013,
            verdict: v1::FlowVerdict::Allowed.into(),
            rule: 1 + kind % 977,
            policy_version: 1,
            count: 1,
            ..v1::Flow::default()
        };
        if self.addresses {
            (flow.sscid, flow.ssnid, flow.reason) = (u32::MAX, 0, "no-permission".into());
            flow.verdict = v1::FlowVerdict::Denied.into();
            flow.address = format!("2001:db8::{:x}:{:x}", kind >> 16, kind & 0xffff);
        }
        flow
    }
}

/// A connected manager.
struct Manager {
    snid: u32,
    outgoing: mpsc::Sender<FromManager>,
    incoming: tonic::Streaming<v1::ToManager>,
}

impl Manager {
    async fn connect(profile: &Profile, member: &Member) -> Result<Self, Failure> {
        let certificate_der = dsi_pki::certificate_from_pem(member.certificate.as_bytes())?;
        let credentials = ClientCredentials {
            ca_der: profile.credentials.ca_der.clone(),
            own: Some(OwnCredentials {
                certificate_der,
                key: PrivateKey::from_pem(member.key.as_bytes())?,
            }),
        };
        let leader = servers::connect(&profile.cluster.servers, &credentials).await?;
        let (outgoing, sent) = mpsc::channel(1);
        let body = Some(from_manager::Body::Hello(v1::Hello {
            protocol: dsi_api::PROTOCOL,
            software_version: env!("CARGO_PKG_VERSION").into(),
            image_format: dsi_engine::image::FORMAT,
            ..v1::Hello::default()
        }));
        outgoing.send(FromManager { body }).await?;
        let mut client = ManagerClient::new(leader.channel);
        let incoming = client.sync(ReceiverStream::new(sent)).await?.into_inner();
        let mut manager = Self {
            snid: member.snid,
            outgoing,
            incoming,
        };
        // The server's first acknowledgement of a batch follows the node map, which is not part of the measurement.
        manager.report(1, Vec::new()).await?;
        Ok(manager)
    }

    /// Sends a batch, and waits for its acknowledgement.
    async fn report(&mut self, sequence: u64, flows: Vec<v1::Flow>) -> Result<(), Failure> {
        let body = Some(from_manager::Body::Audit(v1::AuditBatch {
            stream: 1,
            sequence,
            flows: Some(v1::FlowReport {
                flows,
                ..v1::FlowReport::default()
            }),
            ..v1::AuditBatch::default()
        }));
        self.outgoing.send(FromManager { body }).await?;
        while let Some(message) = self.incoming.message().await? {
            if let Some(to_manager::Body::AuditTaken(_)) = message.body {
                return Ok(());
            }
        }
        Err("the server has closed a manager's stream".into())
    }

    async fn run(mut self, workload: Workload, batches: u32) -> Result<(), Failure> {
        let mut random = fastrand::Rng::with_seed(self.snid.into());
        for sequence in 2..u64::from(batches) + 2 {
            let now = SystemTime::UNIX_EPOCH.elapsed()?.as_millis().try_into()?;
            let kinds = (0..workload.batch).map(|_| random.u32(..workload.kinds));
            let flows = kinds.map(|kind| workload.flow(self.snid, kind, now));
            self.report(sequence, flows.collect()).await?;
        }
        Ok(())
    }
}

/// The median time of a query in seconds, and the number of records that match.
async fn query(profile: &Profile, request: v1::QueryFlowsRequest) -> Result<(f64, u64), Failure> {
    let client = FlowsClient::new(profile.connect().await?);
    let mut client = client.max_decoding_message_size(dsi_bundle::policy::MAX_MESSAGE);
    let mut runs = [(0.0, 0); 3];
    for run in &mut runs {
        let began = Instant::now();
        let answer = client.query_flows(request.clone()).await?.into_inner();
        let counted: u64 = answer.flows.iter().map(|flow| flow.count).sum();
        *run = (began.elapsed().as_secs_f64(), counted + answer.omitted);
    }
    runs.sort_by(|a, b| a.0.total_cmp(&b.0));
    Ok(runs[1])
}

/// Sends flow records as fast as the server acknowledges them, and queries them. With two servers, it then kills the
/// leader.
///
/// # Errors
/// A step has failed, or a query has not found every record.
pub async fn measure_flows(load: &FlowLoad) -> Result<Vec<Figure>, Failure> {
    let (directory, workload) = (&load.directory, load.workload);
    found(directory)?;
    let mut profile = Profile::load(&directory.join("admin"))?;
    let server = Server::start(&load.ssd, directory, &profile).await?;
    let (mut members, nodes) = (Members::default(), workload.nodes as usize);
    members.join(&profile, directory, nodes).await?;
    if load.pair {
        profile = server::make_pair(directory, &profile).await?;
    }
    server.stop().await?;
    for name in ["server", "second"].iter().take(1 + usize::from(load.pair)) {
        // Raise the history's size limit, so that no record expires during the run.
        let settings = format!("[history]\nmax_bytes = {}\n", 1_u64 << 40);
        std::fs::write(directory.join(name).join(ssd::config::CONFIG), settings)?;
    }

    let mut server = Server::start(&load.ssd, directory, &profile).await?;
    let mut managers = Vec::new();
    for member in members.first(nodes) {
        managers.push(Manager::connect(&profile, member).await?);
    }
    let batches = load.records.div_ceil(workload.nodes * workload.batch);
    let sent = u64::from(batches * workload.nodes * workload.batch);
    let (began, before) = (Instant::now(), server.usage()?.processor);
    let managers = managers.into_iter();
    let running: JoinSet<_> = managers.map(|it| it.run(workload, batches)).collect();
    running.join_all().await.into_iter().try_for_each(|it| it)?;
    let (seconds, records) = (began.elapsed().as_secs_f64(), sent as f64);
    let processor = server.usage()?.processor - before;
    let mut figures = vec![
        ("nodes", workload.nodes.into()),
        ("records in a batch", workload.batch.into()),
        ("different flows of a node", workload.kinds.into()),
        ("records", records),
        ("records a second", records / seconds),
        (
            "a record: server's processor, us",
            1e6 * processor / records,
        ),
    ];

    let all = v1::QueryFlowsRequest::default();
    let merged = v1::QueryFlowsRequest {
        merge_nodes: true,
        merge_addresses: true,
        ..all.clone()
    };
    for (name, request) in [
        ("query of all, s", all),
        ("query of all, merged, s", merged),
    ] {
        match query(&profile, request).await? {
            (seconds, found) if found == sent => figures.push((name, seconds)),
            (_, found) => return Err(format!("a query found {found} of {sent} records").into()),
        }
    }
    let zone = v1::QueryFlowsRequest {
        filter: Some(v1::FlowFilter {
            scids: vec![10],
            ..v1::FlowFilter::default()
        }),
        ..v1::QueryFlowsRequest::default()
    };
    let (seconds, in_zone) = query(&profile, zone.clone()).await?;
    let file = directory.join("server").join(ssd::history::FILE);
    let on_disk = 512 * std::os::unix::fs::MetadataExt::blocks(&file.metadata()?);
    figures.extend([
        ("query of one zone, s", seconds),
        (
            "server's peak memory, MiB",
            server.peak_memory()? / 1_048_576.0,
        ),
        ("a record on the disk, bytes", on_disk as f64 / records),
    ]);
    server.check(&profile).await?;
    if load.pair {
        server.kill_leader(&profile).await?;
        let lost = in_zone as f64 - query(&profile, zone).await?.1 as f64;
        figures.push(("records of the zone lost with the leader", lost));
    }
    server.stop().await?;
    Ok(figures)
}
