// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks whether a policy would confine or strand the process that applies it. This finds the login services and agents
//! that no list of names has.

use std::{fs, path::PathBuf};

use dsi_engine::{ScId, SnId, instance::Instance, workload::file_name};

use super::stranding::ZoneChange;
use crate::policy::NamedPolicy;

/// The maximum number of ancestors that are checked.
const MAX_PARENTS: usize = 64;

/// The process that applies a policy, on a node.
pub struct Applier {
    zone: ScId,
    node: SnId,
    /// The process and its ancestors, whose zones it would inherit.
    lineage: Vec<Ancestor>,
}

struct Ancestor {
    name: String,
    cgroup: String,
    user: u32,
    /// Its executable, and the script that it may be interpreting.
    programs: Vec<PathBuf>,
}

/// What a policy would do to the process that applies it.
#[derive(Debug, PartialEq, Eq)]
pub struct Effect {
    /// `confines-applier` or `strands-applier`.
    pub code: &'static str,
    /// The effect, as the rest of a sentence that begins with "POLICY would".
    pub what: String,
    /// Whether the administrator could then no longer run `dsictl` this way.
    pub locks_out: bool,
}

impl Ancestor {
    /// A process, and the PID of its parent.
    fn read(pid: u32) -> Option<(Self, u32)> {
        let text = |name: &str| {
            let bytes = fs::read(format!("/proc/{pid}/{name}")).unwrap_or_default();
            String::from_utf8_lossy(&bytes).into_owned()
        };
        let (status, cgroups, command) = (text("status"), text("cgroup"), text("cmdline"));
        let field = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name));
            line?.split_whitespace().next()
        };
        let cgroup = cgroups.lines().find_map(|line| line.strip_prefix("0::"));
        // The kernel names a process after the script that it has executed, and passes the script as an argument.
        let name = text("comm").trim_end().to_owned();
        let is_script = |word: &&str| file_name(word.as_bytes()).starts_with(name.as_bytes());
        let scripts = command.split('\0').take(3).filter(is_script);
        let exe = fs::read_link(format!("/proc/{pid}/exe")).ok();
        let ancestor = Self {
            cgroup: cgroup.unwrap_or("/").to_owned(),
            user: field("Uid:")?.parse().ok()?,
            programs: scripts.map(PathBuf::from).chain(exe).collect(),
            name,
        };
        Some((ancestor, field("PPid:")?.parse().ok()?))
    }

    /// The zone that a policy's workloads select this process for, and the rule.
    fn selected(&self, asked: &NamedPolicy, node: SnId) -> Option<(ScId, u32)> {
        let who = Instance {
            cgroup: self.cgroup.as_bytes(),
            user: self.user,
        };
        let paths = self.programs.iter();
        let paths = paths.map(|it| it.as_os_str().as_encoded_bytes());
        let names: Vec<&[u8]> = paths.map(file_name).collect();
        let runs = |path: &[u8]| {
            let wanted = fs::canonicalize(&*String::from_utf8_lossy(path));
            let mut own = self.programs.iter().flat_map(fs::canonicalize);
            wanted.is_ok_and(|wanted| own.any(|it| it == wanted))
        };
        let selected = asked
            .policy
            .policy()
            .on(node)
            .workload(&who, &names, runs)?;
        (selected.zone != ScId::DEFAULT).then_some((selected.zone, selected.rule))
    }
}

impl Applier {
    /// This process, which was in `zone` before it took the management ScID, and runs on `node`.
    pub fn found(zone: ScId, node: SnId) -> Self {
        let first = Ancestor::read(std::process::id());
        let lineage = std::iter::successors(first, |(_, parent)| {
            (*parent > 1).then(|| Ancestor::read(*parent))?
        });
        let lineage = lineage.take(MAX_PARENTS).map(|(it, _)| it).collect();
        Self {
            zone,
            node,
            lineage,
        }
    }

    /// Whether the process is in a zone already. Only then does [`Self::effect`] use the active policy.
    pub fn is_in_zone(&self) -> bool {
        self.zone != ScId::DEFAULT && !self.zone.is_exempt()
    }

