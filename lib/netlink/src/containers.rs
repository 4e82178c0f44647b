//! The module's questions about containers that are starting, and the manager's answers.

use netlink_packet_core::DecodeError;

use crate::{
    client::Netlink,
    error::NetlinkError,
    events::Repeated,
    message::{Attributes, Payload},
    reply::required,
    spec::{container, operation},
};

/// A process that is about to execute a container's program, and waits for its zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerQuestion {
    /// Identifies the question. The module repeats it with the same id until it is answered.
    pub id: u64,
    /// The process, in the initial PID namespace.
    pub pid: u32,
    /// The path of the process's cgroup in the unified hierarchy.
    pub cgroup: String,
}

/// A subscription to the module's questions about containers, on a socket of its own.
pub type ContainerQuestions = Repeated<ContainerQuestion>;

impl ContainerQuestions {
    /// Subscribes to the module's questions about containers.
    ///
    /// # Errors
    /// The module is not loaded, or the caller lacks `CAP_SYS_ADMIN`.
    pub fn open() -> Result<Self, NetlinkError> {
        let commands = &[operation::CONTAINER_QUESTION];
        Self::subscribe(commands, |family| family.containers, read)
    }
}

fn read(attributes: Attributes<'_>) -> Result<ContainerQuestion, DecodeError> {
    // The name of a cgroup need not be UTF-8.
    let cgroup = required(attributes.bytes(container::CGROUP), "cgroup")?;
    Ok(ContainerQuestion {
        id: required(attributes.u64(container::ID)?, "id")?,
        pid: required(attributes.u32(container::PID)?, "pid")?,
        cgroup: String::from_utf8_lossy(cgroup).into_owned(),
    })
}

impl Netlink {
    /// Answers a [`ContainerQuestion`] with the zone that the policy of this version has for the container: `default` if
    /// no selector matches. `None` refuses the exec.
    ///
    /// # Errors
    /// `ENOENT` if the process no longer waits, `ESTALE` if the module has another version of the policy, and `EINVAL` if
    /// that has no container selector for the zone.
    pub fn answer_container(
        &mut self,
        id: u64,
        policy_version: u64,
        zone: Option<u32>,
    ) -> Result<(), NetlinkError> {
        let request = Payload::new(operation::CONTAINER_ANSWER)
            .bytes(container::ID, &id.to_ne_bytes())
            .bytes(container::POLICY_VERSION, &policy_version.to_ne_bytes());
        self.order(match zone {
            Some(zone) => request.u32(container::SCID, zone),
            None => request,
        })
    }
}
