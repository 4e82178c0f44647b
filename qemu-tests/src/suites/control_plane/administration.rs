//! Tests how administrative errors are handled. An invalid policy is rejected with the location and the cause, and every
//! node keeps its active policy. A manager that restarts without a server keeps enforcing.

use std::net::Ipv4Addr;
use std::time::Instant;

use crate::support::deployment::{Control, Families, start_smd, start_ssd};
use crate::support::enrol::{labelling_needs_sys_admin, load, status};
use crate::support::policies::until;
use crate::support::traffic::{ALLOWED_MS, blocked, words};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::images::GUEST_POLICIES;
use dsi_harness::node::{CommandOn, Node, Output, Process};
use dsi_harness::suite::{Need, Suite, Test, TestResult};

use dsi_harness::{check, check_eq};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "administration",
    proves: "errors are rejected with their location, and every node keeps its active policy",
    nodes: &[NodeSpec::new("munster"), NodeSpec::new("colby")],
    needs: &[Need::Module, Need::Servers],
    setup,
    tests: &[
        Test {
            name: "good-policy-in-force-on-both-nodes-ok",
            run: in_force,
        },
        Test {
            name: "syntax-error-refused",
            run: |c| broken(c, "</rules>", "</rulez>", &["rulez"]),
        },
        Test {
            name: "next-version-by-the-signer-ok",
            run: next_version,
        },
        Test {
            name: "label-round-trip-ok",
            run: labels,
        },
        Test {
            name: "label-by-an-ordinary-user-denied",
            run: label_by_user,
        },
        Test {
            name: "label-by-root-without-mac-admin-denied",
            run: without_capability,
        },
        Test {
            name: "label-by-a-user-with-mac-admin-alone-ok",
            run: with_capability_alone,
        },
        Test {
            name: "run-with-scid-ok",
            run: run_with_scid,
        },
        Test {
            name: "manager-restarts-without-a-server-and-enforces-ok",
            run: restart_alone,
        },
        Test {
            name: "server-comes-back-ok",
            run: server_returns,
        },
        Test {
            name: "refusal-between-nodes-explained-and-the-proposed-rules-let-it-pass-ok",
            run: explained,
        },
        Test {
            name: "unconfirmed-policy-goes-back-by-itself-ok",
            run: unconfirmed,
        },
        Test {
            name: "confirmed-policy-stays-denied",
            run: confirmed,
        },
        Test {
            name: "canary-that-is-refused-goes-back-and-the-other-node-never-had-the-policy-ok",
            run: canary,
        },
        Test {
            name: "address-in-a-long-block-list-denied-taken-off-it-ok",
            run: block_list,
        },
    ],
};

/// What is in force during the suite.
const POLICY: &str = "two-operators.xml";

