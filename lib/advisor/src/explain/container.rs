// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Advice on denials that involve containers, where a rule is often not the fix.

use dsi_engine::{Reason, ScId, SnId, container::Placement};
use dsp_schema::UNSELECTED;

use crate::{
    container::Container,
    event::{denial::Denial, process::Process},
    policy::NamedPolicy,
};

const PROXY: &str = "docker-proxy";

/// The hints for a denial, which are not escaped. `then` is the policy that made the decision.
pub(super) fn hints(
    denial: &Denial,
    then: Option<&NamedPolicy>,
    newest: Option<&NamedPolicy>,
) -> Vec<String> {
    if denial.cause() == Some(Reason::UnclassifiedContainer) {
        return vec![unclassified(denial, then.or(newest))];
    }
    let ends = [&denial.source_process, &denial.target_process];
    let ends = || ends.into_iter().flatten();
    let mut hints = Vec::new();
    let in_default = || ends().filter(|it| it.scid == ScId::DEFAULT.0);
    let sent = denial.comm == PROXY && !denial.is_arrival() && denial.sscid == ScId::DEFAULT.0;
    if sent || in_default().any(|it| it.comm == PROXY) {
        hints.push(format!(
            "{PROXY} relays a published port and ran in default, so a rule for it would apply to all of default; it \
             joins its container's zone once a policy selects the container, but an older module needs \
             \"userland-proxy\": false in /etc/docker/daemon.json"
        ));
    }
    let built_in = then
        .or(newest)
        .and_then(|named| named.policy.model().unselected_zone());
    hints.extend(ends().filter_map(|process| {
        let ran_in = match ScId(process.scid) {
            ScId::DEFAULT => "default",
            zone if Some(zone) == built_in => UNSELECTED,
            _ => return None,
        };
        let node = node_of(denial.node_snid);
        Some(unselected(&container(process)?, ran_in, node, newest))
    }));
    hints.dedup();
    hints
}

fn node_of(snid: u32) -> SnId {
    SnId::node(snid).unwrap_or(SnId::NONE)
}

fn container(process: &Process) -> Option<Container> {
    Some(Container {
        names: process.container.clone()?,
        ..Container::default()
    })
}

/// Why the manager assigned no zone to a container. The kernel does not record the cause, so it is inferred from the
/// details that the manager added to the event.
fn unclassified(denial: &Denial, policy: Option<&NamedPolicy>) -> String {
    let Some(container) = denial.source_process.as_ref().and_then(container) else {
        return match denial.source_process {
            None => {
                "if smd was not running on that node (`systemctl status smd`), start it and then the container; \
                 otherwise `journalctl -u smd` says why it refused the container"
            }
            Some(_) => {
                "smd could not identify the container from its runtime's state files; `dsictl status` and \
                 `journalctl -u smd` on that node say why"
            }
        }
        .to_owned();
    };
    if let Some(NamedPolicy { name, policy, .. }) = policy
        && let Placement::Tie { rules } = container.placement(policy, node_of(denial.node_snid))
    {
        let [first, second] = rules.map(|rule| policy.rule_in_words(rule, name));
        return format!(
            "{first} and {second} match {} equally and belong to different zones; make one of them more specific",
            container.names.label()
        );
    }
    "smd identified the container, so either it answered too late, or selectors of two zones tie on labels or digests, \
     which the event does not record; `journalctl -u smd` on that node names them"
        .to_owned()
}

/// How to get a container out of the zone that it `ran_in`: `default`, or the built-in one.
fn unselected(
    container: &Container,
    ran_in: &str,
    node: SnId,
    newest: Option<&NamedPolicy>,
) -> String {
    let label = container.names.label();
    let (kind, restart) = match container.is_pod() {
        true => ("pod", "recreate"),
        false => ("container", "restart"),
    };
    if let Some(NamedPolicy { name, policy, .. }) = newest
        && let Placement::Zone { zone, .. } = container.placement(policy, node)
    {
        // The zone's selector may have lost to a selector with labels or a digest, which audit events do not include.
        let zone = policy.names().spell_context(zone.0);
        return format!(
            "{kind} {label} ran in {ran_in}, but a selector of {zone} in {name} matches it; {restart} it if it is older \
             than that selector"
        );
    }
    let selector = container.workload().map(|it| it.element);
    let selector = selector.unwrap_or_else(|| "a <workload>".to_owned());
    format!(
        "{kind} {label} ran in {ran_in} because no selector matched it when it started, and a rule for {ran_in} applies \
         to every process there; to give it a zone, add {selector} to a <zone> and {restart} it"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::tests::{container, pod};
    use crate::explain::{Context, explain_denial};

    const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <zone name="shop" ScID="10"><workload id="left" container="a-*"/></zone>
  <zone name="till" ScID="20"><workload id="right" container="*-b"/></zone>
</DSP>"#;

    fn process(scid: u32, comm: &str, container: Option<Container>) -> Option<Process> {
        Some(Process {
            scid,
            comm: comm.into(),
            unit: "docker-3fa9c.scope".into(),
            container: container.map(|it| it.names),
            ..Process::default()
        })
    }

    fn explained(reason: &str, source_process: Option<Process>) -> String {
        let document = dsp_schema::Policy::parse("policy 3", POLICY.as_bytes()).unwrap();
        let context = Context {
            newest: NamedPolicy::of("policy 3", POLICY.into(), document).ok(),
            ..Context::default()
        };
        let denial = Denial {
            reason: reason.into(),
            source_process,
            ..Denial::default()
        };
        let mut text = Vec::new();
        let explanation = explain_denial(denial, &context);
        explanation.write_text(&mut text).unwrap();
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn each_cause_of_an_unclassified_container_has_its_own_hint() {
        let named = |name| process(2, "runc", Some(container(name, "nginx")));
        for (process, expected) in [
            (None, &["systemctl status smd"][..]),
            (process(2, "runc", None), &["could not identify"]),
            (
                named("a-b"),
                &["\"left\"", "\"right\"", "match a-b equally"],
            ),
            (named("a-c"), &["answered too late"]),
        ] {
            let text = explained("unclassified-container", process);
            assert_eq!(text.matches("\n  hint   ").count(), 1, "{text}");
            assert!(expected.iter().all(|it| text.contains(it)), "{text}");
        }
    }

    #[test]
    fn container_in_default_and_the_proxy_get_a_hint_and_others_none() {
        let text = |scid, comm, it| explained("no-permission", process(scid, comm, it));
        for (found, expected) in [
            (container("db", "pg"), "add <workload container=\"db\"/> to"),
            (container("a-c", "pg"), "a selector of shop in policy 3"),
            (
                container("\x1b[2J", "pg"),
                "container \\u{1b}[2J ran in default",
            ),
            (pod("shop", ""), "<workload k8s_namespace=\"shop\"/>"),
        ] {
            let text = text(2, "sh", Some(found));
            assert!(text.contains(expected) && !text.contains('\x1b'), "{text}");
        }
        let confined = text(u32::MAX - 1, "sh", Some(container("db", "pg")));
        assert!(
            confined.contains("db ran in dsi/unselected because"),
            "{confined}"
        );
        assert!(text(2, PROXY, None).contains("\"userland-proxy\": false"));
        assert!(!text(10, PROXY, None).contains("hint"));
        let in_zone = text(10, "sh", Some(container("a-c", "nginx:1")));
        let who = "process 0 (sh), container a-c, image nginx:1, uid 0\n";
        assert!(in_zone.contains(who), "{in_zone}");
        assert!(!in_zone.contains("hint") && !text(2, "sh", None).contains("hint"));
    }
}
