//! Checks that an ordinary user cannot leave a zone through sockets or through set-uid programs that make them root.
//!
//! The tests repeat those attempts of the suites `sockets`, `unix` and `calls` that need no root. They run the same
//! steps in a user's processes, inside the user's own namespaces where necessary. No servers run.

use super::calls::{
    READS, WRITES, exec_by_thread, foreign_datagrams, foreign_stream_allowed,
    foreign_stream_denied, of_thread, own_stream, uring_allowed, uring_denied,
};
use super::sockets::{
    MAPS, OPTIONS, families_allowed, families_denied, namespace, to_no_address, unmediated,
};
use super::unix::{
    descriptor, getfd, handed_over, netlink, unix_allowed, unix_denied, unix_within,
};
use crate::support::policies::{Counters, Denial};
use crate::support::probe::{
    self, ALLOWED_MS, EACCES, EPERM, NAMES, PLAIN, PLAIN6, enforce, fails, nodes, policy, program,
    run, start,
};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::suite::{Need, Suite, Test, TestResult};

use dsi_harness::{check, check_eq, tests};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "ordinary",
    proves: "an ordinary user cannot leave their zone through a socket or a set-uid root program",
    nodes: &[NodeSpec::new("munster"), NodeSpec::new("colby")],
    needs: &[Need::Module, Need::Servers],
    setup,
    tests: TESTS,
};

const TESTS: &[Test] = tests! {
    "sockets-without-labels-in-an-own-name-space-denied" => |c| families_denied(c, OWN),
    "sockets-without-labels-in-an-own-name-space-of-default-ok" => |c| families_allowed(c, "2", &[], OWN),
    "sockets-without-labels-in-an-own-name-space-by-permission-ok" => |c| families_allowed(c, "10", &[&unmediated()], OWN),
    "ip-options-of-a-zone-denied" => |c| options(c, "10"),
    "ip-options-of-default-ok" => |c| options(c, "2"),
    "ipv6-options-in-an-own-name-space-denied" => |c| options6(c, "10"),
    "ipv6-options-in-an-own-name-space-of-default-ok" => |c| options6(c, "2"),
    "message-whose-options-leave-no-room-for-a-label-denied" => |c| filled(c, false),
    "message-whose-options-leave-room-for-a-label-ok" => |c| filled(c, true),
    "label-given-with-a-message-in-an-own-name-space-denied" => |c| given(c, &DECEIVING),
    "options-given-with-a-message-in-an-own-name-space-ok" => |c| given(c, &HARMLESS),
    "routing-header-given-with-a-message-denied" => |c| routed(c, false),
    "message-without-routing-header-ok" => |c| routed(c, true),
    "map-of-sockets-without-permission-denied" => |c| sockmap(c, ""),
    "map-of-sockets-by-permission-left-to-the-kernel-ok" => |c| sockmap(c, MAPS),
    "to-no-address-to-another-zone-denied" => |c| to_no_address(c, "20"),
    "to-no-address-within-a-zone-ok" => |c| to_no_address(c, "10"),
    "netlink-message-to-another-zone-denied" => |c| netlink(c, false),
    "netlink-message-by-permission-ok" => |c| netlink(c, true),
    "unix-seqpacket-to-another-zone-denied" => |c| unix_denied(c, "5"),
    "unix-seqpacket-by-permission-ok" => |c| unix_allowed(c, "5"),
    "unix-stream-to-another-zone-denied" => |c| unix_denied(c, "1"),
    "unix-stream-by-permission-ok" => |c| unix_allowed(c, "1"),
    "unix-datagram-to-another-zone-denied" => |c| unix_denied(c, "2"),
    "unix-datagram-within-a-zone-ok" => |c| unix_within(c, "2"),
    "descriptor-from-another-zone-denied" => |c| descriptor(c, ""),
    "descriptor-by-permission-ok" => |c| descriptor(c, "use_fd"),
    "datagram-socket-handed-over-to-another-zone-denied" => |c| handed_over(c, PLAIN, "2", false),
    "datagram-socket-handed-over-by-permission-ok" => |c| handed_over(c, PLAIN, "2", true),
    "ipv6-stream-handed-over-to-another-zone-denied" => |c| handed_over(c, PLAIN6, "1", false),
    "ipv6-stream-handed-over-by-permission-ok" => |c| handed_over(c, PLAIN6, "1", true),
    "pidfd-getfd-from-another-zone-denied" => |c| getfd(c, "trace"),
    "pidfd-getfd-by-permission-ok" => |c| getfd(c, "trace use_fd"),
    "stream-of-another-zone-denied" => |c| foreign_stream_denied(c, PLAIN, &[&READS, &WRITES]),
    "stream-of-the-own-zone-ok" => |c| own_stream(c, PLAIN, &[&READS, &WRITES]),
    "ipv6-stream-of-another-zone-denied" => |c| foreign_stream_denied(c, PLAIN6, &[&READS, &WRITES]),
    "ipv6-stream-of-another-zone-by-permission-ok" => |c| foreign_stream_allowed(c, PLAIN6),
    "datagrams-of-another-zone-denied" => |c| foreign_datagrams(c, PLAIN, "20", false),
    "datagrams-of-the-own-zone-ok" => |c| foreign_datagrams(c, PLAIN, "10", true),
    "io-uring-to-another-zone-denied" => |c| uring_denied(c, PLAIN),
    "io-uring-within-a-zone-ok" => |c| uring_allowed(c, PLAIN),
    "io-uring-over-ipv6-to-another-zone-denied" => |c| uring_denied(c, PLAIN6),
    "io-uring-over-ipv6-within-a-zone-ok" => |c| uring_allowed(c, PLAIN6),
    "network-namespace-to-another-zone-denied" => |c| namespace(c, PLAIN, "20"),
    "network-namespace-within-a-zone-ok" => |c| namespace(c, PLAIN, "10"),
    "network-namespace-over-ipv6-to-another-zone-denied" => |c| namespace(c, PLAIN6, "20"),
    "network-namespace-over-ipv6-within-a-zone-ok" => |c| namespace(c, PLAIN6, "10"),
    "message-of-a-thread-to-another-zone-denied" => |c| of_thread(c, PLAIN, None, "20"),
    "message-of-a-thread-within-its-zone-ok" => |c| of_thread(c, PLAIN, None, "10"),
    "exec-by-a-thread-without-transition-denied" => |c| exec_by_thread(c, "20", "10"),
    "exec-by-a-thread-with-transition-ok" => |c| exec_by_thread(c, "10", "20"),
    "message-of-a-set-uid-program-without-label-to-another-zone-denied" => |c| set_uid(c, "plain", "20"),
    "message-of-a-set-uid-program-without-label-within-the-zone-ok" => |c| set_uid(c, "plain", "10"),
    "message-of-a-set-uid-program-of-another-zone-to-the-callers-denied" => |c| set_uid(c, "zone20", "10"),
    "message-of-a-set-uid-program-of-another-zone-within-that-ok" => |c| set_uid(c, "zone20", "20"),
    "set-uid-program-of-another-zone-without-transition-denied" => |c| untransitioned(c, "20", "10"),
    "set-uid-program-of-the-own-zone-ok" => |c| untransitioned(c, "10", "10"),
    "packet-socket-of-a-set-uid-program-without-label-denied" => |c| packets(c, &[]),
    "packet-socket-of-a-set-uid-program-without-label-by-permission-ok" => |c| packets(c, &[&unmediated()]),
};

