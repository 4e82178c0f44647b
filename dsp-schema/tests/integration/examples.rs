// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows that the example policies compile to valid images, which decide as the 2004 article describes. Each denied
//! access is paired with an allowed one.

use crate::support::documents::{assert_meets, verdict};
use dsi_engine::image::Image;
use dsi_engine::outside::Address;
use dsi_engine::{
    Mode, NetworkPermission, Peer, PolicyMeta, Reason, Remote, ScId, SnId, SocketPermission,
};
use dsp_schema::analysis::{Compiled, Verdict};
use dsp_schema::{CompileInput, Names, Policy, policy::Body};

const SOMEWHERE: Remote = Remote {
    address: Address(0, 0xFFFF_C000_0201),
    port: 7000,
    own_port: 7000,
};

const INPUT: CompileInput = CompileInput {
    cluster_uuid: *b"0123456789abcdef",
    version: 7,
};

const ENFORCING: &str = include_str!("../../examples/two-operators.xml");
const PERMISSIVE: &str = include_str!("../../examples/two-operators-permissive.xml");
const CHANGED: &str = include_str!("../../examples/two-operators-changed.xml");
const SHOP: &str = include_str!("../../examples/outside.xml");
const CONDITIONS: &str = include_str!("../../examples/conditions.xml");
const INSTANCES: &str = include_str!("../../examples/two-instances.xml");

const UDP: u8 = 17;
const TCP: u8 = 6;

fn read(text: &str) -> Policy {
    Policy::parse("example.xml", text.as_bytes()).unwrap_or_else(|faults| panic!("{faults}"))
}

fn peer(scid: u32, snid: u32) -> Peer {
    Peer {
        scid: ScId(scid),
        snid: SnId::node(snid).unwrap(),
    }
}

#[test]
fn the_image_of_an_example_validates_and_carries_its_input() {
    for text in [ENFORCING, PERMISSIVE, CHANGED, SHOP, CONDITIONS, INSTANCES] {
        let document = read(text);
        let bytes = document.compile(&INPUT).unwrap();
        let image = Image::validate(&bytes).unwrap();
        let meta: PolicyMeta = image.meta();
        assert_eq!(meta.version(), 7);
        assert_eq!(meta.cluster(), &INPUT.cluster_uuid);
        assert_eq!(meta.source_sha256(), &document.source_sha256);
        assert_eq!(meta.rules() as usize, document.rules.len());
        assert_eq!(
            bytes,
            read(text).compile(&INPUT).unwrap(),
            "same input, same bytes"
        );
    }
}

#[test]
fn the_article_has_twelve_rules_and_they_come_first() {
    let kinds: Vec<&str> = read(ENFORCING)
        .rules
        .iter()
        .take(12)
        .map(|rule| rule.body.kind())
        .collect();
    let count = |kind| kinds.iter().filter(|k| **k == kind).count();
    assert_eq!(count("socket_label"), 4);
    assert_eq!(count("socket_permission"), 4);
    assert_eq!(count("network_permission"), 2);
    assert_eq!(count("transition"), 2);
}

#[test]
fn permissive_and_enforcing_have_the_same_rules() {
    let bodies = |text| {
        read(text)
            .rules
            .into_iter()
            .map(|rule| rule.body)
            .collect::<Vec<Body>>()
    };
    assert_eq!(bodies(ENFORCING), bodies(PERMISSIVE));
    assert_eq!(bodies(ENFORCING).len(), bodies(CHANGED).len() + 1);
    assert_eq!(read(PERMISSIVE).mode, Mode::Permissive);
    assert_eq!(read(ENFORCING).mode, Mode::Enforcing);
}

#[test]
fn ports_get_the_operators_scids() {
    let bytes = read(ENFORCING).compile(&INPUT).unwrap();
    let image = Image::validate(&bytes).unwrap();
    let policy = image.policy();
    for (port, scid) in [(8800, 10), (8801, 10), (9000, 20), (9001, 20)] {
        assert_eq!(
            policy.socket_label(UDP, port).map(|(scid, _)| scid),
            Some(ScId(scid))
        );
        assert_eq!(policy.socket_label(TCP, port), None);
    }
    assert_eq!(policy.socket_label(UDP, 8802), None);
}

