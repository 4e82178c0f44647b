//! The zone reports of real managers: workloads that select nothing, daemons outside their units, and stranded processes.

use std::fs;
use std::time::Duration;

use dsi_api::v1::{self, PolicyBundle, ZoneUnitKind as Kind, zones_client::ZonesClient};
use dsi_engine::ScId;
use dsi_node::containers::Membership;
use dsi_testing::{Cluster, until_ok};

use crate::alarms::await_alarm;
use crate::support::kernel::FakeProcess;
use crate::support::{ClusterExt as _, Node, bundle, until_in_force};
use crate::zones::{reported, start, started, zone_of};

const WEB: &str = r#"<zone name="web" ScID="10"><workload unit="nginx.service"/></zone>"#;
const DB: &str = r#"<zone name="db" ScID="20"><workload unit="sql.service"/></zone>"#;

pub fn policy(cluster: &Cluster, version: u64, zones: &str) -> PolicyBundle {
    let source = format!(r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">{zones}</DSP>"#);
    bundle(&cluster.signer, cluster.uuid(), version, &source)
}

fn in_zone(zone: u32) -> impl FnOnce(&mut FakeProcess) {
    move |it| it.process.zone = ScId(zone)
}

/// Gives a node these unit files, for as long as the result lives.
pub fn install(node: &Node, units: &[(&str, &str)]) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("etc/systemd/system");
    fs::create_dir_all(&directory).unwrap();
    for (name, text) in units {
        fs::write(directory.join(name), text).unwrap();
    }
    (node.kernel).with_system(|it| it.root = Some(root.path().to_owned()));
    root
}

pub async fn findings(
    cluster: &Cluster,
    version: u64,
    holds: impl Fn(&v1::ZoneFindings) -> bool,
) -> v1::ZoneFindings {
    until_ok("the findings are as expected", async || {
        let request = v1::GetZoneFindingsRequest {
            policy_version: version,
            ..Default::default()
        };
        let mut client = ZonesClient::new(cluster.leader().await);
        let found = client
            .get_zone_findings(request)
            .await
            .unwrap()
            .into_inner();
        if holds(&found) { Ok(found) } else { Err(found) }
    })
    .await
}

/// Waits until munster reports lasting findings for exactly these processes under a policy.
pub async fn lasting(cluster: &Cluster, version: u64, pids: &[u32]) -> v1::ZoneReport {
    let is_expected = |report: &v1::ZoneReport| {
        let mut found: Vec<_> = report.units.iter().map(|it| it.pid).collect();
        found.sort_unstable();
        report.policy_version == version
            && found == pids
            && report.units.iter().all(|it| it.lasting)
            && report.restarts.iter().all(|it| it.finished)
    };
    let holds = |it: &v1::ZoneFindings| it.nodes.get("munster").is_some_and(is_expected);
    findings(cluster, version, holds).await.nodes["munster"].clone()
}

