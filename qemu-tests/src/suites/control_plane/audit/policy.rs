//! `policy diff`, `learn` and `unused` work from real traffic.

use serde_json::{Value, json};

use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::suite::TestResult;
use dsi_harness::{check, check_eq};

use super::{DB_TCP, DB_UDP, GUEST, POLICY_FILE, allowed, control, denied, machines, serve};
use crate::support::policies::until;
use crate::support::traffic::V4;

/// A zone that no other test has flows of, and a port that it does not use.
const SHOP: &str = "40";
const SPARE_TCP: u16 = 5440;

const BROAD: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" unload="permit" encryption="optional" files="open">
  <zone name="web" ScID="10"/>
  <zone name="db" ScID="20"/>
  <zone name="shop" ScID="40"/>
  <allow id="broad" from="shop" to="db"/>
  <allow id="idle" from="shop" to="web" tcp="9"/>
</DSP>"#;
const FILE: &str = "/root/flows.xml";

pub(super) fn tools(cluster: &mut Cluster) -> TestResult {
    let result = with_broad_policy(cluster);
    control(cluster)?.apply(cluster, POLICY_FILE)?;
    result
}

fn with_broad_policy(cluster: &Cluster) -> TestResult {
    let ([colby, munster, _], control) = (machines(cluster)?, control(cluster)?);
    colby.write(FILE, BROAD)?;
    control.apply(cluster, FILE)?;
    let [tcp, udp, spare] = [DB_TCP, DB_UDP, SPARE_TCP].map(|port| V4.at(munster, port));
    let traffic = || {
        allowed(
            colby,
            SHOP,
            &["tcp-client", "--to", &tcp, "--connections", "3"],
        )?;
        allowed(colby, SHOP, &["udp-client", "--to", &udp])
    };
    traffic()?;
    // The nodes report on their own, so wait for the request at one and for its reply at the other.
    until("the flows", || {
        let found = super::json(cluster, &["flows", "--replies", "--zone", SHOP])?;
        let flows = found["flows"].as_array().into_iter().flatten();
        Ok(flows.filter_map(|flow| flow["count"].as_u64()).sum::<u64>() >= 5)
    })?;

    let frozen = r#"<deny id="freeze" from="shop" to="db" tcp="5432"/></DSP>"#;
    colby.write(FILE, BROAD.replace("</DSP>", frozen))?;
    let keys = [
        "/source",
        "/target",
        "/protocol",
        "/port",
        "/count",
        "/rule/id",
    ];
    let expected = json!([["shop", "db", "tcp", DB_TCP, 3, "freeze"]]);
    check_eq!(select(&cut_off(cluster)?, &keys), expected, "cut off");

    let mut unused = Value::Null;
    let waited = until("only the idle rule to be unused", || {
        unused = super::json(cluster, &["policy", "unused", "--for", "30d"])?;
        Ok(select(&unused["unused"], &["/id", "/line"]) == json!([["idle", 6]]))
    });
    check!(waited.is_ok(), "{waited:?}: {unused:#}");

    let learn = ["policy", "learn", "--flows", "--replace", "broad"];
    let learned = control.dsictl(cluster, &learn)?.ok()?;
    let learned = learned.says(r#"<allow from="shop" to="db" tcp="5432" udp="5433""#)?;
    colby.write(FILE, learned.stdout.as_str())?;
    check_eq!(
        cut_off(cluster)?,
        json!([]),
        "cut off by the learned policy"
    );
    let server = serve(munster, super::DB, "db.service", "tcp-server", SPARE_TCP)?;
    control.apply(cluster, FILE)?;
    traffic()?;
    denied([colby, munster], SHOP, &["tcp-client", "--to", &spare])?;
    server.stop()?;
    Ok(())
}

/// Sends to five ports once, each in the middle of a flood to another port that has used up the budget for events.
const FLOOD: &str = "
import contextlib, socket
s = socket.socket(type=socket.SOCK_DGRAM)
for rare in range(7001, 7006):
    for port in [7000] * 1000 + [rare]:
        with contextlib.suppress(OSError):
            s.sendto(b'x', ('10.77.0.3', port))";

pub(super) fn rare_ports(cluster: &mut Cluster) -> TestResult {
    let ([colby, ..], control) = (machines(cluster)?, control(cluster)?);
    // The console and the manager would slow the flood down to what the budget allows.
    let quiet = r#"level=$(cut -f1 /proc/sys/kernel/printk); dmesg -n 1; nice -n -20 "$@"; dmesg -n "$level""#;
    let flood = [
        "dsictl", "run", "--scid", GUEST, "--", "python3", "-c", FLOOD,
    ];
    colby
        .run(&[&["sh", "-ec", quiet, "sh"][..], &flood].concat())?
        .ok()?;
    let mut rules = String::new();
    let waited = until("all six ports to be learned", || {
        let learn = ["policy", "learn", "--enforced", "--zone", "guest"];
        let learned = control.dsictl(cluster, &learn)?.ok()?;
        rules = learned.stdout + &learned.stderr;
        Ok(rules.contains(r#"udp="7000-7005""#) && rules.contains("denials without an event"))
    });
    check!(waited.is_ok(), "{waited:?}: {rules}");
    Ok(())
}

/// The flows that the policy in [`FILE`] would cut off.
fn cut_off(cluster: &Cluster) -> Result<Value, Failure> {
    let diff = ["--json", "policy", "diff", "--in-force", FILE];
    let output = control(cluster)?.dsictl(cluster, &diff)?.exits_with(1)?;
    let report: Value = serde_json::from_str(&output.stdout)
        .map_err(|error| Failure::new(format!("{error}: {}", output.describe())))?;
    Ok(report["live_flows"]["cut_off"].clone())
}

/// Some values of each entry of a list.
fn select(list: &Value, pointers: &[&str]) -> Value {
    let values = |entry: &Value| -> Value {
        let found = pointers.iter().map(|pointer| entry.pointer(pointer));
        found.map(|it| it.cloned().unwrap_or_default()).collect()
    };
    list.as_array().into_iter().flatten().map(values).collect()
}
