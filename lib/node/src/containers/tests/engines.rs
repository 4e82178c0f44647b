//! Tests of identifying Docker's and podman's containers, and processes that are in no engine's container.

use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use serde_json::json;

use super::node::{
    DAEMON, Node, Process, SHIM, contained, digest, docker_record, id, pinning, scope,
};
use crate::containers::{Membership, Runtime};

const DATA: &str = "/var/lib/docker";
const STORAGE: &str = "/var/lib/containers/storage";

fn conmon(node: &Node, pid: u32, container: u32, storage: &str, more: &str, user: u32) {
    let id = id(container);
    let arguments = format!(
        "--api-version 1 -c {id} -u {id} -b {storage}/overlay-containers/{id}/userdata{more}"
    );
    let conmon = Process {
        program: "/usr/bin/conmon (deleted)",
        arguments: &arguments,
        user,
        ..DAEMON
    };
    node.spawn(pid, conmon);
}

fn podman_list(node: &Node, storage: &str, list: &str, container: u32, name: &str) {
    let metadata = json!({"image-name": "localhost/shop:1", "name": "first-name"});
    let records = json!([
        {"id": id(0xFF), "names": ["other"], "image": "", "metadata": "{}"},
        {"id": id(container), "names": [name], "image": id(0xA), "metadata": metadata.to_string()},
    ]);
    node.write(&format!("host{storage}/overlay-containers/{list}"), records);
}

#[test]
fn docker_is_read_from_its_data_directory_with_any_cgroup_driver() {
    let node = Node::new();
    node.docker(10, "/home/docker/100000.100000", "web", "nginx");
    let references = json!({"Repositories": {"nginx": {
        "nginx:latest": digest(0xA),
        format!("nginx@{}", digest(0xB)): digest(0xA),
        format!("nginx@{}", digest(0xC)): digest(0xD),
    }}});
    let path = "host/home/docker/100000.100000/image/overlay2/repositories.json";
    node.write(path, references);
    let cgroups = [
        scope("docker", 10),
        format!("{}/container", scope("docker", 10)),
        format!("/docker/{}", id(10)),
        format!("/docker/{}/{}", id(99), id(10)),
    ];
    for (pid, cgroup) in (20..).zip(cgroups) {
        let web = node.container(pid, 10, &cgroup);
        assert_eq!((web.runtime, web.id), (Runtime::Docker, id(10)));
        assert_eq!(web.name, "web");
        assert_eq!(web.image, "docker.io/library/nginx:latest");
        assert_eq!(web.digests, [digest(0xA), digest(0xB)]);
    }
}

#[test]
fn docker_with_the_containerd_store_is_found_by_its_mounts_and_labels_name_nothing() {
    let node = Node::new();
    node.shim(10, "custom", &id(10), "absent.sock");
    let hostname = format!("/srv/containers/{}/hostname", id(10));
    let spec = json!({"root": {"path": "rootfs"}, "mounts": [{}, {"source": hostname}]});
    node.write("proc/10/cwd/config.json", spec);
    let mut record = docker_record("shop-web-1", "registry.example/web:2");
    record["ImageManifest"] = json!({"digest": digest(0xB)});
    record["Config"]["Labels"] = json!({
        "com.docker.compose.project": "shop",
        "com.docker.compose.service": "web",
        "io.kubernetes.pod.namespace": "kube-system",
    });
    node.docker_record(10, "/srv", &record);
    let web = node.container(20, 10, &scope("docker", 10));
    assert_eq!((&*web.name, web.pod), ("shop-web-1", None));
    assert_eq!(web.digests, [digest(0xA), digest(0xB)]);
    assert_eq!(web.compose, Some(("shop".into(), "web".into())));
}

#[test]
fn image_id_is_not_taken_for_a_name() {
    let node = Node::new();
    for (number, image) in (10..).zip([digest(0xA), id(0xA), id(0xA)[..12].to_owned()]) {
        node.docker(number, DATA, "web", &image);
        let web = node.container(number + 10, number, &scope("docker", number));
        assert_eq!((&*web.image, web.digests), ("", vec![digest(0xA)]));
    }
}

