//! What `<allow>` and `<deny>` permit by port, for replies and by socket path, and management traffic within a node.

use super::{APP, DB, PROBE, STRANGER, enforce, in_unit, run, spawn, start};
use crate::support::enrol::in_zone;
use crate::support::policies::{Counters, Denial, until};
use crate::support::probe::{ALLOWED_MS, EACCES, EAGAIN, GO, OUTSIDE, fails, nodes};
use crate::support::traffic::unanswered;
use dsi_harness::check;
use dsi_harness::cluster::{Cluster, address6};
use dsi_harness::node::Node;
use dsi_harness::suite::TestResult;

const TCP: &str = r#"<allow from="app" to="db" tcp="5432 6000-6009"/>"#;
const UDP: &str = r#"<allow from="app" to="db" udp="53"/>"#;
pub(super) const NOT_BACKWARDS: &str = r#"<deny from="db" to="app"/>"#;

/// The number of each address family, with a node's address in it.
pub(super) fn families(node: &Node) -> [(u8, String); 2] {
    let v6 = format!("[{}]", address6(node.index));
    [(2, node.ip.to_string()), (10, v6)]
}

/// Steps that listen on TCP ports, over both families, with sockets named by their ports.
pub(super) fn listen(ports: &[u16]) -> String {
    let one = |port| {
        format!("socket,{port},10,1,0 option,{port},1,2,1 bind,{port},[::]:{port} listen,{port} ")
    };
    ports.iter().map(one).collect::<String>() + "say,ready"
}

/// Steps that connect a socket `s`.
pub(super) fn connect(family: u8, to: &str, timeout_ms: &str) -> String {
    format!("socket,s,{family},1,0 timeout,s,{timeout_ms} connect,s,{to}")
}

/// Connects from a unit, and returns the denial of the SYN on the server's node.
pub(super) fn denied_connect(
    node: &Node,
    unit: &str,
    steps: &str,
    server: &Node,
    head: &str,
) -> Result<Denial, dsi_harness::fault::Failure> {
    let (mark, script) = (
        server.kernel_mark(),
        in_unit(unit, &format!("{PROBE} {steps}")),
    );
    unanswered(node, &["sh", "-c", &script], server, || {
        Denial::wait(server, mark, head)
    })
}

pub(super) fn tcp_allowed(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, TCP)?;
    let (munster, colby) = nodes(cluster)?;
    for (family, address) in families(colby) {
        for port in [5432, 6009] {
            let serve = format!("{} accept,c,{port} send,c,hello recv,c", listen(&[port]));
            let _server = start(colby, DB, &serve)?;
            let steps = connect(family, &format!("{address}:{port}"), ALLOWED_MS) + " recv,s";
            run(munster, APP, &steps)?.ok()?.says("hello")?;
        }
    }
    Ok(())
}

pub(super) fn tcp_denied(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, TCP)?;
    let (munster, colby) = nodes(cluster)?;
    let _db = start(colby, DB, &(listen(&[5432, 6010]) + " until,/tmp/never"))?;
    let _app = start(colby, APP, &(listen(&[6001]) + " until,/tmp/never"))?;
    let [(v4, address), (v6, address6)] = families(colby);
    // A cached verdict on one port says nothing of another.
    let allowed = connect(v4, &format!("{address}:5432"), ALLOWED_MS);
    run(munster, APP, &allowed)?.ok()?;
    for (unit, family, to, zones) in [
        (
            APP,
            v4,
            format!("{address}:6010"),
            "sscid=30 ssnid=1 tscid=40",
        ),
        (
            APP,
            v6,
            format!("{address6}:6010"),
            "sscid=30 ssnid=1 tscid=40",
        ),
        (
            DB,
            v4,
            format!("{address}:6001"),
            "sscid=40 ssnid=1 tscid=30",
        ),
    ] {
        let steps = connect(family, &to, ALLOWED_MS);
        denied_connect(munster, unit, &steps, colby, &format!("denied {zones}"))?
            .says("perm", "connect")?;
    }
    Ok(())
}

