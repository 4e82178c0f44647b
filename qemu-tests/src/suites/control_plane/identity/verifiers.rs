//! What standard verifiers accept, and that they bound what a node's CA can sign.

use super::{
    DB, PYTHON, PYTHON_PATIENCE, VAULT, WEB, Zone, control, fetch, nodes, restart_server,
    wait_accepted,
};
use crate::support::policies::until;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output};
use dsi_harness::suite::TestResult;

/// Runs `openssl verify` on a chain in web's home directory.
fn openssl(node: &Node, chain: &str, roots: &str, options: &str) -> Result<Output, Failure> {
    let verify = format!("openssl verify {options} -CAfile {roots} -untrusted {chain} {chain}");
    Ok(WEB.command(node, &["sh", "-c", &verify]).run()?)
}

fn bundle(zone: Zone) -> String {
    format!("{}.pem", zone.dns())
}

pub fn openssl_and_go(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = nodes(cluster)?;
    fetch(munster, WEB)?;
    fetch(colby, DB)?;
    // Web checks what db got on the other node.
    munster.write("/home/web/peer.pem", DB.read(colby, "svid.pem")?)?;
    for purpose in ["sslclient", "sslserver"] {
        let name = DB.dns();
        let options = format!("-x509_strict -purpose {purpose} -verify_hostname {name}");
        openssl(munster, "peer.pem", &bundle(DB), &options)?.ok()?;
    }
    openssl(munster, "peer.pem", &bundle(WEB), "")?
        .exits_with(2)?
        .says("unable to get local issuer certificate")?;
    let verified = WEB.go(munster, &["verify", "peer.pem"])?;
    verified.ok()?.says(&DB.id())?;
    let token = DB.read(colby, "token.jwt")?;
    wait_accepted(munster, &token)?;
    let validate = |audience| WEB.go(munster, &["validate", &token, audience]);
    validate("reports")?.ok()?.says(&DB.id())?;
    validate("payments")?.exits_with(2).map(drop)
}

pub fn python(cluster: &mut Cluster) -> TestResult {
    let [_, colby] = nodes(cluster)?;
    let (id, own, other) = (WEB.id(), WEB.dns(), DB.dns());
    let verify = WEB.command(colby, &["python3", PYTHON, "verify", &other]);
    let mut output = verify.timeout(PYTHON_PATIENCE).run()?.ok()?;
    for role in ["client", "server"] {
        output = output
            .says(&format!("cryptography accepts {id} as a {role} with {own}"))?
            .says(&format!(
                "cryptography rejects {id} as a {role} with {other}"
            ))?;
    }
    output
        .says(&format!("the API accepts {id}"))?
        .says(&format!("PyJWT accepts {id} with {own}"))?
        .says(&format!("PyJWT rejects the signature with {other}"))?
        .says_not(&format!("PyJWT accepts {id} with {other}"))
        .map(drop)
}

/// Does what root on a node can do: signs a certificate with these names with the node's CA for web. Writes the chain to
/// `forged.pem` in web's home directory, and all zones' roots to `merged.pem`.
fn forge(node: &Node, names: &str) -> TestResult {
    let script = format!(
        "set -e; cd /home/web; cat *.dsi.internal.pem >merged.pem
         sed '1,/END CERTIFICATE/d' svid.pem >ca.pem
         printf '%s\\n' subjectAltName={names} keyUsage=critical,digitalSignature >extensions
         openssl x509 -new -subj /O=forged -force_pubkey key.pem -extfile extensions -CA ca.pem -CAkey {CA_KEY} >forged.pem
         cat ca.pem >>forged.pem"
    );
    node.sh(&script)?.ok().map(drop)
}

/// The key of a node's CAs. Without a TPM it is not sealed.
const CA_KEY: &str = "/var/lib/dsi/node/zones.key";

fn uri(zone: Zone) -> String {
    format!("URI:{}", zone.id())
}

pub fn forged(cluster: &mut Cluster) -> TestResult {
    let [_, colby] = nodes(cluster)?;
    fetch(colby, WEB)?;
    forge(colby, &uri(WEB))?;
    WEB.go(colby, &["verify", "forged.pem"])?.ok()?;
    openssl(colby, "forged.pem", &bundle(WEB), "")?.ok()?;

    forge(colby, &uri(VAULT))?;
    WEB.go(colby, &["verify", "forged.pem"])?
        .exits_with(1)?
        .says("unknown authority")?;
    openssl(colby, "forged.pem", &bundle(VAULT), "")?.exits_with(2)?;
    // The documented gap that `uri_constraints` closes.
    openssl(colby, "forged.pem", "merged.pem", "")?.ok()?;

    forge(colby, &format!("DNS:{}", VAULT.dns()))?;
    let merged = openssl(colby, "forged.pem", "merged.pem", "")?.exits_with(2)?;
    merged.says("permitted subtree violation").map(drop)
}

/// Restarts the server with the setting, and waits until colby's CA for web follows it.
fn set_uri_constraints(cluster: &mut Cluster, on: bool) -> TestResult {
    restart_server(cluster, &format!("uri_constraints = {on}"))?;
    let rotate = ["identity", "rotate", "--now"];
    control(cluster)?.dsictl(cluster, &rotate)?.ok()?;
    let show = "sed '1,/END CERTIFICATE/d' svid.pem | openssl x509 -noout -ext nameConstraints";
    for node in cluster.nodes() {
        until("the node's new CA", || {
            fetch(node, WEB)?;
            let constraints = WEB.command(node, &["sh", "-c", show]).run()?.ok()?;
            Ok(constraints.stdout.contains("URI:") == on)
        })?;
    }
    Ok(())
}

pub fn uri_constraints(cluster: &mut Cluster) -> TestResult {
    set_uri_constraints(cluster, true)?;
    let [_, colby] = nodes(cluster)?;
    WEB.go(colby, &["verify", "svid.pem"])?.ok()?;
    forge(colby, &uri(WEB))?;
    openssl(colby, "forged.pem", "merged.pem", "")?.ok()?;
    forge(colby, &uri(VAULT))?;
    openssl(colby, "forged.pem", "merged.pem", "")?
        .exits_with(2)?
        .says("permitted subtree violation")?;
    set_uri_constraints(cluster, false)
}
