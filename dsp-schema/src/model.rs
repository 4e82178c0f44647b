// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The meaning of a document: names resolved, values in range, no rule against another. Only the parser makes one.

use crate::lower;
use crate::members::{Nodes, Zones};
use crate::short::{Access, Selector};
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::image::{
    Entry, HostingEntry, NetworkEntry, SocketEntry, SocketLabelEntry, SystemEntry, TransitionEntry,
};
use dsi_engine::instance::{ANY_USER, InstanceEntry};
use dsi_engine::outside::OutsideEntry;
use dsi_engine::ports::PortEntry;
use dsi_engine::unix::UnixEntry;
use dsi_engine::workload::WorkloadEntry;
use dsi_engine::{Condition, Mode, ScId, SnId};
use std::net::IpAddr;
use std::ops::Range;

/// A checked distributed security policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dsp {
    /// What its author calls this version of it.
    pub version_label: Option<String>,
    /// Permissive or enforcing.
    pub mode: Mode,
    /// Whether what no rule names is allowed.
    pub default_allow: bool,
    /// Whether refused packets are answered with a rejection; otherwise they are dropped.
    pub reject: bool,
    /// Whether the module may be unloaded while the policy is enforcing.
    pub unload: bool,
    /// Whether each TCP segment carries a label; otherwise those of the handshake do.
    pub every_packet: bool,
    /// Whether a node is put in quarantine when somebody proves to have a key that it had before. The servers' matter: the image
    /// does not say it.
    pub quarantine: bool,
    /// Whether the kernel's own sockets, such as those of NFS, are checked as `default`; otherwise they are exempt.
    pub kernel_as_default: bool,
    /// Zones that it names, by `<context>` or by `<zone>`.
    pub contexts: Vec<Context>,
    /// Groups of zones.
    pub groups: Vec<Group<Zones>>,
    /// Nodes that it names.
    pub nodes: Vec<Node>,
    /// Groups of nodes.
    pub node_groups: Vec<Group<Nodes>>,
    /// Rules in the order of the document; the id of each is its place, from 1.
    pub rules: Vec<Rule>,
    /// The files of others that it includes.
    pub parts: Vec<Part>,
    /// SHA-256 of the XML; of several files, of what [`files::pack`](crate::files::pack) makes of them.
    pub source_sha256: [u8; 32],
}

impl Dsp {
    /// Stands for a document that is known by its hash only.
    pub(crate) const fn unread(source_sha256: [u8; 32]) -> Self {
        Self {
            version_label: None,
            mode: Mode::Enforcing,
            default_allow: false,
            reject: false,
            unload: false,
            every_packet: false,
            quarantine: false,
            kernel_as_default: false,
            contexts: Vec::new(),
            groups: Vec::new(),
            nodes: Vec::new(),
            node_groups: Vec::new(),
            rules: Vec::new(),
            parts: Vec::new(),
            source_sha256,
        }
    }

    /// Whether any of its files has a `<zone>`, an `<allow>` or a `<deny>`.
    pub fn uses_short_form(&self) -> bool {
        self.rules.iter().any(|rule| rule.body.is_short())
    }

    /// The part whose file has a rule; none of the main document's.
    pub fn part(&self, rule: &Rule) -> Option<&Part> {
        self.parts.get(rule.part.checked_sub(1)?)
    }

    /// When a rule holds, by its number; that of a rule without conditions if there is no such rule.
    pub fn condition(&self, id: u32) -> Condition {
        let at = id.checked_sub(1).and_then(|at| usize::try_from(at).ok());
        at.and_then(|at| self.rules.get(at))
            .map_or(Condition::NONE, |rule| rule.condition)
    }
}

/// An included file, and what it was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// Its `href`.
    pub name: String,
    /// Its own zones: no other part has them.
    pub zones: Zones,
    /// Zones of no part that its network permissions may name, outside among them.
    pub reach: Option<Zones>,
    /// The processes that its workloads may select.
    pub workloads: Delegated,
    /// Its `href` in the main document, as a range of the document's bytes.
    pub span: Range<usize>,
}

/// The processes that an `<include>` delegates to its part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delegated {
    /// Units, templates and cgroups.
    pub names: Vec<String>,
    /// Ranges of uids, sorted and disjoint.
    pub users: Vec<(u32, u32)>,
}

impl Delegated {
    pub(crate) fn has_user(&self, user: u32) -> bool {
        let after = self.users.partition_point(|(first, _)| *first <= user);
        self.users[..after]
            .last()
            .is_some_and(|(_, last)| user <= *last)
    }
}

/// A named zone, or a range of zones with one name for all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Context {
    /// Its ScID, or the first one of the range.
    pub scid: ScId,
    /// The last one of the range; of one zone, its ScID.
    pub last: ScId,
    /// Its name.
    pub name: String,
    /// The name, as a range of the document's bytes.
    pub span: Range<usize>,
}

