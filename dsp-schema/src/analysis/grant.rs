// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The narrowest rule that allows what a question asks, or the reason why no rule can. The rule covers one permission
//! and only the given nodes, address and port, as far as the language can express that. A policy that uses the short
//! form gets an `<allow>` where possible.

use super::allow::{self, Traffic};
use super::answer::{Answer, Finding, Step};
use super::compiled::Compiled;
use super::operation::Operation;
use super::paths::WORKLOAD_SOCKET;
use super::question::{End, Question};
use crate::policy::{KernelRight, ProcessFilter, is_of_init};
use crate::text::attribute;
use dsi_engine::instance::ANY_USER;
use dsi_engine::{NetworkPermission, Reason, ScId, SnId, SystemPermission};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// A proposed rule that grants an access. Rules of the same kind with the same source and target can be merged.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Grant {
    element: &'static str,
    /// The rule's elements before the list of permissions, with their text. For an `<allow>`, the attributes `from` and
    /// `to`.
    ends: Vec<(&'static str, String)>,
    permissions: BTreeSet<&'static str>,
    /// For a transition, the processes that it applies to.
    whose: ProcessFilter,
    /// For an `<allow>`, the ports or AF_UNIX sockets that it covers.
    traffic: Option<Traffic>,
}

/// Why adding a rule cannot allow an access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// A rule denies the access, and a deny overrides every grant.
    #[error("rule {rule} denies it, and a deny overrides every grant")]
    Denied {
        /// Number of the rule.
        rule: u32,
    },
    /// Both ends are accounts of the same `<accounts>`.
    #[error(
        "no rule can allow traffic between accounts; to give a user further rules, select them in a <zone>"
    )]
    BetweenAccounts,
    /// No rule can name the source or the target.
    #[error("no rule can name ScID {scid}")]
    Reserved {
        /// The ScID of the kernel, of management or of an account.
        scid: ScId,
    },
    /// The document does not declare the source or the target.
    #[error("ScID {scid} is not declared in <contexts>")]
    Undeclared {
        /// The undeclared ScID.
        scid: ScId,
    },
    /// The answer depends on the process's unit, cgroup or user, which the question does not give.
    #[error(
        "it depends on the unit, cgroup or user of the process, and a transition without one would apply to every \
         process"
    )]
    OfSome,
    /// The access is denied for another reason than a missing grant.
    #[error("it is denied as `{}`, which adding a rule cannot fix", .reason.name())]
    NotForWantOfARule {
        /// The reason that the engine gives.
        reason: Reason,
    },
}

impl Grant {
    /// The rule as XML. `prefix` goes before each name, as in `dsp:`.
    pub fn xml(&self, prefix: &str, comment: Option<&str>) -> String {
        let element = self.element;
        let mut xml = format!("<{prefix}{element}");
        if let Some(traffic) = &self.traffic {
            let comment = comment.map(|text| ("comment", text.to_owned()));
            let ends = self.ends.iter().cloned();
            for (name, value) in ends.chain(traffic.attributes()).chain(comment) {
                xml += &format!(" {name}=\"{}\"", attribute(&value));
            }
            return xml + "/>";
        }
        let name = match self.whose.name.starts_with('/') {
            true => "cgroup",
            false => "unit",
        };
        if !self.whose.name.is_empty() {
            xml += &format!(" {name}=\"{}\"", attribute(&self.whose.name));
        }
        if self.whose.user != ANY_USER {
            xml += &format!(" user=\"{}\"", self.whose.user);
        }
        if let Some(comment) = comment {
            xml += &format!(" comment=\"{}\"", attribute(comment));
        }
        xml.push('>');
        for (name, text) in &self.ends {
            xml += &format!("<{prefix}{name}>{text}</{prefix}{name}>");
        }
        if !self.permissions.is_empty() {
            let list: Vec<&str> = self.permissions.iter().copied().collect();
            xml += &format!("<{prefix}grant>{}</{prefix}grant>", list.join(" "));
        }
        xml + &format!("</{prefix}{element}>")
    }

    /// Whether the rule is an `<allow>`, which belongs outside `<rules>`.
    pub fn is_short(&self) -> bool {
        self.traffic.is_some()
    }

