// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Explains a denial: the subject and object, the reason, the deciding rule of the policy at that time, whether the newest
//! policy still denies it, and the narrowest rule that would allow it. That rule is tested against the policy.
//!
//! Where a fact is unknown, the explanation says so.

mod batch;
mod container;
mod file;
mod host;
mod program;
mod protocol;
mod report;
mod trial;

use std::{collections::BTreeMap, path::Path};

use dsi_engine::{Phase, Reason, text::escape_unprintable};
use dsp_schema::{
    Names,
    analysis::{
        Answer, Case, Finding, Obstacle, ProposalError, ProtocolQuestion, Question, Step, When,
    },
    policy::View,
};

use self::{
    batch::{Batch, Indexed},
    report::{Decision, End, ProposedRules, Why},
    trial::Access,
};
use crate::{
    event::{
        account::{RESERVED_PORT, reserving_rule},
        denial::Denial,
        query::{self, Query, asked, is_for_the_rules},
        reasons::meaning,
    },
    file_scan::FileScan,
    paths::machine::Machine,
    policy::NamedPolicy,
    text::endpoint,
    time::moment_ns,
};

pub use self::report::Explanation;

/// What is known about the cluster's policies and nodes.
#[derive(Default)]
pub struct Context {
    /// The newest policy, or the one to evaluate in its place.
    pub newest: Option<NamedPolicy>,
    /// The policies that audit events name, by version. An error says why that version is unavailable.
    pub versions: BTreeMap<u64, Result<NamedPolicy, String>>,
    /// What an administrator who is limited to zones may see of the policy that the event names.
    pub view: Option<View>,
    /// The names of the cluster's nodes, by SnID.
    pub nodes: BTreeMap<u32, String>,
    /// The current phase of each node, where known.
    pub phases: BTreeMap<u32, Phase>,
    /// The current time, in seconds since 1970.
    pub now: u64,
}

impl Context {
    /// The current time, and the current phase of a node.
    fn today(&self, node: u32) -> When {
        When {
            phase: self.phases.get(&node).copied(),
            time: Some(self.now),
            ..When::default()
        }
    }
}

/// Explains a denial.
pub fn explain_denial(refusal: Denial, policies: &Context) -> Explanation {
    let scan = FileScan::new(Path::new("/"));
    explain(refusal, &Batch::new(policies, Machine::new(&scan)))
}

/// Passes the explanation of each denial to `each`, until that fails. The time is that for the denials plus that for the
/// policies, and not their product.
pub fn explain_denials<E>(
    denials: &[Denial],
    policies: &Context,
    mut each: impl FnMut(Explanation) -> Result<(), E>,
) -> Result<(), E> {
    let scan = FileScan::new(Path::new("/"));
    let batch = Batch::new(policies, Machine::new(&scan));
    batch.test_rules(denials);
    denials
        .iter()
        .try_for_each(|denial| each(explain(denial.clone(), &batch)))
}

