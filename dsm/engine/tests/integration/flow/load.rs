//! The table of UDP flows under a steady rate of new flows, each of which is answered 30 seconds late.

use dsi_engine::flow::udp::{Aging, Event, Fate, Side, UdpFlow, LIFETIME, SHORT_LIFETIME};
use dsi_engine::outside::Address;

const DELAY: usize = 30;
const BUCKETS: usize = 1 << 17;
/// The seconds for which a flow stays in a crowded table: its answer renews it, and a pass over the table takes four.
const CROWDED_STAY: usize = DELAY + SHORT_LIFETIME as usize + 4;

#[derive(Debug, Default)]
struct Outcome {
    answered: usize,
    expired: usize,
    evicted: usize,
    /// The most flows at any time.
    peak: usize,
}

/// Opens `rate` flows a second, as a client and as a server in turn. Panics if one is gone before its answer.
fn run(rate: usize, seconds: usize, limit: usize) -> Outcome {
    // The flows of each second, spread evenly over the buckets.
    let mut table: Vec<Vec<Option<UdpFlow>>> = Vec::new();
    let (mut outcome, mut live) = (Outcome::default(), 0);
    let roles = [
        (Event::Send, Side::Client, Event::ReceiveReply),
        (Event::Receive, Side::Server, Event::Send),
    ];
    for second in 0..seconds {
        // The clock wraps around on the way.
        let now = (second as u32).wrapping_sub(70);
        let aging = Aging::new(now, live as u64, limit as u64);
        let buckets = aging.buckets(BUCKETS);
        for flows in &mut table {
            for slot in &mut flows[buckets.start * rate / BUCKETS..buckets.end * rate / BUCKETS] {
                let Some(flow) = slot else { continue };
                match aging.fate(flow) {
                    Fate::Kept => continue,
                    Fate::Expired => outcome.expired += 1,
                    _ => outcome.evicted += 1,
                }
                (*slot, live) = (None, live - 1);
            }
        }
        let open = |n| {
            let flow = UdpFlow::of((Address(second as u64, n as u64), 53), now);
            flow.apply(roles[second % 2].0, None, now);
            Some(flow)
        };
        table.push((0..rate).map(open).collect());
        live += rate;
        outcome.peak = outcome.peak.max(live);
        let Some(asked) = second.checked_sub(DELAY) else {
            continue;
        };
        let (_, side, answer) = roles[asked % 2];
        for flow in &table[asked] {
            let flow = flow.as_ref().expect("the flow waits for its answer");
            assert_eq!(flow.side(now), Some(side));
            flow.apply(answer, Some(side), now);
            outcome.answered += 1;
        }
    }
    println!("{outcome:?}");
    outcome
}

#[test]
fn no_reply_is_lost_at_50000_new_flows_a_second() {
    // The module's default on a large machine.
    let limit = 1 << 22;
    let outcome = run(50_000, 80, limit);
    assert_eq!(outcome.answered, 50 * 50_000);
    assert!(outcome.evicted > 10 * 50_000);
    assert!(outcome.peak <= 50_000 * CROWDED_STAY && outcome.peak < limit);
}

#[test]
fn a_crowded_table_stays_within_its_limit() {
    for limit in [CROWDED_STAY, 84, 150].map(|seconds| 200 * seconds) {
        let outcome = run(200, 400, limit);
        assert!(outcome.evicted > 0 && outcome.peak <= limit);
    }
}

#[test]
fn a_table_with_room_keeps_each_flow_for_its_lifetime() {
    let (outcome, stay) = (run(200, 500, 1 << 22), DELAY + LIFETIME as usize);
    assert!(outcome.expired > 0 && outcome.evicted == 0);
    // A pass over the table takes 32 seconds.
    assert!((200 * stay..=200 * (stay + 32)).contains(&outcome.peak));
}
