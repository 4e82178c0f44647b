//! The module's reader of netlink attributes, and who may send which command.

use dsi_engine::netlink::attributes::Attributes;
use dsi_engine::netlink::commands::{Access, Command};
use dsi_engine::netlink::numbers::operation;
use proptest::prelude::*;

fn encode(attributes: &[(u16, &[u8])]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (number, payload) in attributes {
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        bytes.extend(u16::try_from(4 + payload.len()).unwrap().to_ne_bytes());
        bytes.extend(number.to_ne_bytes());
        bytes.extend(*payload);
    }
    bytes
}

/// The names of the commands that have a property. A dump's name ends with `*`.
fn commands_with(property: impl Fn(Command) -> bool) -> String {
    let mut names = Vec::new();
    for (name, number) in operation::NAMES {
        for (command, suffix) in [
            (Command::of_request(*number), ""),
            (Command::of_dump(*number), "*"),
        ] {
            if command.is_some_and(&property) {
                names.push(format!("{name}{suffix}"));
            }
        }
    }
    names.join(" ")
}

#[test]
fn last_attribute_of_a_number_counts() {
    let bytes = encode(&[
        (1, &7u32.to_ne_bytes()),
        (2, &[1]),
        (1, &9u32.to_ne_bytes()),
    ]);
    let attributes = Attributes::new(&bytes);
    assert_eq!(attributes.u32(1), Some(9));
    assert_eq!(
        Vec::from_iter(attributes.all(1).map(|it| it.offset)),
        [0, 16]
    );
}

#[test]
fn flags_are_not_part_of_the_number() {
    let bytes = encode(&[(0x4000 | 3, &5u16.to_ne_bytes())]);
    assert_eq!(Attributes::new(&bytes).u16(3), Some(5));
}

#[test]
fn integer_of_another_width_is_absent() {
    let bytes = encode(&[(1, &1u64.to_ne_bytes())]);
    let attributes = Attributes::new(&bytes);
    assert_eq!((attributes.u32(1), attributes.u64(1)), (None, Some(1)));
}

#[test]
fn flag_is_set_if_present_and_not_zero() {
    let bytes = encode(&[(1, &[0]), (2, &[1]), (3, &1u32.to_ne_bytes())]);
    let found = [1, 2, 3, 4].map(|number| Attributes::new(&bytes).is_set(number));
    assert_eq!(found, [false, true, true, false]);
}

#[test]
fn reading_ends_at_an_attribute_with_an_impossible_length() {
    for len in [0u16, 3, 100] {
        let mut bytes = encode(&[(1, &[]), (2, &[]), (3, &[])]);
        bytes[4..6].copy_from_slice(&len.to_ne_bytes());
        let found = [1, 2, 3].map(|number| Attributes::new(&bytes).get(number).is_some());
        assert_eq!(found, [true, false, false], "length {len}");
    }
}

#[test]
fn only_these_commands_are_open_to_others_than_the_manager() {
    assert_eq!(
        commands_with(|it| it.access == Access::Anyone),
        "status-get"
    );
    assert_eq!(
        commands_with(|it| it.access == Access::Admin),
        "policy-abort node-get* task-get task-get* task-set socket-get* hosts-get*"
    );
}

#[test]
fn only_these_commands_run_during_a_replacement() {
    assert_eq!(
        commands_with(|it| !it.is_freezable),
        "status-get node-get* task-get* container-answer host-answer"
    );
}

proptest! {
    #[test]
    fn any_bytes_give_payloads_inside_the_request(bytes in prop::collection::vec(prop_oneof![Just(0u8), 0..12u8], 0..64)) {
        for number in 0..12 {
            for attribute in Attributes::new(&bytes).all(number) {
                prop_assert_eq!(&bytes[attribute.payload_range()], attribute.payload);
            }
        }
    }
}
