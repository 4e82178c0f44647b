//! Tests `dsictl zone quarantine` and the audit level `activity` on a hosting provider's machines. Each test continues from
//! the one before.
//!
//! The customers anna and bert have a Redis on both machines. munster serves their pages, and runs the clients. colby has
//! their logins, an echo server for UDP, and a process that writes to an open file. anna is quarantined.

use crate::support::deployment::wait_connected;
use crate::support::machines::{
    COLBY, MUNSTER, SETTLE, apply, form_cluster, in_parallel, provisioning,
};
use crate::support::policies::until;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output, Process};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::{check, check_eq, tests};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "quarantine",
    proves: "a quarantine cuts one customer off and freezes their processes, while the neighbour loses no request",
    nodes: &[MUNSTER, COLBY],
    needs: &[Need::Packages, Need::Machine],
    setup,
    tests: tests! {
        "activity-is-recorded-only-at-its-level-ok" => activity,
        "traffic-of-an-account-aborted-neighbours-ok" => under_traffic,
        "pages-and-ways-in-denied-neighbours-ok" => ways_in,
        "root-inspects-ok" => inspection,
        "under-later-and-permissive-policies-denied-neighbour-ok" => later_policies,
        "after-a-managers-restart-denied-neighbour-ok" => restart,
        "restore-thaws-ok" => restore,
        "on-one-node-denied-on-the-other-ok" => one_node,
        "after-a-reboot-without-a-server-denied-neighbour-ok" => reboot,
        "class-and-zone-denied-restored-ok" => class_and_zone,
    },
};

const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" refusal="reject">
  <accounts name="customers" users="2000-9999" ScID="102000">
    <files own="/home /srv/www /run/user" execute="/home" read="/run/systemd/users"/>
  </accounts>
  <zone name="web" ScID="10"><workload unit="nginx.service"/>
    <files private="/var/lib/nginx" write="/run/nginx.pid /var/log/nginx" read="/srv/www" accept="foreign-data: it serves their sites"/>
  </zone>
  <allow from="default" to="default outside"/>
  <allow from="outside" to="default" tcp="22" udp="68 546"/>
  <allow from="default" to="web" tcp="80"/>
  <allow from="default" to="customers" tcp="6401 6402" udp="7401 7402" unix="/srv/www/*"/>
</DSP>"#;

const ANNA: &str = "customers/2001";
const BERT: &str = "customers/2002";
/// What `ways` prints for a customer who is reached in every way, in none, and only on munster.
const OPEN: &str = "open: page unix run tcp ssh.";
const CLOSED: &str = "open:.";
const OPEN_ON_MUNSTER: &str = "open: page unix run.";
/// What `states` prints.
const FROZEN: &str = "states: frozen.";
const RUNNING: &str = "states: running.";

fn machines(cluster: &Cluster) -> Result<[&Node; 2], Failure> {
    Ok([cluster.node("munster")?, cluster.node("colby")?])
}

fn run(node: &Node, script: &str) -> Result<Output, Failure> {
    node.run(&["sh", "-ec", script])?.ok()
}

fn quarantine(munster: &Node, target: &str) -> Result<Output, Failure> {
    let options = "--timeout 170s --reason 'web shell'";
    run(
        munster,
        &format!("dsictl zone quarantine {target} {options}"),
    )
}

fn lift(munster: &Node, target: &str) -> Result<Output, Failure> {
    run(
        munster,
        &format!("dsictl zone restore {target} --timeout 170s"),
    )
}

fn apply_text(munster: &Node, policy: &str) -> TestResult {
    munster.write("/root/policy.xml", policy)?;
    apply(munster, "/root/policy.xml").map(drop)
}

/// Checks in which ways anna is reached, and that bert is reached in all.
fn check_ways(munster: &Node, annas: &str) -> TestResult {
    run(munster, "ways anna")?.says(annas)?;
    run(munster, "ways bert")?.says(OPEN).map(drop)
}

/// Waits until all of anna's processes are in a state, and checks that all of bert's run.
fn wait_states(node: &Node, annas: &str) -> TestResult {
    node.poll(&["states", "anna"], annas)?;
    run(node, "states bert")?.says(RUNNING).map(drop)
}

/// Waits until a zone has a stored event with all these words, and returns all its events.
fn wait_event(munster: &Node, zone: &str, words: &[&str]) -> Result<Output, Failure> {
    let list = || run(munster, &format!("dsictl audit ls --zone {zone}"));
    until(&format!("an event of {zone} with {words:?}"), || {
        let has_words = |line: &str| words.iter().all(|word| line.contains(word));
        Ok(list()?.stdout.lines().any(has_words))
    })?;
    list()
}

/// How many lines a customer's writer has written.
fn written(colby: &Node, customer: &str) -> Result<usize, Failure> {
    let numbers = colby.read(&format!("/home/{customer}/numbers"))?;
    Ok(String::from_utf8_lossy(&numbers).lines().count())
}

