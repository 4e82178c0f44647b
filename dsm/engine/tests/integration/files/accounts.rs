// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `<accounts>` against a naive model, which is a policy with one zone for each uid, and examples of what only accounts have.

use super::{compile, Random};
use dsi_engine::files::{stays_below, Access, Creator, Object, Owner, Places, Request, Tree};
use dsi_engine::image::Image;
use dsi_engine::outside::Address;
use dsi_engine::packet::{TCP, UDP};
use dsi_engine::{
    Heap, Instance, Moment, Peer, Policy, ProcessPermission, Remote, ScId, SnId, SocketPermission,
};

const SEEDS: u64 = 100;
const ENFORCING: &str = r#"mode="enforcing""#;
/// The name, the uids and the first ScID of each class.
const CLASSES: [(&str, &[u32], u32); 2] =
    [("a", &[2000, 2001, 2002], 100), ("b", &[1900, 1901], 103)];
const ZONES: &str = r#"<zone name="web" ScID="10"><workload unit="web.service"/><files read="/home"/></zone>
    <zone name="db" ScID="20"><workload user="2002"/></zone>"#;
const NODE: SnId = SnId::from_u16(1);

/// An existing file with this owner.
pub(super) struct Owned(pub(super) u32);

impl Object for Owned {
    fn is_implied(&self) -> bool {
        false
    }

    fn is_given_to(&self, _: ScId) -> bool {
        false
    }

    fn creator(&self) -> Creator {
        Creator::Unknown
    }

    fn adopt(&self, _: ScId) -> bool {
        false
    }

    fn owner(&self, _: bool) -> Owner {
        Owner::User(self.0)
    }
}

fn with_accounts() -> String {
    let element = |(name, users, first): (&str, &[u32], u32)| {
        let (low, high) = (users[0], users[users.len() - 1]);
        format!(
            r#"<accounts name="{name}" users="{low}-{high}" ScID="{first}"><files own="/home" execute="/home" write="/srv/{name}"/></accounts>"#
        )
    };
    CLASSES.map(element).concat() + ZONES
}