fn explain(refusal: Denial, batch: &Batch<'_>) -> Explanation {
    let policies = batch.context;
    let found = policies.versions.get(&refusal.policy_version);
    let by = found.and_then(|found| found.as_ref().ok());
    let newest = policies.newest.as_ref();
    // Use the names from the policy that made the decision, or from the newest policy if that one is unavailable.
    let names = by.or(newest).map(|asked| asked.policy.names());
    let names = names.or(policies.view.as_ref().map(|view| &view.names));
    let node = |snid: u32| {
        let named = names.and_then(|names| names.node(snid));
        let named = named.or_else(|| policies.nodes.get(&snid).map(String::as_str));
        named.map_or_else(|| snid.to_string(), str::to_owned)
    };
    let decided_on = match refusal.node_name.as_str() {
        "" => node(refusal.node_snid),
        name => name.to_owned(),
    };
    let reserving = |asked: &NamedPolicy| reserving_rule(&refusal, &asked.policy);
    let meaning = by
        .or(newest)
        .and_then(reserving)
        .map_or_else(|| meaning(&refusal), |_| RESERVED_PORT);
    let is_policy = is_for_the_rules(&refusal);
    let of_protocol = by.or(newest).filter(|_| is_policy);
    let of_protocol =
        of_protocol.and_then(|it| crate::event::protocol::question(&refusal, &it.policy));
    let question = asked(&refusal, by.map(|asked| &asked.policy));
    let question = question.filter(|_| is_policy && of_protocol.is_none());

    // The question about `bind` has no port, so its answer would contradict the event.
    let original = question
        .as_ref()
        .filter(|_| by.and_then(reserving).is_none());
    let (decided_by, remark) = match &policies.view {
        Some(view) => (viewed_decision(&refusal, view), None),
        None => original_decision(&refusal, batch, original, of_protocol),
    };
    let today = policies.today(refusal.node_snid);
    let (now, allow, no_rule) = match (&batch.newest, &question, &of_protocol) {
        (Some(Indexed { named: newest, .. }), ..) if let Some(rule) = reserving(newest) => {
            let rule = newest.policy.rule_in_words(rule, &newest.name);
            (
                None,
                None,
                Some(format!("{rule} gives the port to another zone")),
            )
        }
        (Some(indexed @ Indexed { named: newest, .. }), _, Some(asked)) => {
            let now = protocol::evaluate(indexed, asked, &today);
            let is_denied = now.as_ref().is_some_and(|now| !now.allowed);
            match is_denied
                .then(|| protocol::propose(indexed, batch, asked, refusal.node_snid))
                .transpose()
            {
                Ok(allow) => (now, allow, None),
                Err(error) => (now, None, Some(why_no_rule(newest, None, &error))),
            }
        }
        (Some(newest), None, _) if is_policy && refusal.is_file() => {
            let (now, proposed) = file::advise(&refusal, newest, &batch.machine, &today);
            match proposed.transpose() {
                Ok(allow) => (now, allow, None),
                Err(why) => (now, None, Some(why)),
            }
        }
        (Some(indexed @ Indexed { named: newest, .. }), Some(asked), _) => {
            let said = evaluate(newest, &asked.question, &today, &refusal);
            let by_name = || host::propose(indexed, batch, &asked.question, refusal.host()?);
            let proposed = || match refusal.is_association() {
                true => protocol::propose_association(indexed, batch, asked, &refusal)
                    .map_err(|error| why_no_rule(newest, None, &error)),
                false => by_name().map_or_else(|| propose(indexed, batch, asked, refusal.pid), Ok),
            };
            match (!said.allowed).then(proposed) {
                None => (Some(said), None, None),
                Some(Ok(allow)) => (Some(said), Some(allow), None),
                Some(Err(why)) => (Some(said), None, Some(why)),
            }
        }
        (Some(_), None, _) if is_policy => (
            None,
            None,
            Some("the policy language has no rule for this access".to_owned()),
        ),
        _ => (None, None, None),
    };
    let (who, whom) = ends(&refusal, names, node);
    let mut hints = container::hints(&refusal, by, newest);
    let question = question.filter(|_| !refusal.is_association());
    hints.extend(question.and_then(|it| host::hint(newest?, &it.question, &refusal)));
    Explanation {
        id: match refusal.id.as_str() {
            "" => "-".to_owned(),
            id => id.to_owned(),
        },
        time: moment_ns(refusal.time_unix_ns.into()),
        decided_on,
        verdict: match refusal.enforced {
            true => "refused",
            false if refusal.is_staged() => "told",
            false => "would-be-refused",
        },
        who,
        class: refusal.class.clone(),
        permission: refusal.permission.clone(),
        protocol: refusal.protocol.clone(),
        whom,
        reason: Why {
            name: refusal.reason.clone(),
            says: meaning.says,
            check: meaning.check,
            is_policy,
        },
        decided_by,
        remark,
        now,
        allow,
        no_rule,
        fix: program::fix(&refusal, newest.or(by)),
        hints,
        event: refusal,
    }
}

/// The rule that the kernel has named, as far as a limited administrator may see it.
fn viewed_decision(refusal: &Denial, view: &View) -> Option<Decision> {
    let rule = view
        .rules
        .get(&refusal.rule)
        .map_or("a rule of other zones", String::as_str);
    let policy = format!("policy {}", refusal.policy_version);
    (refusal.rule != 0).then(|| Decision {
        text: format!("{policy}: {rule}"),
        policy,
        mode: if refusal.enforced {
            "enforcing"
        } else {
            "permissive"
        },
        allowed: refusal.is_staged(),
        rule: None,
        is_reply: false,
        is_audited: false,
    })
}

