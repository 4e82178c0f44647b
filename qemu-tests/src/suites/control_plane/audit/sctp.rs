//! A real association reaches the administrator's tools.

use std::collections::BTreeMap;

use dsi_harness::check;
use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;

use super::{POLICY_FILE, control, flows::counts, inspection::labels, machines};
use crate::support::policies::until;
use crate::support::sctp::{self, GUEST, HSS, MME};
use crate::support::traffic::{V4, V6};

const RULES: &str = r#"<allow id="s6a" from="mme" to="hss" sctp="2905 3868"/>
  <allow from="guest" to="guest" sctp="3868"/><allow from="default" to="outside"/>"#;
const FILE: &str = "/root/sctp.xml";

pub(super) fn tools(cluster: &mut Cluster) -> TestResult {
    let result = with_sctp_policy(cluster);
    control(cluster)?.apply(cluster, POLICY_FILE)?;
    result
}

fn with_sctp_policy(cluster: &Cluster) -> TestResult {
    let ([colby, munster, _], control) = (machines(cluster)?, control(cluster)?);
    colby.write(FILE, sctp::policy("", RULES))?;
    control.apply(cluster, FILE)?;
    sctp::install(colby)?;
    sctp::install(munster)?;
    let _server = sctp::start(munster, HSS, "serve :: 3868 many")?;
    let ask = |zone, [from, to]: [String; 2]| {
        sctp::run(colby, zone, &format!("ask {from} {to} 3868 100"))
    };
    let ends = [V4, V6].map(|family| [colby, munster].map(|node| family.of(node).to_string()));

    let command =
        "exec dsictl capture --zone mme --node colby --duration 1h --reason s6a -o /tmp/mme.pcapng";
    let capture = colby.spawn("capture-mme", &["sh", "-c", command])?;
    capture.wait_line("capturing zone")?;
    for ends in &ends {
        ask(MME, ends.clone())?.says("answered")?;
    }
    let both_ways = [
        format!("colby 0x00000002 132 {MME} 1"),
        format!("colby 0x00000001 132 {HSS} 2"),
    ];
    until("the dissector to read the labels of both ends", || {
        let found = labels(colby, &colby.read("/tmp/mme.pcapng")?);
        Ok(found.is_ok_and(|found| both_ways.iter().all(|it| found.contains(it))))
    })?;
    capture.stop()?;

    ask(GUEST, ends[0].clone())?.says("failed ECONNREFUSED")?;
    let expected = [
        ("mme colby -> hss munster sctp 3868 allowed s6a", 2),
        ("guest colby -> hss munster sctp 3868 denied", 1),
    ];
    let expected = BTreeMap::from(expected.map(|(flow, count)| (flow.to_owned(), count)));
    let mut found = BTreeMap::new();
    let waited = until("the associations to be counted", || {
        found = counts(cluster, &["--port", "3868"])?;
        Ok(found == expected)
    });
    check!(waited.is_ok(), "{waited:?}: {found:#?}");

    let tail = format!("dsictl audit tail --scid {GUEST} --replay 1 --count 1");
    let line = colby.sh(&tail)?.ok()?.stdout;
    let id = line.split_whitespace().last().unwrap_or_default();
    let explained = control.dsictl(cluster, &["explain", id])?.ok()?;
    explained.says(r#"from="guest" to="hss" sctp="3868""#)?;
    let learn = ["policy", "learn", "--flows", "--replace", "s6a"];
    let learned = control.dsictl(cluster, &learn)?.ok()?;
    learned.says(r#"from="mme" to="hss" sctp="3868""#)?;

    let idle =
        |[from, to]: &[String; 2]| sctp::start(colby, MME, &format!("idle {from} {to} 3868"));
    let _clients = (idle(&ends[0])?, idle(&ends[1])?);
    let script = r"dsictl sockets --node munster | tr -s ' ' | sed -E 's/:[0-9]{5} / /'";
    let mut listed = colby.sh(script)?.says("sctp listen [::]:3868 hss - -")?;
    for (family, from) in [(V4, ends[0][0].clone()), (V6, format!("[{}]", ends[1][0]))] {
        let local = family.at(munster, 3868);
        listed = listed.says(&format!("sctp estab {local} hss {from} mme@colby"))?;
    }
    Ok(())
}
