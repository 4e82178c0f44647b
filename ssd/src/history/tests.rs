//! Tests of the history on real files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::time::SystemTime;

use dsi_api::v1::{FlowFilter, FlowLoss, FlowVerdict};
use dsi_testing::{block_until_ok, until_true};
use tempfile::TempDir;

use super::reader::RecordId;
use super::row::Row;
use super::*;

const START_MS: i64 = 1_800_000_000_000;
const DAY: u64 = 24 * 60 * 60;

/// A server's history, with a clock that the test sets.
struct Server {
    history: History,
    limits: HistoryLimits,
    seconds: Arc<AtomicU64>,
    directory: TempDir,
}

impl Server {
    fn new(max_bytes: u64) -> Self {
        let limits = HistoryLimits {
            max_bytes,
            ..HistoryLimits::default()
        };
        let (directory, seconds) = (tempfile::tempdir().unwrap(), Arc::default());
        Self {
            history: Self::start(&directory, limits, &seconds),
            limits,
            seconds,
            directory,
        }
    }

    fn start(directory: &TempDir, limits: HistoryLimits, seconds: &Arc<AtomicU64>) -> History {
        let (seconds, start) = (seconds.clone(), Duration::from_millis(START_MS as u64));
        let now = move || start + Duration::from_secs(seconds.load(Ordering::Relaxed));
        let clock = Clock::new(move || SystemTime::UNIX_EPOCH + now());
        History::start(directory.path(), limits, clock, Arc::default())
    }

    fn restart(&mut self) {
        self.history.close();
        self.history = Self::start(&self.directory, self.limits, &self.seconds);
    }

    fn advance(&self, seconds: u64) {
        self.seconds.fetch_add(seconds, Ordering::Relaxed);
    }

    fn query(&self, filter: FlowFilter, limit: usize, merge: bool) -> QueryFlowsResponse {
        let query = Query {
            filter: Filter::new(&filter).unwrap(),
            zones: None,
            limit,
            merge_nodes: merge,
            merge_addresses: merge,
        };
        self.history.query(&query).unwrap()
    }

    fn all(&self) -> QueryFlowsResponse {
        self.query(FlowFilter::default(), 0, false)
    }

    /// Reads the history to the end in small pages. Returns the records and the number of lost ones.
    fn read(&self, position: &mut Position) -> (Vec<(RecordId, HistoryRecord)>, u64) {
        let (mut records, mut lost) = (Vec::new(), 0);
        loop {
            let page = self.history.read(position, 299).unwrap();
            (*position, lost) = (page.next, lost + page.lost);
            if page.records.is_empty() {
                return (records, lost);
            }
            records.extend(page.records);
        }
    }

    /// Pulls once from the other server's history, which must have something to copy.
    async fn pull(&self, other: &Self) {
        let mut progress = Progress::default();
        let request = self.history.pull_request(&mut progress).await.unwrap();
        let response = other.history.serve_pull(request).await.unwrap();
        let stored = self.history.store_pulled(response, &mut progress);
        stored.await.unwrap();
    }
}

fn flow(node: u32, port: u32, count: u64) -> Flow {
    Flow {
        first_unix_ms: START_MS,
        last_unix_ms: START_MS,
        node_snid: node,
        sscid: 10,
        ssnid: 9,
        tscid: 20,
        tsnid: node,
        protocol: 6,
        port,
        verdict: FlowVerdict::Allowed.into(),
        count,
        ..Flow::default()
    }
}

fn report(node: u32, batch: u64, flows: Vec<Flow>) -> Report {
    Report {
        node,
        origin: Origin {
            unix_ms: START_MS + batch as i64,
            digest: batch << 32 | u64::from(node) << 16,
        },
        records_flows: true,
        flows,
        ..Report::default()
    }
}

fn event(id: &str) -> AuditEvent {
    AuditEvent {
        id: id.into(),
        ..AuditEvent::default()
    }
}

