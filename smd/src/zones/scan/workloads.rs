//! Finds the workloads that select something on this node, and for the others the nearest name that would.
//!
//! A workload selects what runs, and what is installed and could start. Stopped containers are not visible, so a container
//! selector gets a nearest name only from a running container that no selector matches.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;

use dsi_api::zones::MAX_LISTED;
use dsi_engine::Image;
use dsi_engine::container::{self, Reference, pattern};
use dsi_engine::image::{ContainerEntry, WorkloadEntry};
use dsi_engine::instance::{ANY_USER, Instance};
use dsi_node::containers::Description;
use dsi_node::processes::unit_of;

use crate::system::units::files::{PROGRAM_DIRECTORIES, UnitFiles};
use crate::system::units::{is_within, stem, template_of};
use crate::zones::scan::containers::Contained;
use crate::zones::scan::process::Process;
use crate::zones::scan::system::open_in;

/// The most workloads for which a scan looks for a similar name.
const MAX_SEARCHES: usize = 1000;

/// What the workloads of a policy select on this node.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    /// The number of workloads.
    pub(crate) workloads: usize,
    /// The rules of those that select something.
    pub(crate) selecting: BTreeSet<u32>,
    /// By rule, the nearest name that would select something.
    pub(crate) nearest: HashMap<u32, String>,
}

/// What runs on a node, and what is installed there.
pub(super) struct Inventory<'a> {
    pub(crate) image: &'a Image<'a>,
    pub(crate) root: &'a Path,
    pub(crate) units: &'a UnitFiles,
    pub(crate) processes: &'a [Process],
    pub(crate) contained: &'a HashMap<u32, Contained>,
}