/// Munster is node 1, and colby node 2.
pub(super) fn by_nodes(cluster: &mut Cluster) -> TestResult {
    let rules = format!(
        r#"<allow from="app" to="db" tcp="5432" from_nodes="1 3-999" to_nodes="2-999"/>
           <allow from="app" to="db" unix="/run/db/main.sock" to_nodes="1"/>
           <allow from="app" to="{OUTSIDE}" icmp="echo" from_nodes="2"/>"#
    );
    enforce(cluster, &rules)?;
    let (munster, colby) = nodes(cluster)?;
    let serve = listen(&[5432]) + " until,/tmp/never";
    let _servers = [start(munster, DB, &serve)?, start(colby, DB, &serve)?];
    let to = |server: &Node| connect(2, &format!("{}:5432", server.ip), ALLOWED_MS);
    run(munster, APP, &to(colby))?.ok()?;
    for (node, snid) in [(munster, 1), (colby, 2)] {
        let head = format!("denied sscid=30 ssnid={snid} tscid=40 tsnid={snid} ");
        denied_connect(node, APP, &to(node), node, &head)?;
    }

    let (path, steps) = (
        "/run/db/main.sock",
        "socket,s,1,1,0 connect,s,/run/db/main.sock",
    );
    let _servers = [
        start(munster, DB, &greet(munster, path)?)?,
        start(colby, DB, &greet(colby, path)?)?,
    ];
    run(munster, APP, steps)?.ok()?;
    fails(run(colby, APP, steps)?, "connect", EACCES)?;

    let steps = format!("socket,s,2,2,1 timeout,s,{ALLOWED_MS} ping,s,{OUTSIDE}");
    run(munster, APP, &steps)?.exits_with(12)?;
    enforce(
        cluster,
        &rules.replace(r#"from_nodes="2""#, r#"from_nodes="1""#),
    )?;
    run(munster, APP, &steps)?.ok().map(drop)
}

pub(super) fn tcp_revoked(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, TCP)?;
    let node = cluster.node("munster")?;
    let serve = listen(&[5432, 6000])
        + &format!(" accept,a,5432 accept,b,6000 until,{GO} send,a,kept recv,a");
    let server = start(node, DB, &serve)?;
    let client = |port| {
        let steps = connect(2, &format!("127.0.0.1:{port}"), ALLOWED_MS);
        start(node, APP, &format!("{steps} say,ready recv,s"))
    };
    let (kept, ended) = (client(5432)?, client(6000)?);
    for _ in 0..2 {
        server.wait_line("accept ok")?;
    }
    let before = Counters::of(node)?;
    enforce(cluster, r#"<allow from="app" to="db" tcp="5432"/>"#)?;
    ended.wait_line("recv errno=")?;
    until("a connection to be aborted", || {
        Ok(Counters::of(node)?.rise(&before, "flows-aborted")? > 0)
    })?;
    node.write(GO, "")?;
    kept.wait_line("kept").map(drop)
}

/// Steps of a client on port 4000 that sends a request.
pub(super) fn request(family: u8, to: &str) -> String {
    let any = if family == 2 { "0.0.0.0" } else { "[::]" };
    format!("socket,s,{family},2,0 bind,s,{any}:4000 timeout,s,{ALLOWED_MS} send,s,question,{to}")
}

/// Steps of a server on port 53 that waits for a request.
pub(super) fn serve(family: u8, address: &str) -> String {
    format!("socket,s,{family},2,0 bind,s,{address}:53 say,ready recv,s")
}

pub(super) fn exchange(cluster: &Cluster, more: &str) -> TestResult {
    enforce(cluster, &format!("{UDP}{more}"))?;
    let (munster, colby) = nodes(cluster)?;
    for ((family, client), (_, server)) in families(munster).into_iter().zip(families(colby)) {
        let steps = format!("{} send,s,answer,{client}:4000", serve(family, &server));
        let _server = start(colby, DB, &steps)?;
        let steps = request(family, &format!("{server}:53")) + " recv,s";
        run(munster, APP, &steps)?.ok()?.says("answer")?;
    }
    Ok(())
}

/// Neither another socket of the client's zone gets the reply, nor the client one from another port.
pub(super) fn unsolicited(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, r#"<allow from="app" to="db" udp="53-54"/>"#)?;
    let (munster, colby) = nodes(cluster)?;
    let (client, server) = (munster.ip, colby.ip.to_string());
    let steps = format!(
        "{} send,s,stray,{client}:4001 socket,t,2,2,0 bind,t,{server}:54 send,t,stray,{client}:4000 \
         send,s,answer,{client}:4000",
        serve(2, &server)
    );
    let (_server, mark) = (start(colby, DB, &steps)?, munster.kernel_mark());
    let steps = format!(
        "socket,o,2,2,0 bind,o,0.0.0.0:4001 timeout,o,1 {} recv,s recv,o",
        request(2, &format!("{server}:53"))
    );
    let output = run(munster, APP, &steps)?.says("answer")?;
    fails(output.says_not("stray")?, "recv", EAGAIN)?;
    for (from, to) in [(53, 4001), (54, 4000)] {
        let head = format!(
            "denied sscid=40 ssnid=2 tscid=30 tsnid=1 udp {server}:{from} -> {client}:{to}"
        );
        Denial::wait(munster, mark, &head)?;
    }
    Ok(())
}

pub(super) fn reply_revoked(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, UDP)?;
    let (munster, colby) = nodes(cluster)?;
    let answer = format!("send,s,answer,{}:4000", munster.ip);
    let steps = format!("{} {answer} until,{GO} {answer}", serve(2, "0.0.0.0"));
    let _server = start(colby, DB, &steps)?;
    let steps = request(2, &format!("{}:53", colby.ip))
        + &format!(" recv,s say,ready until,{GO} timeout,s,1 recv,s");
    let client = start(munster, APP, &steps)?;
    enforce(cluster, "")?;
    let mark = munster.kernel_mark();
    colby.write(GO, "")?;
    Denial::wait(
        munster,
        mark,
        "denied sscid=40 ssnid=2 tscid=30 tsnid=1 udp",
    )?;
    munster.write(GO, "")?;
    client.wait_line(&format!("recv errno={EAGAIN}")).map(drop)
}

