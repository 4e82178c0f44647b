// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Generates random policy documents.

#[path = "../../../../lib/testing/src/effort.rs"]
mod effort;

use dsp_schema::NAMESPACE;
use proptest::prelude::*;

/// The number of test cases to run: `number` in a thorough run, and otherwise a quarter of it.
pub fn scaled(number: u32) -> u32 {
    effort::effort(number / 4, number)
}

/// A configuration with this number of cases, [`scaled`], unless PROPTEST_CASES overrides it.
pub fn cases(number: u32) -> ProptestConfig {
    let asked = std::env::var_os("PROPTEST_CASES").is_some();
    let default = ProptestConfig::default();
    ProptestConfig {
        cases: if asked { default.cases } else { scaled(number) },
        ..default
    }
}

/// Permissions by name, in the order of their bits.
fn list(element: &str, names: &[&str], bits: u16) -> String {
    let named: Vec<&str> = names
        .iter()
        .enumerate()
        .filter(|(n, _)| bits & 1 << n != 0)
        .map(|(_, name)| *name)
        .collect();
    if named.is_empty() {
        String::new()
    } else {
        format!("<{element}>{}</{element}>", named.join(" "))
    }
}

/// One second in each period that the conditions distinguish: the last before each expiry, and the first after it.
pub const TIMES: [u128; 4] = [1_798_761_599, 1_798_761_600, 1_830_297_599, 1_830_297_600];

/// Conditions, which permissions may have.
fn conditions() -> impl Strategy<Value = &'static str> + Clone {
    prop_oneof![
        4 => Just(""),
        1 => Just(" stage=\"audit\""),
        1 => Just(" phase=\"configuration execution\""),
        1 => Just(" phase=\"installation\" until=\"2028-01-01T00:00:00Z\""),
        1 => Just(" until=\"2027-01-01T00:00:00Z\""),
        1 => Just(" until=\"2028-01-01T00:00:00Z\" stage=\"audit\""),
    ]
}

/// A rule as XML. Grants only even permissions and denies only odd ones, or the other way round, so that no two rules of
/// the same kind of document contradict each other.
pub fn rule(odd: bool) -> impl Strategy<Value = String> + Clone {
    // The first `_permission>` in the rule's text ends its start tag, where the conditions belong.
    (always(odd), conditions())
        .prop_map(|(rule, when)| rule.replacen("_permission>", &format!("_permission{when}>"), 1))
}

/// A rule without conditions.
fn always(odd: bool) -> impl Strategy<Value = String> + Clone {
    const SOCKET: [&str; 8] = [
        "create",
        "bind",
        "connect",
        "listen",
        "accept",
        "send",
        "receive",
        "create_unmediated",
    ];
    const NETWORK: [&str; 4] = ["send", "receive", "connect", "multicast"];
    const PROCESS: [&str; 5] = ["signal", "trace", "unix_connect", "unix_send", "use_fd"];
    const SYSTEM: [&str; 9] = [
        "load_module",
        "bpf",
        "boot",
        "raw_io",
        "trace_kernel",
        "net_admin",
        "label",
        "sys_admin",
        "set_time",
    ];
    const PLACES: [&str; 8] = [
        "<address>192.0.2.0/24</address>",
        "<address>192.0.2.7</address><port>53</port>",
        "<address>2001:db8::/32</address><port>1-99</port>",
        "<address>0.0.0.0/0</address>",
        "<port>443</port>",
        "<port>53</port>",
        "<address>192.0.2.7</address>",
        "<address>192.0.2.7</address><port>1-99</port>",
    ];
    // The zone names that rules use: two spellings of one zone, a range, a group, and a group of groups.
    const NAMES: [&str; 8] = [
        "2", "default", "10", "twenty", "10", "thirties", "both", "all",
    ];
    const ONE: [&str; 4] = ["2", "default", "10", "twenty"];
    let granted = move |bits: u16| bits & if odd { 0xAA } else { 0x155 };
    // A rule never has both lists empty, because that would deny everything.
    let denied = move |bits: u16| {
        let none = u16::from(granted(bits) == 0);
        if odd {
            bits & 0x155 | none
        } else {
            bits & 0xAA | none << 1
        }
    };
    let zone = || prop::sample::select(NAMES.to_vec());
    let end = || prop_oneof![4 => prop::sample::select(NAMES.to_vec()), 1 => Just("outside")];
    let node = || {
        prop_oneof![
            Just(None),
            Just(Some("1")),
            Just(Some("munster")),
            Just(Some("2")),
            Just(Some("rack"))
        ]
    };
    let optional = |element: &'static str, value: Option<&'static str>| {
        value.map_or(String::new(), |value| {
            format!("<{element}>{value}</{element}>")
        })
    };
    prop_oneof![
        (zone(), node(), zone(), 1_u16..256).prop_map(move |(source, node, target, bits)| format!(
            "<socket_permission><source_ScID>{source}</source_ScID>{}<target_ScID>{target}</target_ScID>{}{}\
             </socket_permission>",
            optional("source_SnID", node),
            list("grant", &SOCKET, granted(bits)),
            list("deny", &SOCKET, denied(bits)),
        )),
        (zone(), node(), zone(), 1_u16..32).prop_map(move |(source, node, target, bits)| format!(
            "<process_permission><source_ScID>{source}</source_ScID>{}<target_ScID>{target}</target_ScID>{}{}\
             </process_permission>",
            optional("source_SnID", node),
            list("grant", &PROCESS, granted(bits)),
            list("deny", &PROCESS, denied(bits)),
        )),
        (zone(), node(), 1_u16..512).prop_map(move |(source, node, bits)| format!(
            "<system_permission><source_ScID>{source}</source_ScID>{}{}{}</system_permission>",
            optional("source_SnID", node),
            list("grant", &SYSTEM, granted(bits)),
            list("deny", &SYSTEM, denied(bits)),
        )),
        (zone(), prop::sample::select(PLACES.to_vec()), any::<bool>(), 1_u16..16).prop_map(move |(zone, place, out, bits)| {
            let (source, target) = if out { (zone, "outside") } else { ("outside", zone) };
            format!(
                "<network_permission><source_ScID>{source}</source_ScID><target_ScID>{target}</target_ScID>{place}{}{}\
                 </network_permission>",
                list("grant", &NETWORK, granted(bits)),
                list("deny", &NETWORK, denied(bits)),
            )
        }),
        (end(), node(), end(), node(), 1_u16..16).prop_map(move |(source, from, target, to, bits)| format!(
            "<network_permission>{}<source_ScID>{source}</source_ScID><target_ScID>{target}</target_ScID>{}{}{}\
             </network_permission>",
            optional("source_SnID", from.filter(|_| source != "outside")),
            optional("target_SnID", to.filter(|_| target != "outside")),
            list("grant", &NETWORK, granted(bits)),
            list("deny", &NETWORK, denied(bits)),
        )),
        (zone(), prop::sample::select(ONE.to_vec())).prop_map(move |(parent, binary)| format!(
            "<transition><parent_ScID>{parent}</parent_ScID><binary_ScID>{binary}</binary_ScID><new_ScID>{}</new_ScID>\
             </transition>",
            if odd { "10" } else { binary }
        )),
        (zone(), prop::sample::select(vec!["1", "munster", "9", "rack"]))
            .prop_map(|(scid, node)| format!("<hosting><SnID>{node}</SnID><ScID>{scid}</ScID></hosting>")),
        (1_u16.., 1_u16..).prop_map(move |(a, b)| format!(
            "<socket_label><protocol>udp</protocol><port>{}-{}</port><new_ScID>{}</new_ScID></socket_label>",
            a.min(b),
            a.max(b),
            if odd { 20 } else { 10 }
        )),
    ]
}

