//! The verdicts that are cached for a service.

use dsi_engine::image::{Image, NetworkEntry, PortEntry};
use dsi_engine::outside::Address;
use dsi_engine::permission::REQUEST;
use dsi_engine::{NetworkPermission, Peer, Remote, ScId, SnId};
use dsp_schema::compile::image::Draft;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

const ZONES: [ScId; 2] = [ScId(10), ScId(20)];

/// Whether a rule is from the client's zone, its granted and denied bits, and its port, if it has one.
type Rule = (bool, u16, u16, Option<u16>);

fn rule() -> impl Strategy<Value = Rule> {
    let [send, receive] = [NetworkPermission::Send, NetworkPermission::Receive].map(|it| it.bit());
    let bit = select(vec![REQUEST, REQUEST, REQUEST, REQUEST, send, receive]);
    let port = prop::option::of(0_u16..3);
    (any::<bool>(), bit, prop::bool::weighted(0.8), port).prop_map(|(forth, bit, grants, port)| {
        match grants {
            true => (forth, bit, 0, port),
            false => (forth, 0, bit, port),
        }
    })
}

fn image(rules: &[Rule], default_allow: bool) -> Vec<u8> {
    let (mut networks, mut ports) = (Vec::new(), Vec::new());
    let (source_node, target_node) = (SnId::NONE, SnId::NONE);
    for (rule, &(forth, allow, deny, port)) in (1..).zip(rules) {
        let (source, target) = (ZONES[usize::from(!forth)], ZONES[usize::from(forth)]);
        match port {
            Some(port) => ports.push(PortEntry {
                source,
                target,
                source_node,
                target_node,
                allow,
                deny,
                first: port,
                last: port,
                rule,
            }),
            None => networks.push(NetworkEntry {
                source,
                target,
                source_node,
                target_node,
                allow,
                deny,
                rule,
            }),
        }
    }
    let contents = Draft {
        version: 1,
        rules: 9,
        enforcing: true,
        default_allow,
        networks,

        ports,
        ..Draft::default()
    };
    contents.write().unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(56), failure_persistence: None, cases: 2000, ..ProptestConfig::default() })]

    #[test]
    fn verdict_for_a_service_holds_at_every_port_of_the_client(
        rules in prop::collection::vec(rule(), 1..5),
        default_allow in prop::bool::weighted(0.2),
    ) {
        let bytes = image(&rules, default_allow);
        let image = Image::validate(&bytes).unwrap();
        let policy = image.policy();
        let [client, server] = ZONES.map(|scid| Peer { scid, snid: SnId::from_u16(1) });
        let is_by_service = !policy.meta().names_client_ports();
        for own_port in 0..4 {
            let request = |port| Remote { address: Address(0, 0), port, own_port };
            let asks = |port| policy.network_datagram(client, server, &request(port));
            let answers = |port| policy.network_reply(server, client, &request(port).reversed());
            prop_assert!(!is_by_service || (0..3).all(|port| asks(port) == asks(3)));
            let is_cached = policy.network_replies(server, client, own_port).is_by_right();
            prop_assert!(!is_cached || (0..4).all(|port| answers(port).is_by_right()));
            // An ordinary rule for a port is cached.
            if rules == [(true, REQUEST, 0, Some(own_port))] {
                prop_assert!(is_cached);
            }
        }
    }
}
