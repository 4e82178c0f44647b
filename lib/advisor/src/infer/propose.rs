// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! From services to zones and rules: a zone for each service, reachable where it listens.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use dsi_api::v1;
use dsi_engine::{ScId, SystemPermission};
use dsp_schema::policy::Hazard;
use serde::Serialize;

use super::{
    error::InferError,
    existing::{Entered, Existing, Known},
    ports::{Listeners, Port},
    units::{Service, instance_of},
};
use crate::system_units::stem;

/// The longest zone name that is proposed, which leaves room for a suffix.
const MAX_NAME: usize = 40;

/// Why a template stays in `default`, although some of its instances have zones.
pub(crate) const OTHER_INSTANCES: &str =
    "the policy selects its instances one by one; name each further one with --unit";

/// The result of the inference.
#[derive(Debug)]
pub struct Proposal {
    /// The proposed zones: first those of services, sorted by name, and then those of containers.
    pub zones: Vec<Zone>,
    /// The services that stay in the default zone.
    pub left: Vec<Left>,
}

/// A service that stays in the default zone.
#[derive(Clone, Debug, Serialize)]
pub struct Left {
    /// The name of the service's unit, or of the container or pods that stay in the default zone.
    pub unit: String,
    /// Why the service gets no zone of its own.
    pub reason: String,
}

/// A proposed zone: for a service and the systemd template unit of the same name, or for containers.
#[derive(Debug, Serialize)]
pub struct Zone {
    /// The zone's ScID, newly assigned unless the existing policy has the zone.
    pub scid: u32,
    /// The zone's name in the policy.
    pub name: String,
    /// Whether the existing policy has the zone. Then it gets no `<allow>` rules.
    pub known: bool,
    /// The units of the zone's services.
    pub units: Vec<String>,
    /// The packages that install those units.
    pub packages: Vec<String>,
    /// The program that the zone's first service executes.
    pub program: PathBuf,
    /// The zone's running containers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub containers: Vec<v1::Container>,
    /// The names of the containers' images.
    #[serde(skip)]
    pub images: BTreeSet<String>,
    /// The `<workload>` elements that select the containers, if the zone is new.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
    /// Why nothing is proposed for the zone: the existing policy declares it, but does not put the service in it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_back: Option<String>,
    /// Notes on the zone for the administrator who reviews the proposal.
    pub remarks: Vec<String>,
    /// The socket units that the zone's workloads must select too, because their names differ from the service's.
    #[serde(skip)]
    pub socket_units: Vec<String>,
    /// Whether the existing policy enters the zone by a label on the program.
    #[serde(skip)]
    pub labelled: bool,
    /// The zone's `<allow>` rules.
    #[serde(skip)]
    pub allows: Vec<Allow>,
    /// The system permissions that the zone needs.
    #[serde(skip)]
    pub system: BTreeSet<&'static str>,
}

/// An `<allow>` rule.
#[derive(Debug, Default)]
pub struct Allow {
    /// The rule's `from` attribute: the clients.
    pub from: String,
    /// The rule's `to` attribute: the server.
    pub to: String,
    /// The server's ports.
    pub ports: Vec<Port>,
    /// The server's AF_UNIX sockets.
    pub unix: Vec<String>,
}

/// The services of one zone, and that zone if the existing policy has it.
type Group<'s> = (Option<Known>, Vec<&'s Service>);