fn setup(cluster: &mut Cluster) -> TestResult {
    for node in cluster.nodes() {
        // A test unloads it under the policy in force, which refuses that otherwise.
        load(node, &["unload=1"])?;
    }
    let control = Control::start(
        cluster,
        "colby",
        &[("colby", 1), ("munster", 2)],
        Families::Found,
    )?;
    control.apply(cluster, &format!("{GUEST_POLICIES}/{POLICY}"))?;
    cluster.kept = Some(Box::new(control));
    for node in cluster.nodes() {
        node.sh("set -e; mkdir -p /opt/zones; cd /opt/zones
                 cp /opt/dsi/bin/RingBellBE .; cp /opt/dsi/bin/TelecomClient Rival; cp Rival Own
                 setfattr -n security.dsi -v 20 RingBellBE Own; setfattr -n security.dsi -v 10 Rival")?
            .ok()?;
    }
    Ok(())
}

fn control(cluster: &Cluster) -> Result<&Control, Failure> {
    cluster
        .kept
        .as_ref()
        .and_then(|kept| kept.downcast_ref())
        .ok_or_else(|| Failure::new("the control plane was not started"))
}

/// Version and mode that a node's kernel has.
fn kernel_policy(cluster: &Cluster, node: &str) -> Result<(u64, String), Failure> {
    let status = status(cluster.node(node)?)?;
    Ok((
        status["policy-version"].as_u64().unwrap_or(0),
        status["mode"].as_str().unwrap_or_default().to_owned(),
    ))
}

fn unchanged(cluster: &Cluster, version: u64) -> TestResult {
    for node in ["munster", "colby"] {
        let found = kernel_policy(cluster, node)?;
        check!(
            found == (version, "enforcing".to_owned()),
            "{node} should enforce version {version}, it has {found:?}"
        );
    }
    Ok(())
}

/// Waits until a node's kernel enforces this version.
fn wait_version(cluster: &Cluster, node: &str, version: u64) -> TestResult {
    until(&format!("{node} to enforce version {version}"), || {
        Ok(kernel_policy(cluster, node)? == (version, "enforcing".to_owned()))
    })
}

fn in_force(cluster: &mut Cluster) -> TestResult {
    unchanged(cluster, 1)?;
    let local = ["dsictl", "--json", "status", "--local"];
    let local = cluster.node("munster")?.run(&local)?.ok()?;
    local
        .says("\"policy_version\": 1,")?
        .says("\"enforcing\"")?;
    control(cluster)?
        .dsictl(cluster, &["policy", "history"])?
        .ok()?
        .says("two operators")?;
    Ok(())
}

/// Applies the good policy with a fault put into it.
fn broken(cluster: &mut Cluster, good: &str, bad: &str, says: &[&str]) -> TestResult {
    let colby = cluster.node("colby")?;
    let text =
        String::from_utf8_lossy(&colby.read(&format!("{GUEST_POLICIES}/{POLICY}"))?).into_owned();
    check!(text.contains(good), "the policy has no '{good}'");
    let faulty = text.replacen(good, bad, 1);
    let line = 1 + faulty
        .find(bad)
        .map_or(0, |at| faulty[..at].matches('\n').count());
    colby.write("/root/faulty.xml", faulty)?;
    let before = kernel_policy(cluster, "munster")?.0;
    for command in ["validate", "apply"] {
        let output = control(cluster)?
            .dsictl(cluster, &["policy", command, "/root/faulty.xml"])?
            .exits_with(4)?
            .says(&format!("faulty.xml:{line}:"))?;
        for text in says {
            said(&output, text)?;
        }
    }
    unchanged(cluster, before)
}

fn said(output: &Output, text: &str) -> TestResult {
    output.clone().says(text).map(drop)
}

fn next_version(cluster: &mut Cluster) -> TestResult {
    let before = kernel_policy(cluster, "munster")?.0;
    control(cluster)?.apply(cluster, &format!("{GUEST_POLICIES}/{POLICY}"))?;
    unchanged(cluster, before + 1)
}

fn labels(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    node.sh("rm -rf /srv/labels && mkdir -p /srv/labels && cp /bin/true /srv/labels/tool")?
        .ok()?;
    node.run(&["dsictl", "label", "set", "/srv/labels/tool", "--scid", "10"])?
        .ok()?;
    node.run(&["dsictl", "label", "get", "/srv/labels/tool"])?
        .ok()?
        .says("10")?;
    node.run(&[
        "getfattr",
        "--only-values",
        "-n",
        "security.dsi",
        "/srv/labels/tool",
    ])?
    .ok()?
    .says("10")?;
    node.run(&["dsictl", "label", "ls", "/srv/labels"])?
        .ok()?
        .says("tool")?;
    node.run(&["dsictl", "label", "rm", "/srv/labels/tool"])?
        .ok()?;
    let output = node.run(&["getfattr", "-n", "security.dsi", "/srv/labels/tool"])?;
    check!(
        output.code != Some(0),
        "the label is still there: {}",
        output.describe()
    );
    Ok(())
}

fn label_by_user(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    node.sh("cp /bin/true /tmp/mine && chown 1000:1000 /tmp/mine")?
        .ok()?;
    let user = [
        "setpriv",
        "--reuid",
        "1000",
        "--regid",
        "1000",
        "--clear-groups",
    ];
    let mut argv = user.to_vec();
    argv.extend(["dsictl", "label", "set", "/tmp/mine", "--scid", "10"]);
    node.run(&argv)?.exits_with(5)?;
    node.run(&["dsictl", "label", "set", "/tmp/mine", "--scid", "10"])?
        .ok()?;
    Ok(())
}

/// What CAP_MAC_ADMIN alone decides: a file's label, whether it is set or taken away, and a command to the module.
fn labelling(file: &str) -> [String; 3] {
    [
        format!("setfattr -n security.dsi -v 10 {file}"),
        format!("setfattr -x security.dsi {file}"),
        "dsictl ps".into(),
    ]
}

/// Root of the default zone, who lacks it and nothing else; his twin lacks another one.
fn without_capability(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    const FILE: &str = "/tmp/of-root";
    node.sh(&format!(
        "cp /bin/true {FILE} && setfattr -n security.dsi -v 20 {FILE}"
    ))?
    .ok()?;
    let without = |capability: &str, act: &str| {
        node.sh(&format!(
            "setpriv --bounding-set -{capability} --inh-caps -{capability} {act}"
        ))
    };
    let needless = if labelling_needs_sys_admin(node)? {
        "net_admin"
    } else {
        "sys_admin"
    };
    for act in labelling(FILE) {
        let (code, why) = if act.starts_with("dsictl") {
            (5, "CAP_MAC_ADMIN")
        } else {
            (1, "Operation not permitted")
        };
        without("mac_admin", &act)?.exits_with(code)?.says(why)?;
        without(needless, &act)?.ok()?;
    }
    Ok(())
}

/// A user who has it and nothing else, on a file of his own; his twin has another one.
fn with_capability_alone(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    const FILE: &str = "/tmp/of-user";
    node.sh(&format!("cp /bin/true {FILE} && chown 1000:1000 {FILE}"))?
        .ok()?;
    let with = |capability: &str, act: &str| {
        node.sh(&format!(
            "setpriv --reuid 1000 --regid 1000 --clear-groups --inh-caps -all,+{capability} \
             --ambient-caps -all,+{capability} {act}"
        ))
    };
    let [set, remove, command] = labelling(FILE);
    let needed = if labelling_needs_sys_admin(node)? {
        "mac_admin,+sys_admin"
    } else {
        "mac_admin"
    };
    let get = || node.run(&["getfattr", "--only-values", "-n", "security.dsi", FILE]);
    with("sys_admin", &set)?.exits_with(1)?;
    get()?.exits_with(1)?;
    with(needed, &set)?.ok()?;
    check!(get()?.ok()?.stdout == "10", "no label");
    with("sys_admin", &remove)?.exits_with(1)?;
    get()?.ok()?;
    with(needed, &remove)?.ok()?;
    get()?.exits_with(1)?;
    with("sys_admin", &command)?.exits_with(5)?;
    with(needed, &command)?.ok()?;
    Ok(())
}

fn run_with_scid(cluster: &mut Cluster) -> TestResult {
    let node = cluster.node("munster")?;
    let process = node.spawn(
        "labelled",
        &[
            "dsictl",
            "run",
            "--scid",
            "20",
            "--",
            "tail",
            "-f",
            "/dev/null",
        ],
    )?;
    let pid = process.pid().to_string();
    // `dsictl run` has the same PID before it enters the zone.
    node.poll(&["cat", &format!("/proc/{pid}/comm")], "tail")?;
    let ps = node.run(&["dsictl", "ps"])?.ok()?;
    let line = ps
        .stdout
        .lines()
        .find(|line| line.split_whitespace().any(|word| word == pid))
        .unwrap_or_default();
    check!(
        line.split_whitespace().any(|word| word == "20"),
        "process {pid} should have ScID 20: {}",
        ps.describe()
    );
    process.stop()?;
    Ok(())
}

/// A client of `/opt/zones` that requests a quotation from the back end on munster.
fn client<'a>(node: &'a Node, name: &str) -> CommandOn<'a> {
    let program = format!("/opt/zones/{name}");
    node.command(&[
        &program,
        "-h",
        "munster",
        "-p",
        "9001",
        "--timeout-ms",
        ALLOWED_MS,
    ])
}

