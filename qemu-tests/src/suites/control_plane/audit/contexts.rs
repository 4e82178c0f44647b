//! Events name the processes at both ends.

use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;
use dsi_harness::{check, check_eq};

use super::{DB_UDP, GUEST, IN_UNIT, WEB, allowed, control, json, machines};
use crate::support::policies::until;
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
    let sender = format!("program /tmp/{SHOWN}, unit visit.service, user nobody");
    let receiver = "/dsi-traffic, unit db.service, user root";
    let tail = format!("dsictl audit tail --scid {GUEST} --replay 1 --count 1");
    let mut line = String::new();
    // On a slow machine the server may stop waiting for the client's node, or a manager for a user's name.
    let waited = until("both ends to be named", || {
        colby.run(&client.concat())?.exits_with(11)?;
        line = colby.sh(&format!("sleep 1; {tail}"))?.ok()?.stdout;
        Ok(line.contains(&sender) && line.contains(receiver))
    });
    check!(waited.is_ok(), "{waited:?}: {line}");

    let explain = [
        "explain",
        line.split_whitespace().last().unwrap_or_default(),
    ];
    let text = control(cluster)?.dsictl(cluster, &explain)?.ok()?;
    text.says(&sender)?.says(receiver)?.says_not("unknown")?;
    let explained = json(cluster, &explain)?;
    let (client, server) = (&explained["who"]["process"], &explained["whom"]["process"]);
    check_eq!(client["comm"], SHOWN, "the client's name");
    check_eq!(client["uid"], 65534, "the client's user");
    check_eq!(server["unit"], "db.service", "the server's unit");
    Ok(())
}
