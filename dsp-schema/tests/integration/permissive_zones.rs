// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of `mode` on a `<zone>`.

use crate::support::documents::{INPUT, NAME, document, errors, read, warnings, with_parts};
use dsi_engine::outside::Address;
use dsi_engine::{
    Decision, Image, Peer, Policy, ProcessPermission, Reason, Remote, ScId, SnId, SystemPermission,
};
use dsp_schema::analysis::{ChangeKind, Compiled, Outcome, PolicyDifference};

const ZONES: &str =
    "<zone name='p' ScID='40' mode='permissive'/><zone name='q' ScID='50' mode='permissive'/>";
const A: ScId = ScId(10);
const P: ScId = ScId(40);
const Q: ScId = ScId(50);
const NODE: SnId = SnId::from_u16(1);
const REMOTE: Remote = Remote {
    address: Address(0, 1),
    port: 53,
    own_port: 53,
};

fn peer(scid: ScId) -> Peer {
    match scid {
        ScId::OUTSIDE => Peer::OUTSIDE,
        _ => Peer { scid, snid: NODE },
    }
}

fn with_policy(rules: &str, check: impl FnOnce(&Policy<'_>)) {
    let image = read(document("", &format!("{ZONES}{rules}"))).compile(&INPUT);
    check(&Image::validate(&image.unwrap()).unwrap().policy());
}

#[test]
fn only_traffic_among_permissive_zones_and_outside_passes_and_it_is_logged() {
    let ends = [A, P, Q, ScId::DEFAULT, ScId::OUTSIDE];
    with_policy("", |policy| {
        for (from, to) in ends.into_iter().flat_map(|from| ends.map(|to| (from, to))) {
            if from == to {
                continue;
            }
            let (source, target) = (peer(from), peer(to));
            let mut decisions = vec![
                policy.network_connect(source, target, &REMOTE),
                policy.network_datagram(source, target, &REMOTE),
            ];
            decisions.push(match [from, to].contains(&ScId::OUTSIDE) {
                true => policy.network_multicast(source, target, &REMOTE),
                false => policy.unix(from, NODE, to, ProcessPermission::UnixConnect, b"/run/x"),
            });
            let passes = ![from, to].iter().any(|it| [A, ScId::DEFAULT].contains(it));
            for it in decisions {
                let expected = (passes, true, Reason::NoPermission);
                assert_eq!((it.permit, it.audit, it.reason), expected, "{from} {to}");
            }
        }
    });
}

#[test]
fn denies_hosting_and_other_permissions_stay_enforced() {
    let rules = "<deny from='p' to='q outside' tcp='53'/><zone name='h' ScID='60' nodes='2' mode='permissive'/>";
    with_policy(rules, |policy| {
        assert!(policy.network_connect(peer(Q), peer(P), &REMOTE).permit);
        for decision in [
            policy.network_connect(peer(P), peer(Q), &REMOTE),
            policy.network_connect(peer(P), Peer::OUTSIDE, &REMOTE),
            policy.hosting(NODE, ScId(60)),
            policy.process(P, NODE, Q, ProcessPermission::Signal),
            policy.system(P, NODE, SystemPermission::NetAdmin),
            policy.protocol_socket(P, NODE, 112),
        ] {
            assert!(!decision.permit, "{decision:?}");
        }
    });
}

#[test]
fn the_reply_to_a_logged_request_passes_as_if_a_rule_allowed_the_request() {
    let reply = |rules: &str, expected| {
        with_policy(rules, |policy| {
            let it = policy.network_reply(peer(P), Peer::OUTSIDE, &REMOTE);
            assert_eq!((it.permit, it.audit), expected, "{rules}");
        });
    };
    reply("", (true, false));
    reply("<deny from='p' to='outside'/>", (true, false));
    reply("<deny from='p outside' to='p outside'/>", (false, true));
    reply(
        "<rules><network_permission><source_ScID>p</source_ScID><target_ScID>outside</target_ScID>\
         <deny>send</deny></network_permission></rules>",
        (false, true),
    );
}

/// A socket with a port's label needs the decisions for the label and for its owner.
#[test]
fn a_logged_denial_does_not_hide_an_enforced_one() {
    let enforced = Decision::refused(Reason::NoPermission, 0);
    let logged = Decision {
        permit: true,
        ..enforced
    };
    assert_eq!(logged.and(|| enforced), enforced);
    assert_eq!(enforced.and(|| logged), enforced);
    assert_eq!(logged.and(|| Decision::PERMIT), logged);
}

#[test]
fn a_comparison_shows_what_a_removed_deny_opens() {
    let [old, new] = ["<deny from='a p' to='outside' tcp='25'/>", ""]
        .map(|rules| Compiled::of(read(document("", &format!("{ZONES}{rules}")))).unwrap());
    let changes = PolicyDifference::between(&old, &new)
        .decisions()
        .into_iter();
    let opened = changes.map(|it| match it.what {
        ChangeKind::Permission {
            access,
            before,
            after,
            ..
        } => (access.source, before, after),
        other => panic!("{other:?}"),
    });
    assert_eq!(
        Vec::from_iter(opened),
        [(P, Outcome::Denied, Outcome::Told)]
    );
}

#[test]
fn only_a_permissive_zone_needs_the_newest_image() {
    let format = |mode| {
        let source = document("", &format!("<zone name='p' ScID='40' mode='{mode}'/>"));

        let policy = crate::support::documents::former(source);
        let image = Image::validate(policy.image()).unwrap();
        (image.meta().format(), image.permissive_zones().count())
    };
    assert_eq!(["permissive", "enforcing"].map(format), [(10, 1), (6, 0)]);
}

#[test]
fn mistakes_are_reported() {
    let zone = |scid, mode| format!("<zone name='z' ScID='{scid}' mode='{mode}'/>");
    assert_eq!(errors(document("", &zone(40, "audit"))), "bad-word@2");
    let enforcing = document("", &zone(40, "enforcing"));
    assert_eq!(warnings(&enforcing), "");
    let lifted = enforcing.replacen("enforcing", "permissive", 1);
    assert_eq!(warnings(lifted), "zone-not-enforced@2");

    let in_part = |mode| {
        let files = with_parts("", ["", "", ""]);
        let mut files = dsp_schema::input::files::unpack(NAME, &files).unwrap();
        let text = String::from_utf8_lossy(&files[1].bytes);
        let text = text.replace("ScID='100'", &format!("ScID='100' mode='{mode}'"));
        files[1].bytes = text.into();
        errors(dsp_schema::input::files::pack(&files))
    };
    assert_eq!(
        ["enforcing", "permissive"].map(in_part),
        ["", "not-delegated@1"]
    );
}
