//! The last part of the demonstration: Debian's nginx and PostgreSQL on two machines, confined by one short policy. Each step
//! checks what it shows.

use crate::scenarios::two_operators::{Teller, typed};
use crate::support::machines::{
    COLBY, MUNSTER, Processes, apply, form_cluster, in_parallel, provisioning,
};
use crate::support::policies::{Denial, until};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::images::GUEST_POLICIES;
use dsi_harness::node::Node;
use dsi_harness::suite::{Need, TestResult};

use dsi_harness::{check, check_eq};

/// The nodes.
pub const NODES: &[NodeSpec] = &[MUNSTER, COLBY];
/// What has to be built for them.
pub const NEEDS: &[Need] = &[Need::Packages, Need::Machine];

const POLICY: &str = "web-and-database.xml";
const MAX_POLICY_LINES: usize = 16;
const WEB: u64 = 10;
const DB: u64 = 11;
const PAGE: &[&str] = &["curl", "--silent", "--show-error", "http://munster/price"];
const QUERY: &[&str] = &["psql", "-h", "colby", "-U", "shop", "-Atc", "TABLE cheese"];

/// Runs all steps.
pub fn tell(cluster: &Cluster, teller: Teller) -> TestResult {
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    unconfined(munster, colby, teller)?;
    confined(munster, colby, teller)?;
    explained(munster, colby, teller)?;
    files(munster, teller)
}

fn unconfined(munster: &Node, colby: &Node, teller: Teller) -> TestResult {
    teller.step("f", "A web server and a database, as Debian ships them");
    teller.explain(
        "munster runs nginx, with a CGI program that queries PostgreSQL on colby. The database trusts every
         client. DSI is installed from its packages on both machines, and there is no policy yet.",
    );
    let web = provisioning("web") + "\nsystemctl start nginx fcgiwrap.socket";
    in_parallel(&[(munster, &web), (colby, &provisioning("database"))])?;
    form_cluster([munster, colby], &munster.ip.to_string())?;
    let row = typed(teller, munster, QUERY)?.ok()?.says("munster|12")?;
    teller.seen(
        "any process on munster can read the database",
        &format!("a shell got the row '{}'", row.stdout.trim()),
    );
    Ok(())
}

fn confined(munster: &Node, colby: &Node, teller: Teller) -> TestResult {
    teller.step("g", "One short policy: no file is labelled, no unit edited");
    let file = format!("{GUEST_POLICIES}/{POLICY}");
    let policy = typed(teller, munster, &["cat", &file])?.ok()?;
    let lines = policy.stdout.lines().count();
    check!(lines <= MAX_POLICY_LINES, "the policy has {lines} lines");
    teller.typed(munster, &apply(munster, &file)?);
    for (node, unit, zone) in [(munster, "nginx", WEB), (colby, "postgresql@", DB)] {
        until(&format!("{unit} to be in its zone"), || {
            Ok(Processes::of(node)?.zones(unit) == [zone])
        })?;
    }
    let page = typed(teller, colby, PAGE)?.ok()?.says("munster costs 12")?;
    check_eq!(
        Processes::of(munster)?.zones("fcgiwrap"),
        [WEB],
        "zones of the CGI server"
    );
    for node in [munster, colby] {
        typed(teller, node, &["dsictl", "ps", "--policy", &file])?.ok()?;
    }
    teller.seen(
        "the services are in their zones, and the web server still reaches the database",
        &format!("the page says '{}'", page.stdout.trim()),
    );
    Ok(())
}

fn explained(munster: &Node, colby: &Node, teller: Teller) -> TestResult {
    teller.step("h", "A denial, and its explanation");
    let mark = colby.kernel_mark();
    typed(teller, munster, QUERY)?.exits_with(2)?;
    let denial = Denial::wait(colby, mark, &format!("denied sscid=2 ssnid=1 tscid={DB} "))?;
    let explain = ["dsictl", "explain", denial.field("id").unwrap_or_default()];
    // The event takes a moment to reach the server.
    let explanation = munster.poll(&explain, "DENIED")?;
    teller.typed(munster, &explanation);
    let rule = r#"<allow from="default" to="db" tcp="5432"/>"#;
    explanation.says(rule)?;
    teller.seen(
        "root on the web server's machine no longer reaches the database, and DSI says why",
        &format!("colby's kernel denied the connection; {rule} would allow it"),
    );
    Ok(())
}

fn files(munster: &Node, teller: Teller) -> TestResult {
    teller.step("i", "Root in a zone cannot leave it through files");
    let zone = WEB.to_string();
    let as_web = |script| {
        let run = ["dsictl", "run", "--scid", &zone, "--", "sh", "-c", script];
        typed(teller, munster, &run)
    };
    as_web("echo note >>/var/log/nginx/error.log")?.ok()?;
    for script in [
        "echo '* * * * * root sh /tmp/x' >/etc/cron.d/way-out",
        "ls /etc/dsi/admin",
        "ls /var/backups",
        "cp /bin/true /var/lib/nginx/dropped && /var/lib/nginx/dropped",
    ] {
        as_web(script)?.says("Permission denied")?;
    }
    teller.seen(
        "root in the web server's zone writes only its own paths, and reads only those and public system files",
        "it wrote to its log, and could not add a cron job, read the signing key or the backups, or run a program that it had dropped",
    );
    Ok(())
}
