// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the subject and object of a question, and assembles it from its parts.

use super::clauses::Clauses;
use super::tokens::part;
use super::verb::Verb;
use crate::analysis::compiled::Compiled;
use crate::analysis::operation::Operation;
use crate::analysis::paths::SocketPath;
use crate::analysis::question::{End, Program, Question, When};
use crate::diagnostics::{Problem, nearest, shown};
use crate::parse::{Reader, Value, Zone};
use crate::policy::is_program_path;
use dsi_engine::{ScId, SnId};
use std::ops::Range;

impl Reader<'_> {
    /// Parses one question, or one for each permission class that has the named permission. `end` is where a missing
    /// word is reported.
    pub(crate) fn question(
        &mut self,
        policy: &Compiled,
        words: &[Value],
        end: Range<usize>,
    ) -> Option<(Vec<Question>, When)> {
        let Some(subject) = words.first() else {
            return self.none(Problem::missing_part("subject"), end);
        };
        let Some(permission) = words.get(1) else {
            return self.none(Problem::missing_part("permission"), end);
        };
        let Some(verbs) = self.verbs(permission, subject, words.get(2)) else {
            // The permission is invalid, but the question's subject and object are still checked as far as possible.
            if nearest(&permission.text, ["host"].into_iter()).is_none() {
                let any = [Verb::Operation(Operation::Datagram)];
                self.end(subject, "subject", &any);
                if let Some(object) = words.get(2) {
                    self.end(object, "object", &any);
                }
                self.tail(words.get(3..).unwrap_or(&[]), end);
            }
            return None;
        };
        let system = verbs.iter().all(|verb| {
            *verb == Verb::Start || matches!(verb, Verb::Operation(it) if it.is_system())
        });
        let object = if system { None } else { words.get(2) };
        if !system && object.is_none() {
            return self.none(Problem::missing_part("object"), end);
        }
        let rest = words.get(if system { 2 } else { 3 }..).unwrap_or(&[]);
        let before = self.faults.len();
        let (subject_end, object_end) = self.ends(subject, object, &verbs);
        let tail = self.tail(rest, end);
        let (subject_end, object_end) = (subject_end?, object_end?);
        let tail = tail?;
        // A unit, cgroup or user can be given only in a question about executing a program.
        let executes = matches!(verbs[..], [Verb::Execute | Verb::Start]);
        if let Some(span) = tail.whose.clone().filter(|_| !executes) {
            let found = self.source.text()[span.clone()].to_owned();
            self.fault(Problem::stray_part(&found), span);
        }
        // Of the classes that have `connect` or `send`, only the network's has ports.
        let is_of_socket = |verb: &&Verb| matches!(verb, Verb::Operation(Operation::Socket(_)));
        let only_network = verbs.len() > 1 && (tail.port.is_some() || tail.from.is_some());
        let questions = verbs
            .iter()
            .filter(|verb| !(only_network && is_of_socket(verb)))
            .map(|verb| {
                let mut question = self.put(*verb, subject_end, object_end, &tail, object)?;
                if let Some(path) = &tail.path {
                    question = self.with_path(policy, question, path)?;
                }
                if let Question::Permission { source, target, .. } = &question {
                    self.check_ends(*verb, source, target, permission);
                }
                Some(question)
            })
            .collect::<Option<Vec<_>>>()?;
        (self.faults.len() == before).then_some((questions, tail.when))
    }

    /// Reads a question's subject and object, in the form that its possible permissions (`verbs`) need.
    fn ends(
        &mut self,
        subject: &Value,
        object: Option<&Value>,
        verbs: &[Verb],
    ) -> (Option<End>, Option<End>) {
        let subject_end = match verbs {
            [Verb::Host] => self
                .snid_of(subject)
                .map(|node| End::of(ScId::KERNEL, node)),
            [Verb::Start] => self
                .keyword(subject, "subject for start", &["default"])
                .map(|_| End::of(ScId::DEFAULT, SnId::NONE)),
            [Verb::Execute] => self
                .scid_of(subject, Zone::Inside, "subject")
                .map(|scid| End::of(scid, SnId::NONE)),
            verbs => self.end(subject, "subject", verbs),
        };
        let object_end = match object {
            Some(object) if verbs == [Verb::Host] || verbs == [Verb::Execute] => self
                .scid_of(object, Zone::Inside, "object")
                .map(|scid| End::of(scid, SnId::NONE)),
            Some(object) => self.end(object, "object", verbs),
            None => Some(End::of(ScId::KERNEL, SnId::NONE)),
        };
        (subject_end, object_end)
    }

    /// Reads a zone with an optional node, or `outside` with an optional address.
    pub(super) fn end(&mut self, word: &Value, what: &str, verbs: &[Verb]) -> Option<End> {
        let network = verbs.iter().all(|verb| {
            *verb == Verb::Receive || matches!(verb, Verb::Operation(deed) if deed.is_network())
        });
        let zone = if network {
            Zone::InsideOrOutside
        } else {
            Zone::Inside
        };
        if let Some(rest) = word.text.strip_prefix("outside:") {
            let start = word.text.len() - rest.len();
            let address = part(word, start..word.text.len());
            if !network {
                return self.none(Problem::outside_not_allowed(what), word.span.clone());
            }
            let network = self.network(&address)?;
            return Some(End {
                network: Some(network),
                ..End::of(ScId::OUTSIDE, SnId::NONE)
            });
        }
        let Some(at) = word.text.find('@') else {
            let scid = self.scid_of(word, zone, what)?;
            return Some(End::of(scid, SnId::NONE));
        };
        let node = part(word, at + 1..word.text.len());
        let scid = self.scid_of(&part(word, 0..at), zone, what);
        let snid = self.snid_of(&node);
        if scid == Some(ScId::OUTSIDE) {
            self.fault(Problem::node_outside(), node.span);
        }
        Some(End::of(scid?, snid?))
    }

    /// Builds the question from its parsed parts.
    fn put(
        &mut self,
        verb: Verb,
        subject: End,
        object: End,
        tail: &Clauses,
        at: Option<&Value>,
    ) -> Option<Question> {
        let (port, from) = (
            tail.port.as_ref().map(|(p, _)| *p),
            tail.from.as_ref().map(|(p, _)| *p),
        );
        let deed = match verb {
            Verb::Execute | Verb::Host | Verb::Start => {
                return self.put_placement(verb, subject, object, tail);
            }
            Verb::Operation(deed) => deed,
            Verb::Receive => Operation::Datagram,
        };
        self.reject_becomes(tail);
        if !deed.is_network() {
            self.reject_ports(tail);
        } else if let (Some((_, span)), Operation::Connection | Operation::Multicast) =
            (&tail.from, deed)
        {
            let message = "connections and multicast are not checked by source port";
            let help = "rules match the target's port; omit the source port";
            self.fault(Problem::new("idle-port", message, help), span.clone());
        }
        let local = matches!(deed, Operation::Socket(_) | Operation::Process(_));
        if let (Some(at), true, false) = (at, local, object.node.is_none()) {
            let message = "a process can access only sockets and processes on its own node";
            let help = "name the node of the subject: SUBJECT@NODE";
            let problem = Problem::new("node-of-object", message, help);
            self.fault(problem, at.span.clone());
        }
        Some(if verb == Verb::Receive {
            // With `receive`, the question's object sends the datagram. The `port` clause still gives the object's
            // port.
            Question::Permission {
                deed,
                receive: true,
                source: End {
                    ports: port,
                    ..object
                },
                target: End {
                    ports: from,
                    ..subject
                },
            }
        } else {
            Question::Permission {
                deed,
                receive: false,
                source: End {
                    ports: from,
                    ..subject
                },
                target: End {
                    ports: port,
                    ..object
                },
            }
        })
    }

    /// A question about where a process runs: a transition, a hosting rule or a workload.
    fn put_placement(
        &mut self,
        verb: Verb,
        subject: End,
        object: End,
        tail: &Clauses,
    ) -> Option<Question> {
        self.reject_ports(tail);
        if verb == Verb::Host {
            self.reject_becomes(tail);
            return Some(Question::Host {
                node: subject.node,
                scid: object.scid,
            });
        }
        let becomes = match &tail.becomes {
            Some((scid, _)) => Some((*scid)?),
            None => None,
        };
        if verb == Verb::Start {
            let program = Program::Any;
            return Some(Question::Start { program, becomes });
        }
        Some(Question::Execute {
            parent: subject.scid,
            binary: object.scid,
            becomes,
        })
    }

    /// Reports the port clauses of a question that has no ports.
    pub(super) fn reject_ports(&mut self, tail: &Clauses) {
        for (_, span) in [&tail.port, &tail.from].into_iter().flatten() {
            let message = "this permission does not depend on a port";
            let help = "omit the port; a socket on a labelled port has the ScID that its <socket_label> assigns";
            self.fault(Problem::new("idle-port", message, help), span.clone());
        }
    }

    /// Reports the `becomes` clause of a question in which no process changes its zone.
    pub(super) fn reject_becomes(&mut self, tail: &Clauses) {
        if let Some((_, span)) = &tail.becomes {
            self.fault(Problem::stray_part("becomes"), span.clone());
        }
    }

    /// A question about the AF_UNIX socket, or the program, at a path.
    fn with_path(
        &mut self,
        policy: &Compiled,
        question: Question,
        path: &Value,
    ) -> Option<Question> {
        match question {
            Question::Start { .. } if !is_program_path(&path.text) => self.bad_path(path, false),
            Question::Start { becomes, .. } => Some(Question::Start {
                program: policy.program(&path.text),
                becomes,
            }),
            Question::Permission {
                deed: deed @ Operation::Process(permission),
                source,
                target,
                ..
            } if deed.is_unix() => Some(Question::Unix {
                permission,
                source,
                target: target.scid,
                path: SocketPath::new(&path.text).or_else(|| self.bad_path(path, true))?,
            }),
            _ => {
                let found = format!("path {}", shown(&path.text));
                self.none(Problem::stray_part(&found), path.span.clone())
            }
        }
    }

    fn check_ends(&mut self, verb: Verb, source: &End, target: &End, word: &Value) {
        let outside = [source, target].map(|end| end.scid == ScId::OUTSIDE);
        let multicast = verb == Verb::Operation(Operation::Multicast);
        if outside == [true, true] || (multicast && outside == [false, false]) {
            let multicast = multicast && outside == [false, false];
            let problem = if multicast {
                let message = "multicast applies only between a zone and outside";
                let help = "make outside the object for multicast that a zone sends, or the subject for multicast \
                            that it receives";
                Problem::new("wrong-ends", message, help)
            } else {
                Problem::no_zone()
            };
            self.fault(problem, word.span.clone());
        }
    }
}
