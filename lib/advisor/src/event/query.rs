// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reconstructs the policy query that the kernel evaluated for a denial. It does not evaluate the query.

use std::net::IpAddr;

use dsi_engine::{
    Interface, NetworkPermission, ProcessPermission, Reason, ScId, SnId, SocketPermission,
    SystemPermission, identity::WORKLOAD_SOCKET,
};
use dsp_schema::{
    analysis::{Answer, Compiled, End, Operation, Question, SocketPath, Verdict, When, Within},
    policy::{Body, FilePath, Hazard},
};

use super::denial::Denial;
use crate::paths::{
    directories::is_shared,
    varying::{Variation, variation},
};

/// The lowest ephemeral port that Linux assigns to a socket that requests no specific port.
pub const FIRST_EPHEMERAL: u32 = 32768;

/// A policy query, and what had to be assumed to derive it from an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Query {
    /// The access to evaluate under a policy.
    pub question: Question,
    /// The assumption that was made, as text for the user.
    pub taken: Option<&'static str>,
}

impl Query {
    /// The assumption behind the policy query, if it still matters after `question` was translated into a policy's
    /// terms. Without ports, a reply is an ordinary datagram.
    pub(crate) fn taken_in(&self, question: &Question) -> Option<&'static str> {
        let is_plain = matches!(
            question,
            Question::Permission {
                deed: Operation::Datagram,
                receive: false,
                ..
            }
        );
        self.taken.filter(|_| !is_plain)
    }
}

/// A policy's answer to a question about a denial. The question about an SCTP association is spelled as a connection.
pub fn answer(policy: &Compiled, refusal: &Denial, question: &Question, when: &When) -> Answer {
    match refusal.is_association() {
        true => policy.answer_association(question, when, &Within::default()),
        false => policy.answer_within(question, when, &refusal.within()),
    }
}

/// [`Compiled::in_its_terms`] for a question about a denial. An association keeps its port in any policy.
pub(crate) fn in_terms_of(policy: &Compiled, refusal: &Denial, question: &Question) -> Question {
    match refusal.is_association() {
        true => *question,
        false => policy.in_its_terms(question),
    }
}

/// Whether the policy's rules caused a denial, so that a rule can change the outcome.
pub(crate) fn is_for_the_rules(refusal: &Denial) -> bool {
    match refusal.cause() {
        Some(
            Reason::NoPermission
            | Reason::DeniedByRule
            | Reason::NotHosted
            | Reason::NoTransition
            | Reason::StagedDeny
            | Reason::StagedGrant,
        ) => true,
        // An unlabelled sender counts as `outside`. If a zone's packet lacks its label, no rule can fix that.
        Some(Reason::NoLabel) => refusal.source().0 == ScId::OUTSIDE,
        _ => false,
    }
}

/// Like [`asked`], for a packet that is known to be a reply (server to client) or known to be a request.
pub fn asked_of_packet(refusal: &Denial, is_reply: bool) -> Option<Query> {
    let direction = match is_reply {
        true => Direction::Reply,
        false => Direction::Request,
    };
    question(refusal, direction)
}

/// Which way a packet goes.
#[derive(Clone, Copy)]
enum Direction<'p> {
    Request,
    Reply,
    /// The direction is inferred from the ports, and from the policy that denied the packet.
    Unknown(Option<&'p Compiled>),
}

/// The query that the kernel evaluated for a denial; `None` if no rule can cover it. `policy` is the policy that denied the
/// access. If the event does not say which end opened a connection, the direction that `policy` denies is assumed. For
/// files, see [`file::question`](super::file::question).
pub(crate) fn asked(refusal: &Denial, policy: Option<&Compiled>) -> Option<Query> {
    question(refusal, Direction::Unknown(policy))
}

