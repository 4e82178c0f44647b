// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The model of `<addresses>` and `<ports>`. Rules hold the members; the names serve messages and questions.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

/// A network's first address and prefix length.
pub type Network = (IpAddr, u8);
/// The first and last port of a range.
pub type PortRange = (u16, u16);

/// The named sets of all files of a policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sets {
    /// The `<addresses>`, by name.
    pub addresses: BTreeMap<String, NamedSet<Network>>,
    /// The `<ports>`, by name.
    pub ports: BTreeMap<String, NamedSet<PortRange>>,
}

impl Sets {
    /// Whether the policy declares no set.
    pub(crate) fn is_empty(&self) -> bool {
        self.addresses.is_empty() && self.ports.is_empty()
    }
}

/// An `<addresses>` or a `<ports>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedSet<T> {
    /// The members in ascending order, including those of nested sets.
    pub members: Arc<[T]>,
    /// The file that declares the set: 0 is the main document, and 1 the first part.
    pub part: usize,
    /// The location of the name, as a range of the document's bytes.
    pub span: Range<usize>,
    /// Whether a rule or another set refers to this set.
    pub used: bool,
}
