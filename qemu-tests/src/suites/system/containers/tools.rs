//! The administrator's commands and the Workload API know containers.

use super::super::docker::clients::Client::Container;
use super::{DEFAULT, ENGINES, Engine, PLAIN, PROBED, SHOP, attempt, logged, once, probed, run};
use crate::support::machines::apply;
use crate::support::policies::until;
use dsi_harness::check;
use dsi_harness::cluster::Cluster;
use dsi_harness::node::{Node, Output};
use dsi_harness::suite::TestResult;

/// Fails unless one line of the output contains all these parts.
fn has_line(output: &Output, parts: &[&str]) -> TestResult {
    let mut lines = output.stdout.lines();
    let found = lines.any(|line| parts.iter().all(|part| line.contains(part)));
    check!(found, "no line has {parts:?}: {}", output.describe());
    Ok(())
}

/// `dsictl explain` names this container, and its image, for the first probe since a mark.
fn explains(node: &Node, mark: u64, container: &str) -> TestResult {
    let denial = logged(node, mark, PROBED, 1)?.remove(0);
    let id = denial.rsplit_once(" id=").unwrap_or_default().1.trim();
    let explained = node.poll(&["dsictl", "explain", id], "DENIED")?;
    has_line(
        &explained,
        &[&format!("container {container}, image {SHOP}")],
    )
}

pub fn commands(node: &Node) -> TestResult {
    for ps in ["dsictl ps", "dsictl ps --node colby"] {
        let listed = run(node, ps)?;
        has_line(&listed, &["north ", "north-app", SHOP])?;
        has_line(&listed, &["south ", "south-app", SHOP])?;
    }
    for Engine { name: engine, .. } in ENGINES {
        let (client, mark) = (format!("south-{engine}"), node.kernel_mark());
        run(
            node,
            &format!("sh -e /root/client.sh {engine} {client} --network host"),
        )?;
        Container(node, &format!("{engine}/{client}"))
            .sh("probe")?
            .says("result=ok")?;
        explains(node, mark, &client)?;
        let flows = ["dsictl", "flows", "--from", "south", "--to", "witness"];
        has_line(&node.poll(&flows, &client)?, &[&client, SHOP])?;
        run(node, &format!("{engine} rm --force {client}"))?;
    }
    let infer = "dsictl policy infer >/root/inferred.xml; dsictl policy validate /root/inferred.xml; cat /root/inferred.xml";
    let inferred = run(node, infer)?;
    for name in ["north-db", "south-db"] {
        has_line(&inferred, &["<workload ", &format!("container=\"{name}\"")])?;
    }
    inferred.says("registry.example/team/shop").map(drop)
}

/// Replaces the suite's policy with one that selects no container.
pub fn without_selectors(node: &Node) -> TestResult {
    let policy = "<DSP xmlns='urn:dsi:dsp:1' mode='enforcing' refusal='reject'>
        <zone name='witness' ScID='90'><workload unit='witness.service'/></zone>
        <allow from='default' to='witness' tcp='5998'/>
        <allow from='default' to='default outside'/>
        <allow from='outside' to='default' tcp='22'/></DSP>";
    node.write("/root/plain.xml", policy)?;
    apply(node, "/root/plain.xml")?;
    let mark = node.kernel_mark();
    run(node, "sh -e /root/client.sh docker north-unselected")?;
    Container(node, "docker/north-unselected")
        .sh("probe")?
        .says("result=ok")?;
    probed(node, mark, 1, DEFAULT)?;
    explains(node, mark, "north-unselected")
}

/// The client is go-spiffe.
pub fn identity(cluster: &mut Cluster) -> TestResult {
    let (node, marks) = (cluster.node("munster")?, cluster.console_marks());
    let options = "--volume /run/dsi:/run/dsi:ro --volume /opt/spiffe:/opt/spiffe:ro \
                   --env SPIFFE_ENDPOINT_SOCKET=unix:///run/dsi/workload.sock";
    let fetch = "/opt/spiffe/client fetch /";
    let tenants = [("docker", "north"), ("podman", "south")];
    for (engine, tenant) in tenants {
        run(
            node,
            &format!("sh -e /root/client.sh {engine} {tenant}-id --network none {options}"),
        )?;
    }
    let each_gets_its_own = || {
        tenants.iter().try_for_each(|(engine, tenant)| {
            let name = format!("{engine}/{tenant}-id");
            until(&format!("the identity of {name}"), || {
                let id = Container(node, &name).sh(fetch)?.stdout;
                Ok(id.starts_with("spiffe://") && id.trim().ends_with(&format!("/{tenant}")))
            })
        })
    };
    each_gets_its_own()?;
    run(node, "systemctl restart smd")?;
    each_gets_its_own()?;
    let refused = ["/run/dsi/workload.sock"];
    let mark = node.kernel_mark();
    attempt(node, &once("docker", options, "other", PLAIN, fetch))?.says_not("spiffe://")?;
    logged(node, mark, &refused, 1)?;
    run(
        node,
        "docker rm --force north-id; podman rm --force south-id",
    )?;
    super::denials::only(cluster, &marks, &[&refused])
}