fn question(refusal: &Denial, direction: Direction<'_>) -> Option<Query> {
    let (source, source_node) = refusal.source();
    let (target, target_node) = refusal.target();
    let plain = |question| {
        Some(Query {
            question,
            taken: None,
        })
    };
    let local = |deed, target| {
        plain(Question::Permission {
            deed,
            receive: false,
            source: End::of(source, source_node),
            target: End::of(target, SnId::NONE),
        })
    };
    match refusal.class.as_str() {
        "socket" => local(
            Operation::Socket(SocketPermission::from_name(&refusal.permission)?),
            target,
        ),
        "process" => {
            let permission = ProcessPermission::from_name(&refusal.permission)?;
            let deed = Operation::Process(permission);
            match socket_path(refusal).filter(|_| deed.is_unix()) {
                Some(path) => {
                    let service = match direction {
                        Direction::Unknown(Some(policy)) if target == ScId::DEFAULT => {
                            service_at(policy, path.as_str())
                        }
                        _ => None,
                    };
                    // The manager owns the SPIFFE Workload API socket, but rules treat that socket as the default
                    // zone's.
                    let is_identity = target == ScId::MANAGEMENT
                        && permission == ProcessPermission::UnixConnect
                        && path.as_str().as_bytes() == WORKLOAD_SOCKET;
                    let owner = if is_identity { ScId::DEFAULT } else { target };
                    Some(Query {
                        question: Question::Unix {
                            permission,
                            source: End::of(source, source_node),
                            target: service.unwrap_or(owner),
                            path,
                        },
                        taken: service.map(
                            |_| "assumes that systemd held the socket for the zone that the policy lists it for",
                        ),
                    })
                }
                None => local(deed, target),
            }
        }
        "system" if refusal.permission == Operation::Chroot.permission() => {
            local(Operation::Chroot, ScId::KERNEL)
        }
        "system" => {
            let name = &refusal.permission;
            let interface = || Interface::from_name(name).map(Operation::Interface);
            let permission = SystemPermission::from_name(name).map(Operation::System);
            local(permission.or_else(interface)?, ScId::KERNEL)
        }
        "transition" => plain(Question::Execute {
            parent: source,
            binary: target,
            becomes: None,
        }),
        "network" => {
            let ends = [
                end(source, source_node, &refusal.source_address)?,
                end(target, target_node, &refusal.target_address)?,
            ];
            if source == ScId::OUTSIDE && target == ScId::OUTSIDE {
                return None;
            }
            match NetworkPermission::from_name(&refusal.permission)? {
                NetworkPermission::Connect => connection(refusal, ends, direction),
                // A labelled packet to a multicast group is checked like any other datagram.
                NetworkPermission::Multicast
                    if source == ScId::OUTSIDE || target == ScId::OUTSIDE =>
                {
                    multicast(refusal, ends).and_then(plain)
                }
                _ => datagram(refusal, ends, direction),
            }
        }
        _ => None,
    }
}

/// The only zone for which a policy's rules list exactly this socket. Until a socket unit's service has started,
/// events name `default` as the owner, and a rule for `default` would stop working once the service starts.
fn service_at(policy: &Compiled, path: &str) -> Option<ScId> {
    let rules = policy.model().rules.iter();
    let mut owners = rules.filter_map(|rule| match &rule.body {
        Body::Access(rule) if rule.traffic.unix.iter().any(|it| it == path) => {
            Some(rule.to.zones.as_ref()?.only())
        }
        _ => None,
    });
    let first = owners.next()?;
    first.filter(|zone| *zone != ScId::DEFAULT && owners.all(|other| other == first))
}

/// What else the narrowest rule for a query allows, because the policy language cannot be more specific.
pub(crate) fn generalised(question: &Question, policy: &Compiled) -> Option<&'static str> {
    if policy.grant(question).is_ok_and(|grant| grant.is_short()) {
        return match question {
            Question::Permission {
                deed: Operation::Datagram | Operation::Reply | Operation::Multicast,
                ..
            } => Some("the rule applies on every node, and covers requests and their replies"),
            _ => Some("the rule applies on every node"),
        };
    }
    let rule = question.widened_to_rule();
    let (Question::Permission { .. }, true) = (question, rule != *question) else {
        return None;
    };
    let ports = match question {
        Question::Permission { source, target, .. } => [source.ports, target.ports],
        _ => [None, None],
    };
    match ports {
        [Some((0, 0)), _] | [_, Some((0, 0))] => Some(
            "the packet had no port (a ping, for example); no rule can match only such packets, so the rule covers \
             every port",
        ),
        _ => Some(
            "the rule covers every source port, because a rule can name only the target's port",
        ),
    }
}

