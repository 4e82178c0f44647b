// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Generates small policies in which most zones are not linked directly.

use crate::support::documents::NAME;
use dsp_schema::analysis::Compiled;
use dsp_schema::{NAMESPACE, Policy};
use fastrand::Rng;

/// The zones, with the ScIDs from 10 on. The operators are the groups `x` and `y`, and the classes `u` and `v`.
const ZONES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// The paths of file rules: nested ones, system paths, shared places, and ways out.
const PATHS: [&str; 18] = [
    "/",
    "/srv",
    "/srv/a",
    "/srv/a/in",
    "/srv/a/in/deep",
    "/srv/a-b",
    "/data",
    "/data/a",
    "/data/b",
    "/home",
    "/home/a/www",
    "/opt/app",
    "/var/cache",
    "/var/log/a",
    "/tmp",
    "/tmp/a",
    "/etc/cron.d",
    "/dev/null",
];
pub const SOCKETS: [&str; 3] = ["/run/a/one", "/run/a/*", "@b"];

fn pick<T: Copy>(random: &mut Rng, items: &[T]) -> T {
    items[random.usize(..items.len())]
}

/// One of the items in one of `every` cases, and otherwise nothing.
fn rarely(random: &mut Rng, every: u8, items: &[&'static str]) -> &'static str {
    match random.u8(..every) {
        0 => pick(random, items),
        _ => "",
    }
}

fn zone(random: &mut Rng) -> &'static str {
    match random.u8(..4) {
        0 => pick(random, &["default", "x", "y", "u", "u", "v"]),
        _ => pick(random, &ZONES),
    }
}

fn condition(random: &mut Rng) -> &'static str {
    let conditions = [
        " until='2020-01-01T00:00:00Z'",
        " until='2040-01-01T00:00:00Z'",
        " stage='audit'",
        " phase='configuration'",
    ];
    rarely(random, 5, &conditions)
}

fn access(random: &mut Rng) -> String {
    let (mut from, mut to) = (zone(random), zone(random));
    let remote = pick(random, &["outside", "outside", "192.0.2.1", "224.0.0.1"]);
    match random.u8(..5) {
        0 => from = remote,
        1 => to = remote,
        _ => {}
    }
    let traffic = match random.u8(..12) {
        0..=2 => format!("tcp='{}'", random.u8(1..3)),
        3..=5 => format!("udp='{}'", random.u8(1..3)),
        6 | 7 => format!("unix='{}'", pick(random, &SOCKETS)),
        8 => pick(
            random,
            &["sctp='1'", "protocols='sctp'", "protocols='vrrp'"],
        )
        .to_owned(),
        _ => String::new(),
    };
    let when = condition(random);
    let allow = format!("<allow from='{from}' to='{to}' {traffic}{when}/>");
    // A deny with a condition contradicts no grant.
    let when = pick(random, &["2020", "2040", "9999", "9999"]);
    let traffic = if random.bool() { &traffic } else { "" };
    let deny = format!("<deny from='{from}' to='{to}' {traffic} until='{when}-01-01T00:00:00Z'/>");
    match random.u8(..8) {
        0 => deny,
        1 | 2 => format!("{allow}\n{deny}"),
        _ => allow,
    }
}

fn long_form(random: &mut Rng) -> String {
    let (from, to) = (zone(random), zone(random));
    let (class, permissions): (_, &[&str]) = match random.u8(..7) {
        0 => {
            let (binary, new) = (pick(random, &ZONES), pick(random, &ZONES));
            return format!(
                "<transition><parent_ScID>{from}</parent_ScID><binary_ScID>{binary}</binary_ScID>\
                 <new_ScID>{new}</new_ScID></transition>"
            );
        }
        1 => ("socket", &["send", "bind", "create_unmediated"]),
        2 | 3 => ("network", &["send", "receive", "connect"]),
        _ => (
            "process",
            &["signal", "trace", "unix_connect", "unix_send", "use_fd"],
        ),
    };
    let (when, permission) = (condition(random), pick(random, permissions));
    let says = pick(random, &["grant", "grant", "grant", "deny"]);
    format!(
        "<{class}_permission{when}><source_ScID>{from}</source_ScID><target_ScID>{to}</target_ScID>\
         <{says}>{permission}</{says}></{class}_permission>"
    )
}

