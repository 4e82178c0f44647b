//! Decides, for each process of a scan, what the container selectors mean for it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use dsi_engine::{Image, ScId};
use dsi_node::containers::{self, Description, Membership, proxy};

use crate::zones::scan::process::{Process, Processes};

/// Warnings of one scan about containers that cannot be classified.
const MAX_WARNINGS: usize = 32;

/// A process in a container, under a policy with container selectors.
#[derive(Clone)]
pub(super) enum Contained {
    /// A policy rule selects the process's container for a zone.
    Selected {
        container: Arc<Description>,
        zone: ScId,
        rule: u32,
    },
    /// No container selector matches, so only a workload with a unit or cgroup can select the process.
    Unselected(Option<Arc<Description>>),
    /// The container's zone is unknown, or the module will ask for it.
    Undecided,
}

/// The scan's state about containers.
#[derive(Default)]
pub(super) struct Containers {
    /// Why containers could not be classified in this scan, and in the one before.
    failures: [BTreeSet<String>; 2],
    warned: BTreeSet<String>,
}

impl Containers {
    /// The processes that are in containers, by pid. There are none under a policy without container selectors.
    pub(crate) fn find(
        &mut self,
        image: &Image<'_>,
        processes: &[Process],
        system: &dyn Processes,
    ) -> HashMap<u32, Contained> {
        self.move_proxies(processes);
        if !image.meta().has_containers() {
            return HashMap::new();
        }
        let mut places = HashMap::new();
        let mut contained = HashMap::new();
        for process in processes {
            let membership = system.membership(process);
            let lacks_exec =
                matches!(membership, Membership::Foreign(_)) && process.zone == ScId::DEFAULT;
            let place = match membership {
                Membership::Host => continue,
                Membership::Unmanaged => Ok(Contained::Unselected(None)),
                Membership::Starting => Ok(Contained::Undecided),
                Membership::Unknown(error) => Err(error),
                Membership::Container(found) | Membership::Foreign(found) => {
                    let container = found.description().clone();
                    // The cgroup is part of the key, because container IDs are unique only within a namespace of
                    // containerd.
                    let place = places.entry((container.id.clone(), &process.cgroup));
                    let place = place.or_insert_with(|| found.place(image)).clone();
                    place.and_then(|place| match place {
                        // Do not move the process into its zone: that would break a container runtime that is about to
                        // exec. Such a runtime is gone by the next scan.
                        Some(_) if lacks_exec => Err(found.without_exec(process.pid)),
                        Some((zone, rule)) => Ok(Contained::Selected {
                            container,
                            zone,
                            rule,
                        }),
                        None if lacks_exec && image.meta().unselected_zone().is_some() => {
                            Ok(Contained::Undecided)
                        }
                        None => Ok(Contained::Unselected(Some(container))),
                    })
                }
            };
            let place = place.unwrap_or_else(|error| {
                if process.zone == ScId::DEFAULT && self.failures[0].len() < MAX_WARNINGS {
                    self.failures[0].insert(error.to_string());
                }
                Contained::Undecided
            });
            contained.insert(process.pid, place);
        }
        contained
    }

    /// Moves the proxies that are older than their container's zone, or that Docker has started again.
    fn move_proxies(&mut self, processes: &[Process]) {
        let is_default = |it: &&Process| it.zone == ScId::DEFAULT;
        let proxies = processes.iter().filter(is_default);
        let proxies = proxies.filter(|it| it.comm == proxy::PROGRAM);
        let in_zones = processes.iter().filter(|it| !is_default(it));
        let unmoved = containers::move_proxies(
            proxies.map(|it| it.pid),
            in_zones.map(|it| (it.pid, it.cgroup.as_str(), it.zone.0)),
        );
        let unmoved = unmoved.iter().take(MAX_WARNINGS);
        self.failures[0].extend(unmoved.map(ToString::to_string));
    }

    /// Ends a scan, and returns why a container in `default` cannot be checked. One scan alone does not count, because it
    /// may have met a container that was being removed.
    pub(crate) fn finish(&mut self) -> Option<String> {
        let [now, before] = &mut self.failures;
        let lasting: BTreeSet<String> = now.intersection(before).cloned().collect();
        *before = std::mem::take(now);
        for failure in lasting.difference(&self.warned) {
            tracing::warn!(%failure, "cannot check the zone of a container");
        }
        self.warned = lasting;
        self.warned.first().cloned()
    }

    /// Whether the last scan failed to classify a container.
    pub(crate) fn has_failed(&self) -> bool {
        !self.failures[1].is_empty()
    }
}
