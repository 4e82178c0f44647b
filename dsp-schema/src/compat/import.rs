// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Converts the released models to a [`Policy`]. Callers may change their fields, so every released function converts.

use super::document::{Document, FileRule, Files, ProtocolRule, Scope};
use super::dsp::{self, Dsp, RuleBody};
use crate::policy::{Access, Body, Class, Ends, Part, Permission, Policy, Rule, Traffic};
use std::sync::Arc;

impl From<&Dsp> for Policy {
    fn from(dsp: &Dsp) -> Self {
        let (files, scope) = (Files::default(), Scope::default());
        let rules = dsp.rules.iter().map(|it| rule(it, &scope, None));
        policy(dsp, &files, rules.collect())
    }
}

impl From<&Document> for Policy {
    fn from(document: &Document) -> Self {
        let (files, none) = (&document.files, Scope::default());
        let rules = document.dsp.rules.iter().map(|it| {
            let scope = document.scopes.get(&it.id).unwrap_or(&none);
            rule(it, scope, document.protocols.get(&it.id))
        });
        let rules = rules.chain(files.rules.iter().map(file_rule));
        Self {
            sets: document.sets.clone(),
            resolvers: document.resolvers.clone(),
            ..policy(&document.dsp, files, rules.collect())
        }
    }
}

fn policy(dsp: &Dsp, files: &Files, rules: Vec<Rule>) -> Policy {
    let parts = dsp.parts.iter().enumerate().map(|(n, part)| Part {
        name: part.name.clone(),
        zones: part.zones.clone(),
        reach: part.reach.clone(),
        workloads: part.workloads.clone(),
        paths: files.delegated.get(n).cloned().unwrap_or_default(),
        span: part.span.clone(),
    });
    Policy {
        version_label: dsp.version_label.clone(),
        mode: dsp.mode,
        default_allow: dsp.default_allow,
        reject: dsp.reject,
        unload: dsp.unload,
        every_packet: dsp.every_packet,
        quarantine: dsp.quarantine,
        kernel_as_default: dsp.kernel_as_default,
        encrypt_all: dsp.encrypt_all,
        perimeter: dsp.perimeter,
        contexts: dsp.contexts.clone(),
        groups: dsp.groups.clone(),
        nodes: dsp.nodes.clone(),
        node_groups: dsp.node_groups.clone(),
        source_sha256: dsp.source_sha256,
        file_mode: files.mode,
        file_modes: files.zone_modes.clone(),
        root: files.root.clone(),
        parts: parts.collect(),
        rules,
        ..Policy::empty()
    }
}

fn file_rule(rule: &FileRule) -> Rule {
    let (zone, paths) = (rule.zone, rule.paths.clone());
    Rule {
        id: rule.id,
        part: rule.part,
        xml_id: rule.xml_id.clone(),
        comment: rule.comment.clone(),
        line: rule.line,
        span: rule.span.clone(),
        condition: rule.condition,
        ..Rule::of(Body::Files { zone, paths })
    }
}

fn rule(rule: &dsp::Rule, scope: &Scope, protocols: Option<&ProtocolRule>) -> Rule {
    Rule {
        id: rule.id,
        part: rule.part,
        xml_id: rule.xml_id.clone(),
        comment: rule.comment.clone(),
        line: rule.line,
        column: rule.column,
        span: rule.span.clone(),
        condition: rule.condition,
        encrypted: rule.encrypted,
        ..Rule::of(body(rule.body.clone(), scope, protocols))
    }
}

fn body(body: RuleBody, scope: &Scope, protocols: Option<&ProtocolRule>) -> Body {
    let permission =
        |class, ends, permissions| Body::Permission(Permission::new(class, ends, permissions));
    match body {
        RuleBody::SocketLabel {
            protocol,
            first,
            last,
            new,
        } => {
            let ports = members(&scope.ports, Some((first, last)));
            Body::SocketLabel {
                protocol,
                ports,
                new,
            }
        }
        RuleBody::SocketPermission {
            source,
            source_nodes,
            target,
            permissions,
        } => permission(
            Class::Socket,
            Ends::local(source, source_nodes, target),
            permissions,
        ),
        RuleBody::ProcessPermission {
            source,
            source_nodes,
            target,
            permissions,
        } => permission(
            Class::Process,
            Ends::local(source, source_nodes, target),
            permissions,
        ),
        RuleBody::SystemPermission {
            source,
            source_nodes,
            permissions,
        } => permission(
            Class::System,
            Ends::of_system(source, source_nodes),
            permissions,
        ),
        RuleBody::NetworkPermission {
            ends,
            place,
            permissions,
        } => Body::Permission(Permission {
            networks: members(&scope.networks, place.and_then(|it| it.network)),
            ports: members(&scope.ports, place.and_then(|it| it.ports)),
            ..Permission::new(Class::Network, ends, permissions)
        }),
        RuleBody::Transition {
            parent,
            binary,
            new,
            whose,
        } => Body::Transition {
            parent,
            binary,
            new,
            whose,
        },
        RuleBody::Hosting { nodes, zones } => Body::Hosting { nodes, zones },
        RuleBody::Zone {
            zone,
            nodes,
            signed,
        } => Body::Zone {
            zone,
            nodes,
            signed,
            mode: scope.mode,
        },
        RuleBody::Program { zone, sha256 } => Body::Program { zone, sha256 },
        RuleBody::Workload { zone, selector } => {
            let nodes = scope.source_nodes.clone();
            Body::Workload {
                zone,
                selector,
                nodes,
            }
        }
        RuleBody::Container { zone, selector } => {
            let nodes = scope.source_nodes.clone();
            Body::Container {
                zone,
                selector,
                nodes,
            }
        }
        RuleBody::Access(it) => Body::Access(Box::new(access(*it, scope, protocols))),
    }
}

/// The members of the set that a rule names, or else the value in its body.
fn members<T>(set: &Arc<[T]>, own: Option<T>) -> Arc<[T]> {
    match own {
        Some(own) if set.is_empty() => [own].into(),
        _ => Arc::clone(set),
    }
}

fn access(body: dsp::Access, scope: &Scope, protocols: Option<&ProtocolRule>) -> Access {
    let alone = protocols.filter(|it| it.is_alone());
    let written = alone.map_or(body, |it| it.access.clone());
    let mut access = Access {
        allow: written.allow,
        from: written.from,
        to: written.to,
        from_nodes: scope.source_nodes.clone(),
        to_nodes: scope.target_nodes.clone(),
        traffic: Traffic {
            tcp: written.traffic.tcp,
            udp: written.traffic.udp,
            echo: written.traffic.echo,
            unix: written.traffic.unix,
            ..Traffic::default()
        },
        ..Access::default()
    };
    if let Some(it) = protocols {
        access.traffic.protocols = it.protocols.clone();
    }
    if let Some(hosts) = &scope.hosts {
        (access.names, access.to) = (hosts.patterns.clone(), hosts.to.clone());
    }
    access.closes_all = !access.allow && access.traffic.is_all();
    access
}
