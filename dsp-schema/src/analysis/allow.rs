// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What an `<allow>` element can express of a question. It names no nodes and no client port, it includes the replies
//! to datagrams, and it treats connecting and sending to an AF_UNIX socket alike.

use super::operation::Operation;
use super::question::{End, Question};
use super::set::Set;
use crate::policy::{KernelRight, spell_protocol};
use dsi_engine::{ProcessPermission, ScId, SnId, SocketPermission, SystemPermission};
use std::collections::BTreeSet;

/// The port of packets that have none, such as pings.
const NO_PORT: u128 = 0;

/// The ports, protocols, AF_UNIX sockets or items of `kernel` that an `<allow>` covers.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Traffic {
    unix: BTreeSet<String>,
    tcp: Set,
    /// The UDP ports. [`NO_PORT`] stands for `icmp="echo"`.
    udp: Set,
    sctp: Set,
    protocols: BTreeSet<u8>,
    names: BTreeSet<String>,
    kernel: BTreeSet<KernelRight>,
}

impl Traffic {
    pub(super) fn of_protocol(protocol: u8) -> Self {
        Self {
            protocols: BTreeSet::from([protocol]),
            ..Self::default()
        }
    }

    pub(super) fn of_association(server: &End) -> Self {
        let (first, last) = server.ports.unwrap_or((1, u16::MAX));
        Self {
            sctp: Set::range(first.into(), last.into()),
            ..Self::default()
        }
    }

    /// The narrowest `<allow>` traffic that covers a question returned by [`narrowest`].
    pub(super) fn of(question: &Question) -> Self {
        let mut traffic = Self::default();
        if let Some(right) = kernel_right(question) {
            traffic.kernel.insert(right);
            return traffic;
        }
        traffic.unix.extend(question.path().map(str::to_owned));
        if let Question::Permission { deed, target, .. } = question {
            let (first, last) = target.ports.unwrap_or((0, u16::MAX));
            match deed {
                Operation::Connection => traffic.tcp = Set::range(first.max(1).into(), last.into()),
                _ => traffic.udp = Set::range(first.into(), last.into()),
            }
        }
        traffic
    }

    /// The same traffic, to the addresses of one name.
    pub(super) fn named(self, name: String) -> Self {
        let names = BTreeSet::from([name]);
        Self { names, ..self }
    }

    /// Merges the traffic `other` into `self`, unless only one of the two is AF_UNIX, or a name would get a further port.
    /// Returns whether they were merged.
    pub(super) fn unite(&mut self, other: &Self) -> bool {
        if self.names != other.names {
            let alike = (&self.tcp, &self.udp) == (&other.tcp, &other.udp)
                && !self.names.is_empty()
                && !other.names.is_empty();
            self.names
                .extend(other.names.iter().filter(|_| alike).cloned());
            return alike;
        }
        let alike = self.unix.is_empty() == other.unix.is_empty();
        if alike {
            self.unix.extend(other.unix.iter().cloned());
            self.tcp = self.tcp.union(&other.tcp);
            self.udp = self.udp.union(&other.udp);
            self.sctp = self.sctp.union(&other.sctp);
            self.protocols.extend(&other.protocols);
            self.kernel.extend(&other.kernel);
        }
        alike
    }

    /// The names and unescaped values of the `<allow>` attributes for this traffic.
    pub(super) fn attributes(&self) -> impl Iterator<Item = (&'static str, String)> {
        let ports = |set: &Set| -> Vec<String> {
            let range = |(first, last): &(u128, u128)| match first == last {
                true => first.to_string(),
                false => format!("{first}-{last}"),
            };
            let ports = set.minus(&Set::one(NO_PORT));
            ports.ranges().iter().map(range).collect()
        };
        let echo = self.udp.contains(NO_PORT).then(|| "echo".to_owned());
        let lists = [
            ("names", self.names.iter().cloned().collect()),
            ("tcp", ports(&self.tcp)),
            ("udp", ports(&self.udp)),
            ("sctp", ports(&self.sctp)),
            ("icmp", Vec::from_iter(echo)),
            (
                "protocols",
                self.protocols.iter().copied().map(spell_protocol).collect(),
            ),
            ("unix", self.unix.iter().cloned().collect()),
            (
                "kernel",
                self.kernel.iter().map(|it| it.name().to_owned()).collect(),
            ),
        ];
        let given = lists.into_iter().filter(|(_, list)| !list.is_empty());
        given.map(|(name, list)| (name, list.join(" ")))
    }
}

/// The item of `kernel` that grants what a question asks.
pub(super) fn kernel_right(question: &Question) -> Option<KernelRight> {
    let Question::Permission {
        deed,
        source,
        target,
        ..
    } = *question
    else {
        return None;
    };
    match deed {
        Operation::System(permission) => Some(KernelRight::System(permission)),
        Operation::Chroot => Some(KernelRight::System(SystemPermission::SysAdmin)),
        Operation::Interface(interface) => Some(KernelRight::Interface(interface)),
        Operation::Socket(SocketPermission::CreateUnmediated) if source.scid == target.scid => {
            Some(KernelRight::Unmediated)
        }
        _ => None,
    }
}

/// The access that the narrowest `<allow>` for a question covers; for a reply, that is its request. `None` if only the
/// long form can express it.
pub(super) fn narrowest(question: &Question) -> Option<Question> {
    let anywhere = |end: End| End {
        node: SnId::NONE,
        ..end
    };
    let (deed, client, server) = match *question {
        Question::Unix {
            permission,
            source,
            target,
            path,
        } => {
            return Some(Question::Unix {
                permission,
                source: anywhere(source),
                target,
                path,
            });
        }
        Question::Permission {
            deed,
            source,
            target,
            ..
        } => match deed {
            Operation::Reply => (Operation::Datagram, target, source),
            Operation::Datagram if !question.is_turned() => (deed, source, target),
            Operation::Connection => (deed, source, target),
            Operation::Chroot => (
                Operation::System(SystemPermission::SysAdmin),
                source,
                target,
            ),
            _ if kernel_right(question).is_some() => (deed, source, target),
            Operation::Multicast if target.ports.is_some_and(|(first, _)| first != 0) => {
                (deed, source, target)
            }
            _ => return None,
        },
        _ => return None,
    };
    Some(Question::Permission {
        deed,
        receive: false,
        source: End {
            ports: None,
            ..anywhere(client)
        },
        target: anywhere(server),
    })
}

/// All that the `<allow>` for a question from [`narrowest`] grants.
pub(super) fn includes(question: &Question) -> Vec<Question> {
    match *question {
        Question::Unix {
            source,
            target,
            path,
            ..
        } => {
            let of = |permission| Question::Unix {
                permission,
                source,
                target,
                path,
            };
            vec![
                of(ProcessPermission::UnixConnect),
                of(ProcessPermission::UnixSend),
            ]
        }
        Question::Permission {
            deed: Operation::Datagram | Operation::Multicast,
            source,
            target,
            ..
        } => {
            let of = |deed, source, target| Question::Permission {
                deed,
                receive: false,
                source,
                target,
            };
            let mut all = vec![
                of(Operation::Datagram, source, target),
                of(Operation::Reply, target, source),
            ];
            if source.scid == ScId::OUTSIDE || target.scid == ScId::OUTSIDE {
                all.push(of(Operation::Multicast, source, target));
            }
            all
        }
        _ => vec![*question],
    }
}