/// The fraud of the two operators on munster alone: denied, with its allowed twin.
fn zones_hold(cluster: &Cluster) -> TestResult {
    let munster = cluster.node("munster")?;
    let back_end = munster.spawn(
        "RingBellBE",
        &["/opt/zones/RingBellBE", "-h", "munster", "-p", "9001"],
    )?;
    back_end.wait_line("bind on")?;
    let mark = munster.kernel_mark();
    blocked(client(munster, "Rival"), || {
        munster.wait_kernel_line(mark, "denied sscid=10 ssnid=2 tscid=20 tsnid=2")?;
        client(munster, "Own")
            .run()?
            .ok()?
            .says("Quote Ericsson 83")
    })?;
    back_end.stop()?;
    Ok(())
}

/// The manager and even the module start again while there is no server: the policy comes from the disk.
fn restart_alone(cluster: &mut Cluster) -> TestResult {
    zones_hold(cluster)?;
    let before = kernel_policy(cluster, "munster")?.0;
    let control = control(cluster)?;
    control.ssd.stop()?;
    for (name, smd) in &control.smd {
        if name == "munster" {
            smd.stop()?;
        }
    }
    // A manager that is gone opens nothing.
    zones_hold(cluster)?;
    let munster = cluster.node("munster")?;
    munster.run(&["rmmod", "dsm"])?.ok()?;
    load(munster, &["enrolled=1", "unload=1"])?;
    check!(
        kernel_policy(cluster, "munster")? == (0, "closed".to_owned()),
        "an enrolled node without a policy should be closed"
    );
    let smd = start_smd(munster)?;
    wait_version(cluster, "munster", before)?;
    zones_hold(cluster)?;
    keep(cluster, |control| control.smd.push(("munster".into(), smd)))
}

