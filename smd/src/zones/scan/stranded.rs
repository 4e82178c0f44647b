//! Finds the processes that a change of policy has left in the wrong ScID, and decides whether their units may be restarted.
//!
//! Such a process is never moved: in `default` it would be free, with whatever an attacker has put into its memory.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use dsi_api::v1::{ZoneUnit, ZoneUnitKind};
use dsi_engine::image::{
    ContainerEntry, HostingEntry, InstanceEntry, NetworkEntry, OutsideEntry, PortEntry,
    ProcessEntry, SocketEntry, SystemEntry, TransitionEntry, UnixEntry, WorkloadEntry,
};
use dsi_engine::{Image, ScId, broad};
use dsi_node::containers::Membership;
use dsi_node::processes::unit_of;

use crate::system::units::files::UnitFiles;
use crate::system::units::holds_sessions;
use crate::zones::scan::process::{Process, Processes, oldest_by_unit};
use crate::zones::scan::survey::Pass;

/// Of some ScIDs, those that no rule of a policy names for a process.
pub(super) fn unnamed(image: &Image<'_>, mut zones: BTreeSet<ScId>) -> BTreeSet<ScId> {
    zones.retain(|zone| *zone != ScId::DEFAULT && !zone.is_exempt());
    zones.retain(|zone| image.meta().unselected_zone() != Some(*zone));
    zones.retain(|zone| image.meta().accounts().range_of(*zone).is_none());
    let mut named = (image.entries::<WorkloadEntry>().map(|it| [it.zone; 2]))
        .chain(image.entries::<ContainerEntry>().map(|it| [it.zone; 2]))
        .chain(
            image
                .entries::<TransitionEntry>()
                .map(|it| [it.parent, it.new]),
        )
        .chain(
            image
                .entries::<InstanceEntry>()
                .map(|it| [it.parent, it.new]),
        )
        .chain(
            image
                .entries::<SocketEntry>()
                .map(|it| [it.subject, it.target]),
        )
        .chain(
            image
                .entries::<ProcessEntry>()
                .map(|it| [it.subject, it.target]),
        )
        .chain(image.entries::<SystemEntry>().map(|it| [it.subject; 2]))
        .chain(image.entries::<HostingEntry>().map(|it| [it.scid; 2]))
        .chain(
            image
                .entries::<UnixEntry>()
                .map(|it| [it.subject, it.target]),
        )
        .chain(
            image
                .entries::<NetworkEntry>()
                .map(|it| [it.source, it.target]),
        )
        .chain(
            image
                .entries::<PortEntry>()
                .map(|it| [it.source, it.target]),
        )
        .chain(
            image
                .entries::<OutsideEntry>()
                .map(|it| [it.source, it.target]),
        )
        .flatten();
    while !zones.is_empty()
        && let Some(zone) = named.next()
    {
        zones.remove(&zone);
    }
    if !zones.is_empty() {
        for permission in broad::permissions(image.policy()) {
            zones.retain(|zone| !permission.names(*zone));
        }
    }
    zones
}

/// Why the manager never restarts the unit of a process; `None` if it may.
pub(super) fn restart_obstacle(
    process: &Process,
    unit_files: &UnitFiles,
    system: &dyn Processes,
) -> Option<&'static str> {
    let unit = unit_of(&process.cgroup);
    if !matches!(system.membership(process), Membership::Host) {
        Some("it is a container")
    } else if !unit.ends_with(".service") || process.cgroup.starts_with("/user.slice/") {
        Some("it is not a system service")
    } else if holds_sessions(unit) {
        Some("login sessions depend on it")
    } else if unit_files.settings(unit).is_oneshot {
        Some("that would run its job again")
    } else {
        None
    }
}

/// The units, containers and other processes that are stranded or in another zone than their own, each with its oldest such
/// process. `next` has the zones of the processes that a restart would put into another one.
pub(super) fn find<'p>(
    image: &Image<'_>,
    pass: &Pass<'p>,
    next: &HashMap<u32, ScId>,
) -> Vec<(&'p Process, ZoneUnit)> {
    let processes = pass.processes;
    let unnamed = unnamed(image, processes.iter().map(|it| it.zone).collect());
    let is_displaced = |it: &Process| unnamed.contains(&it.zone) || next.contains_key(&it.pid);
    let mut displaced: Vec<_> = processes.iter().filter(|it| is_displaced(it)).collect();
    displaced.sort_by_key(|it| (it.started, it.pid));
    let oldest = oldest_by_unit(processes);
    let mut found = BTreeMap::new();
    for process in displaced {
        let unit = unit_of(&process.cgroup);
        let place = match unit {
            "" => process.cgroup.as_str(),
            unit => unit,
        };
        found.entry((place, process.zone)).or_insert_with(|| {
            let mut found = ZoneUnit::default();
            found.set_kind(match unnamed.contains(&process.zone) {
                true => ZoneUnitKind::Stranded,
                false => ZoneUnitKind::OtherZone,
            });
            (found.unit, found.scid) = (unit.to_owned(), process.zone.0);
            let next_zone = next
                .get(&process.pid)
                .filter(|zone| **zone != ScId::DEFAULT);
            found.next_scid = next_zone.map_or(0, |zone| zone.0);
            let membership = pass.system.membership(process);
            if let Membership::Container(it) | Membership::Foreign(it) = &membership {
                found.container = Some((&**it.description()).into());
            }
            let is_confined = |it: &Process| {
                unit_of(&it.cgroup) == unit && it.zone != ScId::DEFAULT && !is_displaced(it)
            };
            let obstacle =
                if let Some(obstacle) = restart_obstacle(process, pass.unit_files, pass.system) {
                    obstacle
                } else if oldest[unit].pid != process.pid {
                    "it is not the unit's main process"
                } else if found.next_scid == 0 && processes.iter().any(is_confined) {
                    "that would take other processes of the unit out of their zone"
                } else {
                    ""
                };
            obstacle.clone_into(&mut found.obstacle);
            (process, found)
        });
    }
    found.into_values().collect()
}