/// The server may send to the client's zone anyway, which does not make the client's next request a reply.
pub(super) fn request_revoked(cluster: &mut Cluster) -> TestResult {
    const BACKWARDS: &str = r#"<allow from="db" to="app"/>"#;
    enforce(cluster, &format!("{UDP}{BACKWARDS}"))?;
    let (munster, colby) = nodes(cluster)?;
    let answer = format!("send,s,answer,{}:4000", munster.ip);
    let steps = format!("{} {answer} recv,s", serve(2, "0.0.0.0"));
    let _server = start(colby, DB, &steps)?;
    let to = format!("{}:53", colby.ip);
    let steps = request(2, &to) + &format!(" recv,s say,ready until,{GO} send,s,again,{to}");
    // It is ready once it has the answer.
    let _client = start(munster, APP, &steps)?;
    enforce(cluster, BACKWARDS)?;
    let mark = colby.kernel_mark();
    munster.write(GO, "")?;
    Denial::wait(colby, mark, "denied sscid=30 ssnid=1 tscid=40 tsnid=2 udp").map(drop)
}

/// db has spoken first, and then only app may.
pub(super) fn roles_swapped(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, r#"<allow from="db" to="app"/>"#)?;
    let (munster, colby) = nodes(cluster)?;
    let (client, server) = (format!("{}:4000", munster.ip), format!("{}:53", colby.ip));
    let steps = format!(
        "socket,s,2,2,0 bind,s,0.0.0.0:4000 say,ready recv,s until,{GO} send,s,question,{server} recv,s"
    );
    let app = start(munster, APP, &steps)?;
    let steps = format!(
        "socket,s,2,2,0 bind,s,0.0.0.0:53 send,s,first,{client} say,ready until,{GO} send,s,stray,{client} recv,s send,s,answer,{client}"
    );
    let _db = start(colby, DB, &steps)?;
    app.wait_line("first")?;
    enforce(cluster, UDP)?;
    let mark = munster.kernel_mark();
    colby.write(GO, "")?;
    Denial::wait(
        munster,
        mark,
        "denied sscid=40 ssnid=2 tscid=30 tsnid=1 udp",
    )?;
    munster.write(GO, "")?;
    app.wait_line("answer").map(drop)
}

