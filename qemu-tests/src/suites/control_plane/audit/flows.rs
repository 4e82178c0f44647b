//! `dsictl flows` shows exactly the connections that were made.

use std::collections::BTreeMap;

use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::suite::TestResult;
use dsi_harness::{check, check_eq};

use super::{DB_TCP, DB_UDP, GUEST, WEB, WEB_TCP, allowed, control, denied, json, machines, serve};
use crate::support::policies::until;
use crate::support::traffic::{V4, V6};

/// The port of a server outside, and the ports of the whole mix.
const OUTSIDE_TCP: u16 = 7000;
const PORTS: &str = "5432,5433,8080,7000";

/// The counts of `dsictl flows`, by all that describes a flow.
pub(super) fn counts(cluster: &Cluster, filter: &[&str]) -> Result<BTreeMap<String, u64>, Failure> {
    let found = json(cluster, &[&["flows"], filter].concat())?;
    check_eq!(found["losses"], serde_json::json!([]), "losses");
    let mut counts = BTreeMap::new();
    for flow in found["flows"].as_array().into_iter().flatten() {
        let text = |pointer| flow.pointer(pointer).and_then(|it| it.as_str());
        let words = [
            text("/source/zone"),
            text("/source/node"),
            Some("->"),
            text("/target/zone"),
            text("/target/node"),
            text("/address"),
            text("/protocol"),
            Some(&flow["port"].to_string()),
            (flow["reply"] == true).then_some("reply"),
            text("/verdict"),
            text("/rule_text").and_then(|rule| rule.split('"').nth(1)),
        ]
        .map(|word| word.map(str::to_owned));
        let words: Vec<_> = words.into_iter().flatten().collect();
        *counts.entry(words.join(" ")).or_default() += flow["count"].as_u64().unwrap_or(0);
    }
    Ok(counts)
}

pub(super) fn known_mix(cluster: &mut Cluster) -> TestResult {
    let [colby, munster, outside] = machines(cluster)?;
    let bind = format!("[::]:{OUTSIDE_TCP}");
    let server = outside.spawn("server", &["dsi-traffic", "tcp-server", "--bind", &bind])?;
    server.wait_line("serving")?;
    let mut expected = BTreeMap::new();
    for (family, connections, client_port) in [(V4, "3", 6004), (V6, "2", 6006)] {
        let [web, tcp, udp] = [WEB_TCP, DB_TCP, DB_UDP].map(|port| family.at(munster, port));
        let times = ["--connections", connections, "--count", "2"];
        allowed(
            colby,
            WEB,
            &[&["tcp-client", "--to", &tcp], &times[..]].concat(),
        )?;
        // Each socket has its own port, or two could be one flow.
        let [from, other] = [client_port, client_port + 1].map(|port| family.at(colby, port));
        let datagrams = ["udp-client", "--to", &udp, "--count", "4", "--bind", &from];
        allowed(colby, WEB, &datagrams)?;
        allowed(outside, "", &["tcp-client", "--to", &web])?;
        let leaving = family.at(outside, OUTSIDE_TCP);
        allowed(munster, "", &["tcp-client", "--to", &leaving])?;
        denied([colby, munster], GUEST, &["tcp-client", "--to", &tcp])?;
        denied(
            [colby, munster],
            GUEST,
            &["udp-client", "--to", &udp, "--bind", &other],
        )?;
        denied([outside, munster], "", &["tcp-client", "--to", &tcp])?;
        let address = family.of(outside);
        let with_outside = [
            format!("outside -> web munster {address} tcp 8080 allowed customers"),
            format!("outside -> db munster {address} tcp 5432 denied"),
            format!("default munster -> outside {address} tcp 7000 allowed system"),
        ];
        expected.extend(with_outside.map(|flow| (flow, 1)));
    }
    let inside = [
        ("web colby -> db munster tcp 5432 allowed queries", 5),
        ("web colby -> db munster udp 5433 allowed queries", 2),
        ("guest colby -> db munster tcp 5432 denied no-guests", 2),
        ("guest colby -> db munster udp 5433 denied no-guests", 2),
    ];
    expected.extend(inside.map(|(flow, count)| (flow.to_owned(), count)));
    let all = || counts(cluster, &["--port", PORTS]);
    let total = |counts: &BTreeMap<String, u64>| counts.values().sum::<u64>();
    let waited = until("the flows", || Ok(total(&all()?) >= total(&expected)));
    check_eq!(all()?, expected, "flows");
    server.stop()?;
    waited
}

/// Selects from the flows of [`known_mix`], and makes them if they are missing.
pub(super) fn filters(cluster: &mut Cluster) -> TestResult {
    if counts(cluster, &["--port", PORTS])?.is_empty() {
        known_mix(cluster)?;
    }
    let [colby, munster, _] = machines(cluster)?;
    for (filter, expected) in [
        ("--zone web --protocol tcp --port 5432,8080", 7),
        ("--from guest,outside --to 20 --verdict denied", 6),
        ("--node colby --port 5432", 7),
        ("--port 5432 --since 2h --until 1h", 0),
    ] {
        let found = counts(cluster, &filter.split(' ').collect::<Vec<_>>())?;
        check_eq!(found.values().sum::<u64>(), expected, "{filter}: {found:?}");
    }
    until("the replies", || {
        let found = counts(cluster, &["--replies", "--from", "db"])?;
        let reply = "db munster -> web colby udp 5433 reply allowed";
        Ok(found.keys().any(|flow| flow.starts_with(reply)))
    })?;

    let _server = serve(munster, WEB, "web.service", "tcp-server", 8081)?;
    let follower = colby.spawn("flows", &["dsictl", "flows", "--follow", "--port", "8081"])?;
    until("a followed flow", || {
        allowed(colby, WEB, &["tcp-client", "--to", &V4.at(munster, 8081)])?;
        let line = "web@colby -> web@munster tcp/8081 allowed";
        Ok(follower.output()?.contains(line))
    })?;
    follower.stop()?;
    let text = control(cluster)?.dsictl(cluster, &["flows", "--from", "guest"])?;
    let text = text
        .ok()?
        .says("guest@colby  db@munster  tcp/5432  denied")?;
    check!(text.stdout.contains("\"no-guests\""), "{}", text.describe());
    Ok(())
}