/// Proposes the zones. `running` has what each unit listens on now.
pub(crate) fn propose(
    services: &[&Service],
    running: &BTreeMap<String, Listeners>,
    existing: Option<&Existing<'_>>,
    base: u32,
) -> Result<Proposal, InferError> {
    let mut left = Vec::new();
    let mut groups: BTreeMap<(String, bool, Option<&str>), Group<'_>> = BTreeMap::new();
    for &service in services {
        let own_name = zone_name(&service.unit);
        let instance = instance_of(&service.unit);
        // The units of a recipe share a zone, unless their names have a version or an instance.
        let recipe = service
            .recipe
            .as_ref()
            .filter(|it| it.version.is_empty() && instance.is_none());
        let name = recipe.map_or(&*own_name, |it| it.recipe.name).to_owned();
        let selected = existing.and_then(|policy| policy.selects(service));
        // What is proposed for one account's service would apply to all accounts.
        if selected
            .as_ref()
            .zip(existing)
            .is_some_and(|(it, policy)| policy.is_account(it.scid))
        {
            continue;
        }
        let mut leave = |reason: &str| {
            left.push(Left {
                unit: service.unit.clone(),
                reason: reason.to_owned(),
            });
        };
        let is_split = instance.is_none()
            && existing.is_some_and(|policy| policy.names_instances_of(&service.unit));
        let stays = service
            .stays
            .as_deref()
            .or(is_split.then_some(OTHER_INSTANCES));
        if let (None, Some(reason)) = (&selected, stays) {
            leave(reason);
            continue;
        }
        let declared = |name| existing?.declares(service, name);
        let known = selected
            .or_else(|| declared(&own_name))
            .or_else(|| declared(&name));
        let name = known.as_ref().map_or(name, |known| known.name.clone());
        // A service that the existing policy does not put into its zone is grouped separately, so that another service
        // of that zone cannot hide the problem.
        let is_out = known
            .as_ref()
            .is_some_and(|it| it.entered == Entered::Never);
        let lacks_label = known.as_ref().zip(existing).is_some_and(|(known, policy)| {
            known.entered == Entered::ByLabel && !policy.is_labelled(service, known.scid)
        });
        if is_out {
            leave(&format!("no workload of zone {name} selects it"));
        } else if lacks_label {
            leave("its program has no label yet; --labels writes a script that sets it");
        }
        // Instances never share a new zone, even if their names give the same zone name.
        let separate = instance.and(known.is_none().then_some(service.unit.as_str()));
        let (zone, members) = groups.entry((name, is_out, separate)).or_default();
        *zone = zone.take().into_iter().chain(known).min();
        members.push(service);
    }

    let mut zones: Vec<Zone> = Vec::new();
    let mut names: BTreeSet<String> = groups.keys().map(|(name, ..)| name.clone()).collect();
    let mut given = BTreeSet::new();
    let mut next = base;
    for ((mut name, ..), (known, services)) in groups {
        let scid = match &known {
            Some(known) => known.scid,
            None => {
                let scid = existing.map_or(next, |policy| policy.free_scid(next));
                if scid == ScId::OUTSIDE.0 {
                    return Err(InferError::NoScid { base });
                }
                next = scid + 1;
                let is_taken = |name: &str| {
                    existing.is_some_and(|policy| policy.has_name(name)) || given.contains(name)
                };
                if is_taken(&name) {
                    while is_taken(&name) || !names.insert(name.clone()) {
                        name.push('_');
                    }
                }
                ScId(scid)
            }
        };
        let (mut listeners, mut now) = (Listeners::default(), Listeners::default());
        for service in &services {
            listeners.extend(&service.listeners);
            if let Some(running) = running.get(&service.unit) {
                now.extend(running);
            }
        }
        // MariaDB listens on loopback only, although its unused socket unit has the same port on every address.
        listeners.ports.extend(now.ports);
        listeners.unix.extend(now.unix);
        given.insert(name.clone());
        let mut zone = zone(scid, name, &services);
        match known.zip(existing) {
            Some((known, policy)) => extend_known(&mut zone, known, listeners, policy),
            None => fill_new(&mut zone, &services, listeners),
        }
        zones.push(zone);
    }
    Ok(Proposal { zones, left })
}

/// A zone without rules.
pub(crate) fn zone(scid: ScId, name: String, services: &[&Service]) -> Zone {
    let packages = services.iter().filter_map(|it| it.package.clone());
    let first = services.first();
    Zone {
        scid: scid.0,
        name,
        known: false,
        units: services.iter().map(|it| it.unit.clone()).collect(),
        packages: packages.collect::<BTreeSet<_>>().into_iter().collect(),
        program: first.map(|it| it.program.clone()).unwrap_or_default(),
        containers: Vec::new(),
        images: BTreeSet::new(),
        workload: None,
        held_back: None,
        remarks: Vec::new(),
        socket_units: Vec::new(),
        labelled: false,
        allows: Vec::new(),
        system: BTreeSet::new(),
    }
}

/// Gives a new zone all that its services are known to need.
fn fill_new(zone: &mut Zone, services: &[&Service], listeners: Listeners) {
    if listeners.ports.is_empty() && listeners.unix.is_empty() {
        let remark = "no listening socket found";
        zone.remarks.push(remark.to_owned());
    }
    zone.allows = inbound(&zone.name, listeners, |_, _| true);
    for service in services {
        if service.is_unknown() {
            zone.remarks.push(description(service));
        }
        let sockets = service.socket_units.iter();
        let renamed = sockets.filter(|socket| stem(socket) != stem(&service.unit));
        zone.socket_units.extend(renamed.cloned());
        let capabilities = service.capabilities.iter();
        // Units list capabilities that their programs may need, and most never use the dangerous ones.
        for permission in capabilities.filter_map(|name| permission(name)) {
            match Hazard::of_permission(permission) {
                Some(_) => zone.remarks.push(format!(
                    "left out {}, which is a way out",
                    permission.name()
                )),
                None => drop(zone.system.insert(permission.name())),
            }
        }
    }
}

/// What the reviewer has to know about a service of unknown kind.
fn description(service: &Service) -> String {
    let unit = &service.settings;
    let user = match unit.last("Service", "User") {
        Some(user) => user,
        None if unit.on("Service", "DynamicUser") => "a dynamic user",
        None => "root",
    };
    let about = unit.last("Unit", "Description").unwrap_or(&service.unit);
    format!("REVIEW: local unit \"{about}\", runs as {user}")
}