/// The condition of a workload that nothing meets.
enum Unmet<'a> {
    Unit(&'a str),
    Cgroup(&'a str),
    Path(&'a str),
    User,
}

impl Inventory<'_> {
    pub(crate) fn coverage(&self) -> Coverage {
        let cgroups: BTreeSet<&str> = self.processes.iter().map(|it| &*it.cgroup).collect();
        let running = running_names(&cgroups);
        let installed = self.units.names().map(|it| it.replace("@.", "@*."));
        let services: BTreeSet<String> = (installed.chain(running.iter().cloned()))
            .filter(|it| it.ends_with(".service") && !it.starts_with('/') && !self.selects(it))
            .collect();
        let (mut coverage, mut searches) = (Coverage::default(), 0..MAX_SEARCHES);
        for entry in self.image.selectors::<WorkloadEntry>() {
            let nearest = match self.unmet(&entry, &running) {
                None => {
                    coverage.selecting.insert(entry.rule);
                    continue;
                }
                Some(_) if searches.next().is_none() => None,
                Some(Unmet::Unit(unit)) => self.nearest_unit(unit, &services),
                Some(Unmet::Cgroup(cgroup)) => nearest_cgroup(cgroup, &running),
                Some(Unmet::Path(path)) => self.nearest_path(path),
                Some(Unmet::User) => None,
            };
            coverage.suggest(entry.rule, nearest);
        }
        let containers = self.containers();
        for entry in self.image.selectors::<ContainerEntry>() {
            let selector = self.image.selector(&entry);
            if containers.values().any(|(it, _)| matches(&selector, it)) {
                coverage.selecting.insert(entry.rule);
            } else if searches.next().is_some() {
                let mut unselected = containers.values().filter(|(_, is_selected)| !is_selected);
                let similar = unselected.find(|(it, _)| resembles(&selector, it));
                let described = similar.map(|(it, _)| dsi_api::v1::Container::from(*it));
                coverage.suggest(entry.rule, described.map(|it| it.to_string()));
            }
        }
        // The server combines the reports of all nodes, so this includes the selectors of the others.
        coverage.workloads = self.image.entries::<WorkloadEntry>().count()
            + self.image.entries::<ContainerEntry>().count();
        coverage
    }

    fn unmet(&self, entry: &WorkloadEntry, running: &BTreeSet<String>) -> Option<Unmet<'_>> {
        let text = |text| str::from_utf8(self.image.text(text)).unwrap_or_default();
        let (name, path) = (text(entry.name), text(entry.path));
        if name.starts_with('/') {
            if !running.contains(name) && !self.has_cgroup(name, running) {
                return Some(Unmet::Cgroup(name));
            }
        } else if !name.is_empty() && !running.contains(name) && !self.has_unit(name) {
            return Some(Unmet::Unit(name));
        }
        if !path.is_empty() && !self.has_file(path) {
            return Some(Unmet::Path(path));
        }
        (entry.user != ANY_USER && !self.has_user(entry.user)).then_some(Unmet::User)
    }

    /// Whether any workload selects a unit by this name alone.
    fn selects(&self, unit: &str) -> bool {
        let cgroup = format!("/{unit}");
        let who = Instance {
            cgroup: cgroup.as_bytes(),
            user: ANY_USER,
        };
        let policy = self.image.policy();
        policy.workload_below(&who, &[], u32::MAX).is_some()
    }

    /// Whether a unit that does not run is installed, and would have processes if it were started.
    fn has_unit(&self, name: &str) -> bool {
        let units = self.units;
        if let Some(stem) = name.strip_suffix("@*.service") {
            // Packages such as Postfix ship a template for further instances, beside the unit that runs the daemon.
            let plain = format!("{stem}.service");
            let is_spare = || {
                units.has(&plain)
                    && !units.settings(&plain).is_oneshot
                    && !self.selects(&plain)
                    && !units.enables(&format!("{stem}@"))
                    && !units.enables(&format!("{stem}.socket"))
            };
            return units.has(&format!("{stem}@.service")) && !is_spare();
        }
        match name.rsplit_once('.') {
            // Scopes have no files.
            Some((_, "scope")) => true,
            Some((_, "timer" | "path" | "target")) => false,
            // A unit such as postgresql.service only starts the instances of its template.
            Some((stem, "service")) if units.has(&format!("{stem}@.service")) => {
                let is_dummy = |program: &String| program.ends_with("/true");
                let programs = units.settings(name).programs;
                units.has(name)
                    && (!programs.first().is_some_and(is_dummy)
                        || self.selects(&format!("{stem}@*.service")))
            }
            _ => units.can_start(name),
        }
    }

    /// Whether a cgroup without processes exists, or would be created for an installed unit.
    fn has_cgroup(&self, path: &str, running: &BTreeSet<String>) -> bool {
        if self.root.join(format!("sys/fs/cgroup{path}")).is_dir() {
            return true;
        }
        let unit = unit_of(path);
        if !unit.is_empty() {
            // A unit that runs in another slice will never be in this one.
            let is_here = |it: &String| it.starts_with('/') && path.starts_with(it.as_str());
            let runs_here = running.iter().any(|it| is_here(it) && unit_of(it) == unit);
            return runs_here || (!running.contains(unit) && self.has_unit(unit));
        }
        let slice = path.rsplit('/').next().unwrap_or_default();
        let Some(stem) = slice.strip_suffix(".slice") else {
            return false;
        };
        if let Some(Ok(user)) = stem.strip_prefix("user-").map(str::parse) {
            return self.has_user(user);
        }
        let template = stem.strip_prefix("system-");
        let template = template.map(|it| format!("{}@.service", it.replace("\\x2d", "-")));
        let mut services = self.units.names().filter(|it| it.ends_with(".service"));
        self.units.has(slice)
            || template.is_some_and(|it| self.units.has(&it))
            || services.any(|it| is_within(&self.units.settings(it).slice, slice))
    }

    fn has_file(&self, path: &str) -> bool {
        let file = open_in(self.root, path.as_bytes());
        file.is_some_and(|file| file.metadata().is_ok_and(|it| it.is_file()))
    }

    fn has_user(&self, user: u32) -> bool {
        self.processes.iter().any(|it| it.user == user) || uzers::get_user_by_uid(user).is_some()
    }

    /// The best of the `services`, which no workload selects, to name instead of a unit.
    fn nearest_unit(&self, unit: &str, services: &BTreeSet<String>) -> Option<String> {
        if let Some(real) = self.units.behind(&unit.replace("@*.", "@.")) {
            return Some(real.replace("@.", "@*."));
        }
        let candidates = services.iter().filter(|it| *it != unit);
        let candidates = candidates.map(|it| (stem(it), it.as_str()));
        let similar = nearest(stem(unit), candidates)?;
        // Of a template and the unit beside it, prefer the one that has the processes.
        let template = format!("{}@*.service", stem(similar));
        let is_umbrella = !similar.contains('@') && !self.has_unit(similar);
        Some(match is_umbrella && services.contains(&template) {
            true => template,
            false => similar.to_owned(),
        })
    }

    fn nearest_path(&self, path: &str) -> Option<String> {
        let (directory, name) = path.rsplit_once('/')?;
        let elsewhere = PROGRAM_DIRECTORIES.map(|it| format!("{it}/{name}"));
        if let Some(found) = elsewhere.into_iter().find(|it| self.has_file(it)) {
            return Some(found);
        }
        let entries = std::fs::read_dir(self.root.join(directory.trim_start_matches('/'))).ok()?;
        let names = entries.filter_map(|it| it.ok()?.file_name().into_string().ok());
        let names: BTreeSet<String> = names.filter(|it| it != name).collect();
        let similar = nearest(name, names.iter().map(|it| (it.as_str(), it.as_str())))?;
        Some(format!("{directory}/{similar}"))
    }

    /// The running containers by ID, each with whether a container selector matches it.
    fn containers(&self) -> BTreeMap<&str, (&Description, bool)> {
        let described = self.contained.values().filter_map(|it| match it {
            Contained::Selected { container, .. } => Some((&**container, true)),
            Contained::Unselected(Some(container)) => Some((&**container, false)),
            _ => None,
        });
        described.map(|it| (it.0.id.as_str(), it)).collect()
    }
}