#[test]
fn operators_are_isolated_and_keep_their_own_traffic() {
    let bytes = read(ENFORCING).compile(&INPUT).unwrap();
    let image = Image::validate(&bytes).unwrap();
    let policy = image.policy();
    let datagram =
        |from: u32, to: u32| policy.network_datagram(peer(from, 1), peer(to, 2), &SOMEWHERE);

    for (from, to, permit) in [
        (10, 10, true),
        (20, 20, true),
        (10, 20, false),
        (20, 10, false),
        (2, 10, true),
        (10, 2, true), // the answer to the client
        (2, 20, true),
        (20, 2, true),
        (30, 10, true),
        (10, 30, true), // the answer to maintenance
        (30, 20, true),
        (20, 30, true),
        (2, 30, false),
        (30, 2, false),
        (2, 2, true),
    ] {
        assert_eq!(datagram(from, to).permit, permit, "{from} to {to}");
    }
    let fraud = datagram(10, 20);
    assert_eq!((fraud.reason, fraud.audit), (Reason::NoPermission, true));

    // Outside peers and operators cannot reach each other. The default zone is not cut off from outside.
    let zone = |scid| peer(scid, 1);
    for scid in [10, 20, 30] {
        assert!(
            !policy
                .network_datagram(Peer::OUTSIDE, zone(scid), &SOMEWHERE)
                .permit
        );
        assert!(
            !policy
                .network_datagram(zone(scid), Peer::OUTSIDE, &SOMEWHERE)
                .permit
        );
        assert!(
            !policy
                .network_connect(Peer::OUTSIDE, zone(scid), &SOMEWHERE)
                .permit
        );
    }
    assert!(
        policy
            .network_datagram(Peer::OUTSIDE, zone(2), &SOMEWHERE)
            .permit
    );
    assert!(
        policy
            .network_datagram(zone(2), Peer::OUTSIDE, &SOMEWHERE)
            .permit
    );
    assert!(
        policy
            .network_connect(Peer::OUTSIDE, zone(2), &SOMEWHERE)
            .permit
    );
    assert!(
        policy
            .network_connect(zone(2), Peer::OUTSIDE, &SOMEWHERE)
            .permit
    );

    let node = SnId::node(1).unwrap();
    let bind =
        |subject, target| policy.socket(ScId(subject), node, ScId(target), SocketPermission::Bind);
    for (subject, target, permit) in [
        (10, 10, true),
        (10, 20, false),
        (20, 20, true),
        (20, 10, false),
        (2, 10, false),
        (2, 2, true),
    ] {
        assert_eq!(
            bind(subject, target).permit,
            permit,
            "{subject} binds a socket of {target}"
        );
    }
    assert_eq!(bind(10, 20).reason, Reason::DeniedByRule);
    assert_eq!(bind(2, 10).reason, Reason::NoPermission);
}

#[test]
fn a_shell_starts_operators_and_operators_start_nobody_else() {
    let bytes = read(ENFORCING).compile(&INPUT).unwrap();
    let image = Image::validate(&bytes).unwrap();
    let policy = image.policy();
    for (parent, binary, new) in [
        (2, 10, Some(10)),
        (2, 20, Some(20)),
        (2, 30, Some(30)),
        (10, 20, None),
        (10, 0, Some(10)),
    ] {
        let transition = policy.transition(ScId(parent), ScId(binary));
        assert_eq!(
            transition.decision.permit,
            new.is_some(),
            "{parent} executes {binary}"
        );
        assert_eq!(transition.scid, ScId(new.unwrap_or(parent)));
    }
}

#[test]
fn the_permissive_variant_allows_the_fraud_and_audits_it() {
    let bytes = read(PERMISSIVE).compile(&INPUT).unwrap();
    let image = Image::validate(&bytes).unwrap();
    let fraud = image
        .policy()
        .network_datagram(peer(10, 1), peer(20, 2), &SOMEWHERE);
    assert!(fraud.permit && fraud.audit);
    assert_eq!(fraud.reason, Reason::NoPermission);
    let own = image
        .policy()
        .network_datagram(peer(10, 1), peer(10, 2), &SOMEWHERE);
    assert!(own.permit && !own.audit);
}

#[test]
fn the_changed_policy_takes_ringbell_from_maintenance_and_nothing_else() {
    let bytes = read(CHANGED).compile(&INPUT).unwrap();
    let image = Image::validate(&bytes).unwrap();
    let policy = image.policy();
    assert!(
        !policy
            .network_datagram(peer(30, 1), peer(20, 2), &SOMEWHERE)
            .permit
    );
    assert!(
        !policy
            .network_datagram(peer(20, 2), peer(30, 1), &SOMEWHERE)
            .permit
    );
    assert!(
        policy
            .network_datagram(peer(30, 1), peer(10, 2), &SOMEWHERE)
            .permit
    );
    assert!(
        policy
            .network_datagram(peer(2, 1), peer(20, 2), &SOMEWHERE)
            .permit
    );
}

#[test]
fn names_explain_decisions() {
    let dsp = read(ENFORCING);
    let names = dsp.names();
    assert_eq!(names.context(10), Some("phonemania"));
    assert_eq!(names.context(2), Some("default"));
    assert_eq!(names.context(u32::MAX), Some("outside"));
    assert_eq!(names.context(99), None);
    assert_eq!(names.explain_rule(0), "no rule (the policy's default)");
    let label = names.rule(1).unwrap();
    assert_eq!(
        (label.kind.as_str(), label.id.as_deref()),
        ("socket_label", Some("PhoneManiaEP"))
    );
    assert_eq!(
        names.explain_rule(1),
        format!("socket_label \"PhoneManiaEP\", line {}", label.line)
    );
    assert!(
        ENFORCING
            .lines()
            .nth(label.line - 1)
            .unwrap()
            .contains("PhoneManiaEP")
    );
    assert!(names.explain_rule(1000).contains("is not in this policy"));
    assert_eq!(
        NetworkPermission::from_name("connect"),
        Some(NetworkPermission::Connect)
    );

    let json = serde_json::to_string(&names).unwrap();
    assert_eq!(serde_json::from_str::<Names>(&json).unwrap(), names);
}