impl Context {
    /// Its zones.
    pub fn zones(&self) -> Zones {
        Zones::of(vec![(self.scid.0, self.last.0)])
    }
}

/// A named group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group<M> {
    /// Its name.
    pub name: String,
    /// All that is in it, the members of groups in it too.
    pub members: M,
    /// The name, as a range of the document's bytes.
    pub span: Range<usize>,
    /// Whether a rule or another group names it.
    pub used: bool,
}

/// A named node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its SnID.
    pub snid: SnId,
    /// Its name.
    pub name: String,
}

/// A rule and where it stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// Place in the order of the rules, from 1: what decisions and the audit call it.
    pub id: u32,
    /// The file that it stands in: 0 is the main document, 1 the first part.
    pub part: usize,
    /// What the author calls it: its `id` attribute.
    pub xml_id: Option<String>,
    /// Its `comment` attribute.
    pub comment: Option<String>,
    /// Line of its start tag.
    pub line: usize,
    /// Column of its start tag.
    pub column: usize,
    /// The name in its start tag, as a range of the document's bytes.
    pub span: Range<usize>,
    /// When it holds, and whether it is enforced.
    pub condition: Condition,
    /// What it says.
    pub body: RuleBody,
}

impl Rule {
    /// Its id as entries have it: with the bit of conditions if it has any.
    pub(crate) fn number(&self) -> u32 {
        match self.condition.is_none() {
            true => self.id,
            false => self.id | CONDITIONAL,
        }
    }
}

/// Permissions that a rule grants and denies, as bits of the image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permissions {
    /// Granted.
    pub grant: u16,
    /// Denied.
    pub deny: u16,
}

/// Addresses outside of the cluster, and the ports of a rule's target. Between two zones it has ports only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Place {
    /// The first address and the number of its bits that count; none is any address.
    pub network: Option<(IpAddr, u8)>,
    /// First and last port; none is any port.
    pub ports: Option<(u16, u16)>,
}

impl Place {
    /// `None` if neither limits a rule.
    pub(crate) fn of(network: Option<(IpAddr, u8)>, ports: Option<(u16, u16)>) -> Option<Self> {
        (network.is_some() || ports.is_some()).then_some(Self { network, ports })
    }

    /// In how many families of addresses it is.
    fn families(&self) -> u64 {
        if self.network.is_some() { 1 } else { 2 }
    }
}

/// Who and whom a network permission is about: each source with each target.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ends {
    /// Source zones.
    pub source: Zones,
    /// Their nodes.
    pub source_nodes: Nodes,
    /// Target zones.
    pub target: Zones,
    /// Their nodes.
    pub target_nodes: Nodes,
}

impl Ends {
    /// Whether one of them is outside the cluster.
    pub fn has_outside(&self) -> bool {
        self.source.is_outside() || self.target.is_outside()
    }
}

/// Whose processes a transition is about, beside their zone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Whose {
    /// Name of a unit, as `shop.service`; of all instances of a template, as `shop@*.service`; or path of a cgroup, which
    /// stands for those below it too. Empty for any.
    pub name: String,
    /// Their real uid; [`ANY_USER`] for any.
    pub user: u32,
}

impl Whose {
    /// Anybody's.
    pub const ANY: Self = Self {
        name: String::new(),
        user: ANY_USER,
    };

    /// Whether it is about all processes.
    pub fn is_any(&self) -> bool {
        *self == Self::ANY
    }
}

/// Whether a name is that of the cgroup, or unit, that the node's first process is in. No transition names it.
pub(crate) fn is_of_init(name: &str) -> bool {
    let name = name.strip_prefix('/').unwrap_or(name);
    name.split('/').next() == Some("init.scope")
}

impl Default for Whose {
    fn default() -> Self {
        Self::ANY
    }
}