/// Why one rule that allows these queries would weaken the zone's confinement.
pub fn danger(questions: &[Question]) -> Option<String> {
    let interfaces = questions.iter().filter_map(Question::interface);
    let opened = Vec::from_iter(interfaces.map(Interface::opens));
    match opened[..] {
        [] => questions.iter().find_map(way_out).map(str::to_owned),
        _ => Some(format!(
            "this lets the zone reach any fault in {}",
            opened.join("; and in ")
        )),
    }
}

/// How a zone could leave its confinement, or read what belongs to others, if a rule allowed this query.
pub(crate) fn way_out(question: &Question) -> Option<&'static str> {
    let hazard = match question {
        Question::Unix { path, .. } => Hazard::of_socket(path.as_str()),
        Question::Permission {
            deed,
            source,
            target,
            ..
        } if source.scid != ScId::DEFAULT => match deed {
            Operation::Process(ProcessPermission::UnixConnect) if target.scid == ScId::DEFAULT => {
                Some(Hazard::ALL_SOCKETS)
            }
            Operation::Process(ProcessPermission::Trace) if target.scid != source.scid => {
                Some(Hazard::TRACE)
            }
            Operation::System(permission) => Hazard::of_permission(*permission),
            Operation::Connection => Hazard::of_address(target.network?.0, target.ports),
            _ => None,
        },
        _ => None,
    };
    hazard.map(Hazard::reason)
}

/// Replaces a socket whose name is random, or a number, with all sockets in its directory. `pid` is that of the client. The
/// error says why no rule would last.
pub(crate) fn lasting(mut question: Question, pid: u32) -> Result<Question, &'static str> {
    let Question::Unix { path, .. } = &mut question else {
        return Ok(question);
    };
    let varies = |name: &&str| {
        variation(name, pid) == Some(Variation::Random) || name.parse::<u32>().is_ok()
    };
    // Users have numbers too.
    let fixed = if path.as_str().starts_with("/run/user/") {
        4
    } else {
        0
    };
    let names = Vec::from_iter(path.as_str().split('/'));
    if let Some(at) = names.iter().skip(fixed).position(varies) {
        let directory = names[..fixed + at].join("/");
        let is_own = FilePath::parse(&directory).is_ok_and(|it| !is_shared(&it));
        *path = (SocketPath::new(&format!("{directory}/*")).filter(|_| is_own)).ok_or(
            "the socket's name is different each time, and it is in no directory of its own",
        )?;
    }
    Ok(question)
}

/// The name of the socket in an event, if a rule can match exactly that socket. The socket's server chose the name,
/// so a `*` must not become a wildcard, nor a comma or a space a list.
fn socket_path(refusal: &Denial) -> Option<SocketPath> {
    let path = refusal.socket_path()?;
    SocketPath::new(&path).filter(|_| !path.contains('*'))
}

pub(super) fn end(scid: ScId, node: SnId, address: &str) -> Option<End> {
    if scid != ScId::OUTSIDE {
        return Some(End::of(scid, node));
    }
    let address: IpAddr = address.parse().ok()?;
    let address = address.to_canonical();
    Some(End {
        network: Some((address, if address.is_ipv4() { 32 } else { 128 })),
        ..End::of(scid, SnId::NONE)
    })
}

fn port(number: u32) -> Option<(u16, u16)> {
    let number = u16::try_from(number).ok()?;
    Some((number, number))
}