    fn new(element: &'static str, ends: Vec<(&'static str, String)>) -> Self {
        Self {
            element,
            ends,
            permissions: BTreeSet::new(),
            whose: ProcessFilter::ANY,
            traffic: None,
        }
    }

    /// Merges in the permissions, ports or paths of another rule with the same ends. Returns whether the rules could be
    /// merged.
    pub fn unite(&mut self, other: &Self) -> bool {
        let same =
            (self.element, &self.ends, &self.whose) == (other.element, &other.ends, &other.whose);
        match (&mut self.traffic, &other.traffic) {
            _ if !same => false,
            (Some(traffic), Some(more)) => traffic.unite(more),
            _ => {
                self.permissions.extend(&other.permissions);
                true
            }
        }
    }
}

/// An address, or a network, as rules spell it.
fn network((address, bits): (IpAddr, u8)) -> String {
    match bits == if address.is_ipv4() { 32 } else { 128 } {
        true => address.to_string(),
        false => format!("{address}/{bits}"),
    }
}

/// The port range of packets that have no port.
const NO_PORT: (u16, u16) = (0, 0);

impl Question {
    /// Widens the question to what a long-form rule can express. Such a rule names no source port and not port 0, and
    /// cannot grant replies or `chroot` alone.
    #[must_use]
    pub fn widened_to_rule(mut self) -> Self {
        let turned = self.is_turned();
        if let Self::Permission {
            deed,
            receive,
            source,
            target,
        } = &mut self
        {
            *receive |= *deed == Operation::Reply;
            *deed = deed.follows().map_or(*deed, |(general, _)| general);
            let (from, to) = if turned {
                (target, source)
            } else {
                (source, target)
            };
            from.ports = None;
            to.ports = to.ports.filter(|ports| *ports != NO_PORT);
        }
        self
    }

    /// Whether a datagram is granted by the permission to receive. The sender is then the rule's target.
    pub(super) fn is_turned(&self) -> bool {
        match self {
            Self::Permission {
                deed: Operation::Reply,
                ..
            } => true,
            Self::Permission {
                deed: Operation::Datagram,
                receive,
                source,
                target,
            } => {
                // A rule names only its target's port, so a question with only a source port needs the permission to
                // receive.
                *receive || (source.ports.is_some() && target.ports.is_none())
            }
            _ => false,
        }
    }
}

impl Compiled {
    /// The question about a denial, in the terms that this policy uses.
    ///
    /// In the short form, a question about the permission to receive is about a reply. A policy that older modules can
    /// enforce has neither ports between zones nor paths, and rules that are proposed for it must not add any.
    pub fn in_its_terms(&self, question: &Question) -> Question {
        let is_old = !self.short_form && !self.meta.has_port_rules();
        match *question {
            Question::Permission {
                deed: Operation::Datagram,
                receive: true,
                source,
                target,
            } if self.short_form => Question::Permission {
                deed: Operation::Reply,
                receive: false,
                source,
                target,
            },
            Question::Permission {
                deed,
                source,
                target,
                ..
            } if is_old && source.scid != ScId::OUTSIDE && target.scid != ScId::OUTSIDE => {
                Question::Permission {
                    deed,
                    receive: false,
                    source: End::of(source.scid, source.node),
                    target: End::of(target.scid, target.node),
                }
            }
            // The manager's identity socket keeps its path, because only kernel modules that support socket paths have
            // that socket.
            Question::Unix {
                permission,
                source,
                target,
                path,
            } if !self.short_form && path.as_str() != WORKLOAD_SOCKET => Question::Permission {
                deed: Operation::Process(permission),
                receive: false,
                source,
                target: End::of(target, SnId::NONE),
            },
            question => question,
        }
    }

    /// The access that the narrowest rule for a question covers, in the form that this policy uses.
    pub fn narrowest(&self, question: &Question) -> Question {
        self.short(question)
            .unwrap_or_else(|| question.widened_to_rule())
    }

    /// The access that an `<allow>` for a question covers, if the short form is used. Only the short form can name a path
    /// or an interface.
    fn short(&self, question: &Question) -> Option<Question> {
        let is_short = match allow::kernel_right(question) {
            Some(KernelRight::Interface(_)) => true,
            Some(_) => self.short_form && self.meta.has_safe_defaults(),
            None => self.short_form || question.path().is_some(),
        };
        allow::narrowest(question).filter(|_| is_short)
    }

    /// The XML of a rule that would allow an access which no rule grants.
    pub fn remedy(&self, question: &Question) -> Option<String> {
        self.grant(question).ok().map(|grant| grant.xml("", None))
    }

