//! Runs the recipe of docs/integrations/pkcs11.md for nginx under systemd, as a test of the suite `installed`.

use crate::support::packages::show;
use crate::support::policies::until;
use dsi_harness::check;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::suite::TestResult;

const MANUAL: &str = include_str!("../../../../docs/integrations/pkcs11.md");

/// Nginx on colby, and a client in the default zone on munster.
const POLICY: &str = "<DSP xmlns='urn:dsi:dsp:1' mode='enforcing' unload='permit' encryption='optional' files='open'>
<zone name='shop' ScID='40'><workload unit='nginx.service'/></zone>
<allow from='default' to='default outside'/><allow from='default' to='shop' tcp='443'/></DSP>";

/// Verifies nginx against the zone's bundle, and returns its certificate's serial number and public key.
fn served(cluster: &Cluster) -> Result<Option<(String, String)>, Failure> {
    let client = format!(
        "openssl s_client -connect {}:443 -CAfile /root/shop.pem -verify_return_error \
         -verify_hostname shop.telecom.dsi.internal </dev/null >/root/served &&
         openssl x509 -in /root/served -noout -serial -pubkey",
        cluster.node("colby")?.ip
    );
    let output = cluster.node("munster")?.sh(&client)?;
    let fields = output.stdout.split_once('\n');
    Ok(fields.map(|(serial, key)| (serial.to_owned(), key.to_owned())))
}

/// Afterwards, applies the policy in the file `restored` again.
pub fn recipe(cluster: &Cluster, restored: &str) -> TestResult {
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let apply = |file| {
        munster
            .sh(&format!("dsictl policy apply --timeout 170s {file}"))?
            .ok()
    };
    colby.sh("systemctl stop nginx")?.ok()?;
    munster.write("/root/shop.xml", POLICY)?;
    apply("/root/shop.xml")?;
    let bundle = "dsictl identity bundle shop | tee /root/shop.pem";
    munster.poll(&["sh", "-c", bundle], "CERTIFICATE")?;

    // A code block that starts with a path in a comment is that file.
    for block in MANUAL.split("```").skip(1).step_by(2) {
        let text = block.split_once('\n').map_or("", |(_, text)| text);
        if let Some(path) = text.lines().next().and_then(|it| it.strip_prefix("# /")) {
            colby.write(&format!("/{path}"), text)?;
        }
    }
    // The first start may precede the node's CA, and is then repeated.
    let start = "systemctl daemon-reload && systemctl start nginx-renew.timer && { systemctl restart nginx || true; }";
    colby.sh(start)?.ok()?;
    let wait_for = |what, holds: &dyn Fn(&(String, String)) -> bool| {
        let mut found = None;
        let waited = until(what, || {
            found = served(cluster)?.filter(holds);
            Ok(found.is_some())
        });
        match (waited, found) {
            (_, Some(found)) => Ok(found),
            (waited, None) => {
                let log =
                    colby.sh("journalctl -n 40 -u nginx -u smd; tail /var/log/nginx/error.log")?;
                Err(Failure::new(format!("{waited:?}\n{}", log.stdout)))
            }
        }
    };
    let (mut serial, key) = wait_for("nginx to serve", &|_| true)?;

    // A new policy renews the certificate. The master's first reload opens a connection, and its second reuses it.
    for port in [444, 445] {
        munster.write(
            "/root/shop.xml",
            POLICY.replace("'443'", &format!("'443 {port}'")),
        )?;
        apply("/root/shop.xml")?;
        colby.sh("systemctl start nginx-renew.service")?.ok()?;
        let renewed = wait_for("a new certificate", &|new| new.0 != serial)?;
        check!(renewed.1 == key, "a reload has changed the key");
        serial = renewed.0;
    }

    let manager = show(colby, "smd", "MainPID")?;
    colby.sh(&format!("kill -KILL {manager}"))?.ok()?;
    wait_for("a new key after smd has crashed", &|new| new.1 != key)?;

    let remove = "systemctl stop nginx nginx-renew.timer &&
         rm -r /etc/systemd/system/nginx.service.d /etc/nginx/conf.d/token.conf";
    colby.sh(remove)?.ok()?;
    apply(restored).map(drop)
}