/// Changes what is kept from test to test: a program ends when its handle is dropped.
fn keep(cluster: &mut Cluster, change: impl FnOnce(&mut Control)) -> TestResult {
    let control = cluster.kept.as_mut().and_then(|kept| kept.downcast_mut());
    change(control.ok_or_else(|| Failure::new("the control plane was not started"))?);
    Ok(())
}

fn server_returns(cluster: &mut Cluster) -> TestResult {
    let before = kernel_policy(cluster, "munster")?.0;
    control(cluster)?.ssd.stop()?;
    let ssd = start_ssd(cluster.node("colby")?)?;
    keep(cluster, |control| control.ssd = ssd)?;
    let control = control(cluster)?;
    control.wait_reconnected(cluster, &["munster", "colby"])?;
    control.apply(cluster, &format!("{GUEST_POLICIES}/{POLICY}"))?;
    unchanged(cluster, before + 1)
}

/// The fraud from colby to munster, refused and explained; with the rules that the explanations propose it goes through:
/// one for the question, then one for the answer.
fn explained(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let control = control(cluster)?;
    let back_end = munster.spawn(
        "RingBellBE",
        &["/opt/zones/RingBellBE", "-h", "munster", "-p", "9001"],
    )?;
    back_end.wait_line("bind on")?;
    let mut policy =
        String::from_utf8_lossy(&colby.read(&format!("{GUEST_POLICIES}/{POLICY}"))?).into_owned();
    for (judge, refused, [who, from], [whom, to], rule) in [
        (
            munster,
            "denied sscid=10 ssnid=1 tscid=20 tsnid=2 udp",
            ["phonemania", "colby"],
            ["ringbell", "munster"],
            "<source_ScID>phonemania</source_ScID><source_SnID>1</source_SnID><target_ScID>ringbell</target_ScID>\
             <target_SnID>2</target_SnID><grant>send</grant>",
        ),
        (
            colby,
            "denied sscid=20 ssnid=2 tscid=10 tsnid=1 udp",
            ["ringbell", "munster"],
            ["phonemania", "colby"],
            "<source_ScID>ringbell</source_ScID><source_SnID>2</source_SnID><target_ScID>phonemania</target_ScID>\
             <target_SnID>1</target_SnID><grant>send</grant>",
        ),
    ] {
        let mark = judge.kernel_mark();
        let line = blocked(client(colby, "Rival"), || {
            judge.wait_kernel_line(mark, refused)
        })?;
        let id = line
            .split_whitespace()
            .find_map(|word| word.strip_prefix("id="))
            .ok_or_else(|| Failure::new(format!("the kernel's line has no id: {line}")))?;
        // The server may have it a moment later than the log.
        let told = colby.poll(&["dsictl", "--json", "explain", id], "\"reason\"")?;
        let told: serde_json::Value = serde_json::from_str(&told.stdout)
            .map_err(|error| Failure::new(format!("{error}: {}", told.describe())))?;
        for (field, expected) in [
            (&told["id"], id),
            (&told["verdict"], "refused"),
            (&told["decided_on"], judge.name.as_str()),
            (&told["reason"]["name"], "no-permission"),
            (&told["who"]["context"], who),
            (&told["who"]["node"], from),
            (&told["whom"]["context"], whom),
            (&told["whom"]["node"], to),
        ] {
            check!(field == expected, "expected '{expected}' in {told:#}");
        }
        let rules = told["allow"]["rules"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        check!(
            rules.len() == 1 && rules[0].as_str().is_some_and(|text| text.contains(rule)),
            "expected one rule with {rule}: {told:#}"
        );
        // The line itself says the same, wherever it is read.
        let read = control
            .dsictl(cluster, &["--json", "explain", &line])?
            .ok()?;
        let read: serde_json::Value = serde_json::from_str(&read.stdout)
            .map_err(|error| Failure::new(format!("{error}: {}", read.describe())))?;
        check!(
            read["allow"] == told["allow"] && read["id"] == told["id"],
            "the line is explained otherwise than the event: {read:#} {told:#}"
        );
        for rule in rules.iter().filter_map(serde_json::Value::as_str) {
            policy = policy.replacen("</rules>", &format!("{rule}\n</rules>"), 1);
        }
        colby.write("/tmp/explained.xml", policy.clone())?;
        control.apply(cluster, "/tmp/explained.xml")?;
    }
    client(colby, "Rival")
        .run()?
        .ok()?
        .says("Quote Ericsson 83")?;
    back_end.stop()?;
    Ok(())
}

/// A door of munster's to which administrators come from other nodes, as one with sshd behind it.
const DOOR: &str = "8022";

/// The policy in force, without a connection from the default zone to the default zone.
fn shut(cluster: &Cluster) -> TestResult {
    let colby = cluster.node("colby")?;
    let text =
        String::from_utf8_lossy(&colby.read(&format!("{GUEST_POLICIES}/{POLICY}"))?).into_owned();
    let rule = "<target_ScID>default</target_ScID><grant>send receive connect</grant>";
    let found = text.matches(rule).count();
    check!(found == 1, "the policy has '{rule}' {found} times");
    colby.write(
        "/tmp/shut.xml",
        text.replace(rule, &rule.replace(" connect", "")),
    )
}

fn open_door(cluster: &Cluster) -> Result<Process, Failure> {
    let server = [
        "dsi-traffic",
        "tcp-server",
        "--bind",
        &format!("0.0.0.0:{DOOR}"),
    ];
    let door = cluster.node("munster")?.spawn("door", &server)?;
    door.wait_line("serving")?;
    comes_in(cluster)?;
    Ok(door)
}

/// A client in colby's default zone.
fn knock(cluster: &Cluster) -> Result<CommandOn<'_>, Failure> {
    let to = format!("{}:{DOOR}", cluster.node("munster")?.ip);
    let client = [
        "dsi-traffic",
        "tcp-client",
        "--to",
        &to,
        "--timeout-ms",
        ALLOWED_MS,
    ];
    Ok(cluster.node("colby")?.command(&client))
}

