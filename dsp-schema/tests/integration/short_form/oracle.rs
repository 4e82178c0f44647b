// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares the engine with a naive reading of random rules: lists of the short form, mixed with ports between zones in the
//! long form. The naive reading never sees the parser's model, so it checks the parser too.

use super::parts::with_parts;
use super::{Compiled, DB, DEFAULT, OUTSIDE, WEB, document};
use dsi_engine::ScId;
use fastrand::Rng;

/// A word of `from` or `to`, and the peers that it covers. The one peer outside is 192.0.2.53.
type Word = (&'static str, &'static [ScId]);
type Ports = (u16, u16);

const ZONES: [Word; 5] = [
    ("web", &[WEB]),
    ("20", &[DB]),
    ("default", &[DEFAULT]),
    ("both", &[WEB, DB]),
    ("10-10", &[WEB]),
];
const REMOTES: [Word; 5] = [
    ("outside", &[OUTSIDE]),
    ("192.0.2.53", &[OUTSIDE]),
    ("192.0.2.0/24", &[OUTSIDE]),
    ("192.0.2.54", &[]),
    ("::/0", &[]),
];
const PATHS: [&str; 4] = ["/a", "/a/b", "/a/*", "@a"];
/// There are few ports, so that ranges overlap and touch.
const LAST_PORT: u16 = 8;

#[derive(Clone, Copy, Debug)]
enum Service {
    Tcp(u16),
    /// A UDP port; port 0 stands for ping.
    Udp(u16),
    Unix(&'static str),
}

#[derive(Clone, Default, PartialEq)]
struct Rule {
    allow: bool,
    /// Whether the rule is written as a `<network_permission>`, which has one source, one target and one port range.
    long: bool,
    from: Vec<Word>,
    to: Vec<Word>,
    tcp: Vec<Ports>,
    udp: Vec<Ports>,
    echo: bool,
    unix: Vec<&'static str>,
}

fn some<T>(
    random: &mut Rng,
    counts: std::ops::Range<usize>,
    mut one: impl FnMut(&mut Rng) -> T,
) -> Vec<T> {
    (0..random.usize(counts)).map(|_| one(random)).collect()
}

fn range(random: &mut Rng) -> Ports {
    let first = random.u16(1..=LAST_PORT);
    (first, first + random.u16(..3))
}

impl Rule {
    /// Random services between these peers.
    fn between(from: Vec<Word>, to: Vec<Word>, random: &mut Rng) -> Self {
        let mut rule = Self {
            allow: random.u8(..4) != 0,
            from,
            to,
            ..Self::default()
        };
        if random.u8(..8) != 0 {
            rule.tcp = some(random, 0..3, range);
            rule.udp = some(random, 0..3, range);
            rule.echo = random.bool();
        }
        rule
    }

    fn random(random: &mut Rng) -> Self {
        let zones = |random: &mut Rng| some(random, 1..3, |random| random.choice(ZONES).unwrap());
        let mut rule = Self::between(zones(random), zones(random), random);
        match random.u8(..4) {
            0 => rule.unix = some(random, 1..3, |random| random.choice(PATHS).unwrap()),
            1 => {
                // The long form takes no range of ScIDs.
                let [from, to] = [(); 2].map(|()| vec![ZONES[random.usize(..4)]]);
                let (tcp, allow) = (vec![range(random)], rule.allow);
                rule = Self {
                    allow,
                    long: true,
                    from,
                    to,
                    tcp,
                    ..Self::default()
                };
                if random.bool() {
                    std::mem::swap(&mut rule.tcp, &mut rule.udp);
                }
            }
            _ => {
                for end in [&mut rule.from, &mut rule.to] {
                    end.extend(some(random, 0..3, |random| random.choice(REMOTES).unwrap()));
                }
            }
        }
        rule
    }

    /// A deny has a condition that always holds, so that it contradicts no grant.
    fn xml(&self) -> String {
        let when = if self.allow {
            ""
        } else {
            " until='9999-01-01T00:00:00Z'"
        };
        let [from, to] = [&self.from, &self.to].map(|words| {
            words
                .iter()
                .map(|w| format!("{} ", w.0))
                .collect::<String>()
        });
        let [tcp, udp] = [&self.tcp, &self.udp].map(|ports| {
            ports
                .iter()
                .map(|(a, b)| format!("{a}-{b} "))
                .collect::<String>()
        });
        if self.long {
            let says = if self.allow { "grant" } else { "deny" };
            let word = if self.udp.is_empty() {
                "connect"
            } else {
                "send"
            };
            return format!(
                "<network_permission{when}><source_ScID>{from}</source_ScID><target_ScID>{to}</target_ScID>\
                 <port>{tcp}{udp}</port><{says}>{word}</{says}></network_permission>\n"
            );
        }
        let icmp = if self.echo { "echo" } else { "" }.to_owned();
        let lists = [
            ("tcp", tcp),
            ("udp", udp),
            ("icmp", icmp),
            ("unix", self.unix.join(" ")),
        ];
        let lists = lists.iter().filter(|(_, list)| !list.is_empty());
        let lists: String = lists
            .map(|(name, list)| format!(" {name}='{list}'"))
            .collect();
        format!(
            "<{} from='{from}' to='{to}'{lists}{when}/>\n",
            if self.allow { "allow" } else { "deny" }
        )
    }