/// In these, an ordinary user is root.
const OWN: &str = "userns";
const USER: &str = "1000";

fn setup(cluster: &mut Cluster) -> TestResult {
    probe::setup(cluster)?;
    for name in NAMES {
        let node = cluster.node(name)?;
        // Owner and mode go before the label, which a change of the owner would take away.
        for (dir, label) in [("plain", ""), ("zone10", "10"), ("zone20", "20")] {
            let file = set_uid_program(dir);
            node.run(&["install", "-D", "-m", "4755", &program("2"), &file])?
                .ok()?;
            if !label.is_empty() {
                node.run(&["setfattr", "-n", "security.dsi", "-v", label, &file])?
                    .ok()?;
            }
        }
        // Debian's defaults let a user trace his own, and make name spaces.
        node.sh("echo 0 >/proc/sys/kernel/yama/ptrace_scope")?
            .ok()?;
        // From here on the steps are a user's.
        node.write("/etc/dsi-sock-probe.user", USER)?;
    }
    let (munster, _) = nodes(cluster)?;
    run(munster, "10", "ids")?
        .ok()?
        .says(&format!("ids ok {USER} {USER} "))?;
    Ok(())
}

/// Of root's, in the directory of a zone or of none.
fn set_uid_program(dir: &str) -> String {
    format!("/srv/{dir}/set-uid")
}

fn options(cluster: &mut Cluster, zone: &str) -> TestResult {
    enforce(cluster, &policy(&[]))?;
    let (munster, _) = nodes(cluster)?;
    for kind in ["1", "2"] {
        let output = run(munster, zone, &format!("socket,u,2,{kind},0 {OPTIONS}"))?;
        if zone == "2" {
            output.ok()?;
        } else {
            fails(output, "option", EPERM)?;
        }
    }
    Ok(())
}