/// Checks that anna's writer adds nothing to its open file while bert's adds several lines.
fn check_writer_stands_still(colby: &Node) -> TestResult {
    let (annas, berts) = (written(colby, "anna")?, written(colby, "bert")?);
    until("bert's writer", || Ok(written(colby, "bert")? > berts + 5))?;
    check_eq!(written(colby, "anna")?, annas, "the lines of anna's writer");
    Ok(())
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    run(munster, "ssh-keygen -q -t ed25519 -N '' -f /opt/key")?;
    colby.write("/opt/key.pub", munster.read("/opt/key.pub")?)?;
    let provision = provisioning("customers quarantine");
    let logins = "systemctl enable --quiet --now ssh";
    in_parallel(&[
        (munster, &provision),
        (colby, &format!("{provision}\n{logins}")),
    ])?;
    form_cluster([munster, colby], "munster")?;
    apply_text(munster, POLICY)?;
    in_parallel(&[
        (munster, "systemctl start nginx cache@anna cache@bert"),
        (
            colby,
            "systemctl start cache@anna cache@bert echo@anna echo@bert writer@anna writer@bert",
        ),
    ])?;
    for customer in ["anna", "bert"] {
        munster.poll(&["ways", customer], OPEN)?;
    }
    Ok(())
}

fn activity(cluster: &mut Cluster) -> TestResult {
    let [munster, _] = machines(cluster)?;
    let act = |customer: &str, script: &str| {
        let script = format!("cd /home/{customer}; setpriv --reuid {customer} sh -ec '{script}'");
        run(munster, &script)
    };
    let level = |level: &str| {
        run(
            munster,
            &format!("dsictl audit level {level} --zone {BERT}"),
        )
    };
    act("bert", "sort secret >earlier")?;
    level("activity")?;
    act("anna", "sort secret >neighbours")?;
    act("bert", "tac secret >dropped; mkdir hidden")?;
    level("--unset")?;
    // A node's events arrive in order, so all others have arrived when this denial has.
    act("bert", "sort secret >later; ! cat /home/anna/secret")?;
    wait_event(munster, BERT, &["DENIED", "/home/anna/secret"])?
        .says_not("/usr/bin/sort")?
        .says_not("/home/bert/earlier")?
        .says_not("/home/bert/later")?
        .says_not("/home/bert/secret")?;
    wait_event(munster, BERT, &["recorded", "execute", "/usr/bin/tac"])?;
    for path in ["/home/bert/dropped", "/home/bert/hidden"] {
        wait_event(munster, BERT, &["recorded", "write", path])?;
    }
    run(munster, &format!("dsictl audit ls --zone {ANNA}"))?
        .says_not("recorded:")
        .map(drop)
}

/// A client on munster that prints a rising number for each answer from a customer's process.
struct Client {
    name: String,
    process: Process,
}

impl Client {
    /// Starts a customer's clients for UDP, TCP, AF_UNIX and SSH, in this order.
    fn start_all(munster: &Node, customer: &str, uid: u32) -> Result<Vec<Self>, Failure> {
        let requests = "-r -1 -i 0.5 incr requests";
        let (tcp, udp) = (4400 + uid, 5400 + uid);
        let socket = format!("/srv/www/{customer}/cache.socket");
        let scripts = [
            ("udp", format!("count | socat - UDP4:colby:{udp}")),
            ("tcp", format!("redis-cli -h colby -p {tcp} {requests}")),
            ("unix", format!("redis-cli -s {socket} {requests}")),
            ("ssh", format!("ssh -n {customer}@colby count")),
        ];
        let start = |(kind, script): (&str, String)| {
            let name = format!("{customer}-{kind}");
            let process = munster.spawn(&name, &["sh", "-c", &script])?;
            Ok(Self { name, process })
        };
        scripts.into_iter().map(start).collect()
    }

    /// The number of answers. Fails if one is missing.
    fn answers(&self) -> Result<usize, Failure> {
        let output = self.process.output()?;
        let (whole, _) = output.rsplit_once('\n').unwrap_or_default();
        let numbers = Vec::from_iter(whole.lines().filter_map(|it| it.parse::<usize>().ok()));
        check!(
            numbers.iter().copied().eq(1..=numbers.len()),
            "{} has lost an answer:\n{output}",
            self.name
        );
        Ok(numbers.len())
    }

    fn wait_for_more(&self) -> TestResult {
        let before = self.answers()?;
        until(&self.name, || Ok(self.answers()? > before + 3))
    }
}

fn under_traffic(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let annas = Client::start_all(munster, "anna", 2001)?;
    let berts = Client::start_all(munster, "bert", 2002)?;
    (annas.iter().chain(&berts)).try_for_each(Client::wait_for_more)?;
    wait_states(colby, RUNNING)?;

    quarantine(munster, ANNA)?.says("in quarantine on 2 of 2 nodes")?;
    // These would wait for a frozen server forever, unless their connections end.
    for client in &annas[1..] {
        check!(client.process.join()? != Some(0), "{}", client.name);
    }
    wait_states(munster, FROZEN)?;
    wait_states(colby, FROZEN)?;
    let datagrams = annas[0].answers()?;
    check_writer_stands_still(colby)?;
    wait_event(munster, ANNA, &["DENIED", ":7401", "quarantined"])?;
    berts.iter().try_for_each(Client::wait_for_more)?;
    check_eq!(annas[0].answers()?, datagrams, "anna's datagrams");
    Ok(())
}