impl Coverage {
    fn suggest(&mut self, rule: u32, nearest: Option<String>) {
        if let Some(nearest) = nearest.filter(|_| self.nearest.len() < MAX_LISTED) {
            self.nearest.insert(rule, nearest);
        }
    }
}

/// All names by which a workload can select a process in these cgroups.
fn running_names(cgroups: &BTreeSet<&str>) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for cgroup in cgroups {
        let unit = unit_of(cgroup);
        names.extend(template_of(unit).map(|it| it.replace("@.", "@*.")));
        names.insert(unit.to_owned());
        let paths = Path::new(cgroup).ancestors();
        names.extend(paths.map(|it| it.to_string_lossy().into_owned()));
    }
    names
}

/// How far a name is from the wanted one, if it could be a mistake for it: a typing error, or a part of a longer name, as
/// `web` is of `shop-web-1`.
fn distance(wanted: &str, name: &str) -> Option<usize> {
    let limit = (wanted.len() / 4).min(2);
    let extra = wanted.len().abs_diff(name.len());
    let edits = (extra <= limit).then(|| strsim::osa_distance(wanted, name));
    let has_part = |whole: &str, part: &str| {
        let is_edge = |next: Option<char>| next.is_none_or(|it| !it.is_ascii_alphabetic());
        let is_word = |(at, _): (usize, &str)| {
            is_edge(whole[..at].chars().next_back())
                && is_edge(whole[at + part.len()..].chars().next())
        };
        part.len() > 1 && whole.match_indices(part).any(is_word)
    };
    let is_part = || has_part(name, wanted) || has_part(wanted, name);
    (edits.filter(|it| *it <= limit)).or_else(|| is_part().then_some(limit + extra))
}