/// What a rule says. Where it names several zones or nodes, it says it of each combination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleBody {
    /// Sockets bound to these ports get a ScID.
    SocketLabel {
        /// IP protocol number.
        protocol: u8,
        /// First port.
        first: u16,
        /// Last port.
        last: u16,
        /// ScID of the sockets.
        new: ScId,
    },
    /// What processes may do with sockets.
    SocketPermission {
        /// Zones of the processes.
        source: Zones,
        /// Their nodes.
        source_nodes: Nodes,
        /// ScIDs of the sockets.
        target: Zones,
        /// What they may and may not do.
        permissions: Permissions,
    },
    /// What a zone may do to another one.
    NetworkPermission {
        /// Which ones to which ones.
        ends: Ends,
        /// The addresses and ports that it is limited to.
        place: Option<Place>,
        /// What it may and may not do.
        permissions: Permissions,
    },
    /// What processes may do to processes of another zone on their node.
    ProcessPermission {
        /// Zones of the processes.
        source: Zones,
        /// Their nodes.
        source_nodes: Nodes,
        /// Zones of the others.
        target: Zones,
        /// What they may and may not do.
        permissions: Permissions,
    },
    /// What of the machine processes may use with their capabilities.
    SystemPermission {
        /// Zones of the processes.
        source: Zones,
        /// Their nodes.
        source_nodes: Nodes,
        /// What they may and may not do.
        permissions: Permissions,
    },
    /// What a process becomes that executes a labelled binary.
    Transition {
        /// ScIDs of the process before.
        parent: Zones,
        /// ScIDs of the binary.
        binary: Zones,
        /// ScID of the process after.
        new: ScId,
        /// Whose processes.
        whose: Whose,
    },
    /// Nodes may speak for ScIDs, and no node that is not named may.
    Hosting {
        /// The nodes.
        nodes: Nodes,
        /// The ScIDs.
        zones: Zones,
    },
    /// A `<zone>`: what an ordinary service needs to run in it.
    Zone {
        /// Its ScID.
        zone: ScId,
        /// The nodes that host it; any if it names none.
        nodes: Nodes,
    },
    /// A `<workload>`: processes of `default` that enter a zone when they execute a program.
    Workload {
        /// The zone.
        zone: ScId,
        /// The processes.
        selector: Box<Selector>,
    },
    /// An `<allow>` or a `<deny>`.
    Access(Box<Access>),
}

impl RuleBody {
    /// The name of the rule's element.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::SocketLabel { .. } => "socket_label",
            Self::SocketPermission { .. } => "socket_permission",
            Self::NetworkPermission { .. } => "network_permission",
            Self::ProcessPermission { .. } => "process_permission",
            Self::SystemPermission { .. } => "system_permission",
            Self::Transition { .. } => "transition",
            Self::Hosting { .. } => "hosting",
            Self::Zone { .. } => "zone",
            Self::Workload { .. } => "workload",
            Self::Access(access) if access.allow => "allow",
            Self::Access(_) => "deny",
        }
    }

    /// Whether it is of the short form.
    pub const fn is_short(&self) -> bool {
        matches!(
            self,
            Self::Zone { .. } | Self::Workload { .. } | Self::Access(_)
        )
    }

    /// The lengths of the lists that multiply in it, and the bytes of its entries. `path` is that of a lowered piece.
    #[inline]
    pub(crate) fn size(&self, path: Option<&str>) -> ([u64; 4], u128) {
        // Each combination takes so many entries of so many bytes.
        let (factors, entries, len) = match self {
            Self::Access(access) => {
                let [from, to, services] = access.factors();
                return ([from, to, services, 1], access.bytes());
            }
            Self::Zone { nodes, .. } => return ([nodes.count(), 1, 1, 1], self.bytes_of_pieces()),
            Self::Workload { selector, .. } => {
                let texts = selector.whose.name.len() + selector.path.len();
                ([1; 4], 1, WorkloadEntry::LEN + texts)
            }
            // No group is in it, and there are not more ports than fit.
            Self::SocketLabel { .. } => ([1; 4], 0, SocketLabelEntry::LEN),
            Self::SocketPermission {
                source,
                source_nodes,
                target,
                ..
            }
            | Self::ProcessPermission {
                source,
                source_nodes,
                target,
                ..
            } => (
                [source.count(), source_nodes.count(), target.count(), 1],
                1,
                path.map_or(SocketEntry::LEN, |path| UnixEntry::LEN + path.len()),
            ),
            Self::NetworkPermission { ends, place, .. } => {
                let parts = [
                    ends.source.count(),
                    ends.source_nodes.count(),
                    ends.target.count(),
                    ends.target_nodes.count(),
                ];
                match place {
                    None => (parts, 1, NetworkEntry::LEN),
                    Some(_) if !ends.has_outside() => (parts, 1, PortEntry::LEN),
                    Some(place) => (parts, place.families(), OutsideEntry::LEN),
                }
            }
            Self::SystemPermission {
                source,
                source_nodes,
                ..
            } => (
                [source.count(), source_nodes.count(), 1, 1],
                1,
                SystemEntry::LEN,
            ),
            Self::Transition {
                parent,
                binary,
                whose,
                ..
            } => (
                [parent.count(), binary.count(), 1, 1],
                1,
                match whose.is_any() {
                    true => TransitionEntry::LEN,
                    false => InstanceEntry::LEN + whose.name.len(),
                },
            ),
            // Each zone also has an entry that says that it has hosting rules.
            Self::Hosting { nodes, zones } => {
                ([nodes.count(), zones.count(), 1, 1], 2, HostingEntry::LEN)
            }
        };
        let combinations: u128 = factors.into_iter().map(u128::from).product();
        (factors, combinations * u128::from(entries * len as u64))
    }

    fn bytes_of_pieces(&self) -> u128 {
        let mut bytes = 0;
        lower::pieces(self, |piece, path| bytes += piece.size(path).1);
        bytes
    }
}