    /// Like [`Self::remedy`], with a transition limited to the processes in `whose`. `None` if no transition can name them.
    pub fn remedy_of(&self, question: &Question, whose: &ProcessFilter) -> Option<String> {
        if is_of_init(&whose.name) {
            return None;
        }
        let grant = self.grant(question).ok()?;
        let whose = whose.clone();
        Some(Grant { whose, ..grant }.xml("", None))
    }

    /// The rule that would allow an access, in a form that can be merged with others.
    ///
    /// # Errors
    /// No rule can name the source or the target.
    pub fn grant(&self, question: &Question) -> Result<Grant, Obstacle> {
        let zone = |scid| self.zone_in_rule(scid);

        let short = self.short(question);
        let allow =
            |question: &Question, from: &End, to: &End| self.allow(Traffic::of(question), from, to);
        match short.as_ref().unwrap_or(question) {
            Question::Execute {
                parent,
                binary,
                becomes,
            } => {
                // The rule would apply to a label, or lead into a zone, that no file or process has.
                let mut zones = [*binary].into_iter().chain(*becomes);
                if let Some(scid) = zones.find(|it| self.is_of_accounts(*it)) {
                    return Err(Obstacle::Reserved { scid });
                }
                let ends = vec![
                    ("parent_ScID", zone(*parent)?),
                    ("binary_ScID", zone(*binary)?),
                    ("new_ScID", zone(becomes.unwrap_or(*binary))?),
                ];
                Ok(Grant::new("transition", ends))
            }
            Question::Host { node: snid, scid } => {
                let ends = vec![
                    ("SnID", self.node_in_rule(snid.get())),
                    ("ScID", zone(*scid)?),
                ];
                Ok(Grant::new("hosting", ends))
            }
            // A workload is part of its `<zone>`, not a rule that can be added.
            Question::Start { .. } => Err(Obstacle::OfSome),
            question @ Question::Unix { source, target, .. } => {
                allow(question, source, &End::of(*target, SnId::NONE))
            }
            question @ Question::Permission { source, .. }
                if short.is_some() && allow::kernel_right(question).is_some() =>
            {
                Ok(Grant {
                    traffic: Some(Traffic::of(question)),
                    ..Grant::new("allow", vec![("from", zone(source.scid)?)])
                })
            }
            question @ Question::Permission { source, target, .. } if short.is_some() => {
                allow(question, source, target)
            }
            Question::Permission {
                deed,
                source,
                target,
                ..
            } => self.long_form_grant(*deed, source, target, question.is_turned()),
        }
    }

    /// The `<allow>` for some traffic between two ends.
    pub(super) fn allow(&self, traffic: Traffic, from: &End, to: &End) -> Result<Grant, Obstacle> {
        let [client, server] = [from, to].map(|end| self.policy().class_of(end.scid));
        if client == server && self.is_of_accounts(client) {
            return Err(Obstacle::BetweenAccounts);
        }
        let peer = |end: &End| match end.network {
            Some(addresses) => Ok(network(addresses)),
            None => self.zone_in_rule(end.scid),
        };
        Ok(Grant {
            traffic: Some(traffic),
            ..Grant::new("allow", vec![("from", peer(from)?), ("to", peer(to)?)])
        })
    }

    /// The long-form rule that grants an operation. If `turned`, it is the target's `receive`.
    fn long_form_grant(
        &self,
        deed: Operation,
        source: &End,
        target: &End,
        turned: bool,
    ) -> Result<Grant, Obstacle> {
        let deed = deed.follows().map_or(deed, |(general, _)| general);
        let (from, to) = if turned {
            (target, source)
        } else {
            (source, target)
        };
        let mut ends = vec![("source_ScID", self.zone_in_rule(from.scid)?)];
        let place = |end: &End| (!end.node.is_none()).then(|| self.node_in_rule(end.node.get()));
        ends.extend(place(from).map(|name| ("source_SnID", name)));
        if !deed.is_system() {
            ends.push(("target_ScID", self.zone_in_rule(to.scid)?));
        }
        ends.extend(place(to).map(|name| ("target_SnID", name)));
        ends.extend(
            from.network
                .or(to.network)
                .map(|at| ("address", network(at))),
        );
        if let Some((first, last)) = to.ports {
            ends.push((
                "port",
                match first == last {
                    true => first.to_string(),
                    false => format!("{first}-{last}"),
                },
            ));
        }
        let element = match deed {
            Operation::Socket(_) => "socket_permission",
            Operation::Process(_) => "process_permission",
            deed if deed.is_system() => "system_permission",
            _ => "network_permission",
        };
        Ok(Grant {
            permissions: BTreeSet::from([match turned {
                true => NetworkPermission::Receive.name(),
                false => deed.permission(),
            }]),
            ..Grant::new(element, ends)
        })
    }

