//! Policies that select processes: old modules are protected from them, and no process stays outside its zone unreported.

use dsi_api::v1::{self, PolicyBundle, UnconfinedCause as Cause};
use dsi_bundle::signature::sign_detached;
use dsi_engine::ScId;
use dsi_engine::image::FORMAT;
use dsi_node::containers::{Description, Membership, Runtime};
use dsi_testing::{Cluster, until};
use dsp_schema::{CompileInput, Defaults, Policy};
use smd::store::directory::Directory;
use smd::zones::scan::Process;
use tonic::Code;

use crate::support::kernel::FakeProcess;
use crate::support::{ClusterExt as _, Node, assert_refused, bundle, next};

/// The newest image version of release 1.1.0.
const PREVIOUS_FORMAT: u32 = 11;

const ZONES: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" default="deny" encryption="optional">
  <contexts><context ScID="30" name="labelled"/></contexts>
  <zone name="web" ScID="10"><workload unit="web@*.service"/><workload path="/usr/bin/httpd"/></zone>
  <zone name="db" ScID="20"><workload user="70"/><workload unit="sql.service"/></zone>
  <rules>
    <transition><parent_ScID>2</parent_ScID><binary_ScID>30</binary_ScID><new_ScID>30</new_ScID></transition>
  </rules>
</DSP>"#;

fn zones(cluster: &Cluster, version: u64) -> PolicyBundle {
    bundle(&cluster.signer, cluster.uuid(), version, ZONES)
}

/// A process of root in `default`, started by systemd.
fn process(pid: u32, unit: &str) -> FakeProcess {
    FakeProcess {
        process: Process {
            pid,
            parent: 1,
            started: pid.into(),
            comm: format!("p{pid}"),
            cgroup: format!("/system.slice/{unit}"),
            user: 0,
            zone: ScId::DEFAULT,
            traced: false,
        },
        program: "/bin/other",
        label: None,
        connected: false,
        membership: Membership::Host,
    }
}

pub fn start(node: &Node, pid: u32, unit: &str, change: impl FnOnce(&mut FakeProcess)) {
    let mut new = process(pid, unit);
    change(&mut new);
    node.kernel.with_processes(|all| all.insert(pid, new));
}

pub fn zone_of(node: &Node, pid: u32) -> u32 {
    node.kernel.with_processes(|all| all[&pid].process.zone.0)
}

/// The misplaced units that the server knows on the only node, each as: unit, oldest PID, number of processes, zone and
/// cause.
pub async fn reported(cluster: &Cluster) -> Vec<(String, u32, u32, u32, Cause)> {
    let scan = cluster
        .nodes()
        .await
        .remove(0)
        .scan
        .expect("it has scanned");
    let units = scan.units.iter();
    units
        .map(|it| (it.unit.clone(), it.pid, it.processes, it.scid, it.cause()))
        .collect()
}

pub async fn started() -> (Cluster, Node) {
    let cluster = Cluster::start().await;
    let node = cluster.node("munster", "192.0.2.1").await;
    (cluster, node)
}

