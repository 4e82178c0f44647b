//! A container that nothing has asked about is still known after it has ended.

use std::fs;
use std::time::Instant;

use super::node::{Node, contained, id, scope};
use crate::containers::starts::Starts;

#[test]
fn container_is_named_after_its_end_only_if_its_start_was_seen() {
    let node = Node::new();
    let mut starts = Starts::new(node.identifier.clone(), node.path("cgroup")).unwrap();
    let in_new_slice = format!("/app.slice/docker-{}.scope/container", id(12));
    for (number, cgroup, is_seen) in [
        (10, scope("docker", 10), true),
        (12, in_new_slice, true),
        (14, scope("docker", 14), false),
    ] {
        // The cgroup is older than its first process.
        fs::create_dir_all(node.path(&format!("cgroup{cgroup}"))).unwrap();
        starts.wait().unwrap();
        starts.identify(Instant::now());
        node.docker(number, "/data", "brief", "nginx");
        node.spawn(number + 1, contained(number, &cgroup));
        if is_seen {
            starts.wait().unwrap();
            starts.identify(Instant::now());
        }
        node.remove(&format!("proc/{}", number + 1));
        node.remove(&format!("cgroup{cgroup}"));
        let found = node.identifier.running(number + 1, &cgroup, Instant::now());
        let name = found.unwrap().map(|it| it.description.name.clone());
        assert_eq!(name.as_deref(), is_seen.then_some("brief"), "{cgroup}");
    }
}
