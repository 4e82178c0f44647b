//! Identities while something is wrong: a flood, a quarantined node, no server.

use super::{
    DB, GO, MAIL, WEB, apply, control, fetch, nodes, restart_manager, resume_server, wait_accepted,
};
use crate::support::policies::until;
use dsi_harness::check;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output, PATIENCE};
use dsi_harness::suite::TestResult;

pub fn flood(cluster: &mut Cluster) -> TestResult {
    let [_, colby] = nodes(cluster)?;
    for zone in [DB, MAIL] {
        fetch(colby, zone)?;
    }
    let flood = MAIL.command(colby, &[GO, "flood"]).spawn("flood")?;
    flood.wait_line_for("limited: EOF", 3 * PATIENCE)?;
    // At the first attempt.
    DB.go(colby, &["fetch", "."])?.ok()?.says(&DB.id())?;
    apply(cluster, "<allow from='mail' to='db' tcp='25'/>")?;
    check!(flood.is_running()?, "the flood ended early");
    flood.stop()?;
    fetch(colby, MAIL)?;
    apply(cluster, "")
}

/// Checks the CA in one of db's chains against the CRLs that web gets now.
fn check_ca(node: &Node, chain: &str) -> Result<Output, Failure> {
    fetch(node, WEB)?;
    let verify = format!(
        "sed '1,/END CERTIFICATE/d' | openssl verify -crl_check -CRLfile crls.pem -CAfile {}.pem",
        DB.dns()
    );
    Ok(WEB
        .command(node, &["sh", "-c", &verify])
        .stdin(chain)
        .run()?)
}

pub fn quarantine(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = nodes(cluster)?;
    let credentials = |node| {
        fetch(node, DB)?;
        Ok::<_, Failure>((DB.read(node, "svid.pem")?, DB.read(node, "token.jwt")?))
    };
    let validate = |token: &str| WEB.go(munster, &["validate", token, "reports"]);
    let node = |args: &[&str]| {
        let args = [&["node"], args, &["colby", "--timeout", "170s"]].concat();
        control(cluster)?.dsictl(cluster, &args)?.ok()
    };
    let (chain, token) = credentials(colby)?;
    wait_accepted(munster, &token)?;

    node(&["quarantine", "--reason", "a test"])?;
    until("colby's CA to be revoked", || {
        Ok(check_ca(munster, &chain)?.says("revoked").is_ok())
    })?;
    // Both go-spiffe and the API reject it.
    until("colby's token to be rejected", || {
        Ok(validate(&token)?.code == Some(2))
    })?;
    let (other_chain, other_token) = credentials(munster)?;
    check_ca(munster, &other_chain)?.ok()?;
    validate(&other_token)?.ok()?;

    node(&["restore"])?;
    until("colby's new CA and tokens to be accepted", || {
        let (chain, token) = credentials(colby)?;
        Ok(check_ca(munster, &chain)?.code == Some(0) && validate(&token)?.code == Some(0))
    })?;
    check_ca(munster, &chain)?.says("revoked").map(drop)
}

pub fn without_server(cluster: &mut Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    let watch = DB.command(colby, &[GO, "watch"]).spawn("watch-db")?;
    watch.wait_line("update")?;
    fetch(colby, DB)?;
    wait_accepted(cluster.node("munster")?, &DB.read(colby, "token.jwt")?)?;
    let before = DB.read(colby, "svid.pem")?;
    control(cluster)?.ssd.stop()?;
    restart_manager(cluster, "colby")?;
    watch.wait_line("error:")?;
    watch.wait_line(&format!("update {}", DB.id()))?;

    let [munster, colby] = nodes(cluster)?;
    fetch(colby, DB)?;
    let (chain, token) = (DB.read(colby, "svid.pem")?, DB.read(colby, "token.jwt")?);
    check!(chain != before, "the certificate is not new");
    munster.write("/home/web/peer.pem", chain)?;
    WEB.go(munster, &["verify", "peer.pem"])?.ok()?;
    WEB.go(munster, &["validate", &token, "reports"])?.ok()?;
    resume_server(cluster)
}
