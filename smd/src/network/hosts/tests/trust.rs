//! Whose answers open an address, for which zone, and for how long.

use std::time::{Duration, SystemTime};

use dsi_engine::outside::Address;
use dsi_engine::{Image, ScId};
use tempfile::TempDir;

use crate::network::hosts::answer::Answer;
use crate::network::hosts::knowledge::Knowledge;
use crate::network::hosts::resolvers::Origin;
use crate::network::hosts::table::LIFETIME;
use crate::network::hosts::tests::ip;

const NODE: u32 = 7;
const OUTSIDE: u32 = ScId::OUTSIDE.0;
const DEFAULT: u32 = ScId::DEFAULT.0;
const APP: u32 = 10;
const OTHER: u32 = 11;
const DNS: u32 = 12;
const RULE: &str =
    "<allow from='app other' to='outside' names='*.allowed.test exact.test' tcp='443'/>";

struct Node {
    knowledge: Knowledge,
    now: SystemTime,
    /// The last address that was given out.
    last: u8,
    _directory: TempDir,
}

fn server(zone: u32, node: u32, address: &str, contained: bool) -> Origin {
    Origin::Server {
        zone,
        node,
        address: ip(address),
        contained,
    }
}

fn upstream() -> Origin {
    server(OUTSIDE, 0, "192.0.2.53", false)
}

impl Node {
    fn new(settings: &str, rules: &str) -> Self {
        Self::restored(settings, rules, b"[]")
    }

    fn restored(settings: &str, rules: &str, saved: &[u8]) -> Self {
        let directory = TempDir::new().unwrap();
        let mut knowledge = Knowledge::new(NODE, Default::default());
        knowledge.resolvers.files = ["resolv.conf", "absent"].map(|it| directory.path().join(it));
        knowledge.import(saved).unwrap();
        let servers = "nameserver 192.0.2.53\nnonsense\nnameserver 127.0.0.53\n";
        std::fs::write(&knowledge.resolvers.files[0], servers).unwrap();
        let mut node = Self {
            knowledge,
            now: SystemTime::now(),
            last: 0,
            _directory: directory,
        };
        node.prepare(settings, rules);
        node.knowledge.settle(true, node.now);
        node
    }

    fn prepare(&mut self, settings: &str, rules: &str) -> Vec<String> {
        let source = format!(
            "<DSP xmlns='urn:dsi:dsp:1' mode='enforcing' {settings}><zone name='app' ScID='{APP}'/>\
             <zone name='other' ScID='{OTHER}'/><zone name='dns' ScID='{DNS}'/>{rules}</DSP>"
        );
        let document = dsp_schema::Policy::parse("policy.xml", source.as_bytes()).unwrap();
        let input = dsp_schema::CompileInput {
            cluster_uuid: [7; 16],
            version: 1,
        };
        let bytes = document.compile(&input).unwrap();
        let image = Image::validate(&bytes).unwrap();
        self.knowledge.prepare(&image.policy(), self.now)
    }

    /// The zones that may use the last address.
    fn zones(&self) -> Vec<u32> {
        let address = Address::of([198, 51, 100, self.last].into());
        let has = |zone: &u32| !self.knowledge.table.matches(*zone, address).is_empty();
        [APP, OTHER, DNS].into_iter().filter(has).collect()
    }

    /// Takes an answer with a new address, and returns the zones for which it opens that.
    fn answer(&mut self, name: &str, origin: Origin, receiver: Option<u32>) -> Vec<u32> {
        self.last += 1;
        let answer = Answer {
            name: name.to_owned(),
            addresses: vec![[198, 51, 100, self.last].into(), ip("169.254.169.254")],
        };
        self.knowledge.take(&answer, origin, receiver, self.now);
        self.zones()
    }

    fn trusts(&mut self, origin: Origin) -> bool {
        self.answer("exact.test", origin, Some(APP)) == [APP]
    }
}

#[test]
fn an_answer_opens_the_addresses_of_a_matching_name_for_the_zone_that_got_it() {
    let mut node = Node::new("", RULE);
    for name in ["exact.test", "a.allowed.test", "a.b.allowed.test"] {
        assert_eq!(node.answer(name, upstream(), Some(APP)), [APP], "{name}");
    }
    for name in ["a.exact.test", "allowed.test", "notallowed.test", "test"] {
        assert!(
            node.answer(name, upstream(), Some(APP)).is_empty(),
            "{name}"
        );
    }
    assert!(node.answer("exact.test", upstream(), Some(DNS)).is_empty());
    assert_eq!(node.knowledge.table.len(), 3);
}