#[test]
fn conditional_rules_apply_only_under_their_conditions() {
    let policy = Compiled::of(read(CONDITIONS)).unwrap();
    let expected = b"allow default connect outside port 443 phase installation
        deny  default connect outside port 443 phase execution
        allow shop network:connect till at 2026-12-31T23:59:59Z
        deny  shop network:connect till at 2027-01-01T00:00:00Z
        allow shop connect outside port 25
        allow shop net_admin phase configuration at 2027-06-01T00:00:00Z
        deny  shop net_admin phase configuration at 2028-01-01T00:00:00Z
        deny  shop net_admin phase execution";
    assert_meets(&policy, expected);
}

#[test]
fn two_operators_run_the_same_program_each_in_their_own_zone() {
    let policy = Compiled::of(read(INSTANCES)).unwrap();
    assert_meets(
        &policy,
        b"allow default execute postgres becomes phonemania unit postgres@phonemania.service
        allow default execute postgres becomes ringbell unit postgres@ringbell.service
        deny  default execute postgres becomes ringbell unit postgres@phonemania.service
        deny  default execute postgres unit postgres@other.service user 26
        deny  default execute postgres unit postgres.service user 26",
    );
    assert_meets(
        &policy,
        b"allow phonemania execute postgres becomes phonemania
        deny  phonemania execute postgres becomes ringbell
        deny  phonemania network:connect ringbell
        allow dumps network:connect ringbell
        allow phonemania unix_send default
        deny  phonemania unix_connect default",
    );
}

#[test]
fn an_expectation_of_a_slice_is_not_met_where_its_jobs_differ() {
    let policy = Compiled::of(read(INSTANCES)).unwrap();
    let verdict = |question: &str| verdict(&policy, question);
    // Two of the slice's processes may execute `postgres`, and enter different zones. The others are denied.
    for rest in ["", " cgroup /system.slice", " unit postgres@*.service"] {
        let question = format!("default execute postgres{rest}");
        assert_eq!(verdict(&question), Verdict::Depends, "{question}");
    }
    assert_eq!(
        verdict("default execute postgres cgroup /system.slice/postgres@ringbell.service"),
        Verdict::Allowed
    );
    let dumps = "default execute postgres becomes dumps cgroup /dumps.slice";
    assert_eq!(verdict(dumps), Verdict::Depends, "only of one user");
    // A named unit takes precedence over the slice that contains it.
    assert_eq!(verdict(&format!("{dumps} user 900")), Verdict::Depends);
    assert_eq!(
        verdict("default execute postgres becomes dumps cgroup /dumps.slice/dump.service user 900"),
        Verdict::Allowed
    );
    assert_eq!(
        verdict("default execute postgres becomes dumps cgroup /dumps.slices user 900"),
        Verdict::Denied
    );
}

#[test]
fn a_shop_is_open_where_its_policy_says() {
    let bytes = read(SHOP).compile(&INPUT).unwrap();
    let image = Image::validate(&bytes).unwrap();
    let policy = image.policy();
    let at = |address: &str, port, own_port| Remote {
        address: Address::of(address.parse().unwrap()),
        port,
        own_port,
    };
    let (shop, outside) = (peer(10, 1), Peer::OUTSIDE);
    for (address, port, permit) in [
        ("203.0.113.7", 443, true),
        ("2001:db8::7", 443, true),
        ("203.0.113.7", 80, false),
        ("198.51.100.7", 443, false),
    ] {
        let decision = policy.network_connect(outside, shop, &at(address, 50000, port));
        assert_eq!(decision.permit, permit, "from {address} to port {port}");
    }
    for (address, port, permit) in [
        ("2001:db8:ba::7", 443, true),
        ("2001:db8:ba::7", 80, false),
        ("2001:db8::7", 443, false),
        ("203.0.113.7", 443, false),
    ] {
        let decision = policy.network_connect(shop, outside, &at(address, port, 50000));
        assert_eq!(decision.permit, permit, "to {address}, port {port}");
    }
    let names = at("192.0.2.53", 53, 50000);
    assert!(policy.network_datagram(shop, outside, &names).permit);
    assert!(policy.network_datagram(outside, shop, &names).permit);
    let other = at("192.0.2.54", 53, 50000);
    assert!(!policy.network_datagram(shop, outside, &other).permit);
    assert!(!policy.network_datagram(outside, shop, &other).permit);
}