fn comes_in(cluster: &Cluster) -> TestResult {
    knock(cluster)?.run()?.ok().map(drop)
}

/// The kernel's line for a connection that this policy version denies.
fn refusal(version: u64) -> String {
    format!(
        "perm=connect reason=no-permission hook=socket_sock_rcv_skb pid=0 comm= rule=0 policy={version}"
    )
}

fn is_cut_off(cluster: &Cluster, version: u64) -> TestResult {
    let munster = cluster.node("munster")?;
    let mark = munster.kernel_mark();
    blocked(knock(cluster)?, || {
        munster.wait_kernel_line(mark, &refusal(version))
    })
    .map(drop)
}

/// The time to confirm a policy, in seconds. It never passes by itself: see [`start_ahead`].
const WITHIN: u64 = 3600;

fn apply_unconfirmed(cluster: &Cluster) -> Result<Output, Failure> {
    let within = format!("{WITHIN}s");
    let apply = [
        "policy",
        "apply",
        "--confirm-within",
        &within,
        "--timeout",
        "170s",
        "/tmp/shut.xml",
    ];
    control(cluster)?.dsictl(cluster, &apply)?.ok()
}

/// Starts a daemon in a time namespace whose boot-time clock is ahead. Confirmation deadlines use that clock.
fn start_ahead(node: &Node, argv: &[&str], seconds: u64) -> Result<Process, Failure> {
    let unshare = ["unshare", "--time", "--boottime", &seconds.to_string()];
    node.spawn(argv[0], &[&unshare[..], argv].concat())
}

