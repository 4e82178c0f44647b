// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The attribute `kernel`: decisions, errors, comparisons, proposals and the schema.

use crate::support::documents::{access, assert_meets, errors, read, warnings};
use crate::support::xmllint;
use dsi_engine::{Interface, Reason, ScId, SnId};
use dsp_schema::analysis::{ChangeKind, Compiled, PolicyDifference};
use dsp_schema::policy::KernelRight;
use dsp_schema::{Defaults, Policy};

fn with(elements: &str) -> String {
    format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <accounts name="customers" users="2000-9999" ScID="102000" files="open"/>
  <zone name="web" ScID="10"><workload container="web"/></zone>
  <zone name="db" ScID="20" files="confined"/>
  <zone name="legacy" ScID="30" files="open"/>
  <zone name="trial" ScID="40" files="audit"/>
  {elements}
</DSP>"#
    )
}

fn compiled(elements: &str) -> Compiled {
    Compiled::of(read(with(elements))).unwrap()
}

#[test]
fn confined_zones_and_accounts_get_only_the_ordinary_interfaces() {
    let expected = b"
        deny  web io_uring
        deny  db user_namespaces
        deny  customers/2001 af_alg
        deny  trial keyrings
        deny  dsi/unselected netlink_xfrm
        allow web netlink_route
        allow legacy io_uring
        allow default af_other";
    assert_eq!(assert_meets(&compiled(""), expected), 8);
    let open = with("").replace("mode=", r#"default="allow" mode="#);
    let open = Compiled::of(read(&open)).unwrap();
    assert_eq!(assert_meets(&open, expected), 8);

    let trial = (compiled("").policy()).interface(ScId(40), SnId::NONE, Interface::Keyrings);
    assert_eq!((trial.permit, trial.reason), (true, Reason::NoPermission));
}

#[test]
fn each_item_is_opened_and_closed_alone() {
    let names = Vec::from_iter(KernelRight::all().map(KernelRight::name));
    let is_allowed = |policy: &Compiled, zone: &str, name: &str| {
        let object = if name == "create_unmediated" {
            zone
        } else {
            ""
        };
        let question = access(policy, &format!("{zone} {name} {object}"));
        policy.answer(&question).goes_ahead()
    };
    let allowed = |policy: &Compiled, zone| {
        Vec::from_iter(
            names
                .iter()
                .copied()
                .filter(|it| is_allowed(policy, zone, it)),
        )
    };
    let ordinary = allowed(&compiled(""), "web");
    for name in names.iter().copied() {
        if name != "create_unmediated" {
            let closed = compiled(&format!(r#"<deny from="*" kernel="{name}"/>"#));
            for zone in ["default", "legacy", "customers/2001", "dsi/unselected"] {
                assert!(!is_allowed(&closed, zone, name), "{zone} {name}");
            }
        }
        if ordinary.contains(&name) {
            continue;
        }
        let opened = compiled(&format!(r#"<allow from="web" kernel="{name}"/>"#));
        let mut gained = allowed(&opened, "web");
        gained.retain(|it| !ordinary.contains(it) && *it != name);
        let included = match name {
            "net_admin" => {
                "autoload netlink_sock_diag netlink_netfilter netlink_xfrm netlink_generic"
            }
            "sys_admin" => "set_time user_namespaces autoload",
            "label" => "netlink_generic",
            "trace_kernel" => "perf_events",
            "create_unmediated" => "af_packet",
            _ => "",
        };
        assert!(is_allowed(&opened, "web", name), "{name}");
        assert_eq!(gained.join(" "), included, "{name}");
        assert_eq!(allowed(&opened, "db"), ordinary, "{name}");
    }
}

#[test]
fn an_interface_is_open_to_all_only_while_no_rule_names_it() {
    let open = |policy: &Compiled| {
        let all = Interface::ALL.iter().copied();
        Vec::from_iter(all.filter(|it| policy.policy().is_open_to_all(*it)))
    };
    let ordinary = open(&compiled(""));
    assert_eq!(ordinary.len(), 7);
    for interface in &ordinary {
        let name = interface.name();
        let policy = compiled(&format!(
            r#"<deny from="db" kernel="{name}" stage="audit"/>"#
        ));
        let others = ordinary.iter().copied().filter(|it| it != interface);
        assert_eq!(open(&policy), Vec::from_iter(others));
    }
}

#[test]
fn conditions_and_nodes_apply() {
    let policy = compiled(
        r#"<allow from="web" kernel="io_uring net_admin" from_nodes="1"/>
           <allow from="db" kernel="af_alg" until="2030-01-01T00:00:00Z"/>
           <allow from="db" kernel="keyrings af_packet" stage="audit"/>
           <allow from="trial" kernel="trace_kernel"/><deny from="trial" kernel="trace_kernel" stage="audit"/>
           <deny from="*" kernel="af_vsock userfaultfd" stage="audit"/>"#,
    );
    let expected = b"
        allow web@1 io_uring
        deny  web@2 io_uring
        allow web@1 netlink_netfilter
        deny  web@2 netlink_netfilter
        allow db af_alg at 2029-01-01T00:00:00Z
        deny  db af_alg at 2031-01-01T00:00:00Z
        deny  web userfaultfd
        deny  legacy af_vsock";
    assert_eq!(assert_meets(&policy, expected), 8);
    let either = policy.answer(&access(&policy, "web netlink_netfilter"));
    assert_eq!(either.verdict().name(), "depends");
    let reason = |zone, it| policy.policy().interface(ScId(zone), SnId::NONE, it).reason;
    assert_eq!(reason(20, Interface::Keyrings), Reason::StagedGrant);
    assert_eq!(reason(20, Interface::Packet), Reason::StagedGrant);
    assert_eq!(reason(40, Interface::PerfEvents), Reason::StagedDeny);
    assert_eq!(reason(2, Interface::Userfaultfd), Reason::StagedDeny);
}

#[test]
fn a_policy_with_the_former_defaults_keeps_every_interface() {
    let text = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" files="strict"><zone name="web" ScID="10"/></DSP>"#;
    let former = |text: &str| Policy::parse_with("old", text.as_bytes(), Defaults::Former);
    let policy = Compiled::of(former(text).unwrap()).unwrap();
    for interface in Interface::ALL {
        let decision = policy.policy().interface(ScId(10), SnId::NONE, *interface);
        assert!(decision.is_by_right(), "{interface:?}");
    }
    let rule = r#"<allow from="web" kernel="bpf"/></DSP>"#;
    let error = former(&text.replace("</DSP>", rule)).unwrap_err();
    assert!(error.to_string().contains("defaults of release 2.0"));
}

#[test]
fn mistakes_are_named() {
    for (rule, code) in [
        (r#"<allow from="web" kernel="iouring"/>"#, "bad-word"),
        (r#"<allow from="web" kernel=""/>"#, "empty"),
        (
            r#"<allow from="web" to="db" kernel="bpf"/>"#,
            "kernel-and-traffic",
        ),
        (r#"<allow from="*" kernel="bpf"/>"#, "bad-kernel-rule"),
        (
            r#"<deny from="*" kernel="create_unmediated"/>"#,
            "bad-kernel-rule",
        ),
        (r#"<deny from="outside" kernel="bpf"/>"#, "bad-kernel-rule"),
        (
            r#"<allow from="web" kernel="ipproto_sctp"/>"#,
            "bad-kernel-rule",
        ),
        (
            r#"<allow from="web" kernel="bpf af_alg"/><deny from="web" kernel="af_alg"/>"#,
            "grant-and-deny",
        ),
    ] {
        let found = errors(with(rule));
        assert!(found.contains(code), "{rule}: {found}");
    }
    let overridden = r#"<allow from="web" kernel="af_alg"/><deny from="*" kernel="af_alg"/>"#;
    assert!(warnings(with(overridden)).contains("shadowed"));
}

#[test]
fn a_comparison_lists_only_what_changes() {
    let after = compiled(
        r#"<allow from="legacy trial" kernel="io_uring"/><deny from="*" kernel="af_alg"/>"#,
    );
    let changes = PolicyDifference::between(&compiled(""), &after).decisions();
    let changes = changes.iter().map(|change| match &change.what {
        ChangeKind::Permission { access, after, .. } => {
            (access.source.0, access.deed.permission(), after.name())
        }
        other => panic!("{other:?}"),
    });
    assert_eq!(
        Vec::from_iter(changes),
        [
            (40, "io_uring", "allowed"),
            (2, "af_alg", "denied"),
            (30, "af_alg", "denied"),
        ]
    );
}

#[test]
fn a_comparison_knows_where_a_permission_includes_the_interface() {
    let on_one_node = r#"<allow from="web" kernel="net_admin" from_nodes="1"/>"#;
    let everywhere = r#"<allow from="web" kernel="netlink_xfrm"/>"#;
    let after = compiled(&format!("{on_one_node}{everywhere}"));
    let changes = PolicyDifference::between(&compiled(on_one_node), &after).decisions();
    let [change] = &changes[..] else {
        panic!("{changes:?}");
    };
    let ChangeKind::Permission { space, .. } = &change.what else {
        panic!("{change:?}");
    };
    assert_eq!(
        [1, 2].map(|it| space.source_nodes().contains(it)),
        [false, true]
    );
}

#[test]
fn proposals_use_the_short_form() {
    let (source, policy) = (with(""), compiled(""));
    for (question, item) in [
        ("web io_uring", "io_uring"),
        ("web af_vsock", "af_vsock"),
        ("web net_admin", "net_admin"),
        ("web sys_admin", "sys_admin"),
        ("web create_unmediated web", "create_unmediated"),
    ] {
        let proposal = policy.propose(source.as_bytes(), &[access(&policy, question)]);
        let rule = format!(r#"<allow from="web" kernel="{item}"/>"#);
        assert_eq!(proposal.unwrap().rules, [rule]);
    }
}

#[test]
fn the_schema_knows_every_item() {
    let all = Vec::from_iter(KernelRight::all().map(KernelRight::name)).join(" ");
    let rules = [
        format!(r#"<deny from="*" kernel="{all}"/>"#),
        r#"<deny from="*" kernel="af_inet"/>"#.into(),
    ];
    let documents = rules.map(|it| with(&it).into_bytes());
    assert_eq!(
        xmllint::verdicts(&[&documents[0], &documents[1]]),
        [true, false]
    );
}
