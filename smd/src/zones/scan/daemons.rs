//! Finds the daemons of the zones' units where they run outside those units, and therefore in `default`.

use std::collections::{BTreeMap, HashMap};

use dsi_api::v1::{ZoneUnit, ZoneUnitKind};
use dsi_engine::image::WorkloadEntry;
use dsi_engine::instance::{ANY_USER, Instance};
use dsi_engine::workload::file_name;
use dsi_engine::{Image, ScId};
use dsi_node::containers::Membership;
use dsi_node::processes::unit_of;

use crate::system::units::files::UnitFiles;
use crate::zones::scan::process::{Listeners, Process, Processes, oldest_by_unit};

/// Programs that run many different services, without their versions. Which one is in their arguments.
const SHARED: &str = "ash bash beam.smp bun busybox catatonit conmon dash deno docker dotnet env flock guile java jsvc ksh \
    lua luajit mono nc ncat nice node nodejs perl php podman pypy python rsync ruby runuser setpriv sh sleep socat ssh \
    start-stop-daemon su sudo systemd systemd-nspawn tail tclsh timeout tini zsh";

fn is_shared(program: &str) -> bool {
    let name = program.rsplit('/').next().unwrap_or(program);
    let name = name.trim_end_matches(|it: char| it.is_ascii_digit() || it == '.');
    SHARED.split(' ').any(|it| it == name)
}

/// The zone for which a workload selects all processes of a cgroup.
fn zone_of(image: &Image<'_>, cgroup: &str) -> Option<ScId> {
    let who = Instance {
        cgroup: cgroup.as_bytes(),
        user: ANY_USER,
    };
    let selected = image.policy().workload_below(&who, &[], u32::MAX)?;
    Some(selected.zone).filter(|zone| *zone != ScId::DEFAULT)
}

/// The programs that the zones' units run.
#[derive(Default)]
pub(super) struct Daemons {
    /// By cgroup, the program that a unit's main process ran when it was last seen. `ExecStart=` often names a wrapper.
    seen: BTreeMap<String, String>,
}

impl Daemons {
    /// The daemons that run outside their units, each with its oldest process. `next` has the processes that a workload
    /// selects, which are reported anyway.
    pub(crate) fn outside<'p>(
        &mut self,
        image: &Image<'_>,
        units: &UnitFiles,
        processes: &'p [Process],
        next: &HashMap<u32, ScId>,
        system: &dyn Processes,
    ) -> Vec<(&'p Process, ZoneUnit)> {
        let oldest = oldest_by_unit(processes);
        let is_daemon = |process: &Process| {
            let unit = unit_of(&process.cgroup);
            process.parent == 1
                && unit.ends_with(".service")
                && oldest[unit].pid == process.pid
                && !units.settings(unit).is_oneshot
        };
        let is_on_host = |it: &Process| matches!(system.membership(it), Membership::Host);
        self.seen
            .retain(|cgroup, _| zone_of(image, cgroup).is_some());
        for main in oldest.values() {
            if zone_of(image, &main.cgroup).is_some()
                && is_daemon(main)
                && is_on_host(main)
                && let Some(program) = system.program(main)
            {
                // A later instance of a template replaces an earlier one, which bounds the memory.
                self.seen.retain(|_, known| *known != program);
                self.seen.insert(main.cgroup.clone(), program);
            }
        }
        let programs = self.programs(image, units);
        if programs.is_empty() {
            return Vec::new();
        }
        let mut groups = BTreeMap::<(&str, &str), Vec<&Process>>::new();
        let is_free = |it: &&Process| it.zone == ScId::DEFAULT && !next.contains_key(&it.pid);
        for process in processes.iter().filter(is_free) {
            let names = system.file_names(process);
            let runs = |program: &&String| {
                let path = program.as_bytes();
                names.iter().any(|it| it == file_name(path)) && system.runs(process, path)
            };
            if let Some(program) = programs.keys().find(runs)
                && is_on_host(process)
            {
                let key = (unit_of(&process.cgroup), program.as_str());
                groups.entry(key).or_default().push(process);
            }
        }
        // Many daemons are also their own clients and tools, which neither listen nor run as a service.
        let mut known = Listeners::default();
        let found = groups
            .into_iter()
            .filter_map(|((unit, program), mut group)| {
                group.sort_by_key(|it| (it.started, it.pid));
                let serves = |it: &&Process| is_daemon(it) || system.listens(it, &mut known);
                let process = group.into_iter().find(serves)?;
                let (zone, home) = &programs[program];
                let mut found = ZoneUnit::default();
                found.set_kind(ZoneUnitKind::OutsideUnit);
                (found.unit, found.scid) = (unit.to_owned(), zone.0);
                (found.program, found.home_unit) = (program.to_owned(), home.clone());
                Some((process, found))
            });
        found.collect()
    }

    /// By path, the zone and the unit of each daemon.
    fn programs(&self, image: &Image<'_>, units: &UnitFiles) -> BTreeMap<String, (ScId, String)> {
        let mut programs = BTreeMap::new();
        for entry in image.selectors::<WorkloadEntry>() {
            let name = str::from_utf8(image.text(entry.name)).unwrap_or_default();
            let unit = match name.starts_with('/') {
                true => unit_of(name),
                false => name,
            };
            let is_whole = entry.user == ANY_USER && image.text(entry.path).is_empty();
            if !is_whole || entry.zone == ScId::DEFAULT || !units.can_start(unit) {
                continue;
            }
            let settings = units.settings(unit);
            if !settings.is_oneshot {
                let home = |program| (program, (entry.zone, unit.to_owned()));
                programs.extend(settings.programs.into_iter().map(home));
            }
        }
        programs.extend(self.seen.iter().filter_map(|(cgroup, program)| {
            let home = (zone_of(image, cgroup)?, unit_of(cgroup).to_owned());
            Some((program.clone(), home))
        }));
        programs.retain(|program, _| !is_shared(program));
        programs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interpreters_are_shared_in_every_version() {
        for program in [
            "/usr/bin/python3.13",
            "/bin/sh",
            "/opt/jdk/bin/java",
            "/usr/bin/php8.4",
        ] {
            assert!(is_shared(program), "{program}");
        }
        for program in [
            "/usr/sbin/nginx",
            "/usr/sbin/php-fpm8.4",
            "/usr/sbin/apache2",
        ] {
            assert!(!is_shared(program), "{program}");
        }
    }
}