fn restarted(node: &Node) -> Vec<String> {
    node.kernel.with_system(|it| it.restarted.clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn workload_must_select_something_on_one_node_even_an_offline_one() {
    let (cluster, munster) = started().await;
    let mut colby = cluster.node("colby", "192.0.2.2").await;
    let postfix = [("postfix.service", ""), ("postfix@.service", "")];
    let _roots = [
        install(&munster, &postfix),
        install(&colby, &[("nginx.service", "")]),
    ];
    let mail = r#"<zone name="mail" ScID="30"><workload unit="postfix@*.service"/></zone>"#;
    let zones = format!("{WEB}{mail}");
    cluster.apply(policy(&cluster, 1, &zones)).await.unwrap();
    let found = findings(&cluster, 1, |it| it.checked == 2).await;
    assert_eq!((found.workloads, found.selecting.len()), (2, 1));
    assert_eq!(Vec::from_iter(found.nearest.values()), ["postfix.service"]);

    colby.stop().await;
    (cluster.until_node("colby", "it is offline", |it| !it.connected)).await;
    assert_eq!(findings(&cluster, 1, |_| true).await, found);
    cluster.apply(policy(&cluster, 2, &zones)).await.unwrap();
    let found = findings(&cluster, 2, |it| it.checked == 1).await;
    assert_eq!((found.unchecked, found.pending), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn daemon_outside_its_unit_raises_an_alarm_and_its_tools_and_interpreters_do_not() {
    let (cluster, node) = started().await;
    let units = [
        ("nginx.service", "ExecStart=/usr/sbin/nginx -g 'daemon on;'"),
        ("sql.service", "ExecStart=/usr/bin/sqlctl start"),
        ("app.service", "ExecStart=/usr/bin/python3.13 app.py"),
        ("check.service", "Type=oneshot"),
    ];
    let _root = install(&node, &units);
    let run = |pid, unit, program, parent| {
        start(&node, pid, unit, |it| {
            (it.program, it.process.parent) = (program, parent);
        });
    };
    run(10, "sql.service", "/usr/lib/sqld", 1);
    run(11, "app.service", "/usr/bin/python3.13", 1);
    run(20, "other.service", "/usr/bin/python3.13", 1);
    run(21, "check.service", "/usr/sbin/nginx", 1);
    run(22, "session-1.scope", "/usr/sbin/nginx", 5);
    start(&node, 23, "docker-a.scope", |it| {
        (it.program, it.membership) = ("/usr/sbin/nginx", Membership::Unmanaged);
    });
    run(30, "session-2.scope", "/usr/sbin/nginx", 1);
    (node.kernel).with_system(|it| it.listening = vec![20, 23, 30]);
    let app = r#"<zone name="app" ScID="30"><workload unit="app.service"/></zone>"#;
    let zones = format!("{WEB}{DB}{app}");
    cluster.apply(policy(&cluster, 1, &zones)).await.unwrap();
    let report = lasting(&cluster, 1, &[30]).await;
    assert_eq!(report.units[0].kind(), Kind::OutsideUnit);
    assert_eq!(
        await_alarm(&cluster, "outside-unit").await.summary,
        "zone web on node munster does not confine /usr/sbin/nginx, which runs outside nginx.service: \
         session-2.scope (p30[30])"
    );
    assert_eq!(zone_of(&node, 30), 2);

    // The program behind a wrapper is known from when its unit ran.
    (node.kernel).with_processes(|all| all.retain(|pid, _| ![10, 30].contains(pid)));
    run(31, "copy.service", "/usr/lib/sqld", 1);
    let report = lasting(&cluster, 1, &[31]).await;
    assert_eq!(report.units[0].home_unit, "sql.service");
}

#[tokio::test(flavor = "multi_thread")]
async fn stranded_processes_stay_confined_and_only_ordered_services_restart() {
    let (cluster, node) = started().await;
    let _root = install(&node, &[("job.service", "Type=oneshot")]);
    let zones = format!("{WEB}{DB}");
    cluster.apply(policy(&cluster, 1, &zones)).await.unwrap();
    start(&node, 9, "cron.service", |_| {});
    let units = "nginx.service other.service cron.service job.service user@1.service session-1.scope mixed.service";
    for (pid, unit) in (10..).zip(units.split(' ')) {
        start(&node, pid, unit, in_zone(10));
    }
    start(&node, 20, "mixed.service", in_zone(20));
    // A process that no workload selects may be in a zone of the policy, as docker-proxy is.
    start(&node, 21, "docker.service", in_zone(20));
    cluster.apply(policy(&cluster, 2, DB)).await.unwrap();
    let report = lasting(&cluster, 2, &[10, 11, 12, 13, 14, 15, 16]).await;
    assert!(report.units.iter().all(|it| it.kind() == Kind::Stranded));
    let alarm = await_alarm(&cluster, "stranded").await;
    assert!(
        alarm.summary.contains("nginx.service (p10[10])"),
        "{alarm:?}"
    );
    assert_eq!((zone_of(&node, 10), restarted(&node)), (10, vec![]));

    let mut request = v1::RestartUnitsRequest::default();
    let order = request.nodes.entry("munster".to_owned()).or_default();
    let named = units.split(' ').chain(["docker.service"]);
    order.units = named
        .filter(|it| *it != "other.service")
        .map(str::to_owned)
        .collect();
    order.policy_version = 2;
    let mut client = ZonesClient::new(cluster.leader().await);
    client.restart_units(request).await.unwrap();
    let report = lasting(&cluster, 2, &[11, 12, 13, 14, 15, 16]).await;
    assert_eq!(restarted(&node), ["nginx.service"]);
    let results = report.restarts.iter().map(|it| (&*it.unit, &*it.error));
    let expected = [
        ("cron.service", "it is not the unit's main process"),
        ("docker.service", "it is not in the wrong ScID"),
        ("job.service", "that would run its job again"),
        (
            "mixed.service",
            "that would take other processes of the unit out of their zone",
        ),
        ("nginx.service", ""),
        ("session-1.scope", "it is not a system service"),
        ("user@1.service", "login sessions depend on it"),
    ];
    assert_eq!(Vec::from_iter(results), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn renumbered_zone_is_reported_with_the_zone_that_a_restart_leads_to() {
    let (cluster, node) = started().await;
    start(&node, 10, "nginx.service", in_zone(10));
    start(&node, 11, "sql.service", in_zone(20));
    let zones = format!("{}{}", WEB.replace("10", "20"), DB.replace("20", "21"));
    cluster.apply(policy(&cluster, 1, &zones)).await.unwrap();
    let report = lasting(&cluster, 1, &[10, 11]).await;
    let found = report.units.iter();
    let found = found.map(|it| (it.kind(), it.next_scid, it.is_restartable()));
    let expected = [(Kind::Stranded, 20, true), (Kind::OtherZone, 21, true)];
    assert_eq!(Vec::from_iter(found), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_rolls_back_alone_restarts_only_what_the_rollback_strands() {
    let (mut cluster, node) = started().await;
    // These were stranded on purpose, and the unconfirmed policy happens to have the ScID of one.
    start(&node, 8, "cut-off.service", in_zone(99));
    start(&node, 9, "former.service", in_zone(10));
    cluster
        .apply(policy(&cluster, 1, "<rules/>"))
        .await
        .unwrap();
    let trial = v1::ApplyPolicyRequest {
        policy: Some(policy(&cluster, 2, WEB)),
        way_back: Some(policy(&cluster, 3, "<rules/>")),
        confirm_within_ms: 60 * 60 * 1000,
        wait: true,
        ..v1::ApplyPolicyRequest::default()
    };
    cluster.request(trial).await.unwrap();
    start(&node, 10, "nginx.service", in_zone(10));
    start(&node, 11, "session-1.scope", in_zone(10));

    cluster.first.stop().await;
    node.advance(Duration::from_secs(2 * 60 * 60));
    until_in_force(&[&node], 3).await;
    until_ok("the service is restarted", async || {
        match restarted(&node) {
            units if units == ["nginx.service"] => Ok(()),
            units => Err(units),
        }
    })
    .await;
    cluster.first.start().await;
    lasting(&cluster, 3, &[8, 9, 11]).await;
    await_alarm(&cluster, "stranded").await;
    assert_eq!(restarted(&node), ["nginx.service"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_restarts_the_services_whose_zone_the_trial_has_changed() {
    let (cluster, node) = started().await;
    let mail = r#"<zone name="mail" ScID="30"><workload unit="postfix.service"/></zone>"#;
    let before = format!("{DB}{mail}");
    start(&node, 10, "nginx.service", |_| {});
    start(&node, 11, "replica.service", |_| {});
    start(&node, 12, "sql.service", |_| {});
    start(&node, 13, "former.service", in_zone(20));
    cluster.apply(policy(&cluster, 1, &before)).await.unwrap();
    let more = r#"<workload unit="replica.service"/><workload unit="former.service"/></zone>"#;
    let tried = format!("{WEB}{}", DB.replace("</zone>", more));
    let trial = v1::ApplyPolicyRequest {
        policy: Some(policy(&cluster, 2, &tried)),
        way_back: Some(policy(&cluster, 3, &before)),
        confirm_within_ms: 60 * 60 * 1000,
        wait: true,
        ..v1::ApplyPolicyRequest::default()
    };
    cluster.request(trial).await.unwrap();
    assert_eq!([10, 11, 12].map(|pid| zone_of(&node, pid)), [10, 20, 20]);
    // The trial has no zone for this service, which starts meanwhile.
    start(&node, 14, "postfix.service", |it| it.connected = true);

    node.advance(Duration::from_secs(2 * 60 * 60));
    let results = |found: &v1::ZoneFindings| {
        let report = found
            .nodes
            .get("munster")
            .filter(|report| report.policy_version == 3);
        report.is_some_and(|report| {
            !report.restarts.is_empty() && report.restarts.iter().all(|it| it.finished)
        })
    };
    findings(&cluster, 3, results).await;
    let mut units = restarted(&node);
    units.sort();
    assert_eq!(
        units,
        ["nginx.service", "postfix.service", "replica.service"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn service_that_cannot_be_moved_restarts_only_on_an_order() {
    let (cluster, node) = started().await;
    start(&node, 10, "nginx.service", |it| it.connected = true);
    start(&node, 11, "sql.service", |it| it.connected = true);
    let zones = format!("{WEB}{DB}");
    cluster.apply(policy(&cluster, 1, &zones)).await.unwrap();
    let report = lasting(&cluster, 1, &[10, 11]).await;
    let found = report
        .units
        .iter()
        .map(|it| (it.next_scid, it.is_restartable()));
    assert_eq!(Vec::from_iter(found), [(10, true), (20, true)]);

    let mut request = v1::RestartUnitsRequest::default();
    let order = request.nodes.entry("munster".to_owned()).or_default();
    order.policy_version = 1;
    order.units = vec!["nginx.service".to_owned()];
    let mut client = ZonesClient::new(cluster.leader().await);
    client.restart_units(request).await.unwrap();
    lasting(&cluster, 1, &[11]).await;
    assert_eq!(restarted(&node), ["nginx.service"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn selected_wrapper_is_reported_while_its_units_run_and_a_stopped_daemon_is_not() {
    let (cluster, node) = started().await;
    let units = [
        ("sql.service", "Type=oneshot"),
        ("replica.service", "PartOf=sql.service"),
        ("nginx.service", "Type=forking"),
    ];
    let _root = install(&node, &units);
    start(&node, 10, "replica.service", |_| {});
    start(&node, 11, "sql@main.service", in_zone(20));
    start(&node, 12, "nginx@test.service", |_| {});
    let zones = format!("{WEB}{DB}");
    cluster.apply(policy(&cluster, 1, &zones)).await.unwrap();
    let found = reported(&cluster).await.into_iter();
    let found = found.map(|(_, pid, .., cause)| (pid, cause));
    let cause = v1::UnconfinedCause::OtherName;
    assert_eq!(Vec::from_iter(found), [(10, cause), (11, cause)]);
    let found = findings(&cluster, 1, |it| it.checked == 1).await;
    assert!(
        found.nodes.is_empty(),
        "a restart would not help: {found:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn lapsed_path_is_reported_without_a_new_policy_or_a_workload_until_it_is_fixed() {
    let (cluster, node) = started().await;
    let zone = r#"<zone name="web" ScID="10"/>"#;
    cluster.apply(policy(&cluster, 1, zone)).await.unwrap();
    let found = findings(&cluster, 1, |it| it.checked == 1).await;
    assert!(found.nodes.is_empty(), "{found:?}");

    let mut lapse = v1::PathLapse::default();
    lapse.set_cause(v1::PathLapseCause::MadeByZone);
    (lapse.path, lapse.obstacle) = ("/srv/current/var".into(), "/srv/current".into());
    lapse.target = "/srv/1/var".into();
    node.kernel.with_system(|it| it.lapses.push(lapse.clone()));
    let found = findings(&cluster, 1, |it| !it.nodes.is_empty()).await;
    assert_eq!(found.nodes["munster"].lapses, [lapse]);
    let alarm = await_alarm(&cluster, "path-lapsed").await;
    assert_eq!(alarm.severity(), v1::Severity::High);
    assert_eq!(
        alarm.summary,
        "node munster cannot follow the listed path /srv/current/var: the link /srv/current was made by a confined \
         zone; /srv/1/var stays protected; list the link's target in the policy instead, or remove the link"
    );

    node.kernel.with_system(|it| it.lapses.clear());
    findings(&cluster, 1, |it| it.nodes.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn running_container_in_default_is_reported_only_under_container_selectors() {
    let (cluster, node) = started().await;
    let _root = install(&node, &[]);
    for (pid, unit) in [(10, "machine-a.scope/payload"), (11, "sql.service")] {
        start(&node, pid, unit, |it| it.membership = Membership::Unmanaged);
    }
    let shop = r#"<zone name="shop" ScID="30"><workload container="shop"/></zone>"#;
    let zones = format!("{DB}{shop}");
    cluster.apply(policy(&cluster, 1, &zones)).await.unwrap();
    let found = findings(&cluster, 1, |it| !it.nodes.is_empty()).await;
    let listed = found.nodes["munster"].unselected.iter();
    let cgroups = Vec::from_iter(listed.map(|it| &it.cgroup));
    assert_eq!(cgroups, ["/system.slice/machine-a.scope"]);

    cluster.apply(policy(&cluster, 2, DB)).await.unwrap();
    let found = findings(&cluster, 2, |it| it.checked == 1).await;
    assert!(found.nodes.is_empty(), "{found:?}");
}
