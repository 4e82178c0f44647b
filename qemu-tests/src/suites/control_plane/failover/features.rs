//! Tests that tokens, logins and SCTP keep working across an upgrade.

use super::{DISK, POLICY, led_by_limerick};
use crate::support::sctp::{self, DEFAULT, MME};
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output};
use dsi_harness::suite::TestResult;

/// The example of RFC 7517, A.1.
const KEYS: &str = r#"{"keys": [{"kty": "EC", "crv": "P-256", "kid": "1",
    "x": "MKBCTNIcKUSDii11ySs3526iDZ8AiTo7Tu6KPAqv7D4", "y": "4Etl6SRW2YiLUrN5vfvVHuhp7x8PxltmWWlbbM4IFyM"}]}"#;
const PROVIDER: &str = "issuer = 'https://jobs.invalid'\naudience = 'dsi'\nkeys = 'keys.json'\n\
                        [[grant]]\nroles = ['read']\nclaims = { sub = 'job' }\n";
const CLOUD_POOL: &str =
    "dsictl pool create cloud --snids 200-299 --cloud aws --account 123456789012 --role web";

/// It is a pool's, because it must outlast a clock that is a day ahead.
pub(super) fn make_token(cluster: &mut Cluster) -> TestResult {
    let script = format!(
        "until dsictl pool create web --snids 100-199; do sleep 1; done
         dsictl pool token web >{DISK}/earlier.out && tail -n 1 {DISK}/earlier.out >{DISK}/earlier.token && sync"
    );
    cluster.node("munster")?.sh(&script)?.ok().map(drop)
}

fn set_provider(node: &Node) -> Result<Output, Failure> {
    node.write("/root/keys.json", KEYS)?;
    node.write("/root/jobs.toml", PROVIDER)?;
    Ok(node.sh("cd /root && dsictl provider set jobs jobs.toml")?)
}

/// The administrator's profile is still the one that the earlier release made.
pub(super) fn sign_in_accepted(cluster: &mut Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    munster.poll(
        &["sh", "-c", &format!("{CLOUD_POOL} && echo created")],
        "created",
    )?;
    set_provider(munster)?.ok()?;
    let join =
        format!("smd join --token-file {DISK}/earlier.token --dir /tmp/late --address 10.200.0.1");
    munster.sh(&join)?.ok().map(drop)
}

/// limerick has the new module, and colby the earlier one.
pub(super) fn sctp_between_releases(cluster: &mut Cluster) -> TestResult {
    let life = led_by_limerick(cluster)?;
    let (at, old, new) = (
        cluster.node(life.at)?,
        cluster.node("colby")?,
        cluster.node("limerick")?,
    );
    let apply = |traffic: &str| {
        let rules = format!(
            r#"<zone name="mme" ScID="{MME}"/><allow from="mme" to="mme" {traffic}/><rules>"#
        );
        at.sh(&format!(
            "sed 's|<rules>|{rules}|' {POLICY} | dsictl policy apply --timeout 170s -"
        ))
    };
    apply(r#"sctp="3868""#)?.ok()?;
    sctp::install(old)?;
    sctp::install(new)?;
    for zone in [DEFAULT, MME] {
        for (client, server) in [(old, new), (new, old)] {
            let _server = sctp::start(server, zone, &format!("serve {} 3868 one", server.ip))?;
            let question = format!("ask {} {} 3868 100 9000", client.ip, server.ip);
            sctp::run(client, zone, &question)?.says("answered")?;
        }
    }
    at.sh(&format!("dsictl policy apply --timeout 170s {POLICY}"))?
        .ok()?;
    life.lost_nothing(cluster)
}
