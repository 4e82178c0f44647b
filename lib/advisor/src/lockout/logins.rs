// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Finds the workloads that would put a login service in a zone. Sessions inherit the zone of their server, so
//! administrators would lose `default` and could not repair the node.

use dsi_engine::{ScId, instance::ANY_USER};
use dsp_schema::policy::{Body, Selector};

use crate::{
    policy::NamedPolicy,
    system_units::{is_login_cgroup, is_login_program, is_login_unit},
};

/// Whether a cgroup is the slice of one user other than root. Confining it leaves the other users' logins alone, and the
/// [check of the applier](super::applier) covers the administrator's own.
fn is_ordinary_users_slice(cgroup: &str) -> bool {
    let user = cgroup.strip_prefix("/user.slice/user-");
    let user = user.and_then(|it| it.strip_suffix(".slice")?.parse::<u32>().ok());
    user.is_some_and(|user| user != 0)
}

/// Whether a selector matches a process of a login service.
fn selects_login(selector: &Selector) -> bool {
    let (name, user) = (selector.whose.name.as_str(), selector.whose.user);
    let by_name = match name {
        "" => true,
        _ if is_ordinary_users_slice(name) => false,
        _ if name.starts_with('/') => is_login_cgroup(name),
        _ => is_login_unit(name),
    };
    // Login services run as root, except for a user's own service manager and sessions.
    let is_users =
        name.contains("user@") || name.starts_with("/user.slice") || name.starts_with("session-");
    let by_user = [ANY_USER, 0].contains(&user) || is_users;
    by_name && by_user && (selector.path.is_empty() || is_login_program(&selector.path))
}

/// The workloads that select a login service: rule number, zone and selector.
fn workloads(asked: &NamedPolicy) -> impl Iterator<Item = (u32, ScId, &Selector)> {
    let rules = asked.policy.model().rules.iter();
    rules.filter_map(|rule| match &rule.body {
        Body::Workload { zone, selector, .. } if selects_login(selector) => {
            Some((rule.id, *zone, &**selector))
        }
        _ => None,
    })
}

/// One line for each workload that selects a login service.
pub fn confined(asked: &NamedPolicy) -> Vec<String> {
    let line = |(rule, zone, selector): (u32, ScId, &Selector)| {
        let (name, user) = (&selector.whose.name, selector.whose.user);
        let conditions = [
            (!name.is_empty()).then(|| name.clone()),
            (!selector.path.is_empty()).then(|| selector.path.clone()),
            (user != ANY_USER).then(|| format!("user {user}")),
        ];
        format!(
            "zone {} selects {}, by {}",
            asked.policy.names().spell_context(zone.0),
            conditions
                .into_iter()
                .flatten()
                .collect::<Vec<_>>()
                .join(", "),
            asked.policy.rule_in_words(rule, &asked.name)
        )
    };
    workloads(asked).map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn confined_by(attributes: &str) -> Vec<String> {
        let text = format!(
            r#"<DSP xmlns="urn:dsi:dsp:1" mode="permissive"><zone name="a" ScID="10"><workload {attributes}/></zone></DSP>"#
        );
        let document = dsp_schema::Policy::parse("new.xml", text.as_bytes()).unwrap();
        confined(&NamedPolicy::of("new.xml", Vec::new(), document).unwrap())
    }

    #[test]
    fn logins_are_found_by_unit_cgroup_user_and_path() {
        for (login, twin) in [
            (r#"unit="ssh.service""#, r#"unit="sshguard.service""#),
            (r#"unit="getty@*.service""#, r#"unit="shop@*.service""#),
            (
                r#"cgroup="/system.slice""#,
                r#"cgroup="/system.slice" user="33""#,
            ),
            (
                r#"cgroup="/user.slice""#,
                r#"cgroup="/user.slice" path="/opt/app""#,
            ),
            (r#"user="0""#, r#"user="0" unit="nginx.service""#),
            (r#"unit="user@*.service" user="1000""#, r#"user="1000""#),
            (
                r#"cgroup="/user.slice" user="1000""#,
                r#"cgroup="/shop.slice" user="1000""#,
            ),
            (
                r#"cgroup="/user.slice/user-0.slice""#,
                r#"cgroup="/user.slice/user-1500.slice""#,
            ),
            (
                r#"unit="salt-minion.service""#,
                r#"unit="salt-api.service""#,
            ),
            (
                r#"unit="cloud-final.service""#,
                r#"unit="cloudflared.service""#,
            ),
            (r#"path="/usr/sbin/qemu-ga""#, r#"path="/usr/bin/qemu-nbd""#),
            (r#"path="/usr/sbin/sshd""#, r#"path="/usr/sbin/nginx""#),
            (
                r#"path="/bin/bash""#,
                r#"path="/bin/bash" unit="backup.service""#,
            ),
        ] {
            assert_eq!(confined_by(login).len(), 1, "{login}");
            assert_eq!(confined_by(twin), [""; 0], "{twin}");
        }
        let [line] = &confined_by(r#"unit="ssh.service""#)[..] else {
            panic!("one line");
        };
        assert!(
            line.starts_with("zone a selects ssh.service, by workload"),
            "{line}"
        );
    }
}
