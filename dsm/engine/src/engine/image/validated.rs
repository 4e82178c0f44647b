// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A validated image, with access to all of its entries.

use super::super::ids::{ScId, SnId};
use super::super::permission::PERMISSIVE;
use super::entries::{name_of, Entry, InstanceEntry, SystemEntry, Text};
use super::error::ImageError;
use super::layout::Kind;
use super::meta::PolicyMeta;
use super::table::entry_at;
use super::validate;

/// An image that has been validated, with its bytes.
#[derive(Clone, Copy, Debug)]
pub struct Image<'a> {
    pub(in super::super) bytes: &'a [u8],
    pub(in super::super) meta: PolicyMeta,
    pub(in super::super) node: SnId,
}

impl<'a> Image<'a> {
    /// Checks every byte once. O(length); may run long on a large image, so not under a lock.
    pub fn validate(bytes: &'a [u8]) -> Result<Self, ImageError> {
        validate::validate(bytes, false).map(|meta| Self::from_validated(bytes, meta))
    }

    /// The same, but also accepts a boot policy, which has version 0.
    pub fn validate_for_boot(bytes: &'a [u8]) -> Result<Self, ImageError> {
        validate::validate(bytes, true).map(|meta| Self::from_validated(bytes, meta))
    }

    /// The image again, from the same bytes and the [`Self::meta`] that their validation gave.
    pub const fn from_validated(bytes: &'a [u8], meta: PolicyMeta) -> Self {
        let node = SnId::NONE;
        Self { bytes, meta, node }
    }

    /// The same image, for the selectors of a node. Without this, no selector that names nodes matches.
    pub const fn on(self, node: SnId) -> Self {
        Self { node, ..self }
    }

    /// What to keep beside the bytes, for [`Policy::from_validated`](super::super::Policy::from_validated).
    pub const fn meta(&self) -> PolicyMeta {
        self.meta
    }

    /// All entries of a kind, in image order; for tools and tests.
    pub fn entries<E: Entry + 'a>(&self) -> impl Iterator<Item = E> + 'a {
        let bytes = self.bytes;
        let table = match E::KIND {
            Kind::SocketLabel => self.meta.labels,
            Kind::SocketPermission => self.meta.sockets,
            Kind::NetworkPermission => self.meta.networks,
            Kind::Transition => self.meta.transitions,
            Kind::Hosting => self.meta.hostings,
            Kind::ProcessPermission => self.meta.processes,
            Kind::SystemPermission => self.meta.systems,
            Kind::OutsidePermission => self.meta.outsides,
            Kind::Condition => self.meta.conditions,
            Kind::Instance => self.meta.instances,
            Kind::PortPermission => self.meta.ports,
            Kind::Workload => self.meta.workloads,
            Kind::UnixPermission => self.meta.unix,
            Kind::Program => self.meta.programs,
            Kind::Container => self.meta.containers,
        };
        (0..table.count).map(move |n| E::read(bytes, entry_at::<E>(&table, n)))
    }

    /// The selectors of a kind, without those that are limited to other nodes; all if the node is not known. The limited
    /// ones come last, because each overrides the same selector without a limit.
    pub fn selectors<E: Entry + 'a>(&self) -> impl Iterator<Item = E> + '_ {
        let policy = self.policy();
        let general = self
            .entries()
            .filter(move |e: &E| !policy.has_node_limits(e.rule()));
        general.chain(self.entries().filter(move |e: &E| {
            policy.has_node_limits(e.rule())
                && (self.node.is_none() || policy.applies_here(e.rule()))
        }))
    }

    /// The zones that have `mode="permissive"`, in no particular order.
    pub fn permissive_zones(&self) -> impl Iterator<Item = ScId> + 'a {
        let entries = self.entries::<SystemEntry>();
        entries.filter_map(|e| e.marks(PERMISSIVE).then_some(e.subject))
    }

    /// A name or path that an entry refers to.
    pub fn text(&self, text: Text) -> &'a [u8] {
        text.within(self.bytes, self.meta.texts)
    }

    /// The name of an instance.
    pub fn name(&self, entry: &InstanceEntry) -> &'a [u8] {
        name_of(self.bytes, self.meta.names, entry)
    }
}
