// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The checks before a policy is signed. It must not put a login service in a zone, cut off a fail-safe port, or cut off the
//! SSH session of the administrator who applies it. The session is checked only if it ends on a node of the cluster.

use std::{fs, net::IpAddr};

use dsi_engine::{ScId, SnId};
use dsi_proto::v1;
use dsp_schema::foresight::{Compiled, Deed, End, Question, Service, When, cut_off};

use super::{
    addresses,
    delivery::{Client, status},
    fetch_from,
    foresight::Asked,
    housekeeping, logins,
};
use crate::{
    failure::Failure,
    output::{Output, Warning, now},
    session::{Place, Session},
};

/// What `sshd` tells its sessions: both ends of their connection.
const VARIABLE: &str = "SSH_CONNECTION";
/// Parents that are looked at: `sudo` and `su` take the variable away.
const MAX_PARENTS: usize = 32;

/// A session's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Connection {
    client: IpAddr,
    server: IpAddr,
    port: u16,
}

impl Connection {
    /// Of this process or one that it descends from.
    fn found() -> Option<Self> {
        if let Some(text) = std::env::var(VARIABLE).ok().filter(|text| !text.is_empty()) {
            return Self::read(&text);
        }
        let mut pid = std::os::unix::process::parent_id();
        for _ in 0..MAX_PARENTS {
            // Of another administrator's process nobody is told; then nothing is known of a session.
            let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            if let Some(text) = variable(&environment) {
                return Self::read(&text);
            }
            pid = parent(pid).filter(|parent| *parent > 1)?;
        }
        None
    }

    /// `CLIENT PORT SERVER PORT`
    fn read(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        let mut address = || {
            let word = words.next()?;
            let port = words.next()?.parse().ok()?;
            // A link-local one names its interface.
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

/// Something that a session needs and a policy does not grant, in words, and the rules that would.
type Lack = (String, Option<String>);

/// The session as the policy sees it.
#[derive(Clone, Copy, Debug)]
struct Lifeline {
    connection: Connection,
    /// The zone of the session's processes.
    zone: ScId,
    /// The node that they are on.
    node: SnId,
    /// The node that the client is on, if it is one; nothing says which zone the client has there.
    client: Option<SnId>,
}

impl Lifeline {
    /// None if the session's end is no node's, so that the policy is not about it, or management's, which nothing cuts off.
    fn of(connection: Connection, nodes: &[v1::Node], place: Place) -> Option<Self> {
        let owner = |address: IpAddr| {
            let owns = |text: &String| text.parse() == Ok(address);
            let node = nodes.iter().find(|node| node.addresses.iter().any(owns))?;
            SnId::node(node.snid)
        };
        let node = place
            .snid
            .and_then(SnId::node)
            .or(owner(connection.server))?;
        // Without a module that could say otherwise, it is what it will be when there is one.
        let zone = place.scid.map_or(ScId::DEFAULT, ScId);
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
        })
    }

    /// All that the session needs.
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
        policy.connection(client, service)
    }