/// The step that repeats others for `count` ports. The debug kernel gets fewer, or the first flows would expire meanwhile.
fn each_port(cluster: &Cluster, count: u16) -> String {
    let count = match cluster.images.is_debug() {
        true => 1_000,
        false => count,
    };
    format!("each,10001,{}", 10_000 + count)
}

/// All requests are pending before the first is answered. Each reply waits in its socket.
pub(super) fn many_pending(cluster: &mut Cluster) -> TestResult {
    let each = each_port(cluster, 50_000);
    enforce(cluster, UDP)?;
    let munster = cluster.node("munster")?;
    let limits = "sysctl fs.file-max=100000 net.ipv4.udp_mem='100000 100000 100000'";
    munster.sh(limits)?.ok()?;
    let steps = format!(
        "socket,s,2,2,0 bind,s,127.0.0.1:53 say,ready until,{GO} {each},send/s/answer/127.0.0.1:%"
    );
    let _server = start(munster, DB, &steps)?;
    let steps = format!(
        "{each},socket/%/2/2/0,bind/%/127.0.0.1:%,timeout/%/{ALLOWED_MS},send/%/question/127.0.0.1:53 \
         say,ready {each},recv/% say,answered"
    );
    let client = in_unit(APP, &format!("{PROBE} {steps}"));
    let client = spawn(munster, &format!("ulimit -n 60000 && {client}"))?;
    munster.write(GO, "")?;
    client.wait_line("answered").map(drop)
}

/// More clients ask than the table of flows holds. The pending flow, which is not its socket's first, is in that table.
pub(super) fn flooded(cluster: &mut Cluster) -> TestResult {
    const LIMIT: &str = "/sys/module/dsm/parameters/flows";
    enforce(cluster, UDP)?;
    let munster = cluster.node("munster")?;
    munster
        .sh(&format!("! echo 65535 > {LIMIT} && echo 65536 > {LIMIT}"))?
        .ok()?;
    let steps = format!(
        "{} until,{GO} send,s,answer,127.0.0.1:4000",
        serve(2, "127.0.0.1")
    );
    let _server = start(munster, DB, &steps)?;
    let steps = request(2, "127.0.0.9:53") + " send,s,question,127.0.0.1:53 say,ready recv,s";
    let client = start(munster, APP, &steps.replace(ALLOWED_MS, "0"))?;
    let before = Counters::of(munster)?;
    let each = each_port(cluster, 35_000);
    for source in ["127.0.0.2", "127.0.0.3"] {
        let steps =
            format!("{each},socket/s/2/2/0,bind/s/{source}:%,send/s/flood/127.0.0.1:53,close/s");
        run(munster, APP, &steps)?.ok()?;
    }
    let evicted = Counters::of(munster)?.rise(&before, "flows-evicted")?;
    let is_over_limit = !cluster.images.is_debug();
    check!(
        (evicted > 0) == is_over_limit,
        "{evicted} flows were evicted"
    );
    munster.write(GO, "")?;
    client.wait_line("answer").map(drop)
}

