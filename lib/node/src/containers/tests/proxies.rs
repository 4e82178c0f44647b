//! Tests of which `docker-proxy` belongs to which container.

use super::node::{Node, PROXY, Process, connect, contained, publish, scope};
use crate::containers::proxy;

#[test]
fn proxies_of_a_container_are_found_and_impostors_are_not() {
    let (node, cgroup) = (Node::new(), scope("docker", 10));
    node.spawn(110, contained(10, &cgroup));
    node.docker(10, "/data", "web", "nginx");
    connect(&node, 110);
    let to = |arguments| Process { arguments, ..PROXY };
    let others = [
        to("-container-ip 172.17.0.3 -container-port 80"),
        to("-container-ip 172.17.0.0 -container-port 80"),
        to("-container-ip 172.17.0.2 -container-port 8"),
        to("-container-ip 172.17.0.2 -container-port"),
        Process {
            user: 1000,
            ..PROXY
        },
        Process {
            own_root: true,
            ..PROXY
        },
        Process {
            own_pids: true,
            ..PROXY
        },
        Process {
            program: "/usr/bin/socat",
            ..PROXY
        },
    ];
    let own = [PROXY, to("-container-ip fd00::2 -container-port 443")];
    for (pid, process) in (20..).zip(own.into_iter().chain(others)) {
        node.spawn(pid, process);
    }
    let host = node.identifier.host();
    // So far it is like a sidecar, which has another container's address.
    assert_eq!(proxy::of_starting(host, 110), []);
    publish(&node, 10);
    let found = proxy::of_starting(host, 110);
    let found: Vec<_> = found.iter().map(|it| (it.pid, it.port)).collect();
    assert_eq!(found, [(20, 80), (21, 443)]);

    let session = Process {
        own_pids: false,
        ..contained(10, &cgroup)
    };
    node.spawn(111, session);
    connect(&node, 111);
    assert_eq!(proxy::of_starting(host, 111), []);
}