#[test]
fn image_name_that_begins_its_id_is_kept() {
    let node = Node::new();
    let image = |number, given| {
        node.docker(number, DATA, "web", given);
        let mut record = docker_record("web", given);
        record["Image"] = json!(digest(0xDB00_0000));
        node.docker_record(number, DATA, &record);
        node.container(number + 10, number, &scope("docker", number))
            .image
    };
    // With Docker's containerd image store, there is no `repositories.json`.
    assert_eq!(image(10, "db"), "docker.io/library/db:latest");
    assert_eq!(image(11, "db00"), "");
    let references = json!({"Repositories": {"db": {"db:latest": digest(0xDB00_0000)}}});
    node.write(
        &format!("host{DATA}/image/overlay2/repositories.json"),
        references,
    );
    assert_eq!(image(12, "db"), "docker.io/library/db:latest");
    assert_eq!(image(13, "db0"), "");
}

#[test]
fn plugins_of_docker_are_no_containers() {
    let node = Node::new();
    for (number, namespace) in [(10, "plugins.moby"), (11, "plugins.moby-100000.100000")] {
        node.shim(number, namespace, &id(number), "absent.sock");
        let cgroup = scope("docker", number);
        assert_eq!(node.ask(number + 10, contained(number, &cgroup)), Ok(None));
    }
    node.shim(12, "plugins.other", &id(12), "absent.sock");
    node.assert_refused(22, 12, &scope("docker", 12), "containerd");
}

#[test]
fn damaged_or_missing_record_refuses_and_names_the_container() {
    let node = Node::new();
    let cgroup = scope("docker", 10);
    node.docker(10, DATA, "web", "nginx");
    node.docker_record(10, DATA, &"{\n\"Name\": ");
    node.assert_refused(20, 10, &cgroup, "config.v2.json\": EOF while parsing");
    let path = node.path(&format!("host{DATA}/containers/{}/config.v2.json", id(10)));
    let file = std::fs::File::create(path).unwrap();
    file.set_len(65 << 20).unwrap();
    node.assert_refused(21, 10, &cgroup, "at most 64 MiB");
    node.remove("host/var");
    node.assert_refused(22, 10, &cgroup, "Docker has no record");
    conmon(&node, 11, 11, STORAGE, "", 0);
    let words = format!("\"{}\": podman has no record", id(11));
    node.assert_refused(23, 11, &scope("libpod", 11), &words);
}

#[test]
fn podman_is_read_for_containers_and_exec_sessions_in_any_cgroup() {
    let node = Node::new();
    podman_list(&node, STORAGE, "containers.json", 10, "renamed");
    let data = json!({"manifest-x": digest(0xC), "signature": digest(0xD)});
    let images = json!([{"id": id(0xA), "digest": digest(0xB), "big-data-digests": data}]);
    node.write(&format!("host{STORAGE}/overlay-images/images.json"), images);
    conmon(&node, 10, 10, STORAGE, "", 0);
    conmon(&node, 11, 10, STORAGE, &format!("/{}", id(0xE)), 0);
    let in_pod = format!("/libpod_parent/{}/libpod-{}", id(99), id(10));
    let split = format!("/system.slice/web.service/libpod-payload-{}", id(10));
    let cgroups = [&scope("libpod", 10), &in_pod, &split, DAEMON.cgroup];
    for (pid, cgroup) in (20..).zip(cgroups) {
        let web = node.container(pid, 10 + pid % 2, cgroup);
        assert_eq!((web.runtime, &*web.name), (Runtime::Podman, "renamed"));
        assert_eq!(web.image, "localhost/shop:1");
        assert_eq!(web.digests, [0xA, 0xB, 0xC].map(digest));
    }

    // A podman container that was started with --rm and --transient-store.
    podman_list(&node, "/run/storage", "volatile-containers.json", 12, "job");
    let root = format!(" --exit-command-arg --root --exit-command-arg {STORAGE}");
    conmon(&node, 12, 12, "/run/storage", &root, 0);
    let job = node.container(30, 12, &scope("libpod", 12));
    assert_eq!((&*job.name, job.digests.len()), ("job", 3));
}

