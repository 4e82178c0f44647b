// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Look-ups of the ports that accounts may not bind, by binary search.

use super::super::decide::Decision;
use super::super::ids::ScId;
use super::super::image::ReservedPorts;
use super::{Finding, Policy};

impl<'a> Policy<'a> {
    /// The reserved ports of all classes, in ascending order.
    pub fn reserved_ports(&self) -> impl Iterator<Item = ReservedPorts> + use<'a> {
        let section = self.meta.reserved_ports.within(self.bytes, 0);
        (0..section.len() / ReservedPorts::LEN).map(move |n| ReservedPorts::read(section, n))
    }

    /// May a zone bind this port? An account may not if a rule gives the port to another zone, whose clients it would get.
    /// The denial names that rule.
    pub fn bind_port(&self, zone: ScId, protocol: u8, port: u16) -> Decision {
        let key = (self.class_of(zone), u32::from(protocol));
        let section = self.meta.reserved_ports.within(self.bytes, 0);
        let (mut low, mut high) = (0, section.len() / ReservedPorts::LEN);
        let mut deny = 0;
        // An image has room for fewer than 2^23 records, so this takes at most 23 steps.
        while low < high && deny == 0 {
            let middle = low.wrapping_add(high) / 2;
            let it = ReservedPorts::read(section, middle);
            if ((it.class, it.protocol), it.last) < (key, port) {
                low = middle.wrapping_add(1);
            } else if ((it.class, it.protocol), it.first) > (key, port) {
                high = middle;
            } else {
                deny = it.rule;
            }
        }
        self.settle(Finding::denied(deny), true)
    }
}
