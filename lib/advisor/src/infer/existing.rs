// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What an existing policy already says about services, names and ports. Nothing that it decides is proposed again.

use std::{
    collections::{HashMap, HashSet},
    path::{Path, PathBuf},
};

use dsi_engine::{
    NetworkPermission, ProcessPermission, ScId, SnId,
    instance::{ANY_USER, Instance},
    protocols::SCTP,
};
use dsp_schema::{
    analysis::{Answer, Compiled, End, Operation, Question, When, Within},
    policy::{Body, Class, Selector, Zones},
};

use super::{
    ports::{Port, template},
    root::Root,
    units::{Service, instance_of},
};

/// Programs that run other programs, named without version numbers. A label on such a program would apply to all that it runs.
const INTERPRETERS: &str = "ash bash busybox dash dotnet env escript flock guile ionice java jsvc ksh lua mksh mono nice \
    node nodejs perl php python ruby runuser setpriv sh socat start-stop-daemon su sudo tclsh timeout xargs zsh";

/// A zone of the existing policy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Known {
    /// The zone's name in the policy.
    pub name: String,
    /// The zone's ScID in the policy.
    pub scid: ScId,
    /// How the service gets into the zone.
    pub entered: Entered,
}

/// How a service gets into its zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Entered {
    /// A workload selects the service.
    ByWorkload,
    /// The service's program needs a label, for which there is a transition.
    ByLabel,
    /// Nothing puts the service into the zone.
    Never,
}

/// An existing policy, and the system that it is compared with.
pub struct Existing<'a> {
    policy: &'a Compiled,
    root: &'a Root,
    label_of: fn(&Path) -> Option<ScId>,
    /// The workloads by their unit or its template. Those without a unit are under the real path of their program.
    workloads: HashMap<PathBuf, Vec<(&'a Selector, ScId)>>,
    /// The templates of which a workload names only some instances.
    split_templates: HashSet<String>,
    /// The ScIDs that are declared or delegated.
    taken: Zones,
}

impl<'a> Existing<'a> {
    /// Pairs a policy with the system under `root`.
    pub(crate) fn new(
        policy: &'a Compiled,
        root: &'a Root,
        label_of: fn(&Path) -> Option<ScId>,
    ) -> Self {
        let mut workloads: HashMap<_, Vec<_>> = HashMap::new();
        let mut split_templates = HashSet::new();
        for rule in &policy.model().rules {
            let Body::Workload { zone, selector, .. } = &rule.body else {
                continue;
            };
            let unit = selector.whose.name.rsplit('/').next().unwrap_or_default();
            if instance_of(&unit.replace('*', "")).is_some() {
                split_templates.insert(template(unit));
            }
            let key = match (unit, selector.path.as_str()) {
                ("", "") => None,
                ("", path) => root.real(Path::new(path)).ok().flatten(),
                _ => Some(unit.replace("@*", "@").into()),
            };
            if let Some(key) = key {
                workloads.entry(key).or_default().push((&**selector, *zone));
            }
        }
        Self {
            policy,
            root,
            label_of,
            workloads,
            split_templates,
            taken: taken_scids(policy),
        }
    }

