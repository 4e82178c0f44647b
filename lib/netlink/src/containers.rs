//! The module's questions about containers that are starting, and the manager's answers.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use netlink_packet_core::{DecodeError, NetlinkPayload};
use rustix::io::Errno;

use crate::{
    channel::{self, Channel},
    client::Netlink,
    error::NetlinkError,
    message::{Attributes, Payload},
    reply::required,
    spec::{container, operation},
};

const OPERATION: &str = "container-question";

/// A process that is about to execute a container's program, and waits for its zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerQuestion {
    /// Identifies the question. The module repeats it with the same id until it is answered.
    pub id: u64,
    /// The process, in the initial PID namespace.
    pub pid: u32,
    /// The path of its cgroup in the unified hierarchy.
    pub cgroup: String,
}

/// A subscription to the questions, on a socket of its own.
pub struct ContainerQuestions {
    channel: Channel,
    waiting: VecDeque<ContainerQuestion>,
}

impl ContainerQuestions {
    /// Subscribes.
    ///
    /// # Errors
    /// The module is not loaded or reads no image newer than version 8, or the caller lacks `CAP_SYS_ADMIN`.
    pub fn open() -> Result<Self, NetlinkError> {
        let mut channel = Channel::open()?;
        channel.subscribe(OPERATION, |family| family.containers)?;
        Ok(Self {
            channel,
            waiting: VecDeque::new(),
        })
    }

    /// The next question; `None` if there was none within `timeout`.
    ///
    /// # Errors
    /// The socket failed, or a message is malformed. The subscription stays usable.
    pub fn next(&mut self, timeout: Duration) -> Result<Option<ContainerQuestion>, NetlinkError> {
        let deadline = Instant::now() + timeout;
        let fail = |source| NetlinkError::Socket {
            operation: OPERATION,
            source,
        };
        let socket = self.channel.socket();
        while self.waiting.is_empty() && channel::readable(socket, Some(deadline)).map_err(fail)? {
            match self.channel.notification() {
                Ok(datagram) => self.waiting.extend(decode(&datagram)?),
                // The module repeats the questions that were lost.
                Err(error) if error.raw_os_error() == Some(Errno::NOBUFS.raw_os_error()) => {}
                Err(error) => return Err(fail(error)),
            }
        }
        Ok(self.waiting.pop_front())
    }
}

fn decode(datagram: &[u8]) -> Result<Vec<ContainerQuestion>, NetlinkError> {
    let protocol = |detail| NetlinkError::Protocol {
        operation: OPERATION,
        detail,
    };
    let mut questions = Vec::new();
    for message in channel::messages::<Payload>(datagram) {
        if let NetlinkPayload::InnerMessage(inner) = message.map_err(protocol)?.payload
            && inner.payload.command == operation::CONTAINER_QUESTION
        {
            let question = read(inner.payload.attributes());
            questions.push(question.map_err(|error| protocol(error.to_string()))?);
        }
    }
    Ok(questions)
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