    /// What it lacks under a policy, by its questions.
    fn answers(&self, asked: &Asked) -> [Option<Lack>; 4] {
        let policy = &asked.policy;
        if !policy.policy().meta().enforcing() {
            return [const { None }; 4];
        }
        // In whatever phase: it can be set without a look at this session.
        let now = When {
            phase: None,
            time: Some(now()),
            ..When::default()
        };
        self.questions(policy).map(|question| {
            let answer = policy.answer_at(&question, &now);
            let refusal = answer.cases.iter().find(|case| !case.is_allowed())?;
            let finding = refusal.findings.iter().find(|f| !f.is_allowed())?;
            // A rule more helps where none grants, and not against one that denies.
            let remedy = (finding.rule == 0)
                .then(|| policy.remedy(&question))
                .flatten();
            let deed = match question {
                Question::Permission { deed, .. } => deed,
                _ => Deed::Connection,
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
        })
    }

    /// What a policy would take from it; and what it does not grant, as little as the one in force does. Without one in
    /// force all is taken.
    fn lacks(&self, asked: &Asked, in_force: Option<&Asked>) -> (Vec<Lack>, Vec<Lack>) {
        let before = in_force.map_or([const { None }; 4], |asked| self.answers(asked));
        let (mut taken, mut never) = (Vec::new(), Vec::new());
        for (lack, before) in self.answers(asked).into_iter().zip(before) {
            let list = match before {
                None => &mut taken,
                Some(_) => &mut never,
            };
            // Socket and process may be of one zone.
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

/// Refuses a policy, or only warns if the administrator has overridden the check.
fn refuse(
    code: &'static str,
    failure: Failure,
    is_overridden: bool,
    output: &Output,
) -> Result<(), Failure> {
    if !is_overridden {
        return Err(failure);
    }
    output.warn(Warning {
        code,
        message: failure.to_string(),
        help: "`dsictl policy rollback` restores the previous policy".to_owned(),
    });
    Ok(())
}

fn named(asked: &Asked) -> (&Compiled, &str) {
    (&asked.policy, &asked.name)
}

/// Runs all checks. `force` turns every refusal into a warning, and `has_to_be_confirmed` the one about the SSH session.
/// `asked` is the policy and the version in force, 0 for none.
pub async fn hold(
    session: &Session,
    client: &mut Client,
    (asked, in_force): (&Asked, u64),
    force: bool,
    has_to_be_confirmed: bool,
    output: &Output,
) -> Result<(), Failure> {
    let workloads = logins::confined(asked);
    if !workloads.is_empty() {
        let policy = asked.name.clone();
        // A rollback does not move processes out of a zone, so a trial is no excuse.
        refuse(
            "confines-login",
            Failure::ConfinesLogin { policy, workloads },
            force,
            output,
        )?;
    }
    let now = now();
    let ports = status(client).await?.fail_safe_ports.into_iter();
    let ports: Vec<u16> = ports.filter_map(|port| port.try_into().ok()).collect();
    let nodes = client
        .list_nodes(v1::ListNodesRequest {})
        .await
        .map_err(Failure::server("listing the nodes"))?
        .into_inner()
        .nodes;
    let connection = Connection::found();
    let lifeline = connection.and_then(|it| Lifeline::of(it, &nodes, session.place()));
    let lifeline = lifeline.filter(|it| it.answers(asked).iter().any(Option::is_some));
    for warning in addresses::warnings(asked, &nodes) {
        output.warn(warning);
    }
    // The policy in force is fetched only if the new one denies something that matters.
    if lifeline.is_none()
        && cut_off(named(asked), None, &ports, now).is_empty()
        && housekeeping::warnings(asked, None, &nodes).is_empty()
    {
        return Ok(());
    }
    // One that cannot be had or read counts as none: it is no reason to let a policy pass, nor to stop what mends it.
    let in_force = match in_force {
        0 => None,
        version => fetch_from(session, client, Some(version))
            .await
            .and_then(|(_, policy)| Asked::signed(policy))
            .ok(),
    };
    for warning in housekeeping::warnings(asked, in_force.as_ref(), &nodes) {
        output.warn(warning);
    }
    // The server checks this too, but only after the policy is signed.
    let found = cut_off(named(asked), in_force.as_ref().map(named), &ports, now);
    if !found.is_empty() {
        let policy = asked.name.clone();
        refuse(
            "cuts-off-port",
            Failure::CutsOffPorts { policy, found },
            force,
            output,
        )?;
    }
    let Some(lifeline) = lifeline else {
        return Ok(());
    };
    let connection = lifeline.connection;
    let (taken, never) = lifeline.lacks(asked, in_force.as_ref());
    let node = nodes
        .iter()
        .find(|node| node.snid == lifeline.node.get())
        .map_or_else(|| lifeline.node.get().to_string(), |node| node.name.clone());
    let server = format!("port {} of {node}", connection.port);
    if !never.is_empty() {
        let reasons: Vec<_> = never.into_iter().map(|(reason, _)| reason).collect();
        output.note(&format!(
            "{} does not grant this SSH session, from {} to {server}, nor does the policy in force; it is not as it is \
             taken to be here, and nothing is refused for it:\n  {}",
            asked.name,
            connection.client,
            reasons.join("\n  ")
        ));
    }
    if taken.is_empty() {
        return Ok(());
    }
    let (reasons, rules): (Vec<_>, Vec<_>) = taken.into_iter().unzip();
    let failure = Failure::CutsOff {
        policy: asked.name.clone(),
        client: connection.client,
        server,
        reasons,
        rules: rules.into_iter().flatten().collect(),
    };
    refuse(
        "cuts-off-ssh",
        failure,
        force || has_to_be_confirmed,
        output,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A policy in which what `rules` says is all that is granted.
    fn asked(mode: &str, rules: &str) -> Asked {
        let text = format!(
            r#"<DSP xmlns="urn:dsi:dsp:1" mode="{mode}" default="deny"><contexts><context ScID="10" name="shop"/></contexts>
            <rules>{rules}</rules></DSP>"#
        );
        let document = dsp_schema::parse("new.xml", text.as_bytes()).unwrap();
        Asked::unsigned("new.xml", Vec::new(), document).unwrap()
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

    fn lifeline(connection: &str, scid: Option<u32>) -> Option<Lifeline> {
        let place = Place {
            scid,
            ..Place::default()
        };
        Lifeline::of(Connection::read(connection).unwrap(), &nodes(), place)
    }

    const FROM_OUTSIDE: &str = "198.51.100.7 40000 192.0.2.1 22";
    const FROM_COLBY: &str = "2001:db8::2 40000 192.0.2.1 22";
    const OUTSIDE_TO_22: &str = "<network_permission><source_ScID>outside</source_ScID><target_ScID>default</target_ScID>\
                                 <port>22</port><grant>connect</grant></network_permission>";

    fn lacks(connection: &str, scid: u32, rules: &str) -> Vec<Lack> {
        let lifeline = lifeline(connection, Some(scid)).unwrap();
        let (taken, never) = lifeline.lacks(&asked("enforcing", rules), None);
        assert_eq!(never, []);
        taken
    }

    #[test]
    fn what_the_policy_in_force_does_not_grant_either_is_not_taken() {
        let lifeline = lifeline(FROM_OUTSIDE, Some(2)).unwrap();
        let new = asked("enforcing", "");
        let counts = |new: &Asked, mode: &str, rules: &str| {
            let (taken, never) = lifeline.lacks(new, Some(&asked(mode, rules)));
            (taken.len(), never.len())
        };
        assert_eq!(counts(&new, "enforcing", ""), (0, 1));
        // The twins: it grants it, or refuses nothing.
        assert_eq!(counts(&new, "enforcing", OUTSIDE_TO_22), (1, 0));
        assert_eq!(counts(&new, "permissive", ""), (1, 0));
        // A label that the policy in force does not give: each is asked by its own.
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
    fn session_from_a_node_is_no_session_from_outside() {
        let among = "<network_permission><source_ScID>default</source_ScID><target_ScID>default</target_ScID>\
                     <grant>connect</grant></network_permission>";
        assert_eq!(lacks(FROM_COLBY, 2, among), []);
        assert_eq!(lacks(FROM_COLBY, 2, OUTSIDE_TO_22).len(), 1);
        assert_eq!(lacks(FROM_OUTSIDE, 2, among).len(), 1);
        // A tunnel's other end.
        assert_eq!(lacks("127.0.0.1 40000 192.0.2.1 22", 2, among), []);
        assert_eq!(
            lacks("::ffff:127.0.0.1 1 ::ffff:192.0.2.1 22", 2, "").len(),
            1
        );
        // A node that may not speak for the zone any more.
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
        // A port with a label of its own.
        let label = "<socket_label><protocol>tcp</protocol><port>22</port><new_ScID>shop</new_ScID></socket_label>";
        let labelled = lacks(FROM_OUTSIDE, 2, &format!("{OUTSIDE_TO_22}{label}"));
        assert_eq!(labelled.len(), 3, "{labelled:?}");
    }

    #[test]
    fn nothing_is_lacking_where_nothing_is_refused() {
        let permissive = asked("permissive", "");
        let zone = lifeline(FROM_OUTSIDE, Some(2)).unwrap();
        assert_eq!(zone.lacks(&permissive, None), (vec![], vec![]));
        // What no module tells is what it will be.
        let enforcing = asked("enforcing", "");
        assert_eq!(
            lifeline(FROM_OUTSIDE, None)
                .unwrap()
                .lacks(&enforcing, None)
                .0
                .len(),
            1
        );
        // Nothing cuts the management off, and the policy says nothing of what is no node.
        assert!(lifeline(FROM_OUTSIDE, Some(1)).is_none());
        assert!(lifeline("198.51.100.7 40000 203.0.113.1 22", Some(2)).is_none());
    }

    #[test]
    fn connection_is_what_sshd_tells() {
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