/// The decision of the policy that the event names, and a remark if that policy is unavailable or disagrees with the
/// kernel.
fn original_decision(
    refusal: &Denial,
    batch: &Batch<'_>,
    question: Option<&Query>,
    of_protocol: Option<ProtocolQuestion>,
) -> (Option<Decision>, Option<String>) {
    let found = batch.context.versions.get(&refusal.policy_version);
    let mut remark = match (refusal.policy_version, found) {
        (_, Some(Err(why))) => Some(format!(
            "cannot show policy {}: {why}",
            refusal.policy_version
        )),
        (0, _) => Some("no policy was active".to_owned()),
        _ => None,
    };
    let mut decided_by = None;
    if let Some(indexed) = batch.versions.get(&refusal.policy_version) {
        let by = indexed.named;
        let then = When {
            phase: Phase::from_name(&refusal.phase),
            time: u64::try_from(refusal.time_unix_ns / 1_000_000_000)
                .ok()
                .filter(|time| *time > 0),
            ..When::default()
        };
        let of_file = crate::event::file::question(refusal).filter(|_| is_for_the_rules(refusal));
        let said = match (of_file, of_protocol) {
            (Some(question), _) => file::evaluate(indexed, &question, &then),
            (_, Some(question)) => protocol::evaluate(indexed, &question, &then),
            _ => question.map(|asked| evaluate(by, &asked.question, &then, refusal)),
        };
        let odd = |said: &Decision| odd(refusal, said).filter(|_| !refusal.is_staged());
        remark = remark.or_else(|| said.as_ref().and_then(odd));
        decided_by = match said {
            Some(said) if !said.allowed => Some(said),
            // If the analysis does not confirm the denial, report the kernel's decision, because the kernel had more
            // information than the policy analysis has.
            _ if refusal.rule != 0 => Some(Decision {
                policy: by.name.clone(),
                mode: by.policy.model().mode.name(),
                allowed: refusal.is_staged(),
                rule: by.rule(refusal.rule),
                text: by.policy.rule_in_words(refusal.rule, &by.name),
                is_reply: false,
                is_audited: false,
            }),
            _ => None,
        };
    }
    (decided_by, remark)
}

/// The narrowest rules with which a policy allows a query, or why there are none.
fn propose(
    indexed: &Indexed<'_>,
    batch: &Batch<'_>,
    asked: &Query,
    pid: u32,
) -> Result<ProposedRules, String> {
    let newest = indexed.named;
    let question = query::lasting(newest.policy.in_its_terms(&asked.question), pid)?;
    match batch.rules_for(indexed, Access::Plain(question)) {
        Ok(rules) => {
            let mut remarks: Vec<&str> = asked.taken_in(&question).into_iter().collect();
            remarks.extend(query::generalised(&question, &newest.policy));
            Ok(ProposedRules {
                policy: newest.name.clone(),
                zone: None,
                element: "",
                rules,
                remarks,
                warning: query::danger(&[question]),
            })
        }
        Err(error) => Err(why_no_rule(newest, Some(&asked.question), &error)),
    }
}