fn alarm(id: &str, acknowledged_by: &str) -> Vec<HistoryRecord> {
    let body = Some(Body::Alarm(Alarm {
        id: id.into(),
        acknowledged_by: acknowledged_by.into(),
        ..Alarm::default()
    }));
    vec![HistoryRecord { body }]
}

#[test]
fn row_keeps_every_field() {
    let extreme = Flow {
        first_unix_ms: 1,
        sscid: u32::MAX,
        ssnid: 65_535,
        protocol: 255,
        verdict: FlowVerdict::Filtered.into(),
        reason: "plaintext".into(),
        rule: u32::MAX,
        policy_version: u64::MAX,
        client_port: 65_534,
        reply: true,
        multicast: true,
        ..flow(7, 65_533, u64::from(u32::MAX) - 1)
    };
    let mut flows = vec![flow(7, 80, 0)];
    flows.extend(["", "192.0.2.1", "2001:db8::1", "::"].map(|address| Flow {
        address: address.into(),
        ..extreme.clone()
    }));
    let mut block = Vec::new();
    for flow in &flows {
        Row::new(flow).write(&mut block);
    }
    let mut rest = &block[..];
    let read = std::iter::from_fn(|| Some(Row::read(&mut rest)?.flow(7)));
    assert_eq!(read.collect::<Vec<_>>(), flows);
}

#[tokio::test]
async fn query_sums_filters_and_counts_what_it_omits() {
    let server = Server::new(1 << 20);
    assert_eq!(server.all().complete_since_unix_ms, 0);
    let denied = Flow {
        verdict: FlowVerdict::Denied.into(),
        address: "192.0.2.1".into(),
        ..flow(1, 80, 1)
    };
    let later = Flow {
        last_unix_ms: START_MS + 9000,
        ..flow(1, 80, 3)
    };
    let first = report(1, 1, vec![flow(1, 80, 2), denied.clone()]);
    server.history.take(&first).await.unwrap();
    server.advance(10);
    for report in [
        report(1, 2, vec![later.clone()]),
        report(2, 1, vec![flow(2, 80, 4)]),
    ] {
        server.history.take(&report).await.unwrap();
    }

    let summed = Flow { count: 5, ..later };
    let all = server.all();
    assert_eq!(all.flows, [summed.clone(), flow(2, 80, 4), denied]);
    assert_eq!((all.omitted, all.complete_since_unix_ms), (0, START_MS));
    let top = server.query(FlowFilter::default(), 1, false);
    assert_eq!((top.flows, top.omitted), (vec![summed], 2));
    let merged = server.query(FlowFilter::default(), 0, true).flows;
    let merged = merged.iter().map(|it| (it.count, it.tsnid, &*it.address));
    assert_eq!(merged.collect::<Vec<_>>(), [(9, 0, ""), (1, 0, "")]);

    let count = |set: fn(&mut FlowFilter)| -> u64 {
        let mut filter = FlowFilter::default();
        set(&mut filter);
        let flows = server.query(filter, 0, false).flows;
        flows.iter().map(|flow| flow.count).sum()
    };
    assert_eq!(count(|it| it.scids = vec![20, 5]), 10);
    assert_eq!(count(|it| it.source_scids = vec![20]), 0);
    assert_eq!(count(|it| it.target_scids = vec![20]), 10);
    assert_eq!(count(|it| it.snids = vec![2]), 4);
    assert_eq!(count(|it| it.ports = vec![81]), 0);
    assert_eq!(count(|it| it.protocols = vec![17]), 0);
    assert_eq!(count(|it| it.verdicts = vec![2]), 1);
    assert_eq!(count(|it| it.since_unix_ms = START_MS + 1), 3);
    assert_eq!(count(|it| it.until_unix_ms = START_MS - 1), 0);
}