#[tokio::test(flavor = "multi_thread")]
async fn running_processes_are_moved_where_that_is_safe_and_reported_otherwise() {
    let (cluster, node) = started().await;
    let httpd = |it: &mut FakeProcess| it.program = "/usr/bin/httpd";
    start(&node, 10, "ssh.service", |it| it.connected = true);
    start(&node, 11, "web@idle.service", |_| {});
    start(&node, 12, "httpd.service", httpd);
    start(&node, 13, "httpd.service", |it| it.process.parent = 12);
    start(&node, 14, "web@ok.service", |it| it.process.zone = ScId(10));
    start(&node, 15, "web@by-transition.service", |it| {
        it.process.zone = ScId(30);
    });
    start(&node, 20, "web@busy.service", |_| {});
    start(&node, 21, "web@busy.service", |it| it.connected = true);
    start(&node, 22, "web@debug.service", |it| {
        it.process.traced = true
    });
    start(&node, 23, "web@old.service", |it| {
        it.process.zone = ScId(20)
    });
    start(&node, 24, "cron.service", |_| {});
    start(&node, 25, "cron.service", |it| it.process.user = 70);
    start(&node, 26, "session-1.scope", httpd);
    start(&node, 27, "old.service", |it| it.label = Some(ScId(30)));

    cluster.apply(zones(&cluster, 1)).await.unwrap();

    // The test need not wait: the node reports the new policy together with the process scan under it.
    let expected = [
        ("cron.service", 25, 1, 20, Cause::PartlySelected),
        ("old.service", 27, 1, 30, Cause::Label),
        ("session-1.scope", 26, 1, 10, Cause::NotAService),
        ("web@busy.service", 20, 2, 10, Cause::Connected),
        ("web@debug.service", 22, 1, 10, Cause::Traced),
        ("web@old.service", 23, 1, 10, Cause::OtherZone),
    ];
    let expected = expected.map(|(unit, a, b, c, cause)| (unit.to_owned(), a, b, c, cause));
    assert_eq!(reported(&cluster).await, expected);
    let zones = |pids: &[u32]| Vec::from_iter(pids.iter().map(|pid| zone_of(&node, *pid)));
    assert_eq!(zones(&[10, 11, 12, 13, 14, 15]), [2, 10, 10, 10, 10, 30]);
    assert_eq!(zones(&[20, 21, 22, 23, 25, 26, 27]), [2, 2, 2, 20, 2, 2, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn workloads_that_no_start_matches_are_reported_and_nothing_is_moved() {
    let (cluster, node) = started().await;
    start(&node, 10, "older.service", |it| it.process.user = 70);
    start(&node, 11, "sql@main.service", |_| {});
    cluster.apply(zones(&cluster, 1)).await.unwrap();
    let umbrella = ("sql@main.service".to_owned(), 11, 1, 20, Cause::OtherName);
    assert_eq!(reported(&cluster).await, std::slice::from_ref(&umbrella));

    // The older service has forked while it was being moved.
    start(&node, 13, "older.service", |it| {
        (it.process.user, it.process.parent) = (70, 10)
    });
    start(&node, 12, "younger.service", |it| it.process.user = 70);
    let setuid = ("younger.service".to_owned(), 12, 1, 20, Cause::AfterExec);
    let both = [umbrella, setuid];
    until("both are reported", async || {
        (reported(&cluster).await == both).then_some(())
    })
    .await;
    assert_eq!(
        [10, 11, 12, 13].map(|pid| zone_of(&node, pid)),
        [20, 2, 2, 20]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn unit_raises_one_alarm_and_is_moved_once_its_connections_have_ended() {
    let (cluster, node) = started().await;
    let request = v1::TailAuditRequest {
        alarms: true,
        ..v1::TailAuditRequest::default()
    };
    let alarms = cluster.admin().await.tail_audit(request).await;
    let mut alarms = alarms.unwrap().into_inner();
    start(&node, 10, "web@a.service", |it| it.connected = true);
    cluster.apply(zones(&cluster, 1)).await.unwrap();
    let alarm = next("the alarm", &mut alarms).await;
    assert_eq!(
        (alarm.reason.as_str(), alarm.pid, alarm.sscid, alarm.tscid),
        ("unconfined", 10, 2, 10)
    );

    // Neither the next policy nor a periodic scan repeats the alarm.
    cluster.apply(zones(&cluster, 2)).await.unwrap();
    start(&node, 11, "web@b.service", |it| it.connected = true);
    assert_eq!(next("the next alarm", &mut alarms).await.pid, 11);

    node.kernel
        .with_processes(|all| all.values_mut().for_each(|it| it.connected = false));
    until("nothing is reported", async || {
        reported(&cluster).await.is_empty().then_some(())
    })
    .await;
    assert_eq!([zone_of(&node, 10), zone_of(&node, 11)], [10, 10]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trial_moves_only_what_its_rollback_can_restart() {
    let (cluster, node) = started().await;
    start(&node, 10, "web@a.service", |_| {});
    start(&node, 11, "job.scope", |it| it.process.user = 70);
    let plain = |version| {
        let source =
            r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" default="allow"><rules/></DSP>"#;
        bundle(&cluster.signer, cluster.uuid(), version, source)
    };
    cluster.apply(plain(1)).await.unwrap();
    assert_eq!(node.kernel.listings(), 0, "it selects no process");
    let trial = v1::ApplyPolicyRequest {
        policy: Some(zones(&cluster, 2)),
        way_back: Some(plain(3)),
        confirm_within_ms: 60 * 60 * 1000,
        wait: true,
        ..v1::ApplyPolicyRequest::default()
    };
    cluster.request(trial).await.unwrap();
    let waiting = ("job.scope".to_owned(), 11, 1, 20, Cause::Unconfirmed);
    assert_eq!(reported(&cluster).await, [waiting]);
    assert_eq!([zone_of(&node, 10), zone_of(&node, 11)], [10, 2]);

    let confirmation = v1::ApplyPolicyRequest {
        policy: Some(zones(&cluster, 4)),
        confirms: 2,
        wait: true,
        ..v1::ApplyPolicyRequest::default()
    };
    cluster.request(confirmation).await.unwrap();
    assert_eq!(reported(&cluster).await, []);
    assert_eq!(zone_of(&node, 11), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn selectors_are_stored_for_the_boot_guard_also_after_an_upgrade() {
    let (cluster, mut node) = started().await;
    cluster.apply(zones(&cluster, 1)).await.unwrap();
    let directory = Directory::new(&node.directory);
    let stored = directory.selectors().unwrap().unwrap();
    assert_eq!(stored.len(), 5, "{stored:?}");
    node.stop().await;
    std::fs::remove_file(node.directory.join("selectors.json")).unwrap();
    node.start().await;
    let again = until("they are stored", async || directory.selectors().unwrap()).await;
    assert_eq!(again, stored);
}

/// A small policy with the former defaults, in the oldest image format.
fn former(cluster: &Cluster, version: u64) -> PolicyBundle {
    let mut policy = cluster.policy(version);
    let input = CompileInput {
        cluster_uuid: cluster.uuid().into_bytes(),
        version,
    };
    let model = Policy::parse_with("policy.xml", &policy.source, Defaults::Former).unwrap();
    policy.image = model.compile(&input).unwrap();
    policy.signature = sign_detached(&cluster.signer, &policy.image).unwrap();
    policy
}

async fn replace_module(cluster: &Cluster, node: &Node, format: u32) {
    node.kernel.replace(format);
    let has_it = |it: &v1::Node| it.connected && it.image_format == format && it.key_epoch > 0;
    let name = &node.description.name;
    cluster
        .until_node(name, "it reports its module", has_it)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn module_older_than_the_previous_release_is_refused_and_keeps_its_policy() {
    let (cluster, mut node) = started().await;
    cluster.apply(former(&cluster, 1)).await.unwrap();
    node.stop().await;
    node.kernel.set_image_format(PREVIOUS_FORMAT - 1);
    node.start().await;
    let names_the_fix = |shown: &v1::Node| shown.last_error.contains("to release 1.1.0 first");
    cluster
        .until_node("munster", "the module is refused", names_the_fix)
        .await;
    let request = v1::ApplyPolicyRequest {
        policy: Some(former(&cluster, 2)),
        force: true,
        ..v1::ApplyPolicyRequest::default()
    };
    cluster.request(request).await.unwrap();
    let state = node.kernel.state();
    assert!(state.enforcing);
    assert_eq!(state.policy_version, 1);

    node.kernel.set_image_format(PREVIOUS_FORMAT);
    let is_well = |shown: &v1::Node| shown.policy_version == 2 && shown.last_error.is_empty();
    cluster
        .until_node("munster", "the module is accepted", is_well)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_is_refused_until_every_node_can_enforce_it() {
    let (cluster, munster) = started().await;
    let colby = cluster.node("colby", "192.0.2.2").await;
    replace_module(&cluster, &colby, PREVIOUS_FORMAT).await;
    let refused = cluster.apply(zones(&cluster, 1)).await;
    assert_refused(
        refused,
        Code::FailedPrecondition,
        "needs image version 12; these nodes cannot enforce it: colby;",
    );
    assert_eq!(munster.kernel.state().policy_version, 0);
    assert_eq!(
        cluster.apply(former(&cluster, 1)).await.unwrap().enforcing,
        2
    );

    replace_module(&cluster, &colby, FORMAT).await;
    assert_eq!(
        cluster.apply(zones(&cluster, 2)).await.unwrap().enforcing,
        2
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_node_holds_up_the_first_new_policy_and_is_shown_when_it_returns_old() {
    let (mut cluster, mut node) = started().await;
    replace_module(&cluster, &node, PREVIOUS_FORMAT).await;
    cluster.apply(former(&cluster, 1)).await.unwrap();
    node.stop().await;
    // A restarted server does not know which policy images the offline node's module supports.
    cluster.first.stop().await;
    cluster.first.start().await;
    let refused = cluster.apply(zones(&cluster, 2)).await;
    assert_refused(refused, Code::FailedPrecondition, "support it: munster;");
    let forced = v1::ApplyPolicyRequest {
        policy: Some(zones(&cluster, 2)),
        force: true,
        ..v1::ApplyPolicyRequest::default()
    };
    cluster.request(forced).await.unwrap();
    cluster.apply(zones(&cluster, 3)).await.unwrap();

    node.start().await;
    let names_the_fix = |it: &v1::Node| it.last_error.contains("only up to version 11; upgrade");
    let shown = cluster.until_node("munster", "it is shown", names_the_fix);
    assert_eq!(shown.await.policy_version, 1);
    node.kernel.replace(FORMAT);
    let is_well = |it: &v1::Node| it.policy_version == 3 && it.last_error.is_empty();
    cluster
        .until_node("munster", "it catches up", is_well)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_are_moved_or_reported_by_name_and_their_images_choose_no_zone() {
    let (cluster, node) = started().await;
    let container = |pid, name: &str, change: fn(&mut FakeProcess)| {
        let description = Description {
            runtime: Runtime::Docker,
            id: format!("id-{name}"),
            name: name.to_owned(),
            image: String::new(),
            digests: Vec::new(),
            pod: None,
            compose: None,
        };
        start(&node, pid, &format!("docker-{name}.scope"), |it| {
            it.membership = Membership::Container(description.into());
            change(it);
        });
    };
    container(10, "shop-idle", |_| {});
    container(11, "shop-idle", |it| it.process.user = 70);
    container(12, "shop-placed", |it| it.process.zone = ScId(40));
    container(13, "shop-placed", |it| it.membership = Membership::Starting);
    container(20, "shop-busy", |it| it.connected = true);
    container(21, "shop-moved", |it| it.process.zone = ScId(20));
    // The first container is in a zone that its engine reached by a transition from `default`. The second container has
    // made a transition of its own.
    container(22, "shop-nested", |it| it.process.zone = ScId(30));
    container(23, "shop-placed", |it| it.process.zone = ScId(42));
    container(30, "by-user", |it| it.process.user = 70);
    container(31, "by-path", |it| it.program = "/usr/bin/httpd");
    container(32, "by-label", |it| it.label = Some(ScId(30)));
    container(35, "renamed", |it| it.process.zone = ScId(u32::MAX - 1));
    container(33, "by-unit", |it| {
        it.process.cgroup = "/system.slice/sql.service/payload".into()
    });
    start(&node, 34, "machine-a.scope", |it| {
        (it.membership, it.process.user) = (Membership::Unmanaged, 70)
    });
    let apply = async |version, more: &str| {
        let shop = r#"<zone name="shop" ScID="40"><workload container="shop-*"/></zone>"#;
        let job = r#"<zone name="job" ScID="42"/><rules>
          <transition><parent_ScID>40</parent_ScID><binary_ScID>30</binary_ScID><new_ScID>42</new_ScID></transition>"#;
        let source = ZONES.replace("<rules>", &format!("{shop}{more}{job}"));
        let policy = bundle(&cluster.signer, cluster.uuid(), version, &source);
        cluster.apply(policy).await.unwrap();
    };
    let scan = async || cluster.nodes().await.remove(0).scan.unwrap();
    apply(1, "").await;

    let units = scan().await.units.into_iter();
    let named = units.map(|it| (it.cause(), it.scid, it.container.unwrap().name));
    let expected = [
        (Cause::Unselected, u32::MAX - 1, "by-label".to_owned()),
        (Cause::Unselected, u32::MAX - 1, "by-path".to_owned()),
        (Cause::Unselected, u32::MAX - 1, "by-user".to_owned()),
        (Cause::Connected, 40, "shop-busy".to_owned()),
        (Cause::OtherZone, 40, "shop-moved".to_owned()),
        (Cause::OtherZone, 40, "shop-nested".to_owned()),
    ];
    assert_eq!(Vec::from_iter(named), expected);
    let zones = [10, 11, 13, 20, 30, 31, 32, 33, 34].map(|pid| zone_of(&node, pid));
    assert_eq!(zones, [40, 40, 2, 2, 2, 2, 2, 20, 2]);

    for (pid, name) in [(40, "other-wasm"), (41, "shop-wasm")] {
        container(pid, name, |it| {
            if let Membership::Container(found) = it.membership.clone() {
                it.membership = Membership::Foreign(found);
            }
        });
    }
    until("the container without an exec is reported", async || {
        let error = scan().await.error;
        error
            .contains("\"shop-wasm\": its process 41")
            .then_some(())
    })
    .await;
    assert_eq!(zone_of(&node, 41), 2);

    let tie = r#"<zone name="busy" ScID="41"><workload container="*-busy"/></zone>"#;
    apply(2, tie).await;
    until("the tie is reported", async || {
        let error = scan().await.error;
        error.contains("\"shop-busy\": rules").then_some(())
    })
    .await;
}