fn options6(cluster: &mut Cluster, zone: &str) -> TestResult {
    enforce(cluster, &policy(&[]))?;
    let (munster, _) = nodes(cluster)?;
    for kind in ["1", "2"] {
        let output = run(
            munster,
            zone,
            &format!("{OWN} socket,u,10,{kind},0 headers,u"),
        )?;
        if zone == "2" {
            output.ok()?;
        } else {
            fails(output, "headers", EPERM)?;
        }
    }
    Ok(())
}

/// IP options that are given with a message: a fault there is the message's alone.
fn filled(cluster: &mut Cluster, leaves_room: bool) -> TestResult {
    enforce(cluster, &policy(&[]))?;
    let (munster, colby) = nodes(cluster)?;
    // IP_RETOPTS, and options that do nothing.
    let options = "01".repeat(if leaves_room { 20 } else { 24 });
    let steps = format!("socket,u,2,2,0 control,u,message,10.77.0.2:7010,0,7,{options}");
    if !leaves_room {
        let before = Counters::of(munster)?;
        fails(run(munster, "10", &steps)?, "control", EPERM)?;
        let rise = Counters::of(munster)?.rise(&before, "out-no-room")?;
        check_eq!(rise, 1, "packets kept");
        return Ok(());
    }
    let receiver = start(
        colby,
        "filled",
        "10",
        "socket,u,2,2,0 bind,u,0.0.0.0:7010 say,ready recv,u",
    )?;
    let before = Counters::of(colby)?;
    run(munster, "10", &steps)?.ok()?;
    receiver.wait_line("recv ok message")?;
    let rise = Counters::of(colby)?.rise(&before, "in-labelled")?;
    check_eq!(rise, 1, "labelled packets");
    Ok(())
}

/// What is given with a message: family, loopback address, kind of the control message, and its bytes.
type Given = (&'static str, &'static str, &'static str, &'static str);

/// Labels of zone 20's where they are not filled with the true one: behind another option, in a header before or
/// behind its place, and what leads the packet elsewhere.
const DECEIVING: [Given; 4] = [
    (
        "2",
        "127.0.0.1",
        "0,7",
        "019e14100100000001000000140000000000000000",
    ),
    (
        "10",
        "[::1]",
        "41,59",
        "00021e121001000000010000001400000000000000000100",
    ),
    (
        "10",
        "[::1]",
        "41,54",
        "000201001e12100100000001000000140000000000000000",
    ),
    (
        "10",
        "[::1]",
        "41,57",
        "000202010000000000000000000000000000000000000001",
    ),
];
/// What does nothing, and labels of zone 20's in their place, which is filled with the true one.
const HARMLESS: [Given; 4] = [
    ("2", "127.0.0.1", "0,7", "01010100"),
    (
        "2",
        "127.0.0.1",
        "0,7",
        "9e14100100000001000000140000000000000000",
    ),
    ("10", "[::1]", "41,59", "0000010400000000"),
    (
        "10",
        "[::1]",
        "41,59",
        "000201001e12100100000001000000140000000000000000",
    ),
];

/// In a name space of his own a user may give what takes a right elsewhere. He sends to a socket of his own zone: zone 20
/// may not.
fn given(cluster: &mut Cluster, all: &[Given]) -> TestResult {
    enforce(cluster, &policy(&[]))?;
    let (munster, _) = nodes(cluster)?;
    let passes = all == HARMLESS;
    for (family, address, kind, bytes) in all {
        let before = Counters::of(munster)?;
        let steps = format!(
            "{OWN} socket,r,{family},2,0 loopback,r bind,r,{address}:7010 timeout,r,{ALLOWED_MS} \
             socket,u,{family},2,0 send,u,first,{address}:7010 recv,r \
             control,u,message,{address}:7010,{kind},{bytes} recv,r"
        );
        let output = run(munster, "10", &steps)?.says("recv ok first")?;
        let after = Counters::of(munster)?;
        if passes {
            output.ok()?.says("recv ok message")?;
            check_eq!(after.rise(&before, "in-labelled")?, 2, "labelled packets");
            continue;
        }
        fails(output, "control", EPERM)?;
        let counter = match *family {
            "2" => "out-no-room",
            _ => "out-deceiving",
        };
        check_eq!(after.rise(&before, counter)?, 1, "{counter}");
    }
    Ok(())
}

