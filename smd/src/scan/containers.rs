//! Decides, for each process of a scan, what the container selectors mean for it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use dsi_engine::{Image, ScId};

use super::process::{Process, Processes};
use crate::containers::{Description, Membership};

/// Warnings of one scan about containers that cannot be classified.
const MAX_WARNINGS: usize = 32;

/// A process in a container, under a policy with container selectors.
#[derive(Clone)]
pub(super) enum Contained {
    /// A rule selects its container for a zone.
    Selected {
        container: Arc<Description>,
        zone: ScId,
        rule: u32,
    },
    /// Only a workload with a unit or cgroup can select it.
    Unselected(Option<Arc<Description>>),
    /// Its zone is unknown, or the module will ask for it.
    Undecided,
}

/// The scan's state about containers.
#[derive(Default)]
pub(super) struct Containers {
    /// Why containers could not be classified in this scan, and in the one before.
    failures: [BTreeSet<String>; 2],
    warned: BTreeSet<String>,
    has_warned_of_proxy: bool,
}

impl Containers {
    /// The processes that are in containers, by pid. There are none under a policy without container selectors.
    pub fn find(
        &mut self,
        image: &Image<'_>,
        processes: &[Process],
        system: &dyn Processes,
    ) -> HashMap<u32, Contained> {
        if !image.meta().has_containers() {
            return HashMap::new();
        }
        let is_proxy = |it: &Process| it.comm == "docker-proxy" && it.user == 0;
        if !self.has_warned_of_proxy && processes.iter().any(is_proxy) {
            self.has_warned_of_proxy = true;
            tracing::warn!(
                "docker-proxy is running, so some connections to published ports come from `default`; \
                 set \"userland-proxy\": false in /etc/docker/daemon.json"
            );
        }
        let mut places = HashMap::new();
        let mut contained = HashMap::new();
        for process in processes {
            let place = match system.membership(process) {
                Membership::Host => continue,
                Membership::Unmanaged => Ok(Contained::Unselected(None)),
                Membership::Starting => Ok(Contained::Undecided),
                Membership::Unknown(error) => Err(error),
                Membership::Container(found) => {
                    let container = found.description().clone();
                    // IDs are unique only within a namespace of containerd.
                    let place = places.entry((container.id.clone(), &process.cgroup));
                    let place = place.or_insert_with(|| found.place(image)).clone();
                    place.map(|place| match place {
                        Some((zone, rule)) => Contained::Selected {
                            container,
                            zone,
                            rule,
                        },
                        None => Contained::Unselected(Some(container)),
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

    /// Ends a scan, and returns why a container in `default` cannot be checked. One scan alone does not count, because it
    /// may have met a container that was being removed.
    pub fn finish(&mut self) -> Option<String> {
        let [now, before] = &mut self.failures;
        let lasting: BTreeSet<String> = now.intersection(before).cloned().collect();
        *before = std::mem::take(now);
        for failure in lasting.difference(&self.warned) {
            tracing::warn!("cannot check the zone of {failure}");
        }
        self.warned = lasting;
        self.warned.first().cloned()
    }

    /// Whether the last scan had a failure.
    pub fn has_failed(&self) -> bool {
        !self.failures[1].is_empty()
    }
}