/// Of some candidates, each with the text to compare, the first of the nearest.
fn nearest<'a>(
    wanted: &str,
    candidates: impl Iterator<Item = (&'a str, &'a str)>,
) -> Option<&'a str> {
    let near = candidates.filter_map(|(text, it)| Some((distance(wanted, text)?, it)));
    near.min_by_key(|(distance, _)| *distance).map(|(_, it)| it)
}

fn last_component(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn nearest_cgroup(cgroup: &str, running: &BTreeSet<String>) -> Option<String> {
    fn name(path: &str) -> &str {
        let last = last_component(path);
        last.rsplit_once('.').map_or(last, |(name, _)| name)
    }
    let paths = running.iter().filter(|it| it.starts_with('/'));
    nearest(name(cgroup), paths.map(|it| (name(it), it.as_str()))).map(str::to_owned)
}

fn matches(selector: &container::Selector<'_>, own: &Description) -> bool {
    let digests: Vec<&str> = own.digests.iter().map(String::as_str).collect();
    let labels = own.pod.iter().flat_map(|pod| &pod.labels);
    let labels: Vec<(&str, &str)> = labels.map(|(key, it)| (&**key, &**it)).collect();
    selector.matches(&container::Container {
        name: &own.name,
        image: &own.image,
        digests: &digests,
        pod: own.pod.as_ref().map(|pod| container::Pod {
            namespace: &pod.namespace,
            labels: &labels,
        }),
    })
}

/// Whether a selector that does not match a container may have been meant for it.
fn resembles(selector: &container::Selector<'_>, own: &Description) -> bool {
    let is_near = |wanted: &str, name: &str| {
        wanted.is_empty()
            || pattern::matches(wanted, name)
            || distance(wanted.trim_matches(['*', '-']), name).is_some()
    };
    let [wanted, image] = [selector.image, &own.image].map(|it| Reference::split(it).name);
    let namespace = own.pod.as_ref().map_or("", |pod| &pod.namespace);
    // A pod's sandbox has no name.
    !own.name.is_empty()
        && is_near(selector.name, &own.name)
        && is_near(last_component(wanted), last_component(image))
        && is_near(selector.namespace, namespace)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dsi_engine::ScId;

    use super::*;
    use crate::system::units::files::machine;
    use dsi_node::containers::Runtime;

    const SELECTS: &str = "selects";
    const NOTHING: &str = "nothing";

    /// What the first of these workloads selects: something, nothing, or nothing but with this nearest name.
    fn check(workloads: &str, cgroups: &[&str]) -> String {
        let root = machine(&[
            (
                "postfix.service",
                "Type=forking\nExecStart=/usr/sbin/postfix",
            ),
            ("postfix@.service", "Type=forking"),
            ("postgresql.service", "Type=oneshot\nExecStart=/bin/true"),
            ("postgresql@.service", "Type=forking"),
            ("redis-server.service", ""),
            ("redis-server@.service", ""),
            ("multi-user.target.wants/redis-server@a.service", ""),
            ("redis.service", "-> redis-server.service"),
            ("php8.4-fpm.service", ""),
            ("nginx.service", "Slice=shops-eu.slice"),
            ("backup.service", "Type=oneshot"),
            ("backup.timer", ""),
            ("spool.socket", ""),
            ("/usr/sbin/nginx", ""),
        ]);
        let source = format!(
            r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing"><zone name="a" ScID="10"><workload {workloads}/></zone></DSP>"#
        );
        let document = dsp_schema::Policy::parse("policy.xml", source.as_bytes()).unwrap();
        let input = dsp_schema::CompileInput {
            cluster_uuid: [7; 16],
            version: 1,
        };
        let image = document.compile(&input).unwrap();
        let process = |cgroup: &&str| Process {
            pid: 10,
            parent: 1,
            started: 0,
            comm: String::new(),
            cgroup: (*cgroup).to_owned(),
            user: 3_999_999_998,
            zone: ScId::DEFAULT,
            traced: false,
        };
        let container = Arc::new(Description {
            runtime: Runtime::Docker,
            id: "1".to_owned(),
            name: "shop-web-1".to_owned(),
            image: "docker.io/library/nginx:1.27".to_owned(),
            digests: Vec::new(),
            pod: None,
            compose: None,
        });
        let inventory = Inventory {
            image: &Image::validate(&image).unwrap(),
            root: root.path(),
            units: &UnitFiles::read(root.path()),
            processes: &Vec::from_iter(cgroups.iter().map(process)),
            contained: &[(10, Contained::Unselected(Some(container)))].into(),
        };
        let coverage = inventory.coverage();
        let mut rules = document.rules.iter();
        let rule = rules.find(|it| it.body.kind() == "workload").unwrap().id;
        match coverage.nearest.get(&rule) {
            _ if coverage.selecting.contains(&rule) => SELECTS.to_owned(),
            Some(nearest) => nearest.clone(),
            None => NOTHING.to_owned(),
        }
    }

    #[test]
    fn installed_things_are_selected_and_mistakes_get_the_nearest_name() {
        let shop = "container shop-web-1, image nginx:1.27";
        for (workload, expected) in [
            (r#"unit="postfix@*.service""#, "postfix.service"),
            (r#"unit="postfix.service""#, SELECTS),
            (
                r#"unit="postfix@*.service"/><workload unit="postfix.service""#,
                SELECTS,
            ),
            (r#"unit="postgresql.service""#, "postgresql@*.service"),
            (r#"unit="postgresq.service""#, "postgresql@*.service"),
            (r#"unit="postgresql@*.service""#, SELECTS),
            (r#"unit="postgresql@17-main.service""#, SELECTS),
            (r#"unit="redis-server@*.service""#, SELECTS),
            (r#"unit="redis.service""#, "redis-server.service"),
            (r#"unit="ngnix.service""#, "nginx.service"),
            (r#"unit="php8.2-fpm.service""#, "php8.4-fpm.service"),
            (r#"unit="backup.service""#, SELECTS),
            (r#"unit="spool.socket""#, SELECTS),
            (r#"unit="tomcat.service""#, NOTHING),
            (r#"path="/usr/sbin/nginx" user="0""#, SELECTS),
            (r#"path="/usr/bin/nginx""#, "/usr/sbin/nginx"),
            (
                r#"unit="nginx.service" path="/usr/sbin/ngnix""#,
                "/usr/sbin/nginx",
            ),
            (r#"user="3999999999""#, NOTHING),
            (r#"cgroup="/shops.slice""#, SELECTS),
            (r#"cgroup="/system.slice/system-postgresql.slice""#, SELECTS),
            (r#"cgroup="/system.slice/backup.service""#, SELECTS),
            (r#"cgroup="/malls.slice""#, NOTHING),
            (r#"cgroup="/user.slice/user-0.slice""#, SELECTS),
            (r#"cgroup="/user.slice/user-3999999999.slice""#, NOTHING),
            (r#"container="shop-*""#, SELECTS),
            (r#"container="web""#, shop),
            (r#"image="nginx:1.26""#, shop),
            (r#"container="db""#, NOTHING),
        ] {
            assert_eq!(check(workload, &[]), expected, "{workload}");
        }
    }

    #[test]
    fn running_things_are_selected_without_a_file() {
        let instance = "/system.slice/system-postfix.slice/postfix@b.service";
        for (workload, expected) in [
            (r#"unit="postfix@*.service""#, SELECTS),
            (r#"user="3999999998""#, SELECTS),
            (r#"cgroup="/jobs""#, SELECTS),
            (r#"cgroup="/system.slice/postfix@b.service""#, instance),
        ] {
            let found = check(workload, &[instance, "/jobs/1"]);
            assert_eq!(found, expected, "{workload}");
        }
    }
}
