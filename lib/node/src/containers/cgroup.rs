//! What a cgroup's path suggests about its container. A delegated user can choose any name, so a path never selects a zone.

/// Whether the text is a random container ID of 64 hexadecimal digits. Such an ID is never reused, unlike one that a
/// user of ctr has chosen.
pub(super) fn is_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The container IDs in a path, outermost first: `ID`, `docker-ID.scope` or `x.slice:cri-containerd:ID`.
pub(super) fn ids(cgroup: &str) -> impl Iterator<Item = &str> {
    let names = cgroup.split('/');
    let names = names.map(|name| name.strip_suffix(".scope").unwrap_or(name));
    let ends = names.filter_map(|name| name.rsplit(['-', ':']).next());
    ends.filter(|end| is_id(end))
}

/// Whether only the container with this ID uses the cgroup. Under `--cgroups=disabled`, it shares its caller's.
pub(super) fn is_named_after(cgroup: &str, id: &str) -> bool {
    ids(cgroup).any(|it| it == id) || cgroup.rsplit('/').next() == Some(id)
}

/// The first component of a cgroup's path that is not a systemd slice. Deeper components may have been created by a
/// container or a virtual machine.
fn outermost(cgroup: &str) -> &str {
    let mut names = cgroup.split('/');
    let name = names.find(|name| !name.is_empty() && !name.ends_with(".slice"));
    name.unwrap_or_default()
}

/// Whether one of the node's own engines has evidently made the cgroup for a container.
pub(super) fn is_an_engines(cgroup: &str) -> bool {
    let name = outermost(cgroup);
    let is_parent = matches!(name, "docker" | "libpod_parent" | "kubepods" | "k8s.io");
    ids(name).next().is_some() || is_parent && ids(cgroup).next().is_some()
}

pub(super) fn is_crio(cgroup: &str, id: &str) -> bool {
    cgroup.contains(&format!("/crio-{id}"))
}