/// The subject and the object of a denial. `node` gives the name of a node.
fn ends(refusal: &Denial, names: Option<&Names>, node: impl Fn(u32) -> String) -> (End, End) {
    let end = |scid: u32, snid: u32, address: &str, port: u32, of: &'static str| End {
        scid,
        context: names.and_then(|names| names.zone(scid)),
        is_class: names.is_some_and(|names| names.class(scid).is_some()),
        node: (snid != 0).then(|| node(snid)),
        address: (!address.is_empty()).then(|| endpoint(address, port)),
        pid: None,
        binary: None,
        process: None,
        path: None,
        ask: None,
        of,
    };
    let mut who = end(
        refusal.sscid,
        refusal.ssnid,
        &refusal.source_address,
        refusal.source_port,
        "",
    );
    let mut whom = end(
        refusal.tscid,
        refusal.tsnid,
        &refusal.target_address,
        refusal.target_port,
        match refusal.class.as_str() {
            _ if refusal.is_file() => file::relation(refusal),
            "socket" => "sockets of ",
            "process" => "processes of ",
            "transition" if refusal.cause() == Some(Reason::UnverifiedProgram) => "",
            "transition" if refusal.permission == "set_user" => "",
            _ if refusal.cause() == Some(Reason::UnclassifiedContainer) => {
                "a container's first program, in "
            }
            "transition" => "a binary labelled ",
            _ => "",
        },
    );
    if refusal.class == "system" {
        whom.context = Some("the machine".to_owned());
    }
    if refusal.is_file() && refusal.tscid == 0 {
        whom.context = None;
    }
    whom.path = Some(refusal.path.clone()).filter(|path| !path.is_empty());
    if refusal.is_arrival() {
        who.ask = ask(refusal, &who, refusal.source_port);
        whom.ask = ask(refusal, &whom, refusal.target_port);
    } else if refusal.pid != 0 {
        who.pid = Some(refusal.pid);
        who.binary = Some(refusal.comm.clone());
    }
    for (end, process) in [
        (&mut who, &refusal.source_process),
        (&mut whom, &refusal.target_process),
    ] {
        if let Some(process) = process {
            (end.pid, end.binary) = (Some(process.pid), Some(process.comm.clone()));
            (end.process, end.ask) = (Some(process.clone()), None);
        }
    }
    (who, whom)
}

/// Evaluates a query under a policy at the given time and phase.
fn evaluate(asked: &NamedPolicy, question: &Question, when: &When, refusal: &Denial) -> Decision {
    let alone = *question;
    let question = &query::in_terms_of(&asked.policy, refusal, question);
    let answer: Answer = query::answer(&asked.policy, refusal, question, when);
    let allowed = answer.goes_ahead();
    let is_reply = allowed
        && alone != *question
        && !query::answer(&asked.policy, refusal, &alone, when).goes_ahead();
    let decides = |case: &Case| {
        let refused = case.findings.iter().find(|finding| !finding.is_allowed());
        let permission =
            |finding: &&Finding| matches!(finding.step, Step::Permission | Step::Transition);
        refused
            .or_else(|| case.findings.iter().find(permission))
            .or(case.findings.first())
            .copied()
    };
    // The policy's answer lists the allowed cases before the denied ones.
    let finding = match allowed {
        true => answer.cases.first().and_then(decides),
        false => answer.cases.last().and_then(decides),
    };
    Decision {
        policy: asked.name.clone(),
        mode: asked.policy.model().mode.name(),
        allowed,
        is_reply,
        is_audited: false,
        rule: finding.and_then(|finding| asked.rule(finding.rule)),
        text: finding.map_or_else(String::new, |finding| {
            asked.policy.in_words(question, &finding, &asked.name)
        }),
    }
}

fn is_metadata_service(refusal: &Denial) -> bool {
    let remote = refusal
        .target_address
        .parse()
        .map(|address| dsi_engine::Remote {
            address: dsi_engine::outside::Address::of(address),
            port: refusal.target_port as u16,
            own_port: 0,
        });
    refusal.protocol == "tcp" && remote.is_ok_and(|it| it.is_metadata_service())
}

/// A remark on the likely cause if the policy allows an access that the kernel denied.
fn odd(refusal: &Denial, said: &Decision) -> Option<String> {
    if !said.allowed {
        return None;
    }
    let why = match (refusal.hook.as_str(), refusal.rule) {
        _ if is_metadata_service(refusal) => &format!(
            "the node has joined by its cloud identity, so only a rule with to=\"{}\" opens its metadata service; the \
             zone could then pose as the node",
            refusal.target_address
        ),
        _ if refusal.lacks_peer_zone() => {
            "the node does not know the zone at the other end, and no rule lets this zone use SCTP with another"
        }
        _ if said.is_reply => {
            "the policy allows only replies, and this is not a reply to a recent datagram from that socket"
        }
        _ if refusal.host().is_some() => {
            "the address had expired, or smd had not loaded it yet; see dns-lost and host-timeouts in `dsictl status --local`"
        }
        ("socket_sock_rcv_skb", _) => {
            "the socket and the process that owns it are in different zones, and the process's zone is not allowed \
             this access"
        }
        _ if refusal.is_file() => {
            "a mount or a symbolic link gives the file another path, to which other rules apply"
        }
        ("local_out", 0) => {
            "several zones share the socket, so the packet's zone could not be determined"
        }
        _ => "the kernel used information that the event does not record",
    };
    Some(format!(
        "{} allows the access in the event ({}), but it was denied: {why}",
        said.policy, said.text
    ))
}

