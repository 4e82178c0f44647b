// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks whether a policy would cut off the SSH session of the administrator who applies it. The session is checked only
//! if it ends on a node of the cluster.

use std::{fs, net::IpAddr};

use dsi_api::v1;
use dsi_engine::{ScId, SnId};
use dsp_schema::analysis::{Compiled, End, Operation, Question, Service, When};

use crate::{policy::NamedPolicy, time::now};

/// The environment variable in which `sshd` gives a session both ends of its connection.
const VARIABLE: &str = "SSH_CONNECTION";
/// The maximum number of ancestor processes to search, because `sudo` and `su` remove the variable.
const MAX_PARENTS: usize = 32;

/// The TCP connection of an SSH session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    /// The client's address.
    pub client: IpAddr,
    /// The server's address.
    pub server: IpAddr,
    /// The server's port.
    pub port: u16,
}

impl Connection {
    /// The SSH connection of this process or of one of its ancestors.
    pub fn found() -> Option<Self> {
        if let Some(text) = std::env::var(VARIABLE).ok().filter(|text| !text.is_empty()) {
            return Self::read(&text);
        }
        let mut pid = std::os::unix::process::parent_id();
        for _ in 0..MAX_PARENTS {
            // Another user's process environment is unreadable, so an SSH session that appears only there is not found.
            let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            if let Some(text) = variable(&environment) {
                return Self::read(&text);
            }
            pid = parent(pid).filter(|parent| *parent > 1)?;
        }
        None
    }

    /// Parses `CLIENT PORT SERVER PORT`.
    fn read(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        let mut address = || {
            let word = words.next()?;
            let port = words.next()?.parse().ok()?;
            // A link-local address is followed by `%` and its interface.
            let bare = word.split('%').next().unwrap_or(word);
            let address: IpAddr = bare.parse().ok()?;
            Some((address.to_canonical(), port))
        };
        let (client, _) = address()?;
        let (server, port) = address()?;
        Some(Self {
            client,
            server,
            port,
        })
    }
}

fn variable(environment: &[u8]) -> Option<String> {
    let head = format!("{VARIABLE}=");
    environment
        .split(|byte| *byte == 0)
        .find_map(|entry| entry.strip_prefix(head.as_bytes()))
        .map(|value| String::from_utf8_lossy(value).into_owned())
        .filter(|value| !value.is_empty())
}

/// The parent of a process.
fn parent(pid: u32) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
    line.trim().parse().ok()
}

/// An access that the session needs and a policy denies, in words, and the rules that would allow it.
pub type MissingAccess = (String, Option<String>);

/// An SSH session in the terms of a policy.
#[derive(Clone, Copy, Debug)]
pub struct SshSession {
    /// The session's TCP connection.
    pub connection: Connection,
    /// The zone of the session's processes.
    zone: ScId,
    /// The node that the session's processes run on.
    pub node: SnId,
    /// The client's node, if the client is on one. The client's zone there is unknown.
    client: Option<SnId>,
    /// Whether the server's port is a fail-safe port, which a perimeter leaves open.
    is_fail_safe: bool,
}

impl SshSession {
    /// Returns `None` if the SSH server is not on a node, so that the policy does not apply, or if the session is in
    /// the management zone, which no policy cuts off. `scid` and `snid` are the calling process's zone and node, if a
    /// module reports them.
    pub fn of(
        connection: Connection,
        nodes: &[v1::Node],
        scid: Option<u32>,
        snid: Option<u32>,
    ) -> Option<Self> {
        let owner = |address: IpAddr| {
            let owns = |text: &String| text.parse() == Ok(address);
            let node = nodes.iter().find(|node| node.addresses.iter().any(owns))?;
            SnId::node(node.snid)
        };
        let node = snid.and_then(SnId::node).or(owner(connection.server))?;
        // Without a module, assume the default zone, which the session will be in once the module is loaded.
        let zone = scid.map_or(ScId::DEFAULT, ScId);
        if zone == ScId::MANAGEMENT {
            return None;
        }
        let client = match connection.client.is_loopback() {
            true => Some(node),
            false => owner(connection.client),
        };
        Some(Self {
            connection,
            zone,
            node,
            client,
            is_fail_safe: false,
        })
    }

