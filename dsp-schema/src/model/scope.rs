// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What a rule covers beyond its [`RuleBody`], which is released and cannot grow.

use super::rule::{Place, RuleBody};
use super::sets::{Network, PortRange};
use dsi_engine::Mode;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The rules that have a [`Scope`], by their numbers.
pub type Scopes = BTreeMap<u32, Scope>;

/// The sets that a rule of the long form names, and the later attributes of the short form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Scope {
    /// The members of the set in its `<address>`, if there are several. The body has only the first.
    pub networks: Arc<[Network]>,
    /// The same for its `<port>`.
    pub ports: Arc<[PortRange]>,
    /// The `mode` of a `<zone>`.
    pub mode: Option<Mode>,
}

impl Scope {
    /// The lengths of the lists by which the rule's entries multiply.
    pub(crate) fn factors(&self) -> [u64; 2] {
        [self.networks.len(), self.ports.len()].map(|len| len.max(1) as u64)
    }

    /// Calls `each` with what one piece of the rule's body stands for.
    pub(super) fn expand(&self, piece: &RuleBody, mut each: impl FnMut(&RuleBody)) {
        match *piece {
            RuleBody::SocketLabel { protocol, new, .. } => {
                for &(first, last) in self.ports.iter() {
                    each(&RuleBody::SocketLabel {
                        protocol,
                        first,
                        last,
                        new,
                    });
                }
            }
            RuleBody::NetworkPermission {
                ref ends,
                place,
                permissions,
            } => {
                for network in members_or(&self.networks, place.and_then(|it| it.network)) {
                    for ports in members_or(&self.ports, place.and_then(|it| it.ports)) {
                        each(&RuleBody::NetworkPermission {
                            ends: ends.clone(),
                            place: Place::of(network, ports),
                            permissions,
                        });
                    }
                }
            }
            _ => each(piece),
        }
    }
}

/// The members of a set, or the body's own value if the rule names no set.
fn members_or<T: Copy>(members: &[T], own: Option<T>) -> impl Iterator<Item = Option<T>> {
    let own = members.is_empty().then_some(own);
    members.iter().copied().map(Some).chain(own)
}
