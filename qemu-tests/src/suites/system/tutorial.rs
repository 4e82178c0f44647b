//! Runs the commands of docs/getting-started/first-policy.md on two Debian machines, from installing the packages to an explained denial.

use dsi_harness::images::{GUEST_PACKAGES, GUEST_SERVICES};
use dsi_harness::node::PATIENCE;
use dsi_harness::{Cluster, Failure, Need, Node, Output, Suite, TestResult, check, tests};

use super::services::denials::{self, denied};
use crate::support::deployment::wait_connected;
use crate::support::machines::{COLBY, DEFAULT, MUNSTER, Processes, SETTLE, in_parallel};
use crate::support::policies::until;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "tutorial",
    proves: "the commands of the tutorial lead from the packages to an enforcing policy and an explained denial",
    nodes: &[MUNSTER, COLBY],
    needs: &[Need::Packages, Need::Machine],
    setup,
    tests: tests! {
        "infer-permissive-learn-enforcing-unlearned-denied-learned-ok" => run,
    },
};

const PAGE: &str = include_str!("../../../../docs/getting-started/first-policy.md");
/// Stands for the id of an event on the page.
const EVENT: &str = "1-0badcafe-7";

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
        Ok(node
            .command(&["sh", "-c", &command])
            .timeout(PATIENCE * 4)
            .run()?)
    }
}

fn copy(file: &str, from: &Node, to: &Node) -> TestResult {
    let path = format!("/root/{file}");
    to.write(&path, from.run(&["cat", &path])?.ok()?.stdout)?;
    Ok(())
}

/// A request that the web server passes to a CGI program that queries the database.
fn use_services(cluster: &Cluster) -> TestResult {
    let page = cluster.node("colby")?.sh("curl -sS munster/price")?;
    page.says("munster costs 12").map(drop)
}

/// The zone that a service has got.
pub(super) fn zone_of(node: &Node, unit: &str) -> Result<u64, Failure> {
    match Processes::of(node)?.zones(unit)[..] {
        [zone] if zone != DEFAULT => Ok(zone),
        ref zones => Err(Failure::new(format!("{unit} has the zones {zones:?}"))),
    }
}

/// Two machines that run their services, and have DSI's packages in root's home directory.
fn setup(cluster: &mut Cluster) -> TestResult {
    let script = |service: &str| {
        format!(
            "{SETTLE}
             cp {GUEST_PACKAGES}/*.deb /root
             for script in system {service}; do sh -e {GUEST_SERVICES}/$script.sh; done"
        )
    };
    let web = script("web") + "\nsystemctl start nginx fcgiwrap.socket";
    in_parallel(&[
        (cluster.node("munster")?, &web),
        (cluster.node("colby")?, &script("database")),
    ])
}

fn install(reader: &mut Reader<'_>, munster: &Node, colby: &Node) -> TestResult {
    let command = "apt install dsi";
    let (first, second) = (reader.take(command)?, reader.take(command)?);
    // These machines have no repository and no compiler, so they get a prebuilt module. The suite `dkms` runs the page's command.
    let from_files = "apt install /root/*.deb";
    in_parallel(&[(first.0, from_files), (second.0, from_files)])?;
    for command in ["cluster init", "start ssd", "munster.token", "colby.token"] {
        reader.run(command)?.ok()?;
    }
    copy("colby.token", munster, colby)?;
    for node in [munster, colby] {
        reader.run("smd join")?.ok()?;
        wait_connected(munster, &node.name)?;
    }
    reader.run("node list")?.ok()?.says("colby").map(drop)
}

fn run(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let mut reader = Reader::new(cluster);
    install(&mut reader, munster, colby)?;

    reader.run("infer >")?.ok()?;
    copy("munster.xml", munster, colby)?;
    reader.run("infer --existing")?.ok()?;
    copy("policy.xml", colby, munster)?;

    reader.run("apply policy.xml")?.ok()?;
    reader.run("dsictl ps")?.ok()?.says("nginx")?;
    reader.run("dsictl ps")?.ok()?.says("postgres")?;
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
