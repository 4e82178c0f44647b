// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows that every valid document compiles to a valid image that decides as its rules say, that damaged text gives
//! errors and never a panic, and that large documents behave like small ones. PROPTEST_CASES in the environment is the
//! number of cases of each property.

use crate::support::generate::{document, rule};
use crate::support::{generate, naive};
use dsi_engine::image::{Image, SocketLabelEntry};
use dsi_engine::outside::Address;
use dsi_engine::{
    Instance, Moment, NetworkPermission, Peer, Phase, ProcessPermission, Remote, ScId, SnId,
    SocketPermission, SystemPermission,
};
use dsp_schema::analysis::{AccessRequest, Compiled, Operation, Outcome, Point, Set};
use dsp_schema::{CompileInput, NAMESPACE, Policy, diagnostics};
use proptest::prelude::*;
use std::fmt::Write;
use std::net::IpAddr;

const SOMEWHERE: Remote = Remote {
    address: Address(0, 0xFFFF_C000_0201),
    port: 7000,
    own_port: 7000,
};

const INPUT: CompileInput = CompileInput {
    cluster_uuid: [7; 16],
    version: 1,
};

proptest! {
    #[test]
    fn every_document_compiles_to_an_image_that_validates(rules in proptest::collection::vec(rule(false), 0..30)) {
        let text = document(&rules);
        let dsp = Policy::parse("policy.xml", text.as_bytes()).map_err(|faults| TestCaseError::fail(faults.to_string()))?;
        prop_assert_eq!(dsp.rules.len(), rules.len());
        let bytes = dsp.compile(&INPUT).unwrap();
        let image = Image::validate(&bytes).unwrap();
        prop_assert_eq!(image.meta().rules() as usize, rules.len());
        prop_assert_eq!(&bytes, &Policy::parse("other", text.as_bytes()).unwrap().compile(&INPUT).unwrap());
    }

    #[test]
    fn a_range_of_ports_is_labelled_and_no_other_port(first in 1_u16.., last in 1_u16.., asked: u16) {
        let (first, last) = (first.min(last), first.max(last));
        let text = document(&[format!(
            "<socket_label><protocol>tcp</protocol><port>{first}-{last}</port><new_ScID>10</new_ScID></socket_label>"
        )]);
        let bytes = Policy::parse("policy.xml", text.as_bytes()).unwrap().compile(&INPUT).unwrap();
        let image = Image::validate(&bytes).unwrap();
        prop_assert!(image.entries::<SocketLabelEntry>().count() <= 30);
        for port in [asked, first, last, first.wrapping_sub(1), last.wrapping_add(1)] {
            let expected = (first..=last).contains(&port).then_some((ScId(10), 1));
            prop_assert_eq!(image.policy().socket_label(6, port), expected);
            prop_assert_eq!(image.policy().socket_label(17, port), None);
        }
    }

    #[test]
    fn damaged_text_gives_errors_that_can_be_shown(
        at in any::<prop::sample::Index>(),
        len in 0_usize..40,
        put in "[<>/&\"'a-zA-Z0-9 _=\u{e9}\u{20ac}\n-]{0,12}",
    ) {
        let mut text: Vec<char> = include_str!("../../examples/two-operators.xml").chars().collect();
        let start = at.index(text.len());
        let end = (start + len).min(text.len());
        text.splice(start..end, put.chars());
        let text: String = text.into_iter().collect();
        match Policy::parse("policy.xml", text.as_bytes()) {
            Ok(dsp) => drop(Image::validate(&dsp.compile(&INPUT).unwrap()).unwrap()),
            Err(faults) => {
                prop_assert!(faults.reports().count() > 0);
                prop_assert!(diagnostics::render(&faults, true).contains("policy.xml"));
                prop_assert!(faults.to_string().starts_with("policy.xml:"));
                prop_assert!(serde_json::to_string(&faults).is_ok());
            }
        }
    }

    #[test]
    fn any_bytes_give_errors(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let faults = Policy::parse("policy.xml", &bytes).unwrap_err();
        prop_assert!(diagnostics::render(&faults, false).contains("policy.xml"));
    }
}

/// Random questions to each random policy.
const QUESTIONS: usize = 100;

