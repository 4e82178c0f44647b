//! The benchmark's policy, in the short form with ports or in the long form.

use dsi_engine::ScId;
use dsp_schema::policy::{Body, Class, Ends, Permission, Permissions, ProcessFilter, Rule};
use dsp_schema::{CompileInput, Policy, Zones};

use crate::full::{CLUSTER, OURS, PORT, SERVERS, THEIRS};
use crate::twin::Failure;
use crate::{accounts, block_list, files, host, is_set, sctp};

/// The policy's name in error messages.
const NAME: &str = "dsi-bench";
/// Rules that have nothing to do with the workload, so that a look-up is one among many: as many as there are where
/// no number is asked for.
pub const BYSTANDERS: u32 = 1000;
/// A bystander's ScID and above.
const BYSTANDER: u32 = 1000;
/// Zones that a given number of bystanders is about, in all pairs: 1,000,000 rules are of 1,000 zones.
const ZONES: u32 = 1000;

/// Whether the policy is permissive and lacks the workload's `<allow>` rules, so that each of its flows is a would-deny.
pub fn is_permissive() -> bool {
    is_set("dsi_bench_permissive")
}

/// The image of a policy in which the workload's zone may do what the workload does, and the other zone may use
/// its own sockets; the bystanders' rules come beside.
pub fn image(bystanders: Option<u32>, version: u64) -> Result<Vec<u8>, Failure> {
    let input = CompileInput {
        cluster_uuid: CLUSTER,
        version,
    };
    let Some(bystanders) = bystanders else {
        return Ok(Policy::parse(NAME, document(BYSTANDERS)?.as_bytes())?.compile(&input)?);
    };
    let mut policy = Policy::parse(NAME, document(0)?.as_bytes())?;
    // A million rules are more XML than a document may have: they are added to what became of the document.
    let added = (0..bystanders).map(|index| Rule::of(bystander(index)));
    // File rules must stay last.
    let place = policy
        .rules
        .partition_point(|rule| !matches!(rule.body, Body::Files { .. }));
    policy.rules.splice(place..place, added);
    for (id, rule) in (1..).zip(&mut policy.rules) {
        rule.id = id;
    }
    Ok(policy.compile(&input)?)
}

/// A rule between two of the bystanders' zones; half of them are network permissions, which each packet asks for.
fn bystander(index: u32) -> Body {
    let (from, to) = (
        ScId(BYSTANDER + index % ZONES),
        ScId(BYSTANDER + index / ZONES),
    );
    let (source, target) = (Zones::one(from), Zones::one(to));

    let permissions = Permissions { grant: 7, deny: 0 };
    let ends = Ends::between(&source, &target);
    let permission = |class| Body::Permission(Permission::new(class, ends, permissions));
    match index % 8 {
        0..=3 => permission(Class::Network),
        4 | 5 => permission(Class::Socket),
        6 => permission(Class::Process),
        _ => Body::Transition {
            parent: source,
            binary: target,
            new: to,
            whose: ProcessFilter::ANY,
        },
    }
}

/// The policy of the workload's zones, with so many network rules of others in the document.
fn document(bystanders: u32) -> Result<String, Failure> {
    if std::env::var("dsi_bench_mode").as_deref() == Ok("accounts") {
        return Ok(accounts::POLICY.to_owned());
    }
    let body = match is_set("dsi_bench_ports") {
        true => short_form(bystanders, block_list::len()?),
        false => long_form(bystanders)?,
    };
    let mode = if is_permissive() {
        "permissive"
    } else {
        "enforcing"
    };
    let attributes = if is_set("dsi_bench_defaults") {
        // The programs lie in the root directory, where a strict zone runs nothing.
        r#" files="open""#
    } else {
        r#" encryption="optional" files="open" kernel_sockets="exempt""#
    };
    Ok(format!(
        r#"<DSP xmlns="{}" mode="{mode}" default="deny" unload="permit"{attributes}>{body}</DSP>"#,
        dsp_schema::NAMESPACE
    ))
}

