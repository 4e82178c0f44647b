//! Who gets an identity.

use super::{BATCH, DB, DEFAULT, GO, MAIL, SOCKET, VAULT, WEB, Zone, apply, fetch, nodes};
use dsi_harness::check_eq;
use dsi_harness::cluster::Cluster;
use dsi_harness::node::Node;
use dsi_harness::suite::TestResult;

/// The module refuses the connection, so the client gets nothing at all.
fn is_refused(node: &Node, zone: Zone) -> TestResult {
    let mark = node.kernel_mark();
    let output = zone.go(node, &["fetch", "."])?.exits_with(1)?;
    output.says("connect: permission denied")?;
    node.wait_kernel_line(mark, SOCKET).map(drop)
}

pub fn own_identity(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = nodes(cluster)?;
    for (node, zone) in [(munster, WEB), (colby, DB), (colby, MAIL)] {
        // The client fails if it gets more than one.
        fetch(node, zone)?;
        let names = "openssl x509 -in svid.pem -noout -ext subjectAltName";
        let names = zone.command(node, &["sh", "-c", names]).run()?.ok()?;
        check_eq!(
            names.stdout.lines().nth(1).map(str::trim),
            Some(format!("URI:{}, DNS:{}", zone.id(), zone.dns()).as_str()),
            "the certificate's names"
        );
    }
    MAIL.go(colby, &["token", &MAIL.id()])?.ok()?;
    let another = MAIL.go(colby, &["token", &DB.id()])?.exits_with(1)?;
    another.says("PermissionDenied").map(drop)
}

pub fn default_zone(cluster: &mut Cluster) -> TestResult {
    let [_, colby] = nodes(cluster)?;
    let refusal = "PermissionDenied desc = this process is not in a zone";
    let as_user = DEFAULT.go(colby, &["fetch", "."])?;
    as_user.exits_with(1)?.says(refusal)?;
    let as_root = colby.command(&[GO, "fetch", "/root"]);
    let as_root = as_root.env("SPIFFE_ENDPOINT_SOCKET", &format!("unix://{SOCKET}"));
    as_root.run()?.exits_with(1)?.says(refusal)?;
    fetch(colby, WEB)
}

pub fn hosting(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = nodes(cluster)?;
    is_refused(colby, VAULT)?;
    fetch(munster, VAULT)
}

pub fn deny_rule(cluster: &mut Cluster) -> TestResult {
    let [_, colby] = nodes(cluster)?;
    is_refused(colby, BATCH)?;
    let watch = |zone: Zone| {
        let name = format!("watch-{}", zone.name);
        let process = zone.command(colby, &[GO, "watch"]).spawn(&name)?;
        process.wait_line(&zone.id()).map(|_| process)
    };
    let (mail, web) = (watch(MAIL)?, watch(WEB)?);
    let deny = format!("<deny from='mail' to='default' unix='{SOCKET}'/>");
    apply(cluster, &deny)?;
    mail.wait_line("error:")?;
    is_refused(colby, MAIL)?;
    apply(cluster, "")?;
    mail.wait_line(&format!("update {}", MAIL.id()))?;
    let errors = web.output()?.matches("error:").count();
    check_eq!(errors, 0, "errors on the other zone's stream");
    Ok(())
}