    /// Returns the session, marked with whether its server port is one of the cluster's fail-safe ports.
    #[must_use]
    pub fn with_fail_safe_ports(self, ports: &[u16]) -> Self {
        let is_fail_safe = ports.contains(&self.connection.port);
        Self {
            is_fail_safe,
            ..self
        }
    }

    /// The access that the SSH session lacks if the policy closes the perimeter, which outside clients then pass only
    /// by a rule. `connection` is the query for the session's connection.
    fn at_perimeter(
        &self,
        asked: &NamedPolicy,
        connection: &Question,
        now: &When,
    ) -> Option<MissingAccess> {
        if !asked.policy.policy().meta().has_perimeter()
            || self.is_fail_safe
            || self.client.is_some()
        {
            return None;
        }
        let cases = asked.policy.answer_at(connection, now).cases;
        let is_closed = cases
            .iter()
            .any(|case| case.findings.iter().all(|finding| finding.rule == 0));
        let Connection { client, port, .. } = self.connection;
        is_closed.then(|| {
            (
                format!(
                    "perimeter: {} closes the node, and no rule allows {client} to TCP port {port}",
                    asked.name
                ),
                Some(format!(
                    "<allow from=\"{client}\" to=\"default\" tcp=\"{port}\"/>"
                )),
            )
        })
    }

    /// The queries for all accesses that the session needs.
    fn questions(&self, policy: &Compiled) -> [Question; 4] {
        let client = match self.client {
            Some(node) => End::of(ScId::DEFAULT, node),
            None => End {
                network: Some((self.connection.client, bits(self.connection.client))),
                ..End::of(ScId::OUTSIDE, SnId::NONE)
            },
        };
        let service = Service {
            zone: self.zone,
            node: self.node,
            port: self.connection.port,
        };
        if !policy
            .zones_of_users()
            .contains(&policy.policy().class_of(self.zone))
        {
            return policy.connection(client, service);
        }
        // The session has entered its user's zone after the login, and goes on using the server's socket.
        let mut questions = policy.connection(
            client,
            Service {
                zone: ScId::DEFAULT,
                ..service
            },
        );
        for question in &mut questions {
            if let Question::Permission {
                deed: Operation::Socket(_),
                source,
                ..
            } = question
            {
                source.scid = self.zone;
            }
        }
        questions
    }

    /// For each of the session's queries, the access that a policy denies, if any.
    fn answers(&self, asked: &NamedPolicy) -> [Option<MissingAccess>; 4] {
        let policy = &asked.policy;
        if !policy.policy().meta().enforcing() {
            return [const { None }; 4];
        }
        // Check every phase, because the phase can be changed without a lockout check.
        let now = When {
            phase: None,
            time: Some(now()),
            ..When::default()
        };
        let questions = self.questions(policy);
        let perimeter = self.at_perimeter(asked, &questions[1], &now);
        let mut answers = questions.map(|question| {
            let answer = policy.answer_at(&question, &now);
            let mut findings = answer.cases.iter().flat_map(|case| &case.findings);
            let finding =
                findings.find(|it| !it.is_allowed() && !policy.is_relaxed(&question, it))?;
            // Propose a rule only if no rule matched: an added rule cannot override one that denies the access.
            let remedy = (finding.rule == 0)
                .then(|| policy.remedy(&question))
                .flatten();
            let deed = match question {
                Question::Permission { deed, .. } => deed,
                _ => Operation::Connection,
            };
            Some((
                format!(
                    "{}:{}: {}",
                    deed.class(),
                    deed.permission(),
                    policy.in_words(&question, finding, &asked.name)
                ),
                remedy,
            ))
        });
        answers[1] = answers[1].take().or(perimeter);
        answers
    }

