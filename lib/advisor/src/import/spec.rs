// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The `spec` of a NetworkPolicy, with the defaults and checks of the Kubernetes API server.

use ipnet::IpNet;

use super::{
    Gap, Location, Remarks,
    error::{Budget, ImportError},
    labels::{self, Selector},
    networks,
    ports::{EVERY_PORT, Ports},
    yaml::{Field, quoted},
};

/// An index into arrays that have one element for each direction.
pub(super) const INGRESS: usize = 0;
pub(super) const EGRESS: usize = 1;

pub(super) const FIELDS: [&str; 4] = ["podSelector", "policyTypes", "ingress", "egress"];

#[derive(Debug)]
pub(super) struct Policy {
    pub namespace: String,
    /// The policy's name, as `NAMESPACE/NAME`.
    pub name: String,
    pub pods: Selector,
    /// The directions in which the policy isolates its pods.
    pub isolates: [bool; 2],
}

/// An item of `ingress` or `egress`.
#[derive(Debug)]
pub(super) struct Rule {
    /// The index of the rule's policy.
    pub policy: usize,
    pub direction: usize,
    /// The NetworkPolicy rule lists no peers, and so matches every peer.
    pub anyone: bool,
    pub pods: Vec<Pods>,
    pub networks: Vec<IpNet>,
    pub ports: Ports,
}

/// A peer that selects pods.
#[derive(Debug)]
pub(super) struct Pods {
    /// The namespace selector; `None` means the policy's own namespace.
    pub namespaces: Option<(Selector, Location)>,
    pub labels: Selector,
}

/// Reads one NetworkPolicy.
pub(super) struct Reader<'a> {
    pub policy: &'a mut Policy,
    pub index: usize,
    pub remarks: &'a mut Remarks,
    pub budget: &'a mut Budget,
}