/// The same with single zones, where each user's files lie in a private directory.
fn expanded() -> String {
    let (mut text, mut groups) = (ZONES.replace(r#"<files read="/home"/>"#, ""), String::new());
    for (name, users, first) in CLASSES {
        groups += &format!(
            r#"<group name="{name}">{first}-{}</group>"#,
            first as usize + users.len() - 1
        );
        for (zone, user) in (first..).zip(users) {
            let workload = format!(r#"<workload user="{user}"/>"#);
            let workload = if ZONES.contains(&workload) {
                ""
            } else {
                &workload
            };
            text += &format!(
                r#"<zone name="u{user}" ScID="{zone}">{workload}<files private="/home/{user}" execute="/home/{user}" write="/srv/{name}"/></zone>"#
            );
            for other in users.iter().filter(|it| *it != user) {
                text += &format!(r#"<deny from="u{user}" to="u{other}"/>"#);
            }
        }
    }
    format!("{text}<contexts>{groups}</contexts>")
}

fn any_rules(random: &mut Random) -> String {
    let mut ends = vec!["a", "b", "web", "db", "default", "192.0.2.0/24"];
    let mut rules = String::new();
    // A pair of ends has one rule, so that no two contradict each other.
    while ends.len() > 1 {
        let from = ends.swap_remove(random.below(ends.len()));
        for to in &ends {
            let (from, to) = random.pick(&[(from, *to), (*to, from)]);
            let traffic =
                match random.pick(&["", r#"tcp="80""#, r#"udp="53-80""#, r#"unix="/run/*""#]) {
                    unix if unix.starts_with("unix")
                        && (from.contains('/') || to.contains('/')) =>
                    {
                        ""
                    }
                    other => other,
                };
            let element = random.pick(&["allow", "allow", "deny", ""]);
            if !element.is_empty() {
                rules += &format!(r#"<{element} from="{from}" to="{to}" {traffic}/>"#);
            }
        }
    }
    rules
}

fn verdicts(policy: &Policy<'_>, from: ScId, to: ScId) -> Vec<bool> {
    let peer = |scid| match scid {
        ScId::OUTSIDE => Peer::OUTSIDE,
        scid => Peer { scid, snid: NODE },
    };
    let mut all = Vec::new();
    for port in [53, 80, 443] {
        let address = Address::of([192, 0, 2, 7].into());
        let remote = Remote {
            address,
            port,
            own_port: port,
        };
        all.push(policy.network_connect(peer(from), peer(to), &remote));
        all.push(policy.network_datagram(peer(from), peer(to), &remote));
        all.push(policy.network_reply(peer(from), peer(to), &remote));
    }
    if ![from, to].contains(&ScId::OUTSIDE) {
        all.extend(
            ProcessPermission::ALL
                .iter()
                .map(|it| policy.process(from, NODE, to, *it)),
        );
        all.push(policy.unix(
            from,
            NODE,
            to,
            ProcessPermission::UnixConnect,
            b"/run/socket",
        ));
        all.push(policy.socket(from, NODE, from, SocketPermission::Create));
    }
    all.iter().map(|it| it.permit).collect()
}

#[test]
fn accounts_get_the_verdicts_of_one_zone_for_each_uid() {
    let zones = [2, 10, 20, 100, 101, 102, 103, 104, u32::MAX].map(ScId);
    let mut seen = [0; 2];
    for seed in 0..SEEDS {
        let mut random = Random::new(seed);
        let attributes = format!(
            r#"{ENFORCING} default="{}""#,
            random.pick(&["deny", "allow"])
        );
        let rules = any_rules(&mut random);
        let images = [with_accounts(), expanded()].map(|it| compile(&attributes, &(it + &rules)));
        let [real, model] = images.each_ref().map(|it| Image::validate(it).unwrap());
        for (from, to) in zones.iter().flat_map(|from| zones.map(|to| (*from, to))) {
            let expected = verdicts(&model.policy(), from, to);
            assert_eq!(
                verdicts(&real.policy(), from, to),
                expected,
                "{from} to {to}: {attributes} {rules}"
            );
            expected.iter().for_each(|it| seen[usize::from(*it)] += 1);
        }
    }
    assert!(seen.iter().all(|it| *it > 10_000), "{seen:?}");
}

#[test]
fn accounts_get_the_processes_and_files_of_one_zone_for_each_uid() {
    let images = [with_accounts(), expanded()].map(|it| compile(ENFORCING, &it));
    let images = images.each_ref().map(|it| Image::validate(it).unwrap());
    let trees = images
        .each_ref()
        .map(|it| Tree::<Heap>::new(&it.policy()).unwrap());
    for user in [899, 900, 901, 902, 1999, 2000, 2001, 2002, 2003] {
        for cgroup in [
            &b"/system.slice/ssh.service"[..],
            b"/system.slice/web.service",
        ] {
            let who = Instance { cgroup, user };
            let [real, model] = images.each_ref().map(|it| {
                let selected = it
                    .policy()
                    .workload(&who, &[b"sh"], |_| false)
                    .map(|it| it.zone);
                (selected, it.policy().zone_of_new_user(&who))
            });
            assert_eq!(real, model, "{who:?}");
        }
        for path in ["home/UID/file", "home/UID/a/b", "srv/a/file", "srv/other"] {
            let path = format!("/{}", path.replace("UID", &user.to_string()));
            for (zone, access) in (100..105).flat_map(|zone| {
                [Access::Read, Access::Write, Access::Execute].map(|it| (zone, it))
            }) {
                let request = Request::new(ScId(zone), access, Moment::FIRST);
                let [real, model] = trees.each_ref().map(|it| {
                    it.decide(&request, &it.locate(path.as_bytes()), &Owned(user))
                        .decision
                        .permit
                });
                assert_eq!(real, model, "{zone}, {access:?}, {path}");
            }
        }
    }
}

#[test]
fn image_does_not_grow_with_the_range() {
    let len = |last: u32| {
        let accounts = format!(r#"<accounts name="a" users="70000-{last}" ScID="100"/>"#);
        compile(ENFORCING, &accounts).len()
    };
    assert_eq!(len(70_001), len(2_000_000_000));
}

#[test]
fn execute_below_an_own_path_opens_no_neighbours_file() {
    let accounts = r#"<accounts name="a" users="2000-2001" ScID="100"><files own="/srv" execute="/srv/www" read="/srv/common"/></accounts>"#;
    let image = compile(ENFORCING, accounts);
    let tree = Tree::<Heap>::new(&Image::validate(&image).unwrap().policy()).unwrap();
    let may = |access, path: &[u8], owner| {
        let request = Request::new(ScId(100), access, Moment::FIRST);
        tree.decide(&request, &tree.locate(path), &Owned(owner))
            .decision
            .permit
    };
    for access in [Access::Read, Access::Execute] {
        assert!(may(access, b"/srv/www/x", 2000) && !may(access, b"/srv/www/x", 2001));
    }
    assert!(!may(Access::Execute, b"/srv/x", 2000));
    assert!(may(Access::Read, b"/srv/common/x", 0) && !may(Access::Write, b"/srv/common/x", 2000));
}

#[test]
fn account_binds_no_port_of_another_zone() {
    let rules = r#"<allow from="web" to="db" tcp="3300-3310 5432"/><allow from="outside" to="default" tcp="3305-3320" udp="68"/>
        <allow from="web" to="a" tcp="8080"/><allow from="a" to="outside" tcp="443"/>"#;
    let image = compile(ENFORCING, &(with_accounts() + rules));
    let image = Image::validate(&image).unwrap();
    let closed = |zone, protocol| {
        let is_closed = |port: &u16| !image.policy().bind_port(ScId(zone), protocol, *port).permit;
        Vec::from_iter((0..=u16::MAX).filter(is_closed))
    };
    let of_others = Vec::from_iter((3300..=3320).chain([5432]));
    assert_eq!(closed(101, TCP), of_others);
    assert_eq!(closed(103, TCP), [of_others, vec![8080]].concat());
    assert_eq!(closed(101, UDP), [68]);
    assert_eq!(closed(10, TCP), []);
}

#[test]
fn only_a_zone_that_a_uid_selects_keeps_the_sockets_of_default() {
    let image = compile(ENFORCING, &with_accounts());
    let image = Image::validate(&image).unwrap();
    let may = |zone, permission| {
        image
            .policy()
            .socket(ScId(zone), NODE, ScId::DEFAULT, permission)
            .permit
    };
    for zone in [20, 101] {
        assert!(may(zone, SocketPermission::Send) && may(zone, SocketPermission::Accept));
        assert!(!may(zone, SocketPermission::Connect) && !may(zone, SocketPermission::Bind));
    }
    assert!(!may(10, SocketPermission::Send));
}

#[test]
fn link_of_an_account_stays_below_its_home() {
    let image = compile(ENFORCING, &with_accounts());
    let tree = Tree::<Heap>::new(&Image::validate(&image).unwrap().policy()).unwrap();
    let places: Places<Heap> = super::places(&tree, "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n", &[]);
    let words = dsi_engine::files::Words::of(b"/home/anna/www/link");
    let link = places.at(&tree, 8 << 20 | 1, words.as_slice());
    for (target, stays) in [
        ("file", true),
        ("../file", true),
        ("/home/anna/file", true),
        ("/dev/null", true),
        ("../../bert/file", false),
        ("a/../../../bert", false),
        ("/home/anna/../bert", false),
        ("/home/annabel", false),
        ("/home", false),
    ] {
        assert_eq!(stays_below(&link, 2, target.as_bytes()), stays, "{target}");
    }
}