/// Finds the ports and sockets of a zone of the existing policy that no rule mentions. Their rules become notes.
pub(crate) fn extend_known(
    zone: &mut Zone,
    known: Known,
    mut listeners: Listeners,
    policy: &Existing<'_>,
) {
    zone.known = true;
    match known.entered {
        Entered::ByWorkload => {}
        Entered::ByLabel => zone.labelled = true,
        Entered::Never => {
            zone.held_back = Some(format!(
                "the existing policy declares {name}, but nothing puts {unit} in it; add <workload unit=\"{unit}\"/> \
                 to <zone name=\"{name}\" ScID=\"{scid}\">",
                name = zone.name,
                scid = zone.scid,
                unit = selector(&zone.units[0]),
            ));
            // Propose no rule: the service is not in the zone, so a rule would open its ports only for the zone's other
            // processes.
            return;
        }
    }
    let scid = known.scid;
    let Listeners { ports, unix, .. } = &mut listeners;
    ports.retain(|port, _| !policy.names_port(scid, *port));
    unix.retain(|path| !policy.covers_unix(scid, path));
    zone.allows = inbound(&zone.name, listeners, |client, port| {
        !policy.decides(client, scid, port)
    });
}

/// The rules that let clients reach a zone: `default` everywhere, and `outside` where it listens on more than loopback.
pub(crate) fn inbound(
    zone: &str,
    listeners: Listeners,
    wanted: impl Fn(ScId, Port) -> bool,
) -> Vec<Allow> {
    let mut rules = ["default outside", "outside", "default"].map(|from| Allow {
        from: from.to_owned(),
        to: zone.to_owned(),
        ..Allow::default()
    });
    let [both, outside, default] = &mut rules;
    for (port, loopback) in listeners.ports {
        let from_outside = !loopback && wanted(ScId::OUTSIDE, port);
        match (wanted(ScId::DEFAULT, port), from_outside) {
            (true, true) => both.ports.push(port),
            (false, true) => outside.ports.push(port),
            (true, false) => default.ports.push(port),
            (false, false) => {}
        }
    }
    default.unix.extend(listeners.unix);
    // A rule without ports and sockets would allow everything.
    let rules = rules.into_iter();
    rules
        .filter(|rule| !(rule.ports.is_empty() && rule.unix.is_empty()))
        .collect()
}

/// How a `<workload>` names a unit file: a template stands for all its instances.
pub(crate) fn selector(unit: &str) -> String {
    unit.replace("@.", "@*.")
}

/// A valid zone name from the name of a unit.
fn zone_name(unit: &str) -> String {
    match instance_of(unit) {
        Some(instance) => valid_name(&format!("{}-{instance}", stem(unit))),
        None => valid_name(stem(unit)),
    }
}

/// A valid zone name from any text.
pub(crate) fn valid_name(text: &str) -> String {
    let valid = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
    let characters = text.chars().take(MAX_NAME);
    let mut name: String = characters.map(|c| if valid(c) { c } else { '_' }).collect();
    if !name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') {
        name.insert(0, '_');
    }
    if ["default", "outside"].contains(&name.to_ascii_lowercase().as_str()) {
        name.push_str("-service");
    }
    name
}

/// The system permission that a capability needs in a zone. `label` is never proposed.
fn permission(capability: &str) -> Option<SystemPermission> {
    let permission = match capability {
        "CAP_SYS_MODULE" => SystemPermission::LoadModule,
        "CAP_BPF" => SystemPermission::Bpf,
        "CAP_SYS_BOOT" => SystemPermission::Boot,
        "CAP_SYS_RAWIO" => SystemPermission::RawIo,
        "CAP_PERFMON" => SystemPermission::TraceKernel,
        "CAP_NET_ADMIN" => SystemPermission::NetAdmin,
        "CAP_SYS_ADMIN" => SystemPermission::SysAdmin,
        "CAP_SYS_TIME" => SystemPermission::SetTime,
        _ => return None,
    };
    Some(permission)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unit_gives_a_valid_zone_name() {
        for (unit, name) in [
            ("postgresql@.service", "postgresql"),
            ("fpm@alpha.service", "fpm-alpha"),
            ("php8.4-fpm.service", "php8.4-fpm"),
            ("3proxy.service", "_3proxy"),
            ("a\\x2db.service", "a_x2db"),
            ("outside.service", "outside-service"),
        ] {
            assert_eq!(zone_name(unit), name);
        }
    }

    #[test]
    fn capabilities_map_to_permissions_but_never_to_label() {
        assert_eq!(
            permission("CAP_NET_ADMIN"),
            Some(SystemPermission::NetAdmin)
        );
        assert_eq!(permission("CAP_NET_BIND_SERVICE"), None);
        assert_eq!(permission("CAP_MAC_ADMIN"), None);
    }
}