impl Reader<'_> {
    /// Completes the NetworkPolicy and returns the rules that have an effect.
    pub fn read(mut self, spec: Field<'_>) -> Result<Vec<Rule>, ImportError> {
        spec.only(&FIELDS)?;
        if let Some(field) = spec.get("podSelector") {
            self.policy.pods = labels::selector(field)?;
        }
        let lists = [spec.list("ingress")?, spec.list("egress")?];
        let types = spec.list("policyTypes")?;
        self.policy.isolates = match types.is_empty() {
            true => [true, !lists[EGRESS].is_empty()],
            false => [false, false],
        };
        for item in types {
            let direction = match item.text()? {
                "Ingress" => INGRESS,
                "Egress" => EGRESS,
                other => {
                    let found = quoted(other);
                    return Err(item.error(format!(
                        "unknown policy type {found}; expected Ingress or Egress"
                    )));
                }
            };
            self.policy.isolates[direction] = true;
        }
        let mut rules = Vec::new();
        for (direction, items) in lists.into_iter().enumerate() {
            let is_active = self.policy.isolates[direction];
            if let Some(first) = items.first().filter(|_| !is_active) {
                self.remarks.notes.push(format!(
                    "{}: {}: `{}` has no effect, because `policyTypes` does not list it",
                    first.location(),
                    self.policy.name,
                    first.name
                ));
            }
            for item in items {
                let rule = self.rule(item, direction)?;
                rules.extend(is_active.then_some(rule));
            }
        }
        Ok(rules)
    }

    fn rule(&mut self, field: Field<'_>, direction: usize) -> Result<Rule, ImportError> {
        let key = ["from", "to"][direction];
        field.only(&[key, "ports"])?;
        let peers = field.list(key)?;
        let mut rule = Rule {
            policy: self.index,
            direction,
            anyone: peers.is_empty(),
            pods: Vec::new(),
            networks: Vec::new(),
            ports: self.ports(&field.list("ports")?, direction)?,
        };
        for peer in peers {
            self.peer(peer, &mut rule)?;
        }
        Ok(rule)
    }

    fn peer(&mut self, field: Field<'_>, rule: &mut Rule) -> Result<(), ImportError> {
        const KINDS: [&str; 3] = ["ipBlock", "namespaceSelector", "podSelector"];
        field.only(&KINDS)?;
        match KINDS.map(|name| field.get(name)) {
            [None, None, None] => {
                return Err(field.error(
                    "a peer needs ipBlock, namespaceSelector or podSelector; the selector of everything is {}",
                ));
            }
            [None, namespaces, pods] => {
                let located =
                    |field| Ok::<_, ImportError>((labels::selector(field)?, field.location()));
                rule.pods.push(Pods {
                    namespaces: namespaces.map(located).transpose()?,
                    labels: pods.map(labels::selector).transpose()?.unwrap_or_default(),
                });
            }
            [Some(block), None, None] => {
                let networks = networks::block(block, self.budget)?;
                if networks::has_private(&networks) {
                    let cidr = block.require("cidr")?.text()?;
                    self.gap(
                        block,
                        rule.direction,
                        "cluster-addresses",
                        format!("the ipBlock {cidr} matches no node or pod, only machines outside the cluster"),
                        "if it is meant for nodes, add an <allow> with `default`, and for an API server that runs as a pod (kubeadm) also with `kube-system.pods`; select pods by their labels",
                    );
                }
                rule.networks.extend(networks);
            }
            [Some(block), ..] => {
                return Err(block.error(
                    "a peer with ipBlock cannot have a selector; start a new item with `-`",
                ));
            }
        }
        Ok(())
    }

    /// The ports of a NetworkPolicy rule. A list whose items DSI cannot express allows no port, whereas an empty list
    /// allows all.
    fn ports(&mut self, items: &[Field<'_>], direction: usize) -> Result<Ports, ImportError> {
        if items.is_empty() {
            return Ok(Ports::all());
        }
        let mut ranges = [Vec::new(), Vec::new()];
        for &item in items {
            item.only(&["protocol", "port", "endPort"])?;
            let protocol = item.get("protocol").map_or(Ok(Some(0)), protocol)?;
            let (port, end) = (item.get("port"), item.get("endPort"));
            let name = port.map(port_name).transpose()?.flatten();
            let range = match (port.filter(|_| name.is_none()), end) {
                (None, None) => EVERY_PORT,
                (None, Some(end)) => {
                    return Err(end.error("`endPort` needs a `port` that is a number"));
                }
                (Some(port), end) => (number(port)?, number(end.unwrap_or(port))?),
            };
            if range.1 < range.0 {
                return Err(end.unwrap_or(item).error("`endPort` is less than `port`"));
            }
            match (protocol, name) {
                (Some(protocol), None) => ranges[protocol].push(range),
                (Some(_), Some(name)) => self.gap(
                    port.unwrap_or(item),
                    direction,
                    "named-port",
                    format!(
                        "the port `{name}` is not allowed, because each pod defines its number"
                    ),
                    "replace the name with the containerPort's number",
                ),
                (None, _) => self.gap(
                    item,
                    direction,
                    "sctp",
                    "SCTP is not allowed, because a rule cannot limit it to ports or identify its sender".to_owned(),
                    "remove the item if nothing uses SCTP, or add an <allow> with protocols=\"sctp\"",
                ),
            }
        }
        Ok(Ports::new(ranges))
    }

    fn gap(
        &mut self,
        field: Field<'_>,
        direction: usize,
        code: &'static str,
        message: String,
        help: &'static str,
    ) {
        if self.policy.isolates[direction] {
            self.remarks.not_expressed.push(Gap {
                code,
                location: Some(field.location()),
                message: format!("{}: {message}", self.policy.name),
                help,
            });
        }
    }
}

/// The protocol's index in [`Ports`]; none for SCTP.
fn protocol(field: Field<'_>) -> Result<Option<usize>, ImportError> {
    match field.text()? {
        "TCP" => Ok(Some(0)),
        "UDP" => Ok(Some(1)),
        "SCTP" => Ok(None),
        other => Err(field.error(format!(
            "unknown protocol {}; expected TCP, UDP or SCTP",
            quoted(other)
        ))),
    }
}

fn port_name(field: Field<'_>) -> Result<Option<&str>, ImportError> {
    let Ok(name) = field.text() else {
        return Ok(None);
    };
    let has_letter = name.contains(|c: char| c.is_ascii_lowercase());
    match name.len() <= 15 && has_letter && labels::is_namespace_name(name) {
        true => Ok(Some(name)),
        false => Err(field.error(format!(
            "{} is not a port: expected a number without quotes, or a name of up to 15 lower-case letters, digits and \
             `-`; a range needs `endPort`",
            quoted(name)
        ))),
    }
}

fn number(field: Field<'_>) -> Result<u16, ImportError> {
    let number = field.integer()?;
    let port = u16::try_from(number).ok().filter(|port| *port != 0);
    port.ok_or_else(|| field.error(format!("the port {number} is not between 1 and 65535")))
}