/// Whether a denied packet looks like a reply: from a non-ephemeral port to an ephemeral one.
pub(crate) fn is_answer(refusal: &Denial) -> bool {
    (1..FIRST_EPHEMERAL).contains(&refusal.source_port) && refusal.target_port >= FIRST_EPHEMERAL
}

/// Whether a denied packet looks like a request: from an ephemeral port to a non-ephemeral one.
pub(crate) fn is_request(refusal: &Denial) -> bool {
    (1..FIRST_EPHEMERAL).contains(&refusal.target_port) && refusal.source_port >= FIRST_EPHEMERAL
}

fn datagram(
    refusal: &Denial,
    [mut source, mut target]: [End; 2],
    direction: Direction<'_>,
) -> Option<Query> {
    source.ports = Some(port(refusal.source_port)?);
    target.ports = Some(port(refusal.target_port)?);
    let receive = match direction {
        Direction::Request => false,
        Direction::Reply => true,
        Direction::Unknown(_) => is_answer(refusal),
    };
    Some(Query {
        question: Question::Permission {
            deed: Operation::Datagram,
            receive,
            source,
            target,
        },
        taken: receive.then_some(
            "the ports suggest that the packet is a reply, so the rule names its source port",
        ),
    })
}

fn multicast(refusal: &Denial, [mut source, mut target]: [End; 2]) -> Option<Question> {
    // Rules match only the target's port, so the query leaves the source port out.
    target.ports = Some(port(refusal.target_port)?);
    source.ports = None;
    Some(Question::Permission {
        deed: Operation::Multicast,
        receive: false,
        source,
        target,
    })
}