#[test]
fn the_answers_that_the_machine_gets_count_for_all_zones() {
    let mut node = Node::new("", RULE);
    let all = [APP, OTHER];
    assert_eq!(node.answer("exact.test", upstream(), Some(DEFAULT)), all);
    assert_eq!(node.answer("exact.test", Origin::Machine(DNS), None), all);
    let in_container = server(OUTSIDE, 0, "192.0.2.53", true);
    let opened = node.answer("exact.test", in_container, Some(DEFAULT));
    assert!(opened.is_empty());
}

#[test]
fn without_a_list_only_the_nodes_own_resolvers_count() {
    let mut node = Node::new("", RULE);
    for (origin, counts) in [
        (upstream(), true),
        (server(OUTSIDE, 0, "192.0.2.54", false), false),
        (server(DEFAULT, NODE, "127.0.0.11", true), true),
        (server(DEFAULT, NODE + 1, "192.0.2.8", false), false),
        (server(DNS, NODE, "127.0.0.53", false), true),
        (server(DNS, NODE, "127.0.0.53", true), false),
        (server(OTHER, NODE, "127.0.0.1", false), false),
    ] {
        assert_eq!(node.trusts(origin), counts, "{origin:?}");
    }
    // DHCP replaces the server.
    node.now += Duration::from_secs(1);
    std::fs::write(&node.knowledge.resolvers.files[0], "nameserver 192.0.2.54").unwrap();
    assert!(node.trusts(server(OUTSIDE, 0, "192.0.2.54", false)));
    assert!(!node.trusts(upstream()));
}

#[test]
fn with_a_list_only_its_zones_and_networks_count() {
    let mut node = Node::new("resolvers='dns 203.0.113.0/24'", RULE);
    for (origin, counts) in [
        (server(DNS, NODE + 1, "10.96.0.10", true), true),
        (server(OUTSIDE, 0, "203.0.113.9", false), true),
        (upstream(), false),
        (server(DEFAULT, NODE, "127.0.0.53", false), false),
        (Origin::Machine(DEFAULT), false),
    ] {
        assert_eq!(node.trusts(origin), counts, "{origin:?}");
    }
    let candidates = node.knowledge.candidates(APP, ip("192.0.2.1"), node.now);
    assert!(candidates.is_empty());
}

#[test]
fn a_new_rule_covers_earlier_trusted_answers_and_expired_ones_for_a_minute() {
    let rule = RULE.replace("exact", "new");
    let (unlisted, minute) = (
        server(OTHER, NODE, "127.0.0.1", false),
        Duration::from_secs(60),
    );
    for (origin, age, expected) in [
        (upstream(), minute, [&[APP][..], &[APP]]),
        (upstream(), LIFETIME, [&[APP], &[]]),
        (unlisted, minute, [&[], &[]]),
    ] {
        let mut node = Node::new("", RULE);
        assert!(node.answer("new.test", origin, Some(APP)).is_empty());
        node.now += age;
        assert_eq!(node.prepare("", &rule), ["new.test"]);
        let at_first = node.zones();
        node.knowledge.table.expire(node.now + minute);
        assert_eq!(
            [at_first, node.zones()],
            expected,
            "{origin:?} after {age:?}"
        );
    }
}

#[test]
fn a_resolver_that_is_removed_takes_its_addresses_with_it() {
    for (listed, zones) in [
        ("dns 192.0.2.53", &[APP][..]),
        ("192.0.2.53", &[APP]),
        ("dns", &[]),
    ] {
        let mut node = Node::new("resolvers='192.0.2.53 192.0.2.54'", RULE);
        assert!(node.trusts(upstream()));
        node.prepare(&format!("resolvers='{listed}'"), RULE);
        node.knowledge.settle(true, node.now);
        assert_eq!(node.zones(), zones, "{listed}");
    }
}

#[test]
fn a_listed_zone_opens_nothing_for_itself() {
    let mut node = Node::new("resolvers='other'", RULE);
    let origin = server(OTHER, NODE, "127.0.0.1", false);
    assert_eq!(node.answer("exact.test", origin, Some(DEFAULT)), [APP]);
}