#[tokio::test]
async fn flood_expires_only_its_own_flows_and_readers_count_them() {
    let mut server = Server::new(1 << 20);
    let mut quiet = report(1, 1, vec![flow(1, 80, 1)]);
    quiet.events.push(event("1-a-1"));
    server.history.take(&quiet).await.unwrap();
    let mut noisy = report(2, 1, Vec::new());
    noisy.events.push(event("2-a-1"));
    server.history.take(&noisy).await.unwrap();
    server.history.append(alarm("a", "")).unwrap();
    for batch in 0..12 {
        server.advance(1);
        let flows = (0..4000).map(|port| flow(2, batch * 4000 + port, 1));
        let flood = report(2, 2 + u64::from(batch), flows.collect());
        server.history.take(&flood).await.unwrap();
        if batch == 6 {
            server.restart();
        }
    }

    let all = server.all();
    assert!(all.flows.contains(&flow(1, 80, 1)));
    assert!(all.flows.contains(&flow(2, 47_999, 1)) && !all.flows.contains(&flow(2, 0, 1)));
    assert!((10_000..16_384).contains(&all.flows.len()));
    assert!(all.complete_since_unix_ms > START_MS + 8000);
    let (records, lost) = server.read(&mut Position::default());
    assert_eq!(records.len(), all.flows.len() + 3);
    assert_eq!(all.flows.len() as u64 + lost, 48_001);
    let ids: BTreeSet<_> = records.iter().map(|(id, _)| id.to_string()).collect();
    assert_eq!(ids.len(), records.len());
    let others = server.history.read_dated(&Position::default(), 9, false);
    let others = others.map(|(page, _)| page);
    let others = others.unwrap();
    assert_eq!((others.records.len(), others.lost), (3, 0));
    assert_eq!(server.history.event("2-a-1").unwrap(), Some(event("2-a-1")));
    assert_eq!(server.history.event("2-a-2").unwrap(), None);
}

#[tokio::test]
async fn rollups_give_the_sums_of_the_stored_records() {
    let mut server = Server::new(1 << 20);
    let mut random = fastrand::Rng::with_seed(26);
    for batch in 0..48 {
        let (node, unix_ms) = (random.u32(1..4), START_MS + batch * 1000);
        // The flows of some spans of the stream are too varied for a rollup.
        let ports = if (30..34).contains(&batch) {
            60_000
        } else {
            40
        };
        let flows = (0..random.usize(300..900)).map(|_| Flow {
            first_unix_ms: unix_ms - random.i64(0..3000),
            last_unix_ms: unix_ms,
            ..flow(node, random.u32(..ports), random.u64(..5))
        });
        let report = report(node, batch as u64 + 1, flows.collect());
        server.history.take(&report).await.unwrap();
        server.advance(1);
        if batch == 10 {
            server.restart();
        }
    }
    let (records, evicted) = server.read(&mut Position::default());
    assert!(evicted > 0);
    let everything = Filter::new(&FlowFilter::default()).unwrap();
    let opened = server.history.opened().unwrap();
    until_true("rollups", async || {
        opened.rollups.usable_for(&everything).len() >= 2
    })
    .await;

    for (since, until) in [(0, 99), (25, 99), (40, 99), (0, 36), (24, 44)] {
        let filter = FlowFilter {
            since_unix_ms: START_MS + since * 1000,
            until_unix_ms: START_MS + until * 1000,
            ..FlowFilter::default()
        };
        let mut expected = BTreeMap::new();
        for (_, record) in &records {
            if let Some(Body::Flow(it)) = &record.body
                && it.last_unix_ms >= filter.since_unix_ms
                && it.first_unix_ms <= filter.until_unix_ms
            {
                let (count, first, last) =
                    expected
                        .entry((it.node_snid, it.port))
                        .or_insert((0, i64::MAX, 0));
                *count += it.count;
                (*first, *last) = (it.first_unix_ms.min(*first), it.last_unix_ms.max(*last));
            }
        }
        let answer = server.query(filter, 0, false);
        let sum = |it: &Flow| (it.count, it.first_unix_ms, it.last_unix_ms);
        let sums = answer.flows.iter();
        let sums = sums.map(|it| ((it.node_snid, it.port), sum(it)));
        assert_eq!((sums.collect(), answer.omitted), (expected, 0));
    }
}