/// Process conditions for transitions: nested ones, ones with common prefixes, and some of each kind.
const WHOSE: [&str; 14] = [
    "",
    " user=\"7\"",
    " unit=\"db@north.service\"",
    " unit=\"db@north.service\" user=\"7\"",
    " unit=\"db@*.service\"",
    " unit=\"db.service\"",
    " unit=\"job.scope\" user=\"8\"",
    " cgroup=\"/a.slice\"",
    " cgroup=\"/a.slice\" user=\"7\"",
    " cgroup=\"/a.slice/db@north.service\"",
    " cgroup=\"/a.slice/db@north.service/sub\"",
    " cgroup=\"/a.slice/a-b.slice\"",
    " cgroup=\"/a\"",
    " cgroup=\"/db.service\" user=\"8\"",
];

/// Components of cgroup paths: slices, units, and other names.
pub const LEVELS: [&str; 9] = [
    "a.slice",
    "a-b.slice",
    "a",
    "db.service",
    "db@north.service",
    "db@south.service",
    "job.scope",
    "sub",
    "db@.service",
];

/// Transitions with conditions. Those of the same processes lead to the same zone, so that no two contradict each other.
pub fn jobs() -> impl Strategy<Value = String> + Clone {
    let zone = prop::sample::select(vec!["2", "10", "twenty", "both"]);
    (zone, prop::sample::select(vec!["10", "20"]), 0..WHOSE.len()).prop_map(
        |(parent, binary, n)| {
            let new = ["2", "10", "20", "30", "31"][n % 5];
            format!(
                "<transition{}><parent_ScID>{parent}</parent_ScID><binary_ScID>{binary}</binary_ScID>\
                 <new_ScID>{new}</new_ScID></transition>",
                WHOSE[n]
            )
        },
    )
}

/// A document of rules.
pub fn document(rules: &[String]) -> String {
    format!(
        "<DSP xmlns=\"{NAMESPACE}\" mode=\"enforcing\">\n<contexts><context ScID=\"10\" name=\"ten\"/>\
         <context ScID=\"20\" name=\"twenty\"/><group name=\"all\">both default 31</group>\
         <context ScID=\"30-31\" name=\"thirties\"/><group name=\"both\">10 twenty</group></contexts>\n\
         <nodes><group name=\"rack\">munster 9-12</group><node SnID=\"1\" name=\"munster\"/></nodes>\n\
         <rules>\n{}\n</rules>\n</DSP>\n",
        rules.join("\n")
    )
}