    fn covers(&self, from: ScId, to: ScId, service: Service) -> bool {
        let names = |words: &[Word], peer| words.iter().any(|(_, peers)| peers.contains(&peer));
        let has = |ports: &[Ports], port| {
            ports
                .iter()
                .any(|(first, last)| (*first..=*last).contains(&port))
        };
        let all = self.tcp.is_empty() && self.udp.is_empty() && !self.echo && self.unix.is_empty();
        let listed = match service {
            Service::Tcp(port) => all || has(&self.tcp, port),
            Service::Udp(port) => all || has(&self.udp, port) || (port == 0 && self.echo),
            Service::Unix(_) if all => !self.allow && from != to,
            Service::Unix(path) => self
                .unix
                .iter()
                .any(|name| *name == path || (*name == "/a/*" && path.starts_with("/a/"))),
        };
        listed && names(&self.from, from) && names(&self.to, to)
    }
}

fn xml<'r>(rules: impl IntoIterator<Item = &'r Rule>) -> String {
    rules.into_iter().map(Rule::xml).collect()
}

fn services() -> impl Iterator<Item = Service> {
    let ports = (0..LAST_PORT + 4).flat_map(|port| [Service::Tcp(port), Service::Udp(port)]);
    ports.chain(["/a", "/a/b", "/a/c", "/ab", "@a"].map(Service::Unix))
}

/// Whether a rule allows the traffic, and whether a rule denies it.
fn says(rules: &[Rule], from: ScId, to: ScId, service: Service) -> [bool; 2] {
    [true, false].map(|allow| {
        rules
            .iter()
            .any(|rule| rule.allow == allow && rule.covers(from, to, service))
    })
}

fn passes(policy: &Compiled, from: ScId, to: ScId, service: Service) -> bool {
    match service {
        Service::Tcp(port) => policy.tcp(from, to, port),
        Service::Udp(port) => policy.udp(from, to, port),
        Service::Unix(path) => policy.unix(from, to, path),
    }
}

#[test]
fn an_image_decides_as_a_naive_reading_of_lists_and_ports() {
    let peers = [WEB, DB, DEFAULT, OUTSIDE];
    let pairs = peers.map(|from| peers.map(|to| (from, to))).concat();
    let mut replies = 0;
    for seed in 0..500 {
        let rules = some(&mut Rng::with_seed(seed), 0..10, Rule::random);
        let [long, short] =
            [true, false].map(|long| xml(rules.iter().filter(|rule| rule.long == long)));
        let text = document(&format!(
            "<contexts><group name='both'>web db</group></contexts>{short}<rules>{long}</rules>"
        ));
        let policy = Compiled::of(&text);
        for &(from, to) in pairs.iter().filter(|pair| **pair != (OUTSIDE, OUTSIDE)) {
            for service in services() {
                let implied =
                    from == to && (from != DEFAULT || matches!(service, Service::Unix(_)));
                let [allowed, denied] = says(&rules, from, to, service);
                let expected = (allowed || implied) && !denied;
                assert_eq!(
                    passes(&policy, from, to, service),
                    expected,
                    "{from:?} {to:?} {service:?}\n{text}"
                );

                // No rule lists the client's port, so only a rule without ports covers the reverse direction.
                let Service::Udp(port) = service else {
                    continue;
                };
                let is_request =
                    |rule: &Rule| rule.allow && !rule.long && rule.covers(from, to, service);
                if expected && (implied || rules.iter().any(is_request)) {
                    assert!(
                        policy.reply(to, from, port),
                        "{from:?} {to:?} {port}\n{text}"
                    );
                    replies += 1;
                } else if !passes(&policy, to, from, Service::Udp(40_000)) && !expected {
                    assert!(
                        !policy.reply(to, from, port),
                        "{from:?} {to:?} {port}\n{text}"
                    );
                }
            }
        }
    }
    assert!(replies > 1000, "{replies}");
}

#[test]
fn between_parts_passes_what_both_allow_and_neither_denies() {
    let (a, b): (Word, Word) = (("a", &[ScId(100)]), ("b", &[ScId(200)]));
    for seed in 0..300 {
        let random = &mut Rng::with_seed(seed);
        let files = [(); 2].map(|()| {
            some(random, 0..6, |random| {
                let (from, to) = if random.bool() { (a, b) } else { (b, a) };
                Rule::between(vec![from], vec![to], random)
            })
        });
        let [of_a, of_b] = [xml(&files[0]), xml(&files[1])];
        let policy = Compiled::of(with_parts("", ["", "", &of_a], ["", "", &of_b]));
        for (from, to) in [(a.1[0], b.1[0]), (b.1[0], a.1[0])] {
            for service in services() {
                let agree = files
                    .iter()
                    .all(|rules| says(rules, from, to, service) == [true, false]);
                assert_eq!(
                    passes(&policy, from, to, service),
                    agree,
                    "{from:?} {service:?}\n{of_a}\n{of_b}"
                );
            }
        }
    }
}