#[tokio::test]
async fn old_records_expire_but_open_alarms_and_rule_uses_stay() {
    let mut server = Server::new(1 << 20);
    let mut old = report(1, 1, vec![flow(1, 80, 1)]);
    old.rules.push(RuleUse {
        policy_version: 3,
        rule: 7,
        last_unix_ms: START_MS,
    });
    server.history.take(&old).await.unwrap();
    for records in [alarm("open", ""), alarm("done", ""), alarm("done", "anna")] {
        server.history.append(records).unwrap();
    }
    server.advance(29 * DAY);
    server.restart();
    assert_eq!(server.history.alarms().unwrap().len(), 2);
    let young = report(1, 2, vec![flow(1, 81, 1)]);
    server.history.take(&young).await.unwrap();
    server.advance(2 * DAY);
    server.restart();

    assert_eq!(server.all().flows, [flow(1, 81, 1)]);
    let alarms = server.history.alarms().unwrap();
    assert_eq!((alarms.len(), &*alarms[0].id), (1, "open"));
    let uses = server.history.rule_uses(START_MS).unwrap();
    assert_eq!(
        (uses.uses, uses.complete_since_unix_ms),
        (old.rules, START_MS)
    );
    assert_eq!(server.history.rule_uses(START_MS + 1).unwrap().uses, []);
    let (records, lost) = server.read(&mut Position::default());
    assert_eq!((records.len(), lost), (1, 4));
}

#[tokio::test]
async fn batch_that_two_leaders_stored_counts_once_and_cursors_follow() {
    let [a, b, c] = [(); 3].map(|()| Server::new(1 << 20));
    let mut resent = report(1, 1, vec![flow(1, 80, 1)]);
    resent.loss.flows = 5;
    for server in [&a, &a, &b] {
        server.history.take(&resent).await.unwrap();
    }
    let mut position = Position::default();
    assert_eq!(b.read(&mut position).0.len(), 2);
    b.history.save_cursor("siem", &position).unwrap();
    let later = report(1, 2, vec![flow(1, 80, 2)]);
    a.history.take(&later).await.unwrap();
    a.history.append(alarm("x", "")).unwrap();
    b.pull(&a).await;
    b.history.append(alarm("x", "anna")).unwrap();
    a.pull(&b).await;
    c.pull(&b).await;

    for server in [&a, &b, &c] {
        let all = server.all();
        assert_eq!(all.flows, [flow(1, 80, 3)]);
        assert_eq!(all.losses, [FlowLoss { snid: 1, flows: 5 }]);
        assert_eq!(server.history.alarms().unwrap()[0].acknowledged_by, "anna");
        let (records, lost) = server.read(&mut Position::default());
        let ids: BTreeSet<_> = records.iter().map(|(id, _)| id).collect();
        assert_eq!((records.len(), ids.len(), lost), (7, 5, 0));
        assert_eq!(
            server.history.cursor::<Position>("siem").unwrap().as_ref(),
            Some(&position)
        );
    }
    assert_eq!(b.read(&mut position).0.len(), 5);
}

#[tokio::test]
async fn later_recurrence_on_another_server_leaves_an_alarm_acknowledged() {
    let [a, b] = [(); 2].map(|()| Server::new(1 << 20));
    a.history.append(alarm("x", "anna")).unwrap();
    b.advance(60);
    b.history.append(alarm("x", "")).unwrap();
    a.pull(&b).await;
    b.pull(&a).await;
    for server in [&a, &b] {
        assert_eq!(server.history.alarms().unwrap()[0].acknowledged_by, "anna");
    }
}

