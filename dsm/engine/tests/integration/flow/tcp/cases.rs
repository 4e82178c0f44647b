//! Races and limits that the generated orders do not reach.

use dsi_engine::flow::tcp::{Connection, Labelling, Role, Unlabelled, Verified};
use dsi_engine::packet::Tuple;
use dsi_engine::{Peer, Start};

use super::end::End;
use super::{Policy, Segment, ACK, CLIENT, SENDERS, SERVER, SYN, SYN_ACK};

/// The server's answer to a client whose initial sequence number is 1.
fn syn_ack(sender: u32) -> Segment {
    let start = Start {
        sender,
        receiver: Some(1),
    };
    Segment::new(SERVER, SYN_ACK, start, false).labelled(SENDERS[SERVER], 0, Some(start))
}

fn connecting() -> End {
    let end = End {
        connection: Connection::default(),
        policy: Policy {
            by_handshake: true,
            allows_zones: true,
            allows_outside: false,
            epoch: 0,
        },
        generation: 1,
        start: 1,
        peer_start: None,
        sent: 0,
        is_listening: false,
    };
    end.send(
        Segment::new(
            CLIENT,
            SYN,
            Start {
                sender: 1,
                receiver: None,
            },
            false,
        ),
        false,
    );
    end
}

#[test]
fn of_two_syn_cookies_the_one_that_tcp_takes_counts() {
    for taken in [7, 8] {
        let mut client = connecting();
        for segment in [7, 8].map(syn_ack) {
            assert!(segment
                .with_headers(|it| client.receive(&segment, it))
                .is_some());
        }
        client.peer_start = Some(taken);
        let start = Start {
            sender: 1,
            receiver: Some(taken),
        };
        let (labelling, _) = client.send(Segment::new(CLIENT, ACK, start, false), false);
        assert_eq!(labelling, Labelling::Label(Some(start)));
    }
}

#[test]
fn what_a_slow_processor_learns_does_not_apply_to_the_next_connection() {
    for is_overtaken in [false, true] {
        let (connection, segment) = (connecting().connection, syn_ack(7));
        let (state, seal) = (connection.state(), segment.seal.unwrap());
        if is_overtaken {
            connection.begin(Role::Active);
        }
        let label = Verified::new(seal, false);
        let is_bound = segment.with_headers(|it| connection.receive(state, &label, it, true));
        connection.receive_bare(state);
        connection.allow_bare(state, 1, Unlabelled::Peer);
        connection.set_outside(state, 1);
        let learned = [
            is_bound == Ok(true),
            connection.end(state),
            connection.peer().is_some(),
            connection.state().is_bare(),
            connection.allowed_bare(1, || true).is_some(),
            connection.is_outside(connection.state(), 1),
        ];
        assert_eq!(learned, [!is_overtaken; 6]);
    }
}

#[test]
fn a_labelled_syn_ends_the_cached_verdict_for_outside() {
    let mut end = connecting();
    end.policy.allows_outside = true;
    let start = Start {
        sender: 7,
        receiver: None,
    };
    let bare = Segment::new(SERVER, ACK, start, false);
    let syn = Segment::new(SERVER, SYN, start, false).labelled(SENDERS[SERVER], 0, Some(start));
    for (segment, cached) in [(bare, Some(Peer::OUTSIDE)), (syn, None)] {
        assert!(segment
            .with_headers(|it| end.receive(&segment, it))
            .is_some());
        assert_eq!(end.cached(&bare), cached);
    }
}

#[test]
fn a_connection_is_aborted_once_and_stays_so_until_the_next() {
    let connection = connecting().connection;
    assert!(connection.end(connection.state()) && !connection.end(connection.state()));
    let successor = Connection::from_words(connection.to_words());
    assert!(successor.state().is_ended());
    successor.begin(Role::Active);
    assert!(!successor.state().is_ended());
}

#[test]
fn a_cached_label_is_for_one_tuple_and_generation() {
    let (connection, segment) = (connecting().connection, syn_ack(7));
    let (state, seal) = (connection.state(), segment.seal.unwrap());
    let tuple = segment.with_headers(|it| it.tuple());
    connection.set_label(state, 1, tuple, &seal);
    assert_eq!(
        connection.label(state, 1, tuple, true),
        Some((0, seal.label.mac))
    );
    assert_eq!(connection.label(state, 2, tuple, true), None);
    assert_eq!(connection.label(state, 1, tuple, false), None);
    let (saddr, daddr, ports) = ([0, 1], [0, 1], 1);
    for translated in [
        Tuple { saddr, ..tuple },
        Tuple { daddr, ..tuple },
        Tuple { ports, ..tuple },
    ] {
        assert_eq!(connection.label(state, 1, translated, true), None);
    }
    assert!(!connection.is_outside(state, 1));
}