pub(super) fn outside_replies(cluster: &mut Cluster) -> TestResult {
    let rules = format!(
        r#"<allow from="app" to="{OUTSIDE}" udp="53"/><allow from="{OUTSIDE}" to="db" udp="53"/>"#
    );
    enforce(cluster, &rules)?;
    let (munster, colby) = nodes(cluster)?;
    let steps = format!("{} send,s,answer,{}:4000", serve(2, OUTSIDE), munster.ip);
    let _server = start(colby, STRANGER, &steps)?;
    let steps = request(2, &format!("{OUTSIDE}:53")) + " recv,s";
    run(munster, APP, &steps)?.ok()?.says("answer")?;

    let steps = format!("{} send,s,answer,{OUTSIDE}:4000", serve(2, "0.0.0.0"));
    let _server = start(munster, DB, &steps)?;
    let steps = request(2, &format!("{}:53", munster.ip)).replace("0.0.0.0", OUTSIDE) + " recv,s";
    run(colby, STRANGER, &steps)?.ok()?.says("answer").map(drop)
}

/// A machine outside has spoken first, and then only db may.
pub(super) fn outside_roles_swapped(cluster: &mut Cluster) -> TestResult {
    let allow = |from, to| format!(r#"<allow from="{from}" to="{to}"/>"#);
    enforce(cluster, &allow(OUTSIDE, "db"))?;
    let (munster, colby) = nodes(cluster)?;
    let ours = format!("{}:53", munster.ip);
    let steps = format!(
        "{} until,{GO} send,s,question,{OUTSIDE}:4000 recv,s",
        serve(2, "0.0.0.0")
    );
    let db = start(munster, DB, &steps)?;
    let steps = request(2, &ours).replace("0.0.0.0", OUTSIDE)
        + &format!(" say,ready until,{GO} send,s,stray,{ours} recv,s send,s,answer,{ours}");
    let _theirs = start(colby, STRANGER, &steps)?;
    db.wait_line("question")?;
    enforce(cluster, &allow("db", OUTSIDE))?;
    let mark = munster.kernel_mark();
    colby.write(GO, "")?;
    Denial::wait(munster, mark, "denied sscid=outside ssnid=0 tscid=40")?;
    munster.write(GO, "")?;
    db.wait_line("answer").map(drop)
}

pub(super) fn unsolicited_to_outside(cluster: &mut Cluster) -> TestResult {
    enforce(
        cluster,
        &format!(r#"<allow from="{OUTSIDE}" to="db" udp="53"/>"#),
    )?;
    let (munster, colby) = nodes(cluster)?;
    let steps = format!("{} send,s,stray,{OUTSIDE}:4001", serve(2, "0.0.0.0"));
    let server = start(munster, DB, &steps)?;
    let steps = request(2, &format!("{}:53", munster.ip)).replace("0.0.0.0", OUTSIDE);
    run(colby, STRANGER, &steps)?.ok()?;
    server.wait_line(&format!("send errno={EACCES}")).map(drop)
}

fn ping(
    cluster: &Cluster,
    rule: &str,
    timeout_ms: &str,
) -> Result<dsi_harness::node::Output, dsi_harness::fault::Failure> {
    enforce(
        cluster,
        &format!(r#"<allow from="app" to="{OUTSIDE}" {rule}/>"#),
    )?;
    let steps = format!("socket,s,2,2,1 timeout,s,{timeout_ms} ping,s,{OUTSIDE}");
    run(cluster.node("munster")?, APP, &steps)
}

pub(super) fn ping_allowed(cluster: &mut Cluster) -> TestResult {
    ping(cluster, r#"icmp="echo""#, ALLOWED_MS)?.ok().map(drop)
}

pub(super) fn ping_denied(cluster: &mut Cluster) -> TestResult {
    let mark = cluster.node("munster")?.kernel_mark();
    ping(cluster, r#"udp="1-65535""#, ALLOWED_MS)?.exits_with(12)?;
    let head = "denied sscid=30 ssnid=1 tscid=outside tsnid=0 ip-1";
    Denial::wait(cluster.node("munster")?, mark, head).map(drop)
}

const UNIX: &str = r#"<allow from="app" to="db" unix="/run/db/main.sock /run/db/pool/* @db"/>"#;

/// Steps that listen on an AF_UNIX socket, and greet one client twice.
pub(super) fn greet(node: &Node, path: &str) -> Result<String, dsi_harness::fault::Failure> {
    let script = format!("mkdir -p /run/db/pool/1 /run/systemd/journal && rm -f {path}");
    node.sh(&script)?.ok()?;
    Ok(format!(
        "socket,l,1,1,0 bind,l,{path} listen,l say,ready accept,c,l recv,c send,c,hello until,{GO} send,c,again"
    ))
}

pub(super) fn unix_allowed(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, UNIX)?;
    let node = cluster.node("munster")?;
    for (owner, path) in [
        (DB, "/run/db/main.sock"),
        (DB, "/var/run/db/main.sock"),
        (DB, "/run/db/pool/1/x"),
        (DB, "@db"),
        ("", "/run/systemd/journal/stdout"),
    ] {
        let _server = start(node, owner, &greet(node, path)?)?;
        let steps = format!("socket,s,1,1,0 connect,s,{path} send,s,hi recv,s");
        run(node, APP, &steps)?.ok()?.says("hello")?;
    }
    Ok(())
}

pub(super) fn unix_denied(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, UNIX)?;
    let node = cluster.node("munster")?;
    for (owner, path) in [
        (DB, "/run/db/main.sock2"),
        (DB, "/run/db/pool2"),
        ("", "/run/db/main.sock"),
        ("", "/run/systemd/private"),
    ] {
        let (_server, mark) = (start(node, owner, &greet(node, path)?)?, node.kernel_mark());
        let steps = format!("socket,s,1,1,0 connect,s,{path}");
        fails(run(node, APP, &steps)?, "connect", EACCES)?;
        Denial::wait(node, mark, "denied sscid=30 ")?.says("path", path)?;
    }
    Ok(())
}

/// A deny without traffic attributes also ends a connection that a rule for its path has allowed.
pub(super) fn unix_closed(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, UNIX)?;
    let (node, path) = (cluster.node("munster")?, "/run/db/main.sock");
    let _server = start(node, DB, &greet(node, path)?)?;
    let connect = |path: &str| format!("socket,s,1,1,0 connect,s,{path} send,s,hi recv,s");
    let steps = format!("{} say,ready until,{GO} send,s,more", connect(path));
    let client = start(node, APP, &steps)?;
    enforce(
        cluster,
        &format!(r#"{UNIX}<deny from="app" to="db default"/>"#),
    )?;
    node.write(GO, "")?;
    client.wait_line(&format!("send errno={EACCES}"))?;

    let _server = start(node, DB, &greet(node, path)?)?;
    let mark = node.kernel_mark();
    let steps = format!("socket,s,1,1,0 connect,s,{path}");
    fails(run(node, APP, &steps)?, "connect", EACCES)?;
    Denial::wait(node, mark, "denied sscid=30 ")?.says("path", path)?;
    let journal = "/run/systemd/journal/stdout";
    let _journal = start(node, "", &greet(node, journal)?)?;
    run(node, APP, &connect(journal))?
        .ok()?
        .says("hello")
        .map(drop)
}

/// Postfix binds its sockets by such names.
pub(super) fn unix_relative(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, UNIX)?;
    let node = cluster.node("munster")?;
    for (directory, is_listed) in [("/run/db/pool", true), ("/run/db", false)] {
        let path = format!("{directory}/queue");
        let steps = greet(node, &path)?.replace(&path, "./queue");
        let server = in_unit(DB, &format!("{PROBE} {steps}"));
        let _server = spawn(node, &format!("cd {directory} && {server}"))?;
        let mark = node.kernel_mark();
        let steps = format!("socket,s,1,1,0 connect,s,{path} send,s,hi recv,s");
        let client = run(node, APP, &steps)?;
        if is_listed {
            client.ok()?.says("hello")?;
        } else {
            fails(client, "connect", EACCES)?;
            Denial::wait(node, mark, "denied sscid=30 ")?.says("path", &path)?;
        }
    }
    Ok(())
}

/// The server answers the socket that is connected to it, and no other of the client's zone.
pub(super) fn unix_replies(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, UNIX)?;
    let node = cluster.node("munster")?;
    let steps =
        "socket,s,1,2,0 bind,s,@db say,ready recv,s send,s,answer,@asks send,s,stray,@other";
    let server = start(node, DB, steps)?;
    let steps = "socket,o,1,2,0 bind,o,@other socket,s,1,2,0 bind,s,@asks connect,s,@db send,s,question recv,s";
    // It is ready once it has the answer.
    let _client = start(node, APP, &format!("{steps} say,ready until,{GO}"))?;
    server.wait_line(&format!("send errno={EACCES}")).map(drop)
}

pub(super) fn unix_revoked(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, UNIX)?;
    let (node, path) = (cluster.node("munster")?, "/run/db/main.sock");
    let server = start(node, DB, &greet(node, path)?)?;
    let steps = format!(
        "socket,s,1,1,0 connect,s,{path} send,s,hi recv,s say,ready until,{GO} send,s,more"
    );
    let client = start(node, APP, &steps)?;
    enforce(cluster, "")?;
    node.write(GO, "")?;
    for process in [client, server] {
        process.wait_line(&format!("send errno={EACCES}"))?;
    }
    Ok(())
}

