//! Tests of the gate's state machine, and of the wait around it.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use dsi_api::pods::bytes;
use dsi_api::v1::PodOutcome;
use ipnet::IpNet;

use crate::network::pods::gate::Unready;
use crate::network::pods::gate::machine::{Action, Machine};
use crate::network::pods::{Found, Local, Pods};
use crate::wait::{DEADLINE, block_until};

const POD: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 244, 1, 5));
const LATE: Duration = Duration::from_secs(2);

fn bridge() -> IpNet {
    "10.244.1.0/24".parse().unwrap()
}

fn scan(at: Instant, routes: &[IpNet]) -> Local {
    Local {
        scanned: Some(at),
        found: Found {
            has_kubelet: true,
            routes: routes.into(),
            private: Vec::new(),
        },
        ..Local::default()
    }
}

fn confirmed() -> PodOutcome {
    let mut outcome = PodOutcome::default();
    outcome.ready.push(bytes(POD));
    outcome
}

#[test]
fn known_pod_starts_at_once_if_a_scan_has_found_the_kubelet() {
    let now = Instant::now();
    for (mapped, outcome) in [
        (vec![bridge()], PodOutcome::default()),
        (Vec::new(), confirmed()),
    ] {
        let first_action = |local| Machine::new(vec![POD], &mapped, now).on(&local, &outcome, now);
        assert!(matches!(first_action(scan(now, &[])), Action::Admit));
        assert!(matches!(first_action(Local::default()), Action::Scan));
    }
}

#[test]
fn new_pod_waits_for_the_leader_and_is_claimed_only_on_a_bridge() {
    let now = Instant::now();
    let silent = PodOutcome::default();
    for (route, early) in [(IpNet::from(POD), vec![]), (bridge(), vec![POD])] {
        let local = scan(now, &[route]);
        let mut gate = Machine::new(vec![POD], &[], now);
        assert!(matches!(gate.on(&local, &silent, now), Action::Scan));
        assert!(
            matches!(gate.on(&local, &silent, now), Action::Claim(claimed) if claimed == early)
        );
        assert!(matches!(gate.on(&local, &silent, now), Action::Wait(_)));
        let late = gate.on(&local, &silent, now + LATE);
        assert!(matches!(late, Action::Refuse(Unready::Unconfirmed(POD))));
        assert!(matches!(gate.on(&local, &confirmed(), now), Action::Admit));
    }
}

#[test]
fn scan_that_began_before_the_question_does_not_count() {
    let before = Instant::now();
    let now = before + Duration::from_millis(1);
    let local = scan(before, &[bridge()]);
    let silent = PodOutcome::default();
    let mut gate = Machine::new(vec![POD], &[], now);
    assert!(matches!(gate.on(&local, &silent, now), Action::Scan));
    assert!(matches!(gate.on(&local, &silent, now), Action::Wait(_)));
    assert!(matches!(
        gate.on(&local, &silent, now + LATE),
        Action::Refuse(Unready::Scan)
    ));
}

#[test]
fn pod_without_a_route_is_refused_unless_it_is_in_a_private_network() {
    let now = Instant::now();
    let silent = PodOutcome::default();
    let mut local = scan(now, &[]);
    let third_action = |local: &Local| {
        let mut gate = Machine::new(vec![POD], &[], now);
        gate.on(local, &silent, now);
        gate.on(local, &silent, now);
        gate.on(local, &silent, now)
    };
    assert!(matches!(
        third_action(&local),
        Action::Refuse(Unready::Unrouted(POD))
    ));
    local.found.private.push(bridge());
    assert!(matches!(third_action(&local), Action::Admit));
}

#[test]
fn scan_and_answer_wake_a_waiting_pod() {
    let pods = Pods::default();
    // A question in the future puts the deadline out of the way of a slow host.
    let asked = Instant::now() + DEADLINE;
    std::thread::scope(|threads| {
        let waiting = threads.spawn(|| pods.hold(Machine::new(vec![POD], &[], asked)));
        pods.found(asked, scan(asked, &[bridge()]).found, &[]);
        block_until("the address is claimed", || {
            pods.local.borrow().early.contains(&POD)
        });
        pods.answered(confirmed());
        block_until("the pod starts", || waiting.is_finished());
        waiting.join().unwrap().unwrap();
    });
}
