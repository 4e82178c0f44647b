//! A packet keeps its sender's zone when the node's packet filter passes it through a process (NFQUEUE).

use dsi_harness::check;
use dsi_harness::cluster::Cluster;
use dsi_harness::suite::TestResult;

use super::{MUNSTER, route, with_rules};
use crate::support::verdicts::{COLBY, PORT, Place, RULE, Servers, enforce};

/// Lets every packet of queue 7 go on, and says so (linux/netfilter/nfnetlink_queue.h).
const FILTER: &str = "
import socket, struct
QUEUE, PACKET, VERDICT, CONFIG = 7, 3 << 8, 3 << 8 | 1, 3 << 8 | 2
netlink = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 12)
netlink.bind((0, 0))
def send(kind, attribute, data):
    head = struct.pack('=BB', 0, 0) + struct.pack('!H', QUEUE)
    body = head + struct.pack('=HH', 4 + len(data), attribute) + data + bytes(-len(data) % 4)
    netlink.send(struct.pack('=IHHII', 16 + len(body), kind, 1, 0, 0) + body)
send(CONFIG, 1, struct.pack('!BBH', 1, 0, 0))
send(CONFIG, 2, struct.pack('!IB', 0, 1))
print('filtering', flush=True)
while True:
    message = netlink.recv(65536)
    length, kind = struct.unpack_from('=IH', message)
    at = 20
    while kind == PACKET and at < length:
        size, attribute = struct.unpack_from('=HH', message, at)
        if attribute == 1:
            number, = struct.unpack_from('!I', message, at + 4)
            send(VERDICT, 2, struct.pack('!II', 1, number))
            print('passed', flush=True)
        at += size + 3 & ~3
    if kind == 2:
        print('error', struct.unpack_from('=i', message, 16), flush=True)
";

pub(super) fn filter(cluster: &mut Cluster) -> TestResult {
    // The filter's own zone may reach the database.
    enforce(
        cluster,
        "",
        &format!(r#"{RULE}<allow from="default" to="db"/>"#),
    )?;
    let _servers = Servers::start(cluster, Place::host("colby"))?;
    let filter = cluster
        .node("munster")?
        .spawn("filter", &["python3", "-c", FILTER])?;
    filter.wait_line("filtering")?;
    let queue =
        "nft 'add table inet q; add chain inet q out { type filter hook output priority 0; };
                      add rule inet q out th dport 5432 queue num 7'";
    with_rules(cluster, "munster", queue, || {
        route(MUNSTER, COLBY, PORT).gives_both_verdicts(cluster)
    })?;
    filter.wait_line("passed")?;
    check!(filter.is_running()?, "it ended: {}", filter.output()?);
    filter.stop().map(drop)
}
