// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the rules: which values each kind of rule has, and the body that they form. The syntax of values is handled
//! elsewhere.

use super::elements::Value;
use super::reader::Reader;
use super::sets::Member;
use super::values::Zone;
use crate::diagnostics::{Position, Problem};
use crate::policy::{ACCEPTABLE, Body, Class, Defaults, Ends, Permission, Rule, Zones};
use crate::text::is_separator;
use dsi_engine::{
    Condition, NetworkPermission, ProcessPermission, ScId, SocketPermission, SystemPermission,
};
use roxmltree::Node;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

const RULES: &[&str] = &[
    "socket_label",
    "socket_permission",
    "network_permission",
    "process_permission",
    "system_permission",
    "transition",
    "hosting",
];
const RULE_ATTRIBUTES: &[&str] = &["id", "comment", "accept", "stage", "until", "phase"];
/// The attributes of a transition.
const TRANSITION_ATTRIBUTES: &[&str] = &[
    "id", "comment", "accept", "unit", "cgroup", "user", "stage", "until", "phase",
];
const ZONE_ATTRIBUTES: &[&str] = &[
    "name", "ScID", "nodes", "programs", "id", "comment", "accept", "files", "mode",
];
const ACCOUNTS_ATTRIBUTES: &[&str] = &[
    "name", "users", "ScID", "nodes", "programs", "id", "comment", "accept", "files", "mode",
];
pub(super) const PROGRAM_ATTRIBUTES: &[&str] = &["sha256", "path", "id", "comment", "accept"];
const WORKLOAD_ATTRIBUTES: &[&str] = &[
    "unit",
    "cgroup",
    "user",
    "path",
    "container",
    "image",
    "k8s_namespace",
    "k8s_labels",
    "id",
    "comment",
    "accept",
    "nodes",
];
const NETWORK_ATTRIBUTES: &[&str] = &[
    "id",
    "comment",
    "accept",
    "stage",
    "until",
    "phase",
    "encryption",
];
/// The attributes that only permissions may have.
const CONDITIONS: &[&str] = &["stage", "until", "phase"];

/// Where each `id` of a file was first used.
type Ids = HashMap<String, Range<usize>>;