/// A script that runs steps of the probe as the management.
fn as_management(steps: &str) -> String {
    in_zone(1, &format!("exec {PROBE} {steps}"))
}

pub(super) fn management_asks(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, "")?;
    let node = cluster.node("munster")?;
    for (family, address) in [(2, "127.0.0.1"), (10, "[::1]")] {
        let steps = format!("{} send,s,answer,{address}:4000", serve(family, address));
        let _resolver = start(node, DB, &steps)?;
        let steps = request(family, &format!("{address}:53")) + " recv,s";
        node.sh(&as_management(&steps))?.ok()?.says("answer")?;
    }
    Ok(())
}

/// No rule can name the management, so it needs none.
pub(super) fn management_leaves(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, "")?;
    let (munster, colby) = nodes(cluster)?;
    let steps = format!("{} send,s,answer,{}:4000", serve(2, OUTSIDE), munster.ip);
    let _resolver = start(colby, STRANGER, &steps)?;
    let steps = request(2, &format!("{OUTSIDE}:53")) + " recv,s";
    munster
        .sh(&as_management(&steps))?
        .ok()?
        .says("answer")
        .map(drop)
}

const SCRAPE: &str = r#"<allow from="app" to="default" tcp="7432"/>"#;

fn metrics() -> String {
    as_management(&(listen(&[7432]) + " accept,c,7432 send,c,figures recv,c"))
}

pub(super) fn management_answers(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, SCRAPE)?;
    let node = cluster.node("munster")?;
    for (unit, family, to) in [("", 2, "127.0.0.1:7432"), (APP, 10, "[::1]:7432")] {
        let _manager = spawn(node, &metrics())?;
        let steps = connect(family, to, ALLOWED_MS) + " recv,s";
        run(node, unit, &steps)?.ok()?.says("figures")?;
    }
    Ok(())
}

pub(super) fn management_denied(cluster: &mut Cluster) -> TestResult {
    enforce(cluster, SCRAPE)?;
    let node = cluster.node("munster")?;
    let _manager = spawn(node, &metrics())?;
    let steps = connect(2, "127.0.0.1:7432", ALLOWED_MS);
    denied_connect(
        node,
        DB,
        &steps,
        node,
        "denied sscid=outside ssnid=0 tscid=40 ",
    )
    .map(drop)
}