#[tokio::test]
async fn acknowledgement_waits_for_a_second_copy_but_only_once_for_a_dead_server() {
    let [a, b] = [(); 2].map(|()| Server::new(1 << 20));
    let take = async |batch| {
        a.history
            .take(&report(1, batch, vec![flow(1, 80, 1)]))
            .await
    };
    take(1).await.unwrap();
    b.pull(&a).await;
    let began = std::time::Instant::now();
    take(2).await.unwrap();
    assert!(began.elapsed() >= replication::SECOND_COPY);

    let heads = a.history.store(Change::default()).await.unwrap();
    let waits = || {
        let heads = heads.iter().map(|(stream, head)| (*stream, head + 1));
        let copied = std::pin::pin!(a.history.second_copy(heads.collect()));
        let mut task = std::task::Context::from_waker(std::task::Waker::noop());
        copied.poll(&mut task).is_pending()
    };
    assert!(!waits());
    // The second pull tells the first server what the first pull has copied.
    b.pull(&a).await;
    a.history.append(alarm("x", "")).unwrap();
    b.pull(&a).await;
    assert!(waits());
}

#[tokio::test]
async fn damaged_file_is_set_aside_and_filled_again() {
    let [mut a, b] = [(); 2].map(|()| Server::new(1 << 20));
    let flows: Vec<_> = (0..2000).map(|port| flow(1, port, 1)).collect();
    a.history.take(&report(1, 1, flows.clone())).await.unwrap();
    b.pull(&a).await;
    let path = a.directory.path().join(FILE);
    let damages: [fn(&mut Vec<u8>); 3] = [
        |bytes| bytes[..64].fill(7),
        |bytes| bytes.truncate(5000),
        |bytes| {
            bytes[4096..]
                .iter_mut()
                .step_by(512)
                .for_each(|byte| *byte ^= 1)
        },
    ];
    for damage in damages {
        a.history.close();
        let mut bytes = std::fs::read(&path).unwrap();
        damage(&mut bytes);
        std::fs::write(&path, bytes).unwrap();
        a.restart();
        assert_eq!(a.all().flows, []);
        std::fs::remove_file(path.with_extension("redb.damaged")).unwrap();
        a.pull(&b).await;
        assert_eq!(a.all().flows, flows);
    }
}

#[tokio::test]
async fn nothing_new_writes_nothing() {
    let server = Server::new(1 << 20);
    let batch = report(1, 1, vec![flow(1, 80, 1)]);
    server.history.take(&batch).await.unwrap();
    let position = Position::default();
    server.history.save_cursor("siem", &position).unwrap();
    let contents = || std::fs::read(server.directory.path().join(FILE)).unwrap();
    let before = contents();
    for report in [batch, report(1, 2, Vec::new())] {
        server.history.take(&report).await.unwrap();
    }
    server.history.save_cursor("siem", &position).unwrap();
    assert!(contents() == before);
}

#[test]
fn file_that_cannot_be_opened_for_a_while_is_kept_and_opened_later() {
    let server = Server::new(1 << 20);
    server.history.append(alarm("x", "")).unwrap();
    let locked_out = History::open(server.directory.path());
    assert!(locked_out.append(alarm("y", "")).is_err());
    server.history.close();
    block_until_ok("the file opens", || locked_out.append(alarm("y", "")));
    assert_eq!(locked_out.alarms().unwrap().len(), 2);
}

#[tokio::test]
async fn loss_is_reported_for_every_period_since_it_began() {
    let server = Server::new(1 << 20);
    let mut late = report(1, 1, Vec::new());
    late.loss.flows = 5;
    late.loss.since_ms = server.history.now_ms() - 60_000;
    server.history.take(&late).await.unwrap();
    for (after_ms, losses) in [(-1000, 0), (1000, 1)] {
        let filter = FlowFilter {
            until_unix_ms: late.loss.since_ms + after_ms,
            ..FlowFilter::default()
        };
        assert_eq!(server.query(filter, 0, false).losses.len(), losses);
    }
}
