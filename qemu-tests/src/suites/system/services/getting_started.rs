//! Follows docs/getting-started.md, with the commands of that page: `infer`, permissive mode, `learn`, enforcing, `explain`.

use super::catalogue::{self, PRICE};
use super::denials::{self, denied};
use super::machines;
use crate::support::machines::{DEFAULT, Processes, apply, in_parallel};
use crate::support::policies::until;
use dsi_harness::check;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output};
use dsi_harness::suite::TestResult;

const PAGE: &str = include_str!("../../../../../docs/getting-started.md");
/// Stands for the id of an event on the page.
const EVENT: &str = "1-0badcafe-7";

/// A policy without zones that refuses nothing.
const EMPTY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="permissive" default="allow"/>"#;

/// The commands of the page that have not been run yet.
struct Reader<'a> {
    cluster: &'a Cluster,
    commands: Box<dyn Iterator<Item = &'static str>>,
}

impl<'a> Reader<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        let blocks = PAGE.split("```sh\n").skip(1);
        let commands = blocks.flat_map(|block| block.lines().take_while(|line| *line != "```"));
        let commands = Box::new(commands);
        Self { cluster, commands }
    }

    /// The next command, which has to contain `part`, and the node of its prompt; munster without one.
    fn take(&mut self, part: &str) -> Result<(&'a Node, String), Failure> {
        let line = self.commands.next().unwrap_or_default();
        check!(line.contains(part), "the page has '{line}', not '{part}'");
        let prompt = line.split_once("# ");
        let prompt = prompt.filter(|(node, _)| !node.contains(' '));
        let (node, command) = prompt.unwrap_or(("munster", line));
        Ok((self.cluster.node(node)?, format!("cd /root; {command}")))
    }

    fn run(&mut self, part: &str) -> Result<Output, Failure> {
        let (node, command) = self.take(part)?;
        Ok(node.sh(&command)?)
    }
}

fn copy(file: &str, from: &Node, to: &Node) -> TestResult {
    let path = format!("/root/{file}");
    to.write(&path, from.run(&["cat", &path])?.ok()?.stdout)?;
    Ok(())
}

/// A request from outside, which the web server passes to a CGI program that queries the database.
fn use_services(cluster: &Cluster) -> TestResult {
    let page = cluster.node("gateway")?.sh("curl -sS munster/price")?;
    page.says(PRICE).map(drop)
}

/// The zone that a service has got.
fn zone_of(node: &Node, unit: &str) -> Result<u64, Failure> {
    match Processes::of(node)?.zones(unit)[..] {
        [zone] if zone != DEFAULT => Ok(zone),
        ref zones => Err(Failure::new(format!("{unit} has the zones {zones:?}"))),
    }
}

/// Leaves only the web server and the database running, outside of any zone.
fn start_again(munster: &Node, colby: &Node) -> TestResult {
    let stop = |node| {
        let names = catalogue::on(node).map(|service| format!("'{}*' ", service.name()));
        format!("systemctl stop {}", names.collect::<String>())
    };
    // colby's resolver is among them.
    let on_colby = stop(colby) + "; echo nameserver 10.77.0.3 >/etc/resolv.conf";
    in_parallel(&[(munster, &stop(munster)), (colby, &on_colby)])?;
    munster.write("/root/empty.xml", EMPTY)?;
    apply(munster, "/root/empty.xml")?;
    in_parallel(&[
        (munster, "systemctl start nginx fcgiwrap.socket"),
        (colby, "systemctl start postgresql"),
    ])
}

/// Removes the suite's policy, so it is the last test.
pub fn run(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    start_again(munster, colby)?;
    let mut reader = Reader::new(cluster);

    reader.run("infer >")?.ok()?;
    copy("munster.xml", munster, colby)?;
    reader.run("infer --existing")?.ok()?;
    copy("policy.xml", colby, munster)?;

    reader.run("apply policy.xml")?.ok()?;
    reader.run("dsictl ps")?.ok()?.says("nginx")?;
    let (web, db) = (zone_of(munster, "nginx")?, zone_of(colby, "postgresql@")?);
    use_services(cluster)?;

    // Events take a moment to reach the server.
    let (_, learn) = reader.take("policy learn")?;
    let learned = format!(
        "{learn} && dsictl policy can --policy learned.xml fcgiwrap connect postgresql --port 5432"
    );
    until("the query to be learned", || {
        Ok(munster.sh(&learned)?.code == Some(0))
    })?;
    reader
        .run("policy diff")?
        .exits_with(1)?
        .says("postgresql")?;

    let enforce = r#"sed -i 's/mode="permissive"/mode="enforcing"/' /root/learned.xml"#;
    munster.sh(enforce)?.ok()?;
    let marks = cluster.console_marks();
    reader.run("--confirm-within")?.ok()?;
    use_services(cluster)?;
    reader.run("policy confirm")?.ok()?;
    denials::only(cluster, &marks, &[])?;

    copy("learned.xml", munster, colby)?;
    reader.run("curl")?.exits_with(28)?;
    denied(munster, marks[0], db, web)?;
    let (_, tail) = reader.take("audit tail")?;
    let event = munster.poll(&["sh", "-c", &tail], "nginx")?.stdout;
    let id = event.split_whitespace().last().unwrap_or_default();
    let (_, explain) = reader.take(EVENT)?;
    let explained = munster.sh(&explain.replace(EVENT, id))?.ok()?;
    explained.says(r#"<allow from="postgresql" to="nginx" tcp="80"/>"#)?;
    let rest = reader.commands.next();
    check!(rest.is_none(), "the page goes on with {rest:?}");
    Ok(())
}
