//! Events name the processes at both ends.

use serde_json::Value;

use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;
use dsi_harness::{check, check_eq};

use super::{DB_UDP, GUEST, IN_UNIT, WEB, allowed, control, json, machines};
use crate::support::policies::{Denial, until};
use crate::support::traffic::V4;

/// The client's name, with markup, a quote, a newline and a terminal's escape character.
const NAME: &str = "<b>\"a\n\x1b[2J";
/// The same, as the server stores it.
const SHOWN: &str = "<b>\"a\u{fffd}\u{fffd}[2J";

pub(super) fn both_ends(cluster: &mut Cluster) -> TestResult {
    let [colby, munster, _] = machines(cluster)?;
    let (program, to) = (format!("/tmp/{NAME}"), V4.at(munster, DB_UDP));
    let copy = r#"cp "$(command -v dsi-traffic)" "$0""#;
    colby.run(&["sh", "-ec", copy, &program])?.ok()?;
    allowed(colby, WEB, &["udp-client", "--to", &to])?;
    let client = [
        &IN_UNIT[..],
        &["visit.service", "dsictl", "run", "--scid", GUEST, "--"],
        &["setpriv", "--reuid", "65534", &program],
        &["udp-client", "--to", &to, "--timeout-ms", "1"],
    ];
    let (mut id, mut explained) = (String::new(), Value::Null);
    // On a slow machine the server may stop waiting for the client's node, or a manager for a user's name.
    let waited = until("both ends to be named", || {
        let mark = munster.kernel_mark();
        colby.run(&client.concat())?.exits_with(11)?;
        let denial = Denial::wait(
            munster,
            mark,
            "denied sscid=30 ssnid=1 tscid=20 tsnid=2 udp",
        )?;
        id = denial.field("id").unwrap_or_default().to_owned();
        colby.poll(&["dsictl", "explain", &id], "DENIED")?;
        explained = json(cluster, &["explain", &id])?;
        let users = ["who", "whom"].map(|end| explained[end]["process"]["user"].as_str());
        Ok(users == [Some("nobody"), Some("root")])
    });
    check!(waited.is_ok(), "{waited:?}: {explained:#}");
    let (client, server) = (&explained["who"]["process"], &explained["whom"]["process"]);
    check_eq!(
        client["program"],
        format!("/tmp/{SHOWN}"),
        "the client's program"
    );
    check_eq!(client["comm"], SHOWN, "the client's name");
    check_eq!(client["unit"], "visit.service", "the client's unit");
    check_eq!(server["unit"], "db.service", "the server's unit");

    let client = &format!("program /tmp/{SHOWN}, unit visit.service, user nobody");
    let server = "/dsi-traffic, unit db.service, user root";
    let tail = [
        "audit", "tail", "--scid", GUEST, "--replay", "1", "--count", "1",
    ];
    for command in [&["explain", &id][..], &tail] {
        let text = control(cluster)?.dsictl(cluster, command)?.ok()?;
        text.says(client)?
            .says(server)?
            .says_not("process unknown")?;
    }
    Ok(())
}
