//! The way to a first policy: `infer`, permissive mode, `learn`, enforcing.

use super::denials::{self, denied};
use super::{catalogue, in_zone, machines};
use crate::check;
use crate::cluster::Cluster;
use crate::fault::Failure;
use crate::machines::{DEFAULT, Processes, apply, in_parallel};
use crate::node::Node;
use crate::regime::until;
use crate::suite::TestResult;

/// A policy without zones that refuses nothing.
const EMPTY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="permissive" default="allow"/>"#;

/// The services of munster that the test goes on with.
const SERVICES: [&str; 3] = ["nginx", "haproxy", "mosquitto"];

/// What the services are used for: one request from outside through two of them, and one from another node.
fn use_services(cluster: &Cluster) -> TestResult {
    let page = cluster.node("gateway")?.sh("curl -sS munster:8080")?;
    page.says("hello from the web server")?;
    let publish = "mosquitto_pub -h munster -q 1 -t cheese -m ripe";
    cluster.node("colby")?.sh(publish)?.ok().map(drop)
}

/// The zone that a service has got.
fn zone_of(munster: &Node, unit: &str) -> Result<u64, Failure> {
    match Processes::of(munster)?.zones(unit)[..] {
        [zone] if zone != DEFAULT => Ok(zone),
        ref zones => Err(Failure::new(format!("{unit} has the zones {zones:?}"))),
    }
}

/// Begins again without zones, so it is the suite's last test.
pub fn run(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let stop = |node| {
        let names = catalogue::on(node).map(|service| format!("'{}*' ", service.name()));
        format!("systemctl stop {}", names.collect::<String>())
    };
    // colby's resolver is among them.
    let on_colby = stop(colby) + "; echo nameserver 10.77.0.3 >/etc/resolv.conf";
    in_parallel(&[(munster, &stop(munster)), (colby, &on_colby)])?;
    munster.write("/root/empty.xml", EMPTY)?;
    apply(munster, "/root/empty.xml")?;
    munster
        .run(&[&["systemctl", "start"][..], &SERVICES].concat())?
        .ok()?;

    munster
        .sh("dsictl policy infer >/root/inferred.xml")?
        .ok()?;
    apply(munster, "/root/inferred.xml")?;
    let restart = [&["systemctl", "restart"][..], &SERVICES].concat();
    munster.run(&restart)?.ok()?;
    let [web, balancer, broker] = SERVICES.map(|unit| zone_of(munster, unit));
    let (web, balancer, broker) = (web?, balancer?, broker?);
    check!(
        web != balancer && web != broker,
        "services share zone {web}"
    );
    let marks = cluster.console_marks();
    use_services(cluster)?;
    munster.wait_kernel_line(marks[0], &format!("would-deny sscid={balancer} "))?;

    // Events take a moment to reach the server.
    let learn = format!(
        "dsictl policy learn --any-node --policy /root/inferred.xml | sed 's/mode=\"permissive\"/mode=\"enforcing\"/' >/root/learned.xml &&
         dsictl policy can --policy /root/learned.xml {balancer} network:connect {web} --port 80"
    );
    until("the balancer's connection to be learned", || {
        Ok(munster.sh(&learn)?.code == Some(0))
    })?;
    apply(munster, "/root/learned.xml")?;
    use_services(cluster)?;
    denials::only(cluster, &marks, &[])?;
    in_zone(munster, broker, "nc -z -w 8 munster 80")?.exits_with(1)?;
    denied(munster, marks[0], broker, web).map(drop)
}