/// A routing header, by way of the receiver itself, takes no right at all.
fn routed(cluster: &mut Cluster, without: bool) -> TestResult {
    enforce(cluster, &policy(&[]))?;
    let (munster, colby) = nodes(cluster)?;
    let receiver = start(
        colby,
        &format!("routed-{without}"),
        "10",
        "socket,u,10,2,0 bind,u,[::]:7010 say,ready recv,u",
    )?;
    if without {
        run(
            munster,
            "10",
            "socket,u,10,2,0 send,u,message,[fd77::2]:7010",
        )?
        .ok()?;
        receiver.wait_line("recv ok message")?;
        return Ok(());
    }
    let before = Counters::of(munster)?;
    let header = "0002020100000000fd770000000000000000000000000002";
    let steps = format!("socket,u,10,2,0 control,u,message,[fd77::2]:7010,41,57,{header}");
    fails(run(munster, "10", &steps)?, "control", EPERM)?;
    let rise = Counters::of(munster)?.rise(&before, "out-deceiving")?;
    check_eq!(rise, 1, "packets kept");
    check!(receiver.is_running()?, "it ended: {}", receiver.output()?);
    Ok(())
}

/// A map of sockets takes a right that no ordinary user has: with the permission it is the kernel that refuses it.
fn sockmap(cluster: &mut Cluster, rule: &str) -> TestResult {
    enforce(cluster, &policy(&[rule]))?;
    let (munster, _) = nodes(cluster)?;
    let (mark, before) = (munster.kernel_mark(), Counters::of(munster)?);
    let output = run(munster, "10", "socket,a,2,1,0 sockmap,a")?;
    fails(output, "sockmap", EPERM)?;
    let refusals = Counters::of(munster)?.refusals(&before)?;
    if !rule.is_empty() {
        check!(refusals.is_empty(), "refused: {refusals:?}");
        return Ok(());
    }
    check_eq!(refusals.len(), 1, "refusals: {refusals:?}");
    let head = "denied sscid=10 ssnid=1 tscid=0 tsnid=1 perm=bpf";
    Denial::wait(munster, mark, head).map(drop)
}

/// A user of zone 10 executes what makes him root, and sends: in whose name is the label's matter alone.
fn set_uid(cluster: &mut Cluster, dir: &str, to: &str) -> TestResult {
    enforce(cluster, &policy(&[]))?;
    let (munster, colby) = nodes(cluster)?;
    for (family, any, address) in [("2", "0.0.0.0", "10.77.0.2"), ("10", "[::]", "[fd77::2]")] {
        let receiver = start(
            colby,
            &format!("set-uid-{dir}-{to}-{family}"),
            to,
            &format!("socket,u,{family},2,0 bind,u,{any}:70{to} say,ready recv,u"),
        )?;
        let mark = colby.kernel_mark();
        let steps = format!(
            "exec,{} ids socket,u,{family},2,0 send,u,message,{address}:70{to}",
            set_uid_program(dir)
        );
        run(munster, "10", &steps)?
            .ok()?
            .says(&format!("ids ok {USER} 0 1"))?;
        let zone = if dir == "plain" { "10" } else { "20" };
        if zone == to {
            receiver.wait_line("recv ok message")?;
            continue;
        }
        let head = format!("denied sscid={zone} ssnid=1 tscid={to} tsnid=2 udp");
        Denial::wait(colby, mark, &head)?.says("reason", "no-permission")?;
        check!(receiver.is_running()?, "it ended: {}", receiver.output()?);
    }
    Ok(())
}

/// What makes a user root is no reason to let him into another zone.
fn untransitioned(cluster: &mut Cluster, from: &str, to: &str) -> TestResult {
    enforce(cluster, &policy(&[]))?;
    let (munster, _) = nodes(cluster)?;
    let mark = munster.kernel_mark();
    let program = set_uid_program(&format!("zone{to}"));
    let output = run(munster, from, &format!("exec,{program} ids"))?;
    if from == to {
        output.ok()?.says(&format!("ids ok {USER} 0 1"))?;
        return Ok(());
    }
    fails(output, "exec", EACCES)?;
    let head = format!("denied sscid={from} ssnid=1 tscid={to} tsnid=1");
    Denial::wait(munster, mark, &head)?.says("perm", "execute")
}

/// Root by such a program is root of the zone, no more.
fn packets(cluster: &mut Cluster, rules: &[&str]) -> TestResult {
    enforce(cluster, &policy(rules))?;
    let (munster, _) = nodes(cluster)?;
    let program = set_uid_program("plain");
    let output = run(munster, "10", &format!("exec,{program} socket,p,17,3,0"))?;
    if rules.is_empty() {
        return fails(output, "socket", EACCES);
    }
    output.ok().map(drop)
}