impl Reader<'_> {
    /// Appends the rules of a file, in the order of the document. `children` are those of its root, and `section` is its
    /// `<rules>`. The `<files>` and the paths of programs go to `file_rules`, without numbers.
    pub(super) fn rules(
        &mut self,
        children: &[Node<'_, '_>],
        section: Option<Node<'_, '_>>,
        rules: &mut Vec<Rule>,
        file_rules: &mut Vec<Rule>,
    ) {
        let mut ids = Ids::new();
        for &child in children {
            let inner = match child.tag_name().name() {
                "rules" if Some(child) == section => {
                    self.attributes(child, &[]);
                    for node in self.elements(child, RULES) {
                        rules.extend(self.rule(node, &mut ids, None));
                    }
                    continue;
                }
                "zone" => self.elements(child, &["workload", "program", "files"]),
                "accounts" => self.elements(child, &["program", "files"]),
                "allow" | "deny" => Vec::new(),
                _ => continue,
            };
            let rule = self.rule(child, &mut ids, None);
            let zone = match rule {
                Some(Rule {
                    body: Body::Zone { zone, .. },
                    ..
                }) => Some(zone),
                _ => None,
            };
            rules.extend(rule);
            let mut pinned = HashMap::new();
            for node in inner {
                if node.tag_name().name() == "files" {
                    file_rules.extend(self.file_rule(node, &mut ids, zone));
                    continue;
                }
                if node.tag_name().name() == "program" && node.has_attribute("path") {
                    file_rules.extend(self.program_path(node, &mut ids, zone));
                    continue;
                }
                let rule = self.rule(node, &mut ids, zone);
                if let Some(Rule {
                    body: Body::Program { sha256, .. },
                    span,
                    ..
                }) = &rule
                {
                    self.once(&mut pinned, *sha256, "program", span.clone());
                }
                rules.extend(rule);
            }
        }
    }

    /// Reads the next rule. `zone` is that of a `<workload>` or a `<program>`.
    fn rule(&mut self, node: Node<'_, '_>, ids: &mut Ids, zone: Option<ScId>) -> Option<Rule> {
        // Invalid rules get a number too. That cannot shift the ids in a policy, because an error means that there is
        // no policy. A document has fewer rules than bytes, and its size is bounded far below 2^32.
        self.declared.user += 1;
        let element = node.tag_name().name();
        self.attributes(
            node,
            match element {
                "transition" => TRANSITION_ATTRIBUTES,
                "zone" => ZONE_ATTRIBUTES,
                "accounts" => ACCOUNTS_ATTRIBUTES,
                "workload" => WORKLOAD_ATTRIBUTES,
                "program" => PROGRAM_ATTRIBUTES,
                "allow" | "deny" => super::access::ATTRIBUTES,
                "network_permission" => NETWORK_ATTRIBUTES,
                _ => RULE_ATTRIBUTES,
            },
        );
        let xml_id = self.rule_id(node, ids);
        let condition = self.condition(node);
        let mut body = match element {
            "socket_label" => self.socket_label(node),
            "socket_permission" => self.local_permission(node, Class::Socket),
            "network_permission" => self.network_permission(node),
            "process_permission" => self.local_permission(node, Class::Process),
            "system_permission" => self.system_permission(node),
            "transition" => self.transition(node),
            "zone" | "accounts" => self.zone(node),
            "workload" => self.workload(node, zone),
            "program" => self.program(node, zone),
            "allow" | "deny" => self.access(node),
            _ => self.hosting(node),
        };
        if self.defaults == Defaults::Safe {
            body.iter_mut().for_each(Body::choose_breadth);
        }
        let encrypted = body
            .as_ref()
            .is_some_and(|body| self.is_encrypted(node, body));
        Some(Rule {
            id: self.declared.user,
            xml_id,
            condition: condition?,
            encrypted,
            ..self.located(node, body?)
        })
    }

    /// A rule with the location and the comment of its element.
    pub(super) fn located(&mut self, node: Node<'_, '_>, body: Body) -> Rule {
        let span = self.tag(node);
        let Position { line, column } = self.source.position(span.start);
        Rule {
            part: self.part,
            comment: node.attribute("comment").map(str::to_owned),
            accepted: self.accepted(node).unwrap_or(0),
            line,
            column,
            span,
            ..Rule::of(body)
        }
    }

    /// Reads the attribute `accept`: codes of warnings, a colon, and the reason.
    fn accepted(&mut self, node: Node<'_, '_>) -> Option<u8> {
        let value = self.attribute(node, "accept")?;
        let (codes, reason) = value.text.split_once(':').unwrap_or_default();
        if codes.trim().is_empty() || reason.trim().is_empty() {
            let message = "accept needs the warning's code and a reason";
            let help =
                "write it like accept=\"way-out: it checks the passwords of system accounts\"";
            return self.none(Problem::new("bad-accept", message, help), value.span);
        }
        let mut bits = 0;
        for code in codes.split(is_separator).filter(|it| !it.is_empty()) {
            let word = Value {
                text: code.to_owned(),
                span: value.span.clone(),
            };
            let code = self.keyword(&word, "warning to accept", &ACCEPTABLE)?;
            // These warnings are for the policy's signer, and not for the part's author.
            if self.part != 0 && ["foreign-data", "way-out"].contains(&code) {
                return self.none(
                    Problem::not_delegated(&format!("accepting {code}")),
                    word.span,
                );
            }
            bits |= 1 << ACCEPTABLE.iter().position(|it| *it == code)?;
        }
        Some(bits)
    }

    /// Reads the attribute `id`, which must be unique in its file.
    pub(super) fn rule_id(&mut self, node: Node<'_, '_>, ids: &mut Ids) -> Option<String> {
        let value = self.attribute(node, "id")?;
        let value = self.name(value)?;
        self.once(ids, value.text.clone(), "id", value.span);
        Some(value.text)
    }

    /// Whether an element's `encryption` is `required`; `None` without a valid one.
    pub(super) fn requires_encryption(&mut self, node: Node<'_, '_>) -> Option<bool> {
        self.keyword_attribute(node, "encryption", &["optional", "required"])
            .map(|value| value == "required")
    }

    /// Whether a rule requires the tunnel. Reports a rule that cannot.
    fn is_encrypted(&mut self, node: Node<'_, '_>, body: &Body) -> bool {
        let (grants, outside) = match body {
            Body::Permission(it) if it.class == Class::Network => {
                (it.permissions.grant != 0, it.ends.has_outside())
            }
            Body::Access(access) => (
                access.allow,
                access.from.has_outside() || access.to.has_outside(),
            ),
            _ => return false,
        };
        let Some(attribute) = node.attribute_node("encryption") else {
            return false;
        };
        let is_required = self.requires_encryption(node) == Some(true);
        if is_required && (!grants || outside) {
            let (message, help) = if grants {
                (
                    "the rule requires encryption for peers outside the cluster",
                    "the tunnel connects only nodes; write a separate rule for the peers outside",
                )
            } else {
                (
                    "the rule requires encryption but allows nothing",
                    "move the attribute to the rule that allows the traffic, or to <DSP>",
                )
            };
            let problem = Problem::new("encryption-not-allowed", message, help);
            self.fault(problem, self.place(attribute.range_qname()));
        }
        is_required
    }

    /// Reads when a rule applies, and whether it is enforced.
    pub(super) fn condition(&mut self, node: Node<'_, '_>) -> Option<Condition> {
        let element = node.tag_name().name();
        // These have no condition attributes.
        if ["zone", "accounts", "workload", "program"].contains(&element) {
            return Some(Condition::NONE);
        }
        if !element.ends_with("_permission") && !["allow", "deny", "files"].contains(&element) {
            for attribute in CONDITIONS.iter().copied() {
                if let Some(value) = node.attribute_node(attribute) {
                    let message = format!("a <{element}> cannot have the condition {attribute}");
                    let help = format!(
                        "remove it: only permission rules have conditions, and a <{element}> always applies"
                    );
                    let problem = Problem::new("condition-not-allowed", message, help);
                    self.fault(problem, self.place(value.range_qname()));
                }
            }
            return Some(Condition::NONE);
        }
        let stage = self.keyword_attribute(node, "stage", &["enforce", "audit"]);
        let until = match self.attribute(node, "until") {
            Some(value) => self.time(&value),
            None => Some(Condition::FOREVER),
        };
        let phases = match self.attribute(node, "phase") {
            Some(value) => self.phases(&value, node),
            None => Some(Condition::ANY_PHASE),
        };
        Some(Condition {
            staged: stage == Some("audit"),
            phases: phases?,
            until: until?,
        })
    }

    /// The value of an element, or the members of the set that it names; none if there is no such element.
    fn members_of<T: Member>(
        &mut self,
        node: Option<Node<'_, '_>>,
        read: fn(&mut Self, &Value) -> Option<T>,
    ) -> Option<Arc<[T]>> {
        let Some(node) = node else {
            return Some(Arc::default());
        };
        let value = self.value(node)?;
        self.members(&value, read)
    }

    pub(super) fn socket_label(&mut self, node: Node<'_, '_>) -> Option<Body> {
        let [protocol, port, new] =
            self.children(node, &["protocol", "port", "new_ScID"], [true; 3]);
        let protocol = protocol
            .and_then(|node| self.value(node))
            .and_then(|value| {
                self.keyword(&value, "protocol", &["udp", "tcp"])
                    .map(|word| if word == "udp" { 17 } else { 6 })
            });
        let ports = port.and_then(|_| self.members_of(port, Self::ports));
        let new = new.and_then(|node| self.scid(node, Zone::Inside));
        Some(Body::SocketLabel {
            protocol: protocol?,
            ports: ports?,
            new: new?,
        })
    }

    /// Reads a socket permission or a process permission.
    fn local_permission(&mut self, node: Node<'_, '_>, class: Class) -> Option<Body> {
        let known = &["source_ScID", "source_SnID", "target_ScID", "grant", "deny"];
        let [source, source_nodes, target, grant, deny] =
            self.children(node, known, [true, false, true, false, false]);
        let source = source.and_then(|node| self.zones(node, Zone::Inside));
        let source_nodes = self.optional_nodes(source_nodes);
        let target = target.and_then(|node| self.zones(node, Zone::Inside));
        let permissions = match class {
            Class::Socket => {
                self.permissions(grant, deny, "socket permission", SocketPermission::NAMED)
            }
            _ => self.permissions(grant, deny, "process permission", ProcessPermission::NAMED),
        };
        let ends = Ends::local(source?, source_nodes?, target?);
        Some(Body::Permission(Permission::new(class, ends, permissions?)))
    }

    pub(super) fn network_permission(&mut self, node: Node<'_, '_>) -> Option<Body> {
        let known = &[
            "source_ScID",
            "source_SnID",
            "target_ScID",
            "target_SnID",
            "address",
            "port",
            "grant",
            "deny",
        ];
        let [
            source,
            source_nodes,
            target,
            target_nodes,
            address,
            port,
            grant,
            deny,
        ] = self.children(
            node,
            known,
            [true, false, true, false, false, false, false, false],
        );
        let (source_tag, target_tag) = (
            source_nodes.map(|n| self.tag(n)),
            target_nodes.map(|n| self.tag(n)),
        );
        let source = source.and_then(|node| self.zones(node, Zone::InsideOrOutside));
        let source_nodes = self.optional_nodes(source_nodes);
        let target = target.and_then(|node| self.zones(node, Zone::InsideOrOutside));
        let target_nodes = self.optional_nodes(target_nodes);
        let outside = |end: &Option<Zones>| end.as_ref().map(Zones::is_outside);
        for (end, tag) in [(&source, source_tag), (&target, target_tag)] {
            if let (Some(true), Some(tag)) = (outside(end), tag) {
                self.fault(Problem::node_outside(), tag);
            }
        }
        if let (Some(source), Some(target)) = (outside(&source), outside(&target))
            && source == target
        {
            // A rule between two zones may name a port, but no address.
            for node in [address, port.filter(|_| source)].into_iter().flatten() {
                let element = node.tag_name().name();
                let message = format!("<{element}> requires a rule with exactly one end outside");
                let help = "set source_ScID or target_ScID to outside; zones have no addresses, so name their nodes \
                            instead";
                self.fault(Problem::new("place-inside", message, help), self.tag(node));
            }
        }
        let networks = self.members_of(address, Self::network);
        let ports = self.members_of(port, Self::ports);
        let permissions =
            self.permissions(grant, deny, "network permission", NetworkPermission::NAMED);
        Some(Body::Permission(Permission {
            class: Class::Network,
            ends: Ends {
                source: source?,
                source_nodes: source_nodes?,
                target: target?,
                target_nodes: target_nodes?,
            },
            networks: networks?,
            ports: ports?,
            permissions: permissions?,
            is_broad: false,
        }))
    }

    pub(super) fn system_permission(&mut self, node: Node<'_, '_>) -> Option<Body> {
        let known = &["source_ScID", "source_SnID", "grant", "deny"];
        let [source, source_nodes, grant, deny] =
            self.children(node, known, [true, false, false, false]);
        let source = source.and_then(|node| self.zones(node, Zone::Inside));
        let source_nodes = self.optional_nodes(source_nodes);
        let permissions =
            self.permissions(grant, deny, "system permission", SystemPermission::NAMED);
        let ends = Ends::of_system(source?, source_nodes?);
        Some(Body::Permission(Permission::new(
            Class::System,
            ends,
            permissions?,
        )))
    }

    pub(super) fn transition(&mut self, node: Node<'_, '_>) -> Option<Body> {
        let [parent, binary, new] =
            self.children(node, &["parent_ScID", "binary_ScID", "new_ScID"], [true; 3]);
        let parent = parent.and_then(|node| self.zones(node, Zone::Inside));
        let binary = binary.and_then(|node| self.zones(node, Zone::Inside));
        let new = new.and_then(|node| self.scid(node, Zone::Inside));
        let whose = self.whose(node);
        Some(Body::Transition {
            parent: parent?,
            binary: binary?,
            new: new?,
            whose: whose?,
        })
    }

    pub(super) fn hosting(&mut self, node: Node<'_, '_>) -> Option<Body> {
        let [snid, scid] = self.children(node, &["SnID", "ScID"], [true; 2]);
        let nodes = snid.and_then(|node| self.nodes_named(node));
        let zones = scid.and_then(|node| self.zones(node, Zone::Inside));
        Some(Body::Hosting {
            nodes: nodes?,
            zones: zones?,
        })
    }
}