/// The query for a packet of a connection. The event names the packet's sender, but a rule names the end that opens
/// the connection.
fn connection(
    refusal: &Denial,
    [source, target]: [End; 2],
    direction: Direction<'_>,
) -> Option<Query> {
    let question = |from: End, mut to: End, number: u32| {
        to.ports = port(number).filter(|ports| ports.0 != 0);
        if from.scid == ScId::OUTSIDE || to.scid == ScId::OUTSIDE {
            to.ports?;
        }
        Some(Question::Permission {
            deed: Operation::Connection,
            receive: false,
            source: from,
            target: to,
        })
    };
    let forth = question(source, target, refusal.target_port)?;
    let forth = Query {
        question: forth,
        taken: None,
    };
    // Of TCP, only an arriving packet can be a reply. A check made before a process sends is never about one.
    let back = match refusal.is_arrival() || refusal.is_association() {
        true => question(target, source, refusal.source_port),
        false => None,
    };
    let Some(back) = back else {
        return Some(forth);
    };
    let back = Query {
        question: back,
        taken: Some("the ports and the policy suggest that the target opened this connection"),
    };
    let policy = match direction {
        Direction::Request => return Some(forth),
        Direction::Reply => return Some(back),
        Direction::Unknown(_) if is_request(refusal) => return Some(forth),
        Direction::Unknown(policy) => policy,
    };
    let refuses = |question: &Question| {
        policy.is_none_or(|policy| match refusal.is_association() {
            true => !policy.allows_association(question),
            false => policy.answer(question).verdict() != Verdict::Allowed,
        })
    };
    match (refuses(&forth.question), refuses(&back.question)) {
        (false, true) => Some(back),
        (true, true) if is_answer(refusal) => Some(back),
        _ => Some(forth),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(class: &str, permission: &str) -> Denial {
        Denial {
            class: class.into(),
            permission: permission.into(),
            reason: "no-permission".into(),
            sscid: 10,
            ssnid: 1,
            tscid: 20,
            tsnid: 2,
            hook: "socket_sock_rcv_skb".into(),
            ..Denial::default()
        }
    }

    fn from_outside(permission: &str, address: &str, from: u32, to: u32) -> Denial {
        Denial {
            sscid: u32::MAX,
            ssnid: 0,
            source_address: address.into(),
            source_port: from,
            target_address: "10.0.0.2".into(),
            target_port: to,
            ..refusal("network", permission)
        }
    }

    fn ends(refusal: &Denial) -> (Operation, bool, End, End) {
        match asked(refusal, None).unwrap().question {
            Question::Permission {
                deed,
                receive,
                source,
                target,
            } => (deed, receive, source, target),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn local_access_names_the_subjects_node() {
        let (deed, _, source, target) = ends(&refusal("socket", "bind"));
        assert_eq!(deed, Operation::Socket(SocketPermission::Bind));
        assert_eq!(source, End::of(ScId(10), SnId::node(1).unwrap()));
        assert_eq!(target, End::of(ScId(20), SnId::NONE));
        let (deed, _, _, target) = ends(&refusal("system", "bpf"));
        assert_eq!(
            (deed, target.scid),
            (Operation::System(SystemPermission::Bpf), ScId::KERNEL)
        );
        assert_eq!(
            asked(&refusal("transition", "execute"), None)
                .unwrap()
                .question,
            Question::Execute {
                parent: ScId(10),
                binary: ScId(20),
                becomes: None
            }
        );
        // The permission `use_credentials` is internal to the kernel, and no rule covers it.
        assert_eq!(asked(&refusal("process", "use_credentials"), None), None);
    }

    #[test]
    fn datagrams_name_both_ports() {
        let mut inside = refusal("network", "send");
        (inside.source_port, inside.target_port) = (8800, 9001);
        let (deed, receive, source, target) = ends(&inside);
        assert_eq!((deed, receive), (Operation::Datagram, false));
        assert_eq!(
            (source.ports, target.ports),
            (Some((8800, 8800)), Some((9001, 9001)))
        );

        let (_, receive, source, target) = ends(&from_outside("send", "192.0.2.7", 40000, 443));
        assert!(!receive);
        assert_eq!(source.network, Some(("192.0.2.7".parse().unwrap(), 32)));
        assert_eq!(
            (source.ports, target.ports),
            (Some((40000, 40000)), Some((443, 443)))
        );

        let (_, receive, source, _) = ends(&from_outside("send", "2001:db8::53", 53, 40000));
        assert!(receive, "an answer");
        assert_eq!(source.network, Some(("2001:db8::53".parse().unwrap(), 128)));
    }

    #[test]
    fn connection_query_has_the_opening_end_as_its_source() {
        let (_, _, source, target) = ends(&from_outside("connect", "192.0.2.7", 40000, 443));
        assert_eq!(
            (source.scid, target.ports),
            (ScId::OUTSIDE, Some((443, 443)))
        );
        let (_, _, source, target) = ends(&from_outside("connect", "192.0.2.7", 443, 40000));
        assert_eq!(
            (source.scid, target.scid, target.ports),
            (ScId(20), ScId::OUTSIDE, Some((443, 443)))
        );
        let mut leaving = refusal("network", "connect");
        leaving.hook = "socket_connect".into();
        (leaving.source_port, leaving.target_port) = (443, 40000);
        let (_, _, source, _) = ends(&leaving);
        assert_eq!(source.scid, ScId(10), "no packet yet, so nothing to answer");
    }

    #[test]
    fn socket_name_cannot_become_a_wildcard_or_a_list() {
        let path = |path: &str| {
            let event = Denial {
                path: path.into(),
                ..refusal("process", "unix_connect")
            };
            asked(&event, None)
                .unwrap()
                .question
                .path()
                .map(str::to_owned)
        };
        assert_eq!(path("/var/run/db.sock").as_deref(), Some("/run/db.sock"));
        assert_eq!(path(r"@caf\xc3\xa9").as_deref(), Some("@caf\u{e9}"));
        for name in [
            "",
            "db.sock",
            "/run/*",
            "/a,/run/systemd/private",
            r"/a\x20/b",
            r"/\xff",
            r"/\x0",
        ] {
            assert_eq!(path(name), None, "{name}");
        }
    }

    #[test]
    fn outside_peer_without_an_address_gives_no_query() {
        assert_eq!(asked(&from_outside("send", "", 1, 2), None), None);
    }
}