/// Kills a manager and starts it with its clock ahead. Returns when it has processed its stored state.
fn restart_manager(cluster: &mut Cluster, name: &str, ahead: u64) -> TestResult {
    let former = control(cluster)?.smd.iter().rfind(|(of, _)| of == name);
    let (_, former) = former.ok_or_else(|| Failure::new(format!("{name} has no manager")))?;
    former.end_by(9)?;
    let smd = start_ahead(cluster.node(name)?, &["smd", "run"], ahead)?;
    // It connects only after it has configured the kernel, and logs a line with this word whether or not that succeeds.
    smd.wait_line("connected")?;
    keep(cluster, |control| control.smd.push((name.into(), smd)))
}

/// The policy cuts administrators off, and nobody confirms it. Server and managers are killed: both nodes go back.
fn unconfirmed(cluster: &mut Cluster) -> TestResult {
    shut(cluster)?;
    let before = kernel_policy(cluster, "munster")?.0;
    let door = open_door(cluster)?;
    apply_unconfirmed(cluster)?.says("or every node rolls back")?;
    let applied = Instant::now();
    control(cluster)?.ssd.end_by(9)?;
    restart_manager(cluster, "munster", 0)?;
    unchanged(cluster, before + 1)?;
    is_cut_off(cluster, before + 1)?;
    // For colby the deadline is a few seconds away, and for munster it has passed.
    let almost = WITHIN.saturating_sub(applied.elapsed().as_secs() + 5);
    restart_manager(cluster, "colby", almost)?;
    restart_manager(cluster, "munster", WITHIN)?;
    for name in ["munster", "colby"] {
        wait_version(cluster, name, before + 2)?;
    }
    comes_in(cluster)?;
    zones_hold(cluster)?;

    // The server has been away, and goes back when it is here again.
    let ssd = start_ahead(cluster.node("colby")?, &["ssd"], WITHIN)?;
    keep(cluster, |control| control.ssd = ssd)?;
    let held = control(cluster)?;
    held.wait_reconnected(cluster, &["munster", "colby"])?;
    let awaited = format!("policy   {}, enforcing\n", before + 2);
    cluster
        .node("colby")?
        .poll(&["dsictl", "status"], &awaited)?;
    held.dsictl(cluster, &["policy", "history"])?
        .ok()?
        .says("which was not confirmed in time")?;
    held.dsictl(cluster, &["policy", "confirm"])?
        .exits_with(1)?
        .says("was rolled back at")?;
    unchanged(cluster, before + 2)?;
    door.stop()?;
    Ok(())
}

