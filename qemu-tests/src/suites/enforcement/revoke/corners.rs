//! Revocation in the two states that kernels handle differently: a datagram that a socket filter has cut, and a connection
//! that waits to be accepted.

use super::{
    Family, GO, NAMES, PROBE, ZONE_10, ZONE_20, allowing, enforce, forbidding, of_zone, piling, say,
};
use crate::support::policies::Counters;
use crate::support::traffic::words;
use dsi_harness::check_eq;
use dsi_harness::cluster::Cluster;
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Process};
use dsi_harness::suite::TestResult;

/// Binds a socket of the given type. `pause` waits until it is readable, and then for the test.
const PRELUDE: &str = "
import ctypes, os, select, socket, struct, sys, time
address, port, go, kind = sys.argv[1:]
server = socket.socket(socket.AF_INET6 if ':' in address else socket.AF_INET, int(kind))
server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
server.bind((address, int(port)))
def pause():
    print('serving', flush=True)
    select.select([server], [], [])
    print('queued', flush=True)
    while not os.path.exists(go):
        time.sleep(0.05)
";

/// The filter keeps the UDP header and four bytes.
const FILTERED: &str = "
SO_ATTACH_FILTER, BPF_RET = 26, 6
program = ctypes.create_string_buffer(struct.pack('HBBI', BPF_RET, 0, 0, 12))
server.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack('HP', 1, ctypes.addressof(program)))
pause()
print('read=' + server.recv(100).decode() + '.', flush=True)
";

const UNACCEPTED: &str = "
server.listen()
pause()
try:
    server.accept()[0].send(b'hello')
except OSError as error:
    print(f'errno={error.errno}', flush=True)
";

fn serve(node: &Node, family: Family, kind: &str, script: &str) -> Result<Process, Failure> {
    node.remove(GO)?;
    let (env, script) = (of_zone("/usr/bin/env", ZONE_10), [PRELUDE, script].concat());
    let argv = [&env, "python3", "-c", &script];
    let arguments = [family.any, ZONE_10.port, GO, kind];
    let server = node.spawn("corner", &[argv, arguments].concat())?;
    server.wait_line("serving")?;
    Ok(server)
}

/// Kernels with UDP-Lite remember a datagram's length from before the filter.
pub(super) fn filtered(cluster: &mut Cluster, family: Family) -> TestResult {
    enforce(cluster, &NAMES, &piling(true, ""))?;
    let colby = cluster.node("colby")?;
    let receiver = serve(colby, family, "2", FILTERED)?;
    say(colby, ZONE_10, &family.of(colby), &["forbidden-soon"])?;
    receiver.wait_line("queued")?;
    say(colby, ZONE_20, &family.of(colby), &["kept-but-cut"])?;
    let before = Counters::of(colby)?;
    enforce(cluster, &["colby"], &piling(false, ""))?;
    let withdrawn = Counters::of(colby)?.rise(&before, "datagrams-withdrawn")?;
    check_eq!(withdrawn, 1, "withdrawn datagrams");
    colby.write(GO, "")?;
    receiver.wait_line("read=kept.").map(drop)
}

/// Only the acceptor's node gets the new policy, so the client depends on its reset.
pub(super) fn unaccepted(cluster: &mut Cluster, family: Family, forbids: bool) -> TestResult {
    enforce(cluster, &NAMES, &allowing())?;
    let (munster, colby) = (cluster.node("munster")?, cluster.node("colby")?);
    let acceptor = serve(colby, family, "1", UNACCEPTED)?;
    let command = format!(
        "{} {} connect,c,{} recv,c say,heard",
        of_zone(PROBE, ZONE_10),
        family.socket("c", 1),
        family.at(&family.of(colby), ZONE_10.port)
    );
    let client = munster.spawn("corner-client", &words(&command))?;
    acceptor.wait_line("queued")?;
    let before = Counters::of(colby)?;
    if forbids {
        enforce(cluster, &["colby"], &forbidding("enforcing"))?;
        Counters::wait_aborted(colby, &before, 1)?;
        client.wait_line("recv errno=104")?;
        colby.write(GO, "")?;
        acceptor.wait_line("errno=103").map(drop)
    } else {
        enforce(cluster, &["colby"], &allowing())?;
        colby.write(GO, "")?;
        client.wait_line("heard").map(drop)
    }
}
