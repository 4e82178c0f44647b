//! Recognises the steps of an image build. A builder starts them through runc or crun, without a shim or conmon, and keeps
//! no record of them.

use super::description::{Description, Found, Runtime};
use super::host::{Host, MAX_DEPTH, Status};

/// The ID of every build step. It has no name and no image.
const ID: &str = "build-step";

/// The programs that build images.
const BUILDERS: [(&str, Runtime); 4] = [
    ("buildah", Runtime::Podman),
    ("buildkitd", Runtime::Docker),
    ("dockerd", Runtime::Docker),
    ("podman", Runtime::Podman),
];

/// Among how many of a step's ancestors on the host its builder is: the runtime may be between them. Anything further down,
/// such as an OCI hook's container, is no step.
const NEAREST: usize = 2;

/// The build step that a contained process without a monitor belongs to, and its builder's pid. Only root can run a builder
/// on the host, so neither an image nor a user can imitate one.
pub(super) fn step(host: &Host, pid: u32) -> Option<(Found, u32)> {
    let parent = |(_, status): &(u32, Status)| {
        let parent = status.parent()?;
        Some((parent, host.status(parent).ok()?))
    };
    let own = (pid, host.status(pid).ok()?);
    let ancestors = std::iter::successors(parent(&own), parent).take(MAX_DEPTH);
    let on_host = ancestors.filter(|(pid, _)| host.has_own(*pid, "root").is_ok_and(|own| !own));
    let mut roots = on_host.take(NEAREST).filter(|(_, it)| it.is_host_root());
    roots.find_map(|(pid, _)| {
        let program = host.program(pid).ok()?;
        let program = program.trim_end_matches(" (deleted)");
        let (_, runtime) = BUILDERS.into_iter().find(|(it, _)| *it == program)?;
        let description = Description {
            runtime,
            id: ID.to_owned(),
            name: String::new(),
            image: String::new(),
            digests: Vec::new(),
            pod: None,
            compose: None,
        };
        Some((description.into(), pid))
    })
}

pub(super) fn is_step(found: &Found) -> bool {
    found.description.id == ID && found.description.name.is_empty()
}
