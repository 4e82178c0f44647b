// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the numbers of named ports. Each pod defines its own, so a name has a number for each class of servers.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::{
    Gap, Remarks,
    blocks::Algebra,
    classes::Class,
    error::{Budget, ImportError},
    model::{Bound, Input, NamedPort, Rule, effect},
    ports::{EVERY_PORT, Ports, PortsId, Range},
    sets::SetId,
    workload::Workload,
    yaml::quoted,
};

impl Workload {
    fn numbers(&self, port: &NamedPort) -> Ports {
        let mut ranges: [Vec<Range>; 4] = Default::default();
        for (name, protocol, number) in &self.ports {
            if *name == port.name && port.protocols.contains(protocol) {
                ranges[*protocol].push((*number, *number));
            }
        }
        Ports::new(ranges)
    }
}

/// A set of servers, and what a rule says about its ports.
type Question<'a> = (SetId, Bound, &'a Ports, Vec<(&'a str, &'a [usize])>);

struct Answer {
    /// The servers, divided by the ports that the rule matches there.
    parts: Vec<(SetId, PortsId)>,
    /// For each name, whether any server has it, and why its numbers are not exact.
    names: Vec<(bool, Option<String>)>,
}

pub(super) struct Servers<'a> {
    input: &'a Input,
    classes: &'a [Class<'a>],
    /// The input's pods, by class. Of those with the same named ports, a class has only the first.
    pods: Vec<Vec<&'a Workload>>,
    answers: HashMap<Question<'a>, Answer>,
}

impl<'a> Servers<'a> {
    pub(crate) fn of(input: &'a Input, classes: &'a [Class<'a>]) -> Self {
        let distinct = |class: &Class<'a>| {
            let mut seen = HashSet::new();
            let pods = class.workloads.iter().copied();
            pods.filter(|pod| seen.insert(&pod.ports)).collect()
        };
        Self {
            input,
            classes,
            pods: classes.iter().map(distinct).collect(),
            answers: HashMap::new(),
        }
    }

    /// Divides the servers of a rule by the ports that it matches there. A number beyond the classes is no pod.
    pub(crate) fn ports(
        &mut self,
        rule: &'a Rule,
        servers: &[SetId],
        algebra: &mut Algebra<'_>,
        remarks: &mut Remarks,
    ) -> Result<Vec<(SetId, PortsId)>, ImportError> {
        let mut parts = Vec::new();
        let mut names = vec![(false, None); rule.named.len()];
        for &set in servers {
            let named = (rule.named.iter()).map(|port| (&*port.name, &port.protocols[..]));
            let question = (set, rule.bound, &rule.ports, named.collect());
            if !self.answers.contains_key(&question) {
                let answer = self.answer(rule, set, algebra)?;
                self.answers.insert(question.clone(), answer);
            }
            let answer = &self.answers[&question];
            algebra.budget.spend(answer.parts.len())?;
            parts.extend(&answer.parts);
            for ((is_found, doubt), (is_here, why)) in names.iter_mut().zip(&answer.names) {
                *is_found |= is_here;
                *doubt = doubt.take().or_else(|| why.clone());
            }
        }
        for (port, (is_found, doubt)) in rule.named.iter().zip(names) {
            let name = quoted(&port.name);
            let missing = || format!("no server of the rule defines the port {name}");
            if let Some(what) = doubt.or((!is_found).then(missing)) {
                let policy = &self.input.policies[rule.policy];
                remarks.not_expressed.push(Gap {
                    code: "named-port",
                    location: Some(port.location.clone()),
                    message: format!("{policy}: {what}, so {}", effect(Some(rule.action))),
                    help: "use the number, or select only pods that give the name one number",
                });
            }
        }
        Ok(parts)
    }

    fn answer(
        &self,
        rule: &Rule,
        servers: SetId,
        algebra: &mut Algebra<'_>,
    ) -> Result<Answer, ImportError> {
        let mut names = vec![(false, None); rule.named.len()];
        let mut by_ports = BTreeMap::<_, Vec<usize>>::new();
        for &class in algebra.sets.get(servers) {
            let pods = self.pods.get(class).map_or(&[][..], Vec::as_slice);
            let is_unknown = self.classes.get(class).is_some_and(|own| own.is_unknown);
            let mut ports = rule.ports.clone();
            for (port, (is_found, doubt)) in rule.named.iter().zip(&mut names) {
                (algebra.budget).spend((1 + pods.len()) * Budget::ALLOCATION)?;
                let (numbers, why) = numbers(pods, port, rule.bound);
                *is_found |= numbers != Ports::default();
                *doubt = doubt.take().or(why.filter(|_| !is_unknown));
                ports = ports.union(&numbers);
            }
            let ports = algebra.table.add(ports);
            by_ports.entry(ports).or_default().push(class);
        }
        let part = |(ports, classes)| (algebra.sets.add(classes), ports);
        let parts = by_ports.into_iter().map(part).collect();
        Ok(Answer { parts, names })
    }
}

/// What a name stands for at these pods, and why that is not exact.
fn numbers(servers: &[&Workload], port: &NamedPort, bound: Bound) -> (Ports, Option<String>) {
    let (name, mut every) = (quoted(&port.name), <[Vec<Range>; 4]>::default());
    (port.protocols.iter()).for_each(|it| every[*it].push(EVERY_PORT));
    let Some((first, others)) = servers.split_first() else {
        let why = format!("the input lacks some servers of the port {name}");
        return match bound {
            Bound::Narrow => (Ports::default(), None),
            Bound::Wide => (Ports::new(every), Some(why)),
        };
    };
    let (own, mut why) = (first.numbers(port), None);
    let mut ports = own.clone();
    for other in others {
        let numbers = other.numbers(port);
        if numbers != own {
            why.get_or_insert_with(|| {
                format!(
                    "{} and {} differ in the port {name}",
                    first.owner, other.owner
                )
            });
            ports = match bound {
                Bound::Narrow => ports.without(&numbers.complement()),
                Bound::Wide => ports.union(&numbers),
            };
        }
    }
    (ports, why)
}