    /// The existing policy, compiled.
    pub(crate) fn compiled(&self) -> &'a Compiled {
        self.policy
    }

    /// A zone that a workload selects.
    pub(crate) fn selected(&self, scid: ScId) -> Known {
        Known {
            name: self.policy.names().spell_context(scid.0),
            scid,
            entered: Entered::ByWorkload,
        }
    }

    fn rules(&self) -> impl Iterator<Item = &'a Body> {
        self.policy.model().rules.iter().map(|rule| &rule.body)
    }

    /// The zone whose workload names the unit or the program of a service, or else the service's slice or user.
    pub(crate) fn selects(&self, service: &Service) -> Option<Known> {
        let template = template(&service.unit);
        let keys = [
            Path::new(&service.unit),
            Path::new(&template),
            &service.program,
        ];
        let named = keys
            .into_iter()
            .filter_map(|key| self.workloads.get(key))
            .flatten();
        // As in the module, a unit takes precedence over a path, and a name over a pattern.
        let matches = named
            .filter(|(selector, _)| self.has_rest_of(selector, service))
            .map(|(Selector { whose, .. }, zone)| {
                (whose.name.is_empty(), whose.name.contains('*'), *zone)
            });
        let by_place = || {
            let who = Instance {
                cgroup: service.cgroup.as_bytes(),
                user: service.user.unwrap_or(ANY_USER),
            };
            self.policy.find_on(SnId::NONE, |image| {
                Some(image.policy().workload(&who, &[], |_| false)?.zone)
            })
        };
        let best = matches.min().map(|(.., zone)| zone);
        Some(self.selected(best.or_else(by_place)?))
    }

    /// Whether a service meets the other conditions of a workload that names its unit or its program.
    fn has_rest_of(&self, selector: &Selector, service: &Service) -> bool {
        let whose = &selector.whose;
        let (slice, unit) = whose.name.rsplit_once('/').unwrap_or(("", &whose.name));
        // With a unit, the path may name a program that the unit's first one executes.
        let has_program = || {
            selector.path.is_empty()
                || matches!(self.root.real(Path::new(&selector.path)), Ok(Some(_)))
        };
        let has_user = whose.user == ANY_USER || service.user == Some(whose.user);
        has_user && (unit.is_empty() || service.cgroup.starts_with(slice) && has_program())
    }

    /// Whether a workload names only some instances of a unit's template.
    pub(crate) fn names_instances_of(&self, unit: &str) -> bool {
        self.split_templates.contains(&template(unit))
    }

    /// Whether a service's program has the label of a zone.
    pub(crate) fn is_labelled(&self, service: &Service, zone: ScId) -> bool {
        (self.label_of)(&self.root.outer(&service.program)) == Some(zone)
    }

    /// The zone that the label of a service's program names, or else the zone with the name of the service or its program.
    pub(crate) fn declares(&self, service: &Service, name: &str) -> Option<Known> {
        let names = self.policy.names();
        let label = (self.label_of)(&self.root.outer(&service.program));
        let by_program = || {
            let zone = names.find(service.program.file_name()?.to_str()?)?;
            self.has_transition(zone).then_some(zone)
        };
        let scid = label
            .and_then(|label| names.find(names.context(label.0)?))
            .or_else(|| names.find(name))
            .or_else(by_program)?;
        let entered = if self.has_transition(scid) && self.can_label(&service.program) {
            Entered::ByLabel
        } else {
            Entered::Never
        };
        Some(Known {
            name: names.spell_context(scid.0),
            scid,
            entered,
        })
    }

    /// Whether `default` may execute programs with this label.
    fn has_transition(&self, label: ScId) -> bool {
        self.rules().any(|rule| {
            matches!(rule, Body::Transition { parent, binary, .. } if parent.contains(ScId::DEFAULT) && binary.contains(label))
        })
    }

    /// Whether a label on a program would apply only to the program's service.
    fn can_label(&self, program: &Path) -> bool {
        let name = program.file_name().unwrap_or_default().to_string_lossy();
        let name = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.' || c == '-');
        matches!(self.root.head(program, 4), Ok(Some(magic)) if magic == b"\x7fELF")
            && !INTERPRETERS.split(' ').any(|it| it == name)
    }

    /// Whether a context or a group has this name.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        let names = self.policy.names();
        names.find(name).is_some() || names.group(name).is_some()
    }

    /// Whether a ScID is an account's.
    pub(crate) fn is_account(&self, scid: ScId) -> bool {
        self.policy.policy().class_of(scid) != scid
    }

    /// The runs of ScIDs that are declared or delegated, in ascending order.
    pub(crate) fn taken_scids(&self) -> &[(u32, u32)] {
        self.taken.runs()
    }

    /// The first ScID from `scid` on that is neither declared nor delegated.
    pub(crate) fn free_scid(&self, scid: u32) -> u32 {
        let runs = self.taken.runs();
        match runs.get(runs.partition_point(|(_, last)| *last < scid)) {
            Some((first, last)) if *first <= scid => last.saturating_add(1),
            _ => scid,
        }
    }

    /// Whether a rule lists a port of a zone, for any client, or labels the port.
    pub(crate) fn names_port(&self, zone: ScId, port: Port) -> bool {
        let covers = |(first, last): &(u16, u16)| (*first..=*last).contains(&port.number);
        let connect = NetworkPermission::Connect.bit();
        self.rules().any(|rule| match rule {
            Body::SocketLabel {
                protocol, ports, ..
            } => *protocol == port.ip_protocol() && ports.iter().any(covers),
            Body::Permission(it) if it.class == Class::Network && port.ip_protocol() != SCTP => {
                let mask = if port.is_tcp() { connect } else { !connect };
                it.ends.target.contains(zone)
                    && it.ports.iter().any(covers)
                    && (it.permissions.grant | it.permissions.deny) & mask != 0
            }
            Body::Access(rule) => {
                let traffic = &rule.traffic;
                let ports = match port.protocol {
                    "tcp" => &traffic.tcp,
                    "sctp" => &traffic.sctp,
                    _ => &traffic.udp,
                };
                rule.to.zones.as_ref().is_some_and(|to| to.contains(zone))
                    && ports.iter().any(covers)
            }
            _ => false,
        })
    }

    /// Whether a rule allows or denies a client access to a port of a zone.
    pub(crate) fn decides(&self, client: ScId, zone: ScId, port: Port) -> bool {
        let answer = self.answer(client, zone, port);
        // Only the last finding of each case is about the permission; the earlier ones are about hosting rules.
        let mut findings = answer.cases.iter().filter_map(|case| case.findings.last());
        findings.any(|finding| finding.rule != 0)
    }

    /// Whether a client reaches a port of a zone from everywhere.
    pub(crate) fn allows(&self, client: ScId, zone: ScId, port: Port) -> bool {
        self.answer(client, zone, port).goes_ahead()
    }

    fn answer(&self, client: ScId, zone: ScId, port: Port) -> Answer {
        let is_sctp = port.ip_protocol() == SCTP;
        let question = Question::Permission {
            deed: if port.is_tcp() || is_sctp {
                Operation::Connection
            } else {
                Operation::Datagram
            },
            receive: false,
            source: End::of(client, SnId::NONE),
            target: End {
                ports: Some((port.number, port.number)),
                ..End::of(zone, SnId::NONE)
            },
        };
        match is_sctp {
            true => {
                (self.policy).answer_association(&question, &When::default(), &Within::default())
            }
            false => self.policy.answer(&question),
        }
    }

    /// Whether a rule lists an AF_UNIX socket of a zone for any client, or allows or denies it to `default`.
    pub(crate) fn covers_unix(&self, zone: ScId, path: &str) -> bool {
        let lists = |rule: &Body| {
            matches!(rule, Body::Access(rule) if rule.traffic.unix.iter().any(|it| it == path)
                && rule.to.zones.as_ref().is_some_and(|to| to.contains(zone)))
        };
        if self.rules().any(lists) {
            return true;
        }
        let (policy, connect) = (self.policy.policy(), ProcessPermission::UnixConnect);
        policy
            .unix(ScId::DEFAULT, SnId::NONE, zone, connect, path.as_bytes())
            .rule
            != 0
    }
}

/// The ScIDs that a policy declares or delegates.
fn taken_scids(policy: &Compiled) -> Zones {
    let parts = policy.model().parts.iter();
    let delegated = parts.flat_map(|part| part.zones.runs()).copied();
    policy
        .names()
        .declared()
        .union(&Zones::of(delegated.collect()))
}