    /// Whether a policy denies anything that the session needs.
    pub fn is_denied_by(&self, asked: &NamedPolicy) -> bool {
        self.answers(asked).iter().any(Option::is_some)
    }

    /// The accesses that a policy denies the session, in two lists: those that the active policy allows, and those
    /// that the active policy denies too. Without an active policy, all are in the first list.
    pub fn lacks(
        &self,
        asked: &NamedPolicy,
        in_force: Option<&NamedPolicy>,
    ) -> (Vec<MissingAccess>, Vec<MissingAccess>) {
        let before = in_force.map_or([const { None }; 4], |asked| self.answers(asked));
        let (mut taken, mut never) = (Vec::new(), Vec::new());
        for (lack, before) in self.answers(asked).into_iter().zip(before) {
            let list = match before {
                None => &mut taken,
                Some(_) => &mut never,
            };
            // Avoid duplicates, which occur if the socket and the process are in the same zone.
            list.extend(lack.filter(|lack| !list.contains(lack)));
        }
        (taken, never)
    }
}

const fn bits(address: IpAddr) -> u8 {
    match address {
        IpAddr::V4(_) => 32,
        IpAddr::V6(_) => 128,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A policy that grants only `rules`.
    fn asked(mode: &str, rules: &str) -> NamedPolicy {
        let text = format!(
            r#"<DSP xmlns="urn:dsi:dsp:1" mode="{mode}" default="deny"><contexts><context ScID="10" name="shop"/></contexts>
            <rules>{rules}</rules></DSP>"#
        );
        let document = dsp_schema::Policy::parse("new.xml", text.as_bytes()).unwrap();
        NamedPolicy::of("new.xml", Vec::new(), document).unwrap()
    }

    #[test]
    fn a_closed_perimeter_cuts_off_a_session_without_a_rule_or_a_fail_safe_port() {
        let closed = |rule: &str| {
            let text = format!(
                "<DSP xmlns='urn:dsi:dsp:1' mode='enforcing' default='allow' perimeter='closed'>{rule}</DSP>"
            );
            let document = dsp_schema::Policy::parse("new.xml", text.as_bytes()).unwrap();
            NamedPolicy::of("new.xml", Vec::new(), document).unwrap()
        };
        let connection = Connection::read("192.0.2.9 40000 10.0.0.1 2222").unwrap();
        let session = SshSession::of(connection, &[], None, Some(1)).unwrap();
        let (taken, _) = session.with_fail_safe_ports(&[22]).lacks(&closed(""), None);
        let [(_, Some(remedy))] = taken.as_slice() else {
            panic!("{taken:?}");
        };
        assert!(!session.is_denied_by(&closed(remedy)));
        assert!(
            !session
                .with_fail_safe_ports(&[2222])
                .is_denied_by(&closed(""))
        );
    }

    fn nodes() -> Vec<v1::Node> {
        let node = |snid: u32, name: &str, address: &str| v1::Node {
            snid,
            name: name.to_owned(),
            addresses: vec![address.to_owned()],
            ..v1::Node::default()
        };
        vec![
            node(1, "munster", "192.0.2.1"),
            node(2, "colby", "2001:db8::2"),
        ]
    }

    fn ssh_session(connection: &str, scid: Option<u32>) -> Option<SshSession> {
        SshSession::of(Connection::read(connection).unwrap(), &nodes(), scid, None)
    }

    const FROM_OUTSIDE: &str = "198.51.100.7 40000 192.0.2.1 22";
    const FROM_COLBY: &str = "2001:db8::2 40000 192.0.2.1 22";
    const OUTSIDE_TO_22: &str = "<network_permission><source_ScID>outside</source_ScID><target_ScID>default</target_ScID>\
                                 <port>22</port><grant>connect</grant></network_permission>";

    pub(crate) fn lacks(connection: &str, scid: u32, rules: &str) -> Vec<MissingAccess> {
        let ssh_session = ssh_session(connection, Some(scid)).unwrap();
        let (taken, never) = ssh_session.lacks(&asked("enforcing", rules), None);
        assert_eq!(never, []);
        taken
    }

    #[test]
    fn access_that_the_active_policy_also_denies_is_listed_separately() {
        let ssh_session = ssh_session(FROM_OUTSIDE, Some(2)).unwrap();
        let new = asked("enforcing", "");
        let counts = |new: &NamedPolicy, mode: &str, rules: &str| {
            let (taken, never) = ssh_session.lacks(new, Some(&asked(mode, rules)));
            (taken.len(), never.len())
        };
        assert_eq!(counts(&new, "enforcing", ""), (0, 1));
        // Control cases: the active policy grants the access, or is permissive.
        assert_eq!(counts(&new, "enforcing", OUTSIDE_TO_22), (1, 0));
        assert_eq!(counts(&new, "permissive", ""), (1, 0));
        // The new policy labels the port and the active one does not. Each policy is evaluated with its own labels.
        let label = "<socket_label><protocol>tcp</protocol><port>22</port><new_ScID>shop</new_ScID></socket_label>";
        let labelled = asked("enforcing", &format!("{OUTSIDE_TO_22}{label}"));
        assert_eq!(counts(&labelled, "enforcing", OUTSIDE_TO_22), (3, 0));
    }

    #[test]
    fn session_from_outside_needs_its_port() {
        assert_eq!(lacks(FROM_OUTSIDE, 2, OUTSIDE_TO_22), []);
        let other_port = OUTSIDE_TO_22.replace("22", "23");
        for rules in ["", &other_port] {
            let lacks = lacks(FROM_OUTSIDE, 2, rules);
            let [(why, Some(rule))] = lacks.as_slice() else {
                panic!("{lacks:?}")
            };
            assert_eq!(why, "network:connect: denied: no rule grants it");
            assert_eq!(
                self::lacks(FROM_OUTSIDE, 2, rule),
                [],
                "the remedy is one: {rule}"
            );
        }
    }

    #[test]
    fn rule_that_denies_is_named_and_no_other_one_proposed() {
        let banned = format!(
            "{OUTSIDE_TO_22}<network_permission id=\"banned\"><source_ScID>outside</source_ScID>\
             <target_ScID>default</target_ScID><address>198.51.100.0/24</address><deny>connect</deny></network_permission>"
        );
        let found = lacks(FROM_OUTSIDE, 2, &banned);
        assert!(found[0].0.contains("\"banned\" (new.xml:2)"), "{found:?}");
        assert_eq!(found[0].1, None);
        assert_eq!(lacks("203.0.113.9 40000 192.0.2.1 22", 2, &banned), []);
    }

    #[test]
    fn session_from_a_node_is_not_treated_as_outside() {
        let among = "<network_permission><source_ScID>default</source_ScID><target_ScID>default</target_ScID>\
                     <grant>connect</grant></network_permission>";
        assert_eq!(lacks(FROM_COLBY, 2, among), []);
        assert_eq!(lacks(FROM_COLBY, 2, OUTSIDE_TO_22).len(), 1);
        assert_eq!(lacks(FROM_OUTSIDE, 2, among).len(), 1);
        // A client on loopback, as at the end of a tunnel.
        assert_eq!(lacks("127.0.0.1 40000 192.0.2.1 22", 2, among), []);
        assert_eq!(
            lacks("::ffff:127.0.0.1 1 ::ffff:192.0.2.1 22", 2, "").len(),
            1
        );
        // This hosting rule lets only node 1 host `default`, which excludes the SSH client's node.
        let hosted = format!("{among}<hosting><SnID>1</SnID><ScID>default</ScID></hosting>");
        assert_eq!(lacks(FROM_COLBY, 2, &hosted).len(), 1);
    }

    #[test]
    fn zone_of_its_own_needs_its_sockets_too() {
        let to_shop = OUTSIDE_TO_22.replace("default", "shop");
        let lacking = lacks(FROM_OUTSIDE, 10, &to_shop);
        let classes: Vec<_> = lacking
            .iter()
            .map(|(why, _)| why.split(": ").next().unwrap())
            .collect();
        assert_eq!(classes, ["socket:receive", "socket:send"]);
        let remedies: String = lacking.iter().flat_map(|(_, rule)| rule.clone()).collect();
        assert_eq!(lacks(FROM_OUTSIDE, 10, &format!("{to_shop}{remedies}")), []);
        // A `<socket_label>` rule gives the SSH port a label of its own.
        let label = "<socket_label><protocol>tcp</protocol><port>22</port><new_ScID>shop</new_ScID></socket_label>";
        let labelled = lacks(FROM_OUTSIDE, 2, &format!("{OUTSIDE_TO_22}{label}"));
        assert_eq!(labelled.len(), 3, "{labelled:?}");
    }

    #[test]
    fn session_lacks_nothing_where_nothing_is_enforced() {
        let permissive = asked("permissive", "");
        let zone = ssh_session(FROM_OUTSIDE, Some(2)).unwrap();
        assert_eq!(zone.lacks(&permissive, None), (vec![], vec![]));
        // Without a module, the session is assumed to be in the default zone.
        let enforcing = asked("enforcing", "");
        assert_eq!(
            ssh_session(FROM_OUTSIDE, None)
                .unwrap()
                .lacks(&enforcing, None)
                .0
                .len(),
            1
        );
        // No policy cuts off the management zone, and a policy does not apply to a host that is not a node.
        assert!(ssh_session(FROM_OUTSIDE, Some(1)).is_none());
        assert!(ssh_session("198.51.100.7 40000 203.0.113.1 22", Some(2)).is_none());
    }

    #[test]
    fn session_of_a_permissive_zone_is_lost_when_the_zone_becomes_enforcing() {
        let [permissive, enforcing] = ["permissive", "enforcing"].map(|mode| {
            let source = format!(
                r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing"><zone name="shop" ScID="10" mode="{mode}"/></DSP>"#
            );
            let document = dsp_schema::Policy::parse(mode, source.as_bytes()).unwrap();
            NamedPolicy::of(mode, source.into(), document).unwrap()
        });
        let session = ssh_session(FROM_OUTSIDE, Some(10)).unwrap();
        assert_eq!(session.lacks(&permissive, None), (vec![], vec![]));
        assert_eq!(session.lacks(&enforcing, Some(&permissive)).0.len(), 1);
    }

    #[test]
    fn connection_is_parsed_from_the_sshd_variable() {
        let read = Connection::read("fe80::1%eth0 40000 2001:db8::1 2222").unwrap();
        assert_eq!(read.client, "fe80::1".parse::<IpAddr>().unwrap());
        assert_eq!(
            (read.server, read.port),
            ("2001:db8::1".parse().unwrap(), 2222)
        );
        for odd in ["", "192.0.2.1", "a b c d", "192.0.2.1 1 192.0.2.2 x"] {
            assert_eq!(Connection::read(odd), None, "{odd}");
        }
        let environment = b"A=1\0SSH_CONNECTION=1.2.3.4 5 6.7.8.9 22\0B=2\0";
        assert_eq!(variable(environment).unwrap(), "1.2.3.4 5 6.7.8.9 22");
        assert_eq!(variable(b"XSSH_CONNECTION=1\0SSH_CONNECTION=\0"), None);
        let own = std::process::id();
        assert_eq!(parent(own), Some(std::os::unix::process::parent_id()));
    }
}