/// Explains why no rule can be proposed, and names the rule that prevents it.
fn why_no_rule(asked: &NamedPolicy, question: Option<&Question>, error: &ProposalError) -> String {
    match error {
        ProposalError::Obstacle(Obstacle::OfSome) => {
            let names = asked.policy.names();
            let whom = match question {
                Some(Question::Execute { parent, binary, .. }) => format!(
                    "{} execute {}",
                    names.spell_context(parent.0),
                    names.spell_context(binary.0)
                ),
                _ => String::new(),
            };
            format!("{error}; `dsictl policy can {whom} --unit UNIT` proposes one for a unit")
        }
        ProposalError::Obstacle(Obstacle::Denied { rule }) => format!(
            "a deny overrides every grant, so remove or narrow {}",
            asked.policy.rule_in_words(*rule, &asked.name)
        ),
        ProposalError::Obstacle(Obstacle::Undeclared { scid }) => format!(
            "{} declares no zone with ScID {scid}; declare it first",
            asked.name
        ),
        other => other.to_string(),
    }
}

/// A hint on how to find the process at one end of a denial.
fn ask(refusal: &Denial, end: &End, port: u32) -> Option<String> {
    let node = end.node.as_ref()?;
    let flag = match refusal.protocol.as_str() {
        "tcp" => 't',
        "udp" => 'u',
        "sctp" if port != 0 => 'S',
        _ => return Some(format!("`dsictl ps` on {}", escape_unprintable(node))),
    };
    Some(format!(
        "`ss -an{flag}p 'sport = :{port}'` on {} while it runs",
        escape_unprintable(node)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only node 1 may host the zone `shop`, which serves port 443 to all but one network. Rules are numbered in order.
    const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <contexts><context ScID="10" name="shop"/><context ScID="20" name="till"/></contexts>
  <nodes><node SnID="1" name="munster"/></nodes>
  <rules>
    <hosting><SnID>munster</SnID><ScID>shop</ScID></hosting>
    <network_permission id="banned"><source_ScID>outside</source_ScID><target_ScID>shop</target_ScID><address>198.51.100.0/24</address><deny>connect send</deny></network_permission>
    <network_permission id="door"><source_ScID>outside</source_ScID><target_ScID>shop</target_ScID><port>443</port><grant>connect</grant></network_permission>
  </rules>
</DSP>
"#;

    fn explain_by(policy: &str, refusal: Denial) -> Explanation {
        let asked = || {
            let document = dsp_schema::Policy::parse("policy 3", policy.as_bytes()).unwrap();
            NamedPolicy {
                name: "policy 3".to_owned(),
                source: policy.as_bytes().to_vec(),
                policy: dsp_schema::analysis::Compiled::of(document).unwrap(),
            }
        };
        let policies = Context {
            newest: Some(asked()),
            view: None,
            versions: BTreeMap::from([(3, Ok(asked()))]),
            nodes: BTreeMap::from([(2, "colby".to_owned())]),
            phases: BTreeMap::new(),
            now: 0,
        };
        explain_denial(refusal, &policies)
    }

    fn refusal(class: &str, permission: &str, reason: &str) -> Denial {
        Denial {
            id: "1-0badcafe-5".into(),
            node_snid: 1,
            enforced: true,
            reason: reason.into(),
            class: class.into(),
            permission: permission.into(),
            sscid: 20,
            ssnid: 2,
            tscid: 10,
            tsnid: 1,
            policy_version: 3,
            pid: 42,
            comm: "sh".into(),
            hook: "somewhere".into(),
            ..Denial::default()
        }
    }

    fn packet(
        permission: &str,
        reason: &str,
        protocol: &str,
        from: (&str, u32),
        to: (&str, u32),
    ) -> Denial {
        Denial {
            protocol: protocol.into(),
            source_address: from.0.into(),
            source_port: from.1,
            target_address: to.0.into(),
            target_port: to.1,
            pid: 0,
            hook: "socket_sock_rcv_skb".into(),
            ..refusal("network", permission, reason)
        }
    }

    fn from_outside(refusal: Denial) -> Denial {
        Denial {
            sscid: u32::MAX,
            ssnid: 0,
            ..refusal
        }
    }

    fn text(explained: &Explanation) -> String {
        let mut out = Vec::new();
        explained.write_text(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn every_reason_of_every_kind_is_explained() {
        for reason in Reason::ALL {
            for (class, permission) in [
                ("socket", "bind"),
                ("network", "send"),
                ("network", "connect"),
                ("network", "multicast"),
                ("transition", "execute"),
                ("process", "signal"),
                ("process", "use_credentials"),
                ("system", "bpf"),
            ] {
                let of_zone = refusal(class, permission, reason.name());
                let mut outside = from_outside(packet(
                    permission,
                    reason.name(),
                    "udp",
                    ("192.0.2.7", 1),
                    ("10.0.0.1", 2),
                ));
                outside.class = class.into();
                for refusal in [of_zone, outside] {
                    if class != "network" && refusal.sscid == u32::MAX {
                        continue;
                    }
                    let explained = explain_by(POLICY, refusal.clone());
                    let text = text(&explained);
                    assert!(text.contains(&format!("[{}]", reason.name())), "{text}");
                    let rules = is_for_the_rules(&refusal);
                    assert_eq!(explained.reason.is_policy, rules, "{text}");
                    // A denial that the rules caused gets a proposed rule, or a reason why there is none. Other
                    // denials get neither.
                    let answered = explained.allow.is_some() || explained.no_rule.is_some();
                    let passes = explained.now.as_ref().is_some_and(|now| now.allowed);
                    assert_eq!(answered || passes, rules, "{text}");
                    let check = explained.reason.check.is_some();
                    assert!(rules || check || *reason == Reason::None, "{text}");
                    serde_json::to_string(&explained).unwrap();
                }
            }
        }
        let lost = Denial {
            reason: "lost".into(),
            suppressed: 9,
            ..Denial::default()
        };
        let explained = explain_by(POLICY, lost);
        assert!(explained.allow.is_none() && text(&explained).contains("not a denial"));
    }

    #[test]
    fn a_port_of_a_zone_is_opened_to_one_address_and_no_further() {
        let explained = explain_by(
            POLICY,
            from_outside(packet(
                "connect",
                "no-label",
                "tcp",
                ("192.0.2.7", 40000),
                ("10.0.0.1", 22),
            )),
        );
        let allow = explained.allow.as_ref().unwrap();
        assert_eq!(
            allow.rules,
            [
                "<network_permission><source_ScID>outside</source_ScID><target_ScID>shop</target_ScID>\
              <target_SnID>munster</target_SnID><address>192.0.2.7</address><port>22</port><grant>connect</grant>\
              </network_permission>"
            ]
        );
        assert_eq!(allow.remarks, [""; 0]);
        assert!(explained.who.ask.is_none() && explained.whom.ask.is_some());
    }

    #[test]
    fn rule_that_is_broader_than_the_access_gets_a_remark() {
        let ping = Denial {
            sscid: 20,
            tscid: u32::MAX,
            tsnid: 0,
            ..packet(
                "send",
                "no-permission",
                "icmp",
                ("10.0.0.2", 0),
                ("192.0.2.7", 0),
            )
        };
        let allow = explain_by(POLICY, ping).allow.unwrap();
        assert!(!allow.rules[0].contains("<port>"), "{:?}", allow.rules);
        assert!(
            allow.remarks[0].contains("every port"),
            "{:?}",
            allow.remarks
        );

        let answer = from_outside(packet(
            "send",
            "no-label",
            "udp",
            ("192.0.2.53", 53),
            ("10.0.0.1", 40000),
        ));
        let allow = explain_by(POLICY, answer).allow.unwrap();
        assert!(
            allow.rules[0].contains("<source_ScID>shop</source_ScID>")
                && allow.rules[0].contains("<port>53</port><grant>receive</grant>"),
            "{:?}",
            allow.rules
        );
        assert_eq!(
            allow.remarks.len(),
            2,
            "an answer, and to every port: {:?}",
            allow.remarks
        );
    }

    #[test]
    fn a_deny_is_named_with_its_place_and_no_rule_is_proposed() {
        let mut banned = from_outside(packet(
            "connect",
            "denied-by-rule",
            "tcp",
            ("198.51.100.7", 40000),
            ("10.0.0.1", 443),
        ));
        banned.rule = 2;
        let explained = explain_by(POLICY, banned);
        let text = text(&explained);
        assert!(
            text.contains("rule   policy 3: denied by network_permission \"banned\" (policy 3:6)"),
            "{text}"
        );
        assert!(
            text.contains(
                "no rule can be proposed: a deny overrides every grant, so remove or narrow network_permission \
                 \"banned\""
            ),
            "{text}"
        );
        assert!(explained.allow.is_none());
    }

    #[test]
    fn hosting_rule_is_proposed_for_a_node_that_may_not_host_the_zone() {
        let mut claims = packet(
            "send",
            "not-hosted",
            "udp",
            ("10.0.0.2", 1),
            ("10.0.0.1", 2),
        );
        (claims.sscid, claims.tscid) = (10, 20);
        let explained = explain_by(POLICY, claims);
        let allow = explained.allow.as_ref().unwrap();
        assert_eq!(
            allow.rules[0],
            "<hosting><SnID>2</SnID><ScID>shop</ScID></hosting>"
        );
        assert_eq!(
            allow.rules.len(),
            2,
            "it may not send either: {:?}",
            allow.rules
        );
        assert!(explained.reason.check.is_some());
    }

    #[test]
    fn denial_that_the_rules_allow_gets_a_remark() {
        let mut owned = from_outside(packet(
            "connect",
            "no-label",
            "tcp",
            ("192.0.2.7", 40000),
            ("10.0.0.1", 443),
        ));
        owned.enforced = false;
        let explained = explain_by(POLICY, owned);
        let remark = explained.remark.as_ref().unwrap();
        assert!(
            remark.contains("the socket and the process that owns it"),
            "{remark}"
        );
        let text = text(&explained);
        assert!(
            text.contains("would be denied (only logged) on node munster"),
            "{text}"
        );
    }

    #[test]
    fn general_transition_is_not_proposed_beside_a_specific_one() {
        let mut executed = refusal("transition", "execute", "no-transition");
        let of_some = "<transition unit=\"shop.service\"><parent_ScID>till</parent_ScID><binary_ScID>shop</binary_ScID>\
                       <new_ScID>shop</new_ScID></transition></rules>";
        let policy = POLICY.replacen("</rules>", of_some, 1);
        let explained = explain_by(&policy, executed.clone());
        assert!(explained.allow.is_none());
        let why = explained.no_rule.unwrap();
        assert!(why.contains("unit, cgroup or user of the process"), "{why}");
        assert!(
            why.contains("`dsictl policy can till execute shop --unit UNIT`"),
            "{why}"
        );
        // Control case: the policy has no transition from the parent zone `default`, so a transition is proposed.
        executed.sscid = 2;
        let allow = explain_by(&policy, executed).allow.unwrap();
        assert!(
            allow.rules[0].starts_with("<transition><parent_ScID>default<"),
            "{:?}",
            allow.rules
        );
    }

    #[test]
    fn setting_the_clock_is_proposed_although_administer_is_denied() {
        let clock = refusal("system", "set_time", "denied-by-rule");
        let denied = |list: &str| {
            let rule = format!(
                "<system_permission><source_ScID>till</source_ScID>{list}</system_permission></rules>"
            );
            explain_by(&POLICY.replacen("</rules>", &rule, 1), clock.clone())
        };
        let allow = denied("<deny>sys_admin</deny>").allow.unwrap();
        assert!(
            allow.rules[0].contains("<grant>set_time</grant>"),
            "{:?}",
            allow.rules
        );
        for list in ["<deny>set_time</deny>", ""] {
            let explained = denied(list);
            assert!(explained.allow.is_none(), "{list}");
            let why = explained.no_rule.unwrap();
            assert!(why.contains("a deny overrides every grant"), "{why}");
        }
    }

    #[test]
    fn zones_that_are_not_declared_any_more_are_to_be_declared_first() {
        let mut other = refusal("process", "signal", "no-permission");
        other.tscid = 77;
        let explained = explain_by(POLICY, other);
        let why = explained.no_rule.unwrap();
        assert!(why.contains("declares no zone with ScID 77"), "{why}");
    }
}