/// Draws random query values: mostly those that the generator's rules name, and sometimes any value.
struct Asker(fastrand::Rng);

impl Asker {
    fn scid(&mut self, outside: bool) -> ScId {
        match self.0.u8(0..20) {
            // ScIDs 0 and 1 are left out, because the engine decides them without consulting a policy.
            0 => ScId(self.0.u32(2..u32::MAX)),
            1..=3 if outside => ScId::OUTSIDE,
            _ => ScId([2, 10, 20, 30][self.0.usize(..4)]),
        }
    }

    fn deed(&mut self) -> Operation {
        fn one<P: Copy>(random: &mut fastrand::Rng, all: &[P]) -> P {
            all[random.usize(..all.len())]
        }
        let random = &mut self.0;
        match random.u8(0..8) {
            0 | 1 => Operation::Datagram,
            2 | 3 => Operation::Connection,
            4 => Operation::Multicast,
            5 => Operation::Socket(one(random, SocketPermission::ALL)),
            6 => Operation::Process(one(random, ProcessPermission::ALL)),
            _ => Operation::System(one(random, SystemPermission::ALL)),
        }
    }

    /// Draws a number from a set.
    fn of(&mut self, set: &Set, likely: &[u128]) -> u128 {
        loop {
            let (first, last) = set.ranges()[self.0.usize(..set.ranges().len())];
            let number = if self.0.u8(0..5) == 0 {
                self.0.u128(first..=last)
            } else {
                likely[self.0.usize(..likely.len())]
            };
            match set.only() {
                Some(only) => return only,
                None if set.contains(number) => return number,
                None => {}
            }
        }
    }

    fn address(&mut self, set: &Set) -> Address {
        let known = [
            "192.0.2.7",
            "192.0.2.8",
            "10.0.0.1",
            "2001:db8::1",
            "2002::1",
        ];
        let mut likely = known.map(|text| {
            let address = Address::of(text.parse::<IpAddr>().expect("an address"));
            u128::from(address.0) << 64 | u128::from(address.1)
        });
        // Adds a random IPv4 address, which a uniform draw from all addresses would never hit.
        likely[2] = 0xFFFF << 32 | u128::from(self.0.u32(..));
        let number = self.of(set, &likely);
        Address((number >> 64) as u64, number as u64)
    }

    fn question(&mut self) -> (AccessRequest, Point) {
        let access = loop {
            let deed = self.deed();
            let network = matches!(
                deed,
                Operation::Datagram | Operation::Connection | Operation::Multicast
            );
            let system = matches!(deed, Operation::System(_));
            let access = AccessRequest {
                deed,
                source: self.scid(network),
                target: if system {
                    ScId::KERNEL
                } else {
                    self.scid(network)
                },
            };
            if access.is_asked() {
                break access;
            }
        };
        let whole = access.domain();
        let mut node = |set: &Set| match self.of(set, &[1, 2, 9, 77]) {
            0 => SnId::NONE,
            number => SnId::node(number as u32).expect("a node"),
        };
        let (source_node, target_node) = (node(whole.source_nodes()), node(whole.target_nodes()));
        let ports = [0, 1, 53, 60, 99, 100, 443, 444];
        let point = Point {
            source_node,
            target_node,
            address: self.address(whole.addresses()),
            remote_port: self.of(whole.remote_ports(), &ports) as u16,
            own_port: self.of(whole.own_ports(), &ports) as u16,
            moment: Moment {
                phase: Phase::ALL[self.0.usize(..Phase::ALL.len())],
                time: self.of(whole.times(), &generate::TIMES) as u64,
            },
        };
        (access, point)
    }
}