#[test]
fn an_untrusted_answer_names_no_address() {
    let mut node = Node::new("", RULE);
    node.answer("true.test", upstream(), Some(APP));
    for name in [
        "true.test",
        "a.test",
        "b.test",
        "c.test",
        "d.test",
        "e.test",
    ] {
        node.last -= 1;
        node.answer(name, server(OUTSIDE, 0, "192.0.2.66", false), Some(APP));
    }
    assert_eq!(node.knowledge.names(APP, ip("198.51.100.1")), ["true.test"]);
}

#[test]
fn an_expired_address_keeps_its_name_for_a_new_lookup() {
    let mut node = Node::new("", RULE);
    node.answer("a.allowed.test", upstream(), Some(APP));
    node.knowledge.table.expire(node.now + LIFETIME / 2);
    assert_eq!(node.zones(), [APP]);
    node.knowledge.table.expire(node.now + LIFETIME);
    assert!(node.zones().is_empty());
    let address = ip("198.51.100.1");
    assert_eq!(node.knowledge.names(APP, address), ["a.allowed.test"]);
    assert!(node.knowledge.names(OTHER, address).is_empty());
    let candidates = node.knowledge.candidates(APP, address, node.now);
    assert_eq!(candidates, ["a.allowed.test", "exact.test"]);
}

#[test]
fn a_new_manager_has_the_names_and_their_lifetimes() {
    let mut node = Node::new("", RULE);
    node.answer("a.allowed.test", upstream(), Some(APP));
    let saved = node.knowledge.export().unwrap();
    let (address, answered) = (ip("198.51.100.1"), node.now);
    let mut node = Node {
        last: node.last,
        ..Node::restored("", RULE, &saved)
    };
    assert_eq!(node.knowledge.names(APP, address), ["a.allowed.test"]);
    node.knowledge.table.expire(answered + LIFETIME / 2);
    assert_eq!(node.zones(), [APP]);
    node.knowledge.table.expire(answered + LIFETIME);
    assert!(node.zones().is_empty());
}

const ACCOUNTS: &str = "<accounts name='customers' users='2000-9999' ScID='102000'/>\
    <allow from='customers' to='outside' names='*.allowed.test exact.test' tcp='443'/>";
const ANNA: u32 = 102_001;
const BOB: u32 = 102_002;

impl Node {
    /// Whether a zone may use the last address, once the module has asked about it.
    fn opens(&mut self, zone: u32) -> bool {
        let address = [198, 51, 100, self.last].into();
        self.knowledge.inherit(zone, address);
        !self
            .knowledge
            .table
            .matches(zone, Address::of(address))
            .is_empty()
    }
}

#[test]
fn an_accounts_answer_is_its_own_and_the_machines_counts_for_each_account() {
    let mut node = Node::new("", ACCOUNTS);
    node.answer("a.allowed.test", upstream(), Some(ANNA));
    assert_eq!([ANNA, BOB].map(|it| node.opens(it)), [true, false]);
    node.answer("other.test", Origin::Machine(DEFAULT), None);
    assert!(!node.opens(ANNA));

    node.answer("a.allowed.test", Origin::Machine(DEFAULT), None);
    assert_eq!(node.knowledge.table.len(), 2);
    let opened = [ANNA, BOB, APP, 110_000].map(|it| node.opens(it));
    assert_eq!(opened, [true, true, false, false]);
    let unknown = ip("198.51.100.200");
    assert_eq!(
        node.knowledge.candidates(BOB, unknown, node.now),
        ["exact.test"]
    );
}

#[test]
fn an_account_is_a_resolver_only_if_listed_and_never_for_accounts() {
    for (resolvers, expected) in [("customers", vec![APP]), ("dns", vec![])] {
        let settings = format!("resolvers='{resolvers}'");
        let mut node = Node::new(&settings, &format!("{ACCOUNTS}{RULE}"));
        let origin = server(ANNA, NODE, "192.0.2.7", false);
        assert_eq!(node.answer("exact.test", origin, Some(APP)), expected);
        node.answer("exact.test", origin, Some(DEFAULT));
        assert!(!node.opens(ANNA));
    }
}