/// A part of a policy.
#[derive(Clone)]
enum Item {
    /// An attribute of `<DSP>`.
    Setting(&'static str),
    /// An attribute of a zone or class.
    Attribute(&'static str, &'static str),
    Files(&'static str, String),
    Short(String),
    Long(String),
}

impl Item {
    fn random(random: &mut Rng) -> Self {
        let owner = pick(random, &["a", "b", "c", "d", "e", "f", "u", "v"]);
        match random.u8(..40) {
            0 => {
                let settings = ["default='allow'", "files='confined'", "files='confined'"];
                Self::Setting(pick(random, &settings))
            }
            1..=3 => {
                let modes = [
                    "files='open'",
                    "files='audit'",
                    "files='confined'",
                    "files='confined'",
                    "files='strict-audit'",
                ];
                Self::Attribute(owner, pick(random, &modes))
            }
            4..=6 => Self::Attribute(owner, "mode='permissive'"),
            7 => {
                let rights = [
                    "bpf",
                    "set_time",
                    "create_unmediated",
                    "af_vsock",
                    "io_uring",
                ];
                let (right, when) = (pick(random, &rights), condition(random));
                Self::Short(format!("<allow from='{owner}' kernel='{right}'{when}/>"))
            }
            8..=21 => {
                let role = match ZONES.contains(&owner) {
                    true => pick(random, &["private", "write", "read", "read", "execute"]),
                    false => pick(random, &["own", "own", "write", "read"]),
                };
                let (path, when) = (pick(random, &PATHS), condition(random));
                Self::Files(owner, format!("<files {role}='{path}'{when}/>"))
            }
            22..=26 => Self::Long(long_form(random)),
            _ => Self::Short(access(random)),
        }
    }
}

/// A valid policy.
#[derive(Clone, Default)]
pub struct Draft(Vec<Item>);

impl Draft {
    pub fn random(random: &mut Rng) -> Self {
        let mut draft = Self::default();
        (0..random.u8(3..18)).for_each(|_| draft.add(random));
        draft
    }

    /// Adds an item, unless the policy is then invalid.
    fn add(&mut self, random: &mut Rng) {
        self.0.push(Item::random(random));
        // For other IP protocols, `create_unmediated` counts even after it has expired, which finds too many links.
        let is_expired_permission = match self.0.last() {
            Some(Item::Short(it) | Item::Long(it)) => {
                it.contains("create_unmediated") && it.contains("2020")
            }
            _ => false,
        };
        if is_expired_permission || Policy::parse(NAME, self.text().as_bytes()).is_err() {
            self.0.pop();
        }
    }

    /// The same policy with one item more or less, or without one of an item's two rules.
    pub fn changed(&self, random: &mut Rng) -> Self {
        let mut draft = self.clone();
        if random.bool() || self.0.is_empty() {
            draft.add(random);
        } else if let Item::Short(rules) = draft.0.remove(random.usize(..self.0.len()))
            && let Some((allow, _)) = rules.split_once('\n')
        {
            draft.0.push(Item::Short(allow.to_owned()));
        }
        draft
    }

    pub fn text(&self) -> String {
        let join = |text: &dyn Fn(&Item) -> Option<&str>| {
            String::from_iter(self.0.iter().filter_map(text).flat_map(|it| [" ", it]))
        };
        let declare = |element: &str, name: &str, numbers: String| {
            let attributes = join(&|item| match item {
                Item::Attribute(zone, text) if *zone == name => Some(text),
                _ => None,
            });
            let files = join(&|item| match item {
                Item::Files(zone, text) if *zone == name => Some(text),
                _ => None,
            });
            format!("<{element} name='{name}' {numbers}{attributes}>{files}</{element}>\n")
        };
        let zones = (10..).zip(ZONES);
        let zones = zones.map(|(scid, name)| declare("zone", name, format!("ScID='{scid}'")));
        let classes = [("u", 2000), ("v", 3000)].map(|(name, first)| {
            let numbers = format!("users='{first}-{}' ScID='10{first}'", first + 9);
            declare("accounts", name, numbers)
        });
        let settings = join(&|item| match item {
            Item::Setting(text) => Some(text),
            _ => None,
        });
        let short = join(&|item| match item {
            Item::Short(text) => Some(text),
            _ => None,
        });
        let long = join(&|item| match item {
            Item::Long(text) => Some(text),
            _ => None,
        });
        format!(
            "<DSP xmlns='{NAMESPACE}' mode='enforcing'{settings}>\n\
             <contexts><group name='x'>a b</group><group name='y'>c</group></contexts>\n{}{short}\n<rules>{long}</rules></DSP>",
            String::from_iter(zones.chain(classes))
        )
    }

    pub fn compile(&self) -> Compiled {
        Compiled::of(crate::support::documents::read(self.text())).unwrap()
    }
}