fn ways_in(cluster: &mut Cluster) -> TestResult {
    let [munster, _] = machines(cluster)?;
    check_ways(munster, CLOSED)?;
    wait_event(munster, ANNA, &["/srv/www/anna/page", "quarantined"])?;
    for way in ["su USER -c id", "systemd-run --quiet --pipe --uid USER id"] {
        let enter = |customer| munster.sh(&way.replace("USER", customer));
        enter("anna")?.says_not("uid=2001")?;
        enter("bert")?.says("uid=2002")?;
    }
    Ok(())
}

fn inspection(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let look = "cat /home/anna/secret; cd /proc/$(systemctl show --value -p MainPID writer@anna)
        readlink fd/1; cat maps; tr '\\0' ' ' <environ; dsictl ps";
    run(colby, look)?
        .says("secret of anna")?
        .says("/home/anna/numbers")?
        .says("[stack]")?
        .says("USER=anna")?
        .says(ANNA)?;
    run(munster, "dsictl zone list")?
        .says(ANNA)?
        .says("web shell")?;
    run(munster, "dsictl audit level")?
        .says("activity")
        .map(drop)
}

fn later_policies(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let without_a_rule = "setpriv --reuid bert nc -zw60 colby 22";
    for (mode, code) in [("permissive", 0), ("enforcing", 1)] {
        apply_text(munster, &POLICY.replace("enforcing", mode))?;
        munster.sh(without_a_rule)?.exits_with(code)?;
        check_ways(munster, CLOSED)?;
        wait_states(colby, FROZEN)?;
    }
    Ok(())
}

fn restart(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let before = written(colby, "anna")?;
    run(colby, "systemctl restart smd")?;
    wait_connected(munster, "colby")?;
    check_ways(munster, CLOSED)?;
    wait_states(colby, FROZEN)?;
    check_eq!(
        written(colby, "anna")?,
        before,
        "the lines of anna's writer"
    );
    Ok(())
}

/// colby's manager thaws what its predecessor has frozen.
fn restore(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let before = written(colby, "anna")?;
    lift(munster, ANNA)?.says("restored on 2 of 2 nodes")?;
    until("anna's writer", || Ok(written(colby, "anna")? > before))?;
    for node in [munster, colby] {
        wait_states(node, RUNNING)?;
        let left = run(
            node,
            "find /sys/fs/cgroup -ignore_readdir_race -name dsi-quarantine",
        )?;
        check_eq!(left.stdout, "", "the frozen cgroups");
    }
    // This Redis has not been restarted, so it still has the count.
    run(munster, "redis-cli -h colby -p 6401 exists requests")?.says("1")?;
    check_ways(munster, OPEN)
}

fn one_node(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let across = || munster.sh("setpriv --reuid anna nc -zw60 colby 6401");
    across()?.ok()?;
    quarantine(munster, &format!("{ANNA} --node colby"))?.says("on 1 of 1 nodes")?;
    across()?.exits_with(1)?;
    check_ways(munster, OPEN_ON_MUNSTER)?;
    wait_states(colby, FROZEN)?;
    wait_states(munster, RUNNING)
}

fn reboot(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    // A frozen process that handles SIGTERM would delay the shutdown by its unit's timeout.
    run(colby, "pkill -KILL --uid anna")?;
    wait_states(colby, "states: .")?;
    run(munster, "systemctl stop ssd")?;
    cluster.reboot("colby")?;
    let [munster, colby] = machines(cluster)?;
    in_parallel(&[(colby, SETTLE)])?;
    munster.poll(&["ways", "bert"], OPEN)?;
    run(munster, "ways anna")?.says(OPEN_ON_MUNSTER)?;
    colby.sh("systemctl is-failed cache@anna")?.ok()?;
    wait_states(colby, "states: .")?;

    run(munster, "systemctl start ssd")?;
    wait_connected(munster, "munster")?;
    wait_connected(munster, "colby")?;
    lift(munster, ANNA)?;
    run(colby, "systemctl start cache@anna")?;
    munster.poll(&["ways", "anna"], OPEN).map(drop)
}

fn class_and_zone(cluster: &mut Cluster) -> TestResult {
    let [munster, _] = machines(cluster)?;
    quarantine(munster, "customers")?;
    for customer in ["anna", "bert"] {
        munster.run(&["ways", customer])?.says(CLOSED)?;
        munster.poll(&["states", customer], FROZEN)?;
    }
    lift(munster, "customers")?;
    quarantine(munster, "web")?;
    run(munster, "ways bert")?.says("open: unix run tcp ssh.")?;
    lift(munster, "web")?;
    check_ways(munster, OPEN)
}
