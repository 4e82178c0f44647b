// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Infers policies from a made-up /proc, compiles them, and checks where they put each container.

use std::{fs, os::unix::fs::symlink};

use dsp_schema::analysis::Compiled;

use super::*;
use crate::container::COMPOSE_LABELS;
use crate::container::tests::{container, pod};
use crate::infer::inspect;

const ANY: &str = "00000000";
const LOOPBACK: &str = "0100007F";

/// A container, and the address and port on which it listens.
type Server = (Container, &'static str, u16);

fn compile(text: &str) -> Compiled {
    Compiled::of(dsp_schema::Policy::parse("policy", text.as_bytes()).unwrap()).unwrap()
}

/// The inferred policy of a node that also has the service `web`.
fn inferred(servers: &[Server], existing: Option<&str>) -> (String, Proposal) {
    let root = tempfile::tempdir().unwrap();
    let parent = |path: &str| {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        path
    };
    let write = |path: &str, text: &str| fs::write(parent(path), text).unwrap();
    write("var/lib/dpkg/status", "");
    for (unit, program) in [
        ("web", "web"),
        ("db", "podman"),
        ("k0s", "k0s"),
        ("rke2", "rke2"),
    ] {
        write(&format!("usr/bin/{program}"), "\x7fELF");
        let text = format!("[Service]\nExecStart=/usr/bin/{program}\n");
        write(&format!("etc/systemd/system/{unit}.service"), &text);
    }
    symlink("net:[1]", parent("proc/1/ns/net")).unwrap();
    for (pid, (_, address, port)) in (100..).zip(servers) {
        let cgroup = format!("0::/system.slice/docker-{pid}.scope\n");
        write(&format!("proc/{pid}/cgroup"), &cgroup);
        symlink("net:[2]", parent(&format!("proc/{pid}/ns/net"))).unwrap();
        symlink("socket:[7]", parent(&format!("proc/{pid}/fd/3"))).unwrap();
        let line = |port: u16, inode| {
            format!(
                "0: {address}:{port:04X} {ANY}:0000 0A 00000000:00000000 00:00000000 00000000 0 0 {inode} 1 0 100 0 0 10 0\n"
            )
        };
        // The second socket in the table (port 9999) belongs to another process in the same network namespace.
        let table = format!("head\n{}{}", line(*port, 7), line(9999, 8));
        write(&format!("proc/{pid}/net/tcp"), &table);
    }
    let describe = |pid: u32, _: &str| Some(servers.get(pid.checked_sub(100)? as usize)?.0.clone());
    let policy = existing.map(compile);
    let inference = inspect(
        (true, true),
        root.path(),
        policy.as_ref(),
        1000,
        |_| None,
        &describe,
        &[],
    );
    let mut inference = inference.unwrap();
    let existing = existing.map(|text| (Path::new("old.xml"), text));
    (
        inference.written(existing).unwrap().text,
        inference.proposal,
    )
}

#[test]
fn a_container_may_write_its_writable_bind_mounts_from_the_host() {
    let root = tempfile::tempdir().unwrap();
    let host = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n2 1 8:2 /@data /data rw - btrfs /dev/sda2 rw\n\
                3 1 0:9 / /var/lib/docker/overlay2/a/merged rw - overlay overlay rw\n";
    let own = "10 9 0:9 / / rw - overlay overlay rw\n\
               11 10 8:1 /srv/my\\040shop /shop rw,relatime - ext4 /dev/sda1 rw\n\
               12 10 8:2 /@data/db /db rw - btrfs /dev/sda2 rw\n\
               13 10 8:1 /srv/pages /pages ro - ext4 /dev/sda1 rw\n\
               14 10 8:1 /var/lib/docker/volumes/a/_data /a rw - ext4 /dev/sda1 rw\n\
               15 10 8:1 /etc/cron.d /jobs rw - ext4 /dev/sda1 rw\n\
               16 10 0:50 / /tmp rw - tmpfs tmpfs rw\n";
    for (path, text) in [
        ("var/lib/dpkg/status", ""),
        ("proc/1/mountinfo", host),
        ("proc/100/mountinfo", own),
    ] {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let describe = |pid, _: &str| (pid == 100).then(|| container("proxy", "nginx"));
    let inferred = inspect(
        (false, true),
        root.path(),
        None,
        1000,
        |_| None,
        &describe,
        &[],
    );
    let files = inferred.unwrap().files;
    assert_eq!(
        files.additions[0].xml(""),
        r#"<files write="/data/db /srv/my\x20shop"/>"#
    );
    let notes = Vec::from_iter(&files.notes);
    assert!(
        matches!(notes[..], [it] if it.contains("left out /etc/cron.d: it is a way out")),
        "{notes:?}"
    );
}

fn zones(text: &str, servers: &[Server]) -> Vec<String> {
    let policy = compile(text);
    let zone = |(container, ..): &Server| match container.placement(&policy, SnId::NONE) {
        Placement::Zone { zone, .. } => policy.names().spell_context(zone.0),
        other => format!("{other:?}"),
    };
    servers.iter().map(zone).collect()
}

#[test]
fn each_container_gets_the_zone_of_its_kind_with_its_ports_and_dns() {
    let (servers, expected): (Vec<Server>, Vec<&str>) = [
        (container("web", "nginx"), ANY, 80, "web-2"),
        (container("shop-api-1", "api:1"), ANY, 8080, "shop-api"),
        (container("shop-api-2", "api:2"), ANY, 8081, "shop-api"),
        (container("shop-api-v2-1", "api"), ANY, 81, "shop-api-v2"),
        (container("zen_noether", "redis:7"), LOOPBACK, 6379, "redis"),
        (container("default", "a--><b"), ANY, 82, "default-service"),
        (container("", ""), ANY, 83, "Unselected"),
        (pod("shop", "app=a,pod-template-hash=1"), ANY, 84, "shop-a"),
        (pod("shop", "app=a,pod-template-hash=2"), ANY, 84, "shop-a"),
        (pod("shop", "app=a,run=b"), ANY, 85, "shop-a-b"),
        (pod("shop", "run=b"), ANY, 86, "shop-b"),
        (pod("shop", ""), ANY, 87, "shop"),
        (pod("kube-system", "k8s-app=proxy"), ANY, 99, "kube-system"),
    ]
    .into_iter()
    .map(|(container, address, port, zone)| ((container, address, port), zone))
    .unzip();
    let (text, proposal) = inferred(&servers, None);
    assert_eq!(zones(&text, &servers), expected, "{text}");
    for line in [
        "<!-- Containers of api -->",
        r#"<allow from="default outside" to="shop-api" tcp="8080 8081"/>"#,
        r#"<allow from="shop-api" to="default" tcp="53" udp="53"/>"#,
        r#"<allow from="shop-a" to="kube-system-kube-dns kube-system" tcp="53" udp="53"/>"#,
        r#"<allow from="kube-system-kube-dns" to="default outside kube-system" tcp="443 6443"/>"#,
        r#"<allow from="default outside" to="kube-system"/>"#,
        r#"<zone name="web" ScID="1000"><workload unit="web.service"/></zone>"#,
    ] {
        assert!(text.contains(line), "{line}: {text}");
    }
    for word in ["6379", "9999", "noether", "hash", ".scope"] {
        assert!(!text.contains(word), "{word}: {text}");
    }
    let left: Vec<_> = proposal.left.iter().map(|it| &it.unit).collect();
    assert_eq!(
        left,
        [
            "db.service",
            "k0s.service",
            "rke2.service",
            "container 3fa9c",
        ]
    );
    assert!(proposal.container_note().is_some());
    assert_eq!(inferred(&[], None).1.container_note(), None);

    let reversed: Vec<_> = servers.iter().rev().cloned().collect();
    assert_eq!(inferred(&reversed, None).0, text);
    assert_eq!(inferred(&servers, Some(&text)).0, text);
}

#[test]
fn system_pod_gets_the_permissions_of_its_capabilities_unless_it_has_all() {
    let of = |capabilities| Vec::from_iter(system_pods::permissions(capabilities));
    assert_eq!(of(0xa804_25fb), [""; 0]);
    assert_eq!(of(0xa805_35fb), ["net_admin", "load_module"]);
    assert_eq!(of(0x1ff_ffff_ffff), ["net_admin", "sys_admin"]);
}

#[test]
fn existing_policy_keeps_its_containers_and_gets_their_new_ports() {
    let existing = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <zone name="front" ScID="1001"><workload image="nginx"/></zone>
  <zone name="batch" ScID="11"><workload cgroup="/system.slice/docker-102.scope"/></zone>
</DSP>"#;
    let servers = [
        (container("proxy", "nginx:1"), ANY, 443),
        (container("front", "caddy"), ANY, 80),
        (container("job", "job"), ANY, 81),
    ];
    let (text, _) = inferred(&servers, Some(existing));
    let expected = ["front", "front-2", "Unselected"];
    assert_eq!(zones(&text, &servers), expected, "{text}");
    assert!(text.contains(r#"name="front-2" ScID="1002""#), "{text}");
    assert!(
        text.contains(r#"from="default" to="front-2" tcp="80""#),
        "{text}"
    );
    for known in [r#"to="front" "#, r#"to="batch""#] {
        assert!(!text.contains(known), "{known}: {text}");
    }
}

#[test]
fn container_in_a_catch_all_gets_a_zone_that_outranks_it() {
    let servers = [
        (container("proxy", "nginx"), ANY, 443),
        (container("zen_noether", "redis:7"), ANY, 6379),
        (pod("shop", ""), ANY, 80),
    ];
    for catch_all in [r#"image="*""#, r#"container="*""#] {
        let existing = format!(
            r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <zone name="unknown" ScID="10"><workload {catch_all}/><workload k8s_namespace="*"/></zone>
</DSP>"#
        );
        let (text, _) = inferred(&servers, Some(&existing));
        assert_eq!(zones(&text, &servers), ["proxy", "redis", "shop"], "{text}");
        assert!(!text.contains(r#"to="unknown""#), "{text}");
        assert_eq!(inferred(&servers, Some(&text)).0, text);
    }
}

/// A container with the labels of a service of the Compose project `shop`.
fn composed(name: &str, service: &str) -> Server {
    let mut container = container(name, "app");
    let labels = COMPOSE_LABELS.into_iter().zip(["shop", service]);
    container.labels = labels.map(|(key, it)| (key.into(), it.into())).collect();
    (container, ANY, 80)
}

#[test]
fn one_off_containers_get_the_zone_of_their_compose_service() {
    let servers = [
        composed("orders", "db"),
        composed("shop-db-run-0123456789ab", "db"),
        composed("shop-api-1", "api"),
        composed("shop_old_1", "old"),
        composed("my-cache-1", "cache"),
    ];
    let (text, _) = inferred(&servers, None);
    let later = [
        "shop-db-run-f",
        "shop_db_run_f",
        "shop-api-run-f",
        "shop_old_run_f",
        "shop-cache-run-f",
        "shop-db-1",
    ];
    let later = later.map(|name| composed(name, ""));
    let expected = [
        "orders",
        "orders",
        "shop-api",
        "shop_old",
        "my-cache",
        "Unselected",
    ];
    assert_eq!(zones(&text, &later), expected, "{text}");
    assert!(
        !text.contains("api-run") && !text.contains("old_run"),
        "{text}"
    );
    assert_eq!(inferred(&servers, Some(&text)).0, text);
}

#[test]
fn labels_of_an_image_take_no_one_off_containers_from_another_zone() {
    let imitation = composed("imitation", "db");
    let unlabelled = (container("shop-db-1", "app"), ANY, 80);
    for real in [
        composed("orders", "db"),
        composed("shop-db-1", "db"),
        unlabelled,
    ] {
        let (text, _) = inferred(&[real, imitation.clone()], None);
        assert!(!text.contains("-run-"), "{text}");
    }
    let (existing, _) = inferred(&[composed("orders", "db")], None);
    let (text, _) = inferred(&[imitation, composed("odd", "a\"/>*")], Some(&existing));
    assert_eq!(text.matches("-run-").count(), 1, "{text}");
}