/// The twin: it is confirmed, and stays when the time is over.
fn confirmed(cluster: &mut Cluster) -> TestResult {
    shut(cluster)?;
    let before = kernel_policy(cluster, "munster")?.0;
    let door = open_door(cluster)?;
    apply_unconfirmed(cluster)?;
    control(cluster)?
        .dsictl(cluster, &["policy", "confirm", "--timeout", "170s"])?
        .ok()?;
    unchanged(cluster, before + 3)?;
    for node in cluster.nodes() {
        node.poll(&["test", "!", "-e", "/var/lib/dsi/node/trial.bin"], "")?;
    }
    // An earlier test may have put the clock ahead once.
    restart_manager(cluster, "munster", 2 * WITHIN)?;
    control(cluster)?.wait_connected(cluster, "munster")?;
    unchanged(cluster, before + 3)?;
    is_cut_off(cluster, before + 3)?;
    control(cluster)?
        .dsictl(cluster, &["policy", "rollback", "--timeout", "170s"])?
        .ok()?;
    unchanged(cluster, before + 4)?;
    comes_in(cluster)?;
    door.stop()?;
    Ok(())
}

/// A policy that cuts administrators off is on munster alone, until the first of them is refused.
fn canary(cluster: &mut Cluster) -> TestResult {
    shut(cluster)?;
    let before = kernel_policy(cluster, "munster")?.0;
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let door = open_door(cluster)?;
    let apply = [
        "policy",
        "apply",
        "--canary",
        "munster",
        "--abandon-after",
        "1",
    ];
    control(cluster)?
        .dsictl(cluster, &[&apply[..], &["/tmp/shut.xml"]].concat())?
        .ok()?
        .says("is a canary on munster for")?;
    check_eq!(kernel_policy(cluster, "colby")?.0, before, "colby's policy");
    let mark = munster.kernel_mark();
    // Whether he comes in at last is open: his computer knocks again, and then munster may have gone back.
    let client = knock(cluster)?.spawn("knock")?;
    munster.wait_kernel_line(mark, &refusal(before + 1))?;
    drop(client);
    for name in ["munster", "colby"] {
        wait_version(cluster, name, before + 2)?;
    }
    comes_in(cluster)?;
    let had = format!("dmesg | grep 'dsm: policy {} is active'", before + 1);
    munster.sh(&had)?.ok()?;
    colby.sh(&had)?.exits_with(1)?;
    control(cluster)?
        .dsictl(cluster, &["policy", "history"])?
        .ok()?
        .says("denials")?;
    door.stop()?;
    Ok(())
}

/// Denies 20,000 networks to 500 zones, and then changes one of them.
fn block_list(cluster: &mut Cluster) -> TestResult {
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let base =
        String::from_utf8_lossy(&colby.read(&format!("{GUEST_POLICIES}/{POLICY}"))?).into_owned();
    let others =
        (0..20_000).map(|n| format!("{}/24\n", Ipv4Addr::from_bits(0x0A80_0000 + 512 * n)));
    let others = String::from_iter(others);
    let send = |address: &str| {
        let command = format!("dsi-sock-probe socket,s,2,2,0 send,s,question,{address}:7110");
        munster.run(&words(&command))
    };
    let addresses = ["10.77.0.102", "10.77.0.103"];
    for [listed, other] in [addresses, [addresses[1], addresses[0]]] {
        let rules = format!(
            "<context ScID='100-598' name='others'/><group name='all'>default others</group></contexts>\n\
             <addresses name='listed'>\n{listed}\n{others}</addresses><deny from='all' to='listed'/>"
        );
        colby.write("/tmp/list.xml", base.replacen("</contexts>", &rules, 1))?;
        control(cluster)?.apply(cluster, "/tmp/list.xml")?;
        let mark = munster.kernel_mark();
        send(listed)?.says("send errno=13")?;
        munster.wait_kernel_line(mark, "reason=denied-by-rule")?;
        send(other)?.ok()?.says("send ok")?;
    }
    Ok(())
}