#[test]
fn podman_image_in_another_store_selects_by_digest_or_is_refused() {
    let node = Node::new();
    let images = json!([{"id": id(0xA), "digest": digest(0xB)}]);
    node.write("host/srv/store/overlay-images/images.json", images);
    node.write("host/srv/damaged/overlay-images/images.json", "[");
    let pinned = pinning(&format!("localhost/shop@{}", digest(0xB)));
    let start = |number, option: &str| {
        podman_list(&node, STORAGE, "containers.json", number, "web");
        let more = format!(" --root {STORAGE} {option}").replace(' ', " --exit-command-arg ");
        conmon(&node, number, number, STORAGE, &more, 0);
        node.spawn(number + 10, contained(number, &scope("libpod", number)));
        node.zone(number + 10, &scope("libpod", number), &pinned)
    };
    // As podman 5.4 passes them.
    let options = [
        "--imagestore /srv/store",
        "--storage-opt overlay.imagestore=/srv/store",
        "--storage-opt additionalimagestore=/srv/damaged,/srv/store",
    ];
    for (number, option) in (10..).zip(options) {
        assert_eq!(start(number, option), Ok(Some(10)), "{option}");
    }
    let error = start(13, "--imagestore /srv/damaged").unwrap_err();
    assert!(error.contains("a store that smd cannot read"), "{error}");

    // The container starts if no unknown digest could change its zone.
    let zone = |zones: &str| node.zone(23, &scope("libpod", 13), zones);
    assert_eq!(zone(&pinned.replace("shop@", "other@")), Ok(Some(20)));
    assert_eq!(zone(&pinning(&digest(0xA))), Ok(Some(10)));
    let by_name = pinned.replace(r#"image="*""#, r#"container="web""#);
    assert_eq!(zone(&by_name), Ok(Some(20)));
}

#[test]
fn docker_image_without_a_repository_digest_is_refused_if_one_may_select_it() {
    let mut node = Node::new();
    node.docker(10, DATA, "web", "nginx");
    let cgroup = scope("docker", 10);
    node.spawn(20, contained(10, &cgroup));
    let named = format!("nginx@{}", digest(0xB));
    let mut zones = |references| {
        let path = format!("host{DATA}/image/overlay2/repositories.json");
        node.write(&path, json!({"Repositories": {"nginx": references}}));
        node.restart_manager();
        [&named, &digest(0xB), &digest(0xA)].map(|image| node.zone(20, &cgroup, &pinning(image)))
    };
    let pulled = zones(json!({"nginx:latest": digest(0xA), &named: digest(0xA)}));
    assert_eq!(pulled, [Ok(Some(10)), Ok(Some(10)), Ok(Some(10))]);

    // A digest without a name does not refuse every image that was built on the node.
    let [by_name, by_digest, by_id] = zones(json!({"nginx:latest": digest(0xA)}));
    assert!(by_name.unwrap_err().contains("built or loaded"));
    assert_eq!([by_digest, by_id], [Ok(Some(20)), Ok(Some(10))]);

    let [by_name, by_digest, by_id] = zones(json!({"nginx:latest": digest(0xD)}));
    for refused in [by_name, by_digest] {
        assert!(refused.unwrap_err().contains("was replaced or removed"));
    }
    assert_eq!(by_id, Ok(Some(10)));
}

#[test]
fn loaded_docker_image_is_refused_only_in_a_container_that_is_selected_with_a_digest() {
    let node = Node::new();
    let references = json!({"Repositories": {"nginx": {"nginx:latest": digest(0xA)}}});
    let path = format!("host{DATA}/image/overlay2/repositories.json");
    node.write(&path, references);
    // The second container was started from the image's ID.
    for (number, image) in (10..).zip(["nginx".to_owned(), digest(0xA)]) {
        let cgroup = scope("docker", number);
        node.docker(number, DATA, "web", &image);
        node.spawn(number + 10, contained(number, &cgroup));
        let zone = |name: &str, image: &str| {
            let selector = format!(r#"container="{name}" image="sha256"#);
            let zones = pinning(image).replace(r#"image="sha256"#, &selector);
            node.zone(number + 10, &cgroup, &zones)
        };
        for name in ["web", "w*"] {
            let error = zone(name, &digest(0xB)).unwrap_err();
            assert!(error.contains("built or loaded"), "{error}");
            assert_eq!(zone(name, &digest(0xA)), Ok(Some(10)));
        }
        for name in ["db", "*"] {
            assert_eq!(zone(name, &digest(0xB)), Ok(Some(20)), "{name}");
        }
    }
}

#[test]
fn only_the_outermost_monitor_counts() {
    let node = Node::new();
    node.docker(10, DATA, "ci", "docker");
    node.docker(11, DATA, "vault", "vault");
    let (cgroup, arguments) = (
        format!("{}/docker-{}.scope", scope("docker", 10), id(11)),
        format!("-namespace moby -id {} -address /run/c.sock", id(11)),
    );
    let inner = Process {
        program: SHIM,
        arguments: &arguments,
        own_pids: false,
        ..contained(10, &cgroup)
    };
    node.spawn(20, inner);
    assert_eq!(node.container(21, 20, &cgroup).name, "ci");
}

#[test]
fn process_without_its_monitor_takes_that_of_its_cgroup_or_is_refused() {
    let node = Node::new();
    node.docker(10, DATA, "web", "nginx");
    node.docker(11, DATA, "debug", "busybox");
    node.assert_refused(20, 1, &scope("docker", 11), "shim is not running");
    node.spawn(21, contained(11, &scope("docker", 11)));
    // `runc exec` by hand, and an orphan under `--pid container:web`.
    assert_eq!(node.container(22, 1, &scope("docker", 11)).name, "debug");
    assert_eq!(node.container(23, 10, &scope("docker", 11)).name, "debug");
}

#[test]
fn rootless_containers_machines_and_cgroups_that_only_look_like_builds_belong_to_no_engine() {
    let node = Node::new();
    podman_list(&node, STORAGE, "containers.json", 10, "vault");
    conmon(&node, 10, 10, STORAGE, "", 1000);
    let arguments = format!("-namespace moby -id {} -address /run/c.sock", id(10));
    let nested = Process {
        program: SHIM,
        arguments: &arguments,
        ..contained(1, "/machine.slice/machine-a.scope")
    };
    node.spawn(11, nested);
    let rootless = format!("/user.slice/user@1000.service/libpod-{}.scope", id(10));
    let in_machine = format!("/machine.slice/machine-a.scope{}", scope("docker", 10));
    let others = [
        (10, &*rootless),
        (11, &in_machine),
        (
            1,
            "/system.slice/system.slice:docker:yrhf9d4mq5raojq1eyt6baq6s",
        ),
        (1, "/docker/buildkit/yrhf9d4mq5raojq1eyt6baq6s"),
        (1, "/system.slice/crun-buildah-buildah193046652.scope"),
    ];
    for (pid, (parent, cgroup)) in (20..).zip(others) {
        assert_eq!(node.ask(pid, contained(parent, cgroup)), Ok(None));
        let membership = node.identifier.membership(pid, cgroup);
        assert!(matches!(membership, Membership::Unmanaged), "{cgroup}");
    }
    let with_root_directory = Process {
        own_root: true,
        ..DAEMON
    };
    node.spawn(30, with_root_directory);
    for pid in [10, 30] {
        let membership = node.identifier.membership(pid, DAEMON.cgroup);
        assert!(matches!(membership, Membership::Host));
    }
}

#[test]
fn unsupported_engines_are_refused() {
    let node = Node::new();
    podman_list(&node, STORAGE, "containers.json", 10, "k8s_web");
    conmon(&node, 10, 10, STORAGE, "", 0);
    node.assert_refused(20, 10, &scope("crio", 10), "CRI-O is not supported");
    node.docker(11, DATA, "k8s_web_pod_shop_1_0", "nginx");
    let cgroup = format!("/kubepods/pod1/{}", id(11));
    node.assert_refused(21, 11, &cgroup, "cri-dockerd is not supported");
    let snap = Process {
        program: SHIM,
        own_root: true,
        ..DAEMON
    };
    node.spawn(12, snap);
    node.assert_refused(22, 12, &scope("docker", 12), "snap");
}

#[test]
fn runtime_is_starting_only_until_its_container_is_started() {
    let node = Node::new();
    node.docker(10, DATA, "web", "nginx");
    let cgroup = scope("docker", 10);
    let process = Process {
        program: "/proc/self/exe",
        ..contained(10, &cgroup)
    };
    node.spawn(20, process);
    node.write("proc/20/mountinfo", "4000000000 0 0:46 / / rw\n");
    let membership = || node.identifier.membership(20, &cgroup);
    std::fs::create_dir(node.path("proc/20/fd")).unwrap();
    std::os::unix::fs::symlink("/run/crun/web/exec.fifo", node.path("proc/20/fd/3")).unwrap();
    assert!(matches!(membership(), Membership::Starting));
    node.remove("proc/20/fd");
    assert!(matches!(membership(), Membership::Foreign(_)));
    let program = statx(CWD, process.program, AtFlags::empty(), StatxFlags::MNT_ID).unwrap();
    let mount = format!("{} 0 0:46 / / rw\n", program.stx_mnt_id);
    node.write("proc/20/mountinfo", mount);
    assert!(matches!(membership(), Membership::Container(_)));
}