proptest! {
    #![proptest_config(generate::cases(2000))]

    #[test]
    fn an_image_agrees_with_a_naive_evaluation_of_its_rules(
        rules in any::<bool>().prop_flat_map(|odd| proptest::collection::vec(rule(odd), 0..40)),
        allow: bool,
        seed: u64,
    ) {
        let mut text = document(&rules);
        if allow {
            text = text.replacen("mode=", "default=\"allow\" mode=", 1);
        }
        let dsp = Policy::parse("policy.xml", text.as_bytes()).map_err(|faults| TestCaseError::fail(faults.to_string()))?;
        let policy = Compiled::of(dsp).unwrap();
        let (document, image) = (policy.model(), policy.policy());
        let mut asker = Asker(fastrand::Rng::with_seed(seed));
        for _ in 0..QUESTIONS {
            // Most queries are about permissions, as most rules are.
            match asker.0.u8(0..16) {
                0 => {
                    let (process, program) = (asker.scid(false), asker.scid(false));
                    let transition = image.transition(process, program);
                    prop_assert_eq!(
                        transition.decision.permit.then_some(transition.scid),
                        naive::becomes(document, process, program),
                        "{:?} executes {:?}", process, program
                    );
                }
                1 => {
                    let (protocol, port) = (if asker.0.bool() { 6 } else { 17 }, asker.0.u16(..));
                    prop_assert_eq!(
                        image.socket_label(protocol, port).map(|(scid, _)| scid),
                        naive::socket(document, protocol, port),
                        "port {}/{}", port, protocol
                    );
                }
                2 => {
                    let node = SnId::node([1, 2, 9, 77][asker.0.usize(..4)]).unwrap();
                    let zone = asker.scid(false);
                    prop_assert_eq!(
                        image.hosting(node, zone).permit,
                        naive::hosts(document, node, zone),
                        "{:?} speaks for {:?}", node, zone
                    );
                }
                _ => {
                    let (access, point) = asker.question();
                    let decision = access.ask(&image, &point);
                    let outcome = Outcome::of(&decision);
                    prop_assert_eq!(outcome, naive::outcome(document, &access, &point), "{:?} {:?}", access, point);
                    prop_assert_eq!((decision.permit, decision.audit), (outcome.is_allowed(), outcome != Outcome::Allowed));
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(generate::cases(500))]

    #[test]
    fn processes_enter_the_zones_that_a_naive_reading_gives(
        rules in proptest::collection::vec(generate::jobs(), 0..30),
        allow: bool,
        seed: u64,
    ) {
        let mut text = document(&rules);
        if allow {
            text = text.replacen("mode=", "default=\"allow\" mode=", 1);
        }
        let dsp = Policy::parse("policy.xml", text.as_bytes()).map_err(|faults| TestCaseError::fail(faults.to_string()))?;
        let policy = Compiled::of(dsp).unwrap();
        let mut asker = Asker(fastrand::Rng::with_seed(seed));
        for _ in 0..QUESTIONS {
            let (process, program) = (asker.scid(false), asker.scid(false));
            let levels = asker.0.usize(..5);
            let levels = (0..levels).map(|_| generate::LEVELS[asker.0.usize(..generate::LEVELS.len())].to_owned());
            let job = naive::Job { levels: levels.collect(), user: asker.0.u32(7..10) };
            let path = format!("/{}", job.levels.join("/"));
            let who = Instance { cgroup: path.as_bytes(), user: job.user };
            let transition = policy.policy().transition_of(&who, process, program);
            prop_assert_eq!(
                transition.decision.permit.then_some(transition.scid),
                naive::becomes_of(policy.model(), &job, process, program),
                "{:?}: {:?} executes {:?}", job, process, program
            );
        }
    }
}

#[test]
fn a_default_of_allow_permits_what_no_rule_names_and_an_empty_rule_denies_all() {
    let text = |default: &str| {
        document(&[
            "<socket_permission><source_ScID>10</source_ScID><target_ScID>20</target_ScID></socket_permission>".into(),
            "<network_permission><source_ScID>10</source_ScID><target_ScID>20</target_ScID></network_permission>".into(),
        ])
        .replace("mode=", &format!("default=\"{default}\" mode="))
    };
    let node = SnId::node(1).unwrap();
    let peer = |scid| Peer {
        scid: ScId(scid),
        snid: node,
    };
    for (default, permit) in [("allow", true), ("deny", false)] {
        let bytes = Policy::parse("policy.xml", text(default).as_bytes())
            .unwrap()
            .compile(&INPUT)
            .unwrap();
        let image = Image::validate(&bytes).unwrap();
        let policy = image.policy();
        for permission in SocketPermission::ALL {
            assert!(!policy.socket(ScId(10), node, ScId(20), *permission).permit);
            assert_eq!(
                policy.socket(ScId(20), node, ScId(10), *permission).permit,
                permit
            );
        }
        assert!(
            !policy
                .network_datagram(peer(10), peer(20), &SOMEWHERE)
                .permit
        );
        // Zone 10 may not receive from zone 20, so a datagram from zone 20 to zone 10 is denied.
        assert!(
            !policy
                .network_datagram(peer(20), peer(10), &SOMEWHERE)
                .permit
        );
        assert!(
            !policy
                .network_connect(peer(10), peer(20), &SOMEWHERE)
                .permit
        );
        assert_eq!(
            policy
                .network_connect(peer(20), peer(10), &SOMEWHERE)
                .permit,
            permit
        );
        assert_eq!(
            policy
                .network_datagram(peer(10), peer(10), &SOMEWHERE)
                .permit,
            permit
        );
    }
}

#[test]
fn a_rule_of_a_node_holds_on_that_node_only() {
    let text = document(&[
        "<network_permission><source_ScID>10</source_ScID><source_SnID>munster</source_SnID>\
         <target_ScID>20</target_ScID><target_SnID>2</target_SnID><grant>send</grant></network_permission>"
            .into(),
        "<socket_permission><source_ScID>10</source_ScID><source_SnID>1</source_SnID><target_ScID>10</target_ScID>\
         <grant>bind</grant></socket_permission>"
            .into(),
        "<hosting><SnID>munster</SnID><ScID>20</ScID></hosting>".into(),
    ]);
    let bytes = Policy::parse("policy.xml", text.as_bytes())
        .unwrap()
        .compile(&INPUT)
        .unwrap();
    let image = Image::validate(&bytes).unwrap();
    let policy = image.policy();
    let node = |snid| SnId::node(snid).unwrap();
    let peer = |scid, snid| Peer {
        scid: ScId(scid),
        snid: node(snid),
    };
    assert!(
        policy
            .network_datagram(peer(10, 1), peer(20, 2), &SOMEWHERE)
            .permit
    );
    assert!(
        !policy
            .network_datagram(peer(10, 2), peer(20, 2), &SOMEWHERE)
            .permit
    );
    assert!(
        !policy
            .network_datagram(peer(10, 1), peer(20, 1), &SOMEWHERE)
            .permit
    );
    assert!(
        policy
            .socket(ScId(10), node(1), ScId(10), SocketPermission::Bind)
            .permit
    );
    assert!(
        !policy
            .socket(ScId(10), node(2), ScId(10), SocketPermission::Bind)
            .permit
    );
    assert!(policy.hosting(node(1), ScId(20)).permit);
    assert!(!policy.hosting(node(2), ScId(20)).permit);
    assert!(
        policy.hosting(node(2), ScId(10)).permit,
        "no rule restricts who hosts 10"
    );
}

#[test]
fn tens_of_thousands_of_rules_are_no_special_case() {
    let zones = 200_u32;
    let mut text = format!("<DSP xmlns=\"{NAMESPACE}\" mode=\"enforcing\"><contexts>");
    for zone in 0..zones {
        write!(
            text,
            "<context ScID=\"{}\" name=\"zone{zone}\"/>",
            10 + zone
        )
        .unwrap();
    }
    text += "</contexts><rules>";
    for n in 0..zones * 100 {
        let (source, target) = (10 + n % zones, 10 + n / zones);
        write!(
            text,
            "<network_permission><source_ScID>{source}</source_ScID><target_ScID>{target}</target_ScID>\
             <grant>send</grant></network_permission>"
        )
        .unwrap();
    }
    text += "</rules></DSP>";
    let dsp = Policy::parse("large.xml", text.as_bytes()).unwrap();
    let bytes = dsp.compile(&INPUT).unwrap();
    assert!(bytes.len() <= 24 * dsp.rules.len() + 512);
    let image = Image::validate(&bytes).unwrap();
    let peer = |scid| Peer {
        scid: ScId(scid),
        snid: SnId::node(1).unwrap(),
    };
    assert_eq!(
        image
            .policy()
            .network_datagram(peer(10), peer(109), &SOMEWHERE)
            .rule,
        zones * 99 + 1
    );
    assert!(
        !image
            .policy()
            .network_datagram(peer(10), peer(110), &SOMEWHERE)
            .permit
    );
    assert_eq!(NetworkPermission::Send.name(), "send");
}
