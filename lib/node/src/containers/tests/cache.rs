//! What is cached about containers, and for how long.

use std::time::{Duration, Instant};

use super::node::{DAEMON, Node, contained, docker_record, scope};
use crate::containers::cache::{CAPACITY, Cache, GRACE, Key};
use crate::containers::error::Cause;

fn name(node: &Node, pid: u32, cgroup: &str, now: Instant) -> Option<String> {
    let found = node.identifier.running(pid, cgroup, now).unwrap();
    found.map(|found| found.description.name.clone())
}

fn later() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

#[test]
fn new_name_applies_to_the_next_question_and_soon_to_lists() {
    let (node, start, cgroup) = (Node::new(), Instant::now(), scope("docker", 10));
    node.docker(10, "/data", "old", "nginx");
    assert_eq!(node.container(20, 10, &cgroup).name, "old");
    node.docker_record(10, "/data", &docker_record("new", "nginx"));
    assert_eq!(name(&node, 20, &cgroup, start).unwrap(), "old");
    assert_eq!(name(&node, 20, &cgroup, later()).unwrap(), "new");
    node.docker_record(10, "/data", &docker_record("newest", "nginx"));
    assert_eq!(node.container(21, 10, &cgroup).name, "newest");
}

#[test]
fn container_is_described_after_the_exit_and_then_forgotten() {
    let (node, cgroup) = (Node::new(), scope("docker", 10));
    node.docker(10, "/data", "web", "nginx");
    node.spawn(20, contained(10, &cgroup));
    // Process 21 has exited, and was never seen.
    assert_eq!(name(&node, 21, &cgroup, later()).unwrap(), "web");
    let end = later();
    assert_eq!(node.identifier.sweep(end), 1);
    node.remove("host/data");
    assert_eq!(name(&node, 20, &cgroup, end).unwrap(), "web");
    node.remove("proc/20");
    node.remove(&format!("cgroup{cgroup}"));
    assert_eq!(node.identifier.sweep(end + GRACE), 1);
    assert_eq!(name(&node, 20, &cgroup, end + GRACE).unwrap(), "web");
    assert_eq!(node.identifier.sweep(end + 2 * GRACE), 0);
    assert_eq!(name(&node, 20, &cgroup, end), None);
}

#[test]
fn container_in_its_callers_cgroup_lends_its_name_to_no_other_process() {
    let (node, now) = (Node::new(), Instant::now());
    node.docker(10, "/data", "web", "nginx");
    node.remove("cgroup");
    node.container(20, 10, DAEMON.cgroup);
    node.spawn(21, DAEMON);
    assert_eq!(name(&node, 20, DAEMON.cgroup, now).unwrap(), "web");
    assert_eq!(name(&node, 21, DAEMON.cgroup, now), None);
    assert_eq!(name(&node, 22, DAEMON.cgroup, now), None);
    node.remove("proc/10");
    assert_eq!(node.identifier.sweep(now), 1);
    assert_eq!(node.identifier.sweep(now + GRACE), 0);
}

#[test]
fn full_cache_drops_its_oldest_entry() {
    let (mut cache, start) = (Cache::default(), Instant::now());
    for (age, pid) in (0..=CAPACITY as u32).rev().enumerate() {
        let now = start + Duration::from_secs(age as u64);
        cache.insert(Key::Monitor(pid), pid, Err(Cause::NoMonitor.of("")), now);
    }
    assert_eq!(cache.sweep(start, |_| true), CAPACITY);
    assert!(cache.get(&Key::Monitor(CAPACITY as u32)).is_none());
}