/// Zones, and `<allow>` rules with ports.
///
/// Most operations have both ends in one process. A `<zone>` may talk to itself without a rule, so there the workload's
/// zone is a `<context>`, and the rule with ports decides. So many `denied` networks are closed in both directions to a
/// group of zones that includes the workload's.
fn short_form(bystanders: u32, denied: u32) -> String {
    let zone = |scid: &str| format!(r#"<zone ScID="{scid}" name="zone-{scid}"/>"#);
    let group = match denied {
        0 => String::new(),
        _ => format!(
            r#"<group name="guarded">{OURS} {BYSTANDER}-{}</group>"#,
            BYSTANDER + block_list::ZONES - 2
        ),
    };
    let mut text = match std::env::var("dsi_bench_mode").as_deref() {
        Ok("programs") => format!("<rules>{}</rules>{}", entry(), zone(OURS)),
        _ => format!(
            "<contexts>{}{group}</contexts><rules>{}{}</rules>",
            context(OURS),
            entry(),
            own_sockets(OURS)
        ),
    };
    text += &(zone(THEIRS) + &zone(SERVERS));
    for scid in BYSTANDER..=BYSTANDER + bystanders {
        text += &zone(&scid.to_string());
    }
    for scid in BYSTANDER..BYSTANDER + bystanders {
        text += &format!(r#"<allow from="{scid}" to="{}" tcp="{scid}"/>"#, scid + 1);
    }
    if denied > 0 {
        text += &format!(
            r#"<addresses name="listed">{}</addresses>
               <deny from="listed" to="guarded"/>
               <deny from="guarded" to="listed"/>"#,
            block_list::networks(denied)
        );
    }
    if is_permissive() {
        return text;
    }
    // Only if it is needed, because the module of an earlier release does not know such a rule.
    if sctp::is_measured() {
        text += &format!(r#"<allow from="{OURS}" to="{OURS} {SERVERS}" sctp="4001-{PORT}"/>"#);
    }
    let (servers, ports) = match std::env::var("dsi_bench_mode").as_deref() {
        Ok("host") => (host::servers(), r#"udp="4002" tcp="4003""#),
        Ok("networks") => (r#"to="outside""#.to_owned(), r#"udp="4002" tcp="4003""#),
        _ => (r#"to="outside""#.to_owned(), r#"udp="4002""#),
    };
    text + &format!(
        r#"<allow from="{OURS}" to="{OURS} {SERVERS}" tcp="4001-{PORT}" udp="4001-{PORT}"/>
           <allow from="{OURS}" to="{SERVERS}" unix="@bench-0-4008"/>
           <allow from="{OURS}" {servers} {ports}/>
           <allow from="outside" to="{OURS}" {ports}/>"#
    )
}

/// Contexts, and permissions without ports.
fn long_form(bystanders: u32) -> Result<String, Failure> {
    let own = [OURS, THEIRS, SERVERS];
    let (zones, mut contexts) = match crate::number("dsi_bench_paths")? {
        Some(paths) => (own.map(|it| files::zone(it, paths)).concat(), String::new()),
        None => (String::new(), own.map(context).concat()),
    };
    for scid in BYSTANDER..=BYSTANDER + bystanders {
        contexts += &context(&scid.to_string());
    }
    let mut rules = String::new();
    for scid in BYSTANDER..BYSTANDER + bystanders {
        rules += &network_permission(&scid.to_string(), &(scid + 1).to_string());
    }
    for (protocol, port) in [
        ("udp", "4001"),
        ("udp", "4002"),
        ("tcp", "4003"),
        ("udp", PORT),
    ] {
        rules += &format!(
            "<socket_label><protocol>{protocol}</protocol><port>{port}</port><new_ScID>{OURS}</new_ScID></socket_label>"
        );
    }
    rules += &(own.map(own_sockets).concat() + &entry());
    rules += &format!(
        "<process_permission><source_ScID>{OURS}</source_ScID><target_ScID>{SERVERS}</target_ScID><grant>unix_connect</grant></process_permission>"
    );
    for (source, target) in [
        (OURS, OURS),
        (OURS, SERVERS),
        (SERVERS, OURS),
        (OURS, "outside"),
        ("outside", OURS),
    ] {
        rules += &network_permission(source, target);
    }
    Ok(format!(
        "<contexts>{contexts}</contexts><rules>{rules}</rules>{zones}"
    ))
}

/// How programs enter their zones, by their labels, and the workload's right to set up devices and change namespaces.
/// A `<workload>` cannot replace these, because the workload starts its servers from its own zone.
fn entry() -> String {
    let transition = |(parent, zone): (&str, &str)| {
        format!(
            "<transition><parent_ScID>{parent}</parent_ScID><binary_ScID>{zone}</binary_ScID><new_ScID>{zone}</new_ScID></transition>"
        )
    };
    [("2", OURS), ("2", THEIRS), ("2", SERVERS), (OURS, SERVERS)]
        .map(transition)
        .concat()
        + &format!(
            "<system_permission><source_ScID>{OURS}</source_ScID><grant>net_admin sys_admin</grant></system_permission>"
        )
}

fn own_sockets(zone: &str) -> String {
    format!(
        "<socket_permission><source_ScID>{zone}</source_ScID><target_ScID>{zone}</target_ScID>\
         <grant>create bind connect listen accept send receive</grant></socket_permission>"
    )
}

fn context(scid: &str) -> String {
    format!("<context ScID=\"{scid}\" name=\"zone-{scid}\"/>")
}

fn network_permission(source: &str, target: &str) -> String {
    format!(
        "<network_permission><source_ScID>{source}</source_ScID><target_ScID>{target}</target_ScID>\
         <grant>send receive connect</grant></network_permission>"
    )
}