    /// How a rule refers to a zone. For an account, it names the class.
    fn zone_in_rule(&self, scid: ScId) -> Result<String, Obstacle> {
        match self.policy().class_of(scid) {
            ScId::KERNEL | ScId::MANAGEMENT => Err(Obstacle::Reserved { scid }),
            scid if self.names().declares(scid.0) => Ok(self.names().spell_context(scid.0)),
            scid => Err(Obstacle::Undeclared { scid }),
        }
    }

    /// How a rule refers to a node.
    fn node_in_rule(&self, snid: u32) -> String {
        match self.names().node(snid) {
            Some(name) => name.to_owned(),
            None => snid.to_string(),
        }
    }

    /// The rules that the access still needs, each with the question that it answers. Staged grants do not count. The
    /// list is empty if enforced rules allow the access.
    ///
    /// # Errors
    /// The obstacle to allowing the access; a rule that denies it is reported first.
    pub fn missing(&self, question: &Question) -> Result<Vec<(Grant, Question)>, Obstacle> {
        if let (
            Question::Permission {
                deed: Operation::Reply,
                ..
            },
            Some(request),
        ) = (question, self.short(question))
            && let Err(denied @ Obstacle::Denied { .. }) = self.missing(&request)
            && !self.answer(question).goes_ahead()
        {
            return Err(denied);
        }
        self.missing_in(question, self.answer(question))
    }

    /// The same, given the answer to the question.
    pub(super) fn missing_in(
        &self,
        question: &Question,
        answer: Answer,
    ) -> Result<Vec<(Grant, Question)>, Obstacle> {
        let mut refused: BTreeSet<(Step, Reason, u32)> = BTreeSet::new();
        for case in answer.cases {
            let lacks = |f: &&Finding| !f.is_allowed() || f.reason == Reason::StagedGrant;
            let findings = case.findings.iter().filter(lacks);
            refused.extend(findings.map(|f| (f.step, f.reason, f.rule)));
        }
        let mut rules = Vec::new();
        for (step, reason, rule) in refused {
            let asked = match (step, reason, question) {
                (_, Reason::DeniedByRule, Question::Permission { deed, .. })
                    if *deed == Operation::System(SystemPermission::SetTime)
                        && !self.denies_the_clock(rule) =>
                {
                    self.narrowest(question)
                }
                (_, Reason::DeniedByRule, _) if self.is_accounts_rule(rule) => {
                    return Err(Obstacle::BetweenAccounts);
                }
                (_, Reason::DeniedByRule, _) => return Err(Obstacle::Denied { rule }),
                (
                    Step::SourceHosting,
                    Reason::NotHosted,
                    Question::Permission { source, .. } | Question::Unix { source, .. },
                ) => Question::Host {
                    node: source.node,
                    scid: source.scid,
                },
                (Step::TargetHosting, Reason::NotHosted, Question::Permission { target, .. }) => {
                    Question::Host {
                        node: target.node,
                        scid: target.scid,
                    }
                }
                (_, Reason::NotHosted, _)
                | (Step::Permission, Reason::NoPermission | Reason::StagedGrant, _) => {
                    self.narrowest(question)
                }
                (Step::Transition, ..) if self.depends_on_job(question) => {
                    return Err(Obstacle::OfSome);
                }
                (Step::Transition, Reason::NoTransition, _) if rule == 0 => *question,
                // A rule already moves the process to another zone, and a second transition would contradict it.
                (Step::Transition, Reason::NoTransition, _) => {
                    return Err(Obstacle::Denied { rule });
                }
                _ => return Err(Obstacle::NotForWantOfARule { reason }),
            };
            rules.push((self.grant(&asked)?, asked));
        }
        Ok(rules)
    }

    /// Whether a rule explicitly denies setting the clock. A rule that denies only `sys_admin` does so only while no
    /// rule names `set_time`.
    fn denies_the_clock(&self, rule: u32) -> bool {
        let denied = self
            .model
            .rule(rule)
            .map(|it| it.body.system_permissions().deny);
        denied.is_some_and(|bits| bits & SystemPermission::SetTime.bit() != 0)
    }
}