    /// What a policy would do to this process, or to the next one that is started like it.
    pub fn effect(&self, asked: &NamedPolicy, in_force: Option<&NamedPolicy>) -> Option<Effect> {
        let (names, enforces) = (asked.policy.names(), !asked.is_permissive());
        let effect = |code, what, locks_out| Effect {
            code,
            what,
            locks_out,
        };
        if self.zone.is_exempt() {
            return None;
        }
        if !self.is_in_zone() {
            let mut oldest_first = self.lineage.iter().rev();
            let (by, (zone, rule)) =
                oldest_first.find_map(|it| Some((it, it.selected(asked, self.node)?)))?;
            let what = format!(
                "confine the process that applies it: zone {} selects {} in {}, by {}",
                names.spell_context(zone.0),
                by.name,
                by.cgroup,
                asked.policy.rule_in_words(rule, &asked.name)
            );
            return Some(effect("confines-applier", what, enforces));
        }
        let scid = self.zone.0;
        let change =
            in_force.map(|it| ZoneChange::between(it.policy.model(), asked.policy.model()));
        let fate = change.and_then(|it| Some((it.name(scid), it.fate(scid)?)));
        let is_relaxed = |it: &NamedPolicy| {
            let class = it.policy.policy().class_of(self.zone);
            it.policy.permissive_zones().contains(&class)
        };
        let begins_to_enforce = enforces
            && in_force.is_none_or(|it| it.is_permissive() || is_relaxed(it) && !is_relaxed(asked));
        let strands = "strand the process that applies it";
        match fate {
            Some((zone, fate)) => {
                let what = format!(
                    "{strands}: it runs in zone {zone}, which {}",
                    fate.in_words()
                );
                Some(effect("strands-applier", what, enforces))
            }
            None if !names.declares(scid) => {
                let what = format!("{strands}: it runs in ScID {scid}, which is not in the policy");
                Some(effect("strands-applier", what, begins_to_enforce))
            }
            None => {
                let zone = names.spell_context(scid);
                let what = format!("confine the process that applies it: it runs in zone {zone}");
                Some(effect("confines-applier", what, begins_to_enforce))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AGENT: &str = r#"<zone name="agent" ScID="10"><workload unit="agent.service"/></zone>"#;
    const WEB: &str = r#"<zone name="web" ScID="20"><workload unit="nginx.service"/></zone>"#;

    fn policy(mode: &str, zones: &str) -> NamedPolicy {
        let text = format!(r#"<DSP xmlns="urn:dsi:dsp:1" mode="{mode}">{zones}</DSP>"#);
        let document = dsp_schema::Policy::parse("new.xml", text.as_bytes()).unwrap();
        NamedPolicy::of("new.xml", Vec::new(), document).unwrap()
    }

    fn applier(zone: u32, cgroup: &str, users: &[u32]) -> Applier {
        let ancestor = |user: &u32| Ancestor {
            name: "sh".to_owned(),
            cgroup: cgroup.to_owned(),
            user: *user,
            programs: Vec::new(),
        };
        Applier {
            node: SnId::NONE,
            zone: ScId(zone),
            lineage: users.iter().map(ancestor).collect(),
        }
    }

    #[test]
    fn an_enforcing_policy_locks_out_the_agent_that_it_confines_or_strands() {
        let (confines, strands) = ("confines-applier", "strands-applier");
        let (lax, strict) = ("permissive", "enforcing");
        for (zone, old, new, expected) in [
            (2, (strict, WEB), (strict, WEB), None),
            (2, (strict, WEB), (lax, AGENT), Some((confines, false))),
            (2, (strict, WEB), (strict, AGENT), Some((confines, true))),
            (1, (strict, WEB), (strict, AGENT), None),
            (10, (lax, AGENT), (strict, AGENT), Some((confines, true))),
            (
                10,
                (strict, AGENT),
                (strict, AGENT),
                Some((confines, false)),
            ),
            (10, (lax, AGENT), (strict, WEB), Some((strands, true))),
            (10, (strict, AGENT), (strict, WEB), Some((strands, true))),
            (10, (lax, AGENT), (lax, WEB), Some((strands, false))),
            (10, (lax, WEB), (strict, WEB), Some((strands, true))),
        ] {
            let applier = applier(zone, "/system.slice/agent.service", &[0]);
            let effect = applier.effect(&policy(new.0, new.1), Some(&policy(old.0, old.1)));
            let found = effect.map(|it| (it.code, it.locks_out));
            assert_eq!(found, expected, "{zone} {old:?} {new:?}");
        }
    }

    #[test]
    fn a_users_slice_confines_only_that_users_sudo() {
        let zone =
            r#"<zone name="a" ScID="10"><workload cgroup="/user.slice/user-1500.slice"/></zone>"#;
        let is_confined = |user: u32| {
            let cgroup = format!("/user.slice/user-{user}.slice/session-1.scope");
            let effect = applier(2, &cgroup, &[0, user]).effect(&policy("enforcing", zone), None);
            effect.is_some()
        };
        assert_eq!([1500, 1000, 0].map(is_confined), [true, false, false]);
    }

    #[test]
    fn this_process_is_found_by_its_program() {
        let is_confined = |path: &str| {
            let zone = format!(r#"<zone name="a" ScID="10"><workload path="{path}"/></zone>"#);
            let effect =
                Applier::found(ScId::DEFAULT, SnId::NONE).effect(&policy("enforcing", &zone), None);
            effect.is_some()
        };
        assert!(is_confined(
            std::env::current_exe().unwrap().to_str().unwrap()
        ));
        assert!(!is_confined("/usr/sbin/nginx"));
    }
}
